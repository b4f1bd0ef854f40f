"""Uploads and downloads that transfer only the changed chunks."""

import json
import os
from hashlib import md5
from random import Random

import pytest

from haystore import errors
from haystore._manifest import CHUNK_BYTES, Chunk
from haystore._matcher import Match, Matcher
from haystore._plan import PARTS_MAX, plan
from haystore.models import TransferStats

# Chunk lists, anchors and other JSON.
OVERHEAD_BYTES_MAX = 64 << 10
SEEDS = range(20 if os.environ.get("HAY_SOAK") == "1" else 1)


@pytest.fixture(scope="module")
def old():
    return Random(0).randbytes(CHUNK_BYTES + 5000)


@pytest.fixture
def edited(client, old, tmp_path):
    """A local file that differs from the stored "f" in its short last chunk."""
    client.write("f", old)
    (tmp_path / "f").write_bytes(old + b"more")
    return tmp_path / "f"


def edit(random, data, length_max):
    start = random.choice([0, len(data), *random.sample(range(len(data)), 4)])
    length = random.choice([1, random.randrange(length_max)])
    removed, added = random.choice([(length, length), (0, length), (length, 0)])
    return data[:start] + random.randbytes(added) + data[start + removed :]


def measure(proxy, transfer, *paths, **options):
    """Returns the statistics of a transfer, after comparing them with the bytes on the wire."""
    stats = TransferStats()
    proxy.inject(None)
    transfer(*paths, stats=stats, **options)
    assert 0 <= sum(proxy.sizes) - stats.sent_bytes < OVERHEAD_BYTES_MAX
    return stats


def test_random_edits_cost_only_nearby_chunks():
    def check(seed):
        random = Random(seed)
        pieces = [random.randbytes(random.randrange(2000, 4000)) for _ in range(40)]
        stored = b"".join(pieces)
        local = edit(random, edit(random, stored, 2000), 2000)
        matcher = Matcher(
            [Chunk.of(piece) for piece in pieces],
            len(local),
            lambda start, length: local[start : start + length],
            lambda starts: [stored[start : start + 1024] for start in starts],
        )
        matcher.find()
        matches = matcher.matches
        assert all(local.startswith(pieces[number], match.offset) for number, match in matches.items()), seed
        assert len(matches) >= len(pieces) - 5, seed

    for seed in range(100):
        check(seed)


def test_scattered_edits_fit_one_request():
    base = [Chunk(b"", CHUNK_BYTES)] * 2000
    stride = 2 * CHUNK_BYTES + 1
    extents = plan(base, {n: Match(n * stride, 0) for n in range(2000)}, 2000 * stride)
    assert len(extents) <= PARTS_MAX
    assert [extent.start for extent in extents] + [2000 * stride] == [0] + [extent.end for extent in extents]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "policy", [("chunking", "fixed"), ("chunking", "content"), ("encryption", "tenant")], ids="-".join
)
def test_random_edits_arrive_in_both_directions(admin, client, proxy, tmp_path, policy, seed):
    setting, value = policy
    client.mkdir("d")
    admin.request("PUT", setting, {"path": f"/tenant:{client.name}/d/", setting: value})
    random = Random(f"{value} {seed}")
    data = random.randbytes(3 * CHUNK_BYTES + (2 << 20))
    client.write("d/f", data)
    (tmp_path / "copy").write_bytes(data)
    for _ in range(2):
        data = edit(random, data, 1 << 20)
        (tmp_path / "f").write_bytes(data)
        up = measure(proxy, proxy.client.upload, tmp_path / "f", "d/f")
        down = measure(proxy, proxy.client.download, "d/f", tmp_path / "copy")
        assert client.read("d/f") == (tmp_path / "copy").read_bytes() == data
        for stats in (up, down):
            assert len(data) - stats.sent_bytes == stats.reused_bytes > CHUNK_BYTES // 2
    assert client.request("GET", "uploads")["uploads"] == []


