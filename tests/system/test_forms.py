"""POST Object: uploads from HTML forms."""

import base64
import hashlib
import os
import zlib

import pytest
import requests

from harness import MIB, Tenant, error_code, fails
from servers import DOMAIN

DATA = b"form data\r\n--"
ETAG = hashlib.md5(DATA).hexdigest()


@pytest.fixture(scope="module")
def tenant(server):
    return Tenant(server)


def sign(s3, bucket, fields=None, conditions=(), key="up/${filename}", expires_s=60):
    """Returns a form whose policy permits exactly these fields."""
    conditions = [*conditions, *({name: value} for name, value in (fields or {}).items())]
    return s3.generate_presigned_post(bucket, key, dict(fields or {}), conditions, expires_s)


@pytest.fixture
def post(server):
    def send(form, data=DATA, fields=None, headers=None, edit=lambda body: body):
        files = {"file": ("a b.txt", data)}
        body = requests.Request(
            "POST", form["url"], data=form["fields"] | (fields or {}), files=files
        ).prepare()
        headers = {"Content-Type": body.headers["Content-Type"], **(headers or {})}
        options = {"verify": server.verify, "timeout": 60, "allow_redirects": False}
        return requests.post(form["url"], data=edit(body.body), headers=headers, **options)

    return send


@pytest.fixture
def refused(tenant, bucket):
    """Checks a response's error, and that the bucket is still empty."""

    def check(response, status, code):
        assert (response.status_code, error_code(response)) == (status, code), response.text
        assert tenant.keys(bucket) == []

    return check


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_fields_describe_the_object(tenant, bucket, anonymous, post, version):
    checksum = base64.b64encode(zlib.crc32(DATA).to_bytes(4, "big")).decode()
    fields = {
        "acl": "public-read",
        "Content-Type": "text/plain",
        "Cache-Control": "no-store",
        "x-amz-meta-colour": "red",
        "x-amz-meta-by": "Zoë",
        "x-amz-checksum-crc32": checksum,
        "x-amz-server-side-encryption": "AES256",
        "tagging": "<Tagging><TagSet><Tag><Key>a b</Key><Value>c+d</Value></Tag></TagSet></Tagging>",
    }
    response = post(sign(tenant.client(signature_version=version), bucket, fields))
    assert (response.status_code, response.headers.get("etag")) == (204, f'"{ETAG}"'), response.text
    found = anonymous.get_object(Bucket=bucket, Key="up/a b.txt")
    assert (found["Body"].read(), found["Metadata"], found["ChecksumCRC32"]) == (
        DATA,
        {"colour": "red", "by": "=?UTF-8?B?Wm/Dqw==?="},
        checksum,
    )
    assert [found[name] for name in ("ContentType", "CacheControl", "ServerSideEncryption")] == [
        "text/plain",
        "no-store",
        "AES256",
    ]
    assert tenant.s3.get_object_tagging(Bucket=bucket, Key="up/a b.txt")["TagSet"] == [
        {"Key": "a b", "Value": "c+d"}
    ]


def test_form_chooses_its_response(server, s3, bucket, post):
    response = post(sign(s3, bucket, {"success_action_status": "201"}))
    assert response.status_code == 201 and "<Key>up/a b.txt</Key>" in response.text
    assert response.headers["location"] == f"{server.s3_url}/{bucket}/up/a%20b.txt"
    assert post(sign(s3, bucket, {"success_action_status": "200"})).status_code == 200
    response = post(sign(s3, bucket, {"success_action_redirect": f"{server.s3_url}/done?a=1"}))
    query = f"a=1&bucket={bucket}&key=up%2Fa%20b.txt&etag=%22{ETAG}%22"
    assert (response.status_code, response.headers["location"]) == (303, f"{server.s3_url}/done?{query}")
    response = post(sign(s3, bucket, {"success_action_redirect": f"{server.s3_url}/büro?a=1"}))
    # The requests library decodes headers as Latin-1.
    assert response.headers["location"].encode("latin-1").decode() == f"{server.s3_url}/büro?{query}"


