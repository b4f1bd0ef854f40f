"""The aged table's cells and saved results."""

import json
import unittest
from dataclasses import replace

from bench import table
from bench.aged_results import AgedResult, LiveSet, State
from bench.results import Results, merge
from bench.rows import MIB

from .test_report import SETUP

YOUNG = State({"4 KiB GET": 200}, 0, 300 * MIB, 40, 65.2, is_settled=True)
AGED = State({"4 KiB GET": 250}, 1.5, 1200 * MIB, 38, 120.4, is_settled=False)
RESULTS = Results(SETUP, [], aged=[AgedResult("Own", "Own 1.0 (abc)", LiveSet(), YOUNG, AGED)])


class Output(unittest.TestCase):
    def test_table_shows_both_figures_with_each_ratio(self) -> None:
        text = table.render_sections(RESULTS)
        for line in [
            "| CPU, 4 KiB GET | 200 → 250 µs (1.25×) |",
            "| Idle CPU | 0.0 → 1.5 ms/s |",
            "| Disk use | 300 → 1,200 MiB (4.00×) |",
            "| Open files | 40 → 38 (0.95×) |",
            "| Wait for background work | 65 s → 120 s (not settled) |",
        ]:
            self.assertIn(line, text.splitlines())
        self.assertIn("257 MiB of live data. Own 1.0.", " ".join(text.split()))

    def test_results_survive_json_and_merging(self) -> None:
        self.assertEqual(Results.from_json(RESULTS.to_json()), RESULTS)
        self.assertEqual(merge([RESULTS, Results(SETUP, [])]), RESULTS)

    def test_results_from_before_the_table_load(self) -> None:
        data = json.loads(RESULTS.to_json())
        del data["aged"]
        self.assertEqual(Results.from_json(json.dumps(data)), replace(RESULTS, aged=[]))
