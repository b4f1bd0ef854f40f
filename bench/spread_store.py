"""A running cluster whose machines share the load equally, and which serves files of several sizes."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from . import wrk
from .client import Endpoint
from .processes import Group
from .rows import KIB, MACHINES, MIB, Row, System
from .store import Store


class SpreadStore(Store):
    # Three large files. The earlier rows have warmed the same servers, and the page cache is filled directly.
    warm_up_bytes_max = MACHINES * 16 * MIB

    def __init__(
        self, system: System, group: Group, endpoint: Endpoint, pool_file: Path, pool: bytes
    ) -> None:
        super().__init__(system.label, group, endpoint, pool_file, pool)
        self.system = system
        self.root_prefix = endpoint.prefix
        self.size_bytes = 0

    def prepare(self, row: Row, files: int) -> None:
        """Stores the files that `row` reads. Each size has its own directory."""
        if not self.size_bytes:
            self.wait_for_volumes()
        if row.size_bytes != self.size_bytes:
            self.endpoint = replace(self.endpoint, prefix=f"{self.root_prefix}/{row.size_bytes}")
            self.size_bytes = row.size_bytes
            self.files = 0
        self.fill(files, row.size_bytes)

    def wait_for_volumes(self) -> None:
        """Also waits until each machine serves what each other one has written."""
        machines = self.endpoint.machines
        for n, writer in enumerate(machines):
            self.group.wait_for(partial(writer.send, "PUT", f"/ready-{n}", self.pool[-64 * KIB :]))
            for reader in machines:
                self.group.wait_for(partial(reader.send, "GET", f"/ready-{n}"))

    def read_evenly(self, size_bytes: int, connections: int) -> None:
        settings = {"files": self.files, "size": size_bytes}
        count = min(self.files, self.warm_up_bytes_max // size_bytes)
        for machine in self.endpoint.machines:
            wrk.run_counted(machine, "get.lua", connections, count, settings)

    def _fetch(self, path: str) -> bytes:
        """SeaweedFS's filers learn of each other's files only after the write has been acknowledged."""
        fetch = partial(super()._fetch, path)
        return self.group.wait_for(fetch) if self.system.program == "weed" else fetch()
