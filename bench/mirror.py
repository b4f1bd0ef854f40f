"""The mirror table: changes a source store, and observes the target store and the link between them.

- For the lag, about ten writes arrive each second, at random intervals, and the target is polled every 5 ms.
  A burst has 16 writers, and ends when the target lists every file. A slower source leaves its mirror less to
  do after the last write. Every file is compared with its source.
- The changed file is uploaded to the source in full. Appends and writes through a mount are not measured.
- `hay sync` has `--delete`, and otherwise its default settings.
- `weed filer.sync` has `-isActivePassive`, and `-b.filerProxy` so that its chunks cross the relay. The 4 KiB
  files are inline, and are not synced to disk. After the rename, version 4.18 logs a "not found" error for
  each file, and the target keeps the old names. "Not mirrored" means that the target still differs after 4 s
  without traffic.
- `mc mirror` has `--overwrite` and `--remove`, and as many workers as SeaweedFS has. S3 has no rename, so `mc
  mv` copies and deletes each object.
"""

import os
import random
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .errors import BenchError, NotFoundError
from .machine import progress
from .mirror_results import RENAMED_FILE_BYTES, SMALL_FILE_BYTES, MirrorResult, Sizes
from .mirror_sites import LISTED_FILES_MAX, ROOT, Sites
from .rows import GIB, MIB

# The pauses between single writes are random, so that they do not match a mirror's own timer.
PAUSE_SECONDS_MAX = 0.2
BURST_WRITERS = 16
# The pauses between looks at the target. They grow with the CPU time that a look takes from the mirror.
SMALL_POLL_SECONDS = 0.005
LISTING_POLL_SECONDS = 0.05
LARGE_POLL_SECONDS = 1
# A mirror that takes longer for one step fails.
ARRIVAL_SECONDS_MAX = 60
# Traffic in this time after a change has arrived still counts towards it.
TRAILING_SECONDS = 0.5
# A mirror that sends nothing for this long has given up on a rename.
SILENT_SECONDS = 4

# Contents by name, within one directory.
Files = dict[str, bytes]


def scaled_sizes(scale: float) -> Sizes:
    def scaled(count: int) -> int:
        return max(1, round(count * scale))

    return Sizes(
        single_files=scaled(Sizes.single_files),
        burst_files=min(scaled(Sizes.burst_files), LISTED_FILES_MAX),
        large_file_mib=scaled(Sizes.large_file_mib),
        renamed_files=min(scaled(Sizes.renamed_files), LISTED_FILES_MAX),
    )


def disk_bytes_needed(sizes: Sizes) -> int:
    """Two stores hold two versions of the large file."""
    return 4 * sizes.large_file_mib * MIB + GIB


