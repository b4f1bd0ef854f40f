"""Statistics and the table."""

import unittest
from dataclasses import replace
from typing import get_args

from bench import table
from bench.errors import BenchError
from bench.mirror_results import MirrorResult, Sizes
from bench.results import Results, RowResult, Setup, SideResult, Slice, merge
from bench.rows import GIB, KIB, MIB, ROCKSDB, ROWS, Metric

SETUP = Setup("Some CPU", 2, 8 * GIB, "6.1", "ext4", ["wrk 4.1.0"], 3, 1, 1.0)


def timed(requests: int, p99_us: int, max_us: int = 9000, samples: int = 1000) -> Slice:
    return Slice(requests, 1, p99_us, 1, max_us=max_us, latency_samples=samples)


def side(label: str, *requests: int) -> SideResult:
    """Each slice lasts one second and uses one second of CPU time."""
    return SideResult(label, f"{label} 1.0", [timed(count, 2500) for count in requests])


OWN = side("Own", 1000, 2000, 6000)
PEER = side("A & B", 500, 4000, 3000)
ROW = RowResult("get-4k", "4 KiB GET, 2,000 files", 4 * KIB, "throughput", [OWN, PEER])


class Statistics(unittest.TestCase):
    def test_ratio_is_the_median_of_the_pairs_and_not_the_quotient_of_the_medians(self) -> None:
        self.assertEqual((OWN.rate, PEER.rate, ROW.ratio(PEER)), (2000, 3000, 2))

    def test_a_peer_leads_with_more_throughput_or_less_cpu_or_latency(self) -> None:
        better = replace(PEER, slices=[timed(9000, 1000)] * 3)
        for metric in get_args(Metric):
            row = replace(ROW, metric=metric)
            self.assertEqual(
                [row.is_behind(peer) for peer in (PEER, OWN, better)], [False, False, True], metric
            )

    def test_a_ratio_disagrees_if_it_is_far_from_the_medians_or_names_the_other_leader(self) -> None:
        own = side("Own", 980, 1000, 2000)
        close = side("Close", 480, 510, 980)
        far = side("Far", 400, 500, 800)
        opposite = side("Opposite", 970, 1010, 1980)
        row = replace(ROW, sides=[own, close, far, opposite])
        self.assertEqual([row.agrees(peer) for peer in row.sides], [True, True, False, False])

    def test_a_side_can_be_left_out(self) -> None:
        self.assertEqual(ROW.without(PEER.label).sides, [OWN])

    def test_a_saved_mirror_survives_a_merge_and_shows_a_lost_rename(self) -> None:
        mirror = MirrorResult("Own", "Own 1.0", Sizes(), [0.9, 0.1, 0.2], 2, 1, 3 * MIB, KIB, None)
        saved = Results.from_json(Results(SETUP, [], mirrors=[mirror]).to_json())
        lines = table.render_sections(merge([saved, Results(SETUP, [])])).splitlines()
        self.assertEqual(
            [line.split("|")[2].strip() for line in lines[2:9]],
            ["200 ms", "900 ms", "3.00 s", "1.00 s", "3.0 MiB", "1.0 KiB", "not mirrored"],
        )

    def test_results_survive_json(self) -> None:
        results = Results(SETUP, [ROW])
        self.assertEqual(Results.from_json(results.to_json()), results)
        self.assertRaises(BenchError, Results.from_json, "{}")

    def test_merge_keeps_the_latest_of_each_row_in_table_order(self) -> None:
        first, again = replace(ROW, name="get-50k"), replace(ROW, title="again")
        self.assertEqual(merge([Results(SETUP, [ROW]), Results(SETUP, [again, first])]).rows, [first, again])
        self.assertRaises(BenchError, merge, [Results(SETUP, []), Results(replace(SETUP, cores=4), [])])


