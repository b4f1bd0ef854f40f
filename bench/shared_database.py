"""A cluster whose filers share a database."""

import re
from collections.abc import Sequence
from pathlib import Path

from .client import Endpoint, send
from .processes import Group, free_address, free_port
from .servers import haystore_endpoint, postgres_programs


class Cluster:
    """A master and a volume server, to which filers and gateways are added."""

    def __init__(self, group: Group, hay: Path, database_url: str, mode: str) -> None:
        self.group, self.hay, self._url, self._mode = group, hay, database_url, mode
        self._master = free_address()
        # The gRPC and operations addresses of each filer, and the native and S3 addresses of each gateway.
        self.filers: list[tuple[str, str]] = []
        self.gateways: list[tuple[str, str]] = []
        group.run("new-key", [hay, "cluster", "new-key", "cluster.key"])
        self._start("master", "master", f"--dir master --listen {self._master} --replicas 1")
        self._start("volume-server", "volumes", f"--dir volumes --listen {free_address()}")

    def _start(self, role: str, name: str, flags: str) -> None:
        """Replaces the process of that name, if there is one."""
        self.group.kill([process.name for process in self.group.processes if process.name == name])
        masters = [] if role == "master" else ["--masters", self._master]
        command = [self.hay, role, "--cluster-key", "cluster.key", *masters, *flags.split()]
        self.group.start(
            name, command, environment={"HAY_POSTGRES_URL": self._url} if role == "filer" else {}
        )

    def start_filer(self, number: int) -> None:
        if number == len(self.filers):
            self.filers.append((free_address(), free_address()))
        name, (address, operations) = f"filer-{number}", self.filers[number]
        flags = f"--dir {name} --listen {address} --operations {operations} --path-index-mode {self._mode}"
        self._start("filer", name, flags)
        self.group.wait_for(lambda: send(operations, "GET", "/readyz"))

    def start_gateways(self, is_routed: bool = True) -> Endpoint:
        """The two list the filers in opposite orders, or else one filer each. Returns the administrator's endpoint."""
        self.gateways = self.gateways or [(free_address(), free_address()) for _ in range(2)]
        for number, (native, s3) in enumerate(self.gateways):
            filers = [address for address, _ in self.filers][:: -1 if number else 1]
            listed = ",".join(filers if is_routed else filers[:1])
            self._start("gateway", f"gateway-{number}", f"--http {native} --s3 {s3} --filers {listed}")
        endpoints = [haystore_endpoint(self.group, native) for native, _ in self.gateways]
        return endpoints[0]

    def counters(self, filer: int, patterns: Sequence[str]) -> list[float]:
        """For each pattern, the sum of the filer's series that start with it."""
        text = send(self.filers[filer][1], "GET", "/metrics").decode()
        return [sum(map(float, re.findall(rf"^{each}\S* (\S+)$", text, re.MULTILINE))) for each in patterns]


def start_cockroach(group: Group, program: Path, nodes: int) -> list[int]:
    """Returns the nodes' ports once every range has all its replicas."""
    ports = [free_port() for _ in range(nodes)]
    # Without the first three, a node reports to its maker. The last speeds up the first replication.
    environment = {
        "COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING": "true",
        "COCKROACH_SKIP_UPDATE_CHECK": "true",
        "COCKROACH_CRASH_REPORTS": "",
        "COCKROACH_SCAN_MAX_IDLE_TIME": "100ms",
    }
    for n, port in enumerate(ports):
        flags = f"--insecure --store=node-{n} --listen-addr=127.0.0.1:{port} --http-addr=127.0.0.1:0"
        join = [f"--join=127.0.0.1:{ports[0]}"] if n else []
        group.start(f"cockroach-{n}", [program, "start", *flags.split(), *join], environment=environment)
    # Divides by zero until then.
    replicated = f"SELECT 1 / (min(array_length(replicas, 1)) >= {min(nodes, 3)})::int"
    group.wait_for(
        lambda: cockroach_sql(group, ports[0], f"{replicated} FROM crdb_internal.ranges_no_leases")
    )
    return ports


def cockroach_sql(group: Group, port: int, statement: str) -> None:
    url = f"postgres://root@127.0.0.1:{port}/postgres?gssencmode=disable&connect_timeout=5"
    group.run("psql", [postgres_programs() / "psql", "-Xq", "-c", statement, url])