def test_base_force_and_identical_files(client, proxy, edited, tmp_path):
    size = edited.stat().st_size
    upload = proxy.client.upload
    assert measure(proxy, upload, edited, "g", base="f", overwrite=False).sent_bytes == 5004
    assert measure(proxy, upload, edited, "g", metadata={"a": "1"}) == TransferStats(0, size)
    assert client.stat("g")["metadata"] == {"a": "1"}
    assert measure(proxy, upload, edited, "f", force=True) == TransferStats(size, 0)
    assert client.stat("f")["etag"] == client.stat("g")["etag"]
    assert measure(proxy, proxy.client.download, "g", tmp_path / "g", base=edited) == TransferStats(0, size)
    proxy.fs.get("g", str(tmp_path / "g"))
    assert sum(proxy.sizes) < OVERHEAD_BYTES_MAX
    client.write("empty", b"")
    client.download("empty", edited)
    assert edited.read_bytes() == b""


def test_snapshot_as_base(client, proxy, edited, old):
    client.write("d/f", old)
    address = client.create_snapshot("before", "d")["address"]
    client.write("d/f", b"later")
    assert measure(proxy, proxy.client.upload, edited, "g", base=address + "f").sent_bytes == 5004
    assert client.read("g") == edited.read_bytes()


def test_delta_states_the_md5_of_the_whole_file(proxy, edited):
    assert measure(proxy, proxy.client.upload, edited, "f").sent_bytes == 5004
    assert json.loads(proxy.posted["/api/nfs/delta"])["md5"] == md5(edited.read_bytes()).hexdigest()


def test_import_is_no_base(client, new_tenant, edited):
    other = new_tenant()
    other.import_shared(client.create_share("f"), "imported")
    stats = TransferStats()
    other.upload(edited, "own", base="imported", stats=stats)
    assert stats == TransferStats(edited.stat().st_size, 0)


@pytest.mark.parametrize("fault", ["unknown route", "replaced base"])
def test_refused_delta_sends_the_whole_file(client, proxy, edited, fault):
    proxy.inject(fault if fault == "unknown route" else lambda: client.write("f", b"other"), "nfs/delta")
    sizes = []
    proxy.client.upload(edited, "f", progress=sizes.append)
    assert (proxy.count("nfs/delta"), proxy.count("complete"), sum(sizes)) == (1, 1, edited.stat().st_size)
    assert client.read("f") == edited.read_bytes()
    assert client.request("GET", "uploads")["uploads"] == []


def test_preconditions_hold_until_the_file_is_published(client, proxy, edited):
    proxy.inject(lambda: client.append("g", b"x"), "nfs/delta")
    with pytest.raises(FileExistsError):
        proxy.client.upload(edited, "g", base="f", overwrite=False)
    with pytest.raises(errors.PreconditionFailed):
        proxy.client.upload(edited, "g", base="f", if_match=client.stat("g")["etag"])
    assert client.read("g") == b"xx"
    assert sum(proxy.sizes) < OVERHEAD_BYTES_MAX


def test_interrupted_delta_resumes_and_takes_effect_once(client, proxy, edited, old):
    # The upload has the appended full chunk before the inserted bytes.
    edited.write_bytes(b"new" + old + old[::-1])
    etag = client.stat("f")["etag"]
    proxy.inject("refuse", "chunk/1")
    with pytest.raises(errors.ApiError, match="502"):
        proxy.client.upload(edited, "f", if_match=etag)
    proxy.inject("lose response", "nfs/delta", times=1)
    proxy.client.upload(edited, "f", if_match=etag)
    assert sum(proxy.sizes) < OVERHEAD_BYTES_MAX
    assert client.read("f") == edited.read_bytes()


@pytest.mark.parametrize("size", [10, CHUNK_BYTES])
def test_local_file_that_shrinks_during_the_search(client, proxy, edited, old, size):
    # The first chunk has matched when the anchor of the second is fetched.
    proxy.inject(lambda: edited.write_bytes(bytes(size)), "bytes=")
    edited.write_bytes(old[:-1])
    with pytest.raises(errors.FileChanged):
        proxy.client.upload(edited, "f")
    assert client.request("GET", "uploads")["uploads"] == []
    edited.write_bytes(old[:-1])
    proxy.client.download("f", edited)
    assert edited.read_bytes() == old
