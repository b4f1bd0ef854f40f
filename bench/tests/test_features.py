"""The table of features: its rows, its files and its cells."""

import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from bench import local_files, table
from bench.features import JOBS
from bench.results import Results, SideResult, Slice
from bench.rows import BASELINE, ROWS, resolve

from .test_report import ROW, SETUP

FEATURE_ROWS = {row.name: row for row in ROWS if row.section == "features"}


class Features(unittest.TestCase):
    def test_the_rows_use_exactly_the_jobs(self) -> None:
        self.assertEqual({side.work for row in FEATURE_ROWS.values() for side in row.sides}, set(JOBS))

    def test_a_reference_needs_its_client(self) -> None:
        row = FEATURE_ROWS["features-hay-put"]
        self.assertEqual([side.work for side in resolve(row, {"hay"}, 1).sides], ["hay-put"])
        self.assertEqual([side.work for side in resolve(row, {"hay", "mc"}, 1).sides], ["hay-put", "mc-put"])

    def test_too_few_real_files_are_repeated(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        local_files.write_tree(root / "real", 2, 1)
        with patch.object(local_files, "REAL_FILES", root / "real"):
            local_files.copy_real_tree(root / "tree", 5)
        self.assertEqual(sum(path.is_file() for path in (root / "tree").rglob("*")), 5)

    def test_a_feature_is_compared_with_its_reference_and_with_the_older_binary(self) -> None:
        times = {"Own": 3, BASELINE.label: 12, "One PUT": 2}
        sides = [SideResult(label, "", [Slice(1, seconds, 0, 1)]) for label, seconds in times.items()]
        row = replace(ROW, name="features-chunked", title="Chunks", metric="time", sides=sides)
        text = table.render_sections(Results(SETUP, [row]))
        self.assertIn("| Chunks | 3.000 s | One PUT | 2.000 s | 1.50 |", text)
        self.assertIn("| Chunks | 4.00× |", text)
