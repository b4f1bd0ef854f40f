"""Transfers of changed chunks with an unusable base, a killed client or a wrong request."""

import os
import signal

import pytest

from duplicates import damage_start
from harness import MIB, Tenant
from observed import eventually, metric
from servers import hay_binary
from test_access import put_policy, statement
from test_delta import CHUNK, DATA, NEW, OLD, assert_sent, has_copy, holds, overwrite, put, uploads
from test_open_files import make_encrypted, user_with
from test_signatures import sha256
from wire import Wire


def import_from(owner, path, tenant):
    """Imports a directory under the same name, and returns a function that revokes its share."""
    share = owner.native("POST", "shares", json={"path": path}).json()
    tenant.native("POST", "imports", json={"share_ref": share["share_ref"], "target_path": path})
    return lambda: owner.native("DELETE", f"shares/{share['id']}")


def quota(tenant, **limits):
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json=limits)


def refusal(key, status, route, **options):
    return key.native("POST", route, expect=status, **options).json()["error"]["code"]


def first_chunk_of(owner, base):
    """The request for a file that has only the first chunk of `OLD`."""
    parts = [{"source": "base", "offset": 0, "length": CHUNK}]
    base_etag = owner.file("HEAD", base).headers["ETag"].strip('"')
    return {"path": "new", "base": base, "base_etag": base_etag, "parts": parts, "etag": sha256(OLD[:CHUNK])}


@pytest.mark.parametrize("fault, status", [("replaced", 412), ("deleted", 404), ("refused", 404)])
def test_refused_delta_is_sent_whole(tenant, wire, fault, status):
    tenant.file("PUT", "f", data=OLD)
    wire.before["POST delta"] = {
        "replaced": lambda: tenant.file("PUT", "f", data=overwrite(OLD, 0)),
        "deleted": lambda: tenant.file("DELETE", "f"),
        "refused": lambda: 404,
    }[fault]
    assert_sent(wire, put(wire, NEW, "/f"), len(NEW))
    assert wire.statuses("POST delta") == [status]
    assert holds(tenant, "f", NEW)
    assert uploads(wire) == []


def test_lost_response_is_not_taken_for_a_changed_base(tenant, wire):
    tenant.file("PUT", "f", data=OLD)
    wire.after["POST delta"] = lambda: wire.after.clear() or 502
    assert_sent(wire, put(wire, NEW, "/f"), 5)
    assert wire.statuses("POST delta") == [502, 200]


@pytest.mark.parametrize("side", ["stored", "local"])
def test_file_changes_during_a_download(tenant, wire, tmp_path, side):
    def change():
        wire.before.clear()
        if side == "stored":
            tenant.file("PUT", "f", data=NEW)
        else:
            with (tmp_path / "copy").open("r+b") as file:
                file.write(b"after the first chunk has matched")

    tenant.file("PUT", "f", data=DATA)
    (tmp_path / "copy").write_bytes(overwrite(DATA, CHUNK))
    wire.before["GET .* bytes="] = change
    wire.hay("get", "/f", "copy")
    assert not wire.before
    assert has_copy(tmp_path / "copy", NEW if side == "stored" else DATA)


def test_import_is_no_base(server, tenant, wire):
    owner = Tenant(server)
    owner.file("PUT", "d/f", data=OLD)
    revoke = import_from(owner, "d/", tenant)
    assert refusal(tenant, 412, "delta", json=first_chunk_of(tenant, "d/f")) == "precondition_failed"
    tenant.file("PUT", "copy", headers={"x-haystore-copy-source": "d/f"})
    assert_sent(wire, put(wire, NEW, "/copy"), len(NEW))
    assert_sent(wire, put(wire, NEW, "/own", "--base", "/d/f"), len(NEW))
    revoke()
    tenant.file("GET", "d/f", expect=410)
    assert holds(tenant, "copy", NEW)
    assert holds(tenant, "own", NEW)


