"""The name and content of each numbered file. lua/common.lua and lua/put.lua compute the same."""

import random
from itertools import accumulate
from string import ascii_lowercase

from .rows import KIB, MIB

# Contents are windows into a pool of random bytes, so that neighbouring files do not compress together.
POOL_BYTES = 80 * MIB
# The file's number recurs at this interval, so that no chunk of any file equals another.
STAMP_INTERVAL_BYTES = 4 * KIB
# Text has this many different words, and enough different lines that few recur within a compressor's window.
TEXT_WORDS = 2_000
TEXT_LINES = 100_000
WORDS_PER_LINE = 12


def text_pool(size_bytes: int) -> bytes:
    """Lines of random words, whose frequencies follow Zipf's law as those of a language do."""
    source = random.Random(0)
    words = ["".join(source.choices(ascii_lowercase, k=source.randint(2, 10))) for _ in range(TEXT_WORDS)]
    weights = list(accumulate(1 / rank for rank in range(1, TEXT_WORDS + 1)))
    lines = [
        " ".join(source.choices(words, cum_weights=weights, k=WORDS_PER_LINE)) for _ in range(TEXT_LINES)
    ]
    pool = bytearray()
    while len(pool) < size_bytes:
        pool += f"{source.choice(lines)}\n".encode()
    return bytes(pool[:size_bytes])


def path(number: int) -> str:
    return f"/d{number // 1000:06}/f{number:09}"


def content(pool: bytes, number: int, size_bytes: int) -> bytes:
    body = bytearray(size_bytes)
    fill(body, pool, number)
    return bytes(body)


def fill(body: bytearray, pool: bytes, number: int) -> None:
    """Overwrites `body` with the content of a file of its size, without allocating another buffer."""
    start = number * len(body) % (len(pool) - len(body) - 1)
    memoryview(body)[:] = memoryview(pool)[start : start + len(body)]
    stamp = b"%09d" % number
    for offset in range(0, len(body) - len(stamp) + 1, STAMP_INTERVAL_BYTES):
        body[offset : offset + len(stamp)] = stamp
