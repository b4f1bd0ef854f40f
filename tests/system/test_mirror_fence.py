"""The server's side of a mirror's fence: who may set and claim it, and what it refuses on each route."""

import base64
import itertools
import os

import pytest
import requests
from botocore.exceptions import ClientError

from harness import MIB, Tenant, fails, unique
from mounts import gives
from test_access import grant, link, put_policy, statement
from test_batch_write import record, statuses, store
from test_multipart import Upload
from test_open_files import enable_trash, trash
from test_public_links import create, use

RUNS = itertools.count(1)
FILES = {"data/copy/a": b"a", "data/copy/sub/b": b"b", "data/own": b"own", "data/zone/c": b"c"}


def set_fence(key, path, role="protected", expect=204, if_revision=None, **settings):
    body = {"fence": role and {"role": role, "id": "one", **settings}, "if_revision": if_revision}
    key.native("PUT", "fence", params={"path": path}, json=body, expect=expect)


def fence_of(key, path):
    return key.native("GET", "fence", params={"path": path}).json()["fence"]


def claim(key, path, source="paris:/data", expect=204):
    """Returns the headers of a new run."""
    body = {"revision": fence_of(key, path)["revision"], "source": source, "run": next(RUNS)}
    key.native("POST", "fence/claim", params={"path": path}, json=body, expect=expect)
    return {"X-Haystore-Write": f"mirror={body['run']}"}


def send(key, method, route, headers=None, **options):
    url = key.server.native_urls[-1] + ("" if route.startswith("/") else "/api/nfs/") + route
    headers = {"Authorization": f"Bearer {key.token}", **(headers or {})}
    return requests.request(method, url, headers=headers, verify=key.server.verify, timeout=60, **options)


def accepted(response):
    """Whether a write was acknowledged. A refusal must be the fence's."""
    assert response.ok or (response.status_code == 403 and "fence" in response.text), response.text
    return response.ok


def put(key, path, run=None, data=b"new"):
    return accepted(send(key, "PUT", f"files/{path}", run, data=data))


def remove(key, path, run=None):
    params = {"recursive": "true"} if path.endswith("/") else {}
    return accepted(send(key, "DELETE", f"files/{path}", run, params=params))


def rename(key, old, new, run=None):
    return accepted(send(key, "POST", "rename", run, json={"from": old, "to": new, "replace": True}))


def position(tenant):
    return tenant.native("GET", "changes").json()["next"]


def changes_after(tenant, cursor):
    return tenant.native("GET", "changes", params={"after": cursor}).json()["changes"]


def begin_tus(tenant, path):
    metadata = f"path {base64.b64encode(path.encode()).decode()}"
    headers = {"Tus-Resumable": "1.0.0", "Upload-Length": "3", "Upload-Metadata": metadata}
    location = send(tenant, "POST", "/api/tus", headers).headers["Location"]
    headers = {
        "Tus-Resumable": "1.0.0",
        "Upload-Offset": "0",
        "Content-Type": "application/offset+octet-stream",
    }
    route = location[location.index("/api/") :]
    return lambda: accepted(send(tenant, "PATCH", route, headers, data=b"tus"))


def begin_chunked(tenant, path):
    body = {"path": path, "total_size": 3, "chunk_size": MIB}
    upload = tenant.native("POST", "upload/init", json=body).json()["upload_id"]
    tenant.native("PUT", f"upload/{upload}/chunk/0", data=b"new")
    return lambda: accepted(send(tenant, "POST", f"upload/{upload}/complete"))


