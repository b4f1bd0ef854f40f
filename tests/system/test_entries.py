"""What a mount needs of the native API: entry ids, metadata updates, and uploads and zeros in a concat."""

import hashlib
import json
import os

import pytest

from harness import MIB, Tenant, fails
from test_access import audited
from test_batch_read import read_batch
from test_listing import hay


def entry(key, path, **options):
    return key.native("GET", f"entries/{path}", **options).json()


def update(key, path, names, remove=(), **options):
    return key.native("PATCH", f"entries/{path}", json={"set": names, "remove": remove}, **options).json()


def upload(key, path, pieces, piece_bytes):
    name = key.native("POST", "upload/init", json={"path": path, "chunk_size": piece_bytes}).json()[
        "upload_id"
    ]
    for number, data in pieces.items():
        key.native("PUT", f"upload/{name}/chunk/{number}", data=data)
    return name


def concat(key, path, parts, **options):
    return key.native("POST", "concat", json={"path": path, "parts": parts}, **options).json()


def grant(tenant, path, permission, to):
    tenant.native("POST", "permissions", json={"path": path, "permission": permission, "to": to})


def test_an_id_is_the_same_everywhere_and_survives_changes(tenant):
    first = tenant.file("PUT", "d/a", data=b"1").json()["id"]
    tenant.native("POST", "rename", json={"from": "d/a", "to": "d/b"})
    seen = [
        tenant.file("PUT", "d/b", data=b"2").json(),
        update(tenant, "d/b", {"a": "1"}),
        entry(tenant, "d/b"),
        tenant.native("GET", "list/d").json()["entries"][0],
        read_batch(tenant, ["d/b"])[0]["file"],
        tenant.native("GET", "changes?after=oldest").json()["changes"][-1],
    ]
    assert {item["id"] for item in seen} == {first}
    assert entry(tenant, "d") == entry(tenant, "d/")
    assert entry(tenant, "d")["id"] not in (first, None)
    assert (entry(tenant, "")["type"], entry(tenant, "")["id"]) == ("directory", None)


def test_a_directory_wins_over_a_file_of_its_name(tenant, s3, bucket):
    for key in ("a", "a/b"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    assert entry(tenant, f"{bucket}/a")["type"] == "directory"


def test_a_directory_with_metadata_outlives_its_last_object(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="kept/plain/a")
    update(tenant, f"{bucket}/kept/", {"n": "1"})
    s3.delete_object(Bucket=bucket, Key="kept/plain/a")
    assert entry(tenant, f"{bucket}/kept")["metadata"] == {"n": "1"}
    entry(tenant, f"{bucket}/kept/plain", expect=404)
    s3.delete_bucket(Bucket=bucket)


def test_the_quota_is_shown_only_within_its_tenant(server, tenant):
    user, other, path = tenant.new_user(), Tenant(server), f"tenant:{tenant.name}/d?quota=true"
    tenant.file("PUT", "d/")
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": MIB})
    for grantee in f"user:{user.user}", f"tenant:{other.name}":
        grant(tenant, "/d", "viewer", grantee)
    assert [entry(key, path).get("quota_bytes") for key in (tenant, user, other)] == [MIB, MIB, None]


def test_only_a_request_for_chunks_is_audited_as_a_read(server, tenant):
    other, tree = Tenant(server), f"tenant:{tenant.name}"
    for path in ("open/a", "open/b", "secret"):
        tenant.file("PUT", path, data=b"x")
    grant(tenant, "/open", "viewer", f"tenant:{other.name}")
    assert entry(other, f"{tree}/open")["path"] == f"{tree}/open/"
    assert "chunks" not in entry(other, f"{tree}/open/a")
    assert entry(other, f"{tree}/open/b?chunks=true")["chunks"][0]["hash"] == hashlib.sha256(b"x").hexdigest()
    assert set(audited(tenant, "read")) == {("open/b", "")}
    assert entry(other, f"{tree}/secret", expect=404) == entry(other, f"{tree}/absent", expect=404)


@pytest.mark.parametrize("path", ["d/empty", "d/small", "d/large", "d/sub/"])
def test_an_update_merges_and_reaches_the_feed_but_not_a_snapshot(tenant, path):
    data = bytes({"d/small": 5, "d/large": 9 * MIB}.get(path, 0))
    tenant.file("PUT", path, data=data)
    before = update(tenant, path, {"Kept": "1", "gone": "2", "mode": "3"})
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "old"})
    cursor, usage = tenant.native("GET", "changes").json()["next"], tenant.native("GET", "usage").json()
    for _ in range(2):
        after = update(tenant, path, {"mode": "4"}, ["GONE"])
    assert after == {**before, "metadata": {"kept": "1", "mode": "4"}, "modified": after["modified"]}
    assert tenant.native("GET", "list/d?metadata=true").json()["entries"] == [after]
    changes = tenant.native("GET", f"changes?after={cursor}").json()["changes"]
    assert [(change["change"], change["path"]) for change in changes] == [("replaced", path)]
    assert tenant.native("GET", "usage").json() == usage
    tenant.file("DELETE", path)
    assert entry(tenant, f"tenant:/@old/{path}")["metadata"] == before["metadata"]
    assert not data or tenant.file("GET", f"tenant:/@old/{path}").content == data
    update(tenant, f"tenant:/@old/{path}", {"a": "1"}, expect=400)


