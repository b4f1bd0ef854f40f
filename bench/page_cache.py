"""Keeps files in the page cache. Reading them is not enough where the kernel reclaims idle pages early."""

import ctypes
import mmap
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .machine import progress
from .rows import MIB

_LIBC = ctypes.CDLL(None)
_LIBC.mmap.restype = ctypes.c_void_p
_LIBC.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, *[ctypes.c_int] * 3, ctypes.c_long]
_LIBC.mlock.argtypes = _LIBC.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
_MAP_FAILED = ctypes.c_void_p(-1).value


@contextmanager
def pinned(root: Path) -> Iterator[None]:
    """Reads every file at or under `root`, and locks it in memory if the limit on locked memory allows that."""
    buffer, unlocked = bytearray(MIB), 0
    with ExitStack() as mappings:
        for path in [path for path in [root, *root.rglob("*")] if path.is_file()]:
            # Compaction may delete a file meanwhile.
            with suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
                while file.readinto(buffer):
                    pass
                unlocked += not _lock(file.fileno(), mappings)
        if unlocked:
            progress(f"  {unlocked:,} files could not be locked in memory; raise `ulimit -l`")
        yield


def evict(directory: Path) -> None:
    """Removes the files under `directory` from the page cache."""
    os.sync()
    for path in [path for path in directory.rglob("*") if path.is_file()]:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _lock(descriptor: int, mappings: ExitStack) -> bool:
    size = os.fstat(descriptor).st_size
    if size == 0:
        return True
    address = _LIBC.mmap(None, size, mmap.PROT_READ, mmap.MAP_SHARED, descriptor, 0)
    if address == _MAP_FAILED:
        return False
    mappings.callback(_LIBC.munmap, address, size)
    return bool(_LIBC.mlock(address, size) == 0)
