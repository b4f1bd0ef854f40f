"""A store whose files `hay cp -r` copies on the server."""

from dataclasses import replace
from pathlib import Path

from . import commands, wrk
from .rows import Row
from .store import Store


class CopyStore(Store):
    """Uses the server of `store`. A slice copies all files to a new directory, and counts as one request."""

    def __init__(self, store: Store, hay: Path) -> None:
        super().__init__(store.label, store.group, store.endpoint, store.pool_file, store.pool)
        self.hay = hay
        self.root = store.endpoint
        self._use_directory("/source")

    def warm_up(self, row: Row) -> None:
        self.read_evenly(row.size_bytes, row.connections)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        target = f"/copy-{seed}"
        elapsed = commands.run([self.hay, "cp", "-r", "/source", target], self.root, self.group.directory)
        self._use_directory(target)
        return wrk.Summary(1, elapsed, p99_us=0), range(self.files)

    def verify_sample(self, numbers: range, size_bytes: int) -> None:
        """A sample alone would miss an incomplete copy."""
        self.read_evenly(size_bytes, Row.connections)
        super().verify_sample(numbers, size_bytes)

    def _use_directory(self, path: str) -> None:
        self.endpoint = replace(self.root, prefix=self.root.prefix + path)