def test_write_only_caller_sends_the_whole_file(tenant, s3, bucket, wire):
    path = f"{bucket}/f"
    tenant.file("PUT", path, data=OLD)
    request = first_chunk_of(tenant, path)
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/*"))
    assert refusal(tenant, 403, "delta", json=request) == "forbidden"
    assert_sent(wire, put(wire, NEW, f"/{path}"), len(NEW))
    s3.delete_bucket_policy(Bucket=bucket)
    assert holds(tenant, path, NEW)


def test_quota_admits_what_a_put_would(tenant, wire):
    tenant.file("PUT", "f", data=OLD)
    quota(tenant, hard_bytes=len(OLD) + len(NEW))
    assert_sent(wire, put(wire, NEW, "/f"), 5)
    assert holds(tenant, "f", NEW)
    wire.run("put", "local", "/second", "--base", "/f", code=1)
    assert wire.statuses("POST delta") == [413]
    tenant.file("HEAD", "second", expect=404)
    assert uploads(wire) == []


def test_killed_upload_leaves_the_old_file_and_resumes(tenant, wire, tmp_path):
    def kill_after_first_chunk():
        eventually(lambda: wire.statuses("PUT upload/.*/chunk/0"))
        return wire.kill_client()

    tenant.file("PUT", "f", data=OLD)
    (tmp_path / "local").write_bytes(DATA)
    wire.before = {"PUT upload/.*/chunk/1": kill_after_first_chunk}
    wire.run("put", "local", "/f", code=-signal.SIGKILL)
    wire.before = {"POST delta": wire.kill_client}
    wire.run("put", "local", "/f", code=-signal.SIGKILL)
    assert MIB < wire.moved_bytes < 2 * MIB
    assert holds(tenant, "f", OLD)
    wire.before = {}
    assert_sent(wire, wire.hay("put", "local", "/f"), 0)
    assert holds(tenant, "f", DATA)
    assert uploads(wire) == []


def test_outage_keeps_the_sent_changes(tenant, wire, tmp_path):
    def refuse_after_first_chunk():
        eventually(lambda: wire.statuses("PUT upload/.*/chunk/0"))
        return 503

    tenant.file("PUT", "f", data=OLD)
    (tmp_path / "local").write_bytes(DATA)
    wire.before["PUT upload/.*/chunk/1"] = refuse_after_first_chunk
    wire.run("put", "local", "/f", code=1)
    assert wire.statuses("PUT files|DELETE") == []
    wire.before.clear()
    assert_sent(wire, wire.hay("put", "local", "/f"), MIB)
    assert holds(tenant, "f", DATA)


def test_upload_of_changes_cannot_be_completed(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=OLD)
    (tmp_path / "local").write_bytes(NEW)
    wire.before["POST delta"] = wire.kill_client
    for params in [{}, {"etag": sha256(b"newer"), "md5": "0" * 32}]:
        wire.run("put", "local", "/f", code=-signal.SIGKILL)
        (upload,) = uploads(wire)
        assert (
            refusal(tenant, 400, f"upload/{upload['upload_id']}/complete", params=params) == "digest_mismatch"
        )
    assert holds(tenant, "f", OLD)


def test_killed_download_leaves_the_old_file(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=NEW)
    (tmp_path / "copy").write_bytes(OLD)
    wire.before["GET .* bytes="] = wire.kill_client
    wire.run("get", "/f", "copy", code=-signal.SIGKILL)
    assert has_copy(tmp_path / "copy", OLD)
    wire.before.clear()
    assert_sent(wire, wire.hay("get", "/f", "copy"), 5)
    assert has_copy(tmp_path / "copy", NEW)
    assert os.listdir(tmp_path) == ["copy"]


def test_wrong_request_publishes_nothing(server, tenant):
    tenant.file("PUT", "f", data=OLD)
    tenant.file("PUT", "d/")
    request = first_chunk_of(tenant, "f") | {"path": "d/new"}
    (part,) = request["parts"]
    assert refusal(tenant, 400, "delta", json=request | {"etag": sha256(b"other")}) == "digest_mismatch"
    for status, fields in [
        (412, {"base_etag": sha256(b"other")}),
        (409, {"base": "d"}),
        (400, {"md5": "12"}),
        (400, {"parts": []}),
        (400, {"parts": [part] * 2049}),
        (400, {"parts": [part | {"length": 0}]}),
        (400, {"parts": [part | {"length": len(OLD)}]}),
        (400, {"parts": [part | {"source": "upload"}]}),
        (416, {"parts": [part | {"offset": 2**64 - 1}]}),
        (413, {"parts": [part | {"length": 1}] * 258}),
    ]:
        refusal(tenant, status, "delta", json=request | fields)
    refusal(tenant.new_key(access="read"), 403, "delta", json=request)
    # The hashes give no access to the base.
    refusal(user_with(tenant, "editor"), 404, "delta", json=request)
    refusal(Tenant(server), 404, "delta", json=request | {"base": f"/tenant:{tenant.name}/f"})
    tenant.native("POST", "delta", json=request, expect=201)
    refusal(tenant, 412, "delta", json=request, headers={"If-None-Match": "*"})


