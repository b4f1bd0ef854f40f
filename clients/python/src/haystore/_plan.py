"""Decides which bytes of a file are sent, as cli/src/files/delta/plan.rs does. Does no I/O.

Each changed range is split into full chunks and a shorter *remainder*. The upload has all full chunks first,
so the server keeps them as they arrive. It stores only the remainders again.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Literal

from ._manifest import CHUNK_BYTES, Chunk
from ._matcher import Match

# The server's limit for the parts of one file.
PARTS_MAX = 2048
# Each run of reused chunks can add three parts: itself, full chunks and a remainder.
RUNS_MAX = PARTS_MAX // 3 - 1
# A shorter chunk beside a change is sent with it, so that repeated edits do not fragment the file.
EDGE_CHUNK_BYTES_MIN = 1 << 20


@dataclass
class Extent:
    """The local bytes from `start` to `end`, which the server finds at `offset` in `source`."""

    source: Literal["base", "upload"]
    start: int
    end: int
    offset: int = 0
    # Those of the upload are known only once it has been sent.
    chunks: list[Chunk] = field(default_factory=list)

    @property
    def length(self) -> int:
        return self.end - self.start


def plan(base: list[Chunk], matches: Mapping[int, Match], size: int) -> list[Extent]:
    """Returns the extents of a local file of `size` bytes, in order."""
    runs = _reused_runs(base, matches, size)
    for run in runs:
        _drop_short_ends(run, size)
    longest = sorted((run for run in runs if run.chunks), key=lambda run: -run.length)[:RUNS_MAX]
    extents: list[Extent] = []
    position = 0
    for run in sorted(longest, key=lambda run: run.start):
        extents += [*_changed(position, run.start), run]
        position = run.end
    extents += _changed(position, size)

    upload_bytes = 0
    for extent in upload_order(extents):
        extent.offset = upload_bytes
        upload_bytes += extent.length
    return extents


def upload_order(extents: list[Extent]) -> list[Extent]:
    sent = [extent for extent in extents if extent.source == "upload"]
    return sorted(sent, key=lambda extent: extent.length < CHUNK_BYTES)


def _changed(start: int, end: int) -> Iterator[Extent]:
    remainder = end - (end - start) % CHUNK_BYTES
    if start < remainder:
        yield Extent("upload", start, remainder)
    if remainder < end:
        yield Extent("upload", remainder, end)


def _reused_runs(base: list[Chunk], matches: Mapping[int, Match], size: int) -> list[Extent]:
    """Returns the ranges whose chunks are consecutive in both files. They do not overlap in the local one."""
    offsets = list(accumulate((chunk.size for chunk in base), initial=0))
    runs: list[Extent] = []
    for start, number in sorted((match.offset, number) for number, match in matches.items()):
        chunk = base[number]
        end = start + chunk.size
        last = runs[-1] if runs else None
        # An append fills up the last chunk, so that the file has the chunks of a plain upload.
        is_extended = number == len(base) - 1 and chunk.size < CHUNK_BYTES and end < size
        if is_extended or (last and start < last.end):
            continue
        if last and last.end == start and last.offset + last.length == offsets[number]:
            last.end = end
            last.chunks.append(chunk)
        else:
            runs.append(Extent("base", start, end, offsets[number], [chunk]))
    return runs


def _drop_short_ends(run: Extent, size: int) -> None:
    if run.start > 0 and run.chunks[0].size < EDGE_CHUNK_BYTES_MIN:
        dropped = run.chunks.pop(0)
        run.start += dropped.size
        run.offset += dropped.size
    if run.chunks and run.end < size and run.chunks[-1].size < EDGE_CHUNK_BYTES_MIN:
        run.end -= run.chunks.pop().size
