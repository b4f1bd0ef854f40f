"""Object lock, which binds both APIs."""

from datetime import UTC, datetime, timedelta

import pytest

from harness import Tenant, fails

NOW = datetime.now(UTC).replace(microsecond=0)
DAY = timedelta(days=1)


@pytest.fixture
def locked(tenant):
    return tenant.new_bucket(ObjectLockEnabledForBucket=True)


def put(s3, bucket, mode=None, **options):
    """Stores the object "k", and returns the arguments that name its version."""
    if mode:
        options = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": NOW + 2 * DAY} | options
    version = s3.put_object(Bucket=bucket, Key="k", Body=b"data", **options).get("VersionId")
    return {"Bucket": bucket, "Key": "k", "VersionId": version}


def retain(s3, version, mode, days, **options):
    s3.put_object_retention(
        **version, Retention={"Mode": mode, "RetainUntilDate": NOW + days * DAY}, **options
    )


def set_default(s3, bucket, mode):
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": mode, "Days": 10}}}
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=configuration)


def test_compliance_mode_can_only_be_extended(s3, locked):
    version = put(s3, locked, "COMPLIANCE")
    put(s3, locked)
    s3.delete_object(Bucket=locked, Key="k")
    with fails("AccessDenied"):
        s3.delete_object(**version, BypassGovernanceRetention=True)
    for mode, days in [("COMPLIANCE", 1), ("GOVERNANCE", 3)]:
        with fails("AccessDenied"):
            retain(s3, version, mode, days, BypassGovernanceRetention=True)
    with fails("AccessDenied"):
        s3.put_object_retention(**version, Retention={}, BypassGovernanceRetention=True)
    retain(s3, version, "COMPLIANCE", 3)
    assert s3.get_object_retention(**version)["Retention"]["RetainUntilDate"] == NOW + 3 * DAY


def test_governance_bypass_needs_the_header_and_the_right(tenant, s3, locked):
    version, editor = put(s3, locked, "GOVERNANCE"), tenant.new_user()
    grant = {"path": f"{locked}/", "permission": "editor", "to": f"user:{editor.user}"}
    tenant.native("POST", "permissions", json=grant)
    with fails("AccessDenied"):
        s3.delete_object(**version)
    with fails("AccessDenied"):
        editor.s3.delete_object(**version, BypassGovernanceRetention=True)
    batch = {"Objects": [{"Key": "k", "VersionId": version["VersionId"]}]}
    assert s3.delete_objects(Bucket=locked, Delete=batch)["Errors"][0]["Code"] == "AccessDenied"
    with fails("AccessDenied"):
        retain(s3, version, "GOVERNANCE", 1)
    retain(s3, version, "GOVERNANCE", 1, BypassGovernanceRetention=True)
    s3.delete_object(**version, BypassGovernanceRetention=True)
    s3.delete_bucket(Bucket=locked)


def test_legal_hold_cannot_be_bypassed(s3, locked):
    version = put(s3, locked, ObjectLockLegalHoldStatus="ON")
    with fails("AccessDenied"):
        s3.delete_object(**version, BypassGovernanceRetention=True)
    s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    s3.delete_object(**version)
    s3.delete_bucket(Bucket=locked)


def test_lock_that_cannot_hold_is_refused(tenant, s3, bucket, locked):
    with fails("InvalidRequest"):
        put(s3, bucket, "GOVERNANCE")
    with fails("InvalidArgument"):
        put(s3, locked, "GOVERNANCE", ObjectLockRetainUntilDate=NOW - DAY)
    with fails("InvalidRequest"):
        s3.put_object(Bucket=locked, Key="folder/", ObjectLockLegalHoldStatus="ON")
    assert tenant.keys(bucket) == tenant.keys(locked) == []


def test_default_retention_applies_to_every_kind_of_write(tenant, s3, locked):
    set_default(s3, locked, "GOVERNANCE")
    put(s3, locked)
    s3.copy_object(Bucket=locked, Key="copy", CopySource=f"{locked}/k")
    tenant.file("PUT", f"{locked}/native", data=b"data")
    upload = {"Bucket": locked, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"data")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    for key in ["k", "copy", "native", "parts"]:
        head = s3.head_object(Bucket=locked, Key=key)
        assert head["ObjectLockMode"] == "GOVERNANCE"
        assert round((head["ObjectLockRetainUntilDate"] - head["LastModified"]) / DAY) == 10
    assert s3.head_object(**put(s3, locked, "COMPLIANCE"))["ObjectLockRetainUntilDate"] == NOW + 2 * DAY


def test_native_api_cannot_remove_a_locked_version(tenant, s3, locked):
    version = put(s3, locked, "COMPLIANCE")
    tenant.native("POST", "rename", json={"from": f"{locked}/k", "to": "out"}, expect=412)
    tenant.file("PUT", f"{locked}/k", data=b"other")
    tenant.file("DELETE", f"{locked}/k")
    tenant.file("DELETE", f"{locked}/", params={"recursive": "true"}, expect=409)
    tenant.admin("DELETE", f"tenants/{tenant.name}", expect=412)
    assert s3.get_object(**version)["Body"].read() == b"data"


def test_locks_stay_with_their_version(server, tenant, s3, locked):
    put(s3, locked, "COMPLIANCE", ObjectLockLegalHoldStatus="ON")
    copy = s3.copy_object(Bucket=locked, Key="copy", CopySource=f"{locked}/k")
    s3.delete_object(Bucket=locked, Key="copy", VersionId=copy["VersionId"])
    importer = Tenant(server)
    target = importer.new_bucket(ObjectLockEnabledForBucket=True)
    reference = tenant.native("POST", "shares", json={"path": f"{locked}/k"}).json()["share_ref"]
    importer.native("POST", "imports", json={"share_ref": reference, "target_path": f"{target}/k"})
    version = importer.s3.head_object(Bucket=target, Key="k")["VersionId"]
    importer.s3.delete_object(Bucket=target, Key="k", VersionId=version)
    assert importer.keys(target) == []