def native_writes(tenant):
    """Prepares a write to /data/copy on each native route. Each function returns whether it was acknowledged."""
    server, other = tenant.server, Tenant(tenant.server)
    enable_trash(tenant)
    assert put(tenant, "data/copy/deleted") and remove(tenant, "data/copy/deleted") and put(other, "gift")
    [item] = trash(tenant)
    tenant.native("POST", "snapshots", json={"path": "/data", "name": "before"})
    share = other.native("POST", "shares", json={"path": "gift"}).json()["share_ref"]
    other.native(
        "POST", "permissions", json={"path": "/gift", "to": f"tenant:{tenant.name}", "permission": "viewer"}
    )
    linked = link(tenant, "/data", other, "editor")
    presigned = tenant.native(
        "POST", "presign", json={"path": "data/copy/presigned", "method": "upload"}
    ).json()
    inbox = create(tenant, "data/copy/", method="upload")

    def post(route, body):
        return lambda: accepted(send(tenant, "POST", route, json=body))

    def patch(route, **options):
        return lambda: accepted(send(tenant, "PATCH", route, **options))

    def batch_copy():
        body = {"files": [{"from": "data/own", "to": "data/copy/copied"}]}
        return send(tenant, "POST", "batch/copy", json=body).ok

    return {
        "empty": lambda: put(tenant, "data/copy/empty", data=b""),
        "small": lambda: put(tenant, "data/copy/a"),
        "chunk": lambda: put(tenant, "data/copy/new/large", data=os.urandom(100_000)),
        "administrator": lambda: accepted(
            send(
                tenant, "PUT", f"files/tenant:{tenant.name}/data/copy/admin", administrator(server), data=b"x"
            )
        ),
        "mkdir": lambda: put(tenant, "data/copy/directory/", data=b""),
        "append": patch("files/data/copy/a", params={"append": "true"}, data=b"+"),
        "metadata": patch("entries/data/copy/sub/", json={"set": {"state": "final"}}),
        "concat": post("concat", {"path": "data/copy/joined", "parts": [{"path": "data/own"}]}),
        "batch write": lambda: statuses(tenant, record("data/copy/batch")) != [403],
        "batch copy": batch_copy,
        "tus": begin_tus(tenant, "data/copy/tus"),
        "chunked": begin_chunked(tenant, "data/copy/chunked"),
        "presigned": lambda: use(server, presigned, "PUT", data=b"x").ok,
        "upload link": lambda: use(server, inbox, "PUT", params={"entry": "sent"}, data=b"x").ok,
        "through a link": lambda: put(other, f"{linked}/copy/linked"),
        "other tenant": lambda: put(other, f"tenant:{tenant.name}/data/copy/foreign"),
        "new link": post("symlinks", {"source": f"/tenant:{other.name}/gift", "target": "/data/copy/link"}),
        "import": post("imports", {"share_ref": share, "target_path": "data/copy/imported"}),
        "trash": post("restore", {"from": item["address"]}),
        "snapshot": post("restore", {"from": "tenant:/@before/data/zone/", "to": "data/copy/restored/"}),
        "rename within": lambda: rename(tenant, "data/copy/a", "data/copy/renamed"),
        "rename into": lambda: rename(tenant, "data/zone/c", "data/copy/c"),
        "rename out of": lambda: rename(tenant, "data/copy/sub/b", "data/b"),
        "delete": lambda: remove(tenant, "data/copy/sub/"),
    }


def administrator(server):
    return {"Authorization": f"Bearer {server.admin_token}"}


def test_every_native_route_is_refused_until_the_release(tenant):
    store(tenant, FILES)
    writes = native_writes(tenant)
    set_fence(tenant, "/data/copy")
    claim(tenant, "/data/copy")
    start = position(tenant)
    assert [name for name, write in writes.items() if write()] == []
    assert changes_after(tenant, start) == []
    set_fence(tenant, "/data/copy", None)
    # A refused tus request may have stored its bytes, so its offset is unknown.
    assert [name for name, write in writes.items() if name != "tus" and not write()] == []


@pytest.mark.parametrize("versioning", [None, "Enabled"])
def test_every_s3_write_is_refused_whatever_the_policy(tenant, s3, bucket, versioning):
    if versioning:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": versioning})
    old = s3.put_object(Bucket=bucket, Key="a", Body=b"old")
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    s3.put_object(Bucket=bucket, Key="marker/")
    upload = Upload(s3, bucket)
    part = upload.part(1, b"part")
    set_fence(tenant, f"/{bucket}")
    with fails("NoSuchBucketPolicy"):
        s3.get_bucket_policy(Bucket=bucket)
    put_policy(s3, bucket, statement("Allow", f"arn:aws:iam::{tenant.name}:root", "s3:*", f"{bucket}/*"))
    start, file = position(tenant), {"Bucket": bucket, "Key": "a"}
    tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
    writes = [
        lambda: s3.put_object(**file, Body=b"new"),
        lambda: s3.put_object(**file, Body=os.urandom(100_000)),
        lambda: s3.put_object(Bucket=bucket, Key="folder/"),
        lambda: s3.copy_object(Bucket=bucket, Key="b", CopySource=file),
        lambda: s3.put_object_tagging(**file, Tagging=tags),
        lambda: s3.put_object_tagging(**file, VersionId=old.get("VersionId", "null"), Tagging=tags),
        lambda: s3.put_object_tagging(Bucket=bucket, Key="marker/", Tagging=tags),
        lambda: s3.delete_object(**file),
        lambda: s3.delete_object(**file, VersionId=old.get("VersionId", "null")),
        lambda: upload.complete(part),
    ]
    for write in writes:
        with fails("AccessDenied", 403):
            write()
    deleted = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a"}]})
    assert [error["Code"] for error in deleted["Errors"]] == ["AccessDenied"]
    assert changes_after(tenant, start) == [] and tenant.get(bucket, "a") == b"a"
    s3.put_object_acl(**file, ACL="authenticated-read")
    upload.abort()


