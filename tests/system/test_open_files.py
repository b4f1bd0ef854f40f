"""The locks, handles, write checks and write options of docs/reference/http.md."""

import os

import pytest

from harness import MIB, Tenant, fails
from test_entries import entry, grant
from test_lifecycle import versions, wait_for
from test_lock import put as put_locked
from test_native import set_versioning
from test_undo import hay
from test_webhooks import Target


def set_quota(tenant, size):
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": size})


def enable_trash(tenant):
    hay(tenant, "trash", "period", "1d")


def trash(tenant):
    items = []
    query = {"path": "/"}
    while True:
        page = tenant.native("GET", "trash", params=query).json()
        items += page["items"]
        if page["next"] is None:
            return items
        query["after"] = page["next"]


def make_encrypted(tenant, directory):
    tenant.file("PUT", f"{directory}/")
    policy = {"path": f"/tenant:{tenant.name}/{directory}/", "encryption": "tenant"}
    tenant.admin("PUT", "encryption", json=policy)


def user_with(tenant, permission, path="/d"):
    user = tenant.new_user()
    grant(tenant, path, permission, f"user:{user.user}")
    return user


def revoke(tenant, user, path="/d"):
    tenant.native("DELETE", "permissions", params={"path": path, "to": f"user:{user.user}"})


def read(key, path, expect=None):
    return key.file("GET", path.lstrip("/"), expect=expect).content


def options(text):
    return {"X-Haystore-Write": text} if text else {}


def rename(key, source, target, option=None, expect=None):
    request = {"from": source, "to": target, "replace": True}
    key.native("POST", "rename", json=request, headers=options(option), expect=expect)


def hold(key, path, holder=1, expect=None, **fields):
    request = {"path": path, "holder": holder, **fields}
    return key.native("POST", "handles", json=request, expect=expect).json().get("address")


def check(key, path, size, expect=None):
    return key.native("POST", "writes/check", json={"path": path, "size": size}, expect=expect).json()


def span(first=0, last=9, exclusive=True):
    return {"first": first, "last": last, "exclusive": exclusive}


def lock(key, file, holder, *ranges, expect=None, **fields):
    """Returns the conflict, if any."""
    request = {**file, "holder": holder, "ranges": ranges, **fields}
    return key.native("POST", "locks", json=request, expect=expect).json().get("conflict")


@pytest.fixture
def file(tenant):
    return {"path": "/d/f", "id": tenant.file("PUT", "d/f", data="old").json()["id"]}


def test_locks_conflict_if_they_overlap_and_one_is_exclusive(tenant, file):
    shared = span(20, 29, exclusive=False)
    assert lock(tenant, file, 1, span(), shared) is None
    assert lock(tenant, file, 2, span(9, 10, exclusive=False)) == span()
    assert lock(tenant, file, 2, span(29, 30)) == shared
    assert lock(tenant, file, 2, span(10, 19), shared) is None
    lock(tenant, file, 1, sequence=1)
    lock(tenant, file, 1, span(), sequence=2, expect=412)
    assert lock(tenant, file, 3, span(), dry_run=True) is None
    assert lock(tenant, file, 4, span()) is None
    rename(tenant, "d/f", "g")
    assert lock(tenant, file, 5, span(), path="/g") == span()


def test_a_lock_needs_access_and_belongs_to_its_principal(tenant, file):
    viewer = user_with(tenant, "viewer")
    editor = user_with(tenant, "editor")
    shared = span(exclusive=False)
    lock(viewer, file, 1, span(), expect=403)
    lock(tenant.new_key(access="read"), file, 1, span(), expect=403)
    assert lock(viewer, file, 1, shared) is None
    lock(editor, file, 1)
    assert lock(editor, file, 1, span()) == shared
    lock(editor, file, 1, span(), id=tenant.file("PUT", "private").json()["id"], expect=404)
    revoke(tenant, viewer)
    lock(viewer, file, 1, shared, sequence=1, expect=404)


def test_bad_requests_change_nothing(tenant, file):
    lock(tenant, file, 1, span(9, 0), expect=400)
    lock(tenant, file, 1, *[span(n, n) for n in range(65)], expect=400)
    lock(tenant, file, 1, span(), id="no id", expect=400)
    hold(tenant, "/d/", expect=409)
    hold(tenant, "/absent", expect=404)
    hold(tenant, "/d/f", close=True, expect=400)
    hold(tenant, "/d/f", if_match=f'"{"0" * 64}"', expect=412)
    for option in "unknown", "anchor=", f"lease={file['id']}":
        tenant.file("PUT", "d/f", headers=options(option), expect=400)
    assert read(tenant, "d/f") == b"old"
    assert lock(tenant, file, 2, span()) is None


