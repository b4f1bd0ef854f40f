"""A mirror sends only the changed blocks of a chunk, compresses on a slow link, and copies a changing file."""

import pytest

from harness import MIB
from test_block_uploads import SLOW, TEXT
from test_delta import DATA, holds, overwrite
from test_mirror_contents import READS, assert_no_uploads, put_in_pieces

BASE = DATA[: 2 * MIB]
# Every chunk of 256 KiB changes, because the data shifts.
EDITED = overwrite(b"inserted" + BASE, MIB)


def edit(sites):
    put_in_pieces(sites.source, "data/f", BASE)
    sites.sync()
    put_in_pieces(sites.source, "data/f", EDITED)


def test_scattered_edits_move_their_blocks_on_both_links(sites):
    sites.source.file("PUT", "data/f", data=DATA)
    sites.sync()
    edited = b"edit".join(DATA[offset : offset + 2 * MIB] for offset in range(0, len(DATA), 2 * MIB))
    sites.source.file("PUT", "data/f", data=edited)
    wires = [sites.wire(side) for side in ("source", "target")]
    report = sites.sync()
    assert report["sent_bytes"] + report["reused_bytes"] == len(edited)
    for wire in wires:
        assert wire.moved_bytes < 0.03 * len(edited), wire.exchanges
    assert holds(sites.target, "copy/f", edited)
    sites.assert_equal()
    assert_no_uploads(sites)


@pytest.mark.parametrize(
    ("side", "missing"),
    [
        ("source", "GET blocks"),
        ("source", "POST ranges"),
        ("target", "GET blocks"),
        ("target", "PUT .*/recipe"),
    ],
)
def test_chunks_go_whole_without_a_route(sites, side, missing):
    edit(sites)
    wire = sites.wire(side)
    wire.before[missing] = lambda: 404
    assert sites.sync()["sent_bytes"] == len(EDITED)
    assert 404 in wire.statuses(missing)
    assert holds(sites.target, "copy/f", EDITED)


def test_a_base_that_changes_under_its_recipes_is_replaced_by_data(sites):
    edit(sites)
    wire = sites.wire("target")
    wire.before["PUT .*/recipe"] = lambda: (
        wire.before.clear() or sites.target.file("PUT", "copy/f", data=b"x")
    )
    sites.sync()
    assert holds(sites.target, "copy/f", EDITED)


def test_both_links_are_compressed_if_they_are_slow(sites):
    text = TEXT[: 2 * MIB]
    sites.source.file("PUT", "data/f", data=text)
    wires = [sites.wire(side) for side in ("source", "target")]
    assert sites.sync(*SLOW)["sent_bytes"] < len(text) / 4
    assert all(wire.moved_bytes < len(text) / 4 for wire in wires)
    assert holds(sites.target, "copy/f", text)


def rewrite_before_each_read(sites):
    """Returns the source's proxy, and the versions that the file has had."""
    versions = []

    def rewrite():
        versions.append(DATA[len(versions) :][: MIB + 1])
        sites.source.file("PUT", "data/f", data=versions[-1])

    rewrite()
    wire = sites.wire("source")
    wire.before[READS] = rewrite
    return wire, versions


def test_a_file_that_keeps_changing_arrives_through_a_handle(sites):
    wire, versions = rewrite_before_each_read(sites)
    sites.sync()
    assert sites.target.file("GET", "copy/f").content in versions[1:-1]
    # One request opens the handle, and one closes it.
    assert wire.statuses("POST handles") == [200, 200]
    assert_no_uploads(sites)


def test_a_refused_handle_is_explained(sites):
    wire, _ = rewrite_before_each_read(sites)
    refusal = b'{"error":{"code":"quota_exceeded","message":"over the quota"}}'
    wire.before["POST handles"] = lambda: (507, refusal)
    [failure] = sites.sync(code=1)["failures"]
    assert failure["code"] == "changed"
    assert "over the quota" in failure["message"]
    assert sites.copied() == {}
