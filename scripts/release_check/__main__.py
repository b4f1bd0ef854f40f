"""Continues the release check of the commit that is checked out. Exits with 0 once the selected units have passed."""

import argparse
import fcntl
import fnmatch
import hashlib
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from . import units
from .record import CheckError, Record, read_seeds
from .report import is_complete, report
from .runner import Runner

ROOT = Path(__file__).resolve().parents[2]
# Other variables of Haystore and of make could shrink a test or select part of it, unseen by the record.
KEPT_VARIABLES = {"HAY_BUILD_CACHE", "HAY_COCKROACH", "HAY_MINIO", "HAY_VAULT"}
DROPPED_PREFIXES = ("HAY_", "CARGO_PROFILE_", "PROPTEST_")
DROPPED_VARIABLES = {"MAKEFLAGS", "MAKEOVERRIDES", "MFLAGS", "PYTEST_ADDOPTS", "T", "UPGRADE_FROM"}


def git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CheckError(f"git cannot identify the source ({done.stderr.strip()}); use a git checkout")
    return done.stdout.strip()


def check_source(commit: str) -> None:
    if git("status", "--porcelain", "--untracked-files=normal") or git("rev-parse", "HEAD") != commit:
        raise CheckError(f"the tree differs from commit {commit[:12]}; commit the changes, and run again")


def records_directory() -> Path:
    caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return Path(os.environ.get("HAY_BUILD_CACHE") or caches / "haystore").resolve() / "release-check"


def open_record(records: Path, commit: str, binary: Path | None) -> Record:
    """A binary from elsewhere gets a record of its own, which never counts for a release."""
    if binary is None:
        return Record(records / commit)
    record = Record(records / f"{commit}-trial-{hashlib.sha256(binary.read_bytes()).hexdigest()[:12]}")
    if not record.binary.exists():
        record.binary.parent.mkdir(exist_ok=True)
        Path(shutil.copy(binary, record.binary.with_suffix(".new"))).replace(record.binary)
    return record


def check_packages(record: Record) -> None:
    """The results are those of one binary, which a new build would not reproduce."""
    if not record.has_passed(units.BUILD):
        return
    command = ["sha256sum", "--check", "--quiet", "SHA256SUMS"]
    if subprocess.run(command, cwd=record.directory, check=False).returncode != 0:
        raise CheckError(
            f"the binary or packages in {record.directory} have changed; delete it to start again"
        )


def unit_environment() -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if name in KEPT_VARIABLES or not (name.startswith(DROPPED_PREFIXES) or name in DROPPED_VARIABLES)
    }


def select(required: list[units.Unit], patterns: list[str]) -> list[units.Unit]:
    """Returns the units that match a pattern, and those that they need."""
    names: set[str] = set()
    for pattern in patterns:
        matches = fnmatch.filter([unit.name for unit in required], pattern)
        if not matches:
            raise CheckError(f"no unit matches {pattern!r}; `make release-check MINUTES=0` lists them")
        names.update(matches)
    for unit in reversed(required):
        if unit.name in names:
            names.update(unit.needs)
    return [unit for unit in required if unit.name in names]


def check(records: Path, minutes: float, patterns: list[str], binary: Path | None) -> bool:
    deadline = time.monotonic() + minutes * 60
    commit = git("rev-parse", "HEAD")
    check_source(commit)
    record = open_record(records, commit, binary)
    check_packages(record)
    seeds_path = records / "failed-seeds.txt"
    failed_seeds = read_seeds([ROOT / "tests/failed-seeds.txt", seeds_path])
    fuzz_targets = sorted(path.stem for path in ROOT.glob("tests/fuzz/src/bin/*.rs"))
    required = list(units.required(failed_seeds, fuzz_targets, builds=binary is None))
    failed = {name for name in record.results if not record.has_passed(name)}
    required += units.failed_spare(failed - {unit.name for unit in required})
    runner = Runner(
        record,
        ROOT,
        unit_environment(),
        seeds_path,
        seconds_left=lambda: deadline - time.monotonic(),
        check_source=lambda: check_source(commit),
    )
    selected = select(required, patterns or ["*"])
    try:
        if minutes > 0:
            runner.run_required(selected)
        if math.isfinite(minutes) and not patterns and all(map(record.has_passed, record.results)):
            runner.run_spare(units.spare())
    except KeyboardInterrupt:
        print("interrupted")
    print(report(required, record))
    if not is_complete(required, record):
        print(
            "The check is not complete. Run it again to continue; a unit starts only if it fits into MINUTES."
        )
        return bool(patterns) and all(record.has_passed(unit.name) for unit in selected)
    print(f"The trial of {binary} has passed." if binary else f"Commit {commit[:12]} has passed.")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="make release-check", description=__doc__)
    parser.add_argument("--minutes", type=float, default=math.inf, help="stop after this time")
    parser.add_argument("--only", default="", help="run only the units that match these patterns")
    parser.add_argument("--binary", type=Path, help="try the units on this binary instead of building one")
    arguments = parser.parse_args()
    if not arguments.minutes >= 0:
        parser.error("MINUTES must be 0 or more")
    for number in [signal.SIGINT, signal.SIGTERM]:
        signal.signal(number, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    records = records_directory()
    try:
        records.mkdir(parents=True, exist_ok=True)
        with (records / "lock").open("w") as lock:
            try:
                if arguments.minutes > 0:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise CheckError(f"another run uses {records}; wait for it, or stop it") from None
            return 0 if check(records, arguments.minutes, arguments.only.split(), arguments.binary) else 1
    except (CheckError, OSError) as error:
        print(f"release check: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
