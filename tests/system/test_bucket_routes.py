"""The native routes through which the console shows and changes buckets."""

from harness import Tenant, fails
from test_access import put_policy, statement
from test_native import set_versioning

ENABLED = {"document": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"}


def user_with(tenant, permission, path):
    user = tenant.new_user()
    tenant.native(
        "POST", "permissions", json={"path": path, "permission": permission, "to": f"user:{user.user}"}
    )
    return user


def traits(key, path, *below):
    """The names of the true flags of each entry."""
    found = key.native("POST", "traits", json={"path": path, "below": below}).json()["traits"]
    return [{name for name, value in entry.items() if value is True} for entry in found]


def test_settings_obey_the_rules_of_s3(tenant, s3, bucket):
    route = f"buckets/{bucket}/versioning"
    assert tenant.native("GET", route).json() == {"document": None}
    user_with(tenant, "editor", bucket).native("PUT", route, json=ENABLED, expect=403)
    user_with(tenant, "owner", bucket).native("PUT", route, json=ENABLED)
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    refusal = tenant.native("DELETE", route, expect=400).json()["error"]
    assert refusal["message"] == "versioning can only be enabled or suspended"
    for setting in ("policy", "lifecycle", "object-lock", "notification", "cors", "unknown"):
        tenant.native("PUT", f"buckets/{bucket}/{setting}", json=ENABLED, expect=400)

    local = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    put_policy(s3, bucket, statement("Deny", "*", "s3:PutBucketVersioning", bucket, Condition=local))
    tenant.native("PUT", route, json=ENABLED, expect=403)
    tenant.native("DELETE", f"buckets/{bucket}/policy")
    tenant.native("PUT", route, json=ENABLED)


def test_an_editor_reads_the_versioning_state_of_its_bucket_only(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    editor = user_with(tenant, "editor", bucket)
    assert editor.s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert "Enabled" in editor.native("GET", f"buckets/{bucket}/versioning").json()["document"]
    editor.native("GET", f"buckets/{bucket}/policy", expect=403)
    with fails("AccessDenied"):
        editor.s3.get_bucket_versioning(Bucket=tenant.new_bucket())


def test_only_an_administrator_names_another_tenants_bucket(server, tenant, s3, bucket):
    route, other = f"buckets/{tenant.name}:{bucket}/versioning", Tenant(server)
    other.s3.create_bucket(Bucket=bucket)
    other.native("GET", route, expect=404)
    other.native("PUT", route, json=ENABLED, expect=404)
    tenant.admin("PUT", route, json=ENABLED)
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    records = tenant.admin("GET", "audit", params={"tenant": tenant.name}).json()["records"]
    changes = [record for record in records if record["action"] == "configure_bucket"]
    assert [record["other_tenant_name"] for record in changes] == ["default"]


def test_traits_follow_renames_and_the_callers_access(tenant, s3, bucket):
    for path in (f"{bucket}/old/a", "Not a bucket/a", "Offered/a"):
        tenant.file("PUT", path, data=b"x")
    user = user_with(tenant, "editor", f"{bucket}/old/")
    tenant.native("POST", "shares", json={"path": "Offered/"})
    tenant.native("POST", "rename", json={"from": f"{bucket}/old/", "to": f"{bucket}/new/"})
    set_versioning(s3, bucket, "Enabled")
    assert traits(tenant, "/", f"{bucket}/", f"{bucket}/new/", "Not a bucket/", "Offered/")[1:] == [
        {"bucket", "may_read_settings", "may_read_versions"},
        {"shared", "may_read_versions"},
        set(),
        {"shared"},
    ]
    assert traits(user, f"{bucket}/new/", "a") == [set(), set()]
    user.native("POST", "traits", json={"path": f"{bucket}/"}, expect=404)
    for path, below in (("new/a", ["b"]), ("new/", ["../"]), ("new/", ["a"] * 201)):
        user.native("POST", "traits", json={"path": f"{bucket}/{path}", "below": below}, expect=400)


def test_traits_and_versions_state_what_the_next_change_keeps(tenant, s3, bucket):
    def stated(key, path, *below, field="displaces"):
        found = key.native("POST", "traits", json={"path": f"{bucket}/{path}", "below": below}).json()
        return [entry[field] for entry in found["traits"]]

    def replaced_next():
        versions = tenant.native("GET", f"versions/{bucket}/d/both").json()["versions"]
        return [version["replaced_next"] for version in versions]

    for key in ("d/before", "d/both"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"before")
    assert stated(tenant, "d/", "before") == ["file", "file"]
    set_versioning(s3, bucket, "Enabled")
    for key in ("d/both", "d/after"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"after")
    assert stated(tenant, "d/", "both") == ["nothing", "nothing"]
    assert replaced_next() == [False, False]

    set_versioning(s3, bucket, "Suspended")
    files = ("before", "both", "after")
    assert stated(tenant, "d/", *files) == ["any_null_version", "file", "older_version", "nothing"]
    assert replaced_next() == [False, True]
    assert stated(user_with(tenant, "editor", f"{bucket}/d/"), "d/", *files) == ["any_null_version"] * 4
    viewer = user_with(tenant, "viewer", bucket)
    assert stated(viewer, "d/both") == ["older_version"]
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucketVersions", bucket))
    assert stated(viewer, "d/both") == ["any_null_version"]

    for period_s in (3600, 0):
        tenant.native("PUT", "trash", json={"period_s": period_s})
        for field in ("trash_replaced_s", "trash_deleted_s"):
            assert stated(viewer, "d/both", field=field) == [period_s]


def test_deleted_files_are_listed_once_until_they_return(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    for key in ("d/a", "d/a", "d/back", "d/deep/b", "e"):
        s3.put_object(Bucket=bucket, Key=key)
        s3.delete_object(Bucket=bucket, Key=key)
    s3.put_object(Bucket=bucket, Key="d/back")
    route, viewer = f"deleted/{bucket}/d", user_with(tenant, "viewer", bucket)
    first = viewer.native("GET", route, params={"limit": 1}).json()
    rest = viewer.native("GET", route, params={"after": first["next"]}).json()
    assert [file["path"] for file in first["files"] + rest["files"]] == [
        f"{bucket}/d/a",
        f"{bucket}/d/deep/b",
    ]
    assert rest["next"] is None

    user_with(tenant, "owner", f"{bucket}/d/").native("GET", route, expect=404)
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucketVersions", bucket))
    viewer.native("GET", route, expect=403)
    tenant.native("GET", "deleted/", expect=400)
