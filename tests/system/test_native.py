"""Where S3's state meets native copies, renames, imports, grants, links and the audit log."""

import hashlib
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from harness import MIB, Tenant, error_code, fails
from test_access import arn, denied, grant, link, put_policy, statement


def records(tenant, action):
    found = tenant.native("GET", "audit").json()["records"]
    return [(record["stream"], record["detail"]) for record in found if record["action"] == action]


def uploads(s3, bucket, **options):
    page = s3.list_multipart_uploads(Bucket=bucket, **options)
    return [(item["Key"], item["Initiator"]["ID"]) for item in page.get("Uploads", [])]


def start_upload(s3, bucket, key):
    upload = {"Bucket": bucket, "Key": key}
    return upload | {"UploadId": s3.create_multipart_upload(**upload)["UploadId"]}


def rename(tenant, old, new, **options):
    tenant.native("POST", "rename", json={"from": old, "to": new}, **options)


def set_versioning(s3, bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


@pytest.mark.parametrize("size", [100, 100_000])
def test_no_native_file_is_built_from_an_object_with_a_customer_key(tenant, s3, bucket, size):
    key, data = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": os.urandom(32)}, os.urandom(size)
    s3.put_object(Bucket=bucket, Key="k", Body=data, **key)
    source = {"X-Haystore-Copy-Source": f"/{bucket}/k"}
    for method, name, options in [
        ("PUT", "copy", {"headers": source}),
        ("PUT", "copy", {"headers": source | {"X-Haystore-Copy-Source-Range": "bytes=1-9"}}),
        ("PATCH", "k", {"params": {"append": "true"}, "data": b"x"}),
    ]:
        assert "CopyObject" in tenant.file(method, f"{bucket}/{name}", expect=400, **options).text
    assert (tenant.keys(bucket), tenant.get(bucket, "k", **key)) == (["k"], data)


def test_owner_controls_uploads_through_a_link_to_a_subdirectory(server, tenant, s3, bucket):
    other = Tenant(server)
    s3.put_object(Bucket=bucket, Key="sub/")
    name = link(tenant, f"/{bucket}/sub", other, "editor")
    start_upload(s3, bucket, "subway")
    aborted, completed = (start_upload(other.s3, name, key) for key in ["a", "d/b"])
    assert [key for key, _ in uploads(s3, bucket)] == ["sub/a", "sub/d/b", "subway"]
    assert [key for key, _ in uploads(other.s3, name)] == ["a", "d/b"]
    assert [key for key, _ in uploads(other.s3, name, KeyMarker="a", Prefix="d/")] == ["d/b"]
    s3.abort_multipart_upload(Bucket=bucket, Key="sub/a", UploadId=aborted["UploadId"])
    with fails("NoSuchUpload"):
        other.s3.list_parts(**aborted)
    parts = [{"PartNumber": 1, "ETag": other.s3.upload_part(**completed, PartNumber=1, Body=b"x")["ETag"]}]
    other.s3.complete_multipart_upload(**completed, MultipartUpload={"Parts": parts})
    assert tenant.get(bucket, "sub/d/b") == b"x"


def test_uploads_end_when_their_bucket_moves_below_the_top_level(tenant, s3, bucket):
    start_upload(s3, bucket, "k")
    rename(tenant, f"{bucket}/", "renamed/")
    assert uploads(s3, "renamed") == [("k", tenant.name)]
    rename(tenant, "renamed/", "outer/inner/")
    rename(tenant, "outer/inner/", "back/")
    deadline = time.monotonic() + 60
    while uploads(s3, "back") and time.monotonic() < deadline:
        time.sleep(0.05)
    assert uploads(s3, "back") == []


def test_outsiders_see_only_the_tenant_of_an_initiator(server, tenant, s3, bucket, anonymous):
    user, other = tenant.new_user("manager"), Tenant(server)
    upload = start_upload(user.s3, bucket, "k")
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    for client, name, initiator in [
        (s3, bucket, f"{tenant.name}/{user.user}"),
        (anonymous, bucket, tenant.name),
        (other.s3, link(tenant, f"/{bucket}", other), tenant.name),
    ]:
        assert uploads(client, name) == [("k", initiator)]
        assert client.list_parts(**upload | {"Bucket": name})["Initiator"]["ID"] == initiator


def test_import_skips_a_directory_that_has_the_name_of_a_shared_file(server, tenant, s3, bucket):
    for key in ["d/a", "d/a/b", "d/a/c/e", "z"]:
        s3.put_object(Bucket=bucket, Key=key)
    reference = tenant.native("POST", "shares", json={"path": f"{bucket}/"}).json()["share_ref"]
    other = Tenant(server)
    totals = other.native("POST", "imports", json={"share_ref": reference, "target_path": "copy/"}).json()
    assert (totals["left_out"], other.keys("copy")) == (2, ["d/a", "z"])


def test_only_an_actual_override_is_audited_as_a_bypass(tenant, s3):
    bucket, editor = tenant.new_bucket(ObjectLockEnabledForBucket=True), tenant.new_user()
    grant(tenant, f"/{bucket}", editor, "editor")
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(1)}
    first, second, locked = (s3.put_object(Bucket=bucket, Key="k", **o)["VersionId"] for o in [{}, {}, lock])
    for client, version in [(editor.s3, first), (editor.s3, first), (s3, second), (s3, locked), (s3, locked)]:
        client.delete_object(Bucket=bucket, Key="k", VersionId=version, BypassGovernanceRetention=True)
    detail = f"DeleteObjectVersion {locked}, bypassing governance"
    assert records(tenant, "configure_object") == [("permissions", detail)]


