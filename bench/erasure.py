"""Erasure-codes a system's files and kills its servers, and proves each from its disks and its own reports."""

import json
import re
import time
from abc import ABC, abstractmethod
from collections import Counter
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Any

from .client import Endpoint, send
from .errors import BenchError
from .processes import Group
from .rows import CODED_SERVERS, LOST_SERVERS

DATA_SHARDS = CODED_SERVERS - LOST_SERVERS
SEAWEEDFS_DATA_SHARDS = 10


@dataclass(frozen=True)
class Shard:
    server: str
    volume: int
    number: int
    size_bytes: int


def worst_loss(shards: list[Shard], data_shards: int) -> tuple[float, tuple[str, ...]]:
    """The servers that hold the most data and whose loss leaves all volumes readable, and their share of the data."""
    data = [shard for shard in shards if shard.number < data_shards]
    losses = []
    for servers in combinations(sorted({shard.server for shard in shards}), LOST_SERVERS):
        left = Counter(shard.volume for shard in shards if shard.server not in servers)
        lost_bytes = sum(shard.size_bytes for shard in data if shard.server in servers)
        if lost_bytes and all(left[shard.volume] >= data_shards for shard in shards):
            losses.append((lost_bytes / sum(shard.size_bytes for shard in data), servers))
    if not losses:
        raise BenchError(f"the shards are not spread so that {LOST_SERVERS} servers with data can be lost")
    return max(losses)


class Coder(ABC):
    codes_on_write = False

    def __init__(self, group: Group, endpoint: Endpoint, program: Path) -> None:
        self.group = group
        self.endpoint = endpoint
        self.program = program

    @abstractmethod
    def code(self) -> float:
        """Codes all files, and returns the seconds until their replicas were deleted."""

    @abstractmethod
    def shard_bytes(self) -> int:
        """The size of the shards on all disks."""

    @abstractmethod
    def degrade(self) -> float:
        """Kills servers, waits until the system has noticed, and returns the share of the data that they held."""

    def read_counts(self) -> tuple[int, int] | None:
        """The reads from shards and the reconstructed reads, if the system counts them."""
        return None

    def _shards(self, pattern: str) -> list[Shard]:
        """`pattern` matches a shard's file name, and captures its volume and its number."""
        root = self.group.directory
        return [
            Shard(path.relative_to(root).parts[0], int(match[1]), int(match[2]), path.stat().st_size)
            for path in root.rglob("*")
            if (match := re.fullmatch(pattern, path.name))
        ]


class Haystore(Coder):
    SHARD_NAME = r"(\d+)-\w+-(\d+)\.shard"

    def code(self) -> float:
        def replicated() -> list[int]:
            volumes = self._call("GET", "volumes")["volumes"]
            return [volume["id"] for volume in volumes if volume["needles"] and not volume["coding"]]

        def require_coded() -> None:
            if left := self._call("GET", "jobs")["jobs"] or replicated():
                raise BenchError(f"volumes are not coded: {left}")

        started = time.monotonic()
        for volume in replicated():
            self._call("POST", f"volumes/{volume}/move?to=coded")
        self.group.wait_for(require_coded)
        return time.monotonic() - started

    def shard_bytes(self) -> int:
        return sum(shard.size_bytes for shard in self._shards(self.SHARD_NAME))

    def degrade(self) -> float:
        def require_degraded() -> None:
            status = self._call("GET", "tiers")["erasure"]
            if status["shards_lost"] != LOST_SERVERS * status["volumes"]:
                raise BenchError(f"the master has not noticed the lost shards: {status}")

        share, servers = worst_loss(self._shards(self.SHARD_NAME), DATA_SHARDS)
        self.group.kill(servers)
        self.group.wait_for(require_degraded)
        return share

    def read_counts(self) -> tuple[int, int]:
        metrics = b"\n".join(send(address, "GET", "/metrics") for address in self.group.addresses.values())

        def total(name: bytes) -> int:
            return sum(map(int, re.findall(rb"^hay_volume_%s_total\S* (\d+)" % name, metrics, re.MULTILINE)))

        return total(b"shard_reads"), total(b"reconstructed_reads")

    def _call(self, method: str, route: str) -> Any:
        headers = {"Authorization": self.endpoint.authorization}
        return json.loads(send(self.endpoint.address, method, f"/api/nfs/{route}", None, headers))


class SeaweedFs(Coder):
    SHARD_NAME = r"bench_(\d+)\.ec(\d\d)"

    def code(self) -> float:
        replicas = list(self.group.directory.glob("*/bench_*.dat"))
        volumes = sorted({path.stem.removeprefix("bench_") for path in replicas})
        script = (
            r'printf "%s\n" lock "$@" unlock | "$0" -logtostderr shell -master='
            + self.group.addresses["master"]
        )
        # The balancing within ec.encode often leaves all shards on one server.
        commands = [f"ec.encode -volumeId={volume} -rebalance=false" for volume in volumes]
        commands.append("ec.balance -collection=bench -apply")
        self.group.start("shell", ["sh", "-c", script, self.program, *commands], is_metered=False)
        shell, log = self.group.processes[-1].child, self.group.directory / "shell.log"
        # The time that the shell takes to connect is not part of coding.
        while shell.poll() is None and b"Collecting volume locations" not in log.read_bytes():
            time.sleep(0.005)
        started = time.monotonic()
        shell.wait()
        seconds = time.monotonic() - started
        self.group.processes.pop()
        if any(path.exists() for path in replicas):
            raise BenchError(f"ec.encode left replicas:\n{log.read_text()[-1000:]}")
        log.unlink()
        # This fails unless the shards were spread.
        shards = self._shards(self.SHARD_NAME)
        for volume in volumes:
            worst_loss([shard for shard in shards if shard.volume == int(volume)], SEAWEEDFS_DATA_SHARDS)
        return seconds

    def shard_bytes(self) -> int:
        return sum(shard.size_bytes for shard in self._shards(self.SHARD_NAME))

    def degrade(self) -> float:
        def require_degraded() -> None:
            status = send(self.group.addresses["master"].rpartition(".")[0], "GET", "/dir/status")
            if status.count(b'"PublicUrl"') != CODED_SERVERS - LOST_SERVERS:
                raise BenchError("the master has not noticed the lost servers")

        share, servers = worst_loss(self._shards(self.SHARD_NAME), SEAWEEDFS_DATA_SHARDS)
        self.group.kill(servers)
        self.group.wait_for(require_degraded)
        return share


class Minio(Coder):
    codes_on_write = True

    def code(self) -> float:
        # With a node offline, MinIO would have written fewer shards.
        counts = Counter(path.parent.name for path in self.group.directory.glob("data-*/bench/d*/*/xl.meta"))
        if set(counts.values()) != {CODED_SERVERS}:
            raise BenchError("some files lack a shard")
        return 0

    def shard_bytes(self) -> int:
        return sum(path.stat().st_size for path in self.group.directory.glob("data-*/bench/**/*.*"))

    def degrade(self) -> float:
        # Each file's name decides the order of its shards, so all nodes hold the same share. Node 0 gets the load.
        self.group.kill([f"minio-{n + 1}" for n in range(LOST_SERVERS)])
        return LOST_SERVERS / CODED_SERVERS


# By program.
CODERS: dict[str, type[Coder]] = {"hay": Haystore, "baseline": Haystore, "weed": SeaweedFs, "minio": Minio}
