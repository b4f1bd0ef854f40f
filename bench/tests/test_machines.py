"""The table with one process for each machine: its rows, its checks of redundancy, and its further figures."""

import tempfile
import unittest
from dataclasses import replace
from pathlib import Path

from bench import table, wrk
from bench.client import Endpoint
from bench.errors import BenchError
from bench.machines_store import parse_replica_read_bytes, require_replicas, require_shards
from bench.processes import free_port
from bench.results import Results, SideResult, Slice
from bench.rows import ROWS
from bench.servers import LAUNCHERS

from .test_report import PEER, ROW, SETUP


class Redundancy(unittest.TestCase):
    def setUp(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.machines = [root / f"machine-{n}" for n in range(3)]

    def write(self, machine: int, name: str, content: bytes) -> None:
        path = self.machines[machine] / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)

    def test_only_the_volumes_of_distinct_machines_count_as_replicas(self) -> None:
        for machine, name in (0, "1.dat"), (0, "2.dat"), (1, "1.dat"), (2, "metadata.log"):
            self.write(machine, name, b"before probe after")
        self.write(2, "empty.dat", b"")
        self.write(2, "other.dat", b"other")
        require_replicas(self.machines, "*.dat", [b"probe"], 2)
        for replicas in 1, 3:
            with self.assertRaisesRegex(BenchError, r"have \[2\]"):
                require_replicas(self.machines, "*.dat", [b"probe"], replicas)

    def test_one_file_may_have_more_replicas_but_none_fewer(self) -> None:
        for machine, content in enumerate([b"once twice thrice", b"twice thrice", b"thrice"]):
            self.write(machine, "1.dat", content)
        require_replicas(self.machines, "*.dat", [b"twice", b"thrice"], 2)
        self.assertRaises(BenchError, require_replicas, self.machines, "*.dat", [b"twice", b"once"], 2)

    def test_every_drive_needs_a_shard_of_half_the_object(self) -> None:
        for machine in 0, 1:
            self.write(machine, "object/version/part.1", bytes(50))
        self.assertRaises(BenchError, require_shards, self.machines, "object", 100)
        self.write(2, "object/xl.meta", bytes(50))
        require_shards(self.machines, "object", 100)
        self.assertRaises(BenchError, require_shards, self.machines, "object", 150)


class Load(unittest.TestCase):
    def test_the_sides_of_a_row_are_equally_redundant_or_say_otherwise(self) -> None:
        for row in (row for row in ROWS if row.section == "machines"):
            replicas = int(row.store.removeprefix("r"))
            for system in (side.system for side in row.sides):
                self.assertIn(system.launcher, LAUNCHERS)
                if system.program == "minio":
                    self.assertEqual("less redundant" in system.label, replicas > 2, row.name)
                else:
                    self.assertEqual(system.replicas, replicas, row.name)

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
