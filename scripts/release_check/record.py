"""What earlier runs have established. It is kept outside the source tree."""

import json
import os
import re
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path


class CheckError(Exception):
    """The check cannot continue. The message names the next step."""


@dataclass(frozen=True)
class Result:
    passed: bool
    seconds: float
    # The number of runs that have failed. A later pass does not erase it.
    failures: int


class Record:
    """The results, logs, binary and packages of one commit."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.binary = directory / "release/hay"
        self._path = directory / "results.json"
        (directory / "logs").mkdir(parents=True, exist_ok=True)
        try:
            stored = json.loads(self._path.read_text()) if self._path.exists() else {}
            self.results = {name: Result(**fields) for name, fields in stored.items()}
        except (ValueError, TypeError, AttributeError) as error:
            raise CheckError(f"{self._path} is damaged ({error}); delete it to start again") from error

    def has_passed(self, name: str) -> bool:
        return name in self.results and self.results[name].passed

    def log(self, name: str) -> Path:
        return self.directory / "logs" / f"{name}.log"

    def add(self, name: str, passed: bool, seconds: float) -> None:
        failures = self.results[name].failures if name in self.results else 0
        self.results[name] = Result(passed, round(seconds, 1), failures + (not passed))
        temporary = self._path.with_suffix(".new")
        with temporary.open("w") as file:
            json.dump({name: asdict(result) for name, result in self.results.items()}, file, indent=1)
            file.flush()
            os.fsync(file)
        temporary.replace(self._path)


def read_seeds(paths: Iterable[Path]) -> dict[str, list[int]]:
    """Reads lines of the form `SIMULATION SEED`."""
    seeds: dict[str, set[int]] = {}
    for path in filter(Path.exists, paths):
        for line in filter(str.strip, path.read_text(encoding="utf-8-sig").splitlines()):
            match = re.fullmatch(r"(cluster|volume)\s+(\d+)", line.strip())
            if not match:
                raise CheckError(f"{path} has the line {line!r}; write `cluster SEED` or `volume SEED`")
            seeds.setdefault(match[1], set()).add(int(match[2]))
    return {simulation: sorted(found) for simulation, found in seeds.items()}


def remember_seeds(path: Path, simulation: str, output: str) -> None:
    """Adds the seeds whose failure the output reports."""
    seeds = set(re.findall(r"HAY_SEED=(\d+)", output))
    with path.open("a") as file:
        file.writelines(f"{simulation} {seed}\n" for seed in sorted(seeds))
