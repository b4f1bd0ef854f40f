"""A running cluster with one process for each machine. Its redundancy is checked on the machines' disks."""

import mmap
import random
import re
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from . import contents, wrk
from .client import send
from .errors import BenchError
from .machine import progress
from .rows import MACHINES, MINIO_MACHINES_PARITY, Row
from .spread_store import SpreadStore
from .store import FIRST_WRITE

# The files whose redundancy is checked in each store.
CHECKED_FILES = 4
# A file's last stamp and the random bytes after it identify it, even among files of other sizes.
PROBE_BYTES = 64
# By program, the files of a machine's volumes. Its metadata can also hold a small file, but is not a replica.
VOLUME_FILES = {"hay": "volume/**/*", "weed": "*.dat"}


def require_replicas(machines: list[Path], pattern: str, probes: list[bytes], replicas: int) -> None:
    """Counts the machines that have each probe in a file that matches `pattern`. The least count must be `replicas`.

    Some may be higher, because a hedged append leaves an orphan needle in a second volume.
    """
    counts = [
        sum(any(_contains(file, probe) for file in machine.glob(pattern)) for machine in machines)
        for probe in probes
    ]
    if min(counts) != replicas:
        raise BenchError(f"each file should have {replicas} replicas, but the sampled ones have {counts}")


def _contains(path: Path, probe: bytes) -> bool:
    if not path.is_file() or not path.stat().st_size:
        return False
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
        return mapped.find(probe) >= 0


def require_shards(drives: Iterable[Path], name: str, size_bytes: int) -> None:
    """Each of MinIO's drives must have a shard so large that the object can do without the parity's drives."""
    sizes = [sum(file.stat().st_size for file in (drive / name).rglob("*.*")) for drive in drives]
    if len(sizes) != MACHINES or min(sizes) * (MACHINES - MINIO_MACHINES_PARITY) < size_bytes:
        raise BenchError(f"{name} has {size_bytes} bytes, but its shards have only {sizes}")


def parse_replica_read_bytes(metrics: bytes) -> tuple[int, int]:
    """Sums the local and the remote series over the metrics of several machines."""

    def total(replica: bytes) -> int:
        pattern = rb'^hay_replica_read_bytes_total\{[^}]*replica="%s"[^}]*\} (\d+)' % replica
        return sum(map(int, re.findall(pattern, metrics, re.MULTILINE)))

    return total(b"local"), total(b"remote")


class MachinesStore(SpreadStore):
    # The size of the files whose redundancy was last checked.
    checked_size_bytes = 0

    def warm_up(self, row: Row) -> None:
        super().warm_up(row)
        if self.checked_size_bytes != row.size_bytes:
            self._check_redundancy(range(self.files) or range(FIRST_WRITE, self.next_write), row.size_bytes)
            self.checked_size_bytes = row.size_bytes

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        before = sum(self.replica_read_bytes())
        summary, numbers = super().run_slice(row, seconds, seed)
        counted = sum(self.replica_read_bytes()) - before
        # A share of only some reads would mislead. Concurrent requests for one chunk may share a read.
        if (
            self.system.program == "hay"
            and row.method == "GET"
            and counted < summary.requests * row.size_bytes / 2
        ):
            raise BenchError(f"{summary.requests:.0f} requests read only {counted} bytes from replicas")
        return summary, numbers

    def replica_read_bytes(self) -> tuple[int, int]:
        if self.system.program != "hay":
            return super().replica_read_bytes()
        metrics = (send(address, "GET", "/metrics") for address in self.group.addresses.values())
        return parse_replica_read_bytes(b"\n".join(metrics))

    def _check_redundancy(self, numbers: range, size_bytes: int) -> None:
        root, replicas = self.group.directory, self.system.replicas
        sample = random.sample(numbers, min(CHECKED_FILES, len(numbers)))
        if replicas:
            files = (contents.content(self.pool, number, size_bytes) for number in sample)
            probes = [file[-contents.STAMP_INTERVAL_BYTES :][:PROBE_BYTES] for file in files]
            machines, pattern = list(root.glob("machine-*/")), VOLUME_FILES[self.system.program]
            # Haystore moves a staged file to a volume in the background.
            self.group.wait_for(partial(require_replicas, machines, pattern, probes, replicas))
            progress(f"  {self.label}: the sampled files have {replicas} replicas")
        else:
            for number in sample:
                name = self.endpoint.prefix.removeprefix("/") + contents.path(number)
                require_shards(root.glob("data-*"), name, size_bytes)
            progress(f"  {self.label}: the sampled files have a shard on each machine")
