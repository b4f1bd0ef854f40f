"""With default settings, a single server survives the loss of any one of its disks (docs/operations/disks.md)."""

import json
import os
import shutil
import subprocess
from contextlib import suppress

import pytest

from mounts import needs_root
from test_lifecycle import wait_for
from test_outside_buckets import store

__all__ = ["store"]

TWO_DISKS = "--hot-dir d1 --hot-dir d2"


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


def report(store, command):
    return json.loads(store.online(f"{command} --json").stdout)


def put(store, name):
    """Stores a file that is small enough to be staged, and a larger one."""
    store.files[f"{name}-small"] = os.urandom(100).hex()
    (store.directory / "small").write_text(store.files[f"{name}-small"])
    store.online(f"put small /{name}-small")
    store.put(name)


def holders(store, name):
    """The disks that have the bytes of a file."""
    start = store.files[name][:100].encode()
    disks = set()
    for volume in store.directory.glob("d?/volume/*.vol"):
        # The server deletes empty volumes at any time.
        with suppress(FileNotFoundError):
            if start in volume.read_bytes():
                disks.add(volume.parts[-3])
    return disks


@pytest.mark.parametrize(
    ("first", "later", "replicas"),
    [
        (TWO_DISKS, TWO_DISKS, 2),
        ("--hot-dir d1", TWO_DISKS, 1),
        (f"{TWO_DISKS} --replicas 1", TWO_DISKS, 1),
        slow(f"{TWO_DISKS} --warm-dir d3", f"{TWO_DISKS} --warm-dir d3 --warm-dir d4", 1),
    ],
)
def test_replica_count_is_chosen_once(store, first, later, replicas):
    for name, flags in [("first", first), ("later", later)]:
        store.start(flags)
        store.put(name)
        assert store.status()["replicas"] == replicas
        store.stop()


@pytest.mark.parametrize(
    ("tier", "flags"), [("cold", "--cold-url file://./bucket"), slow("warm", "--warm-dir d3")]
)
def test_added_tier_takes_one_replica_and_the_hot_tier_keeps_two(store, tier, flags):
    disks = f"{TWO_DISKS} --compress off"
    store.start(disks)
    store.put("file")
    store.stop()
    store.start(f"{disks} {flags} --warm-after 1s --cold-after 1s --check-every 1s")
    wait_for(lambda: holders(store, "file") - {"d3"}, set())
    assert report(store, "tier show /file")["tier"] == tier
    assert ("tier has fewer directories" in store.log()) == (tier == "warm")
    store.assert_files()
    store.stop()

    store.start(f"{disks} {flags}")
    store.online(f"volume move {store.volume_of('file')} --to hot --wait")
    store.put("new")
    for name in store.files:
        wait_for(lambda name=name: holders(store, name), {"d1", "d2"})
    store.assert_files()


def test_cold_volumes_do_not_keep_the_count_from_rising(store):
    store.start(f"{TWO_DISKS} --cold-url file://./bucket --compress off")
    store.put("cold")
    store.freeze("cold")
    store.put("hot")
    store.online("volume set-replicas 2 --all --wait")
    assert holders(store, "hot") == {"d1", "d2"}
    store.online("wait --healthy")
    store.assert_files()


@pytest.mark.parametrize(
    ("lost", "left", "restarts"), [("d1", "d2", False), slow("d1", "d2", True), slow("d2", "d1", True)]
)
def test_last_disk_serves_all_files_and_takes_writes(store, lost, left, restarts):
    flags = f"{TWO_DISKS} --compress off"
    store.start(flags)
    put(store, "before")
    assert holders(store, "before-small") == {lost, left}, "a file was only staged"

    (store.directory / lost).rename(store.directory / "dead")
    wait_for(lambda: "disk failed" in store.log(), True)
    put(store, "during")
    store.assert_files()
    if restarts:
        store.stop()
        store.start(flags)
        put(store, "restarted")

    (store.directory / lost / "volume").mkdir(parents=True)
    for name in store.files:
        wait_for(lambda name=name: holders(store, name), {lost, left})
    store.assert_files()


@pytest.mark.soak
def test_last_disk_takes_writes_once_the_other_is_off_the_list(store):
    store.start(TWO_DISKS)
    put(store, "before")
    (store.directory / "d2").rename(store.directory / "dead")
    wait_for(lambda: "failure" in (store.directory / "data/disks.toml").read_text(), True)
    store.stop()
    store.start("--hot-dir d1")
    put(store, "after")
    store.assert_files()
    assert store.status()["backups"]["every_s"] == 3600


@needs_root
def test_last_disk_takes_writes_beside_a_read_only_one(store):
    store.start(TWO_DISKS)
    put(store, "before")
    store.stop()
    disk = store.directory / "d2"
    subprocess.run(["mount", "--bind", "-o", "ro", disk, disk], check=True)
    try:
        store.start(TWO_DISKS)
        put(store, "after")
        store.assert_files()
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.mark.parametrize(
    ("disks", "has_key"),
    [slow(TWO_DISKS, False), ("--hot-dir data --hot-dir d2", False), slow(TWO_DISKS, True)],
)
def test_files_outlive_the_disk_of_dir(store, disks, has_key):
    store.hay("encryption new-master-key master.key")
    flags = f"{disks} --master-key-file master.key"
    store.start(f"{flags} --backup-every 0")
    put(store, "plain")
    store.online("encryption set / tenant")
    put(store, "encrypted")
    store.stop()
    store.start(flags)
    wait_for(lambda: "scheduled backup stored" in store.log(), True)
    store.group.kill(["server"])
    data = store.directory / "data"
    key = (data / "cluster.key").read_text()
    shutil.rmtree(data)
    store.hay(f"server --dir data --http 127.0.0.1:0 {flags}", "Mount the disk of --dir")
    if has_key:
        data.mkdir()
        (data / "cluster.key").touch(0o600)
        (data / "cluster.key").write_text(key)

    store.start(f"{flags} --begin-empty")
    wait_for(lambda: report(store, "cluster adopt-volumes --dry-run")["servers"], 2)
    store.online("cluster adopt-volumes --yes")
    store.online("wait --healthy")
    assert report(store, "filer backup --list")["backups"] == [], "it would hide the real backup"
    store.stop()
    store.hay("filer find-backup --dir data --to found --master-key-file master.key")
    shutil.rmtree(data / "filer")
    (data / "credentials.toml").unlink()
    store.hay("filer restore --from found --dir data --allow-expired")
    store.start(f"{flags} --new-token")
    put(store, "recovered")
    store.assert_files()
    assert store.status()["replicas"] == 2
    assert ((data / "cluster.key").read_text() == key) == has_key
