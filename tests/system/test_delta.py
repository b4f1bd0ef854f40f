"""`hay put`, `get` and `sync` move only the changed chunks of a large file."""

import filecmp
import os
import random
import shutil
import subprocess

import pytest

from harness import MIB, Tenant, unique
from servers import ROOT
from test_access import link
from test_lifecycle import wait_for
from test_md5 import etag, md5
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, read, trash, user_with
from test_rechunking import chunks
from test_webhooks import Target

CHUNK = 8 * MIB
# Headers, chunk lists and anchors of one command.
OVERHEAD_BYTES_MAX = 64 << 10
DATA = random.Random(0).randbytes(2 * CHUNK + MIB)
# The smallest versions that share a chunk.
OLD, NEW = DATA[:CHUNK] + b"old", DATA[:CHUNK] + b"newer"


def overwrite(data, offset):
    return data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :]


def assert_sent(wire, summary, sent_bytes):
    assert (summary["sent_bytes"], summary["reused_bytes"]) == (sent_bytes, summary["bytes"] - sent_bytes), (
        wire.exchanges
    )
    assert sent_bytes <= wire.moved_bytes <= sent_bytes + OVERHEAD_BYTES_MAX, wire.exchanges


def put(wire, data, *words, **options):
    (wire.directory / "local").write_bytes(data)
    return wire.hay("put", "local", *words, **options)


def holds(key, path, data):
    """Compares outside of `assert`, which would print megabytes."""
    return read(key, path) == data


def has_copy(path, data):
    return path.read_bytes() == data


def uploads(wire):
    return wire.hay("upload", "list")["uploads"]


def write_random(path, size):
    with path.open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(size // MIB))


def splice(path, offset, removed, inserted):
    with path.open("r+b") as file:
        file.seek(offset + removed)
        rest = file.read()
        file.seek(offset)
        file.writelines([inserted, rest])


@pytest.mark.parametrize(
    "edit, sent_bytes, keeps_grid",
    [
        pytest.param(lambda: overwrite(DATA, CHUNK), CHUNK, True, id="overwrite"),
        pytest.param(lambda: DATA + b"more", MIB + 4, True, id="append"),
        pytest.param(lambda: DATA[: 2 * CHUNK], 0, True, id="truncate"),
        pytest.param(lambda: DATA[:99] + b"x" + DATA[99:], CHUNK + 1, False, id="insert"),
        pytest.param(lambda: DATA[:99] + DATA[100:], CHUNK - 1, False, id="delete"),
        pytest.param(lambda: DATA[::-1], len(DATA), True, id="unrelated"),
    ],
)
def test_only_changed_chunks_move(tenant, wire, tmp_path, edit, sent_bytes, keeps_grid):
    """The gateway lists no blocks, so the counts are those of whole chunks."""
    wire.before["GET blocks"] = lambda: 404
    new = edit()
    tenant.file("PUT", "f", data=DATA)
    assert_sent(wire, put(wire, new, "/f"), sent_bytes)
    assert uploads(wire) == []
    assert_sent(wire, wire.hay("put", "local", "/f"), 0)

    (tmp_path / "copy").write_bytes(DATA)
    fetched = wire.hay("get", "/f", "copy")
    assert has_copy(tmp_path / "copy", new)
    assert fetched["sent_bytes"] <= wire.moved_bytes <= sent_bytes + OVERHEAD_BYTES_MAX
    if keeps_grid:
        assert (
            tenant.file("HEAD", "f").headers["ETag"] == tenant.file("PUT", "plain", data=new).headers["ETag"]
        )


def test_sync_and_recursive_commands(tenant, wire, tmp_path):
    (tmp_path / "d").mkdir()
    local = tmp_path / "d/f"
    for upload, download in [("sync d hay:/d", "sync hay:/d d"), ("put -r d /d", "get -r /d d")]:
        tenant.file("PUT", "d/f", data=OLD)
        local.write_bytes(NEW)
        assert_sent(wire, wire.hay(*upload.split()), 5)
        local.write_bytes(OLD)
        assert_sent(wire, wire.hay(*download.split()), 5)
        assert has_copy(local, NEW)


def test_named_base_and_force(tenant, wire, tmp_path):
    tenant.file("PUT", "monday", data=OLD)
    (tmp_path / "monday").write_bytes(OLD)
    assert_sent(wire, put(wire, NEW, "/tuesday", "--base", "/monday"), 5)
    assert_sent(wire, wire.hay("get", "/tuesday", "tuesday", "--base", "monday"), 5)
    assert holds(tenant, "monday", OLD)
    assert has_copy(tmp_path / "monday", OLD)
    assert has_copy(tmp_path / "tuesday", NEW)
    assert "5 B sent, 8.0 MiB reused" in wire.run("put", "local", "/text", "--base", "/monday")
    assert_sent(wire, wire.hay("put", "local", "/monday", "--force"), len(NEW))
    for words in [("put", "local", "/other"), ("get", "/tuesday", "other")]:
        assert_sent(wire, wire.hay(*words, "--base", "missing"), len(NEW))
        assert "--base" in wire.stderr


def test_delta_has_the_effects_of_a_put(tenant, s3, bucket, wire):
    enable_trash(tenant)
    s3.put_object(Bucket=bucket, Key="f", Body=OLD, Metadata={"stale": "yes"})
    with Target(tenant) as target:
        target.watch(f"/{bucket}")
        assert_sent(wire, put(wire, NEW, f"/{bucket}/f", "--preserve", "--content-type", "a/b"), 5)
        wait_for(target.events, [f"ObjectCreated:Put /{bucket}/f"])
    head = s3.head_object(Bucket=bucket, Key="f")
    assert (head["ContentType"], set(head["Metadata"])) == ("a/b", {"mode", "mtime"})
    assert len(trash(tenant)) == 1


@pytest.mark.parametrize("place", ["user", "other tenant", "link", "namespace"])
def test_editors_reuse_the_file_that_they_replace(server, tenant, wire, place):
    editor, directory = Tenant(server), "d"
    tenant.file("PUT", "d/")
    if place == "user":
        editor, address = user_with(tenant, "editor"), "d"
    elif place == "namespace":
        name = unique("lab")
        directory = address = f"shared/{name}"
        members = [{"tenant": editor.name, "permission": "editor"}]
        tenant.native("POST", "namespaces", json={"path": f"/{directory}", "members": members})
        editor.native("POST", f"namespaces/{name}/join")
    else:
        name = link(tenant, "/d/", editor, "editor")
        address = name if place == "link" else f"tenant:{tenant.name}/d"
    tenant.file("PUT", f"{directory}/f", data=OLD)
    assert_sent(wire, put(wire, NEW, f"/{address}/f", key=editor), 5)
    assert holds(tenant, f"{directory}/f", NEW)
    (wire.directory / "copy").write_bytes(OLD)
    assert_sent(wire, wire.hay("get", f"/{address}/f", "copy", key=editor), 5)


def test_snapshot_as_base(tenant, wire):
    tenant.file("PUT", "d/f", data=OLD)
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "before"})
    tenant.file("DELETE", "d/f")
    assert_sent(wire, put(wire, NEW, "/f", "--base", "/tenant:/@before/d/f"), 5)
    assert holds(tenant, "f", NEW)


