"""Measures what the MD5 of native writes costs, by running `hay server` without and with `--s3`.

Usage: python3 -m bench.md5_cost HAY_BINARY [MIB_PER_SIZE]
"""

import os
import re
import sys
import tempfile
import time
from http.client import HTTPConnection
from pathlib import Path

from .errors import BenchError
from .processes import Group, free_address

MIB = 1 << 20
SIZES = (4 << 10, MIB, 64 * MIB)
FILES_MAX = 5_000


def put(connection: HTTPConnection, token: str, name: str, data: bytes) -> None:
    connection.request("PUT", f"/api/nfs/files/{name}", data, {"Authorization": f"Bearer {token}"})
    response = connection.getresponse()
    if response.read() and response.status >= 300:
        raise BenchError(f"PUT {name} returned {response.status}")


def measure(binary: Path, total_bytes: int, has_s3: bool) -> None:
    with tempfile.TemporaryDirectory() as parent:
        group, address = Group(Path(parent, "server")), free_address()

        def first_write() -> str:
            text = (group.directory / "data/credentials.toml").read_text()
            token = "".join(re.findall(r'^token *= *"(.+)"', text, re.MULTILINE))
            put(HTTPConnection(address), token, "first", b"x")
            return token

        try:
            flags = ["--s3", free_address()] if has_s3 else []
            group.start("server", [binary, "server", "--dir", "data", "--http", address, *flags])
            token, connection = group.wait_for(first_write), HTTPConnection(address)
            for size in SIZES:
                count, cpu_before, seconds = min(total_bytes // size, FILES_MAX), group.cpu_seconds(), 0.0
                for number in range(count):
                    data, start = os.urandom(size), time.monotonic()
                    put(connection, token, f"{size}/{number}", data)
                    seconds += time.monotonic() - start
                cpu = group.cpu_seconds() - cpu_before
                print(f"s3={has_s3!s:5} {count:5} x {size:8} bytes: {cpu:6.2f} CPU s, {seconds:6.2f} s")
        finally:
            group.remove()


if __name__ == "__main__":
    mebibytes = int(sys.argv[2]) if len(sys.argv) > 2 else 1024
    for s3 in (False, True):
        measure(Path(sys.argv[1]).resolve(), mebibytes * MIB, s3)
