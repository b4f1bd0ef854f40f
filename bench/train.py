"""Sends the benchmark's load to an instrumented binary, which records a profile for `make build PGO=1`."""

import os
import signal
import sys
import tempfile
from pathlib import Path

from .errors import BenchError
from .rows import ROWS, resolve
from .runner import STOP_SIGNALS, Runner

# The compiler optimises code that these rows never run for size.
TRAINING_ROWS = (
    "get-50k",
    "put-4k",
    "postgres-get",
    "postgres-put",
    "s3-machines-get-16m",
    "s3-machines-get-4k",
    "s3-machines-head",
    "s3-machines-put-4k-c18",
    "s3-machines-put-200k-c18",
    "s3-machines-put-16m-c3",
    "s3-list-50k",
    "cluster-get-4k",
    "cluster-put-4k",
    "cluster-get-16m",
    "cached-get",
)
FILE_COUNT_SCALE = 0.5
SLICE_SECONDS = 3


def train(hay: Path) -> None:
    # PostgreSQL's user must reach its directory.
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="hay-train-", dir="/var/tmp") as directory:
        os.chmod(directory, 0o755)
        runner = Runner(Path(directory), {"hay": hay}, 1, SLICE_SECONDS)
        rows = {row.name: row for row in ROWS}
        for name in TRAINING_ROWS:
            try:
                runner.measure(resolve(rows[name], {"hay"}, FILE_COUNT_SCALE))
                # A process writes its profile only when it exits normally.
                for group in runner.groups.values():
                    group.shut_down()
                    if failed := [each.name for each in group.processes if each.child.returncode != 0]:
                        raise BenchError(
                            f"{name}: {failed[0]} did not stop cleanly, so its profile is missing"
                        )
            finally:
                runner.keep_only([])


if __name__ == "__main__":
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    try:
        train(Path(sys.argv[1]).resolve())
    except (BenchError, OSError) as error:
        sys.exit(f"error: the training run failed: {error}")
