"""Who may do what: native grants, policies, ACLs, unsigned requests, links and shared namespaces."""

import io
import json
import zipfile

import pytest

from harness import Tenant, fails, unique


def denied():
    return fails("AccessDenied", 403)


def statement(effect, principal, action, resource, **more):
    return {
        "Effect": effect,
        "Principal": principal if principal == "*" else {"AWS": principal},
        "Action": action,
        "Resource": f"arn:aws:s3:::{resource}",
        **more,
    }


def put_policy(s3, bucket, *statements):
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def arn(tenant, user):
    return f"arn:aws:iam::{tenant.name}:user/{user.user}"


def grant(tenant, path, user, permission, **more):
    body = {"path": path, "to": f"user:{user.user}", "permission": permission, **more}
    tenant.native("POST", "permissions", json=body)


def link(owner, source, holder, permission="viewer"):
    """Links a directory into the top level of the holder's tree, and returns the link's name."""
    name = unique("link")
    body = {"path": source, "to": f"tenant:{holder.name}", "permission": permission}
    owner.native("POST", "permissions", json=body)
    holder.native("POST", "symlinks", json={"source": f"/tenant:{owner.name}{source}", "target": f"/{name}"})
    return name


def names(key, **options):
    return [item["Name"] for item in key.s3.list_buckets(**options)["Buckets"]]


def audited(tenant, action):
    records = tenant.native("GET", "audit").json()["records"]
    return [(record["object"], record["detail"]) for record in records if record["action"] == action]


@pytest.fixture
def user(tenant):
    return tenant.new_user()


@pytest.fixture
def other(server):
    return Tenant(server)


def test_buckets_are_top_level_directories(tenant, s3):
    for path in ["abc/", "abc-d/", "abc.e/sub/", "Not_A_Bucket/"]:
        tenant.file("PUT", f"{path}file", data=b"x")
    tenant.file("PUT", "plain-file", data=b"x")
    assert names(tenant) == ["abc", "abc-d", "abc.e"]
    first = s3.list_buckets(MaxBuckets=2)
    assert names(tenant, ContinuationToken=first["ContinuationToken"]) == ["abc.e"]
    assert names(tenant, Prefix="abc-") == ["abc-d"]
    s3.create_bucket(Bucket="abc")
    with fails("BucketAlreadyOwnedByYou", 409):
        s3.create_bucket(Bucket="abc", ObjectLockEnabledForBucket=True)
    with fails("BucketAlreadyExists", 409):
        s3.create_bucket(Bucket="plain-file")
    with fails("BucketNotEmpty", 409):
        s3.delete_bucket(Bucket="abc")
    for name in ["ab", "Upper", "a..b", "-ab", "10.0.0.1", "shared--x"]:
        with fails("InvalidBucketName", 400):
            s3.create_bucket(Bucket=name)


def test_tenants_do_not_see_each_other(tenant, s3, bucket, other, anonymous):
    s3.put_object(Bucket=bucket, Key="k", Body=b"mine", ACL="public-read")
    with fails("NoSuchBucket", 404):
        other.get(bucket, "k")
    other.s3.create_bucket(Bucket=bucket)
    assert other.keys(bucket) == []
    private = tenant.new_bucket()
    for name in [private, unique("missing")]:
        with denied():
            anonymous.list_objects_v2(Bucket=name)
    with denied():
        anonymous.create_bucket(Bucket=unique("new"))
    s3.head_bucket(Bucket=bucket, ExpectedBucketOwner=tenant.name)
    with denied():
        s3.list_objects_v2(Bucket=bucket, ExpectedBucketOwner=other.name)


