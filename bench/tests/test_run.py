"""How long a run measures, and which tables it writes."""

import io
import re
import tempfile
import unittest
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock, patch

from bench import __main__ as command
from bench import table
from bench.errors import BenchError
from bench.results import Results
from bench.rows import AGED, GIB, INTERNET, MIRROR, ROWS, SECTIONS
from bench.runner import Runner

from .test_report import ROW, SETUP, side


class Run(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(redirect_stdout(io.StringIO()))
        self.enterContext(redirect_stderr(io.StringIO()))

    def pairs_taken(
        self, own: list[int], peer: list[int], free_bytes: int = 100 * GIB, pairs_max: int | None = None
    ) -> int:
        so_far = replace(ROW, sides=[])
        with patch("shutil.disk_usage", return_value=Mock(free=free_bytes)):
            for pair in Runner(self.directory, {}, 3, 1, pairs_max=pairs_max).pair_numbers(ROWS[0], so_far):
                so_far.sides[:] = [side("Own", *own[: pair + 1]), side("Peer", *peer[: pair + 1])]
        return so_far.pairs

    def test_a_row_is_measured_until_its_ratio_agrees(self) -> None:
        self.assertEqual(self.pairs_taken([2, 4, 6], [1, 2, 3]), 3)
        self.assertEqual(self.pairs_taken([2, 4, 12, 4, 4], [1, 8, 6, 2, 2]), 5)

    def test_further_slices_end_at_their_limit_and_on_a_full_disk(self) -> None:
        own = [2, 4, 12] + [2, 12] * 10
        peer = [1, 8, 6] + [1, 6] * 10
        self.assertEqual(self.pairs_taken(own, peer), 9)
        self.assertEqual(self.pairs_taken(own, peer, pairs_max=5), 5)
        self.assertEqual(self.pairs_taken(own, peer, free_bytes=GIB), 3)

    def test_the_page_has_exactly_the_generated_sections(self) -> None:
        marked = re.findall(r"<!-- make bench (\w+): begin", command.PAGE.read_text(encoding="utf-8"))
        self.assertCountEqual(marked, [*SECTIONS, INTERNET, MIRROR, AGED])
        self.assertIn(
            "(new table)", table.insert(command.README.read_text(encoding="utf-8"), "s3", "(new table)")
        )

    def test_the_s3_rows_alone_write_their_table_and_the_readmes(self) -> None:
        rows = [replace(ROW, name=row.name) for row in ROWS if row.section == "s3"]
        with patch.object(command, "write_section") as write_section:
            command.write_docs(Results(SETUP, rows), needs_large=False)
        written = [(call.args[0], *call.args[2:]) for call in write_section.call_args_list]
        self.assertEqual(written, [("s3",), ("s3", command.README)])

    def test_a_finished_table_is_written_when_a_later_row_fails_or_is_interrupted(self) -> None:
        rows = [row for row in ROWS if row.name in ("python-get", "mount-write")]
        for error, status in (BenchError("refused"), 1), (KeyboardInterrupt(), 130):
            with (
                patch("sys.argv", ["bench", "--dir", str(self.directory)]),
                patch("signal.signal"),
                patch.object(command, "ROOT", self.directory / str(status)),
                patch.object(command, "plan", return_value=(rows, [], [], [], {}, Results(SETUP, []))),
                patch.object(Runner, "measure", side_effect=[replace(ROW, name=rows[0].name), error]),
                patch.object(command, "write_section") as write_section,
            ):
                self.assertEqual(command.main(), status)
            self.assertEqual([call.args[0] for call in write_section.call_args_list], ["python"])
