import contextlib
import io
import math
import os
import re
import signal
import tempfile
import unittest
from pathlib import Path

from scripts.release_check import units
from scripts.release_check.__main__ import ROOT, select
from scripts.release_check.record import CheckError, Record, read_seeds
from scripts.release_check.report import is_complete, report
from scripts.release_check.runner import Runner
from scripts.release_check.units import Unit


def step(name, then="true", minutes=0, **fields):
    return Unit(name, f"echo {name} >>ran; {then}", minutes, **fields)


class RunnerTest(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.addCleanup(
            signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler)
        )

    def record(self):
        return Record(self.dir / "record")

    def runner(self, seconds=math.inf, check_source=lambda: None):
        seeds = self.dir / "seeds"
        return Runner(self.record(), self.dir, dict(os.environ), seeds, lambda: seconds, check_source)

    def ran(self):
        return (self.dir / "ran").read_text().split()

    def test_an_interrupted_run_continues_with_the_unfinished_unit(self):
        interrupt = "[ -e again ] || { touch again; kill -INT $PPID; exec sleep 5; }"
        plan = [step("a"), step("b", interrupt), step("c")]
        with self.assertRaises(KeyboardInterrupt):
            self.runner().run_required(plan)
        self.assertIn("1 of 3 required units", report(plan, self.record()))
        self.assertFalse(is_complete(plan, self.record()))
        self.runner().run_required(plan)
        self.assertEqual(self.ran(), ["a", "b", "b", "c"])
        self.assertTrue(is_complete(plan, self.record()))

    def test_only_units_that_fit_and_have_their_needs_start(self):
        self.runner(3600).run_required([step("long", minutes=61), step("b", needs=("long",)), step("c")])
        self.assertEqual(self.ran(), ["c"])

    def test_a_unit_that_the_limit_stops_has_no_result(self):
        self.runner(0).run_required([step("a", "exec sleep 600")])
        self.assertEqual(self.record().results, {})

    def test_an_interruption_does_not_hide_a_failure(self):
        with self.assertRaises(KeyboardInterrupt):
            self.runner().run_required([step("a", "echo test x ... FAILED; kill -INT $PPID; exec sleep 5")])
        self.assertEqual(self.record().results["a"].failures, 1)

    def test_a_detached_process_ends_with_its_unit(self):
        detach = "setsid sh -c 'exec 9>lock; flock 9; touch held; while :; do :; done' & until [ -e held ]; do :; done"
        self.runner().run_required([step("a", detach), step("b", "flock --timeout 120 lock true")])
        self.assertTrue(self.record().has_passed("b"))

    def test_a_later_pass_does_not_hide_a_failure(self):
        self.runner().run_required([step("a", "false"), step("b")])
        self.assertEqual([self.record().has_passed(name) for name in "ab"], [False, True])
        self.runner().run_required([step("a")])
        self.assertIn("a (earlier failures: 1)", report([step("a")], self.record()))

    def test_a_filter_that_selects_no_test_fails(self):
        plan = [step(n, f"echo test result: ok. {n} passed", proof=units.RUST_PASSED) for n in "01"]
        self.runner().run_required(plan)
        self.assertEqual([self.record().has_passed(name) for name in "01"], [False, True])

    def test_a_change_of_the_source_discards_the_result(self):
        def check_source():
            if (self.dir / "ran").exists():
                raise CheckError("changed")

        with self.assertRaises(CheckError):
            self.runner(check_source=check_source).run_required([step("a")])
        self.assertEqual(self.record().results, {})

    def test_a_further_seed_that_fails_blocks_the_release_and_goes_first(self):
        name = next(units.spare()).name
        self.runner().run_spare([step(name, "echo HAY_SEED=1077; false", simulation="cluster"), step("b")])
        self.assertEqual(self.ran(), [name])
        self.assertFalse(is_complete([], self.record()))
        self.assertEqual(list(units.failed_spare({name, "python"})), [next(units.spare())])
        plan = list(units.required(read_seeds([self.dir / "seeds"]), []))
        self.assertEqual([unit.name for unit in plan[:2]], ["test-build", "cluster-seed-1077"])


class PlanTest(unittest.TestCase):
    plan = tuple(units.required(read_seeds([ROOT / "tests/failed-seeds.txt"]), ["a", "b", "c"]))

    def test_names_are_unique_and_needs_come_first(self):
        seen = set()
        for unit in self.plan:
            self.assertNotIn(unit.name, seen)
            self.assertLessEqual(set(unit.needs), seen)
            seen.add(unit.name)

    def test_each_simulation_requires_the_first_thousand_seeds(self):
        for simulation in units.SIMULATIONS:
            seeds = []
            for unit in select(list(self.plan), [f"{simulation.name}-seeds-*"])[1:]:
                first, count = map(int, re.findall(r"SEEDS?=(\d+)", unit.command))
                seeds += range(first, first + count)
            self.assertEqual(seeds, list(range(1, 1001)))

    def test_the_machine_faults_run_on_the_build_and_may_not_be_skipped(self):
        build, *faults = select(list(self.plan), ["machine-faults-*"])
        self.assertEqual(build.name, units.BUILD)
        commands = [f"HAY_SOAK=1 make test-faults T={form}" for form in ["roles", "server"]]
        self.assertEqual([unit.command for unit in faults], commands)

    def test_an_unknown_unit_is_refused(self):
        with self.assertRaisesRegex(CheckError, "no unit matches 'soak'"):
            select(list(self.plan), ["soak"])
