"""Clusters with one process for each machine: their load, and their further figures."""

import unittest
from dataclasses import replace

from bench import table, wrk
from bench.client import Endpoint
from bench.errors import BenchError
from bench.machines_store import parse_replica_read_bytes
from bench.processes import free_port
from bench.results import Results, SideResult, Slice

from .test_report import PEER, ROW, SETUP


class Load(unittest.TestCase):
    def test_machines_cannot_get_unequal_numbers_of_connections(self) -> None:
        endpoint = Endpoint("127.0.0.1:1", "/bench", other_addresses=("127.0.0.2:1", "127.0.0.3:1"))
        with self.assertRaisesRegex(BenchError, "equally"):
            wrk.run_timed(endpoint, "get.lua", 16, 1, {}, 1)

    def test_ranges_of_ports_do_not_overlap(self) -> None:
        firsts = [free_port(count=7) for _ in range(100)]
        self.assertEqual(len({first + offset for first in firsts for offset in range(7)}), 700)


class Report(unittest.TestCase):
    def test_replica_reads_are_summed_over_machines(self) -> None:
        metrics = b"""# TYPE hay_replica_read_bytes_total counter
hay_replica_read_bytes_total{replica="local"} 5
hay_replica_read_bytes_total{replica="remote"} 20
hay_other_bytes_total{replica="local"} 300
hay_replica_read_bytes_total{role="gateway",replica="local"} 4000
"""
        self.assertEqual(parse_replica_read_bytes(metrics), (4005, 20))

    def test_saved_results_give_the_local_share_and_the_imbalance_of_all_slices(self) -> None:
        first = Slice(30, 1, 1, 1, machine_requests=[12, 9, 9], local_read_bytes=30)
        second = Slice(30, 1, 1, 1, machine_requests=[9, 10, 11], local_read_bytes=10, remote_read_bytes=20)
        row = replace(ROW, sides=[SideResult("Own", "", [first, second])])
        text = table.render(Results.from_json(Results(SETUP, [row]).to_json()))
        self.assertRegex(text, r"\| Local reads \|\n.*\n.*\| 67% \|\n")
        self.assertIn("at most 5% more requests", text.replace("\n", " "))
        self.assertNotRegex(table.render(Results(SETUP, [replace(ROW, sides=[PEER])])), "Local|busiest")
