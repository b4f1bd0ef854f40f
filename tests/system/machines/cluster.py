"""The machines of a cluster, and what its operator can do and see."""

import json
import re
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import requests
from bench.processes import Group

from harness import native
from observed import eventually
from servers import ROOT, hay_binary

from . import layout
from .layout import Form
from .network import Loopback, Router

LOGS = ROOT / "target/faults"
COMMAND_SECONDS_MAX = 150
STATUS_SECONDS_MAX = 20
EXIT_SECONDS_MAX = 60


@dataclass(eq=False)
class Machine:
    address: str
    # Its entry in --peers.
    peer: str
    # The prefix of a command that runs on this machine.
    enter: list[str]
    directory: Path
    # The following fields take effect at the next start.
    peers: list[str] = field(default_factory=list)
    flags: str = ""
    binary: Path = field(default_factory=hay_binary)
    # The running processes, by their names in the group.
    processes: dict[str, subprocess.Popen] = field(default_factory=dict)

    @property
    def native_url(self) -> str:
        return f"http://{self.address}:{layout.HTTP_PORT}"

    @property
    def s3_url(self) -> str:
        return f"http://{self.address}:{layout.S3_PORT}"

    @property
    def operations_url(self) -> str:
        return f"http://{self.address}:{layout.OPERATIONS_PORTS['gateway']}"

    @property
    def key_file(self) -> Path:
        return self.directory / "cluster.key"

    @property
    def sync_delay_file(self) -> Path:
        return self.directory.with_suffix(".sync-delay")

    def disk(self, number: int | str) -> Path:
        """A path for --hot-dir, outside --dir."""
        return self.directory.with_suffix(f".disk-{number}")

    def saved_token(self) -> str:
        return tomllib.loads((self.directory / "credentials.toml").read_text())["token"]

    def log(self) -> str:
        logs = sorted(self.directory.parent.glob(f"{self.directory.name}-*.log"))
        return "".join(log.read_text(errors="replace") for log in logs)

    def has_exited(self) -> bool:
        return any(child.poll() is not None for child in self.processes.values())

    def delay_syncs(self, seconds: float, role: str | None = None) -> None:
        """Slows the disk of one role, or of all."""
        directory = layout.data_directory(self.directory, role) if role else self.directory
        self.sync_delay_file.write_text(f"{seconds * 1000:.0f} {directory}\n")

    def volume_bytes(self) -> int:
        files = layout.data_directory(self.directory, "volume-server").rglob("*")
        return sum(file.stat().st_blocks * 512 for file in files)


@dataclass
class Status:
    # The reasons for the health state, the warnings and an outage's symptoms, or else the error.
    lines: list[str]
    # The address of each group's leader, by role, if it is known.
    leaders: dict[str, str] = field(default_factory=dict)
    # The addresses of the machines whose heartbeats the leading master misses.
    dead_volume_servers: list[str] = field(default_factory=list)


