"""Measures what lets the distributed mode scale out. Exits with status 1 if a requirement is missed."""

import argparse
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from .client import TIMEOUT_SECONDS, exchange, send
from .errors import BenchError
from .processes import Group
from .relay import Relay
from .servers import start_postgres
from .shared_database import Cluster, cockroach_sql, start_cockroach

TENANTS = 32
FILE_BYTES = 4096
RANGES = 32
COUNTERS = {
    "transactions": "hay_filer_database_transactions_total",
    "conflicts": "hay_filer_postgres_conflicts_total",
    "round trips": "hay_filer_database_round_trips_total",
    "commands": r'hay_rpc_calls_total\S*"commit_batch"',
}


@dataclass
class Slice:
    requests: int
    seconds: float
    # The growth of each meter, with one value per filer where it has one.
    meters: dict[str, list[float]]

    def rate(self) -> float:
        return self.requests / self.seconds

    def per_request(self, meter: str) -> float:
        return sum(self.meters[meter]) / self.requests

    def largest_share(self, meter: str) -> float:
        return max(self.meters[meter]) / sum(self.meters[meter])

    def retried(self) -> float:
        return sum(self.meters["conflicts"]) / sum(self.meters["transactions"])

    def retries(self) -> str:
        return f"{sum(self.meters['conflicts']):.0f} of {sum(self.meters['transactions']):,.0f}"

    def without(self, idle: Slice) -> Slice:
        scale = self.seconds / idle.seconds
        meters = {
            name: [used - scale * base for used, base in zip(values, idle.meters[name], strict=True)]
            for name, values in self.meters.items()
        }
        return Slice(self.requests, self.seconds, meters)