def test_base_in_another_tree_needs_read_access(server, tenant, wire):
    owner = Tenant(server)
    make_encrypted(owner, "d")
    owner.file("PUT", "d/f", data=OLD)
    base = f"/tenant:{owner.name}/d/f"
    assert_sent(wire, put(wire, NEW, "/f", "--base", base, key=Tenant(server)), len(NEW))
    link(owner, "/d/", tenant)
    assert_sent(wire, put(wire, NEW, "/f", "--base", base), 5)
    owner.file("DELETE", "d/", params={"recursive": "true"})
    assert holds(tenant, "f", NEW)


def random_edit(choices, data, boundaries):
    near_boundary = choices.choice(boundaries) + choices.randint(-1, 1)
    offset = max(0, choices.choice([near_boundary, choices.randrange(len(data)), len(data)]))
    length = choices.choice([1, choices.randint(2, 5000), choices.randint(5000, 2 * MIB)])
    removed, inserted = choices.choice([(length, length), (0, length), (length, 0)])
    print(f"at {offset}: {removed} bytes removed, {inserted} inserted")
    return data[:offset] + choices.randbytes(inserted) + data[offset + removed :]


def reusable_bytes(stored_chunks, stored, local):
    """The size of the chunks that `local` has anywhere. The last one and short ones need not be reused."""
    pieces = (stored[chunk["offset"] : chunk["offset"] + chunk["size"]] for chunk in stored_chunks[:-1])
    return sum(len(p) for p in pieces if len(p) >= MIB and local.startswith(p, local.find(p[:64])))


