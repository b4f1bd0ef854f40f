"""Finds the chunks of a stored file in a local file, as cli/src/files/matcher.rs does. All I/O is passed in.

A *shift* is a chunk's local offset minus its stored one. Chunks are hashed at the last shift that matched.
After a difference, samples of later chunks, their *anchors*, are searched for at growing intervals.
"""

from collections.abc import Callable, Iterator
from hashlib import sha256
from itertools import accumulate, islice
from typing import NamedTuple
from zlib import crc32

from ._manifest import Chunk

# The size of an anchor. A shorter chunk has none.
ANCHOR_BYTES = 1 << 10
# Anchors that are fetched at once.
ANCHORS_PER_FETCH = 8
# Occurrences of one anchor at which the chunk is hashed. Repetitive data has many.
ANCHOR_CANDIDATES_MAX = 2
# An anchor is searched for at least this far on each side of its expected position.
ANCHOR_SEARCH_BYTES_MIN = 8 << 20
# The search for matching chunks before a found one ends after this many consecutive differences.
MATCH_MISSES_MAX = 3
# Bytes of the local file that are hashed or searched at a time. They fit a CPU's cache.
BLOCK_BYTES = 256 << 10


class Match(NamedTuple):
    """Where the local file has a chunk. The CRC-32 detects a later change without another SHA-256."""

    offset: int
    checksum: int


class Matcher:
    """`read_local` takes an offset and a length, and `read_anchors` takes stored offsets."""

    def __init__(
        self,
        chunks: list[Chunk],
        local_size: int,
        read_local: Callable[[int, int], bytes],
        read_anchors: Callable[[list[int]], list[bytes]],
    ) -> None:
        self._chunks = chunks
        self._offsets = list(accumulate((chunk.size for chunk in chunks), initial=0))
        self._local_size = local_size
        self._read_local = read_local
        self._read_anchors = read_anchors
        self._shift = 0
        # The shift after the last edit, however much was inserted or removed.
        self._end_shift = local_size - self._offsets[-1]
        # How much more may be searched outside the windows. It is one pass over the larger file.
        self._far_search_bytes = max(local_size, self._offsets[-1])
        self.matches: dict[int, Match] = {}
        # The chunk numbers and shifts that have been hashed in vain.
        self._misses: set[tuple[int, int]] = set()
        self._anchors: dict[int, bytes] = {}

    def find(self) -> None:
        """Fills `matches`, by chunk number. They stay valid if a read raises."""
        number = 0
        while number < len(self._chunks):
            if not self._try_shift(number, self._shift):
                number = self._pass_difference(number)
            number += 1

    def _fits(self, number: int, shift: int) -> bool:
        return self._offsets[number] + shift >= 0 and self._offsets[number + 1] + shift <= self._local_size

    def _try_shift(self, number: int, shift: int) -> bool:
        """Records a match if the chunk is at `shift`."""
        if (number, shift) in self._misses or not self._fits(number, shift):
            return False
        start = self._offsets[number] + shift
        end = start + self._chunks[number].size
        hasher = sha256()
        checksum = 0
        for offset in range(start, end, BLOCK_BYTES):
            block = self._read_local(offset, min(BLOCK_BYTES, end - offset))
            hasher.update(block)
            checksum = crc32(block, checksum)
        if hasher.digest() != self._chunks[number].digest:
            self._misses.add((number, shift))
            return False
        self.matches[number] = Match(start, checksum)
        self._shift = shift
        return True

    def _pass_difference(self, first: int) -> int:
        """Looks for a match from a differing chunk on. Returns its number, or else that of the last chunk."""
        last = len(self._chunks) - 1
        probes = [number for number in _probes(first, last) if self._chunks[number].size <= self._local_size]
        for index, number in enumerate(probes):
            if self._chunks[number].size < ANCHOR_BYTES:
                is_found = self._try_shift(number, self._end_shift)
            else:
                if number not in self._anchors:
                    self._fetch_anchors(probes[index : index + ANCHORS_PER_FETCH])
                # The windows grow as the intervals do, so together they cover the file about once.
                radius = max(ANCHOR_SEARCH_BYTES_MIN, (self._offsets[number] - self._offsets[first]) // 8)
                is_found = self._locate(number, self._anchors.pop(number), radius)
            if is_found:
                self._match_backwards(range(first, number))
                return number
        return last

    def _anchor_offset(self, number: int) -> int:
        """The hash chooses it, because all chunks may start with padding or a header."""
        chunk = self._chunks[number]
        positions = chunk.size - ANCHOR_BYTES + 1
        return self._offsets[number] + int.from_bytes(chunk.digest[:4], "big") % positions

    def _fetch_anchors(self, numbers: list[int]) -> None:
        missing = [n for n in numbers if n not in self._anchors and self._chunks[n].size >= ANCHOR_BYTES]
        fetched = self._read_anchors([self._anchor_offset(number) for number in missing])
        self._anchors.update(zip(missing, fetched, strict=True))

    def _locate(self, number: int, anchor: bytes, radius: int) -> bool:
        """Looks for a chunk at the likely shifts, and then outwards from the current one."""
        stored = self._anchor_offset(number)
        for shift in (self._shift, self._end_shift):
            is_likely = self._fits(number, shift) and self._read_local(stored + shift, ANCHOR_BYTES) == anchor
            if is_likely and self._try_shift(number, shift):
                return True
        # A run of zeros says nothing about a position.
        if len(set(anchor)) <= 1:
            return False
        candidates = islice(self._occurrences(anchor, stored + self._shift, radius), ANCHOR_CANDIDATES_MAX)
        return any(self._try_shift(number, offset - stored) for offset in candidates)

    def _occurrences(self, anchor: bytes, expected: int, radius: int) -> Iterator[int]:
        middle = max(expected, 0) // BLOCK_BYTES * BLOCK_BYTES
        # An edit may account for all growth that is still unexplained, so one side goes that much further.
        growth = self._end_shift - self._shift
        for distance in range(0, radius + abs(growth) + 1, BLOCK_BYTES):
            starts = [middle + distance, middle - distance - BLOCK_BYTES]
            if distance > radius:
                if self._far_search_bytes < BLOCK_BYTES:
                    return
                self._far_search_bytes -= BLOCK_BYTES
                starts = starts[:1] if growth > 0 else starts[1:]
            for start in starts:
                if not 0 <= start < self._local_size:
                    continue
                block = self._read_local(start, BLOCK_BYTES + ANCHOR_BYTES - 1)
                found = block.find(anchor)
                while found >= 0:
                    yield start + found
                    found = block.find(anchor, found + ANCHOR_BYTES)

    def _match_backwards(self, passed: range) -> None:
        """Tries the new shift on the chunks that the search has passed."""
        misses = 0
        for number in reversed(passed):
            misses = 0 if self._try_shift(number, self._shift) else misses + 1
            if misses == MATCH_MISSES_MAX:
                return


def _probes(first: int, last: int) -> Iterator[int]:
    """The chunks to look for after a difference. Their count is logarithmic, so an unrelated file costs little."""
    distance = 1
    while first + distance < last:
        yield first + distance
        distance += 1 + distance // 4
    yield last