def test_refused_and_repeated_updates_change_nothing(tenant):
    tenant.file("PUT", "d/a", data=b"x")
    once = {"Idempotency-Key": "once"}
    update(tenant, "d/a", {"n": "1"}, headers=once)
    update(tenant, "d/a", {"n": "2"})
    update(tenant, "d/a", {"n": "1"}, headers=once)
    update(tenant, "d/a", {"n": "3"}, headers={"If-Match": '"' + "0" * 64 + '"'}, expect=412)
    update(tenant, "d/a", {str(n): "" for n in range(64)}, expect=413)
    update(tenant, "d/a", {"": "3"}, expect=400)
    for path, status in {"": 400, "none": 404, "d": 409, "d/a/": 409}.items():
        update(tenant, path, {"n": "3"}, expect=status)
    assert entry(tenant, "d/a")["metadata"] == {"n": "2"}


def test_an_update_follows_a_link(server, tenant):
    other = Tenant(server)
    other.file("PUT", "d/a", data=b"x")
    link = {"source": f"/tenant:{other.name}/d", "target": f"/tenant:{tenant.name}/link"}
    tenant.admin("POST", "symlinks", json={**link, "permissions": ["editor"]})
    for name in ("a", ""):
        assert update(tenant, f"link/{name}", {"n": "1"})["path"] == f"link/{name}"
        assert entry(other, f"d/{name}")["metadata"] == {"n": "1"}
    assert entry(tenant, "link")["type"] == "directory"


def test_an_update_leaves_a_locked_version_alone(tenant, s3):
    target = {"Bucket": tenant.new_bucket(ObjectLockEnabledForBucket=True), "Key": "k"}
    old = s3.put_object(
        **target, Body=b"x", Metadata={"n": "1"}, Tagging="t=1", ObjectLockLegalHoldStatus="ON"
    )
    update(tenant, f"{target['Bucket']}/k", {"n": "2"})
    new = s3.get_object(**target)
    assert (new["Metadata"], new["ETag"], new["TagCount"]) == ({"n": "2"}, old["ETag"], 1)
    with fails("AccessDenied"):
        s3.delete_object(**target, VersionId=old["VersionId"])
    s3.delete_object(**target, VersionId=new["VersionId"])
    restored = s3.get_object(**target)
    assert (restored["Metadata"], restored["Body"].read()) == ({"n": "1"}, b"x")


@pytest.mark.parametrize("action", ["s3:GetObject", "s3:PutObject"])
def test_a_bucket_policy_binds_updates_and_hides_folder_metadata(tenant, s3, bucket, action):
    s3.put_object(Bucket=bucket, Key="d/", Metadata={"n": "1"})
    denial = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    update(tenant, f"{bucket}/d/", {"n": "2"}, expect=403)
    [listed] = tenant.native("GET", f"list/{bucket}?metadata=true").json()["entries"]
    visible = {} if action == "s3:GetObject" else {"n": "1"}
    assert listed.get("metadata", {}) == entry(tenant, f"{bucket}/d")["metadata"] == visible