def test_a_write_with_a_lease_needs_its_locks(tenant, file):
    lease = f"lease={file['id']}.1"
    lock(tenant, file, 1, span())
    tenant.file("PUT", "d/g", data="locked", headers=options(lease))
    user_with(tenant, "editor").file("PUT", "d/g", headers=options(lease), expect=412)
    lock(tenant, file, 1, sequence=1)
    late = {"headers": options(lease), "expect": 412}
    tenant.file("PUT", "d/g", data="late", **late)
    tenant.file("PATCH", "d/g", params={"append": "true"}, data="late", **late)
    tenant.file("DELETE", "d/g", **late)
    tenant.native("PATCH", "entries/d/g", json={"set": {"a": "1"}}, **late)
    rename(tenant, "d/g", "d/h", lease, expect=412)
    assert read(tenant, "d/g") == b"locked"


def test_an_anchored_write_does_not_recreate_a_renamed_directory(tenant, file):
    anchors = {"f": file["id"], "new": entry(tenant, "d/")["id"]}
    rename(tenant, "d/", "e/")
    for name, anchor in anchors.items():
        tenant.file("PUT", f"d/{name}", headers=options(f"anchor={anchor}"), expect=412)
        tenant.file("PUT", f"e/{name}", headers=options(f"anchor={anchor}"))
    entry(tenant, "d/", expect=404)


@pytest.mark.parametrize("change", ["rename", "replace", "remove"])
def test_a_handle_keeps_its_version_until_it_is_closed(tenant, change):
    tenant.file("PUT", "f", data=(data := os.urandom(100_000)))
    address = hold(tenant, "/f")
    if change == "rename":
        rename(tenant, "f", "g")
    else:
        tenant.file("PUT" if change == "replace" else "DELETE", "f")
    assert hold(tenant, address) == address
    assert hash(read(tenant, address)) == hash(data)
    hold(tenant, address, close=True)
    read(tenant, address, expect=404)


def test_a_handle_serves_one_principal_and_path_until_revocation(server, tenant, file):
    viewer = user_with(tenant, "viewer")
    hold(tenant.new_user(), "/d/f", expect=404)
    address = hold(viewer, "/d/f")
    tenant.file("DELETE", "d/f")
    for other in user_with(tenant, "editor"), tenant, Tenant(server):
        read(other, address, expect=404)
        hold(other, address, expect=404)
    hold(tenant, address, close=True)
    read(viewer, address.removesuffix("f") + "g", expect=404)
    assert read(viewer, address) == b"old"
    revoke(tenant, viewer)
    read(viewer, address, expect=404)
    hold(viewer, address, expect=404)


def test_a_removed_file_counts_once_against_the_quota_while_it_is_held(tenant):
    set_quota(tenant, 3000)
    tenant.file("PUT", "f", data=bytes(1000))
    addresses = {holder: hold(tenant, "/f", holder) for holder in (1, 2)}
    check(tenant, "/g", 2000)
    tenant.file("DELETE", "f")
    for holder, address in addresses.items():
        hold(tenant, address, holder)
    check(tenant, "/g", 2000)
    for holder, address in addresses.items():
        tenant.file("PUT", "g", data=bytes(2001), expect=413)
        hold(tenant, address, holder, close=True)
    wait_for(lambda: tenant.native("GET", "usage").json()["logical_bytes"], 0)
    tenant.file("PUT", "g", data=bytes(3000))


def test_emptying_the_trash_ends_only_handles_of_removed_files_at_its_path(tenant):
    addresses = {}
    for path in "d/removed", "d/current", "e/removed":
        tenant.file("PUT", path, data=path)
        addresses[path] = hold(tenant, path)
    for directory in "de":
        tenant.file("DELETE", f"{directory}/removed")
    tenant.native("DELETE", "trash", params={"path": "/d"})
    read(tenant, addresses.pop("d/removed"), expect=404)
    for path, address in addresses.items():
        assert read(tenant, address) == path.encode()


