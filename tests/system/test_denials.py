"""Bucket policies and the native API: denials bind both, and "who has access" shows both."""

from datetime import UTC, datetime, timedelta

import pytest

from harness import MIB, Tenant, fails
from test_access import arn, denied, grant, put_policy, statement
from test_sync import hay  # noqa: F401

COPY = {"Key": "copy", "CopySource": "{bucket}/f"}
# Operations that need other actions than the one of their name: the method, its arguments, and all the actions.
ACTIONS = {
    "attributes": (
        "get_object_attributes",
        {"ObjectAttributes": ["ETag"]},
        ["GetObject", "GetObjectAttributes"],
    ),
    "put if match": ("put_object", {"IfMatch": "{etag}"}, ["PutObject", "GetObject"]),
    "put with tags": ("put_object", {"Tagging": "c=d"}, ["PutObject", "PutObjectTagging"]),
    "put with an ACL": ("put_object", {"ACL": "authenticated-read"}, ["PutObject", "PutObjectAcl"]),
    "delete if match": ("delete_object", {"IfMatch": "{etag}"}, ["DeleteObject", "GetObject"]),
    "copy": ("copy_object", COPY, ["GetObject", "GetObjectTagging", "PutObject", "PutObjectTagging"]),
    "copy without tags": ("copy_object", COPY | {"TaggingDirective": "REPLACE"}, ["GetObject", "PutObject"]),
    "upload with tags": ("create_multipart_upload", {"Tagging": "c=d"}, ["PutObject", "PutObjectTagging"]),
}


def rules(key, path):
    access = key.native("GET", "permissions", params={"path": path}).json()["s3"]
    assert access["complete"]
    return [(rule["source"], rule["effect"], rule["to"]) for rule in access["rules"]]


def test_denial_binds_every_native_operation(tenant, s3, bucket):
    for key in ["hr/pay", "open/note"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"data")
    put_policy(s3, bucket, statement("Deny", "*", "s3:*", f"{bucket}/hr/*"))
    secret, note = f"{bucket}/hr/pay", f"{bucket}/open/note"
    for method in ["GET", "HEAD", "DELETE"]:
        tenant.file(method, secret, expect=403)
    tenant.file("PUT", secret, data=b"new", expect=403)
    tenant.file("PATCH", secret, data=b"n", headers={"Content-Range": "bytes 0-0/*"}, expect=403)
    tenant.file("DELETE", f"{bucket}/", params={"recursive": "true"}, expect=403)
    for source, target in [(secret, "out"), (f"{bucket}/hr/", "out/"), (note, f"{bucket}/hr/note")]:
        tenant.native("POST", "rename", json={"from": source, "to": target}, expect=403)
    assert tenant.file("GET", note).content == b"data"

    s3.delete_bucket_policy(Bucket=bucket)
    assert tenant.file("GET", secret).content == b"data"


