"""The rows, the contents, and the parsing of wrk's and the kernel's output."""

import json
import random
import unittest
import zlib

from bench import contents, wrk
from bench.erasure import Shard, worst_loss
from bench.errors import BenchError
from bench.processes import parse_stat
from bench.rows import KIB, MIB, ROWS, resolve
from bench.runner import store_name


def output(requests: int = 100, size_bytes: int = 120_000, **errors: int) -> str:
    report: dict[str, object] = {
        "requests": requests,
        "duration_us": 2_000_000,
        "bytes": size_bytes,
        "p99_us": 900,
        "max_us": 1200,
    }
    report |= {"sent_by_thread": []}
    return (
        f"Running 2s test\nRequests/sec: 50.00\n{json.dumps({**report, 'errors': {'read': 0, **errors}})}\n"
    )


class Parsing(unittest.TestCase):
    def test_a_clean_slice_is_parsed(self) -> None:
        self.assertEqual(
            wrk.parse_timed(output(), KIB), wrk.Summary(100, 2, 900, max_us=1200, latency_samples=100)
        )

    def test_errors_missing_bodies_and_missing_results_fail_a_slice(self) -> None:
        for text in [
            output(status=1),
            output(read=1),
            output(requests=0),
            output(size_bytes=20_000),
            "Running",
        ]:
            with self.subTest(text):
                self.assertRaises(BenchError, wrk.parse_timed, text, KIB)

    def test_an_unfinished_large_response_counts_towards_the_rate(self) -> None:
        summary = wrk.parse_timed(output(requests=2, size_bytes=5 * MIB), 2 * MIB)
        self.assertEqual(summary.requests / summary.seconds, 1.25)

    def test_a_fill_needs_every_response(self) -> None:
        wrk.parse_counted('{"answered": 100}\n', 100)
        self.assertRaises(BenchError, wrk.parse_counted, output(), 100)

    def test_cpu_time_includes_exited_children(self) -> None:
        self.assertEqual(parse_stat(b"9 (a) b) S 7 9 9 0 -1 0 5 5 5 5 1000 200 30 4 20 0 1"), (7, 1234))


class Load(unittest.TestCase):
    def test_contents_are_distinct_and_do_not_compress_together(self) -> None:
        pool = random.Random(1).randbytes(MIB)
        files = [contents.content(pool, number, KIB) for number in range(3000)]
        self.assertEqual(({len(file) for file in files}, len(set(files))), ({KIB}, 3000))
        self.assertGreater(len(zlib.compress(b"".join(files[:100]))), 99 * KIB)

    def test_text_compresses_to_about_a_third(self) -> None:
        text = contents.content(contents.text_pool(2 * MIB), 1, MIB)
        self.assertAlmostEqual(len(zlib.compress(text)) / MIB, 1 / 3, delta=0.07)

    def test_a_read_row_finds_exactly_its_files_in_a_shared_store(self) -> None:
        programs = {side.system.program for row in ROWS for side in row.sides}
        held: dict[str, tuple[float, int]] = {}
        for row in ROWS:
            for side in resolve(row, programs, 1).sides:
                name = store_name(side) + (f"/{row.size_bytes}" if row.section == "s3" else "")
                files, size_bytes = held.get(name, (0, row.size_bytes))
                if row.method == "GET" and not row.change:
                    self.assertLessEqual(files, side.files, row.name)
                    self.assertEqual(size_bytes, row.size_bytes, row.name)
                held[name] = (side.files or float("inf"), row.size_bytes)

    def test_the_killed_servers_hold_the_most_data_that_can_be_lost(self) -> None:
        def shards(servers: str) -> list[Shard]:
            return [Shard(server, 1, number, MIB) for number, server in enumerate(servers)]

        self.assertEqual(worst_loss(shards("abcd"), 2), (1, ("a", "b")))
        self.assertEqual(worst_loss(shards("aaabca"), 4), (0.25, ("b", "c")))
        self.assertRaises(BenchError, worst_loss, shards("aabbcc"), 4)

    def test_resolve_scales_counts_and_drops_sides_without_a_program(self) -> None:
        (small_reads,) = (row for row in ROWS if row.name == "get-50k")
        row = resolve(small_reads, {"hay", "weed"}, 0.01)
        self.assertEqual(
            [(side.system.program, side.files) for side in row.sides], [("hay", 500), ("weed", 500)]
        )