def test_a_mount_reports_the_refusal(tenant, new_mount):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy")
    mount = new_mount(tenant)
    for write in (lambda path: path.write_bytes(b"new"), os.unlink):
        with gives("EACCES", "EPERM"):
            write(mount / "data/copy/a")
    with gives("EACCES", "EPERM"):
        (mount / "data/copy/new").write_bytes(b"new")
    (mount / "data/own").write_bytes(b"new")


def test_the_directory_and_its_ancestors_stay(tenant, s3, bucket):
    # More entries than one command removes, and all of them are removed before the fenced ones.
    store(tenant, FILES)
    for start in range(0, 1200, 100):
        store(tenant, {f"data/zone/{n}": b"" for n in range(start, start + 100)})
    set_fence(tenant, "/data/copy")
    set_fence(tenant, f"/{bucket}")
    run, start = claim(tenant, "/data/copy"), position(tenant)
    for writer, path in itertools.product([None, run], ["data/", "data/copy/"]):
        assert not remove(tenant, path, writer) and not rename(tenant, path, "moved/", writer)
    assert not rename(tenant, "data/zone/", "data/copy/zone/")
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.delete_bucket(Bucket=bucket)
    assert changes_after(tenant, start) == []
    assert remove(tenant, "data/zone/") and put(tenant, "data/copy-2/a")
    tenant.native("POST", "snapshots", json={"path": "/data/copy", "name": "saved"})
    tenant.native("PATCH", "entries/data/copy/", json={"set": {"position": "1"}}, headers=run)


def test_only_the_last_run_of_one_source_writes(tenant):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy")
    first = claim(tenant, "/data/copy")
    assert put(tenant, "data/copy/x/y", first) and rename(tenant, "data/copy/x/", "data/copy/z/", first)
    assert put(tenant, "data/copy/large", first, os.urandom(9 * MIB)) and remove(
        tenant, "data/copy/z/", first
    )
    assert not put(tenant, "data/copy/a") and not put(tenant.new_key(), "data/copy/a", first)
    assert not put(tenant, "data/own", first)
    batch = tenant.native(
        "POST", "batch/write", data=record("data/copy/new") + record("data/new"), headers=first
    )
    assert [result["status"] for result in batch.json()["results"]] == [201, 403]
    claim(tenant, "/data/copy", source="rome:/data", expect=412)
    set_fence(tenant, "/data/copy", source="paris:/data")
    assert put(tenant, "data/copy/a", first), "equal settings keep the claim"
    other_key = tenant.new_key()
    second = claim(other_key, "/data/copy")
    assert put(other_key, "data/copy/a", second) and not put(tenant, "data/copy/a", first)


@pytest.mark.parametrize("role", [None, "promoted", "protecting", "promoting", "returning", "demoted"])
def test_a_stale_run_writes_nothing(tenant, role):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy")
    run, revision = claim(tenant, "/data/copy"), fence_of(tenant, "/data/copy")["revision"]
    set_fence(tenant, "/data/copy", role, if_revision=0, expect=412)
    set_fence(tenant, "/data/copy", role, if_revision=revision)
    assert put(tenant, "data/copy/a") == (role in (None, "promoted"))
    assert not put(tenant, "data/copy/a", run) and not remove(tenant, "data/copy/a", run)
    if role:
        claim(tenant, "/data/copy", expect=412)
    set_fence(tenant, "/data/copy")
    assert not remove(tenant, "data/copy/a", run)
    stale = {"revision": revision, "source": "paris:/data", "run": 1}
    tenant.native("POST", "fence/claim", params={"path": "/data/copy"}, json=stale, expect=412)