class Output(unittest.TestCase):
    def test_table_has_one_line_for_each_row_and_marks_a_leading_peer(self) -> None:
        large = RowResult("put-4m", "Large", 4 * MIB, "throughput", [OWN, side("C", 4000, 4000, 4000)])
        lines = table.render(Results(SETUP, [ROW, large])).splitlines()
        self.assertEqual(lines[0], "| Work | Own | p99 | CPU | A & B | C |")
        self.assertEqual(
            lines[2], "| 4 KiB GET, 2,000 files | 2,000/s | 2.5 ms | 500 µs | 3,000/s (≈2.00) |  |"
        )
        self.assertEqual(lines[3], "| Large | 8,000 MiB/s | 2.5 ms | 500 µs |  | **16,000 MiB/s (0.50)** |")
        self.assertIn("Own 1.0, A & B 1.0, C 1.0, wrk 4.1.0.", " ".join(lines))

    def test_the_rocksdb_column_has_only_the_ratio(self) -> None:
        row = replace(ROW, sides=[OWN, side(ROCKSDB.label, 2000, 4000, 12_000)])
        self.assertIn("| 500 µs | **(0.50)** |", table.render(Results(SETUP, [row])))

    def test_a_slower_peer_with_a_lower_p99_is_marked(self) -> None:
        row = replace(ROW, sides=[OWN, replace(PEER, slices=[timed(1000, 1500)] * 3)])
        self.assertIn("| 1,000/s (2.00), **p99 1.5 ms** |", table.render(Results(SETUP, [row])))

    def test_a_slice_with_too_few_samples_turns_the_p99_into_the_maximum(self) -> None:
        own = replace(
            OWN, slices=[timed(2000, 2500), timed(2000, 2500), timed(2000, 2500, 12_000, samples=999)]
        )
        with_p99 = SideResult("P", "", [timed(1000, 1500)] * 3)
        with_max = SideResult("M", "", [timed(1000, 1500, samples=999)] * 3)
        text = table.render(Results(SETUP, [replace(ROW, sides=[own, with_p99, with_max])]))
        self.assertIn("| max 12.0 ms | 500 µs | 1,000/s (2.00) | 1,000/s (2.00), **max 9.0 ms** |", text)

    def test_a_latency_row_compares_maxima_if_one_side_has_too_few_samples(self) -> None:
        peer = replace(
            PEER, slices=[timed(1000, 1500, max_us, samples=999) for max_us in (2000, 3000, 18_000)]
        )
        text = table.render(Results(SETUP, [replace(ROW, metric="p99", sides=[OWN, peer])]))
        self.assertIn("| max 9.0 ms | max 18.0 ms (0.50) |", text)

    def test_the_caption_gives_the_range_of_the_rows_slices(self) -> None:
        longer = replace(ROW, sides=[side("Own", 1, 1, 1, 1, 1)])
        self.assertIn("Slices: 3 to 5 of 1 s.", table.render(Results(SETUP, [longer, ROW])))

    def test_each_section_has_its_own_table(self) -> None:
        rows = [replace(ROW, name=name) for name in ("get-4k", "put-4k", "postgres-get")]
        self.assertEqual(table.render_sections(Results(SETUP, rows)).count("| Work |"), 2)
        self.assertEqual(table.render_sections(Results(SETUP, [])), "")

    def test_the_sides_of_a_row_have_distinct_columns(self) -> None:
        for row in ROWS:
            self.assertEqual(len({(each.system.label, each.files) for each in row.sides}), len(row.sides))

    def test_coding_is_shown_per_second_and_per_cpu_second(self) -> None:
        row = RowResult("coding", "Coding", 4 * MIB, "coding", [replace(OWN, slices=[Slice(100, 2, 0, 4)])])
        self.assertIn("| 200 MiB/s | 100 MiB per CPU second |", table.render(Results(SETUP, [row])))

    def test_a_command_shows_its_time_with_its_bytes_or_the_servers_cpu_time(self) -> None:
        slices = Slice(1, 2, 0, 1, wire_bytes=8 * MIB), Slice(1, 1, 0, 1, wire_bytes=KIB), Slice(1, 8, 0, 3)
        sides = [SideResult(str(number), "", [each]) for number, each in enumerate(slices)]
        text = table.render(Results(SETUP, [replace(ROW, metric="time", sides=sides)]))
        self.assertIn("| 2.00 s, 8.0 MiB | **1.00 s, 1 KiB (2.00)** | 8.00 s, CPU 3.00 s (0.25) |", text)
        self.assertIn("Slices: 1.", text)

    def test_insert_replaces_only_the_marked_text(self) -> None:
        begin, end = "<!-- make bench disk: begin -->", "<!-- make bench disk: end -->"
        page = f"top\n{begin}\nold\n{end}\nbottom\n"
        self.assertEqual(table.insert(page, "disk", "new\n"), f"top\n{begin}\n\nnew\n\n{end}\nbottom\n")
        self.assertRaises(BenchError, table.insert, f"{end}\n{begin}\n", "disk", "new\n")
        self.assertRaises(BenchError, table.insert, page, "cluster", "new\n")
