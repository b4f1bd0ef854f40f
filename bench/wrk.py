"""Runs wrk with the scripts in lua/, and parses what they print.

- wrk has one thread. For GETs of 16 MiB or more it has a thread for each connection, because a single thread
  raises the p99.
- A GET of 1 MiB or more that a slice cuts off counts in part.
"""

import json
import os
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .client import Endpoint
from .errors import BenchError
from .rows import MIB

SCRIPTS = Path(__file__).parent / "lua"
REQUEST_TIMEOUT_SECONDS = 30
# Time allowed for a fixed number of requests.
COUNTED_SECONDS_MAX = 300
# From this size on, headers are negligible, and the received part of an unfinished response counts.
LARGE_BODY_BYTES = MIB
# From this size on, each connection has a thread. A single thread neglects some connections, which raises the p99.
THREADED_BODY_BYTES = 16 * MIB

Settings = Mapping[str, object]


@dataclass(frozen=True)
class Summary:
    requests: float
    seconds: float
    p99_us: int
    # Only for several machines. Thread t sends to machine t modulo their number.
    sent_by_thread: tuple[int, ...] = ()
    max_us: int = 0
    latency_samples: int = 0

    @staticmethod
    def of(latency_seconds: list[float], seconds: float) -> Summary:
        """Summarises the requests of a client other than wrk."""
        ordered_us = sorted(round(each * 1e6) for each in latency_seconds)
        count = len(ordered_us)
        p99_us = ordered_us[(count - 1) * 99 // 100]
        return Summary(count, seconds, p99_us, max_us=ordered_us[-1], latency_samples=count)


def run_timed(
    endpoint: Endpoint, script: str, connections: int, seconds: int, settings: Settings, body_bytes: int
) -> Summary:
    machines = len(endpoint.machines)
    if connections % machines:
        raise BenchError(f"{connections} connections cannot be divided equally among {machines} machines")
    threads = connections if body_bytes >= THREADED_BODY_BYTES else machines
    return parse_timed(_run(endpoint, script, connections, seconds, settings, threads), body_bytes)


def run_counted(endpoint: Endpoint, script: str, connections: int, count: int, settings: Settings) -> None:
    """Returns once each of `count` requests has had a 2xx response from the first machine."""
    settings = {**settings, "count": count}
    parse_counted(_run(endpoint.machines[0], script, connections, COUNTED_SECONDS_MAX, settings), count)


def parse_timed(output: str, body_bytes: int) -> Summary:
    """Rejects a slice with errors, or whose responses are too short to hold `body_bytes` each."""
    report = _report(output)
    if errors := [f"{count} {kind}" for kind, count in report["errors"].items() if count]:
        raise BenchError(f"wrk counted errors: {', '.join(errors)}")
    if not report["requests"]:
        raise BenchError("no request finished within the slice; use longer slices")
    # wrk does not count a redirect as an error.
    if report["bytes"] < report["requests"] * body_bytes:
        raise BenchError(f"some responses lacked their body of {body_bytes} bytes")
    requests = report["bytes"] / body_bytes if body_bytes >= LARGE_BODY_BYTES else report["requests"]
    return Summary(
        requests,
        report["duration_us"] / 1e6,
        report["p99_us"],
        tuple(report["sent_by_thread"]),
        max_us=report["max_us"],
        latency_samples=report["requests"],
    )


def parse_counted(output: str, count: int) -> None:
    report = _report(output)
    if report.get("answered") != count:
        raise BenchError(f"wrk did not finish {count} requests in {COUNTED_SECONDS_MAX} s: {report}")


def _report(output: str) -> Any:
    for line in output.splitlines():
        if line.startswith("{"):
            return json.loads(line)
    raise BenchError(f"wrk's script printed no result: {output.strip()}")


def _run(
    endpoint: Endpoint, script: str, connections: int, seconds: int, settings: Settings, threads: int = 1
) -> str:
    command = [
        "wrk",
        f"-t{threads}",
        f"-c{connections}",
        f"-d{seconds}s",
        f"--timeout={REQUEST_TIMEOUT_SECONDS}s",
    ]
    command += ["-s", script, f"http://{endpoint.address}", "--"]
    settings = {**settings, "prefix": endpoint.prefix, "connections": connections}
    command += [f"{name}={value}" for name, value in settings.items()]
    machines = ",".join(machine.address for machine in endpoint.machines)
    environment = {"PATH": os.environ["PATH"], "BENCH_MACHINES": machines, "BENCH_THREADS": str(threads)}
    if endpoint.authorization:
        environment["BENCH_AUTHORIZATION"] = endpoint.authorization
    if endpoint.s3_key:
        environment["BENCH_ACCESS_KEY"], environment["BENCH_SECRET_KEY"] = endpoint.s3_key
    finished = subprocess.run(
        command, cwd=SCRIPTS, env=environment, capture_output=True, text=True, errors="replace", check=False
    )
    if finished.returncode != 0 or finished.stderr:
        raise BenchError(f"wrk failed with {script}: {finished.stderr.strip() or finished.returncode}")
    return finished.stdout