def test_excluded_paths_belong_to_the_other_writers(tenant, s3):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy", exclude=["["], expect=400)
    set_fence(tenant, "/data/copy", exclude=["*.tmp", "/Vertr\u00e4ge/"])
    run = claim(tenant, "/data/copy")
    for path in ["x.tmp", "sub/x.tmp", "new/deep/x.tmp", "Vertr\u00e4ge/a", "Vertra\u0308ge/a"]:
        assert put(tenant, f"data/copy/{path}"), path
        assert not put(tenant, f"data/copy/{path}", run) and not remove(tenant, f"data/copy/{path}", run)
    assert not remove(tenant, "data/copy/sub/", run) and not remove(tenant, "data/copy/sub/")
    assert not rename(tenant, "data/copy/sub/", "data/copy/other/", run)
    assert not rename(tenant, "data/copy/x.tmp", "data/copy/x")
    assert rename(tenant, "data/zone/", "data/copy/Vertr\u00e4ge/zone/") and remove(
        tenant, "data/copy/Vertr\u00e4ge/"
    )
    s3.delete_object(Bucket="data", Key="copy/new/deep/x.tmp")

    set_fence(tenant, "/data/copy", include=["*.c"])
    run = claim(tenant, "/data/copy")
    assert put(tenant, "data/copy/src/a.c", run) and put(tenant, "data/copy/src/a.o")
    assert not put(tenant, "data/copy/src/a.c") and not put(tenant, "data/copy/src/a.o", run)
    for writer in None, run:
        assert not remove(tenant, "data/copy/src/", writer)
        assert not rename(tenant, "data/copy/src/", "data/copy/lib/", writer)


def test_a_recursive_delete_spares_an_excluded_empty_directory(tenant):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy", exclude=["cache/"])
    run = claim(tenant, "/data/copy")
    assert put(tenant, "data/copy/sub/cache/", data=b"") and not remove(tenant, "data/copy/sub/", run)
    assert remove(tenant, "data/copy/sub/cache/") and remove(tenant, "data/copy/sub/", run)
    refusal = send(tenant, "DELETE", "files/data/", params={"recursive": "true"})
    assert "/data/copy/" in refusal.text


def test_a_tree_has_few_patterns_and_can_still_be_promoted(tenant):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy", exclude=["x"] * 1024)
    set_fence(tenant, "/data/zone", exclude=["x"], expect=413)
    set_fence(tenant, "/data/copy", "promoted", exclude=["x"] * 1024)


def test_nested_mirrors_share_no_path(tenant):
    store(tenant, FILES)
    set_fence(tenant, "/data/copy")
    set_fence(tenant, "/data/copy/sub", expect=412)
    set_fence(tenant, "/", "protecting", expect=412)
    set_fence(tenant, "/", exclude=["/data/copy/"])
    outer, inner = claim(tenant, "/"), claim(tenant, "/data/copy")
    assert put(tenant, "top", outer) and put(tenant, "data/copy/a", inner) and not put(tenant, "top")
    assert not remove(tenant, "data/copy/a", outer) and not remove(tenant, "data/", outer)
    assert not put(tenant, "top", inner)
    # A shared namespace is another tree.
    name = unique("team")
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}"})
    assert put(tenant, f"shared/{name}/a")


def test_owners_set_a_fence_and_its_user_claims_it(tenant):
    store(tenant, FILES)
    mirror, editor, owner = (tenant.new_user() for _ in range(3))
    for user, permission in (mirror, "editor"), (editor, "editor"), (owner, "owner"):
        grant(tenant, "/data/copy", user, permission)
    for key in mirror, tenant.new_key(access="read"):
        set_fence(key, "/data/copy", expect=403)
    set_fence(tenant, "/data/missing", expect=404)
    set_fence(owner, "/data/copy", user=mirror.user)
    owner.native("PUT", "fence", params={"path": "/data/copy"}, json={}, expect=400)
    claim(editor, "/data/copy", expect=403)
    assert put(mirror, "data/copy/a", claim(mirror, "/data/copy")) and not put(mirror, "data/copy/a")
    new_key = tenant.new_key(user=mirror.user)
    assert put(new_key, "data/copy/a", claim(new_key, "/data/copy"))
    set_fence(mirror, "/data/copy", None, expect=403)
    set_fence(tenant.new_user("manager"), "/data/copy", None)
    protected = f"fence protected, user {mirror.user}"
    records = tenant.native("GET", "audit").json()["records"]
    details = [one["detail"] for one in records if one["action"] == "configure_bucket"]
    assert sorted(details) == [protected, f"{protected}, source paris:/data", "fence released"]


def test_a_shared_namespace_is_fenced_for_all_members(server, tenant):
    name, member = unique("team"), Tenant(server)
    members = [{"tenant": member.name, "permission": "editor"}]
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": members})
    member.native("POST", f"namespaces/{name}/join")
    set_fence(member, f"/shared/{name}", expect=403)
    set_fence(tenant, f"/shared/{name}")
    claim(member, f"/shared/{name}", expect=403)
    assert put(tenant, f"shared/{name}/a", claim(tenant, f"/shared/{name}"))
    assert not put(member, f"shared/{name}/a") and not put(tenant, f"shared/{name}/a")
    with fails("AccessDenied", 403):
        member.s3.delete_object(Bucket=f"shared--{name}", Key="a")
    set_fence(tenant, f"/shared/{name}", "promoted")
    assert put(member, f"shared/{name}/a")
