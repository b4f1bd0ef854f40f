"""Compares two stored directories or files by merging their listings, as `hay diff` does."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from hashlib import sha256
from itertools import accumulate
from posixpath import basename
from typing import NamedTuple

from . import _download, errors
from ._http import Transport, encode_path
from .models import Difference, DiffTotals

# Memory for the added and removed files among which renames are sought at one time.
CANDIDATES_BYTES_MAX = 128 << 20
# The memory that such a file takes besides its path.
CANDIDATE_OVERHEAD_BYTES = 448


class Item(NamedTuple):
    """`path` is relative to the side. Directories and files that the caller may not read have no ETag."""

    path: str
    size: int
    etag: str | None


class Side:
    """A position in the listing of a stored directory, or a single file. `head` is None at the end."""

    def __init__(self, http: Transport, path: str, file_name: str, totals: DiffTotals) -> None:
        stat = _download.stat(http, path)
        self.is_file = stat["type"] == "file"
        self._http = http
        self._root = path if self.is_file else (path.removesuffix("/") + "/").removeprefix("/")
        self._items = (
            iter([Item(file_name, stat["size"], stat["etag"])]) if self.is_file else self._list(totals)
        )
        self.advance()

    def advance(self) -> None:
        self.head = next(self._items, None)

    def chunks(self, item: Item) -> dict[tuple[int, int], bytes]:
        """Maps the end and size of each chunk to its hash."""
        chunks = _download.list_chunks(self._http, self._path(item)).chunks
        ends = accumulate(chunk.size for chunk in chunks)
        return {(end, chunk.size): chunk.digest for end, chunk in zip(ends, chunks, strict=True)}

    def digest(self, item: Item) -> bytes:
        hasher = sha256()
        for piece in _download.read_verified(self._http, self._path(item)):
            hasher.update(piece)
        return hasher.digest()

    def _path(self, item: Item) -> str:
        return self._root if self.is_file else self._root + item.path

    def _list(self, totals: DiffTotals) -> Iterator[Item]:
        for entry in self._http.items(f"list/{encode_path(self._root)}", "entries", recursive=True):
            if entry["type"] in ("file", "directory"):
                yield Item(entry["path"].removeprefix(self._root), entry["size"], entry["etag"])
            else:
                totals.skipped += 1


class Candidates:
    """The files that are not reported yet, because they may have been renamed."""

    def __init__(self) -> None:
        self._removed: dict[str, Item] = {}
        self._added: dict[str, Item] = {}
        self.size_bytes = 0

    def push(self, item: Item, is_added: bool) -> None:
        (self._added if is_added else self._removed)[item.path] = item
        self.size_bytes += len(item.path.encode()) + CANDIDATE_OVERHEAD_BYTES

    def differences(self) -> Iterator[Difference]:
        # Equal names go first, so that the duplicates in a renamed directory keep theirs.
        yield from self._take_pairs(lambda item: basename(item.path))
        # All empty files have the same content, so only a name can relate two of them.
        yield from self._take_pairs(lambda item: "" if item.size else basename(item.path))
        for item in self._removed.values():
            yield {"difference": "removed", "path": item.path, "size": item.size}
        for item in self._added.values():
            yield {"difference": "added", "path": item.path, "size": item.size}

    def _take_pairs(self, name: Callable[[Item], str]) -> Iterator[Difference]:
        old_paths = defaultdict(list)
        for item in reversed(self._removed.values()):
            old_paths[item.etag, name(item)].append(item.path)
        for item in list(self._added.values()):
            if paths := old_paths.get((item.etag, name(item))):
                old = self._removed.pop(paths.pop())
                del self._added[item.path]
                yield {"difference": "renamed", "path": item.path, "from": old.path, "size": item.size}


def diff(
    old_http: Transport, old_path: str, new_http: Transport, new_path: str, totals: DiffTotals
) -> Iterator[Difference]:
    old = Side(old_http, old_path, basename(new_path), totals)
    new = Side(new_http, new_path, basename(new_path), totals)
    if old.is_file != new.is_file:
        raise errors.InvalidArgument(
            f"only one of {old_path} and {new_path} is a directory; pass two files or two directories"
        )
    for difference in _merge(old, new, totals):
        totals.counts[difference["difference"]] += 1
        totals.bytes[difference["difference"]] += difference["size"]
        yield difference


def _merge(old: Side, new: Side, totals: DiffTotals) -> Iterator[Difference]:
    candidates = Candidates()
    # Python orders strings by code point, which is the server's order of UTF-8 bytes.
    while heads := [side.head for side in (old, new) if side.head]:
        if old.head and new.head and old.head.path == new.head.path:
            if not new.head.path.endswith("/"):
                yield from _compare(old, old.head, new, new.head, totals)
            old.advance()
            new.advance()
            continue
        item = min(heads)
        side = new if item is new.head else old
        side.advance()
        is_directory = item.path.endswith("/")
        if is_directory and side.head and side.head.path.startswith(item.path):
            # Its entries are reported instead.
            continue
        if is_directory or not item.etag:
            yield {"difference": "added" if side is new else "removed", "path": item.path, "size": item.size}
        else:
            candidates.push(item, is_added=side is new)
        if candidates.size_bytes >= CANDIDATES_BYTES_MAX:
            totals.renames_complete = False
            yield from candidates.differences()
            candidates = Candidates()
    yield from candidates.differences()


def _compare(old: Side, before: Item, new: Side, after: Item, totals: DiffTotals) -> Iterator[Difference]:
    try:
        is_identical = _have_same_bytes(old, before, new, after)
    except errors.ConnectionFailed, errors.Unauthenticated:
        raise
    except errors.HaystoreError as error:
        yield {"difference": "unreadable", "path": after.path, "size": after.size, "message": str(error)}
        return
    if is_identical:
        totals.counts["identical"] += 1
        totals.bytes["identical"] += after.size
    else:
        yield {"difference": "changed", "path": after.path, "size": after.size}


def _have_same_bytes(old: Side, before: Item, new: Side, after: Item) -> bool:
    if not before.etag or not after.etag:
        side = "new" if before.etag else "old"
        raise errors.Forbidden(f"{after.path} cannot be read on the {side} side; `read` raises the cause")
    if before.size != after.size:
        return False
    if before.etag == after.etag:
        return True
    # An ETag depends on the chunk boundaries, so the bytes can still be equal.
    old_chunks = old.chunks(before)
    if any(old_chunks.get(span, digest) != digest for span, digest in new.chunks(after).items()):
        return False
    return old.digest(before) == new.digest(after)