@pytest.mark.parametrize("is_protected", [False, True], ids=["plain", "encrypted-versioned"])
@pytest.mark.parametrize("chunking", ["fixed", "content"])
def test_random_edits(tenant, s3, bucket, wire, tmp_path, chunking, is_protected):
    is_soak = bool(os.environ.get("HAY_SOAK"))
    seed = os.environ.get("HAY_SEED", random.getrandbits(32) if is_soak else 1)
    print(f"To repeat: HAY_SEED={seed}")
    choices = random.Random(f"{seed} {chunking} {is_protected}")
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/{bucket}", "chunking": chunking})
    if is_protected:
        make_encrypted(tenant, bucket)
        set_versioning(s3, bucket, "Enabled")
    # The text is stored compressed.
    new = choices.randbytes(26 * MIB) + choices.randbytes(2 * MIB).hex().encode()
    tenant.file("PUT", f"{bucket}/f", data=new)
    (tmp_path / "copy").write_bytes(new)
    digests, reused_bytes = [md5(new)], 0
    for _ in range(20 if is_soak else 2):
        old, base = new, chunks(tenant, bucket, "f")
        while new == old:
            for _ in range(choices.randint(1, 2)):
                new = random_edit(choices, new, [chunk["offset"] for chunk in base])
        reused_bytes += put(wire, new, f"/{bucket}/f")["reused_bytes"]
        assert wire.statuses("POST delta") in ([], [200]), "a refusal was hidden by sending the whole file"
        if (reusable := reusable_bytes(base, old, new)) > len(new) / 10:
            assert wire.moved_bytes <= len(new) - reusable + OVERHEAD_BYTES_MAX, base
        digests.append(md5(new))
        assert etag(s3, bucket, "f") == digests[-1]
        assert holds(tenant, f"{bucket}/f", new)

        wire.hay("get", f"/{bucket}/f", "copy")
        assert has_copy(tmp_path / "copy", new)
        stored = chunks(tenant, bucket, "f")
        assert wire.moved_bytes <= len(new) - reusable_bytes(stored, new, old) + OVERHEAD_BYTES_MAX, stored
    assert reused_bytes > CHUNK
    if is_protected:
        versions = reversed(s3.list_object_versions(Bucket=bucket)["Versions"])
        assert [md5(tenant.get(bucket, "f", VersionId=v["VersionId"])) for v in versions] == digests


@pytest.mark.interop
@pytest.mark.parametrize("size_mib", [17, pytest.param(264, marks=pytest.mark.soak)])
def test_rclone_compares_md5s(server, tenant, bucket, wire, tmp_path, size_mib):
    """Above 256 MiB, the server would not read the file for its MD5."""

    def check():
        env = {"HOME": str(tmp_path), "RCLONE_S3_PROVIDER": "Other", "RCLONE_S3_ENDPOINT": server.s3_url}
        env |= {"RCLONE_S3_ACCESS_KEY_ID": tenant.access_key_id, "RCLONE_S3_SECRET_ACCESS_KEY": tenant.token}
        env |= {"SSL_CERT_FILE": str(server.ca_file)} if server.ca_file else {}
        command = [ROOT / ".cache/rclone/bin/rclone", "check", local.parent, f":s3:{bucket}"]
        return subprocess.run(
            command, env=env, timeout=120, check=False, capture_output=True, text=True
        ).stderr

    local = tmp_path / "d/f"
    local.parent.mkdir()
    write_random(local, size_mib * MIB)
    wire.hay("put", local, f"/{bucket}/f")
    splice(local, 99, 0, b"x")
    assert wire.hay("put", local, f"/{bucket}/f")["sent_bytes"] < MIB
    assert " 0 differences found" in check()
    splice(local, 99, 1, b"y")
    assert "md5 differ" in check()


@pytest.mark.soak
@pytest.mark.parametrize("chunking", ["fixed", "content"])
def test_small_edits_move_three_percent_of_a_gibibyte(tenant, wire, tmp_path, chunking):
    size, local, copy = 1024 * MIB, tmp_path / "local", tmp_path / "copy"
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/", "chunking": chunking})
    write_random(local, size)
    splice(local, 700 * MIB, 1, b"a")
    shutil.copy(local, copy)
    wire.hay("put", local, "/f")
    edits = {
        "overwrite": (700 * MIB, 1, b"b"),
        "insert": (500 * MIB, 0, b"c"),
        "append": (size + 1, 0, b"more"),
    }
    for name, edit in edits.items():
        splice(local, *edit)
        for words in [("put", local, "/f"), ("get", "/f", copy)]:
            wire.hay(*words)
            print(f"{chunking} {name} {words[0]}: {wire.moved_bytes / size:.3%}")
            assert wire.moved_bytes <= 0.03 * size
        assert filecmp.cmp(local, copy, shallow=False)
