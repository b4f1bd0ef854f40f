"""The mount rows with added latency: random reads, `find` and `tar`. Each checks its result.

- Each slice starts a new mount with an empty cache. Every mount reads the same random offsets. `find` prints
  the sizes of files that lie 20 in each directory. `tar` extracts modes and times too, and its time runs
  until the server has all contents.
- `weed mount` has relays to the filer's HTTP and gRPC ports and, with `-volumeServerAccess=publicUrl`, to the
  volume server. A slice of any mount fails if fewer bytes cross the relays than it read or wrote.
- rclone has `--s3-no-check-bucket` and `--s3-no-head`, which save round trips. With the full cache, `close`
  does not wait for the upload, which starts after 100 ms (`--vfs-write-back`), with up to 64 transfers.
  rclone stores no modes.
- The relay does not limit bandwidth, so reading ahead costs less than on a real network.
"""

import os
import random
import subprocess
import tarfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from io import BytesIO
from pathlib import Path

from . import contents, relay, wrk
from .client import Endpoint
from .commands import COMMAND_SECONDS_MAX
from .errors import BenchError, NotFoundError
from .mount_store import MountStore
from .rows import MOUNT_DISTANCE_MS, RANDOM_READ_BYTES, RANDOM_READS, Row
from .store import Store

# The files that are read lie below this directory, because a mount may list its root when it starts.
TREE = "tree"
LARGE_FILE = f"{TREE}/large"
FILES_PER_DIRECTORY = 20
DIRECTORIES_PER_PARENT = 10
FILL_THREADS = 8
POLL_SECONDS = 0.01


class DistantMount(MountStore):
    """The mount reaches its server only through relays. Filling and verifying bypass them."""

    def __init__(self, store: Store, program: Path, mount: tuple[str, ...]) -> None:
        super().__init__(store, program, mount)
        self.relays: list[relay.Relay] = []
        self.mount_endpoint = replace(self.endpoint, address=self._delay(self.endpoint.address).address)
        if self.kind == "weed":
            addresses = self.group.addresses
            self.filer = f"{self.mount_endpoint.address}.{self._delay(addresses['filer-grpc']).port}"
            self._delay(addresses["volume"], relay.port_of(addresses["volume-public"]))

    def wire_bytes(self) -> int:
        return sum(each.bytes for each in self.relays)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        bytes_before = self.wire_bytes()
        if row.workload == "random":
            elapsed = read_randomly(self.point, row.size_bytes, seed)
            bytes_min = len(_offsets(row.size_bytes, seed)) * RANDOM_READ_BYTES
        elif row.workload == "find":
            elapsed = find(self.point, row.files, row.size_bytes)
            bytes_min = row.files
        else:
            elapsed = self._untar(row, f"{self.directory.name}-{seed}")
            bytes_min = row.files * row.size_bytes
        if (count := self.wire_bytes() - bytes_before) < bytes_min:
            raise BenchError(
                f"only {count:,} bytes crossed the relays; check the mount's addresses and cache"
            )
        return wrk.Summary(1, elapsed, p99_us=0), range(0)

    def _delay(self, address: str, port: int | None = None) -> relay.Relay:
        self.relays.append(relay.delay(self.group, address, MOUNT_DISTANCE_MS, port))
        return self.relays[-1]

    def _untar(self, row: Row, top: str) -> float:
        files = {f"{top}/{tree_path(n)}": os.urandom(row.size_bytes) for n in range(row.files)}
        archive = self.directory / "files.tar"
        _write_archive(archive, files)
        started = time.monotonic()
        _run(["tar", "--extract", "--no-same-owner", "--file", archive, "--directory", self.point])
        return wait_until_stored(self.endpoint, files) - started


def tree_path(number: int) -> str:
    directory = number // FILES_PER_DIRECTORY
    return f"p{directory // DIRECTORIES_PER_PARENT}/d{directory}/f{number}"


def fill(store: Store, row: Row) -> None:
    """Stores the files that the row reads, unless another side of the same server has done so."""

    def put(number: int) -> None:
        data = contents.content(store.pool, number, row.size_bytes)
        store.endpoint.send("PUT", f"/{TREE}/{tree_path(number)}", data)

    if store.files:
        return
    store.wait_for_volumes()
    if row.workload == "random":
        store.endpoint.send("PUT", f"/{LARGE_FILE}", large_content(row.size_bytes))
        store.files = 1
    elif row.workload == "find":
        with ThreadPoolExecutor(FILL_THREADS) as threads:
            list(threads.map(put, range(row.files)))
        store.files = row.files


def large_content(size_bytes: int) -> bytes:
    return b"".join(map(_block, range(0, size_bytes, RANDOM_READ_BYTES)))


def _block(offset: int) -> bytes:
    return random.Random(offset).randbytes(RANDOM_READ_BYTES)


def _offsets(size_bytes: int, seed: int) -> list[int]:
    offsets = range(0, size_bytes, RANDOM_READ_BYTES)
    return random.Random(seed).sample(offsets, min(RANDOM_READS, len(offsets)))


def read_randomly(point: Path, size_bytes: int, seed: int) -> float:
    offsets = _offsets(size_bytes, seed)
    started = time.monotonic()
    with (point / LARGE_FILE).open("rb", buffering=0) as file:
        blocks = [os.pread(file.fileno(), RANDOM_READ_BYTES, offset) for offset in offsets]
        elapsed = time.monotonic() - started
    if blocks != [_block(offset) for offset in offsets]:
        raise BenchError("the blocks that the mount read differ from what was written")
    return elapsed


def find(point: Path, files: int, size_bytes: int) -> float:
    started = time.monotonic()
    # Printing the size makes `find` call `stat` for each file.
    output = _run(["find", point / TREE, "-type", "f", "-printf", r"%P %s\n"])
    elapsed = time.monotonic() - started
    if sorted(output.splitlines()) != sorted(f"{tree_path(n)} {size_bytes}" for n in range(files)):
        raise BenchError("the names or sizes that `find` printed differ from what was written")
    return elapsed


def wait_until_stored(endpoint: Endpoint, files: dict[str, bytes]) -> float:
    """Returns the monotonic time at which the last late file arrived, or that of the call if none was late."""

    def is_stored(name: str) -> bool:
        with suppress(NotFoundError):
            return endpoint.send("GET", f"/{name}") == files[name]
        return False

    stored_at = time.monotonic()
    deadline = stored_at + COMMAND_SECONDS_MAX
    # The newest files come first, so that they cannot arrive unnoticed while the older ones are compared.
    for name in reversed(files):
        while not is_stored(name):
            if time.monotonic() >= deadline:
                raise BenchError(f"{name} is missing on the server, or differs from what was written")
            time.sleep(POLL_SECONDS)
            stored_at = time.monotonic()
    return stored_at


def _write_archive(path: Path, files: dict[str, bytes]) -> None:
    with tarfile.open(path, "w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            member.mtime = int(time.time())
            archive.addfile(member, BytesIO(data))


def _run(command: Sequence[str | Path]) -> str:
    try:
        done = subprocess.run(command, capture_output=True, timeout=COMMAND_SECONDS_MAX, check=True)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        output = (error.stderr or b"").decode(errors="replace")
        raise BenchError(f"{error}\n{output[-1000:]}") from error
    return done.stdout.decode()