def measure(sites: Sites, version: str, sizes: Sizes) -> MirrorResult:
    sites.group.wait_for(lambda: _write(sites, "ready", b"ready"))
    sites.start_mirror()
    _wait_for_file(sites, "ready", b"ready")
    # Mirroring the directory that is renamed later also opens the mirror's connections.
    renamed = _random_files(sizes.renamed_files, RENAMED_FILE_BYTES)
    _burst(sites, "old", renamed)
    os.sync()

    progress("  single writes")
    lags_seconds = _single_writes(sites, _random_files(sizes.single_files, SMALL_FILE_BYTES))
    progress("  a burst")
    write_seconds, catch_up_seconds = _burst(
        sites, "burst", _random_files(sizes.burst_files, SMALL_FILE_BYTES)
    )
    progress("  a large file")
    large = bytearray(os.urandom(sizes.large_file_mib * MIB))
    new_file_bytes = _large_write(sites, bytes(large))
    if new_file_bytes < len(large):
        raise BenchError("the large file bypassed the relay; check the addresses that the mirror uses")
    large[len(large) * 2 // 3] ^= 1
    edit_bytes = _large_write(sites, bytes(large))
    progress("  a rename")
    rename_bytes = _rename(sites, "old", "new", renamed)
    return MirrorResult(
        sites.label,
        version,
        sizes,
        lags_seconds,
        write_seconds,
        catch_up_seconds,
        new_file_bytes,
        edit_bytes,
        rename_bytes,
    )


def _single_writes(sites: Sites, files: Files) -> list[float]:
    """Returns each write's lag. No write waits for an earlier one, and all systems get the same pauses."""

    def lag_seconds(name: str) -> float:
        _write(sites, f"single/{name}", files[name])
        written = time.monotonic()
        _wait_for_file(sites, f"single/{name}", files[name])
        return time.monotonic() - written

    pauses = random.Random(0)
    lags = []
    with ThreadPoolExecutor(len(files)) as pool:
        for name in files:
            time.sleep(pauses.uniform(0, PAUSE_SECONDS_MAX))
            lags.append(pool.submit(lag_seconds, name))
    return [lag.result() for lag in lags]


def _burst(sites: Sites, directory: str, files: Files) -> tuple[float, float]:
    """Returns the seconds that the writes took, and those from then until the target listed all files."""
    started = time.monotonic()
    with ThreadPoolExecutor(BURST_WRITERS) as pool:
        list(pool.map(lambda name: _write(sites, f"{directory}/{name}", files[name]), files))
    written = time.monotonic()
    # Reading one file costs less than a listing.
    last = max(files)
    _wait_for_file(sites, f"{directory}/{last}", files[last])
    _wait(sites, directory, lambda: _listed_names(sites, directory) == set(files), LISTING_POLL_SECONDS)
    arrived = time.monotonic()
    _verify(sites, directory, files)
    return written - started, arrived - written


def _large_write(sites: Sites, content: bytes) -> int:
    """Returns the bytes on the link."""
    bytes_before = sites.link_bytes
    _write(sites, "large", content)
    _wait_for_file(sites, "large", content, LARGE_POLL_SECONDS)
    time.sleep(TRAILING_SECONDS)
    return sites.link_bytes - bytes_before


def _rename(sites: Sites, old: str, new: str, files: Files) -> int | None:
    """Returns the bytes on the link, or None if the mirror gives up, as SeaweedFS 4.18 does."""
    bytes_before = sites.link_bytes
    sites.rename_at_source(old, new)

    def is_renamed() -> bool:
        return _listed_names(sites, new) == set(files) and not _listed_names(sites, old)

    def has_ended() -> bool:
        link_bytes = sites.link_bytes
        time.sleep(SILENT_SECONDS)
        return sites.link_bytes == link_bytes or is_renamed()

    _wait(sites, new, has_ended, poll_seconds=0)
    if not is_renamed():
        return None
    _verify(sites, new, files)
    return sites.link_bytes - bytes_before


def _random_files(count: int, size_bytes: int) -> Files:
    return {f"file-{number:06}": os.urandom(size_bytes) for number in range(count)}


def _write(sites: Sites, path: str, content: bytes) -> None:
    sites.source.send("PUT", f"{ROOT}/{path}{sites.source.sync_query}", content)


def _has_arrived(sites: Sites, path: str, content: bytes) -> bool:
    try:
        return sites.target.send("GET", f"{ROOT}/{path}") == content
    except NotFoundError:
        return False


def _listed_names(sites: Sites, directory: str) -> set[str]:
    try:
        return set(re.findall(r"file-\d{6}", sites.list_target(directory).decode()))
    except NotFoundError:
        return set()


def _verify(sites: Sites, directory: str, files: Files) -> None:
    for name, content in files.items():
        if not _has_arrived(sites, f"{directory}/{name}", content):
            raise BenchError(f"the target's {directory}/{name} differs from the source's; see mirror.log")


def _wait_for_file(sites: Sites, path: str, content: bytes, poll_seconds: float = SMALL_POLL_SECONDS) -> None:
    _wait(sites, path, lambda: _has_arrived(sites, path, content), poll_seconds)


def _wait(sites: Sites, path: str, is_done: Callable[[], bool], poll_seconds: float) -> None:
    deadline = time.monotonic() + ARRIVAL_SECONDS_MAX
    while not is_done():
        sites.group.require_running()
        if time.monotonic() > deadline:
            raise BenchError(
                f"the target's {path} still differs after {ARRIVAL_SECONDS_MAX} s; see mirror.log"
            )
        time.sleep(poll_seconds)
