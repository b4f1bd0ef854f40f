"""A batch write gives each file the result of a PUT, and the CLI transfers small files in batches."""

import json
import os
from contextlib import ExitStack, closing

import pytest

from harness import MIB, Tenant, native, unique
from test_access import link, put_policy, statement
from test_batch_read import read_batch
from test_delta_faults import quota, refusal
from test_fairness import limit
from test_feed import last_actor, page, seen
from test_lifecycle import wait_for
from test_md5 import etag, md5
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, read, trash, user_with
from test_signatures import sha256
from test_sync import create
from test_transfers import stored_anywhere
from test_webhooks import Target
from wire import connect


def record(path, data=b"data", **fields):
    return json.dumps({"path": path, "length": len(data), **fields}).encode() + b"\n" + data


def write(key, *records):
    return key.native("POST", "batch/write", data=b"".join(records)).json()["results"]


def statuses(key, *records):
    return [result["status"] for result in write(key, *records)]


def store(key, files):
    assert set(statuses(key, *(record(path, data) for path, data in files.items()))) == {201}


def contents(key, paths):
    """The data of those files that can be read."""
    found = zip(paths, read_batch(key, list(paths)), strict=True)
    return {path: file["data"] for path, file in found if file["status"] == 200}


def begin(key, length, start):
    """Returns a connection on which only the start of a batch has been sent."""
    connection = connect(key.server)
    headers = {"Authorization": f"Bearer {key.token}", "Content-Length": length}
    connection.request("POST", "/api/nfs/batch/write", start, headers)
    return closing(connection)


def test_files_equal_those_of_puts(tenant, s3, bucket):
    files = {str(size): os.urandom(size) for size in (0, 1, 4096, 65_537, MIB)}
    files['a %41 "ü"\n'] = record("data like a record") * 5000
    attributes = {"content_type": "a/b", "metadata": {"kind": "x y"}}
    results = write(tenant, *(record(f"{bucket}/{name}", data, **attributes) for name, data in files.items()))
    for (name, data), result in zip(files.items(), results, strict=True):
        assert (result["status"], result["entry"]["etag"].strip('"')) == (201, sha256(data))
        found = s3.get_object(Bucket=bucket, Key=name)
        assert (found["ContentType"], found["Metadata"]) == ("a/b", {"kind": "x y"})
        assert md5(found["Body"].read()) == etag(s3, bucket, name) == md5(data)


def test_refused_file_does_not_fail_the_others(tenant):
    store(tenant, dict.fromkeys(["d/a", "kept", "stale", "current"], b"old"))
    cases = {
        record("d"): 409,
        record("d/a/below"): 409,
        record("d//b"): 400,
        record("d/../b"): 400,
        record("slash/"): 400,
        record("digest", sha256=sha256(b"other")): 400,
        record("header", content_type="a\nb"): 400,
        record("kept", if_none_match="*"): 412,
        record("stale", if_match=f'"{sha256(b"other")}"'): 412,
        record("current", if_match=f'"{sha256(b"old")}"'): 200,
        record("new", if_none_match="*", sha256=sha256(b"data")): 201,
    }
    start = page(tenant)["next"]
    assert statuses(tenant, *cases) == list(cases.values())
    assert sorted(change["path"] for change in page(tenant, after=start)["changes"]) == ["current", "new"]