class Bench:
    def __init__(self, group: Group, options: argparse.Namespace) -> None:
        self.options, self.group = options, group
        if options.cockroach:
            user, ports = "root", start_cockroach(group, options.cockroach.resolve(), options.nodes)
        else:
            user, ports = "postgres", [urlsplit(start_postgres(group)).port or 0]
        self.database = [process.name for process in group.processes]
        self.relay = Relay(ports)
        url = f"postgres://{user}@127.0.0.1:{self.relay.port}/postgres?sslmode=disable"
        self.cluster = Cluster(group, options.hay.resolve(), url, "distributed")
        self.cluster.start_filer(0)
        admin = self.cluster.start_gateways()

        def create(kind: str, **fields: str) -> str:
            headers = {"Authorization": admin.authorization, "Content-Type": "application/json"}
            reply = send(admin.address, "POST", f"/api/nfs/{kind}", json.dumps(fields).encode(), headers)
            return str(json.loads(reply).get("token"))

        self.tokens = []
        for n in range(TENANTS):
            create("tenants", name=f"tenant-{n}")
            self.tokens.append(create("keys", tenant=f"tenant-{n}", name="bench", access="write"))
        self.paths: list[list[str]] = [[] for _ in self.tokens]
        self.warm_up()
        if options.cockroach:
            # A transaction within one range is much cheaper than those of a large store.
            keys = f"SELECT key FROM haystore_rows ORDER BY random() LIMIT {RANGES - 1}"
            cockroach_sql(group, ports[0], f"ALTER TABLE haystore_rows SPLIT AT {keys}")
            # Otherwise the ranges move during the measurement, which aborts transactions.
            cockroach_sql(group, ports[0], "ALTER TABLE haystore_rows SCATTER")

    def grow_to(self, filers: int, is_routed: bool = True) -> None:
        for number in range(len(self.cluster.filers), filers):
            self.cluster.start_filer(number)
        self.cluster.start_gateways(is_routed)
        self.warm_up()

    def warm_up(self) -> None:
        """Opens the gateways' sessions, then the connections, and fills the caches of routes."""
        self.load(0.1, tenants=1)
        self.load(1)

    def meters(self) -> dict[str, list[float]]:
        filers = range(len(self.cluster.filers))
        counters = [self.cluster.counters(n, list(COUNTERS.values())) for n in filers]
        return {name: [each[n] for each in counters] for n, name in enumerate(COUNTERS)} | {
            "filer CPU": [self.group.cpu_seconds(names=[f"filer-{n}"]) for n in filers],
            "database CPU": [self.group.cpu_seconds(names=self.database)],
            "bytes": [self.relay.bytes],
        }

    def load(
        self, seconds: float, tenants: int = TENANTS, clients: int = 2, rate: int = 0, method: str = "PUT"
    ) -> Slice:
        """A tenant's `clients` alternate between the gateways. At a total `rate`, they send simultaneously."""
        before, start = self.meters(), time.monotonic()
        interval = tenants * clients / rate if rate else 0

        def client(number: int) -> int:
            tenant, count = number // clients, 0
            headers, paths = {"Authorization": f"Bearer {self.tokens[tenant]}"}, self.paths[tenant]
            address = self.cluster.gateways[number % 2][0]
            with closing(HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
                while True:
                    due, now = start + (count + tenant / tenants) * interval, time.monotonic()
                    if count and max(due, now) >= start + seconds:
                        return count
                    time.sleep(max(0, due - now))
                    if method == "PUT":
                        path = f"/api/nfs/files/bench/{os.urandom(8).hex()}"
                        exchange(connection, method, path, os.urandom(FILE_BYTES), headers)
                        paths.append(path)
                    elif len(exchange(connection, method, random.choice(paths), None, headers)) != FILE_BYTES:
                        raise BenchError("a GET returned a body of the wrong size")
                    count += 1

        with ThreadPoolExecutor(max(1, tenants * clients)) as pool:
            requests = sum(pool.map(client, range(tenants * clients)))
        time.sleep(max(0, start + seconds - time.monotonic()))
        elapsed = time.monotonic() - start
        return Slice(requests, elapsed, self.meters()).without(Slice(0, elapsed, before))

    def idle(self) -> Slice:
        # CPU time is counted in clock ticks, and scaling up a shorter sample would multiply its error.
        return self.load(self.options.seconds, tenants=0)

    # Each part prints a table, and yields the requirements that it missed.

    def cost(self) -> Iterator[str]:
        header("Request", "Tenants", "Clients", "Rate", "Database CPU", "Database traffic", "Round trips")
        idle = self.idle()
        for method in ("PUT", "GET"):
            for tenants, clients in ((1, 1), (TENANTS, 2), (1, 128)):
                run = self.load(self.options.seconds, tenants, clients, method=method).without(idle)
                cpu, traffic, trips = map(run.per_request, ("database CPU", "bytes", "round trips"))
                costs = f"{cpu * 1000:.2f} ms", f"{traffic:,.0f} B", f"{trips:.2f}"
                row(method, tenants, tenants * clients, f"{run.rate():,.0f}/s", *costs)
        yield from ()

    def spread(self) -> Iterator[str]:
        header(
            "Filers",
            "Retried",
            "Round trips per PUT",
            "Largest share of PUTs",
            "Of CPU",
            "Retried at full load",
        )
        trips = []
        for filers in sorted(self.options.filers):
            self.grow_to(filers)
            idle, paced = self.idle(), self.load(self.options.seconds, rate=self.options.rate)
            net, full = paced.without(idle), self.load(self.options.seconds)
            trips.append(net.per_request("round trips"))
            puts, cpu = net.largest_share("commands"), net.largest_share("filer CPU")
            row(filers, paced.retries(), f"{trips[-1]:.2f}", f"{puts:.0%}", f"{cpu:.0%}", full.retries())
            if max(paced.retried(), full.retried()) >= 0.01:
                yield f"under 1% of transactions are retried with {filers} filers"
            # Hashing does not divide so few tenants evenly.
            if cpu > 1 / filers + 0.25:
                yield f"{filers} filers share the CPU time"
        if max(trips) > 1.2 * trips[0]:
            yield "round trips per PUT grow by at most 20%"

    def latency(self) -> Iterator[str]:
        header("Added latency", "Tenants", "Clients", "PUTs", "Retried")
        self.grow_to(max(self.options.filers))
        self.relay.delay_seconds, rates = self.options.delay_ms / 1000, {}
        for tenants, clients in ((4, 2), (TENANTS, 2), (1, 192)):
            run = self.load(self.options.seconds, tenants, clients)
            rates[tenants] = run.rate()
            row(
                f"{self.options.delay_ms} ms",
                tenants,
                tenants * clients,
                f"{run.rate():,.0f}/s",
                run.retries(),
            )
        self.relay.delay_seconds = 0
        if rates[TENANTS] < 3 * rates[4]:
            yield f"{TENANTS} tenants reach three times the throughput of 4"

    def control(self) -> Iterator[str]:
        header("Retried without routing", "Round trips per PUT")
        self.grow_to(2, is_routed=False)
        idle, run = self.idle(), self.load(self.options.seconds, rate=self.options.rate)
        row(run.retries(), f"{run.without(idle).per_request('round trips'):.2f}")
        if run.retried() < 0.01:
            yield "the load causes conflicts without routing"


# In this order, because filers are only added.
PARTS = {"cost": Bench.cost, "spread": Bench.spread, "latency": Bench.latency, "control": Bench.control}


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def header(*names: str) -> None:
    print()
    row(*names)
    print("|--:" * len(names) + "|")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m bench.scale_out", description=__doc__)
    parser.add_argument("hay", type=Path, help="the hay binary")
    parser.add_argument("--cockroach", type=Path, help="the cockroach binary; without it, PostgreSQL runs")
    parser.add_argument("--nodes", type=int, default=1, help="CockroachDB nodes")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--filers", nargs="+", type=int, default=[1, 2, 4, 8])
    parser.add_argument("--seconds", type=int, default=20, help="length of each measurement")
    parser.add_argument("--rate", type=int, default=32, help="PUTs per second where the rate is fixed")
    parser.add_argument("--delay-ms", type=int, default=200, help="latency added to each round trip")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hay-bench-") as parent:
        # PostgreSQL may run as another user.
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "cluster"))
        try:
            bench = Bench(group, options)
            missed = [text for name, part in PARTS.items() if name in options.parts for text in part(bench)]
        except BenchError as error:
            sys.exit(f"error: {error}")
        finally:
            group.remove()
    sys.exit("\n".join(f"missed: {text}" for text in missed) or 0)


if __name__ == "__main__":
    main()
