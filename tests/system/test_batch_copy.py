"""`hay cp -r` copies files in batches, with the results of single copies."""

import os

import pytest

from harness import MIB, Tenant, unique
from test_access import grant, link, put_policy, statement
from test_audited_directories import read_paths, records, setting
from test_batch_write import contents, record, store
from test_delta_faults import import_from, quota, refusal
from test_feed import page, seen
from test_lifecycle import wait_for
from test_md5 import md5
from test_multipart import Upload
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, read, trash, user_with
from test_webhooks import Target

FILES = {"a": b"inline", "b": os.urandom(100_000), "sub/c": b""}


def below(directory):
    return {f"{directory}/{name}": data for name, data in FILES.items()}


def batch(*pairs):
    return {"files": [{"from": source, "to": target} for source, target in pairs]}


def assert_copied(key, directory):
    assert contents(key, below(directory)) == below(directory)


def assert_batched(wire, batches=1):
    assert wire.statuses("POST batch/copy") == [200] * batches
    assert wire.statuses(r"PUT files/\S*[^/] ") == []


def describe(tenant, bucket):
    """What S3 clients can see of each object."""
    objects = {}
    for key in tenant.keys(bucket):
        found = tenant.s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
        headers = found["ResponseMetadata"]["HTTPHeaders"]
        for name in ("date", "last-modified", "x-amz-request-id", "x-amz-id-2", "x-request-id"):
            headers.pop(name, None)
        grants = tenant.s3.get_object_acl(Bucket=bucket, Key=key)["Grants"]
        objects[key] = headers | {"md5": md5(found["Body"].read()), "grants": grants}
    return objects


@pytest.mark.parametrize(
    "case", ["plain", "multipart", "encrypted source", "encrypted target", "encrypted both"]
)
def test_result_equals_that_of_single_copies(tenant, s3, bucket, wire, case):
    encrypted = {
        "encrypted source": [bucket],
        "encrypted target": ["batched", "single"],
        "encrypted both": [bucket, "batched", "single"],
    }
    for directory in encrypted.get(case, []):
        make_encrypted(tenant, directory)
    store(tenant, below(bucket))
    tenant.file("PUT", f"{bucket}/empty/")
    # A file of several chunks is copied singly into an encrypted directory.
    tenant.file("PUT", f"{bucket}/large", data=bytes(MIB if case == "encrypted both" else 8 * MIB + 1))
    attributes = {
        "ContentType": "text/html",
        "Metadata": {"k": "v"},
        "CacheControl": "no-cache",
        "Tagging": "a=b",
    }
    s3.put_object(Bucket=bucket, Key="odd//page", Body=b"<p>", ACL="public-read", **attributes)
    if case == "multipart":
        upload = Upload(s3, bucket)
        upload.complete(upload.part(1, b"part"))
    batched = wire.hay("cp", "-r", f"/{bucket}", "/batched")
    if case not in ("multipart", "encrypted target"):
        assert_batched(wire)
    wire.before["POST batch/copy"] = lambda: 404
    single = wire.hay("cp", "-r", f"/{bucket}", "/single")
    for field in ("files", "bytes", "directories"):
        assert batched[field] == single[field]
    assert_copied(tenant, "batched")
    objects = describe(tenant, "batched")
    assert objects == describe(tenant, "single")
    assert all(found["etag"] == f'"{found["md5"]}"' for found in objects.values())


def test_many_files_take_few_requests_and_outlast_their_sources(tenant, wire):
    store(tenant, {f"d/{n % 7}/{n}": b"%d" % n for n in range(260)})
    assert wire.hay("cp", "-r", "/d", "/e")["files"] == 260
    assert_batched(wire, 2)
    tenant.file("DELETE", "d/", params={"recursive": "true"})
    copies = {f"e/{n % 7}/{n}": b"%d" % n for n in range(260)}
    assert contents(tenant, copies) == copies