def test_acls_of_uploads_and_grantees_stay_out_of_the_permissions_stream(tenant, s3, bucket):
    user = tenant.new_user()
    grantee = f"id={tenant.name}/{user.user}"
    s3.put_bucket_acl(Bucket=bucket, GrantWrite=grantee)
    s3.put_object(Bucket=bucket, Key="k", ACL="authenticated-read")
    user.s3.put_object(Bucket=bucket, Key="k", GrantFullControl=grantee)
    user.s3.put_object_acl(Bucket=bucket, Key="k", GrantFullControl=grantee)
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="private")
    streams = sorted(stream for stream, _ in records(tenant, "configure_object"))
    assert streams == ["guest_changes"] * 3 + ["permissions"]


def test_policy_hash_and_bucket_deletion_are_audited(tenant, s3):
    first, second, plain = (tenant.new_bucket() for _ in range(3))
    expected = []
    for bucket in [first, second]:
        denials = [statement("Deny", "*", "s3:GetObject", f"{bucket}/{n}") for n in range(20)]
        put_policy(s3, bucket, *denials)
        text = s3.get_bucket_policy(Bucket=bucket)["Policy"]
        expected.append(f"PutBucketPolicy: sha256={hashlib.sha256(text.encode()).hexdigest()} {text}"[:1024])
    s3.delete_bucket(Bucket=first)
    for bucket in [second, plain]:
        tenant.file("DELETE", f"{bucket}/")
    assert [detail for _, detail in records(tenant, "configure_bucket")] == expected + ["DeleteBucket"] * 2