def test_too_many_parts_are_refused_before_any_chunk_is_stored(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        tenant.file("PUT", "f", data=OLD)
        request = first_chunk_of(tenant, "f")
        parts = [{"source": "base", "offset": 100 * number, "length": 100} for number in range(258)]
        chunks = metric(server, "hay_gateway_chunks_total")

        too_many = request | {"parts": parts}
        assert refusal(tenant, 413, "delta", json=too_many) == "too_large"
        assert metric(server, "hay_gateway_chunks_total") == chunks
        refusal(tenant.new_key(access="read"), 403, "delta", json=too_many)
        refusal(Tenant(server), 404, "delta", json=too_many | {"base": f"/tenant:{tenant.name}/f"})

        # With one part less, the file is built, and only its ETag is wrong.
        assert refusal(tenant, 400, "delta", json=request | {"parts": parts[1:]}) == "digest_mismatch"
        assert metric(server, "hay_gateway_chunks_total") != chunks


@pytest.mark.parametrize("data", [OLD, NEW], ids=["same", "edited"])
def test_upload_heals_a_lost_file(new_server, tmp_path, data):
    with new_server() as server, Wire(Tenant(server), tmp_path) as wire:
        tenant = wire.key
        put(wire, OLD, "/f")
        assert damage_start(server, OLD) == 1
        tenant.admin("GET", "contents")
        assert [lost["path"] for lost in tenant.native("GET", "lost/").json()["files"]] == ["f"]
        assert_sent(wire, put(wire, data, "/f"), len(data))
        assert holds(tenant, "f", data)


def test_snapshot_with_lost_data_is_no_base(new_server, tmp_path):
    with new_server() as server, Wire(Tenant(server), tmp_path) as wire:
        tenant = wire.key
        put(wire, OLD, "/d/f")
        tenant.native("POST", "snapshots", json={"path": "/d", "name": "before"})
        assert damage_start(server, OLD) == 1
        tenant.admin("GET", "contents")
        assert_sent(wire, put(wire, NEW, "/f", "--base", "/tenant:/@before/d/f"), len(NEW))
        assert holds(tenant, "f", NEW)


def test_encrypted_file_does_not_depend_on_its_plain_base(new_server, tmp_path):
    with new_server() as server, Wire(Tenant(server), tmp_path) as wire:
        tenant, secret = wire.key, os.urandom(100_000)
        tenant.file("PUT", "plain", data=OLD)
        make_encrypted(tenant, "d")
        assert_sent(wire, put(wire, OLD + secret, "/d/f", "--base", "/plain"), 3 + len(secret))
        assert (damage_start(server, OLD), damage_start(server, secret)) == (1, 0)
        assert holds(tenant, "d/f", OLD + secret)


def test_delta_stores_only_its_changes_and_needs_the_key(new_server, tmp_path):
    with new_server() as server:
        tenant = Tenant(server)
        make_encrypted(tenant, "d")
        tenant.file("PUT", "d/f", data=OLD)
        with Wire(user_with(tenant, "editor"), tmp_path) as wire:
            assert_sent(wire, put(wire, NEW, "/d/f"), 5)
        assert metric(server, "hay_gateway_appended_bytes_total", kind="content") == len(OLD) + 5

        # With its MD5, the request reads no data.
        request = first_chunk_of(tenant, "d/f") | {"md5": "0" * 32}
        server.kill()
        (server.directory / "master.key").unlink()
        server.group.run("other-key", [hay_binary(), "encryption", "new-master-key", "master.key"])
        server.restart()
        assert refusal(tenant, 503, "delta", json=request) == "key_unavailable"