class Cluster:
    """Three machines that are still off. Has the attributes of a `Server` that a `Tenant` needs."""

    verify = True

    def __init__(self, group: Group, network: Router | Loopback, form: Form) -> None:
        self.group = group
        self.network = network
        self.form = form
        self.admin_token = ""
        # The binary that runs the operator's commands.
        self.client = hay_binary()
        # Variables for all servers. Unlike a flag, this one does not stop an earlier release.
        self.environment: dict[str, str] = {"HAY_ALLOW_PLAIN_HTTP": "true"}
        self.machines: list[Machine] = []
        self._placement = ""
        for _ in range(3):
            self.add_machine()

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.processes]

    @property
    def native_url(self) -> str:
        return self.running[0].native_url

    @property
    def s3_url(self) -> str:
        return self.running[0].s3_url

    def add_machine(self) -> Machine:
        address, enter = self.network.attach()
        peer = f"{address}:{self.network.port}" if self.network.port else address
        machine = Machine(address, peer, enter, self.group.directory / f"machine-{len(self.machines) + 1}")
        machine.directory.mkdir()
        self.machines.append(machine)
        return machine

    def others(self, machine: Machine | None) -> list[Machine]:
        return [other for other in self.machines if other is not machine]

    def new_key(self, file: Path) -> None:
        self.group.run("new-key", [hay_binary(), "cluster", "new-key", file])

    def share_new_key(self) -> None:
        first, *others = self.machines
        self.new_key(first.key_file)
        for machine in others:
            shutil.copy(first.key_file, machine.key_file)
        first_token = [hay_binary(), "cluster", "first-token", first.key_file]
        self.admin_token = subprocess.check_output(first_token, env={}, text=True).strip()

    def bootstrap(self, placement: str = "") -> None:
        """Starts a new cluster. `placement` has the replica flags."""
        self._placement = placement
        self.share_new_key()
        self.start_as_peers(self.machines)
        self.wait_until_healthy()

    def allow_slow_syncs(self) -> None:
        """Makes `Machine.delay_syncs` work on the machines that start later."""
        library = self.group.directory / "slow_sync.so"
        source = Path(__file__).with_name("slow_sync.c")
        self.group.run("cc", ["cc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, source])
        self.environment["LD_PRELOAD"] = str(library)

    def start_as_peers(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            self.start(machine, peers=machines)

    def start(self, machine: Machine, peers: Sequence[Machine] | None = None) -> None:
        """Without `peers`, the machine keeps its list."""
        if peers is not None:
            machine.peers = [peer.peer for peer in peers]
        environment = {**self.environment, "SYNC_DELAY_FILE": str(machine.sync_delay_file)}
        # The servers also end if the test is killed.
        launcher = [*machine.enter, "setpriv", "--pdeathsig", "KILL", machine.binary]
        for process, arguments in self._commands(machine).items():
            name = f"{machine.directory.name}-{process}"
            self.group.start(name, [*launcher, *arguments], environment=environment)
            machine.processes[name] = self.group.processes[-1].child

    def kill(self, *machines: Machine) -> None:
        # All get the signal before the first is awaited.
        for machine in machines:
            for child in machine.processes.values():
                child.kill()
        for machine in machines:
            self.group.kill(list(machine.processes))
            machine.processes.clear()

    def stop(self, *machines: Machine) -> None:
        # All get the signal before the first is awaited.
        for machine in machines:
            for child in machine.processes.values():
                child.terminate()
        for machine in machines:
            self.require_exit(machine, 0)

    def require_exit(self, machine: Machine, status: int) -> None:
        for child in machine.processes.values():
            assert child.wait(EXIT_SECONDS_MAX) == status, machine.log()[-2000:]
        self.kill(machine)

    def wipe(self, machine: Machine) -> None:
        """Kills the machine, and leaves it only the key."""
        self.kill(machine)
        key = machine.key_file.replace(machine.directory.with_suffix(".key"))
        for directory in [machine.directory, *self.group.directory.glob(machine.disk("*").name)]:
            shutil.rmtree(directory)
        machine.directory.mkdir()
        key.replace(machine.key_file)

    def switch_off(self, machine: Machine) -> None:
        # The router drops the resets that the kernel sends for killed processes.
        self.network.drop(f"ip saddr {machine.address}")
        self.kill(machine)

    def heal(self) -> None:
        """Ends all faults."""
        self.network.heal()
        for machine in self.machines:
            machine.sync_delay_file.unlink(missing_ok=True)
            if not machine.processes:
                self.start(machine)

    def wait_until_ready(self, machine: Machine, query: str = "") -> None:
        url = f"{machine.operations_url}/readyz{query}"
        self.group.wait_for(lambda: requests.get(url, timeout=10).raise_for_status())

    def wait_until_healthy(self) -> None:
        for machine in self.running:
            self.wait_until_ready(machine)
        self.succeed("wait --healthy --timeout 80s")

    def start_hay(self, through: Machine, command: str) -> subprocess.Popen[str]:
        child = subprocess.Popen(
            [self.client, *command.split()],
            env={"HAY_SERVER": through.native_url, "HAY_TOKEN": self.admin_token},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.group.cleanups.enter_context(child)
        self.group.cleanups.callback(child.kill)
        return child

    def hay(self, through: Machine, command: str) -> subprocess.CompletedProcess[str]:
        child = self.start_hay(through, command)
        output = child.communicate(timeout=COMMAND_SECONDS_MAX)
        return subprocess.CompletedProcess(command, child.returncode, *output)

    def succeed(self, command: str) -> str:
        """Runs a command through the first running machine, and returns its standard output."""
        done = self.hay(self.running[0], command)
        assert done.returncode == 0, f"hay {command}: {done.stdout}{done.stderr}"
        return done.stdout

    def full_status(self) -> dict:
        return native(self, self.admin_token, "GET", "cluster/status").json()

    def volumes(self) -> list[dict]:
        return json.loads(self.succeed("--json volume list"))["volumes"]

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
        symptoms = body.get("outage", {}).get("symptoms", [])
        status = Status([*body.get("health_reasons", []), *body.get("warnings", []), *symptoms])
        for role in ("master", "filer"):
            for member in body.get(f"{role}s", []):
                if member["leader"]:
                    status.leaders[role] = host(member)
        for server in body.get("nodes", []):
            if server["alive"] is False:
                status.dead_volume_servers.append(host(server))
        return status

    def leader(self, role: str) -> Machine:
        address = eventually(lambda: self.status(self.running[0]).leaders.get(role))
        return next(machine for machine in self.machines if machine.address == address)

    def raft_terms(self) -> dict[tuple[str, str], str]:
        """The term of each member, by its address and its group."""
        terms = {}
        for machine in self.machines:
            for port in self.form.operations_ports:
                text = requests.get(f"http://{machine.address}:{port}/metrics", timeout=60).text
                for role, term in re.findall(r'^hay_raft_term\{group="(\w+)"\} (\S+)$', text, re.MULTILINE):
                    terms[machine.address, role] = term
        assert len(terms) == 2 * len(self.machines), terms
        return terms

    def require_follower_reads(self, read: Callable[[Machine], None] = lambda _: None) -> None:
        """Waits until each filer that does not lead has answered an S3 read. `read` sends one through a machine."""
        if self.form is Form.ROLES:
            return
        for machine in self.others(self.leader("filer")):
            before = s3_reads_answered(machine)

            def has_answered(machine: Machine = machine, before: float = before) -> bool:
                read(machine)
                return s3_reads_answered(machine) > before

            eventually(has_answered)

    def _commands(self, machine: Machine) -> dict[str, list[str]]:
        common = (machine.address, machine.directory, machine.peers)
        if self.form is Form.ROLES:
            return layout.roles(*common, machine.flags, self._placement)
        flags = f"{machine.flags} {self._placement}"
        # On loopback, all entries of the list are local addresses.
        if machine.peers and isinstance(self.network, Loopback):
            flags += f" --advertise {machine.peer}"
        return layout.server(*common, flags)


def s3_reads_answered(machine: Machine) -> float:
    """The number of S3 queries that the filer of a `hay server` has answered without an error."""
    text = requests.get(f"{machine.operations_url}/metrics", timeout=60).text

    def total(name: str) -> float:
        return sum(map(float, re.findall(rf'^{name}\{{.*"query_s3".*\}} (\S+)$', text, re.MULTILINE)))

    return total("hay_rpc_calls_total") - total("hay_rpc_failures_total")


def host(member: dict) -> str:
    """The machine's address, from a master, filer, volume server or replica in a response."""
    return member["address"].partition(":")[0]


@contextmanager
def temporary_cluster(
    name: str, form: Form = Form.SERVER, *, in_namespaces: bool = False
) -> Iterator[Cluster]:
    """Removes everything at its end, except for the logs in `LOGS`/FORM/`name`."""
    logs = LOGS / form.value / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="hay-machines-") as parent:
        group = Group(Path(parent).resolve() / "cluster")
        try:
            yield Cluster(group, Router(group.cleanups) if in_namespaces else Loopback(), form)
            group.require_running()
        finally:
            for log in group.directory.glob("*.log"):
                shutil.copy(log, logs)
            group.remove()
    assert not any(b"panicked" in log.read_bytes() for log in logs.iterdir())
