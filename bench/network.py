"""The address on which MinIO's nodes reach each other. In a container, MinIO refuses loopback addresses for that."""

import ctypes
import os
import subprocess
from pathlib import Path

from .errors import BenchError

_CLONE_NEWNET = 0x40000000
# MinIO recognises a container by this file.
_IS_CONTAINER = Path("/.dockerenv").exists()
# The first address is from the range for benchmarks (RFC 2544).
MINIO_HOST = "198.18.0.1" if _IS_CONTAINER else "127.0.0.1"


def provide_minio_host() -> None:
    """In a container, moves this process to a new network namespace whose loopback device has the address."""
    if not _IS_CONTAINER:
        return
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot create a network namespace: {os.strerror(number)}")
    for command in ("link set lo up", f"address add {MINIO_HOST}/32 dev lo"):
        if subprocess.run(["ip", *command.split()], check=False).returncode != 0:
            raise BenchError(f"`ip {command}` failed in the new network namespace; run outside a container")
