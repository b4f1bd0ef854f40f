"""A running cluster that is measured through its S3 API. This chooses the client for each kind of request.

- wrk sends the GETs, and the PUTs under 1 MiB that have several clients. It abandons each connection's last
  request. A Python client sends the other uploads, and finishes each one. The parts of a multipart upload go
  to one machine, one after another. Another Python client sends HEAD and DELETE, signed in advance with
  version 4.
- An unexpected status fails the row. For the 16 MiB GET, wrk counts the error statuses and the received bytes
  instead.
- Each row of uploads over 1 MiB gets new servers, which frees the disk. Only SeaweedFS, which starts slowly,
  keeps its servers.
- Ranges start at random offsets of 16 MiB files. HEAD and DELETE use files of 4 KiB. A slice of DELETEs lasts
  until it has removed all files, which are written before it.
- Unlike their defaults, SeaweedFS has up to 100 volumes of 1 GiB on each machine, and Garage does not log
  each request. Telemetry is off. Garage's `data_fsync` and `metadata_fsync` are off, as by default.
- SeaweedFS's cluster sometimes starts in a busy loop, which slows all systems. The benchmark therefore
  replaces a new cluster that does not become idle within 10 s.
"""

import random
import re
from functools import partial

from . import bodiless, contents, uploads, wrk
from .client import send
from .errors import BenchError, NotFoundError
from .rows import MIB, Row
from .spread_store import SpreadStore
from .store import FILL_CONNECTIONS, SAMPLE_FILES

# wrk abandons the last upload of each connection. From this size on, that would distort a slice.
FINISHED_UPLOAD_BYTES_MIN = MIB
DELETE_SECONDS_MAX = 60
SETTLE_BEFORE_DELETE_SECONDS_MAX = 10


def leads_filers(metrics: bytes) -> bool:
    return bool(re.search(rb'^hay_leader\{[^}]*role="filer"[^}]*\} 1$', metrics, re.MULTILINE))


class S3Store(SpreadStore):
    # The files that the next slice of DELETEs removes.
    doomed = range(0)
    # The process of Haystore's leading filer, during a slice of reads.
    leader: str | None = None

    def prepare(self, row: Row, files: int) -> None:
        super().prepare(row, 0 if row.method == "DELETE" else files)

    def warm_up(self, row: Row) -> None:
        if row.method == "HEAD":
            self.read_evenly(row.size_bytes, row.connections)
        else:
            super().warm_up(row)

    def before_slice(self, row: Row) -> None:
        has_leader = self.system.program in ("hay", "baseline") and row.method in ("GET", "HEAD")
        self.leader = self.group.wait_for(self._find_leader) if has_leader else None
        if row.method == "DELETE":
            self.doomed = range(self.next_write, self.next_write + row.files)
            self.next_write = self.doomed.stop
            self._write(self.doomed, row.size_bytes, FILL_CONNECTIONS, "")
            # S3 also answers 204 for a key that does not exist.
            self.verify_sample(self.doomed, row.size_bytes)
            self.settle(SETTLE_BEFORE_DELETE_SECONDS_MAX)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        if row.method == "GET":
            return self._get(row, seconds, seed), range(self.files)
        if row.method == "HEAD":
            return self._head(row, seconds, seed), range(self.files)
        if row.method == "DELETE":
            return self._delete(row), range(0)
        # A single connection of wrk would reach only one machine.
        if row.size_bytes >= FINISHED_UPLOAD_BYTES_MIN or row.connections == 1:
            summary = uploads.run(self.endpoint, row, self.pool, self.next_write, seconds)
            written = range(self.next_write, self.next_write + int(summary.requests))
            self.next_write = written.stop
            return summary, written
        return super().run_slice(row, seconds, seed)

    def leader_cpu_seconds(self) -> float:
        return self.group.cpu_seconds(names=[self.leader]) if self.leader else 0

    def verify_sample(self, numbers: range, size_bytes: int) -> None:
        if self.leader and self._find_leader() != self.leader:
            raise BenchError("the filers changed their leader during a slice")
        super().verify_sample(numbers, size_bytes)

    def _find_leader(self) -> str:
        for name, address in self.group.addresses.items():
            if leads_filers(send(address, "GET", "/metrics")):
                return name
        raise BenchError("no filer leads")

    def _get(self, row: Row, seconds: int, seed: int) -> wrk.Summary:
        settings = {"files": self.files, "seed": seed, "size": row.size_bytes}
        if row.range_bytes:
            settings["range"] = row.range_bytes
        # Passing a large body to Lua would take CPU time from the servers. `wrk.parse_timed` checks those.
        if row.body_bytes < wrk.LARGE_BODY_BYTES:
            settings["status"] = 206 if row.range_bytes else 200
        return wrk.run_timed(self.endpoint, "get.lua", row.connections, seconds, settings, row.body_bytes)

    def _head(self, row: Row, seconds: int, seed: int) -> wrk.Summary:
        suffix, status = (".missing", 404) if row.is_missing else ("", 200)
        paths = [contents.path(number) + suffix for number in range(self.files)]
        requests = [
            [bodiless.encode(machine, "HEAD", path) for path in paths] for machine in self.endpoint.machines
        ]
        choose = random.Random(seed).choice
        return bodiless.run(self.endpoint, row.connections, seconds, lambda n: choose(requests[n]), status)

    def _delete(self, row: Row) -> wrk.Summary:
        paths = [contents.path(number) for number in self.doomed]
        remaining = [
            [bodiless.encode(machine, "DELETE", path) for machine in self.endpoint.machines] for path in paths
        ]

        def next_request(machine: int) -> bytes | None:
            return remaining.pop()[machine] if remaining else None

        summary = bodiless.run(self.endpoint, row.connections, DELETE_SECONDS_MAX, next_request, 204)
        if remaining:
            raise BenchError(f"{len(remaining):,} files were not deleted within {DELETE_SECONDS_MAX} s")
        for path in random.sample(paths, min(len(paths), SAMPLE_FILES)):
            self.group.wait_for(partial(self._require_absent, path))
        return summary

    def _require_absent(self, path: str) -> None:
        try:
            random.choice(self.endpoint.machines).send("GET", path)
        except NotFoundError:
            return
        raise BenchError(f"{path} still exists after its DELETE")