@pytest.mark.parametrize("has_versions", [False, True])
def test_no_clobber_and_replacement(tenant, s3, bucket, wire, has_versions):
    enable_trash(tenant)
    if has_versions:
        set_versioning(s3, bucket, "Enabled")
    store(tenant, below("d") | {f"{bucket}/a": b"kept"})
    with Target(tenant) as target:
        target.watch(f"/{bucket}")
        summary = wire.hay("cp", "-r", "--no-clobber", "/d", f"/{bucket}")
        wait_for(target.events, [f"ObjectCreated:Copy /{bucket}/{name}" for name in ("b", "sub/c")])
    assert_batched(wire)
    assert (summary["files"], summary["skipped"]["existing"], read(tenant, f"{bucket}/a")) == (2, 1, b"kept")
    wire.hay("cp", "-r", "/d", f"/{bucket}")
    assert_batched(wire)
    assert_copied(tenant, bucket)
    if has_versions:
        versions = s3.list_object_versions(Bucket=bucket, Prefix="a")["Versions"]
        assert [tenant.get(bucket, "a", VersionId=v["VersionId"]) for v in versions] == [b"inline", b"kept"]
    else:
        assert f"{bucket}/a" in [item["path"] for item in trash(tenant)]


def test_copies_of_an_import_end_with_its_share(server, tenant, wire):
    owner = Tenant(server)
    store(owner, below("d"))
    revoke = import_from(owner, "d/", tenant)
    wire.hay("cp", "-r", "/d", "/batched")
    assert_copied(tenant, "batched")
    revoke()
    for name in "ab":
        tenant.file("GET", f"batched/{name}", expect=410)
        assert refusal(tenant, 410, "batch/copy", json=batch((f"d/{name}", "late"))) == "share_withdrawn"


@pytest.mark.parametrize("action, directory", [("s3:GetObject", "d"), ("s3:PutObject", "e")])
def test_denial_fails_only_its_file(tenant, s3, bucket, wire, action, directory):
    store(tenant, below(f"{bucket}/d"))
    put_policy(s3, bucket, statement("Deny", "*", action, f"{bucket}/{directory}/b"))
    summary = wire.hay("cp", "-r", f"/{bucket}/d", f"/{bucket}/e", code=6)
    assert [failure["code"] for failure in summary["failures"]] == ["forbidden"]
    assert tenant.keys(bucket, Prefix="e/") == ["e/a", "e/sub/c"]


def test_users_need_access_to_both_paths(tenant, wire):
    store(tenant, below("view") | {"d/f": b"", "secret": b"secret"})
    user = user_with(tenant, "editor")
    grant(tenant, "/view", user, "viewer")
    wire.hay("cp", "-r", "/view", "/d/copy", key=user)
    assert_batched(wire)
    assert_copied(user, "d/copy")
    assert page(tenant, after="oldest")["changes"][-1]["actor"]["name"] == f"user:{user.user}"
    for status, pair in [(404, ("secret", "d/x")), (404, ("absent", "d/x")), (403, ("d/f", "view/x"))]:
        refusal(user, status, "batch/copy", json=batch(("view/a", "d/first"), pair))
    refusal(tenant.new_key(access="read"), 403, "batch/copy", json=batch(("view/a", "d/first")))
    assert contents(tenant, ["d/first", "d/x", "view/x"]) == {}


def test_reads_of_an_audited_directory_are_recorded(tenant, wire):
    store(tenant, below("top/d") | {"top/other": b""})
    setting(tenant, "PUT", "top/d")
    wire.hay("cp", "-r", "/top", "/e")
    assert sorted(read_paths(tenant)) == list(below("top/d"))
    assert_copied(tenant, "e/d")


def test_links_other_trees_and_snapshots(server, tenant, wire):
    owner = Tenant(server)
    store(owner, below("d"))
    name = link(owner, "/d/", tenant, "editor")
    wire.hay("cp", "-r", f"/{name}/", "/linked")
    wire.hay("cp", "-r", f"/tenant:{owner.name}/d", "/named")
    wire.hay("cp", "-r", "/named", f"/{name}/back")
    tenant.native("POST", "snapshots", json={"path": "/named", "name": "before"})
    tenant.file("PUT", "named/a", data=b"later")
    wire.hay("cp", "-r", "/tenant:/@before/named", "/saved")
    for key, directory in [(tenant, "linked"), (owner, "d/back"), (tenant, "saved")]:
        assert_copied(key, directory)


