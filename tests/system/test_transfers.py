"""What the filer enforces while data is transferred: access, quotas, auditing and encryption."""

import json
import os
import time

from harness import Tenant, fails

MIB = 1 << 20


def allow_anyone(bucket, prefix):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject"}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/{prefix}*"
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def stored_anywhere(server, data):
    """Whether a file of the server contains `data`."""
    for path in server.directory.rglob("*"):
        try:
            if path.is_file() and path.stat().st_size < 256 * MIB and data in path.read_bytes():
                return True
        except FileNotFoundError:
            pass
    return False


def test_policy_alone_admits_a_large_upload(tenant, s3, bucket, anonymous):
    s3.put_bucket_policy(Bucket=bucket, Policy=allow_anyone(bucket, "in/"))
    data = os.urandom(9 * MIB)
    for name, client in [("anonymous", anonymous), ("user", tenant.new_user().s3)]:
        client.put_object(Bucket=bucket, Key=f"in/{name}", Body=data)
        assert tenant.get(bucket, f"in/{name}") == data
        with fails("AccessDenied"):
            client.put_object(Bucket=bucket, Key="out", Body=data[: MIB // 4])


def test_quota_stops_a_large_object_or_part(tenant, s3, bucket):
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": MIB})
    upload = s3.create_multipart_upload(Bucket=bucket, Key="parts")["UploadId"]
    with fails("QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="large", Body=os.urandom(MIB + 1))
    with fails("QuotaExceeded"):
        s3.upload_part(Bucket=bucket, Key="parts", UploadId=upload, PartNumber=1, Body=os.urandom(MIB + 1))
    s3.put_object(Bucket=bucket, Key="fits", Body=os.urandom(MIB))
    assert tenant.keys(bucket) == ["fits"]


def test_open_uploads_count_as_objects_but_can_replace_one(tenant, s3, bucket):
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_objects": 3})
    s3.put_object(Bucket=bucket, Key="old", Body=b"old")
    s3.create_multipart_upload(Bucket=bucket, Key="new")
    with fails("QuotaExceeded"):
        s3.create_multipart_upload(Bucket=bucket, Key="another")
    upload = {"Bucket": bucket, "Key": "old"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"replaced")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert tenant.get(bucket, "old") == b"replaced"


def test_rate_limits_are_stored_and_replaced_together(tenant):
    route = f"tenants/{tenant.name}/limits"
    tenant.admin("PUT", route, json={"requests_per_s": 5000})
    tenant.admin("PUT", route, json={"read_bytes_per_s": "1GB"})
    expected = {"requests_per_s": None, "read_bytes_per_s": 10**9, "write_bytes_per_s": None}
    assert tenant.admin("GET", route).json() == expected


def test_denial_through_a_link_is_in_both_audit_logs(new_server):
    def denials(tenant):
        records = tenant.native("GET", "audit").json()["records"]
        return [
            (record["action"], record["object"]) for record in records if record["outcome"] == "forbidden"
        ]

    # A filer writes only its first denials promptly, so the test needs a server of its own.
    with new_server() as server:
        owner, other = Tenant(server), Tenant(server)
        bucket = owner.new_bucket()
        grant = {"path": f"/{bucket}", "to": f"tenant:{other.name}", "permission": "viewer"}
        owner.native("POST", "permissions", json=grant)
        other.native(
            "POST", "symlinks", json={"source": f"/tenant:{owner.name}/{bucket}", "target": "/linked"}
        )
        with fails("AccessDenied"):
            other.s3.put_object(Bucket="linked", Key="key")
        deadline = time.monotonic() + 60
        while not denials(owner) and time.monotonic() < deadline:
            time.sleep(0.05)
        assert denials(owner) == [("write", f"{bucket}/key")]
        assert denials(other) == [("write", "linked/key")]


def test_default_encryption_keeps_plaintext_off_the_disk(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        plain, small, native, large = (os.urandom(size) for size in [1000, 1000, 1000, 100_000])
        tenant.s3.put_object(Bucket=bucket, Key="plain", Body=plain)
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        tenant.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
        tenant.file("PUT", f"{bucket}/native", data=native)
        tenant.s3.put_object(Bucket=bucket, Key="small", Body=small)
        tenant.s3.put_object(Bucket=bucket, Key="large", Body=large)
        assert stored_anywhere(server, plain[:64])
        for key, data in [("native", native), ("small", small), ("large", large)]:
            assert tenant.get(bucket, key) == data
            assert not stored_anywhere(server, data[:64]), key
