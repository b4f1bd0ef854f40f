"""`hay tier show` and `promote` for a directory, counted in requests to the bucket (docs/operations/tiers.md)."""

import json
import os
import tomllib

import pytest
import requests

from bucket_mock import Bucket
from test_lifecycle import wait_for
from test_outside_buckets import Store

# The cache has about 25 MiB. Reads promote nothing, and neither a gateway's cache nor a scrub hides or adds a request.
FLAGS = "--hot-max-size 512MiB --promoted-percent 5 --promote-reads 0 --default-weight 0 --scrub-every 0"
MIB = 1 << 20
# More files than one listing holds, and one in the other size class.
REPORTS = {f"{n % 3}/{n}": 20_000 for n in range(120)} | {"large": 2 * MIB}
VIDEOS = {str(n): 2 * MIB for n in range(7)}


@pytest.fixture
def store(tmp_path):
    store = Store(tmp_path / "store")
    yield store
    log = store.log()
    store.group.remove()
    assert "panicked" not in log


def report(store, command, error=None):
    return json.loads(store.online(f"{command} --json", error).stdout)


def upload(store, name, sizes):
    files = {path: os.urandom(size) for path, size in sizes.items()}
    for path, data in files.items():
        local = store.directory / name / path
        local.parent.mkdir(parents=True, exist_ok=True)
        local.write_bytes(data)
    store.online(f"sync {name} hay:/{name}")
    return files


def data_reads(bucket):
    return [request for request in list(bucket.requests) if "Range" in request.headers]


def test_promoted_directory_is_read_without_the_bucket(store):
    with Bucket() as bucket:
        store.use(bucket.url, cold="s3://b/cold")
        store.start(FLAGS)
        files, size = upload(store, "reports", REPORTS), sum(REPORTS.values())
        upload(store, "videos", VIDEOS)
        assert report(store, "tier promote /reports --for 1h")["already_hot_bytes"] == size
        volumes = report(store, "tier show /")["volumes"]
        for volume in volumes:
            store.online(f"volume move {volume} --to cold --wait")

        def cold_volumes():
            return [volume["id"] for volume in report(store, "volume list --tier cold")["volumes"]]

        assert cold_volumes() == volumes
        assert not {volume["id"] for volume in report(store, "volume list --tier hot")["volumes"]} & set(
            volumes
        )
        # A volume counts once its first audit, which reads from the bucket, is over.
        total = size + sum(VIDEOS.values())
        wait_for(lambda: report(store, "tier status")["saved"]["hot_bytes"] >= total, True)
        shown = report(store, "tier show /reports")
        assert (shown["files"], shown["tier"]) == (len(files), "cold")
        assert shown["bytes"] == {"hot": 0, "warm": 0, "cold": size}

        def reads_of(action):
            before = len(data_reads(bucket))
            action()
            return len(data_reads(bucket)) - before

        def promote():
            assert report(store, "tier promote /reports --for 7d")["promoted_bytes"] == size

        def download(target):
            store.online(f"sync hay:/reports {target}")
            assert {path: (store.directory / target / path).read_bytes() for path in files} == files

        # A volume's one object is at most three runs long.
        assert 0 < reads_of(promote) <= 3 * len(volumes)
        assert reads_of(promote) == 0
        assert reads_of(lambda: download("first")) == 0

        videos = report(store, "tier promote /videos --for 7d", "no_space_bytes")
        assert videos["promoted_bytes"] + videos["no_space_bytes"] == sum(VIDEOS.values())
        assert 0 < videos["promoted_bytes"] <= 512 * MIB * 0.05 / 2 - size

        store.stop()
        store.start(FLAGS)
        assert report(store, "tier show /reports/")["bytes"] == {"hot": size, "warm": 0, "cold": 0}
        # At its start, the server reads one content of each volume.
        assert reads_of(lambda: download("second")) <= len(volumes)
        assert cold_volumes() == volumes
        store.online("tier promote /reports --for 32d", "31d")
        store.online("tier promote /missing --for 1h", "/missing")


def move_all(store, tier):
    for volume in report(store, "tier show /")["volumes"]:
        store.online(f"volume move {volume} --to {tier} --wait")


def test_chunks_of_a_large_file_are_pinned_in_pages_and_erased_with_it(store):
    def get(after):
        token = tomllib.loads((store.directory / "data/credentials.toml").read_text())["token"]
        url, query = f"http://{store.address}/api/nfs/tiers/directory", {"path": "/film", "after": after}
        return requests.get(url, query, headers={"Authorization": f"Bearer {token}"}, timeout=60).json()

    def cached(data):
        segments = [path.read_bytes() for path in store.directory.glob("data/**/promoted/*")]
        samples = [data[offset : offset + 64] for offset in range(0, len(data), 8 * MIB)]
        return [any(sample in segment for segment in segments) for sample in samples]

    with Bucket() as bucket:
        store.use(bucket.url, cold="s3://b/cold")
        store.start(f"{FLAGS.replace('percent 5', 'percent 25')} --gc-grace 0s")
        files = upload(store, "film", {"a": 17 * MIB, "b": MIB})
        move_all(store, "cold")
        promoted = report(store, "tier promote /film --for 1d")
        assert (promoted["files"], promoted["promoted_bytes"]) == (2, 18 * MIB)
        for after, count, size in (f"{8 * MIB}:a", 2, 10 * MIB), (":a", 1, MIB):
            page = get(after)
            assert (page["files"], page["bytes"]["hot"], page["next"]) == (count, size, None)
        assert cached(files["a"]) == [True] * 3
        store.online("rm /film/a")
        wait_for(lambda: cached(files["a"]), [False] * 3)
        assert cached(files["b"]) == [True]


def test_chunks_that_never_fit_leave_the_space_to_others(store):
    store.start(f"{FLAGS} --warm-dir warm")
    upload(store, "film", {"a": 16 * MIB, "b": 2 * MIB})
    move_all(store, "warm")
    promoted = report(store, "tier promote /film --for 1d", "no_space_bytes")
    assert (promoted["promoted_bytes"], promoted["no_space_bytes"]) == (2 * MIB, 16 * MIB)
