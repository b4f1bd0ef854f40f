"""No store is created below a mount point that the system lists but has not mounted."""

import os
import shutil
import subprocess
import tomllib

import pytest
import requests
from bench.processes import free_address

from servers import ROOT, hay_binary
from test_lifecycle import wait_for
from test_outside_buckets import store

__all__ = ["store"]

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mount namespaces need root")

REFUSAL = "but which is not mounted"
DISK = "/dev/sdz {0}/disk ext4 nofail 0 2"
MOUNT = "mount -t tmpfs -o size=4g disk"
SERVER = "server --http 127.0.0.1:0 --free-space-reserve 0"
ROLE = "--cluster-key key --listen 127.0.0.1:0 --dir disk/hay"


def in_system(store, fstab, setup, command):
    """The command line that runs `hay` in a mount namespace with its own /etc, after the shell commands `setup`."""
    for name in "etc", "disk":
        (store.directory / name).mkdir(exist_ok=True)
    (store.directory / "etc/fstab").write_text(fstab.format(store.directory) + "\n")
    script = f'{setup or ":"}; mount --bind etc /etc; exec "$@"'
    return ["unshare", "--mount", "sh", "-ec", script, "sh", hay_binary(), *command.split()]


def assert_refused(store, fstab, setup, command):
    words = in_system(store, fstab, setup, command)
    result = subprocess.run(
        words, cwd=store.directory, capture_output=True, text=True, timeout=30, check=False
    )
    assert result.returncode != 0 and REFUSAL in result.stderr, result
    assert list((store.directory / "disk").iterdir()) == []


def start(store, fstab, setup, flags):
    address = free_address()
    command = f"server --http {address} --free-space-reserve 0 {flags}"
    store.group.start("server", in_system(store, fstab, setup, command))
    store.group.wait_for(lambda: requests.get(f"http://{address}/readyz", timeout=10).raise_for_status())


@pytest.mark.parametrize(
    "command",
    [
        f"{SERVER} --dir disk/hay",
        f"{SERVER} --dir disk",
        f"{SERVER} --dir disk/hay --peers 127.0.0.1,127.0.0.2,127.0.0.3 --advertise 127.0.0.1",
        f"{SERVER} --hot-dir other --hot-dir disk/hot",
        f"{SERVER} --warm-dir disk",
        f"{SERVER} --cold-url file://./disk/cold",
        f"master {ROLE}",
        f"filer {ROLE} --masters 127.0.0.1:1",
        f"volume-server {ROLE} --masters 127.0.0.1:1",
    ],
)
def test_every_server_is_refused(store, command):
    store.hay("cluster new-key key")
    assert_refused(store, DISK, "", command)


def test_restores_are_refused(store):
    (store.directory / "bucket").mkdir()
    bucket = f"file://{store.directory}/bucket"
    store.start(f"--offsite-url {bucket}")
    store.put("file")
    store.online("offsite wait")
    store.online("filer backup --to backup")
    store.stop()
    assert_refused(store, DISK, "", "filer restore --from backup --dir disk/hay")
    assert_refused(
        store, DISK, "", f"offsite restore --from {bucket} --cluster-key data/cluster.key --dir disk/hay"
    )


UNIT = r"printf '[Mount]\nWhat=/dev/sdz\nWhere=%s/disk\n' $PWD >etc/systemd/system/disk.mount"
MISSING = {
    "dangling link to the disk": (DISK, "ln -s disk/hay link", "link/data"),
    "link in fstab": ("/dev/sdz {0}/link/ ext4 defaults", "ln -s disk link", "disk/hay"),
    "escaped space": (r"LABEL=a {0}/my\040disk ext4 noauto", "ln -s 'my disk' link", "link"),
    "bind mount": ("/mnt {0}/disk none bind", "", "disk/hay"),
    "source of a bind mount": (DISK + "\n{0}/disk {0}/b none bind", "mkdir b; mount --bind disk b", "b/hay"),
    "service's sandbox": (DISK, "mount --bind disk disk", "disk/hay"),
    "mounted parent": ("/dev/sdz {0}/a/b xfs defaults", f"mkdir a; {MOUNT} a", "a/b/hay"),
    "mount unit": ("", f"mkdir -p etc/systemd/system; {UNIT}", "disk/hay"),
}


@pytest.mark.parametrize("case", MISSING)
def test_missing_disk_is_recognised(store, case):
    fstab, setup, directory = MISSING[case]
    assert_refused(store, fstab, setup, f"{SERVER} --dir {directory}")


OTHER_ENTRIES = (
    "/dev/sda / ext4 defaults\n/swap {0} swap sw\n/swap none swap sw\n  #/dev/sdz {0}/disk2 ext4\nodd"
)
PRESENT = {
    "mounted": (
        r"LABEL=a {0}/a\040b ext4 defaults",
        f"mkdir 'a b'; {MOUNT} 'a b'; ln -s 'a b' link",
        "link/hay",
    ),
    "bind mount": ("{0}/b {0}/disk none bind", "mkdir b; mount --bind b disk", "disk/hay"),
    "volume below a stale entry": (DISK, f"mkdir disk/volume; {MOUNT} disk/volume", "disk/volume/hay"),
    "other entries": (f"{DISK}\n{OTHER_ENTRIES}", "", "disk2/hay"),
}


@pytest.mark.parametrize("case", PRESENT)
def test_present_disk_is_used(store, case):
    fstab, setup, directory = PRESENT[case]
    start(store, fstab, setup, f"--dir {directory}")


def test_store_is_refused_without_its_disk_and_starts_again_after_its_deletion(store):
    (store.directory / "platter").mkdir()
    mount = "mount --bind platter disk"
    start(store, DISK, mount, "--dir disk/hay")
    store.stop()
    assert_refused(store, DISK, "", f"{SERVER} --dir disk/hay")
    shutil.rmtree(store.directory / "platter/hay")
    start(store, DISK, mount, "--dir disk/hay")


@pytest.mark.soak
def test_server_runs_without_a_tier_disk_and_keeps_off_its_mount_point(store):
    (store.directory / "platter").mkdir()
    flags = "--hot-dir other --hot-dir disk"
    start(store, DISK, "mount --bind platter disk", flags)
    store.stop()
    (store.directory / "disk/volume").mkdir()
    start(store, DISK, "", flags)
    wait_for(lambda: REFUSAL in store.log(), True)
    assert list((store.directory / "disk/volume").iterdir()) == []


@pytest.mark.parametrize("role", ["server", "master", "filer", "volume-server"])
def test_units_require_the_mount_of_dir(role):
    units = ROOT / "deploy/systemd"
    files = [units / "haystore@.service", *units.glob(f"haystore@{role}.service.d/*")]
    files = [units / "haystore.service"] if role == "server" else files
    lines = [line for file in files for line in file.read_text().replace("%i", role).splitlines()]
    directory = tomllib.loads((ROOT / f"deploy/{role}.toml").read_text())["dir"]
    assert f"RequiresMountsFor={directory}" in lines
