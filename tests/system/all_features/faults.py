"""Kills processes while the load runs."""

import random
import time
from contextlib import AbstractContextManager

from sites import Mirror

from .cluster import COUNTS, PROCESSES, Cluster, names
from .load import Load

# Before a kill, background jobs get up to this long to start.
CALM_SECONDS_MAX = 4
# Twice the masters' `--heal-after`, so that some outages start repairs.
OUTAGE_SECONDS_MAX = 10


def report(text: str) -> None:
    print(time.strftime("%X"), text, flush=True)


class Faults:
    def __init__(self, seed: int, cluster: Cluster, mirror: Mirror, load: Load) -> None:
        self._random = random.Random(seed)
        self._cluster = cluster
        self._mirror = mirror
        self._load = load

    def run_round(self) -> None:
        """Kills one process of each role, the mirror, and the whole cluster, in a random order."""
        targets = [*COUNTS, "mirror", "cluster"]
        self._random.shuffle(targets)
        for target in targets:
            self._load.wait_for_writes()
            time.sleep(self._random.uniform(0, CALM_SECONDS_MAX))
            with self._kill(target):
                time.sleep(self._random.uniform(0, OUTAGE_SECONDS_MAX))
                if target != "cluster":
                    self._load.wait_for_writes()
        self._load.wait_for_writes()

    def _kill(self, target: str) -> AbstractContextManager[None]:
        if target in ("master", "filer"):
            target = self._cluster.leader(target)
        elif target in COUNTS:
            target = self._random.choice(names(target))
        report(f"killing {target}")
        if target == "mirror":
            return self._mirror.stopped()
        return self._cluster.killed(PROCESSES if target == "cluster" else [target])
