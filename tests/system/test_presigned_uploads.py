"""The holder of a presigned URL or form cannot tell, by its speed, that the tenant has the content."""

import os

import pytest
import requests

from harness import MIB
from test_multipart import Upload
from test_rechunking import appended_bytes


def put(tenant, bucket, data, signature_version="s3v4"):
    s3 = tenant.client(signature_version=signature_version)
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "new"})
    return requests.put(url, data=data, verify=tenant.server.verify, timeout=60)


def put_v2(tenant, bucket, data):
    return put(tenant, bucket, data, "s3")


def post(tenant, bucket, data):
    form = tenant.s3.generate_presigned_post(bucket, "new")
    options = {"verify": tenant.server.verify, "timeout": 60}
    return requests.post(form["url"], data=form["fields"], files={"file": ("new", data)}, **options)


def put_part(tenant, bucket, data):
    upload = Upload(tenant.s3, bucket, "new")
    url = tenant.s3.generate_presigned_url("upload_part", upload.name | {"PartNumber": 1})
    response = requests.put(url, data=data, verify=tenant.server.verify, timeout=60)
    upload.complete({"PartNumber": 1, "ETag": response.headers["ETag"]})
    return response


@pytest.mark.parametrize("send", [put, put_v2, post, put_part])
@pytest.mark.parametrize(
    "size, encrypted", [(20_000, False), (20_000, True), (300_000, True), (9 * MIB, False)]
)
def test_known_content_is_stored_again(server, tenant, s3, bucket, send, size, encrypted):
    if encrypted:
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    data = os.urandom(size)
    s3.put_object(Bucket=bucket, Key="known", Body=data)
    before = appended_bytes(server)
    s3.put_object(Bucket=bucket, Key="again", Body=data)
    assert appended_bytes(server) == before, "the key's holder skips what the tenant has"
    response = send(tenant, bucket, data)
    assert response.ok, response.text
    assert tenant.get(bucket, "new") == tenant.get(bucket, "known") == data
    assert appended_bytes(server) - before == size
