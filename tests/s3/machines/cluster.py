"""A cluster of three machines, and what its operator can see of it."""

import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import requests
from bench.processes import Group

from observed import eventually
from servers import hay_binary

from . import layout
from .network import Namespace, Router

COMMAND_SECONDS_MAX = 90
STATUS_SECONDS_MAX = 20


@dataclass(eq=False)
class Machine:
    address: str
    namespace: Namespace
    directory: Path
    processes: list[str] = field(default_factory=list)

    @property
    def native_url(self) -> str:
        return f"http://{self.address}:{layout.PORTS['gateway']}"

    @property
    def s3_url(self) -> str:
        return f"http://{self.address}:{layout.S3_PORT}"

    @property
    def sync_delay_file(self) -> Path:
        return self.directory / "sync-delay"

    def delay_syncs(self, seconds: float, role: str | None = None) -> None:
        """Slows the disk of one role, or of all."""
        directory = layout.data_directory(self.directory, role) if role else self.directory
        self.sync_delay_file.write_text(f"{seconds * 1000:.0f} {directory}\n")

    def volume_bytes(self) -> int:
        files = layout.data_directory(self.directory, "volume-server").rglob("*")
        return sum(file.stat().st_blocks * 512 for file in files)


@dataclass
class Status:
    # The reasons for the health state and the warnings, or else the error.
    lines: list[str]
    # The address of each group's leader, by role, if it is known.
    leaders: dict[str, str] = field(default_factory=dict)
    # The addresses of the machines whose heartbeats the leading master misses.
    dead_volume_servers: list[str] = field(default_factory=list)


class Cluster:
    """Has the attributes of a `Server` that a `Tenant` needs. Removing `group` removes everything."""

    verify = True

    def __init__(self, group: Group, placement: str) -> None:
        self.group = group
        self.router = Router(group.cleanups)
        self.machines = [Machine(*self.router.attach(), group.directory / f"machine-{n}") for n in (1, 2, 3)]
        self.native_url = self.machines[0].native_url
        self.s3_url = self.machines[0].s3_url
        self._placement = placement
        self._library = group.directory / "slow_sync.so"
        source = Path(__file__).with_name("slow_sync.c")
        group.run("cc", ["cc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", self._library, source])
        group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        first_token = [hay_binary(), "cluster", "first-token", "cluster.key"]
        self.admin_token = subprocess.check_output(
            first_token, cwd=group.directory, env={}, text=True
        ).strip()
        for machine in self.machines:
            machine.directory.mkdir()
            self._switch_on(machine)
        self.wait_until_healthy()

    def switch_off(self, machine: Machine) -> None:
        # The router drops the resets that the kernel sends for killed processes.
        self.router.drop(f"ip saddr {machine.address}")
        self.group.kill(machine.processes)
        machine.processes.clear()

    def heal(self) -> None:
        """Ends all faults."""
        self.router.heal()
        for machine in self.machines:
            machine.sync_delay_file.unlink(missing_ok=True)
            if not machine.processes:
                self._switch_on(machine)

    def wait_until_healthy(self) -> None:
        for machine in self.machines:
            url = f"{machine.native_url}/readyz"
            self.group.wait_for(lambda url=url: requests.get(url, timeout=10).raise_for_status())
        done = self.hay(self.machines[0], "wait --healthy --timeout 80s")
        assert done.returncode == 0, done.stdout + done.stderr

    def hay(self, through: Machine, command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [hay_binary(), *command.split()],
            env={"HAY_SERVER": through.native_url, "HAY_TOKEN": self.admin_token},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )

    def status(self, through: Machine) -> Status:
        url = f"{through.native_url}/api/nfs/cluster/status"
        headers = {"Authorization": f"Bearer {self.admin_token}"}
        try:
            response = requests.get(url, headers=headers, timeout=STATUS_SECONDS_MAX)
        except requests.RequestException as error:
            return Status([f"no response: {type(error).__name__}"])
        if not response.ok:
            return Status([f"status {response.status_code}: {response.text}"])
        # A list is null while its source does not answer.
        body = {name: value for name, value in response.json().items() if value is not None}
        status = Status([*body.get("health_reasons", []), *body.get("warnings", [])])
        for role in ("master", "filer"):
            for member in body.get(f"{role}s", []):
                if member["leader"]:
                    status.leaders[role] = member["address"].partition(":")[0]
        for server in body.get("nodes", []):
            if server["alive"] is False:
                status.dead_volume_servers.append(server["address"].partition(":")[0])
        return status

    def leader(self, role: str) -> Machine:
        address = eventually(lambda: self.status(self.machines[0]).leaders.get(role))
        return next(machine for machine in self.machines if machine.address == address)

    def others(self, machine: Machine | None) -> list[Machine]:
        return [other for other in self.machines if other is not machine]

    def raft_terms(self) -> dict[tuple[str, str], str]:
        """The term of each member, by its address and its group."""
        terms = {}
        for machine in self.machines:
            for port in layout.OPERATIONS_PORTS.values():
                text = requests.get(f"http://{machine.address}:{port}/metrics", timeout=60).text
                for role, term in re.findall(r'^hay_raft_term\{group="(\w+)"\} (\S+)$', text, re.MULTILINE):
                    terms[machine.address, role] = term
        assert len(terms) == 2 * len(self.machines), terms
        return terms

    def _switch_on(self, machine: Machine) -> None:
        addresses = [peer.address for peer in self.machines]
        commands = layout.commands(machine.address, machine.directory, addresses, self._placement)
        environment = {"LD_PRELOAD": str(self._library), "SYNC_DELAY_FILE": str(machine.sync_delay_file)}
        # The servers also end if the test is killed.
        launcher = [*machine.namespace.enter, "setpriv", "--pdeathsig", "KILL", hay_binary()]
        for process, arguments in commands.items():
            name = f"{machine.directory.name}-{process}"
            self.group.start(name, [*launcher, *arguments], environment=environment)
            machine.processes.append(name)
