"""Versions, delete markers and folders, as S3 and the native API see them."""

import os

import pytest

from harness import MIB, Tenant, fails


def set_versioning(s3, bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


@pytest.fixture
def versioned(s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    return bucket


def put(s3, bucket, key, body=b"", **options):
    return s3.put_object(Bucket=bucket, Key=key, Body=body, **options).get("VersionId")


def versions(s3, bucket, kind="Versions"):
    return [item["VersionId"] for item in s3.list_object_versions(Bucket=bucket).get(kind, [])]


def usage(tenant):
    usage = tenant.native("GET", "usage").json()
    return usage["logical_bytes"], usage["files"], usage["directories"]


def share(owner, path):
    return owner.native("POST", "shares", json={"path": path}).json()


def import_share(importer, made, path):
    return importer.native(
        "POST", "imports", json={"share_ref": made["share_ref"], "target_path": path}
    ).json()


def test_deleting_the_latest_version_uncovers_the_previous_one(tenant, s3, versioned):
    cursor = tenant.native("GET", "changes").json()["next"]
    large = os.urandom(9 * MIB)
    first, second = put(s3, versioned, "d/k", large), put(s3, versioned, "d/k", b"two")
    marker = s3.delete_object(Bucket=versioned, Key="d/k")
    assert marker["DeleteMarker"] and usage(tenant) == (len(large) + 3, 3, 1)
    tenant.file("GET", f"{versioned}/d/k", expect=404)
    with fails("NoSuchKey"):
        tenant.get(versioned, "d/k")
    with fails("MethodNotAllowed"):
        tenant.get(versioned, "d/k", VersionId=marker["VersionId"])
    assert tenant.get(versioned, "d/k", VersionId=first) == large
    for version, uncovered in [(marker["VersionId"], b"two"), (second, large)]:
        s3.delete_object(Bucket=versioned, Key="d/k", VersionId=version)
        assert tenant.file("GET", f"{versioned}/d/k").content == uncovered
    with fails("NoSuchVersion"):
        tenant.get(versioned, "d/k", VersionId=second)
    s3.delete_object(Bucket=versioned, Key="d/k", VersionId=first)
    assert usage(tenant) == (0, 0, 1)
    changes = tenant.native("GET", "changes", params={"after": cursor}).json()["changes"]
    of_file = [change["change"] for change in changes if change["type"] == "file"]
    assert of_file == ["created", "replaced", "removed"] * 2


def test_suspension_replaces_only_the_null_version(tenant, s3, bucket):
    put(s3, bucket, "k", b"before")
    set_versioning(s3, bucket, "Enabled")
    kept = put(s3, bucket, "k", b"kept")
    assert tenant.get(bucket, "k", VersionId="null") == b"before"
    set_versioning(s3, bucket, "Suspended")
    put(s3, bucket, "k", b"after")
    assert versions(s3, bucket) == ["null", kept]
    assert tenant.get(bucket, "k", VersionId="null") == b"after"
    assert s3.delete_object(Bucket=bucket, Key="k")["VersionId"] == "null"
    assert (versions(s3, bucket), versions(s3, bucket, "DeleteMarkers")) == ([kept], ["null"])
    assert usage(tenant) == (4, 2, 1)


def test_old_version_can_be_tagged_and_copied(tenant, s3, versioned):
    old, tags = put(s3, versioned, "k", b"old"), [{"Key": "a", "Value": "b"}]
    put(s3, versioned, "k", b"new")
    s3.put_object_tagging(Bucket=versioned, Key="k", VersionId=old, Tagging={"TagSet": tags})
    assert s3.get_object_tagging(Bucket=versioned, Key="k")["TagSet"] == []
    s3.copy_object(Bucket=versioned, Key="k", CopySource={"Bucket": versioned, "Key": "k", "VersionId": old})
    s3.delete_object(Bucket=versioned, Key="k", VersionId=old)
    assert tenant.get(versioned, "k") == b"old"
    assert s3.get_object_tagging(Bucket=versioned, Key="k")["TagSet"] == tags


def test_versions_count_toward_a_quota_that_never_blocks_a_delete(tenant, s3, versioned):
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 10, "hard_objects": 3})
    put(s3, versioned, "k", b"123456")
    with fails("QuotaExceeded"):
        put(s3, versioned, "k", b"123456")
    tenant.file("PUT", f"{versioned}/k", data=b"123456", expect=413)
    put(s3, versioned, "k", b"1234")
    s3.delete_object(Bucket=versioned, Key="k")
    with fails("QuotaExceeded"):
        s3.delete_object(Bucket=versioned, Key="absent")
    assert usage(tenant) == (10, 3, 1)


