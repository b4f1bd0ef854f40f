"""Server-side encryption with the tenant's secret (SSE-S3) and with a customer's key (SSE-C)."""

import base64
import hashlib
import os

import pytest

from harness import MIB, Tenant, error_code, fails


def customer(key):
    return {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": key}


KEY = os.urandom(32)
MODES = {
    "plain": {},
    "server": {"ServerSideEncryption": "AES256"},
    "customer": customer(KEY),
    "other": customer(os.urandom(32)),
}
DEFAULT = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}


def key_of(mode, prefix=""):
    """The arguments that reading an object of this mode needs."""
    return {prefix + name: value for name, value in MODES[mode].items() if name.startswith("SSECustomer")}


def ciphertext(tenant, path):
    return tenant.file("GET", path, params={"ciphertext": "true"}).content


def assert_mode(response, mode):
    assert response.get("ServerSideEncryption") == MODES[mode].get("ServerSideEncryption")
    assert response.get("SSECustomerAlgorithm") == MODES[mode].get("SSECustomerAlgorithm")


def test_no_plaintext_or_key_reaches_the_disk(new_server):
    with new_server() as server:
        secrets = [KEY, base64.b64encode(KEY)]
        for mode in ("server", "customer", "default"):
            tenant = Tenant(server)
            bucket = tenant.new_bucket()
            if mode == "default":
                tenant.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=DEFAULT)
            for size in (20_000, 100, 100_000):
                data = os.urandom(size)
                if mode == "default":
                    # Without Expect, the gateway learns of the default only after it has the body.
                    assert tenant.request("PUT", f"/{bucket}/k", data).headers["x-amz-server-side-encryption"]
                else:
                    tenant.s3.put_object(Bucket=bucket, Key="k", Body=data, **MODES[mode])
                assert tenant.get(bucket, "k", **(MODES[mode] if mode == "customer" else {})) == data
                secrets.append(data[50:82])
        control = os.urandom(100_000)
        tenant.s3.put_object(Bucket=tenant.new_bucket(), Key="k", Body=control)
        server.kill()
        stored = [path.read_bytes() for path in server.directory.rglob("*") if path.is_file()]
        assert any(control[50:82] in file for file in stored)
        assert not any(secret in file for file in stored for secret in secrets)


def test_sse_s3_needs_a_master_key(new_server):
    with new_server(master_key=False) as server:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        with fails("InvalidRequest", 400):
            tenant.s3.put_object(Bucket=bucket, Key="k", Body=b"x", **MODES["server"])
        assert tenant.keys(bucket) == []
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        with fails("InvalidRequest", 400):
            tenant.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=rules)
        tenant.s3.put_object(Bucket=bucket, Key="k", Body=b"x", **MODES["customer"])
        assert tenant.get(bucket, "k", **MODES["customer"]) == b"x"


def test_customer_key_is_required_and_hides_the_data(tenant, s3, bucket):
    data, key = os.urandom(200_000), MODES["customer"]
    puts = [s3.put_object(Bucket=bucket, Key=name, Body=data, **key) for name in "ab"]
    assert len({f'"{hashlib.md5(data).hexdigest()}"', *(put["ETag"] for put in puts)}) == 3
    assert len({data, *(ciphertext(tenant, f"{bucket}/{name}") for name in "ab")}) == 3
    for first, last in [(0, 0), (4095, 4096), (12_345, 199_999)]:
        assert tenant.get(bucket, "a", Range=f"bytes={first}-{last}", **key) == data[first : last + 1]
    for mode, code in [("plain", "InvalidRequest"), ("other", "InvalidArgument")]:
        with fails(code, 400):
            tenant.get(bucket, "a", **key_of(mode))
        with fails(code, 400):
            s3.copy_object(Bucket=bucket, Key="c", CopySource=f"{bucket}/a", **key_of(mode, "CopySource"))
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    with fails("InvalidRequest", 400):
        tenant.get(bucket, "plain", **key)


def test_invalid_headers_store_nothing(tenant, s3, bucket):
    for options, code in [
        ({"ServerSideEncryption": "aws:kms"}, "NotImplemented"),
        ({"ServerSideEncryption": "DES"}, "InvalidArgument"),
        (MODES["server"] | {"SSEKMSKeyId": "id"}, "InvalidArgument"),
        (MODES["server"] | MODES["customer"], "InvalidArgument"),
        (customer(KEY[:16]), "InvalidArgument"),
        (
            customer(base64.b64encode(KEY).decode()) | {"SSECustomerKeyMD5": "A" * 22 + "=="},
            "InvalidArgument",
        ),
        (MODES["customer"] | {"SSECustomerAlgorithm": "AES128"}, "InvalidEncryptionAlgorithmError"),
        ({"SSECustomerAlgorithm": "AES256"}, "InvalidArgument"),
        (MODES["customer"] | {"ContentMD5": "A" * 22 + "=="}, "BadDigest"),
    ]:
        with fails(code):
            s3.put_object(Bucket=bucket, Key="k", Body=b"x", **options)
    assert tenant.keys(bucket) == []
    read = tenant.request("GET", f"/{bucket}/k", headers={"x-amz-server-side-encryption": "AES256"})
    assert error_code(read) == "InvalidArgument"


@pytest.mark.parametrize("source_mode", ["plain", "server", "customer"])
def test_copies_between_all_modes(s3, bucket, source_mode):
    data = os.urandom(100_000)
    assert_mode(s3.put_object(Bucket=bucket, Key="source", Body=data, **MODES[source_mode]), source_mode)
    source = {"CopySource": f"{bucket}/source", **key_of(source_mode, "CopySource")}
    for mode, options in MODES.items():
        name = {"Bucket": bucket, "Key": mode}
        assert_mode(s3.copy_object(**name, **source, **options), mode)
        got = s3.get_object(**name, **key_of(mode))
        assert_mode(got, mode)
        assert got["Body"].read() == data
        upload = {
            **name,
            "UploadId": s3.create_multipart_upload(**name, **options)["UploadId"],
            **key_of(mode),
        }
        part = s3.upload_part_copy(**upload, **source, PartNumber=1, CopySourceRange="bytes=7-90006")
        parts = [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        got = s3.get_object(**name, **key_of(mode))
        assert_mode(got, mode)
        assert got["Body"].read() == data[7:90_007]


def test_each_part_has_its_own_nonce(tenant, s3, bucket):
    name, key, first = {"Bucket": bucket, "Key": "k"}, MODES["customer"], os.urandom(5 * MIB + 1)
    upload = {**name, "UploadId": s3.create_multipart_upload(**name, **key)["UploadId"]}
    for mode, code in [("plain", "InvalidRequest"), ("other", "InvalidArgument")]:
        with fails(code, 400):
            s3.upload_part(**upload, PartNumber=1, Body=b"x", **key_of(mode))
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=data, **key)["ETag"]}
        for number, data in [(1, first), (3, first[:1000])]
    ]
    assert s3.upload_part(**upload, PartNumber=3, Body=first[:1000], **key)["ETag"] == parts[1]["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, **key)
    stored = ciphertext(tenant, f"{bucket}/k")
    assert stored[:1000] != stored[-1000:]
    s3.copy_object(
        Bucket=bucket, Key="copy", CopySource=f"{bucket}/k", **key, **key_of("customer", "CopySource")
    )
    assert tenant.get(bucket, "copy", **key) == first + first[:1000]
    assert tenant.get(bucket, "k", Range="bytes=-1003", **key) == first[-3:] + first[:1000]
    assert tenant.get(bucket, "k", PartNumber=2, **key) == first[:1000]
