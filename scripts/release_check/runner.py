"""Runs units until the time is used up."""

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from .record import Record, remember_seeds
from .units import Unit

# How long an interrupted unit may take to stop its servers and remove its files.
CLEANUP_SECONDS = 60
# A unit that takes this much longer than expected is taken to hang.
HANG_SECONDS = 2 * 3600
# Only the runner sets this variable, so it identifies the processes of units.
UNIT_MARK = "RELEASE_CHECK_UNIT_OF"
# How Rust tests, the cluster simulation and pytest report a failure before they end.
FAILED_TEST = re.compile(r"^(test \S+ \.\.\. FAILED|seed \d+ failed:|FAILED )", re.MULTILINE)


@dataclass
class Runner:
    record: Record
    root: Path
    environment: dict[str, str]
    seeds_path: Path
    seconds_left: Callable[[], float]
    # Raises an error if the source is no longer that of the record.
    check_source: Callable[[], None]

    def run_required(self, units: Iterable[Unit]) -> None:
        kill_strays(self.record)
        for unit in units:
            if not self.record.has_passed(unit.name) and self._can_start(unit):
                self._run(unit)

    def run_spare(self, units: Iterable[Unit]) -> None:
        for unit in units:
            if not self.record.has_passed(unit.name) and not (self._can_start(unit) and self._run(unit)):
                return

    def _can_start(self, unit: Unit) -> bool:
        return all(map(self.record.has_passed, unit.needs)) and unit.minutes * 60 <= self.seconds_left()

    def _run(self, unit: Unit) -> bool:
        self.check_source()
        print(f"{unit.name} (about {unit.minutes:g} min): ", end="", flush=True)
        log = self.record.log(unit.name)
        started = time.monotonic()
        try:
            status = self._execute(unit, log)
        except KeyboardInterrupt:
            self._finish(unit, started, None)
            raise
        has_hung = status is None and self.seconds_left() > 0
        self._finish(unit, started, 1 if has_hung else status)
        return self.record.has_passed(unit.name)

    def _finish(self, unit: Unit, started: float, status: int | None) -> None:
        """Records the result. A unit that was stopped has no status, and no result unless a test had failed."""
        log = self.record.log(unit.name)
        output = log.read_text(errors="replace")
        if status is None and not FAILED_TEST.search(output):
            print("stopped")
            return
        self.check_source()
        if unit.simulation:
            remember_seeds(self.seeds_path, unit.simulation, output)
        passed = status == 0 and re.search(unit.proof, output) is not None
        seconds = time.monotonic() - started
        self.record.add(unit.name, passed, seconds)
        if passed:
            print(f"passed in {seconds:.0f} s")
        else:
            kept = log.replace(log.with_suffix(f".failure-{self.record.results[unit.name].failures}"))
            print(f"FAILED; see {kept}\n  To repeat it: make release-check T={unit.name}")

    def _execute(self, unit: Unit, log: Path) -> int | None:
        """Returns the exit status, or None after a timeout."""
        paths = {"HAY_BINARY": str(self.record.binary), "HAY_RECORD": str(self.record.directory)}
        with log.open("w") as output:
            process = subprocess.Popen(
                ["bash", "-xc", unit.command],
                cwd=self.root,
                env=self.environment | paths | {UNIT_MARK: str(self.record.directory)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        try:
            return process.wait(min(self.seconds_left(), unit.minutes * 60 + HANG_SECONDS))
        except subprocess.TimeoutExpired:
            return None
        finally:
            stop_group(process)
            kill_strays(self.record)


def stop_group(process: subprocess.Popen[bytes]) -> None:
    """Stops a unit as Ctrl-C would, and then kills whatever it has left running."""
    try:
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, signal.SIGINT)
            process.wait(CLEANUP_SECONDS)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def kill_strays(record: Record) -> None:
    """Kills the processes of this record's units that have left their group, or have outlived a killed run."""
    mark = os.fsencode(f"{UNIT_MARK}={record.directory}")
    for environment in Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if mark in environment.read_bytes().split(b"\0"):
                os.kill(int(environment.parent.name), signal.SIGKILL)