@pytest.mark.parametrize("size", [1, MIB])
def test_file_must_be_within_the_length_range(tenant, bucket, post, refused, size):
    form, data = (
        sign(tenant.s3, bucket, conditions=[["content-length-range", size, size]], key="k"),
        os.urandom(size),
    )
    refused(post(form, data + b"x"), 400, "EntityTooLarge")
    refused(post(form, data[1:]), 400, "EntityTooSmall")
    assert post(form, data).status_code == 204
    assert tenant.get(bucket, "k") == data


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_policy_binds_the_form(server, tenant, bucket, post, refused, version):
    s3 = tenant.client(signature_version=version)
    form = sign(s3, bucket)
    refused(post(sign(s3, bucket, expires_s=-5)), 403, "AccessDenied")
    for fields in [{"key": "elsewhere"}, {"acl": "public-read"}]:
        refused(post(form, fields=fields), 403, "AccessDenied")
    other_bucket = sign(s3, tenant.new_bucket()) | {"url": form["url"]}
    refused(post(other_bucket), 403, "AccessDenied")
    other_policy = sign(s3, bucket, key="${filename}")["fields"]["policy"]
    refused(post(form, fields={"policy": other_policy}), 403, "SignatureDoesNotMatch")
    refused(post(sign(s3, bucket, conditions=[["unknown", "$key", ""]])), 400, "InvalidPolicyDocument")


def test_headers_of_the_post_do_not_describe_the_object(s3, bucket, anonymous, post):
    assert post(sign(s3, bucket, key="k"), headers={"x-amz-acl": "public-read"}).status_code == 204
    with fails("AccessDenied"):
        anonymous.get_object(Bucket=bucket, Key="k")


def test_form_has_only_the_rights_of_its_signer(tenant, bucket, post, refused):
    refused(post(sign(tenant.new_key(access="read").s3, bucket)), 403, "AccessDenied")


def test_bad_forms_are_refused(s3, bucket, post, refused):
    form = sign(s3, bucket)
    refused(post(form, fields={"x-ignore-padding": "x" * 70_000}), 400, "MaxPostPreDataLengthExceededError")
    refused(post(form, edit=lambda body: body[:-10]), 400, "MalformedPOSTRequest")
    refused(
        post(form, edit=lambda body: body.replace(b'name="file"', b'name="other"')), 400, "InvalidArgument"
    )
    refused(post(form, fields={"x-amz-signature": None}), 400, "InvalidArgument")
    refused(post(form, fields={"x-amz-checksum-crc32": "AAAAAA=="}), 400, "BadDigest")
    refused(post(sign(s3, bucket, {"x-amz-website-redirect-location": "/"})), 501, "NotImplemented")


def test_unsigned_form_needs_a_public_grant(server, tenant, bucket, post, refused):
    form = {"url": f"{server.s3_url}/{bucket}", "fields": {"key": "k"}}
    refused(post(form), 403, "AccessDenied")
    tenant.s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    assert post(form).status_code == 204
    assert tenant.get(bucket, "k") == DATA


def test_location_of_an_upload_is_at_the_public_url(new_server):
    with new_server("--s3-public-url", f"https://{DOMAIN}:8443") as server:
        tenant = Tenant(server)
        s3, bucket = tenant.s3, tenant.new_bucket()
        upload = {"Bucket": bucket, "Key": "a b"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=DATA)["ETag"]}
        completed = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        assert completed["Location"] == f"https://{DOMAIN}:8443/{bucket}/a%20b"
        form = sign(s3, bucket, key="k")
        options = {"data": form["fields"], "files": {"file": DATA}, "verify": server.verify, "timeout": 60}
        by_path = requests.post(form["url"], **options)
        assert by_path.headers["location"] == f"https://{DOMAIN}:8443/{bucket}/k"
        by_host = requests.post(server.s3_url, headers={"Host": f"{bucket}.{DOMAIN}"}, **options)
        assert by_host.headers["location"] == f"https://{bucket}.{DOMAIN}:8443/k"