def test_deleting_a_version_ends_its_handle(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    version = s3.put_object(Bucket=bucket, Key="f", Body=b"old")["VersionId"]
    address = hold(tenant, f"/{bucket}/f")
    s3.delete_object(Bucket=bucket, Key="f")
    assert read(tenant, address) == b"old"
    s3.delete_object(Bucket=bucket, Key="f", VersionId=version)
    read(tenant, address, expect=404)


def test_a_write_check_tests_access_and_quota_and_reserves_nothing(tenant, file):
    set_quota(tenant, MIB)
    for _ in range(2):
        check(tenant, "/d/f", MIB)
    check(tenant, "/d/new", MIB, expect=413)
    check(user_with(tenant, "viewer"), "/d/f", 1, expect=403)


def test_settling_reports_a_write_or_prevents_it(tenant, file):
    def append(name, expect=None):
        headers = options("edit") | {"Idempotency-Key": name}
        tenant.file("PATCH", "d/f", params={"append": "true"}, data="+", headers=headers, expect=expect)

    def settle(key, name, expect=None):
        request = {"path": "/d/f", "idempotency_key": name}
        return key.native("POST", "writes/settle", json=request, expect=expect).json().get("applied")

    other = user_with(tenant, "editor")
    assert settle(other, "early") is False
    append("early")
    assert (settle(tenant, "early"), settle(other, "early")) == (True, False)
    settle(user_with(tenant, "viewer"), "early", expect=403)
    assert settle(tenant, "late") is False
    append("late", expect=422)
    assert settle(tenant, "late") is False
    assert read(tenant, "d/f") == b"old+"


def test_only_a_new_empty_placeholder_avoids_the_trash_and_webhooks(tenant, file):
    enable_trash(tenant)
    with Target(tenant) as target:
        target.watch("/d")
        for path in "d/removed", "d/replaced":
            tenant.file("PUT", path, headers=options("placeholder"))
        tenant.file("DELETE", "d/removed")
        tenant.file("PUT", "d/replaced", data="data")
        tenant.file("PUT", "d/f", headers=options("placeholder"))
        wait_for(target.events, ["ObjectCreated:Put /d/replaced", "ObjectCreated:Put /d/f"])
    assert [item["bytes"] for item in trash(tenant)] == [3]


@pytest.mark.parametrize("option", [None, "edit"])
def test_only_an_edit_keeps_tags_and_headers_and_appends_without_the_trash(tenant, s3, bucket, option):
    s3.put_object(Bucket=bucket, Key="f", Tagging="a=1", CacheControl="no-cache")
    tenant.file("PUT", f"{bucket}/f", data="new", headers=options(option))
    enable_trash(tenant)
    tenant.file("PATCH", f"{bucket}/f", params={"append": "true"}, data="+", headers=options(option))
    stored = s3.get_object(Bucket=bucket, Key="f")
    found = stored.get("TagCount"), stored.get("CacheControl"), len(trash(tenant))
    assert found == ((1, "no-cache", 0) if option else (None, None, 1))


def test_a_versioned_rename_leaves_locked_versions_intact(tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
    locked = put_locked(s3, bucket, "COMPLIANCE")
    s3.put_object(Bucket=bucket, Key="new", Body=b"new")
    rename(tenant, f"{bucket}/new", f"{bucket}/k")
    moved = put_locked(s3, bucket, "COMPLIANCE")
    rename(tenant, f"{bucket}/k", "outside", expect=412)
    rename(tenant, f"{bucket}/k", f"{bucket}/moved")
    ids, markers = versions(s3, bucket)
    assert (len(ids), markers, tenant.keys(bucket)) == (5, ["k", "new"], ["moved"])
    for version in locked, moved:
        assert s3.get_object(**version)["Body"].read() == b"data"
        with fails("AccessDenied"):
            s3.delete_object(**version)


def test_a_move_into_an_encrypted_directory_is_refused_only_on_request(tenant, file):
    make_encrypted(tenant, "secret")
    rename(tenant, "d/f", "secret/f", "encrypted", expect=400)
    assert hay(tenant, "mv", "/d/f", "/secret/f").stderr == b""
    assert read(tenant, "secret/f") == b"old"


def test_a_large_append_to_an_sse_s3_object_stores_no_plaintext(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        tenant.s3.put_object(Bucket=bucket, Key="f", Body=b"old", ServerSideEncryption="AES256")
        appends = {path: os.urandom(100_000) for path in ("plain", f"{bucket}/f")}
        for path, data in appends.items():
            tenant.file("PATCH", path, params={"append": "true"}, data=data, headers=options("edit"))
        server.kill()
        found = set()
        for local in filter(os.path.isfile, server.directory.rglob("*")):
            stored = local.read_bytes()
            found |= {path for path, data in appends.items() if data[:32] in stored}
        assert found == {"plain"}
