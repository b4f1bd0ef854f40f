"""Writes two versions of the kinds of file that people edit. All but the archive hold a table of orders.

- SQLite and DuckDB write the database and the Parquet file, which has groups of 10,000 rows.
- The dump has the plain format of `pg_dump`. The archive holds text files of up to 64 KiB.
"""

import csv
import io
import random
import shutil
import sqlite3
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from . import contents
from .rows import CHANGED_MEMBERS, CHANGED_ROWS, KIB, MIB, Change

DUCKDB = Path(__file__).resolve().parent.parent / ".cache/duckdb/bin/duckdb"
# The approximate size of an order as text, and in a Parquet file.
ORDER_BYTES = 140
PARQUET_ORDER_BYTES = 95
# With DuckDB's default of 122,880, the last group alone would be a tenth of the file.
PARQUET_GROUP_ROWS = 10_000
MEMBER_BYTES_MAX = 64 * KIB

Order = tuple[int, str, str, str]


def write_versions(old: Path, new: Path, change: Change, size_bytes: int, seed: int) -> None:
    """Writes a file of about `size_bytes` before and after its edit. A first upload has no old version."""
    new.parent.mkdir(parents=True, exist_ok=True)
    count = size_bytes // ORDER_BYTES
    changed = set(random.Random(seed).sample(range(count), min(count, CHANGED_ROWS)))
    if change == "sqlite":
        _write_sqlite(old, _orders(count, seed))
        shutil.copy(old, new)
        with closing(sqlite3.connect(new)) as database, database:
            database.executemany("update orders set status = 'paid' where id = ?", [[id] for id in changed])
    elif change == "dump":
        _write_dump(old, _orders(count, seed))
        orders = _orders(count + count // 1000, seed)
        _write_dump(
            new, ((id, "refunded" if id in changed else status, *rest) for id, status, *rest in orders)
        )
    elif change == "first-dump":
        _write_dump(new, _orders(count, seed))
    elif change == "parquet":
        count = size_bytes // PARQUET_ORDER_BYTES
        _write_parquet(old, _orders(count, seed))
        _write_parquet(new, _orders(count + count // 1000, seed))
    else:
        count = 2 * size_bytes // MEMBER_BYTES_MAX
        _write_tar(old, count, set(), seed)
        _write_tar(
            new, count, set(random.Random(seed).sample(range(count), min(count, CHANGED_MEMBERS))), seed
        )


def _orders(count: int, seed: int) -> Iterator[Order]:
    """A larger count continues the same sequence."""
    source = random.Random(seed)
    notes = contents.text_pool(8 * MIB).decode().splitlines()
    for id in range(count):
        yield id, "open", source.randbytes(16).hex(), source.choice(notes)


def _write_sqlite(file: Path, orders: Iterator[Order]) -> None:
    with closing(sqlite3.connect(file)) as database, database:
        database.execute(
            "create table orders(id integer primary key, status text, reference text, note text)"
        )
        database.executemany("insert into orders values(?, ?, ?, ?)", orders)


def _write_dump(file: Path, orders: Iterator[tuple[object, ...]]) -> None:
    """The data section of pg_dump's plain format."""
    with file.open("w", encoding="utf-8", newline="") as output:
        output.write("COPY public.orders (id, status, reference, note) FROM stdin;\n")
        csv.writer(output, delimiter="\t", lineterminator="\n").writerows(orders)
        output.write("\\.\n")


def _write_parquet(file: Path, orders: Iterator[Order]) -> None:
    table = file.with_name("orders.csv")
    with table.open("w", encoding="utf-8", newline="") as output:
        csv.writer(output).writerows(orders)
    # Several threads would end the row groups at varying rows.
    statements = (
        f"set threads = 1; copy (from read_csv('{table.name}', header = false)) "
        f"to '{file.name}' (format parquet, row_group_size {PARQUET_GROUP_ROWS})"
    )
    subprocess.run([DUCKDB, "-no-init", "-c", statements], cwd=file.parent, check=True)
    table.unlink()


def _write_tar(file: Path, count: int, edited: set[int], seed: int) -> None:
    source = random.Random(seed)
    pool = contents.text_pool(8 * MIB)
    with tarfile.open(file, "w") as archive:
        for number in range(count):
            data = contents.content(pool, seed * count + number, source.randrange(KIB, MEMBER_BYTES_MAX))
            member = tarfile.TarInfo(contents.path(number).lstrip("/"))
            if number in edited:
                data = data[:KIB] + b"a new line\n" * 60 + data[KIB:]
                member.mtime = 1
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