def test_every_native_write_creates_a_version(tenant, s3, versioned):
    path = f"{versioned}/k"
    tenant.file("PUT", path, data=b"put")
    tenant.file("PATCH", path, data=b"+", params={"append": "true"})
    tenant.native("POST", "concat", json={"path": path, "parts": [{"path": path}] * 2})
    upload = tenant.native("POST", "upload/init", json={"path": path, "total_size": 6}).json()["upload_id"]
    tenant.native("PUT", f"upload/{upload}/chunk/0", data=b"upload")
    tenant.native("POST", f"upload/{upload}/complete")
    tenant.file("DELETE", path)
    bodies = [tenant.get(versioned, "k", VersionId=version) for version in versions(s3, versioned)]
    assert bodies == [b"upload", b"put+put+", b"put+", b"put"]
    assert len(versions(s3, versioned, "DeleteMarkers")) == 1


def test_native_recursive_delete_leaves_markers_and_keeps_the_bucket(tenant, s3, versioned):
    ids = {key: put(s3, versioned, key, key.encode()) for key in ["d/a", "d/e/b"]}
    tenant.file("DELETE", f"{versioned}/", params={"recursive": "true"}, expect=409)
    assert tenant.keys(versioned) == list(ids)
    tenant.file("DELETE", f"{versioned}/d/", params={"recursive": "true"})
    assert tenant.keys(versioned) == []
    assert all(tenant.get(versioned, key, VersionId=version) == key.encode() for key, version in ids.items())
    tenant.file("DELETE", f"{versioned}/", expect=409)
    with fails("BucketNotEmpty"):
        s3.delete_bucket(Bucket=versioned)
    listing = s3.list_object_versions(Bucket=versioned)
    for item in listing["DeleteMarkers"] + listing["Versions"]:
        s3.delete_object(Bucket=versioned, Key=item["Key"], VersionId=item["VersionId"])
    tenant.file("DELETE", f"{versioned}/")
    s3.create_bucket(Bucket=versioned)
    assert "Status" not in s3.get_bucket_versioning(Bucket=versioned)