def test_each_file_is_authorised_like_a_put(server, tenant, s3, bucket):
    other, tree, shared = Tenant(server), f"tenant:{tenant.name}", f"shared/{unique('lab')}"
    store(tenant, {"d/f": b"", "view/f": b""})
    tenant.native("POST", "namespaces", json={"path": f"/{shared}"})
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "before"})
    put_policy(s3, bucket, statement("Deny", "*", "s3:PutObject", f"{bucket}/hr/*"))
    editable, viewable = link(tenant, "/d/", other, "editor"), link(tenant, "/view/", other)
    for key, allowed, refused in [
        (tenant, [bucket, shared], [f"{bucket}/hr", "tenant:/@before/d"]),
        (tenant.new_key(access="read"), [], ["d"]),
        (user_with(tenant, "editor"), ["d"], ["view"]),
        (other, ["own", editable, f"{tree}/d"], [viewable, tree, f"{tree}/view"]),
    ]:
        paths = [f"{directory}/{unique('f')}" for directory in allowed + refused]
        results = write(key, *map(record, paths))
        assert contents(key, paths) == dict.fromkeys(paths[: len(allowed)], b"data")
        for path, result in list(zip(paths, results, strict=True))[len(allowed) :]:
            single = key.file("PUT", path, data=b"data", expect=result["status"])
            assert result["error"]["code"] == single.json()["error"]["code"]
    native(server, "wrong", "POST", "batch/write", data=record("f"), expect=401)


@pytest.mark.parametrize("limits", [{"hard_bytes": 22}, {"hard_objects": 5}], ids=["bytes", "objects"])
def test_quota_admits_the_files_that_fit(tenant, limits):
    quota(tenant, **limits)
    paths = [f"{n:04}" for n in range(12)]
    assert sorted(statuses(tenant, *(record(path, path.encode()) for path in paths))) == [201] * 5 + [413] * 7
    assert len(contents(tenant, paths)) == 5


def test_events_feed_and_trash(tenant):
    enable_trash(tenant)
    tenant.file("PUT", "d/a", data=b"old")
    user = user_with(tenant, "editor")
    start = page(tenant)["next"]
    with Target(tenant) as target:
        target.watch("/d")
        assert statuses(user, record("d/a"), record("d/b")) == [200, 201]
        wait_for(lambda: sorted(target.events()), ["ObjectCreated:Put /d/a", "ObjectCreated:Put /d/b"])
    assert sorted(seen(tenant, start)) == ["created d/b", "replaced d/a"]
    assert last_actor(tenant)[1] == f"user:{user.user}"
    assert [item["path"] for item in trash(tenant)] == ["d/a"]


