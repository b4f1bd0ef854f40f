"""Uploads send only the changed blocks of a chunk, and compress on a slow link."""

import random
import signal
import time

import pytest

from harness import MIB
from observed import eventually
from test_delta import CHUNK, DATA, OVERHEAD_BYTES_MAX, assert_sent, holds, overwrite, put, uploads
from test_open_files import make_encrypted
from test_rechunking import chunks

BASE = DATA[: CHUNK + MIB]
# Both chunks change, and the data between the edits shifts.
EDITED = overwrite(BASE[:1000] + b"inserted" + BASE[1000 : 5 * MIB] + BASE[5 * MIB + 99 :], CHUNK + MIB // 2)
TEXT = b"".join(b"%d\tleave at the door\n" % number for number in range(380_000))[: CHUNK + MIB]
SLOW = ("--bandwidth", "20MiB")


def assert_counted(wire, summary):
    """Beyond the file's data, only headers and block lists move."""
    assert 0 <= wire.moved_bytes - summary["sent_bytes"] <= 2 * OVERHEAD_BYTES_MAX, wire.exchanges


def assert_few_blocks_sent(wire, summary):
    assert_counted(wire, summary)
    assert summary["sent_bytes"] + summary["reused_bytes"] == summary["bytes"]
    assert wire.moved_bytes < 0.03 * summary["bytes"], wire.exchanges


@pytest.mark.parametrize("chunking", ["fixed", "content"])
def test_scattered_edits_send_their_blocks(tenant, wire, chunking):
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/", "chunking": chunking})
    make_encrypted(tenant, "d")
    edited = b"edit".join(BASE[offset : offset + MIB] for offset in range(0, len(BASE), MIB))
    tenant.file("PUT", "d/f", data=BASE)
    summary = put(wire, edited, "/d/f")
    assert_counted(wire, summary)
    assert wire.moved_bytes < 0.05 * len(edited)
    assert holds(tenant, "d/f", edited)
    assert uploads(wire) == []


def test_stored_chunks_are_those_of_a_whole_upload(tenant, bucket, wire):
    tenant.file("PUT", f"{bucket}/f", data=BASE)
    assert_few_blocks_sent(wire, put(wire, EDITED, f"/{bucket}/f"))
    tenant.file("PUT", f"{bucket}/whole", data=EDITED)
    assert chunks(tenant, bucket, "f") == chunks(tenant, bucket, "whole")


def test_one_recipe_joins_changes_on_both_sides_of_a_kept_chunk(tenant, wire):
    edited = overwrite(DATA[6 * MIB :], 2 * MIB + CHUNK + 99)
    tenant.file("PUT", "f", data=DATA)
    assert_few_blocks_sent(wire, put(wire, edited, "/f"))
    assert (wire.statuses("PUT upload/.*/recipe"), wire.statuses("POST delta")) == ([204], [200])
    assert holds(tenant, "f", edited)


@pytest.mark.parametrize("shared_percent", [8, 12])
def test_blocks_count_towards_the_share_that_a_base_must_save(tenant, wire, shared_percent):
    shared_bytes = len(BASE) * shared_percent // 100
    edited = BASE[:shared_bytes] + BASE[: shared_bytes - 1 : -1]
    tenant.file("PUT", "f", data=BASE)
    summary = put(wire, edited, "/f")
    assert_counted(wire, summary)
    assert (summary["reused_bytes"] > 0) == (shared_percent > 10)
    assert holds(tenant, "f", edited)


@pytest.mark.parametrize(
    "request_pattern, status, whole_bytes",
    [
        pytest.param("GET blocks", 404, len(EDITED), id="declined list"),
        pytest.param("PUT upload/.*/recipe/1", 404, len(EDITED) - CHUNK, id="one declined recipe"),
        pytest.param("PUT upload/.*/recipe/1", 400, len(EDITED) - CHUNK, id="mismatch"),
    ],
)
def test_refused_request_costs_only_its_chunks(tenant, wire, request_pattern, status, whole_bytes):
    tenant.file("PUT", "f", data=BASE)
    wire.before[request_pattern] = lambda: status
    summary = put(wire, EDITED, "/f")
    assert_counted(wire, summary)
    assert whole_bytes <= summary["sent_bytes"] < whole_bytes + MIB // 4
    assert holds(tenant, "f", EDITED)


def test_base_is_replaced_after_the_comparison(tenant, wire):
    tenant.file("PUT", "f", data=BASE)
    wire.before["POST upload/init"] = lambda: tenant.file("PUT", "f", data=b"other")
    summary = put(wire, EDITED, "/f")
    assert wire.statuses("PUT upload/.*/recipe") == [412, 412]
    assert (summary["sent_bytes"], summary["reused_bytes"]) == (len(EDITED), 0)
    assert holds(tenant, "f", EDITED)


def test_killed_upload_of_recipes_resumes(tenant, wire, tmp_path):
    def kill_after_first_chunk():
        eventually(lambda: wire.statuses("PUT upload/.*/recipe/0"))
        return wire.kill_client()

    tenant.file("PUT", "f", data=BASE)
    (tmp_path / "local").write_bytes(EDITED)
    wire.before = {"PUT upload/.*/recipe/1": kill_after_first_chunk}
    wire.run("put", "local", "/f", code=-signal.SIGKILL)
    assert holds(tenant, "f", BASE)
    wire.before = {}
    wire.hay("put", "local", "/f")
    assert (wire.statuses("PUT upload/.*/0"), wire.statuses("PUT upload/.*/recipe/1")) == ([], [204])
    assert holds(tenant, "f", EDITED)
    assert uploads(wire) == []


def test_named_base_serves_a_small_file_and_yields_to_the_replaced_one(tenant, wire):
    photo = random.Random(1).randbytes(300_000)
    tenant.file("PUT", "photo", data=photo)
    assert_sent(wire, put(wire, photo, "/renamed", "--base", "/photo"), 0)
    assert holds(tenant, "renamed", photo)
    tenant.file("PUT", "f", data=BASE)
    assert_few_blocks_sent(wire, put(wire, EDITED, "/f", "--base", "/photo"))
    assert holds(tenant, "f", EDITED)


def test_replaced_file_can_be_named_as_the_base(tenant, wire):
    tenant.file("PUT", "f", data=BASE[:300_000])
    edited = overwrite(BASE[:300_000], 1000)
    assert put(wire, edited, "/f", "--base", "/f")["sent_bytes"] < len(edited) / 4
    assert holds(tenant, "f", edited)


def test_few_block_lists_are_requested_at_once(tenant, wire):
    waiting, counts = [], []

    def hold_request():
        waiting.append(None)
        counts.append(len(waiting))
        time.sleep(0.1)
        waiting.pop()

    edited = DATA[: 12 * MIB]
    names = [f"/part{number}" for number in range(12)]
    for number, name in enumerate(names):
        tenant.file("PUT", name[1:], data=DATA[number * MIB : (number + 1) * MIB])
        # Every other chunk changes, so each needs a list of its own.
        edited = overwrite(edited, number * MIB + 1000) if number % 2 else edited
    wire.hay("concat", "/f", *names)
    wire.before["GET blocks"] = hold_request
    put(wire, edited, "/f")
    assert len(counts) == 6
    assert max(counts) <= 4
    assert holds(tenant, "f", edited)


def test_first_upload_is_compressed_on_a_slow_link(tenant, wire, tmp_path):
    (tmp_path / "d").mkdir()
    (tmp_path / "d/f").write_bytes(TEXT)
    for line, path in [("put d/f /f", "f"), ("put -r d /put", "put/f"), ("sync d hay:/sync", "sync/f")]:
        summary = wire.hay(*line.split(), *SLOW)
        assert_counted(wire, summary)
        assert (summary["bytes"], summary["reused_bytes"]) == (len(TEXT), 0)
        assert wire.moved_bytes < len(TEXT) / 4
        assert holds(tenant, path, TEXT)


def test_one_plain_request_is_kept_where_compression_cannot_gain(wire):
    for data, words in [(TEXT, ["/loopback"]), (BASE[: 4 * MIB], ["/random", *SLOW])]:
        assert_sent(wire, put(wire, data, *words), len(data))
        assert wire.statuses("PUT|POST") == [201]


@pytest.mark.parametrize(
    "request_pattern, status", [("PUT upload/.*/recipe", 404), ("POST upload/init", 403)]
)
def test_refused_compression_sends_plain_bytes(tenant, wire, request_pattern, status):
    wire.before[request_pattern] = lambda: status
    assert put(wire, TEXT[: 4 * MIB], "/f", *SLOW)["sent_bytes"] == 4 * MIB
    assert wire.statuses(request_pattern) == [status]
    assert holds(tenant, "f", TEXT[: 4 * MIB])
