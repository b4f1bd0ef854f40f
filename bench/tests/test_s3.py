"""The table of S3 requests on three machines: its rows, its clients' checks, and its mean."""

import random
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock, patch

from bench import bodiless, contents, table, uploads
from bench.client import Endpoint
from bench.errors import BenchError
from bench.results import Results, SideResult, Slice, mean_lead
from bench.rows import BASELINE, KIB, MACHINES, MIB, ROWS, resolve
from bench.runner import STARTS_MAX, Runner
from bench.s3_store import S3Store, leads_filers
from bench.servers import LAUNCHERS
from bench.wrk import Summary

from .test_report import ROW, SETUP, side

S3_ROWS = [row for row in ROWS if row.section == "s3"]


class Rows(unittest.TestCase):
    def test_every_row_has_all_systems_and_clients_that_the_machines_can_share(self) -> None:
        for row in S3_ROWS:
            programs = [each.system.program for each in row.sides if each.system.launcher in LAUNCHERS]
            self.assertEqual(programs, ["hay", "baseline", "weed", "minio", "garage"])
            self.assertTrue(row.connections == 1 or row.connections % MACHINES == 0, row.name)
            self.assertEqual(len(resolve(row, {"hay", "baseline"}, 1).sides), 2)

    def test_a_store_that_returns_to_a_size_does_not_write_the_same_contents_again(self) -> None:
        store = S3Store(S3_ROWS[0].sides[0].system, Mock(), Endpoint("", ""), Path(), b"")
        store.next_write += 100
        unused = store.next_write
        for row in S3_ROWS:
            store.prepare(row, 0)
        self.assertEqual(store.next_write, unused)

    def test_names_are_unique(self) -> None:
        self.assertEqual(len({row.name for row in ROWS}), len(ROWS))


class Start(unittest.TestCase):
    def starts(self, is_idle: list[bool]) -> int:
        row = S3_ROWS[0]
        launcher = Mock()
        with (
            tempfile.TemporaryDirectory() as directory,
            patch.dict(LAUNCHERS, {row.sides[0].system.launcher: launcher}),
            patch("bench.contents.POOL_BYTES", KIB),
            patch.object(S3Store, "wait_for_volumes"),
            patch.object(S3Store, "settle", side_effect=is_idle),
        ):
            Runner(Path(directory), {"hay": Path()}, 1, 1)._store(row, row.sides[0])
        return launcher.call_count

    def test_servers_that_stay_busy_are_replaced_a_few_times(self) -> None:
        self.assertEqual(self.starts([True]), 1)
        self.assertEqual(self.starts([False, False, True]), 3)
        self.assertRaisesRegex(BenchError, "idle", self.starts, [False] * STARTS_MAX)


class Clients(unittest.TestCase):
    def test_a_request_is_signed_for_its_machine(self) -> None:
        request = bodiless.encode(Endpoint("127.0.0.2:1", "/bench", s3_key=("id", "secret")), "HEAD", "/a")
        self.assertTrue(request.startswith(b"HEAD /bench/a HTTP/1.1\r\nhost: 127.0.0.2:1\r\n"))
        self.assertRegex(request, rb"(?s)UNSIGNED-PAYLOAD.*Signature=[0-9a-f]{64}\r\n\r\n$")

    def test_a_response_needs_all_headers_the_expected_status_and_no_body(self) -> None:
        response = b"HTTP/1.1 404 Not Found\r\nContent-Length: 9\r\n\r\n"
        self.assertFalse(bodiless.is_complete(response[:-1], 404))
        self.assertTrue(bodiless.is_complete(response, 404))
        self.assertRaises(BenchError, bodiless.is_complete, response, 200)
        self.assertRaises(BenchError, bodiless.is_complete, response + b"body", 404)

    def test_an_upload_id_is_escaped_for_the_signature(self) -> None:
        self.assertEqual(uploads.upload_query(b"<UploadId>a/b&amp;=</UploadId>"), "uploadId=a%2Fb%26%3D")
        self.assertRaises(BenchError, uploads.upload_query, b"<Error/>")

    def test_a_completion_numbers_its_parts_from_one_and_can_fail_with_status_200(self) -> None:
        self.assertIn(b"<PartNumber>2</PartNumber><ETag>b</ETag>", uploads.completion(["a", "b"]))
        uploads.require_completed(b'<CompleteMultipartUploadResult xmlns="">')
        self.assertRaises(BenchError, uploads.require_completed, b"<Error/>")

    def test_a_reused_body_shares_no_block_with_an_earlier_file(self) -> None:
        pool = random.Random(1).randbytes(MIB)
        body = bytearray(32 * KIB)
        blocks: set[bytes] = set()
        for number in range(100):
            contents.fill(body, pool, number)
            blocks.update(bytes(body[start : start + 4 * KIB]) for start in range(0, len(body), 4 * KIB))
        self.assertEqual(len(blocks), 800)


class Report(unittest.TestCase):
    def test_latencies_are_summarised(self) -> None:
        summary = Summary.of([n / 1e6 for n in range(1000, 0, -1)], 2)
        self.assertEqual(summary, Summary(1000, 2, 990, max_us=1000, latency_samples=1000))

    def test_only_a_leading_filer_makes_its_machine_the_leader(self) -> None:
        metrics = b'hay_leader{role="master"} %d\nhay_leader{role="filer"} %d\n'
        self.assertTrue(leads_filers(metrics % (0, 1)))
        self.assertFalse(leads_filers(metrics % (1, 0)))

    def test_a_baseline_is_compared_in_throughput_and_cpu_time(self) -> None:
        own = SideResult("Own", "", [Slice(2000, 1, 0, 1, leader_cpu_seconds=0.2)])
        old = SideResult(BASELINE.label, "", [Slice(1000, 1, 0, 1, leader_cpu_seconds=0.5)])
        text = table.render_sections(Results(SETUP, [replace(ROW, sides=[own, old])]))
        self.assertIn("| 2.00× | 1,000 µs → 500 µs (0.50×) | 500 µs → 100 µs (0.20×) |", text)

    def test_the_readme_has_four_rows_and_the_mean_of_all(self) -> None:
        rows = [replace(ROW, name=row.name, sides=[side("Own", 100), side("A", 200)]) for row in S3_ROWS]
        lines = table.render_readme(rows).splitlines()
        self.assertEqual(lines[0], "| S3 request | Own | A 1.0 | Ratio to the fastest peer |")
        self.assertEqual(lines[2:-1], ["| 4 KiB GET | 100/s | **200/s** | 0.50 |"] * 4)
        self.assertEqual(lines[-1], f"| Geometric mean of {len(rows)} kinds |  |  | 0.50 |")

    def test_the_mean_takes_the_fastest_peer_of_each_row_and_ignores_the_baseline(self) -> None:
        own = side("Own", 800)
        baseline = side(BASELINE.label, 9000)
        rows = [
            replace(ROW, name=S3_ROWS[0].name, sides=[own, side("A", 100), side("B", 50), baseline]),
            replace(ROW, name=S3_ROWS[1].name, sides=[own, side("A", 100), side("B", 1600), baseline]),
        ]
        self.assertIn("fastest peer: **2.00**", table.render(Results(SETUP, rows)))
        self.assertIsNone(mean_lead([replace(ROW, sides=[own, baseline])]))
        self.assertNotIn("fastest peer", table.render(Results(SETUP, [ROW])))
