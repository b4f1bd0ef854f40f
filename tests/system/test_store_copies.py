"""Copies of a store leave its buckets alone, and the store itself keeps them (docs/operations/tiers.md)."""

import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from bucket_mock import Bucket
from machines.cluster import temporary_cluster
from machines.layout import Form
from observed import eventually
from servers import hay_binary
from test_outside_buckets import Store, s3_key

TAKE_OVER = "hay cluster take-over-bucket"
OUTAGE = (503, "ServiceUnavailable")
# With this, only a start, a stop and `hay offsite wait` publish a point.
RARE_POINTS = "--offsite-every 1h"


@pytest.fixture
def mock():
    with Bucket() as mock:
        yield mock


@pytest.fixture
def pair(tmp_path, mock):
    """Two stores that have not been started. Only their access keys differ."""
    original, copy = Store(tmp_path / "original"), Store(tmp_path / "copy")
    try:
        for store in original, copy:
            store.use(mock.url, offsite="s3://b/offsite")
            store.variables["AWS_ACCESS_KEY_ID"] = store.directory.name
        yield original, copy
        assert "panicked" not in original.log() + copy.log()
    finally:
        original.group.remove()
        copy.group.remove()


@pytest.fixture
def stores(pair, mock):
    """A running store with a cold file, and one that is yet to be copied from it."""
    for store in pair:
        store.use(mock.url, cold="s3://b/cold")
    original, _ = pair
    original.start(RARE_POINTS)
    original.put("cold")
    original.freeze("cold")
    original.online("offsite wait")
    return pair


def copy_directory(source, target):
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


def copy_data(original, copy):
    copy_directory(original.directory / "data", copy.directory / "data")
    copy.files = dict(original.files)


def snapshot(original, copy):
    process = original.group.processes[-1].child
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    copy_data(original, copy)
    process.send_signal(signal.SIGCONT)


def writes_of_copy(mock):
    writes = [request for request in mock.requests if request.method != "GET"]
    return [request.key for request in writes if s3_key(request.headers["Authorization"]) == "copy"]


def cold_objects(mock):
    return [key for key in list(mock.objects) if key.startswith("cold/") and key.split("/")[2].isdigit()]


def status(store):
    """The text of the status, whatever the health. An outage makes it critical for a while."""
    command = [hay_binary(), "cluster", "status", "--json", "--server", f"http://{store.address}"]
    command += ["--credentials", store.directory / "data/credentials.toml"]
    return subprocess.run(command, capture_output=True, text=True, check=False, env={}).stdout


def is_shown_as_copy(store):
    return TAKE_OVER in status(store)


def thaw(store):
    """Moves the cold file's volume to the hot tier, after which a store deletes its objects."""
    store.online(f"volume move {store.volume_of('cold')} --to hot")
    eventually(lambda: json.loads(store.online("tier show /cold --json").stdout)["tier"] == "hot")


def assert_leaves_objects(copy):
    eventually(lambda: is_shown_as_copy(copy) and "the cold tier fails" not in status(copy))
    thaw(copy)
    eventually(lambda: "leaves the objects to the original" in copy.online("job list --json").stdout)
    copy.assert_files()


def assert_owns_buckets(store, mock):
    store.assert_files()
    store.online("offsite wait")
    thaw(store)
    eventually(lambda: not cold_objects(mock))
    assert not is_shown_as_copy(store)


def test_copy_of_a_stopped_server_changes_no_bucket_even_after_an_outage_at_both_starts(stores, mock):
    original, copy = stores
    original.stop()
    data = original.directory / "data"
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    identity = f"{boot_id}-{data.stat().st_dev}-{data.stat().st_ino}"
    assert (data / "filer/offsite-original").read_text() == f"haystore off-site original 1\n{identity}\n"
    copy_data(original, copy)
    mock.quirk = lambda _: OUTAGE
    original.start(RARE_POINTS)
    copy.start(RARE_POINTS)
    # The copy is the first to reach the buckets again.
    mock.quirk = lambda request: s3_key(request.headers["Authorization"]) == "original" and OUTAGE
    eventually(lambda: "was moved or copied" in status(copy) and "no other store uses" in copy.log())
    mock.quirk = lambda _: None
    assert_leaves_objects(copy)
    eventually(lambda: "is an old copy of the store" in status(copy))
    assert TAKE_OVER in copy.log()

    # A crash costs the original nothing.
    original.group.kill(["server"])
    original.start(RARE_POINTS)
    assert_owns_buckets(original, mock)
    assert "no other store uses" not in original.log()
    assert writes_of_copy(mock) == []


def test_snapshot_of_a_running_server_stays_a_copy_after_the_original_has_stopped(stores, mock):
    original, copy = stores
    snapshot(original, copy)
    copy.start("--offsite-every 100ms")
    eventually(lambda: "was moved or copied" in status(copy))
    original.stop()
    eventually(lambda: is_shown_as_copy(copy))
    copy.stop()
    for key in [key for key in mock.objects if "/claims/" in key]:
        del mock.objects[key]
    copy.start("--offsite-every 100ms")
    assert_leaves_objects(copy)
    eventually(lambda: "is an old copy of the store" in status(copy))
    assert writes_of_copy(mock) == []


