"""Finds and removes FUSE mounts without calling into them, because they may be stuck."""

import os
import socket
import subprocess
import tempfile
from pathlib import Path

from .errors import BenchError


def obstacle() -> str | None:
    """Says why nothing can be mounted, as in most containers. It tries an empty mount to find out."""
    ours, theirs = socket.socketpair()
    with ours, theirs, tempfile.TemporaryDirectory() as directory:
        try:
            done = subprocess.run(
                ["fusermount3", directory],
                env={**os.environ, "_FUSE_COMMFD": str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
                capture_output=True,
                text=True,
                timeout=30,
                check=False,
            )
        except FileNotFoundError:
            return "this machine cannot mount FUSE: install the package fuse3"
        # This drops the mount's descriptor, so that nothing waits for a reply.
        ours.close()
        unmount(Path(directory))
    return f"this machine cannot mount FUSE: {done.stderr.strip()}" if done.returncode else None


def is_mounted(directory: Path) -> bool:
    escaped = str(directory).replace(" ", r"\040")
    return f" {escaped} " in Path("/proc/self/mounts").read_text()


def require_mounted(directory: Path) -> None:
    if not is_mounted(directory):
        raise BenchError(f"{directory} is not mounted")


def unmount(directory: Path) -> None:
    subprocess.run(["fusermount3", "-uqz", directory], timeout=30, check=False)
