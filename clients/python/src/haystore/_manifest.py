"""Computes a file's ETag from its chunks, as crates/common/src/manifest.rs defines it."""

import struct
from hashlib import sha256
from typing import NamedTuple

CHUNK_BYTES = 8 << 20
CHUNKS_IN_FLIGHT = 4
FANOUT = 1024


class Chunk(NamedTuple):
    digest: bytes
    size: int

    @staticmethod
    def of(data: bytes | memoryview) -> Chunk:
        return Chunk(sha256(data).digest(), len(data))


def etag_of(chunks: list[Chunk]) -> str:
    nodes, level = chunks or [Chunk.of(b"")], 0
    while len(nodes) > 1:
        nodes = [_node(level, nodes[start : start + FANOUT]) for start in range(0, len(nodes), FANOUT)]
        level += 1
    return f'"{nodes[0].digest.hex()}"'


def _node(level: int, children: list[Chunk]) -> Chunk:
    size = sum(child.size for child in children)
    header = struct.pack("<4sBBHQ", b"HYMF", 1, level, len(children), size)
    return Chunk(sha256(header + b"".join(struct.pack("<32sQ", *child) for child in children)).digest(), size)
