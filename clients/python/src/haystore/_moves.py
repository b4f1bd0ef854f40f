"""Moves that take several renames. Paths have no leading or trailing slash."""

import posixpath
from collections.abc import Iterator

from . import errors
from .client import Client


def plan(sources: list[str], directory: str, *, flatten: bool) -> dict[str, str]:
    """Maps sources into a directory, by their names or by their paths below their common parent."""
    selected = set(sources)
    tops = [source for source in sources if selected.isdisjoint(_ancestors(source))]
    if flatten:
        names = [posixpath.basename(top) for top in tops]
    else:
        parent = posixpath.commonpath([posixpath.dirname(top) for top in tops])
        names = [top.removeprefix(parent).lstrip("/") for top in tops]
    if len(set(names)) < len(names):
        raise ValueError(f"several sources would get the same name in {directory}; move them separately")
    moves = {top: posixpath.join(directory, name) for top, name in zip(tops, names, strict=True)}
    for old, new in moves.items():
        if old != new and any(path in moves for path in (new, *_ancestors(new))):
            raise errors.InvalidArgument(
                f"{new} is both a target and part of a source; choose another target"
            )
    return moves


def move(client: Client, source: str, target: str) -> None:
    """Renames an entry, or merges a directory into an existing one."""
    if source == target:
        return
    if client.exists(target + "/"):
        stat = client.stat(source)
        # Merging a link would empty the directory that it leads to.
        if stat["type"] == "directory" and stat["target"] is None:
            _merge(client, source, target)
            return
    client.rename(source, target, overwrite=True)


def _merge(client: Client, source: str, target: str) -> None:
    """Moves a directory's entries, and removes it. The target is not replaced, so it keeps its grants."""
    if source in _ancestors(target):
        raise errors.InvalidArgument(f"cannot move {source}/ into itself; choose a target outside it")
    entries = {posixpath.join(target, entry["name"].rstrip("/")): entry for entry in client.list(source)}
    # Moving a/b into a moves a/b/b to a/b, which must wait until the other entries have left.
    enclosing = {source, *_ancestors(source)}
    for new in sorted(entries, key=lambda path: path in enclosing):
        old = entries[new]["path"].strip("/")
        if entries[new]["type"] == "directory":
            move(client, old, new)
        else:
            client.rename(old, new, overwrite=True)
    try:
        client.delete(source + "/")
    except errors.DirectoryNotEmpty:
        if enclosing.isdisjoint(entries):
            raise


def _ancestors(path: str) -> Iterator[str]:
    while path:
        path = posixpath.dirname(path)
        yield path