def test_idempotency_keys_are_shared_with_put(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    first, second = f"{bucket}/first", f"{bucket}/second"
    tenant.file("PUT", first, data=b"data", headers={"Idempotency-Key": "one"})
    for _ in range(2):
        assert statuses(
            tenant, record(first, idempotency_key="one"), record(second, idempotency_key="two")
        ) == [201, 201]
    tenant.file("PUT", second, data=b"data", headers={"Idempotency-Key": "two"}, expect=201)
    assert statuses(tenant, record(first, b"else", idempotency_key="one"), record(second, b"else")) == [
        422,
        200,
    ]
    versions = s3.list_object_versions(Bucket=bucket)["Versions"]
    found = [(v["Key"], tenant.get(bucket, v["Key"], VersionId=v["VersionId"])) for v in versions]
    assert found == [("first", b"data"), ("second", b"else"), ("second", b"data")]


def test_each_file_counts_against_the_request_rate(tenant):
    results = write(limit(tenant, requests_per_s=2), *(record(str(n)) for n in range(200)))
    assert results[0]["status"] == 201
    assert {result["error"]["code"] for result in results if "error" in result} == {"overloaded"}


def test_malformed_or_excessive_batch_stores_nothing(tenant):
    first = record("first")
    for status, rest in [
        (400, b"no JSON\n"),
        (400, record("f")[:5]),
        (400, record("f")[:-1]),
        (400, record("f", length=-1)),
        (400, record("f", unknown=1)),
        (400, record("/first")),
        (413, record("f", length=2**64 - 1)),
        (413, record("f", bytes(MIB + 1))),
        (413, b"".join(record(str(n)) for n in range(512))),
    ]:
        refusal(tenant, status, "batch/write", data=first + rest)
    refusal(tenant, 400, "batch/write", data=b"")
    # A generator's body has no declared length.
    refusal(tenant, 413, "batch/write", data=(record(str(n), bytes(MIB)) for n in range(4)))
    with begin(tenant, 4 * MIB + 1, first) as connection:
        assert connection.getresponse().status == 413
    assert seen(tenant) == []


def test_slow_and_disconnected_clients(tenant):
    rest, revoked = record("last", os.urandom(100_000)), tenant.new_key()
    with ExitStack() as stack:
        slow, gone, late = (
            stack.enter_context(begin(key, len(record(name) + rest), record(name)))
            for key, name in [(tenant, "slow"), (tenant, "gone"), (revoked, "late")]
        )
        gone.close()
        store(tenant, {"other": b"data"})
        tenant.admin("DELETE", f"keys/{revoked.name}", params={"tenant": tenant.name})
        late.send(rest)
        assert b"unauthenticated" in late.getresponse().read()
        slow.send(rest)
        assert [result["status"] for result in json.load(slow.getresponse())["results"]] == [201, 201]
    assert sorted(seen(tenant)) == ["created last", "created other", "created slow"]


def test_full_batch_is_encrypted_and_survives_sigkill(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        make_encrypted(tenant, "secret")
        sizes = [100, 20_000, 100_000, *range(4000, 4253)]
        files = {
            f"{directory}/{size}": os.urandom(size) for size in sizes for directory in ("plain", "secret")
        }
        store(tenant, files)
        server.kill()
        assert stored_anywhere(server, files["plain/100000"][:64])
        assert not any(stored_anywhere(server, files[f"secret/{size}"][:64]) for size in sizes[:3])
        server.restart()
        assert contents(tenant, files) == files


def local_files(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "commands",
    [("put -r d /d", "get -r /d copy"), ("sync d hay:/d", "sync hay:/d copy")],
    ids=["put-get", "sync"],
)
@pytest.mark.parametrize("is_refused", [False, True], ids=["batches", "refused-batches"])
def test_cli_transfers_small_files_in_few_requests(wire, tmp_path, commands, is_refused):
    count = 40 if is_refused else 300
    create(tmp_path / "d", *(f"{n % 3}/ü %41 {n}" for n in range(count)))
    (tmp_path / "d/empty").touch()
    (tmp_path / "d/large").write_bytes(os.urandom(MIB + 1))
    if is_refused:
        wire.before["POST batch/"] = lambda: 404
    for command in commands:
        # Files queue up behind two requests, however slowly the client reads them.
        assert wire.hay(*command.split(), "-j", "2")["files"] == count + 2
        assert set(wire.statuses("POST batch/")) == {404 if is_refused else 200}
        assert len(wire.exchanges) < (count + 20 if is_refused else count / 3), wire.exchanges
    assert local_files(tmp_path / "copy") == local_files(tmp_path / "d")


def test_cli_reports_only_the_refused_file(tenant, s3, bucket, wire, tmp_path):
    create(tmp_path / "d", *map(str, range(30)))
    denials = [("s3:PutObject", f"{bucket}/15"), ("s3:GetObject", f"{bucket}/16")]
    put_policy(s3, bucket, *(statement("Deny", "*", *denial) for denial in denials))
    for words, count in [(("put", "-r", "d", f"/{bucket}"), 29), (("get", "-r", f"/{bucket}", "copy"), 28)]:
        summary = wire.hay(*words, code=6)
        assert (summary["files"], [failure["code"] for failure in summary["failures"]]) == (
            count,
            ["forbidden"],
        )
    assert set(os.listdir(tmp_path / "d")) - set(os.listdir(tmp_path / "copy")) == {"15", "16"}


def test_cli_stores_one_version_after_a_lost_response(tenant, s3, bucket, wire, tmp_path):
    set_versioning(s3, bucket, "Enabled")
    create(tmp_path / "d", *(f"{n}.txt" for n in range(40)))
    wire.after["POST batch/write"] = lambda: 502
    wire.hay("put", "-r", "--preserve", "-j", "2", "d", f"/{bucket}")
    assert 502 in wire.statuses("POST batch/write")
    assert len(s3.list_object_versions(Bucket=bucket)["Versions"]) == 40
    assert read(tenant, f"{bucket}/7.txt") == b"7.txt"