def test_native_grants_decide_for_users(tenant, s3, bucket, user):
    for key in ["in/a", "out/b"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    for key in ["in/a", "in/missing"]:
        with denied():
            user.get(bucket, key)
    with denied():
        user.s3.create_bucket(Bucket=unique("new"))
    grant(tenant, f"/{bucket}/in", user, "viewer")
    assert (user.get(bucket, "in/a"), user.keys(bucket, Prefix="in/"), names(user)) == (b"x", ["in/a"], [])
    with fails("NoSuchKey", 404):
        user.get(bucket, "in/missing")
    for prefix in ["", "in", "../in/"]:
        with denied():
            user.keys(bucket, Prefix=prefix)
    with denied():
        user.s3.put_object(Bucket=bucket, Key="in/new")
    grant(tenant, f"/{bucket}/in", user, "editor")
    user.s3.put_object(Bucket=bucket, Key="in/new")
    user.s3.delete_object(Bucket=bucket, Key="in/a")
    with denied():
        user.s3.put_object(Bucket=bucket, Key="in")
    with denied():
        user.s3.copy_object(Bucket=bucket, Key="in/copy", CopySource=f"{bucket}/out/b")


def test_settings_need_lasting_ownership(tenant, bucket, user):
    enable = {"Bucket": bucket, "VersioningConfiguration": {"Status": "Enabled"}}
    changes = [
        lambda: user.s3.put_object(Bucket=bucket, Key="k", ACL="public-read"),
        lambda: user.s3.put_bucket_acl(Bucket=bucket, ACL="public-read"),
        lambda: user.s3.put_bucket_versioning(**enable),
        lambda: put_policy(user.s3, bucket, statement("Allow", "*", "s3:GetObject", f"{bucket}/*")),
    ]
    grant(tenant, f"/{bucket}", user, "editor")
    assert names(user) == [bucket]
    with denied():
        user.s3.get_bucket_acl(Bucket=bucket)
    grant(tenant, f"/{bucket}", user, "owner", expires_at="2099-01-01T00:00:00Z")
    user.s3.get_bucket_acl(Bucket=bucket)
    for change in changes:
        with denied():
            change()
    grant(tenant, f"/{bucket}", user, "owner")
    for change in changes:
        change()


def test_read_only_key_changes_nothing_whatever_the_policy(tenant, s3, bucket):
    reader = tenant.new_key(access="read")
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    put_policy(s3, bucket, statement("Allow", f"arn:aws:iam::{tenant.name}:root", "s3:*", f"{bucket}*"))
    assert reader.get(bucket, "k") == b"x"
    for change in [reader.s3.put_object, reader.s3.delete_object]:
        with denied():
            change(Bucket=bucket, Key="k")
    with denied():
        reader.s3.delete_bucket_policy(Bucket=bucket)


def test_policy_allows_and_denies(tenant, s3, bucket, user):
    for key in ["open", "secret"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    allow = statement("Allow", arn(tenant, user), "s3:GetObject", f"{bucket}/*")
    put_policy(s3, bucket, allow, statement("Deny", "*", "s3:GetObject", f"{bucket}/secret"))
    assert user.get(bucket, "open") == b"x"
    user.file("GET", f"{bucket}/open", expect=404)
    for caller, key in [(user, "secret"), (tenant, "secret"), (user, "missing")]:
        with denied():
            caller.get(bucket, key)
    # A new user with the same name inherits nothing.
    tenant.admin("DELETE", f"users/{user.user}", params={"tenant": tenant.name})
    with fails("MalformedPolicy", 400):
        put_policy(s3, bucket, allow)
    tenant.admin("POST", "users", json={"tenant": tenant.name, "name": user.user, "role": "member"})
    with denied():
        tenant.new_key(user=user.user).get(bucket, "open")


def test_manager_can_remove_a_policy_that_denies_everything(tenant, s3, bucket):
    manager = tenant.new_user("manager")
    put_policy(s3, bucket, statement("Deny", "*", "s3:*", f"{bucket}*"))
    with denied():
        manager.keys(bucket)
    assert "Deny" in manager.s3.get_bucket_policy(Bucket=bucket)["Policy"]
    manager.s3.delete_bucket_policy(Bucket=bucket)
    assert manager.keys(bucket) == []
    assert [detail.split(":")[0] for _, detail in sorted(audited(tenant, "configure_bucket"))] == [
        "DeleteBucketPolicy",
        "PutBucketPolicy",
    ]


def test_acl_grants_to_a_user(tenant, s3, bucket, user, other):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", GrantRead=f"id={tenant.name}/{user.user}")
    assert user.get(bucket, "k") == b"x"
    assert audited(tenant, "configure_object") == [
        (f"{bucket}/k", f"PutObjectAcl: READ to {tenant.name}/{user.user}")
    ]
    for grantee in [other.name, f"{other.name}/{user.user}", f"{tenant.name}/missing"]:
        with fails("InvalidArgument", 400):
            s3.put_bucket_acl(Bucket=bucket, GrantRead=f"id={grantee}")
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=rules)
    with denied():
        user.get(bucket, "k")
    with fails("AccessControlListNotSupported", 400):
        s3.put_object(Bucket=bucket, Key="k", ACL="public-read")


def test_acl_writer_sets_only_the_initial_acl_and_tags(tenant, s3, bucket, user):
    s3.put_bucket_acl(Bucket=bucket, GrantWrite=f"id={tenant.name}/{user.user}")
    user.s3.put_object(Bucket=bucket, Key="k", ACL="authenticated-read", Tagging="a=b")
    with denied():
        user.s3.put_object_acl(Bucket=bucket, Key="k", ACL="public-read")
    put_policy(s3, bucket, statement("Deny", "*", "s3:PutObjectAcl", f"{bucket}/*"))
    with denied():
        user.s3.put_object(Bucket=bucket, Key="k", ACL="authenticated-read")


def test_public_name_belongs_to_one_bucket(tenant, s3, bucket, other, anonymous):
    other.s3.create_bucket(Bucket=bucket)
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    anonymous.put_object(Bucket=bucket, Key="first")
    assert (tenant.keys(bucket), audited(tenant, "write")) == (["first"], [(f"{bucket}/first", "stored")])
    with fails("BucketAlreadyExists", 409):
        other.s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    assert other.keys(bucket) == []
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    other.s3.put_object(Bucket=bucket, Key="k", Body=b"second", ACL="public-read")
    assert anonymous.get_object(Bucket=bucket, Key="k")["Body"].read() == b"second"
    other.file("DELETE", f"{bucket}/", params={"recursive": "true"})
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    assert anonymous.list_objects_v2(Bucket=bucket)["KeyCount"] == 1


def test_public_access_ends_with_a_block_or_suspension(tenant, s3, bucket, anonymous):
    tenant.native(
        "POST", "permissions", json={"path": f"/{bucket}", "to": "everybody", "permission": "viewer"}
    )
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.put_object(Bucket=bucket, Key="k")
    with denied():
        anonymous.get_object(Bucket=bucket, Key="k")
    tenant.admin("POST", f"tenants/{tenant.name}/suspend")
    for client in [anonymous, s3]:
        with denied():
            client.list_objects_v2(Bucket=bucket)
    tenant.admin("POST", f"tenants/{tenant.name}/resume")
    anonymous.list_objects_v2(Bucket=bucket)
    block = {"IgnorePublicAcls": True, "BlockPublicAcls": True, "BlockPublicPolicy": True}
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=block)
    with denied():
        anonymous.list_objects_v2(Bucket=bucket)
    with denied():
        s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    with denied():
        put_policy(s3, bucket, statement("Allow", "*", "s3:GetObject", f"{bucket}/*"))