def test_copy_of_a_store_from_before_claims_leaves_the_claim_to_the_original(stores, mock):
    original, copy = stores
    original.stop()
    (original.directory / "data/cold/claim").unlink()
    for key in [key for key in mock.objects if "/claims/" in key]:
        del mock.objects[key]
    copy_data(original, copy)
    # Like `cp -r`, which keeps no modification times.
    for file in (copy.directory / "data/cold").iterdir():
        file.touch()
    copy.start(RARE_POINTS)
    assert_leaves_objects(copy)
    original.start(RARE_POINTS)
    assert_owns_buckets(original, mock)
    assert writes_of_copy(mock) == []


def test_copy_of_a_restored_store_that_still_fetches_keeps_its_hold(pair, mock):
    original, copy = pair
    # Old holds have expired.
    mock.modified = time.strftime("%FT%TZ", time.gmtime())
    original.start("--offsite-every 200ms", data="first")
    original.put("file")
    original.online("offsite wait")
    original.stop()
    original.hay("offsite restore --cluster-key first/cluster.key --dir data --take-over")

    def refuse_fetch(request):
        is_fetch = request.method == "GET" and "/data/" in request.key
        return is_fetch and s3_key(request.headers["Authorization"]) == "original" and (403, "AccessDenied")

    mock.quirk = refuse_fetch
    original.start("--offsite-every 200ms")
    eventually(lambda: json.loads(status(original))["offsite"]["point_ms"])
    snapshot(original, copy)
    copy.start("--offsite-every 200ms")
    eventually(lambda: json.loads(status(copy))["offsite"]["unfetched"] == 0)
    eventually(lambda: "is an old copy of the store" in status(copy))
    copy.stop()
    assert writes_of_copy(mock) == []

    mock.quirk = lambda _: None
    eventually(lambda: any(key.endswith(".released") for key in list(mock.objects)))


@pytest.mark.soak
def test_crashed_store_is_moved_and_keeps_its_buckets(stores, mock):
    original, moved = stores
    original.group.kill(["server"])
    copy_data(original, moved)
    moved.start(RARE_POINTS)
    assert_owns_buckets(moved, mock)


@pytest.mark.soak
def test_copy_takes_over_only_from_an_original_that_has_stopped(stores, mock):
    original, copy = stores
    snapshot(original, copy)
    copy.start(RARE_POINTS)
    assert_leaves_objects(copy)
    copy.hay("cluster take-over-bucket --dir data")
    eventually(lambda: copy.log().count("bucket is read-only reason=") == 2)
    # The original publishes no point meanwhile, but shows that it runs.
    parts = sum("/metadata/" in key for key in list(mock.objects))
    eventually(lambda: sum("/metadata/" in key for key in list(mock.objects)) > parts)
    eventually(lambda: sum("/metadata/" in key for key in list(mock.objects)) > parts + 1)
    assert writes_of_copy(mock) == []

    original.stop()
    copy.hay("cluster take-over-bucket --dir .", "has no cold tier")
    copy.hay("cluster take-over-bucket --dir data")
    eventually(lambda: not cold_objects(mock))
    original.start(RARE_POINTS)
    eventually(lambda: is_shown_as_copy(original))


@pytest.mark.soak
@pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
@pytest.mark.parametrize("form", Form)
def test_copy_of_three_machines_changes_no_bucket_although_one_original_is_down(form, tmp_path):
    cold, offsite = tmp_path / "cold", tmp_path / "offsite"
    offsite.mkdir()
    (tmp_path / "file").write_bytes(os.urandom(100_000))
    variables = {"HAY_COLD_URL": f"file://{cold}", "HAY_COLD_SHARED": "true"}
    variables |= {"HAY_OFFSITE_URL": f"file://{offsite}", "HAY_OFFSITE_EVERY": "1s"}

    def tier(cluster):
        return json.loads(cluster.succeed("tier show /file --json"))

    def objects():
        return sorted(cold.glob("*/0*/*"))

    with temporary_cluster("original", form, in_namespaces=True) as original:
        original.environment |= variables
        original.bootstrap()
        original.succeed(f"put {tmp_path}/file /file")
        volume = tier(original)["volumes"][0]
        original.succeed(f"volume move {volume} --to cold --wait")
        original.succeed("offsite wait")
        frozen = objects()
        original.kill(*original.machines)
        for machine in original.machines:
            copy_directory(machine.directory, tmp_path / machine.directory.name)
        *running, absent = original.machines
        for machine in running:
            original.start(machine)
        original.group.wait_for(lambda: original.succeed("offsite wait"))

        with temporary_cluster("copy", form, in_namespaces=True) as copy:
            copy.environment, copy.admin_token = original.environment, original.admin_token
            for machine in copy.machines:
                shutil.rmtree(machine.directory)
                shutil.move(tmp_path / machine.directory.name, machine.directory)
            copy.start_as_peers(copy.machines)
            for machine in copy.machines:
                copy.wait_until_ready(machine)
            eventually(lambda: "is an old copy of the store" in str(copy.full_status()))
            # The move is refused until the volume's servers have reported.
            copy.group.wait_for(lambda: copy.succeed(f"volume move {volume} --to hot"))
            eventually(lambda: "leaves the objects to the original" in copy.succeed("job list --json"))
            assert not any("bucket claimed" in machine.log() for machine in copy.machines)
        assert objects() == frozen

        original.start(absent)
        original.wait_until_healthy()
        original.succeed(f"volume move {volume} --to hot --wait")
        eventually(lambda: not objects())
        assert not any(TAKE_OVER in machine.log() for machine in original.machines)