def test_denial_matches_the_key_and_not_its_stored_name(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a//b", Body=b"data")
    stored = f"{bucket}/a/.\U0010fffd/b"
    assert tenant.file("GET", stored).content == b"data"
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/a//*"))
    tenant.file("GET", stored, expect=403)


def test_denial_tests_the_connection_of_a_native_request(server, tenant, s3, bucket):
    path = f"{bucket}/f"
    s3.put_object(Bucket=bucket, Key="f", Body=b"data")
    for condition, holds in [
        ({"Bool": {"aws:SecureTransport": "false"}}, not server.ca_file),
        ({"Bool": {"aws:SecureTransport": "true"}}, server.ca_file),
        ({"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, False),
        ({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, True),
    ]:
        resources = [f"{bucket}/*", bucket]
        put_policy(
            s3, bucket, *[statement("Deny", "*", "s3:*", name, Condition=condition) for name in resources]
        )
        expect = 403 if holds else None
        tenant.file("GET", path, expect=expect)
        tenant.native("GET", f"list/{bucket}/", expect=expect)
        for size in [1, 100_000, 9 * MIB]:
            tenant.file("PUT", f"{path}-{size}", data=bytes(size), expect=expect)
        tenant.native("POST", "concat", json={"path": "copy", "parts": [{"path": path}]}, expect=expect)
        tenant.file("DELETE", f"{path}-1", expect=expect)


def test_denied_listing_is_not_bypassed(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="layoffs/ann")
    share, other = tenant.native("POST", "shares", json={"path": f"/{bucket}/"}).json(), Tenant(server)
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucket", bucket))
    tenant.native("GET", f"list/{bucket}/", expect=403)
    tenant.native("POST", "shares", json={"path": f"/{bucket}/"}, expect=403)
    tenant.native("POST", "rename", json={"from": f"{bucket}/layoffs/", "to": "out/"}, expect=403)
    assert "layoffs" not in tenant.native("GET", "changes", params={"after": "oldest"}).text
    other.native("POST", "imports", json={"share_ref": share["share_ref"], "target_path": "/in"})
    other.file("GET", "in/layoffs/ann", expect=404)


def test_listings_are_denied_by_their_own_prefix_in_both_apis(tenant, s3, bucket, wire):
    for key in ["hr/pay", "open/plan"]:
        s3.put_object(Bucket=bucket, Key=key)
    in_hr = statement("Deny", "*", "s3:ListBucket", bucket, Condition={"StringLike": {"s3:prefix": "hr/*"}})
    put_policy(s3, bucket, in_hr)
    assert "hr/pay" in tenant.keys(bucket)
    assert "pay" in wire.run("tree", f"/{bucket}")
    assert wire.statuses("GET list/") == [200, 200]

    covering = {
        "StringEqualsIfExists": {"s3:prefix": ["", "h", "hr"]},
        "StringNotEquals": {"s3:delimiter": "/"},
    }
    put_policy(s3, bucket, in_hr, statement("Deny", "*", "s3:ListBucket", bucket, Condition=covering))
    with fails("AccessDenied"):
        s3.list_objects_v2(Bucket=bucket)
    tenant.native("GET", f"list/{bucket}/", params={"recursive": "true"}, expect=403)

    # Each directory can still be listed by itself.
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucket", bucket, Condition=covering))
    assert "plan" in wire.run("tree", f"/{bucket}")


def test_denial_leaves_other_operations_alone(tenant, s3, bucket, hay):  # noqa: F811
    def allowed(path, permission, **more):
        params = {"path": f"/{bucket}/{path}", "permission": permission, **more}
        return tenant.native("GET", "permissions/check", params=params).json()["allowed"]

    s3.put_object(Bucket=bucket, Key="d/cat.jpg")
    only_jpg = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
    put_policy(s3, bucket, only_jpg | {"NotResource": f"arn:aws:s3:::{bucket}/*.jpg"})
    hay("mv", f"/{bucket}/d", f"/{bucket}/e")

    user = tenant.new_user()
    grant(tenant, f"/{bucket}/", user, "editor")
    put_policy(s3, bucket, statement("Deny", arn(tenant, user), "s3:GetObject", f"{bucket}/*"))
    to = f"user:{user.user}"
    assert [allowed("e/cat.jpg", name, to=to) for name in ["viewer", "editor"]] == [False, True]
    assert allowed("e/cat.jpg", "viewer")
    hay("rm", f"/{bucket}/e/cat.jpg", token=user.token)


def test_denial_of_one_key_by_its_arn(tenant, s3, bucket):
    key = tenant.new_key(name="ci")
    s3.put_object(Bucket=bucket, Key="f", Body=b"data")
    condition = {"ArnEquals": {"aws:PrincipalArn": f"arn:aws:iam::{tenant.name}:key/ci"}}
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/*", Condition=condition))
    with denied():
        key.get(bucket, "f")
    with denied():
        key.s3.get_object_attributes(Bucket=bucket, Key="f", ObjectAttributes=["ETag"])
    key.file("GET", f"{bucket}/f", expect=403)
    assert tenant.get(bucket, "f") == b"data"


def test_operator_caps_retention_but_cannot_lift_denials(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        s3, bucket = tenant.s3, tenant.new_bucket(ObjectLockEnabledForBucket=True)
        tenant.native("PUT", "s3/settings", json={"retention_days_max": 30}, expect=403)
        forever = {
            "ObjectLockMode": "COMPLIANCE",
            "ObjectLockRetainUntilDate": datetime(9000, 1, 1, tzinfo=UTC),
        }
        upload = {"Bucket": bucket, "Key": "early"}
        upload["UploadId"] = s3.create_multipart_upload(**upload, **forever)["UploadId"]
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
        change = {"retention_days_max": 30}
        assert tenant.admin("PUT", "s3/settings", json=change).json() == change

        def lock(days):
            until = datetime.now(UTC) + timedelta(days=days)
            s3.put_object(
                Bucket=bucket, Key="f", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until
            )

        lock(29)
        with fails("InvalidArgument", 400):
            lock(31)
        with fails("InvalidArgument", 400):
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/*"))
        tenant.admin("PUT", "s3/settings", json={"native_denials": False}, expect=400)
        tenant.file("GET", f"{bucket}/f", expect=403)


def test_import_that_its_owner_can_revoke_is_not_locked(server, tenant, s3, bucket):
    owner, locked = Tenant(server), tenant.new_bucket(ObjectLockEnabledForBucket=True)
    owner.file("PUT", "f", data=b"data")
    share = owner.native("POST", "shares", json={"path": "/f"}).json()
    tenant.native("POST", "imports", json={"share_ref": share["share_ref"], "target_path": f"/{bucket}/f"})
    target, until = {"Bucket": locked, "Key": "f"}, datetime.now(UTC) + timedelta(days=1)
    with denied():
        lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
        s3.copy_object(**target, CopySource=f"{bucket}/f", **lock)
    version = s3.copy_object(**target, CopySource=f"{bucket}/f")["VersionId"]
    with denied():
        s3.put_object_retention(**target, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": until})
    with denied():
        s3.put_object_legal_hold(**target, LegalHold={"Status": "ON"})
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    s3.put_object_lock_configuration(
        Bucket=locked, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    with denied():
        s3.copy_object(**target, CopySource=f"{bucket}/f")
    again = {"share_ref": share["share_ref"], "target_path": f"/{locked}/g"}
    tenant.native("POST", "imports", json=again, expect=403)

    owner.native("DELETE", f"shares/{share['id']}")
    s3.delete_object(**target, VersionId=version)
    s3.delete_bucket(Bucket=locked)


@pytest.mark.parametrize("operation", ACTIONS)
def test_operation_needs_the_actions_that_aws_lists(s3, bucket, operation):
    etag = s3.put_object(Bucket=bucket, Key="f", Body=b"data", Tagging="a=b")["ETag"]
    method, options, actions = ACTIONS[operation]
    options = {"Bucket": bucket, "Key": "f"} | {
        name: value.format(bucket=bucket, etag=etag) if isinstance(value, str) else value
        for name, value in options.items()
    }
    for action in actions:
        put_policy(s3, bucket, statement("Deny", "*", f"s3:{action}", f"{bucket}/*"))
        with denied():
            getattr(s3, method)(**options)
    others = {"Effect": "Deny", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    put_policy(s3, bucket, others | {"NotAction": [f"s3:{action}" for action in actions]})
    getattr(s3, method)(**options)


def test_cli_obeys_and_shows_a_policy(tenant, s3, bucket, hay):  # noqa: F811
    s3.put_object(Bucket=bucket, Key="hr/pay", Body=b"data")
    put_policy(s3, bucket, statement("Deny", "*", "s3:*", f"{bucket}/hr/*"))
    for words in [["cat"], ["rm"]]:
        assert "policy denies" in hay(*words, f"/{bucket}/hr/pay", code=4).stderr
    assert "hay permission list" in hay("mv", f"/{bucket}/hr/pay", "/out", code=4).stderr
    listed = " ".join(hay("permission", "list", f"/{bucket}").stdout.split())
    assert f"policy deny everyone s3:* {bucket}/hr/*" in listed

    other = Tenant(tenant.server)
    other.file("PUT", "in/")
    other.native("POST", "permissions", json={"path": "/in", "to": tenant.name, "permission": "editor"})
    assert "outlives the link" in hay("link", f"/{bucket}", f"/tenant:{other.name}/in/link").stderr


@pytest.mark.parametrize("path", ["", "/", "/f"])
def test_permissions_show_policies_and_acls(tenant, s3, bucket, path):
    s3.put_object(Bucket=bucket, Key="f", ACL="public-read")
    put_policy(s3, bucket, statement("Allow", "*", "s3:GetObject", f"{bucket}/*"))
    shown = rules(tenant, f"/{bucket}{path}")
    assert ("policy", "allow", "everyone") in shown
    assert ("object_acl" if path == "/f" else "object_acls", "allow", "everyone") in shown

    viewer = tenant.new_user()
    grant(tenant, f"/{bucket}/", viewer, "viewer")
    viewer.native("GET", "permissions", params={"path": f"/{bucket}{path}"}, expect=403)
    grant(tenant, f"/{bucket}/f", viewer, "owner")
    access = viewer.native("GET", "permissions", params={"path": f"/{bucket}/f"}).json()["s3"]
    assert ([rule["source"] for rule in access["rules"]], access["complete"]) == (["object_acl"], False)


def test_work_for_the_denials_of_one_command_is_bounded(tenant, s3, bucket):
    for number in range(80):
        s3.put_object(Bucket=bucket, Key=f"d/{number}" + "x" * 900)
    resources = [f"arn:aws:s3:::{bucket}/*.ext{number}" for number in range(80)]
    put_policy(s3, bucket, {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources})
    rename = {"from": f"{bucket}/d/", "to": f"{bucket}/e/"}
    assert "takes too long" in tenant.native("POST", "rename", json=rename, expect=403).text


def test_rename_carries_no_acl_past_a_denial(tenant, s3, bucket):
    for acl in ["private", "authenticated-read"]:
        s3.put_object(Bucket=bucket, Key=acl, ACL=acl)
    put_policy(s3, bucket, statement("Deny", "*", "s3:PutObjectAcl", f"{bucket}/hr/*"))
    for acl, expect in [("private", None), ("authenticated-read", 403)]:
        tenant.native(
            "POST", "rename", json={"from": f"{bucket}/{acl}", "to": f"{bucket}/hr/{acl}"}, expect=expect
        )


def test_s3_deletes_keep_directories_that_others_use(server, tenant, s3, bucket):
    # An explicitly created directory would stay even without the grant.
    tenant.file("PUT", f"{bucket}/team/inbox/first")
    tenant.file("DELETE", f"{bucket}/team/inbox/first")
    grant(tenant, f"/{bucket}/team/", tenant.new_user(), "editor")
    s3.put_object(Bucket=bucket, Key="team/inbox/x")
    s3.delete_object(Bucket=bucket, Key="team/inbox/x")
    with fails("BucketNotEmpty", 409):
        s3.delete_bucket(Bucket=bucket)
    assert tenant.keys(bucket) == ["team/inbox/"]
