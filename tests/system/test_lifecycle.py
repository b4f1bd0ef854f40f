"""Lifecycle rules, on a server whose day lasts a tenth of a second."""

import time
from datetime import UTC, datetime

import pytest

from harness import MIB, Tenant

# Long enough not to pass during a test.
NEVER_DAYS = 100_000


@pytest.fixture(scope="module")
def server(new_server):
    with new_server(filer_flags=["--s3-lifecycle-day", "100ms"]) as server:
        yield server
        assert "lifecycle command refused" not in server.logs()


def set_rules(s3, bucket, *rules):
    rules = [{"ID": f"rule-{n}", "Status": "Enabled", "Filter": {}, **rule} for n, rule in enumerate(rules)]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})


def wait_for(read, expected):
    deadline = time.monotonic() + 60
    while (found := read()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    assert found == expected


def versions(s3, bucket):
    """The ids of all versions, and the keys of all delete markers."""
    page = s3.list_object_versions(Bucket=bucket)
    return [v["VersionId"] for v in page.get("Versions", [])], [
        m["Key"] for m in page.get("DeleteMarkers", [])
    ]


def test_only_objects_that_match_an_enabled_rule_expire(tenant, s3, bucket):
    kept = ["disabled/a", "late/a", "old/", "sized/small", "tagged/other"]
    for key in [*kept, "old/deep/a", "past"]:
        s3.put_object(Bucket=bucket, Key=key)
    s3.put_object(Bucket=bucket, Key="sized/large", Body=b"12")
    s3.put_object(Bucket=bucket, Key="tagged/temporary", Tagging="keep=no&other=1")
    soon = {"Expiration": {"Days": 1}}
    set_rules(
        s3,
        bucket,
        {"Filter": {"Prefix": "disabled/"}, "Status": "Disabled", **soon},
        {"Filter": {"Prefix": "late/"}, "Expiration": {"Days": NEVER_DAYS}},
        {"Filter": {"Prefix": "old/"}, **soon},
        {"Filter": {"Prefix": "past"}, "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}},
        {"Filter": {"And": {"Prefix": "sized/", "ObjectSizeGreaterThan": 1}}, **soon},
        {"Filter": {"Tag": {"Key": "keep", "Value": "no"}}, **soon},
    )
    wait_for(lambda: tenant.keys(bucket), kept)
    changes = tenant.native("GET", "changes", params={"after": "oldest"}).json()["changes"]
    assert {change["actor"]["type"] for change in changes if change["change"] == "removed"} == {"lifecycle"}
    assert 'rule-id="rule-1"' in s3.head_object(Bucket=bucket, Key="late/a")["Expiration"]
    assert "Expiration" not in s3.head_object(Bucket=bucket, Key="disabled/a")


def test_folder_marker_and_its_share_outlast_their_files(server, tenant, s3, bucket):
    for key in ["shared/", "shared/file"]:
        s3.put_object(Bucket=bucket, Key=key)
    reference = tenant.native("POST", "shares", json={"path": f"{bucket}/shared/"}).json()["share_ref"]
    set_rules(s3, bucket, {"Expiration": {"Days": 1}})
    wait_for(lambda: tenant.keys(bucket), ["shared/"])
    assert "Expiration" not in s3.head_object(Bucket=bucket, Key="shared/")
    Tenant(server).native("POST", "imports", json={"share_ref": reference, "target_path": "copy/"})


def test_versions_expire_unless_they_are_recent_or_locked(tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)

    def put(key, **options):
        return s3.put_object(Bucket=bucket, Key=key, **options)["VersionId"]

    held, _ = put("all/held", ObjectLockLegalHoldStatus="ON"), put("all/plain")
    ids = [put("newest/a") for _ in range(5)]
    noncurrent = {"NoncurrentDays": 1}
    set_rules(
        s3,
        bucket,
        {"Filter": {"Prefix": "all/"}, "Expiration": {"Days": 1}, "NoncurrentVersionExpiration": noncurrent},
        {
            "Filter": {"Prefix": "newest/"},
            "NoncurrentVersionExpiration": noncurrent | {"NewerNoncurrentVersions": 2},
        },
    )
    newest = ids[:1:-1]
    wait_for(lambda: versions(s3, bucket), ([held, *newest], ["all/held"]))
    s3.put_object_legal_hold(Bucket=bucket, Key="all/held", VersionId=held, LegalHold={"Status": "OFF"})
    wait_for(lambda: versions(s3, bucket), (newest, []))


def test_rule_without_days_keeps_a_number_of_versions(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    ids = [s3.put_object(Bucket=bucket, Key="a")["VersionId"] for _ in range(5)]
    set_rules(s3, bucket, {"NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 2}})
    wait_for(lambda: versions(s3, bucket), (ids[:1:-1], []))


def test_delete_marker_expires_once_it_is_the_only_version(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    hidden = s3.put_object(Bucket=bucket, Key="hides")["VersionId"]
    for key in ["hides", "only"]:
        s3.delete_object(Bucket=bucket, Key=key)
    set_rules(s3, bucket, {"Expiration": {"ExpiredObjectDeleteMarker": True}})
    wait_for(lambda: versions(s3, bucket), ([hidden], ["hides"]))


def test_abandoned_upload_is_aborted(s3, bucket):
    for key in ["keep", "temporary"]:
        upload = s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]
    s3.upload_part(Bucket=bucket, Key="temporary", UploadId=upload, PartNumber=1, Body=bytes(MIB // 8))
    set_rules(
        s3, bucket, {"Filter": {"Prefix": "t"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    )
    wait_for(lambda: [item["Key"] for item in s3.list_multipart_uploads(Bucket=bucket)["Uploads"]], ["keep"])
