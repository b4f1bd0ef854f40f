"""Without its key, an SSE-C object shows nothing of its plaintext, and its ciphertext only on request."""

import base64
import hashlib
import io
import json
import os
import tarfile

import pytest

from harness import MIB, Tenant, fails
from test_listing import hay

KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": os.urandom(32)}
DATA = os.urandom(1000)
ASKED = {"ciphertext": "true"}


@pytest.fixture
def bucket(tenant):
    bucket = tenant.new_bucket()
    tenant.s3.put_object(Bucket=bucket, Key="secret", Body=DATA, **KEY)
    tenant.s3.put_object(Bucket=bucket, Key="usual", Body=b"plain")
    return bucket


def encoded(key):
    """The arguments for ListParts, whose key boto3 does not encode."""
    text, md5 = (base64.b64encode(value).decode() for value in (key, hashlib.md5(key).digest()))
    return KEY | {"SSECustomerKey": text, "SSECustomerKeyMD5": md5}


def assert_refused(key, method, route, **options):
    assert key.native(method, route, expect=409, **options).json()["error"]["code"] == "customer_key_required"


def test_native_reads_must_ask_for_the_ciphertext(server, tenant, bucket):
    reference = tenant.native("POST", "shares", json={"path": f"{bucket}/"}).json()["share_ref"]
    other = Tenant(server)
    other.native("POST", "imports", json={"share_ref": reference, "target_path": "copy/"})
    for key, path in [(tenant, f"{bucket}/secret"), (other, "copy/secret")]:
        for route in ("files", "stream", "chunks"):
            assert_refused(key, "GET", f"{route}/{path}")
        assert_refused(key, "GET", f"files/{path}", headers={"Range": "bytes=0-9"})
        assert_refused(key, "POST", "presign", json={"path": path})
        assert key.file("HEAD", path).headers["x-haystore-encryption"] == "customer"
        stored = key.file("GET", path, params=ASKED).content
        (chunk,) = key.native("GET", f"chunks/{path}", params=ASKED).json()["chunks"]
        assert (len(stored), stored != DATA, chunk["hash"]) == (
            1000,
            True,
            hashlib.sha256(stored).hexdigest(),
        )


def test_older_presigned_url_is_refused(tenant, s3, bucket):
    url = tenant.native("POST", "presign", json={"path": f"{bucket}/usual"}).json()["url"]
    s3.put_object(Bucket=bucket, Key="usual", Body=DATA, **KEY)
    assert_refused(tenant, "GET", url.removeprefix("/api/nfs/"))


def test_folder_link_does_not_serve_the_ciphertext(tenant, bucket):
    url = tenant.native("POST", "public-links", json={"path": bucket}).json()["url"]
    assert_refused(tenant, "GET", url.removeprefix("/api/nfs/") + "&entry=secret&ciphertext")


def test_archive_reports_the_object_instead(tenant, bucket):
    body = tenant.native("POST", "archive", json={"path": f"{bucket}/", "format": "tar"}).content
    with tarfile.open(fileobj=io.BytesIO(body)) as archive:
        usual, report = archive.getmembers()
        assert usual.name == "usual"
        assert b"\nsecret: customer_key_required: " in archive.extractfile(report).read()


@pytest.mark.parametrize("command", [["get", "-r"], ["sync"]])
def test_cli_reports_the_object_and_continues(tenant, bucket, tmp_path, command):
    source = f"hay:/{bucket}" if command == ["sync"] else f"/{bucket}"
    status, summary = hay(tenant, *command, source, tmp_path)
    assert (status != 0, [path.name for path in tmp_path.iterdir()]) == (True, ["usual"])
    assert "SSE-C" in json.dumps(summary)


def test_cli_gets_the_ciphertext_on_request(tenant, s3, bucket, tmp_path):
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(8 * MIB + 1), **KEY)
    assert hay(tenant, "get", "-r", "--ciphertext", f"/{bucket}", tmp_path)[0] == 0
    for name in ("secret", "large"):
        assert (tmp_path / name).read_bytes() == tenant.file("GET", f"{bucket}/{name}", params=ASKED).content


def test_no_digest_of_the_plaintext_is_shown_without_the_key(tenant, s3, bucket):
    digests = [hashlib.md5(DATA).digest(), hashlib.sha256(DATA).digest()]
    md5, sha256 = (base64.b64encode(digest).decode() for digest in digests)
    # The checksum of a completed upload is that of its parts' checksums.
    digests.append(hashlib.sha256(digests[1]).digest())
    forms = [form for digest in digests for form in (digest.hex()[:32], base64.b64encode(digest).decode())]
    cursor = tenant.native("GET", "changes").json()["next"]
    # rclone notes the MD5 in this way, because the ETag is none.
    options = {"Bucket": bucket, "ChecksumAlgorithm": "SHA256", "Metadata": {"md5chksum": md5}, **KEY}
    s3.put_object(Key="k", Body=DATA, **options)
    upload = {
        "Bucket": bucket,
        "Key": "m",
        "UploadId": s3.create_multipart_upload(Key="m", **options)["UploadId"],
    }
    part = s3.upload_part(**upload, PartNumber=1, Body=DATA, ChecksumAlgorithm="SHA256", **KEY)
    assert s3.list_parts(**upload, **encoded(KEY["SSECustomerKey"]))["Parts"][0]["ChecksumSHA256"] == sha256
    with fails("InvalidArgument", 400):
        s3.list_parts(**upload, **encoded(os.urandom(32)))
    target = f"/{bucket}/m?uploadId={upload['UploadId']}"
    responses = [tenant.request("GET", target)]
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumSHA256": sha256}]}
    s3.complete_multipart_upload(**upload, MultipartUpload=parts, **KEY)
    listed = f"<Part><PartNumber>1</PartNumber><ETag>{part['ETag']}</ETag></Part>"
    retry = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
    responses += [tenant.request("POST", target, retry)]
    responses += [tenant.request("GET", f"/{bucket}{query}") for query in ("", "?list-type=2", "?versions")]
    asks = {"x-amz-checksum-mode": "ENABLED", "x-amz-object-attributes": "ETag,Checksum,ObjectParts"}
    for key in ("k", "m"):
        responses += [tenant.request("HEAD", f"/{bucket}/{key}", headers=asks)]
        responses += [tenant.request("GET", f"/{bucket}/{key}?attributes", headers=asks)]
        responses += [tenant.file(method, f"{bucket}/{key}", params=ASKED) for method in ("HEAD", "GET")]
    responses += [tenant.native("GET", f"list/{bucket}", params={"metadata": "true"})]
    responses += [tenant.native("GET", "changes", params={"after": cursor})]
    for response in responses:
        shown = response.text + str(response.headers)
        assert [form for form in forms if form in shown] == [], response.url


def test_completion_without_the_key_confirms_no_guess(tenant, s3, bucket):
    name = {"Bucket": bucket, "Key": "k"}
    upload = {**name, "UploadId": s3.create_multipart_upload(**name, **KEY)["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=DATA, ChecksumAlgorithm="CRC32", **KEY)
    parts = [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": "AAAAAA=="}]
    assert "ChecksumCRC32" not in s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert tenant.get(bucket, "k", **KEY) == DATA