@pytest.mark.parametrize(("encryption", "piece"), [("none", 9 * MIB), ("tenant", MIB)])
def test_a_user_joins_ranges_of_a_file_an_upload_and_zeros(tenant, encryption, piece):
    tenant.admin("PUT", "encryption", json={"path": f"/tenant:{tenant.name}/", "encryption": encryption})
    user, new = tenant.new_user(), os.urandom(piece + 100)
    tenant.file("PUT", "d/f", data=b"0123456789")
    grant(tenant, "/d", "editor", f"user:{user.user}")
    name = upload(user, "d/f", {0: new[:piece], 1: new[piece:]}, piece)
    parts = [
        {"upload": name},
        {"path": "d/f", "range": "bytes=2-4"},
        {"zeros": 33 * MIB},
        {"upload": name, "range": f"bytes={piece - 5}-{piece + 4}"},
        {"zeros": 0},
        {"upload": name, "range": f"bytes={piece + 90}-"},
    ]
    concat(user, "d/f", parts)
    user.native("DELETE", f"upload/{name}")
    expected = hashlib.md5(new + b"234" + bytes(33 * MIB) + new[piece - 5 : piece + 5] + new[-10:])
    assert hashlib.md5(user.file("GET", "d/f").content).digest() == expected.digest()


def test_many_zeros_share_one_chunk(tenant):
    assert concat(tenant, "sparse", [{"zeros": 4096 * MIB + 1}])["size"] == 4096 * MIB + 1
    chunks = tenant.native("GET", "chunks/sparse").json()["chunks"]
    hashes = [hashlib.sha256(bytes(size)).hexdigest() for size in (8 * MIB, 1)]
    assert [chunk["hash"] for chunk in chunks] == hashes[:1] * 512 + hashes[1:]
    tenant.file("DELETE", "sparse")


def test_bad_parts_are_refused(tenant):
    name, with_gap = upload(tenant, "f", {0: b"abc"}, MIB), upload(tenant, "f", {1: b"abc"}, MIB)
    for part, status in [
        ({}, 400),
        ({"upload": name, "zeros": 1}, 400),
        ({"zeros": 1, "range": "bytes=0-"}, 400),
        ({"zeros": 2**64 - 1}, 413),
        ({"upload": "none"}, 404),
        ({"upload": with_gap}, 409),
        ({"upload": name, "range": "bytes=0-3"}, 416),
    ]:
        concat(tenant, "f", [part], expect=status)
    concat(tenant.new_key(), "f", [{"upload": name}], expect=404)
    entry(tenant, "f", expect=404)


def test_prefetch_fills_repairs_and_bounds_the_cache(tenant, tmp_path):
    files = {"d/a": b"small", "d/empty": b"", "d/sub/large": os.urandom(9 * MIB)}
    for path, data in files.items():
        tenant.file("PUT", path, data=data)
    command = ("mount", "prefetch", "--cache-dir", str(tmp_path))
    complete = {"files": 3, "bytes": 9 * MIB + 5, "failed": 0, "cache_full": False}
    status, totals = hay(tenant, *command, "--cache-size", "1MiB", "/d")
    assert (status, totals["files"], totals["cache_full"]) == (6, 2, True)
    assert hay(tenant, *command, "/d") == (0, complete)
    blocks = {path: path.read_bytes() for path in (tmp_path / tenant.id).glob("*/*")}
    assert len(blocks) == 10
    for path, data in blocks.items():
        path.write_bytes(bytes(len(data)))
    (tmp_path / "list").write_text("\n".join([*files, "absent"]))
    assert hay(tenant, *command, "--from", str(tmp_path / "list")) == (6, {**complete, "failed": 1})
    assert all(path.read_bytes() == data for path, data in blocks.items())