def test_grant_on_a_recreated_directory_does_not_reach_old_versions(server, tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    old = {"Key": "x/k", "VersionId": s3.put_object(Bucket=bucket, Key="x/k", Body=b"old")["VersionId"]}
    set_versioning(s3, bucket, "Suspended")
    tenant.file("DELETE", f"{bucket}/x/", params={"recursive": "true"})
    s3.put_object(Bucket=bucket, Key="x/")
    user, other = tenant.new_user(), Tenant(server)
    grant(tenant, f"/{bucket}/x", user, "editor")
    name = link(tenant, f"/{bucket}/x", other)
    user.s3.put_object(Bucket=bucket, Key="x/k", Body=b"new")
    assert user.get(bucket, "x/k", VersionId="null") == other.get(name, "k") == b"new"
    for call in [
        lambda: user.s3.list_object_versions(Bucket=bucket, Prefix="x/"),
        lambda: user.s3.get_object(Bucket=bucket, **old),
        lambda: user.s3.get_object_tagging(Bucket=bucket, **old),
        lambda: user.s3.copy_object(Bucket=bucket, Key="x/copy", CopySource={"Bucket": bucket, **old}),
        lambda: user.s3.delete_object(Bucket=bucket, **old),
        # This would make the old version current.
        lambda: user.s3.delete_object(Bucket=bucket, Key="x/k", VersionId="null"),
        lambda: other.s3.list_object_versions(Bucket=name),
        lambda: other.get(name, "k", VersionId=old["VersionId"]),
    ]:
        with denied():
            call()
    grant(tenant, f"/{bucket}", user, "editor")
    assert user.get(bucket, "x/k", VersionId=old["VersionId"]) == b"old"
    user.s3.delete_object(Bucket=bucket, **old)
    assert len(user.s3.list_object_versions(Bucket=bucket, Prefix="x/k")["Versions"]) == 1


def test_grant_on_a_subdirectory_covers_null_versions_without_versioning(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="x/k")
    user = tenant.new_user()
    grant(tenant, f"/{bucket}/x", user, "editor")
    assert user.s3.list_object_versions(Bucket=bucket, Prefix="x/k")["Versions"][0]["VersionId"] == "null"
    user.s3.delete_object(Bucket=bucket, Key="x/k", VersionId="null")
    assert tenant.keys(bucket, Prefix="x/k") == []


def test_prefix_parameter_does_not_reveal_missing_keys(tenant, s3, bucket):
    user, condition = tenant.new_user(), {"StringLike": {"s3:prefix": "open/*"}}
    put_policy(
        s3, bucket, statement("Allow", arn(tenant, user), "s3:ListBucket", bucket, Condition=condition)
    )
    assert error_code(user.request("GET", f"/{bucket}/open/missing")) == "NoSuchKey"
    assert error_code(user.request("GET", f"/{bucket}/closed/missing?prefix=open%2F")) == "AccessDenied"


def test_existing_tag_protects_an_object_from_deletes_and_overwrites(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="kept", Tagging="keep=yes")
    actions = ["s3:DeleteObject", "s3:DeleteObjectVersion", "s3:PutObject"]
    condition = {"StringEquals": {"s3:ExistingObjectTag/keep": "yes"}}
    put_policy(s3, bucket, statement("Deny", "*", actions, f"{bucket}/*", Condition=condition))
    for call, options in [
        (s3.put_object, {}),
        (s3.create_multipart_upload, {}),
        (s3.delete_object, {}),
        (s3.delete_object, {"VersionId": "null"}),
    ]:
        call(Bucket=bucket, Key="other", **options)
        with denied():
            call(Bucket=bucket, Key="kept", **options)


def test_public_acl_cannot_be_renamed_out_of_its_bucket(tenant, s3, bucket):
    target = tenant.new_bucket()
    s3.put_object(Bucket=bucket, Key="d/public", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="d/private")
    for old, new in [("d/public", f"{target}/k"), ("d/public", "k"), ("d/", f"{target}/d/"), ("d/", "new/")]:
        rename(tenant, f"{bucket}/{old}", new, expect=412)
    rename(tenant, f"{bucket}/d/private", f"{target}/k")
    rename(tenant, f"{bucket}/d/", f"{bucket}/e/")
    assert (tenant.keys(bucket), tenant.keys(target)) == (["e/public"], ["k"])


def test_directory_cannot_carry_an_acl_past_a_public_access_block(tenant, s3, bucket):
    target = tenant.new_bucket()
    s3.put_object(Bucket=bucket, Key="d/k", ACL="authenticated-read")
    for is_ignored, status in (False, 412), (True, None):
        block = {"BlockPublicAcls": True, "IgnorePublicAcls": is_ignored}
        s3.put_public_access_block(Bucket=target, PublicAccessBlockConfiguration=block)
        rename(tenant, f"{bucket}/d/", f"{target}/d/", expect=status)


def test_completion_can_be_retried_although_a_policy_protects_the_new_tags(s3, bucket):
    condition = {"StringEquals": {"s3:ExistingObjectTag/final": "yes"}}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Condition": condition}
    policy = {"Version": "2012-10-17", "Statement": [deny | {"Resource": f"arn:aws:s3:::{bucket}/*"}]}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    upload = {"Bucket": bucket, "Key": "k"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, Tagging="final=yes")["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}
    first, again = (s3.complete_multipart_upload(**upload, MultipartUpload=parts)["ETag"] for _ in range(2))
    assert first == again
    with fails("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="k")


def test_read_of_a_later_part_survives_overwrites_in_a_versioned_bucket(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    for key in ["a", "b"]:
        upload = start_upload(s3, bucket, key)
        parts = [
            {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
            for number, body in [(1, bytes(5 * MIB)), (2, key.encode())]
        ]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    def overwrite(sources):
        for source in sources:
            s3.copy_object(Bucket=bucket, Key="k", CopySource=f"{bucket}/{source}")

    overwrite("a")
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(overwrite, "ba" * 10)
        assert {tenant.get(bucket, "k", PartNumber=2) for _ in range(30)} <= {b"a", b"b"}
        writer.result()
