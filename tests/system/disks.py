"""Real file systems that treat different names as equal. Each function mounts one at `directory / "disk"`."""

import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest
from bench import fuse

from servers import ROOT


def run(*words):
    return subprocess.run(words, check=True, capture_output=True, text=True, timeout=60).stdout.strip()


def prepare(directory, make, driver):
    if os.geteuid() != 0 or not shutil.which(make[0]) or not shutil.which(driver):
        pytest.skip(f"needs root, {make[0]} and {driver}")
    image, disk = directory / "disk.img", directory / "disk"
    disk.mkdir()
    run("truncate", "--size=64M", image)
    run(*make, image)
    return image, disk


@contextmanager
def mounted(disk, *command):
    run(*command)
    try:
        yield disk
    finally:
        fuse.unmount(disk)


@contextmanager
def ntfs(directory):
    """Ignores case, lists all names in lower case, and refuses what Windows does."""
    image, disk = prepare(directory, ["mkntfs", "--force", "--fast"], "lowntfs-3g")
    with mounted(disk, "lowntfs-3g", "-o", "ignore_case,windows_names", image, disk):
        yield disk
    image.unlink()


@contextmanager
def exfat(directory):
    """Ignores case but keeps it, and gives each spelling of a name its own inode number."""
    image, disk = prepare(directory, ["mkfs.exfat"], "mount.exfat-fuse")
    device = run("losetup", "--find", "--show", image)
    try:
        with mounted(disk, "mount.exfat-fuse", device, disk):
            yield disk
    finally:
        run("losetup", "--detach", device)
    image.unlink()


@contextmanager
def rclone(directory):
    """Ignores case and Unicode form but keeps both, as the disks of macOS do."""
    files, disk = directory / "files", directory / "disk"
    files.mkdir()
    disk.mkdir()
    flags = ["--daemon", "--config=", "--vfs-case-insensitive", "--attr-timeout=0"]
    flags += ["--vfs-cache-mode=writes", "--vfs-write-back=0", f"--cache-dir={directory}/cache"]
    with mounted(disk, ROOT / ".cache/rclone/bin/rclone", "mount", *flags, files, disk):
        yield disk
