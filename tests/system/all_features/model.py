"""What one directory, its snapshots and its trash must hold. This module does no I/O.

A change that was not acknowledged may take effect at any later time. Its paths are then *uncertain*: they may have
the old or the new state, and are never changed again.
"""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager

# The states that each path may have. `None` is an absent file.
States = dict[str, set[str | None]]


def digest(data: bytes | None) -> str | None:
    return None if data is None else f"{len(data)}-{hashlib.sha256(data).hexdigest()[:16]}"


def check_tree(expected: States, found: dict[str, str | None], where: str) -> None:
    for path in sorted(expected.keys() | found.keys()):
        assert found.get(path) in expected.get(path, {None}), f"{path} in {where}"


class Model:
    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.files: States = {}
        self.snapshots: dict[str, States] = {}
        # Both hold pairs of a path and a digest. The second includes the first.
        self.trash_required: set[tuple[str, str]] = set()
        self.trash_allowed: set[tuple[str, str]] = set()

    def certain_paths(self) -> list[str]:
        return [path for path, states in self.files.items() if len(states) == 1]

    @contextmanager
    def changing(self, path: str, new: str | None, *, uses_trash: bool = True) -> Iterator[None]:
        """The change is acknowledged unless the block raises an exception."""
        (old,) = self.files.get(path, {None})
        trashed = {(path, old)} if old and uses_trash else set()
        self.files[path] = {old, new}
        self.trash_allowed |= trashed
        yield
        self.trash_required |= trashed
        if new:
            self.files[path] = {new}
        else:
            del self.files[path]

    @contextmanager
    def leaving_trash(self, item: tuple[str, str]) -> Iterator[None]:
        self.trash_required.remove(item)
        yield
        self.trash_allowed.remove(item)

    def check_trash(self, found: list[tuple[str, str]]) -> None:
        assert not self.trash_required - set(found), "the trash has lost items"
        assert not set(found) - self.trash_allowed, "the trash has unknown items"
        assert len(found) == len(set(found)), "the trash has an item twice"
