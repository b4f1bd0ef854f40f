"""The tables of distance and of edits: each system's own client uploads files through a relay, and downloads them.

- The large file is edited, uploaded over its previous version, and downloaded over a copy of that version.
  The edits accumulate. The small files go to an empty directory. Every download is compared with its source,
  byte for byte. Only the client's files are locked in the page cache.
- `hay` has its default settings. rsync runs with `--no-whole-file` against its daemon. rclone gets 64
  transfers instead of its default of 4, and flags that save round trips. A large file has its default of four
  concurrent parts.
- The bytes on the wire are the TCP payload of both directions. The relay adds one round trip for each new
  connection.
"""

import os
import shutil
import zlib
from dataclasses import replace
from pathlib import Path

from . import commands, edited_files, local_files, page_cache, relay
from .client import Endpoint
from .machine import progress
from .results import Slice
from .rows import DISTANCE_MS, EDITS_BYTES_PER_S, RCLONE_TRANSFERS, Row
from .store import Store

# The time allowed for a server's background work after a transfer.
SETTLE_SECONDS_MAX = 5
# Successive rows edit this one file, so that it is uploaded in full only once.
LARGE_FILE = "large"
RCLONE_FLAGS = (
    f"--transfers={RCLONE_TRANSFERS}",
    f"--checkers={RCLONE_TRANSFERS}",
    "--s3-provider=Minio",
    # Each of these saves round trips.
    "--s3-no-check-bucket",
    "--s3-no-head",
    "--use-server-modtime",
    "--fast-list",
)


class Client:
    """A client program with its server. `kind` is the program's key."""

    def __init__(self, store: Store, kind: str, program: Path, row: Row) -> None:
        self.store = store
        self.kind = kind
        self.program = program
        self.relay = relay.delay(store.group, store.endpoint.address, DISTANCE_MS)
        if row.section == "edits":
            self.relay.limit(EDITS_BYTES_PER_S)
        self.home = store.group.directory / "client"
        self.home.mkdir(exist_ok=True)

    def provide_old_version(self, row: Row, source: Path) -> None:
        endpoint = self.store.endpoint
        commands.run(self._command(replace(row, method="PUT"), source, endpoint), endpoint, self.home)
        shutil.copy(source, self.home)
        self.store.settle(SETTLE_SECONDS_MAX)

    def upload_and_download(self, row: Row, source: Path) -> dict[str, Slice]:
        """Returns a slice for each method. Comparing the download with the source verifies both."""
        copy = self.home / source.name
        with page_cache.pinned(source), page_cache.pinned(copy):
            upload = self._transfer(replace(row, method="PUT"), source)
            download = self._transfer(replace(row, method="GET"), copy)
            local_files.require_equal(source, copy)
        return {"PUT": upload, "GET": download}

    def _transfer(self, row: Row, local: Path) -> Slice:
        distant = replace(self.store.endpoint, address=self.relay.address)
        bytes_before = self.relay.bytes
        cpu_before = self.store.group.cpu_seconds()
        seconds = commands.run(self._command(row, local, distant), distant, self.home)
        is_settled = self.store.settle(SETTLE_SECONDS_MAX)
        cpu_seconds = self.store.group.cpu_seconds() - cpu_before
        wire_bytes = self.relay.bytes - bytes_before
        progress(f"  {self.store.label}: {row.method} in {seconds:.2f} s, {wire_bytes:,} bytes")
        return Slice(1, seconds, 0, cpu_seconds, is_settled=is_settled, wire_bytes=wire_bytes)

    def _command(self, row: Row, local: Path, endpoint: Endpoint) -> list[object]:
        is_upload = row.method == "PUT"
        # With --ignore-times, the peers do not first check whether the large file has changed.
        if self.kind == "rsync":
            words = ["--no-whole-file", "--times", "--recursive" if row.files else "--ignore-times"]
            words += ["--compress"] if row.section == "edits" else []
            slash = "/" if row.files else ""
            paths = [f"{local}{slash}", f"rsync://{endpoint.address}{endpoint.prefix}/{local.name}{slash}"]
        elif self.kind == "rclone":
            words = ["sync" if row.change == "sync" else "copyto", *RCLONE_FLAGS]
            words += [] if row.files else ["--ignore-times"]
            paths = [str(local), f":s3:{endpoint.prefix}/{local.name}"]
        elif row.change == "sync":
            words = ["sync"]
            paths = [str(local), f"hay:/{local.name}"]
        else:
            words = ["put" if is_upload else "get"]
            words += ["-r"] if row.files else []
            paths = [str(local), f"/{local.name}"]
        return [self.program, *words, *(paths if is_upload else reversed(paths))]


def next_source(row: Row, clients: list[Client], pair: int) -> Path:
    """Makes what all clients upload next: a new tree, or a new version of the file that they have."""
    assert row.change
    directory = clients[0].store.group.directory / "sources"
    if row.files:
        source = directory / f"{row.change}-{pair}"
        local_files.write_tree(source, row.files, row.size_bytes)
    elif row.section == "edits":
        source = directory / f"{row.change}-{pair}"
        new = directory / "new"
        # Rows share their servers, which must not have the contents yet.
        seed = zlib.crc32(source.name.encode()) % 10_000
        edited_files.write_versions(source, new, row.change, row.size_bytes, seed=seed)
        for client in clients if source.exists() else []:
            client.provide_old_version(row, source)
        new.replace(source)
    else:
        source = directory / LARGE_FILE
        if not source.exists():
            local_files.write_random(source, row.size_bytes)
            for client in clients:
                client.provide_old_version(row, source)
        local_files.edit(source, clients[0].home / LARGE_FILE, row.change)
    os.sync()
    return source