def test_native_renames_that_touch_settings_or_versions_are_refused(tenant, s3, versioned):
    plain, tagged = tenant.new_bucket(), tenant.new_bucket()
    s3.put_bucket_tagging(Bucket=tagged, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    for name in [versioned, plain]:
        put(s3, name, "k")
    put(s3, versioned, "d/k")
    for old, new in [
        (f"{versioned}/d/", f"{versioned}/e/"),
        (f"{versioned}/k", f"{plain}/l"),
        (f"{plain}/k", f"{versioned}/k"),
        (f"{versioned}/", "other/"),
        (f"{tagged}/", "other/"),
        (f"{plain}/", f"{tagged}/"),
    ]:
        tenant.native("POST", "rename", json={"from": old, "to": new, "replace": True}, expect=412)
    tenant.native("POST", "rename", json={"from": f"{plain}/", "to": f"{tagged}/d/"})
    assert tenant.keys(tagged) == ["d/k"]


def test_implicit_parents_go_with_their_last_object(tenant, s3, bucket):
    kept = ["chunked", "granted", "made", "marker", "shared"]
    keys = [f"{name}/x/k" for name in ["gone", *kept]]
    for key in [*keys, "marker/"]:
        put(s3, bucket, key)
    tenant.file("PUT", f"{bucket}/made/")
    share(tenant, f"{bucket}/shared/")
    policy = {"path": f"/tenant:{tenant.name}/{bucket}/chunked/", "chunking": "content"}
    tenant.admin("PUT", "chunking", json=policy)
    grant = {"path": f"{bucket}/granted/", "permission": "viewer", "to": f"user:{tenant.new_user().user}"}
    tenant.native("POST", "permissions", json=grant)
    for key in keys:
        s3.delete_object(Bucket=bucket, Key=key)
    assert tenant.keys(bucket) == [f"{name}/" for name in kept]
    assert usage(tenant) == (0, 0, 1 + len(kept))


def test_folder_marker_is_unversioned_and_independent_of_its_contents(tenant, s3, versioned):
    version = put(s3, versioned, "d/k")
    with fails("NoSuchKey"):
        tenant.get(versioned, "d/")
    assert put(s3, versioned, "d/", Metadata={"mode": "755"}, IfNoneMatch="*") is None
    assert s3.head_object(Bucket=versioned, Key="d/")["Metadata"] == {"mode": "755"}
    assert "DeleteMarker" not in s3.delete_object(Bucket=versioned, Key="d/")
    assert tenant.keys(versioned) == ["d/k"]
    s3.delete_object(Bucket=versioned, Key="d/k", VersionId=version)
    assert usage(tenant) == (0, 0, 1)


def test_grant_on_a_directory_does_not_cover_the_object_of_the_same_name(tenant, s3, versioned):
    user, old = tenant.new_user(), put(s3, versioned, "a", b"private")
    put(s3, versioned, "a/b")
    s3.delete_object(Bucket=versioned, Key="a")
    tenant.native(
        "POST",
        "permissions",
        json={"path": f"{versioned}/a/", "permission": "editor", "to": f"user:{user.user}"},
    )
    put(user.s3, versioned, "a/c")
    with fails("AccessDenied"):
        put(user.s3, versioned, "a")
    with fails("AccessDenied"):
        user.get(versioned, "a", VersionId=old)
    with fails("AccessDenied"):
        user.s3.delete_object(Bucket=versioned, Key="a", VersionId=old)


def test_import_skips_name_clashes_and_ends_with_its_share(server, tenant, s3, bucket):
    for key in ["d/a/b", "d/a/c/d", "d/a", "d/z"]:
        put(s3, bucket, key, key.encode(), CacheControl="no-cache", Tagging="a=b", ACL="authenticated-read")
    assert tenant.file("GET", f"{bucket}/d/a").content == b"d/a"
    importer, made = Tenant(server), share(tenant, f"{bucket}/d/")
    target = importer.new_bucket()
    set_versioning(importer.s3, target, "Enabled")
    result = import_share(importer, made, f"{target}/in")
    assert (result["files"], result["left_out"]) == (2, 2)
    head, source = (
        importer.s3.head_object(Bucket=target, Key="in/a"),
        s3.head_object(Bucket=bucket, Key="d/a"),
    )
    assert (head["ETag"], head["CacheControl"]) == (source["ETag"], "no-cache") and head[
        "VersionId"
    ] != "null"
    assert importer.s3.get_object_tagging(Bucket=target, Key="in/a")["TagSet"] == []
    assert len(importer.s3.get_object_acl(Bucket=target, Key="in/a")["Grants"]) == 1
    importer.s3.copy_object(Bucket=target, Key="copy", CopySource=f"{target}/in/a")
    put(importer.s3, target, "in/a", b"own")
    tenant.native("DELETE", f"shares/{made['id']}")
    for key, options in [("in/z", {}), ("copy", {}), ("in/a", {"VersionId": head["VersionId"]})]:
        with fails("AccessDenied"):
            importer.get(target, key, **options)
    assert importer.get(target, "in/a") == b"own"


def test_deeper_link_is_neither_an_object_nor_replaceable(server, tenant, s3, bucket):
    owner = Tenant(server)
    owner.file("PUT", "d/f", data=b"x")
    owner.native(
        "POST", "permissions", json={"path": "d/", "permission": "viewer", "to": f"tenant:{tenant.name}"}
    )
    link = {"source": f"/tenant:{owner.name}/d/", "target": f"/tenant:{tenant.name}/{bucket}/link"}
    tenant.native("POST", "symlinks", json=link)
    for key in ["link", "link/", "link/x/y"]:
        with fails("InvalidRequest"):
            put(s3, bucket, key)
    with fails("NoSuchKey"):
        tenant.get(bucket, "link")
    s3.delete_object(Bucket=bucket, Key="link")
    assert tenant.file("GET", f"{bucket}/link/f").content == b"x"


def test_default_encryption_binds_native_writes(tenant, s3, bucket):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    large = os.urandom(9 * MIB)
    tenant.file("PUT", f"{bucket}/small", data=b"small")
    tenant.file("PUT", "plain", data=large)
    tenant.file("PUT", f"{bucket}/copy", headers={"X-Haystore-Copy-Source": "/plain"})
    for key, body in [("small", b"small"), ("copy", large)]:
        response = s3.get_object(Bucket=bucket, Key=key)
        assert (response["ServerSideEncryption"], response["Body"].read()) == ("AES256", body)
