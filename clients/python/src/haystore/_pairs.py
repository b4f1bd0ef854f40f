"""Applies fsspec's rules for the sources and targets of `get` and `put`, so that the files can be batched."""

from collections.abc import Iterable
from typing import Any

from fsspec.spec import AbstractFileSystem

Pair = tuple[Any, Any]


class PairRecorder(AbstractFileSystem):
    """A view of a file system whose `get` and `put` only record each source with its target."""

    cachable = False

    def __init__(self, fs: AbstractFileSystem) -> None:
        super().__init__()
        self._fs = fs
        self._strip_protocol = fs._strip_protocol
        self.exists = fs.exists
        # The types of listed names. fsspec would ask the server again for each match of a pattern.
        self._types: dict[str, str] = {}
        self.pairs: list[Pair] = []

    def glob(self, path: str, **kwargs: Any) -> list[str]:
        return self._remember(self._fs.glob(path, **kwargs | {"detail": True}).values())

    def find(self, path: str, **kwargs: Any) -> list[str]:
        if self._types.get(path) == "file":
            return [path]
        return self._remember(self._fs.find(path, **kwargs | {"detail": True}).values())

    def isdir(self, path: str) -> bool:
        return self._types[path] == "directory" if path in self._types else bool(self._fs.isdir(path))

    def get_file(self, source: Any, target: Any, **_: Any) -> None:
        self.pairs.append((source, target))

    put_file = get_file

    def _remember(self, infos: Iterable[dict[str, Any]]) -> list[str]:
        types = {info["name"]: info["type"] for info in infos}
        self._types.update(types)
        return list(types)


def can_batch(pairs: list[Pair]) -> bool:
    """Batches change the order of the files, which matters if two have the same target."""
    return 1 < len(pairs) == len({str(target) for _, target in pairs})
