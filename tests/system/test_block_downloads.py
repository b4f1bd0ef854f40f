"""Downloads fetch only the blocks that the local file lacks, and are compressed on a slow link."""

import random
import signal
import time

import pytest

from harness import MIB, Tenant
from test_access import link
from test_ciphertext import ASKED, KEY
from test_delta import CHUNK, has_copy, overwrite
from test_delta_faults import import_from
from test_open_files import make_encrypted

OLD = random.Random(1).randbytes(CHUNK + MIB)
# Every chunk changes, and an insertion shifts most of the file.
NEW = overwrite(overwrite(OLD[:5000] + b"inserted" + OLD[5000:], 3 * MIB), CHUNK + 99_999)
TEXT = b"".join(b"%09d\tleave the parcel at the door\n" % row for row in range(80_000))


def assert_moved(wire, summary, share):
    """The summary leaves out headers and lists, which have about 0.25 % of the file."""
    overhead_bytes = summary["bytes"] / 200 + (16 << 10)
    assert summary["sent_bytes"] <= wire.moved_bytes <= summary["sent_bytes"] + overhead_bytes, wire.exchanges
    assert wire.moved_bytes <= share * summary["bytes"], wire.exchanges


@pytest.mark.parametrize("storage", ["plain", "encrypted", "content-defined"])
def test_only_changed_blocks_are_fetched(tenant, wire, tmp_path, storage):
    tenant.file("PUT", "d/")
    if storage == "encrypted":
        make_encrypted(tenant, "d")
    if storage == "content-defined":
        tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/d", "chunking": "content"})
    tenant.file("PUT", "d/f", data=NEW)
    (tmp_path / "copy").write_bytes(OLD)
    summary = wire.hay("get", "/d/f", "copy")
    assert has_copy(tmp_path / "copy", NEW)
    assert_moved(wire, summary, 0.05)
    assert summary["sent_bytes"] + summary["reused_bytes"] == len(NEW)


def test_file_of_one_chunk_uses_its_base(tenant, wire, tmp_path):
    tenant.file("PUT", "d/f", data=NEW[:MIB])
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "s"})
    (tmp_path / "d").mkdir()
    for command in ["get -r /d d", "sync hay:/d d", "get --snapshot s /d/f d/f --base missing"]:
        (tmp_path / "d/f").write_bytes(OLD[: MIB - 8])
        assert_moved(wire, wire.hay(*command.split()), 0.1)
        assert has_copy(tmp_path / "d/f", NEW[:MIB])
    assert wire.hay("get", "/d/f", "other", "--base", "d/f")["sent_bytes"] == 0
    assert has_copy(tmp_path / "other", NEW[:MIB])


def test_shared_and_customer_encrypted_files(server, tenant, s3, bucket, wire, tmp_path):
    owner = Tenant(server)
    owner.file("PUT", "d/f", data=NEW[: 2 * MIB])
    import_from(owner, "d/", tenant)
    # A revocable import has no block lists.
    for directory, share in [(link(owner, "/d/", tenant), 0.05), ("d", 1.01)]:
        (tmp_path / "copy").write_bytes(OLD[: 2 * MIB])
        assert_moved(wire, wire.hay("get", f"/{directory}/f", "copy", "--bandwidth", "64MiB"), share)
        assert has_copy(tmp_path / "copy", NEW[: 2 * MIB])
    s3.put_object(Bucket=bucket, Key="f", Body=TEXT, **KEY)
    wire.hay("get", "--ciphertext", f"/{bucket}/f", "copy", "--bandwidth", "64MiB")
    assert has_copy(tmp_path / "copy", tenant.file("GET", f"{bucket}/f", params=ASKED).content)


def test_each_request_falls_back_by_itself(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=NEW)
    for route in ["GET blocks/.*offset=8388608", "POST ranges"]:
        # The download of the whole chunk reports a file that is really missing.
        wire.before = {route: lambda: 404}
        (tmp_path / "copy").write_bytes(OLD)
        summary = wire.hay("get", "/f", "copy", "--bandwidth", "64MiB")
        assert has_copy(tmp_path / "copy", NEW)
        assert wire.statuses(route)
        assert_moved(wire, summary, 0.15 if "blocks" in route else 1.01)


def test_base_that_changes_after_the_comparison_costs_the_chunk(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=NEW[:MIB])
    (tmp_path / "base").write_bytes(OLD[:MIB])

    def change_base():
        (tmp_path / "base").write_bytes(overwrite(OLD[:MIB], MIB // 2))

    wire.before = {"POST ranges": change_base}
    summary = wire.hay("get", "/f", "copy", "--base", "base")
    assert has_copy(tmp_path / "copy", NEW[:MIB])
    assert (summary["sent_bytes"], summary["reused_bytes"]) == (MIB, 0)


def test_file_that_keeps_changing_is_fetched_in_one_request(tenant, wire, tmp_path):
    versions = [NEW[:MIB]]

    def append():
        versions.append(versions[-1] + b"line")
        tenant.file("PUT", "f", data=versions[-1])

    append()
    (tmp_path / "copy").write_bytes(OLD[:MIB])
    wire.before = {"GET blocks": append}
    wire.hay("get", "/f", "copy")
    assert has_copy(tmp_path / "copy", versions[-1])
    assert [path.name for path in tmp_path.iterdir()] == ["copy"]


def test_resumed_download_asks_only_for_its_missing_chunks(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=NEW)
    (tmp_path / "copy").write_bytes(OLD)
    # The first read of ranges is for the first chunk.
    wire.before = {"POST ranges": lambda: wire.kill_client() if wire.statuses("POST ranges") else None}
    wire.run("get", "/f", "copy", code=-signal.SIGKILL)
    assert has_copy(tmp_path / "copy", OLD)
    wire.before = {}
    assert_moved(wire, wire.hay("get", "/f", "copy"), 0.02)
    assert has_copy(tmp_path / "copy", NEW)
    assert wire.statuses("GET blocks") == [200]


def test_first_download_is_compressed_only_if_the_link_may_be_slow(tenant, wire, tmp_path):
    tenant.file("PUT", "f", data=TEXT)
    assert wire.hay("get", "/f", "plain")["sent_bytes"] == len(TEXT)
    assert wire.statuses("POST ranges") == []
    summary = wire.hay("get", "/f", "compressed", "--bandwidth", "256KiB")
    assert has_copy(tmp_path / "compressed", TEXT)
    assert_moved(wire, summary, 0.2)
    assert summary["reused_bytes"] == 0


def test_tunnel_on_loopback_is_found_by_its_first_read(tenant, wire, tmp_path):
    text = TEXT * 3
    tenant.file("PUT", "f", data=text)
    wire.before = {"GET files/": lambda: time.sleep(0.3), "POST ranges": lambda: time.sleep(0.1)}
    assert_moved(wire, wire.hay("get", "/f", "copy"), 0.5)
    assert has_copy(tmp_path / "copy", text)