def test_link_is_a_bucket_until_its_grant_is_revoked(tenant, s3, bucket, other):
    for key in ["sub/a", "sub/secret", "beside"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    deny = statement("Deny", "*", "s3:GetObject", f"{bucket}/sub/secret")
    put_policy(s3, bucket, deny, statement("Allow", "*", "s3:PutObject", f"{bucket}/*"))
    name = link(tenant, f"/{bucket}/sub", other)
    assert (names(other), other.keys(name), other.get(name, "a")) == ([name], ["a", "secret"], b"x")
    assert audited(tenant, "read") == [(f"{bucket}/sub/a", "")]
    with denied():
        other.get(name, "secret")
    with denied():
        other.s3.put_object(Bucket=name, Key="new")
    with denied():
        other.new_user().get(name, "a")
    tenant.native("DELETE", "permissions", params={"path": f"/{bucket}/sub", "to": f"tenant:{other.name}"})
    with denied():
        other.get(name, "a")
    assert names(other) == []


@pytest.mark.parametrize("below, names", [("", ["a", "in/b"]), ("/in", ["b"])])
def test_archive_through_a_link_has_its_files(tenant, s3, bucket, other, below, names):
    contents = {"a": b"small", "b": b"large" * 100_000}
    for key, body in [("sub/a", contents["a"]), ("sub/in/b", contents["b"]), ("outside", b"private")]:
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    name = link(tenant, f"/{bucket}/sub", other)
    response = other.native("POST", "archive", json={"path": f"/{name}{below}", "format": "zip"})
    archive = zipfile.ZipFile(io.BytesIO(response.content))
    files = {path: archive.read(path) for path in archive.namelist() if not path.endswith("/")}
    assert list(files) == names
    assert all(body == contents[path[-1]] for path, body in files.items())


def test_link_allows_writes_but_no_deletes_or_settings(tenant, s3, bucket, other):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    name = link(tenant, f"/{bucket}", other, "owner")
    for body in [b"1", b"2"]:
        other.s3.put_object(Bucket=name, Key="k", Body=body)
    assert len(s3.list_object_versions(Bucket=bucket)["Versions"]) == 2
    assert audited(tenant, "write") == [(f"{bucket}/k", "stored")] * 2
    for call in [other.s3.delete_bucket, other.s3.get_bucket_acl, other.s3.delete_bucket_policy]:
        with denied():
            call(Bucket=name)
    with denied():
        other.s3.delete_object(Bucket=name, Key="k")
    with denied():
        other.s3.put_object(Bucket=name, Key="k", ACL="public-read")


def test_shared_namespace_is_a_bucket_for_its_members(tenant, s3, other):
    name = unique("team")
    bucket = f"shared--{name}"
    members = [{"tenant": other.name, "permission": "editor"}]
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": members})
    with fails("NoSuchBucket", 404):
        other.keys(bucket)
    other.native("POST", f"namespaces/{name}/join")
    assert bucket in names(other)
    for key in ["a", "dir/b"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    other.s3.delete_object(Bucket=bucket, Key="a")
    assert (other.keys(bucket), other.file("GET", f"shared/{name}/dir/b").content) == (["dir/b"], b"x")
    with fails("NotImplemented", 501):
        s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    user = other.new_user()
    with denied():
        user.get(bucket, "dir/b")
    grant(other, f"/shared/{name}", user, "viewer")
    assert user.get(bucket, "dir/b") == b"x"
    with denied():
        user.s3.put_object(Bucket=bucket, Key="c")
    tenant.native("DELETE", f"namespaces/{name}/members", params={"member": f"tenant:{other.name}"})
    with denied():
        other.get(bucket, "dir/b")


def test_revoked_key_stops_working_at_once(tenant, bucket):
    key = tenant.new_key()
    key.s3.put_object(Bucket=bucket, Key="k")
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    with fails("InvalidAccessKeyId", 403):
        key.get(bucket, "k")
