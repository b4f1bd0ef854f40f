"""Equal files consist of the same chunks, whatever the size of the parts that they were sent in."""

import json
import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests

from harness import MIB, Tenant, fails
from test_multipart import Upload, etag_of

DATA = os.urandom(26 * MIB + 1)


def split(data, part_mib):
    return [data[start : start + part_mib * MIB] for start in range(0, len(data), part_mib * MIB)]


def send(upload, bodies):
    return [upload.part(number, body) for number, body in enumerate(bodies, 1)]


def chunks(tenant, bucket, key):
    return tenant.native("GET", f"chunks/{bucket}/{key}").json()["chunks"]


def appended_bytes(server):
    """The bytes of all contents that the first gateway has written to volumes."""
    headers = {"Authorization": f"Bearer {server.admin_token}"}
    text = requests.get(
        f"{server.native_url}/metrics", headers=headers, verify=server.verify, timeout=60
    ).text
    return int(re.search(r'^hay_gateway_appended_bytes_total{kind="content"} (\d+)', text, re.MULTILINE)[1])


@pytest.mark.parametrize("chunking, encrypted", [("fixed", False), ("content", False), ("content", True)])
def test_part_size_does_not_affect_the_chunks(tenant, s3, bucket, chunking, encrypted):
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/{bucket}", "chunking": chunking})
    if encrypted:
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    tenant.file("PUT", f"{bucket}/native", data=DATA)
    for part_mib in [8, 16, 5, 10, 15] if chunking == "fixed" else [5, 16]:
        upload, bodies = Upload(s3, bucket, f"by-{part_mib}"), split(DATA, part_mib)
        parts, before = send(upload, bodies), appended_bytes(tenant.server)
        assert upload.complete(*parts)["ETag"] == etag_of(*bodies)
        assert chunks(tenant, bucket, f"by-{part_mib}") == chunks(tenant, bucket, "native")
        assert appended_bytes(tenant.server) == before, "the tenant already had every chunk"
        assert upload.read(PartNumber=2) == bodies[1]
        listed = s3.get_object_attributes(**upload.object, ObjectAttributes=["ObjectParts"])["ObjectParts"]
        assert listed["TotalPartsCount"] == len(bodies)
        assert s3.head_object(**upload.object, PartNumber=len(bodies))["ContentLength"] == len(bodies[-1])


@pytest.mark.parametrize("size", [6 * MIB, 8 * MIB, 12 * MIB])
def test_write_only_user_completes_with_a_full_quota(tenant, s3, bucket, size):
    user, data = tenant.new_user(), DATA[:size]
    statement = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    statement["Principal"] = {"AWS": f"arn:aws:iam::{tenant.name}:user/{user.user}"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statement}))
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": size})
    upload = Upload(user.s3, bucket)
    upload.complete(*send(upload, split(data, 5)))
    assert [chunk["size"] for chunk in chunks(tenant, bucket, "object")] == list(map(len, split(data, 8)))
    assert tenant.get(bucket, "object") == data
    with fails("QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="more", Body=b"x")
    s3.delete_object(**upload.object)
    s3.put_object(**upload.object, Body=data)


def test_refused_and_concurrent_completions_rechunk_once(tenant, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="object", Body=b"old")
    upload = Upload(s3, bucket)
    parts, before = send(upload, split(DATA, 10)), appended_bytes(tenant.server)
    with fails("PreconditionFailed", 412):
        upload.complete(*parts, IfNoneMatch="*")
    with ThreadPoolExecutor(3) as pool:
        versions = set(pool.map(lambda _: upload.complete(*parts)["VersionId"], range(3)))
    assert versions == {s3.head_object(**upload.object)["VersionId"]}
    assert appended_bytes(tenant.server) - before == len(DATA) - 8 * MIB, "the first chunk is kept"
    assert upload.read() == DATA


def test_completion_can_be_repeated_after_sigkill(new_server):
    with new_server("--s3-keep-alive-after", "0s") as server:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        upload = Upload(tenant.s3, bucket)
        parts = send(upload, split(DATA, 5))
        listed = "".join(
            f"<Part><PartNumber>{p['PartNumber']}</PartNumber><ETag>{p['ETag']}</ETag></Part>" for p in parts
        )
        body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        target = f"/{bucket}/object?uploadId={upload.name['UploadId']}"
        options = {"data": body, "headers": tenant.sign("POST", target, body), "verify": server.verify}
        # The response begins as soon as the work does.
        with requests.post(server.s3_url + target, stream=True, timeout=60, **options) as response:
            assert response.status_code == 200
            server.kill()
        server.restart()
        upload.s3 = tenant.client()
        assert upload.complete(*parts)["ETag"] == etag_of(*split(DATA, 5))
        assert [chunk["size"] for chunk in chunks(tenant, bucket, "object")] == list(map(len, split(DATA, 8)))
        assert upload.read() == DATA