def test_batches_in_a_shared_namespace(tenant, wire):
    top = f"shared/{unique('space')}"
    tenant.native("POST", "namespaces", json={"path": f"/{top}"})
    store(tenant, below(f"{top}/d") | {"d/a": b"own"})
    wire.hay("cp", "-r", f"/{top}/d", f"/{top}/e")
    assert_batched(wire)
    assert_copied(tenant, f"{top}/e")
    inside = (f"{top}/d/a", f"{top}/x")
    for pair in [("d/a", f"{top}/y"), (f"{top}/d/a", "y"), ("d/a", "y")]:
        refusal(tenant, 412, "batch/copy", json=batch(inside, pair))
    assert contents(tenant, [f"{top}/x", f"{top}/y", "y"]) == {}


def test_batches_in_a_granted_tree_are_checked_and_recorded(server, tenant, wire):
    owner = Tenant(server)
    store(owner, below("view") | {"edit/f": b"", "secret": b"secret"})
    link(owner, "/view/", tenant)
    link(owner, "/edit/", tenant, "editor")
    top = f"tenant:{owner.name}"
    first = (f"{top}/view/a", f"{top}/edit/first")
    for status, source, target in [(404, "secret", "edit/x"), (403, "edit/f", "view/x")]:
        refusal(tenant, status, "batch/copy", json=batch(first, (f"{top}/{source}", f"{top}/{target}")))
    wire.hay("cp", "-r", f"/{top}/view", f"/{top}/edit/copy")
    assert_batched(wire)
    for action, directory in [("read", "view"), ("write", "edit/copy")]:
        assert sorted(path for path, _ in records(owner, action, "outcome")) == list(below(directory))
    assert_copied(owner, "edit/copy")
    quota(owner, hard_bytes=250_000)
    refusal(tenant, 413, "batch/copy", json=batch((f"{top}/view/b", f"{top}/edit/second")))


def test_quota_counts_the_whole_batch(tenant, wire):
    store(tenant, {f"d/{name}": b"data" for name in "abc"})
    quota(tenant, hard_bytes=20)
    summary = wire.hay("cp", "-r", "/d", "/e", code=6)
    assert wire.statuses("POST batch/copy") == [413]
    assert summary["files"] == len(contents(tenant, ["e/a", "e/b", "e/c"])) == 2


def test_batches_refuse_the_headers_of_a_single_write(tenant):
    tenant.file("PUT", "f", data=b"data")
    digest = f"sha-256=:{'A' * 43}=:"
    common = {"if-match": "*", "if-none-match": "*", "x-haystore-write": "edit"}
    common |= {"x-haystore-sha256": "0" * 64, "content-digest": digest, "repr-digest": digest}
    for route, body, headers in [
        ("batch/copy", {"json": batch(("f", "a"), ("f", "b"))}, common),
        ("batch/write", {"data": record("c")}, common | {"idempotency-key": "once"}),
    ]:
        start = page(tenant)["next"]
        for name, value in headers.items():
            assert name in tenant.native("POST", route, expect=400, headers={name: value}, **body).text
        assert seen(tenant, start) == []
        tenant.native("POST", route, expect=200, **body)


def test_batch_is_atomic_and_idempotent(tenant):
    store(tenant, below("d"))
    start, first = page(tenant)["next"], ("d/a", "e/a")
    for status, rest in [
        (412, [("absent", "x")]),
        (412, [("d/sub", "x")]),
        (409, [("d/b", "d/sub")]),
        (409, [("d/b", "e/a/below")]),
        (400, [("d/b", "/e/a")]),
        (400, [("e/a", "x")]),
        (400, [("d/b", "d/a")]),
        (400, [("d/b", "d/b")]),
        (400, [("d/b", "x//y")]),
        (400, [("d/b", str(n)) for n in range(250)]),
    ]:
        refusal(tenant, status, "batch/copy", json=batch(first, *rest))
    refusal(tenant, 400, "batch/copy", json=batch())
    assert seen(tenant, start) == []

    headers = {"Idempotency-Key": "once"}
    result = tenant.native("POST", "batch/copy", json=batch(first), headers=headers).json()
    tenant.file("PUT", "e/a", data=b"later")
    assert tenant.native("POST", "batch/copy", json=batch(first), headers=headers).json() == result
    refusal(tenant, 422, "batch/copy", json=batch(("d/b", "e/a")), headers=headers)
    assert (result, read(tenant, "e/a")) == ({"files": 1, "bytes": 6, "skipped": 0}, b"later")
