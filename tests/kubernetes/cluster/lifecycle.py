"""Creates, changes and destroys a cluster. All state is in its directory, so any process can attach to it."""

import json
import os
import shutil
import signal
import sys
import uuid
from collections.abc import Iterable, Sequence
from pathlib import Path
from string import Template

from . import control_plane, host, network, storage
from . import images as archives
from . import node as services
from .cgroups import Cgroup
from .machine import Machine
from .process import SYSTEM_PATH, ClusterError, run, wait_for

STATE_FILE = "cgroup.json"
# By default, the whole cluster would get as much CPU time as one busy process beside it.
CPU_SHARES = 16 * 1024

AnyPath = str | os.PathLike[str]


class Cluster:
    """A cluster runs until `destroy` is called, even if the process that created it exits."""

    def __init__(self, directory: Path, cgroup: Cgroup) -> None:
        self.directory = directory
        self._cgroup = cgroup
        self._commands = cgroup.child("commands")
        self._control_plane = self._machine("control-plane")

    @classmethod
    def create(cls, directory: AnyPath, nodes: int = 4, images: Iterable[AnyPath] = ()) -> "Cluster":
        """Starts a cluster, and returns when its nodes are Ready and DNS works. `images` are docker-archive files."""
        host.check()
        if not 1 <= nodes <= network.NODES_MAX:
            raise ClusterError(f"a cluster has 1 to {network.NODES_MAX} nodes, not {nodes}")
        path = Path(directory).resolve()
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(entry.name != "logs" for entry in path.iterdir()):
            raise ClusterError(f"{path} is not empty: destroy the cluster in it, or choose another directory")
        cluster = cls(path, Cgroup.current().child(f"haystore-{uuid.uuid4().hex[:8]}"))
        try:
            # Written first, so that `destroy` can clean up even after this process is killed.
            (path / STATE_FILE).write_text(json.dumps(cluster._cgroup.directories))
            cluster._start(nodes, images)
        except BaseException as error:
            cluster.destroy()
            error.add_note(f"The cluster's logs are in {path}/logs.")
            raise
        return cluster

    @classmethod
    def attach(cls, directory: AnyPath) -> "Cluster":
        path = Path(directory).resolve()
        try:
            return cls(path, Cgroup(json.loads((path / STATE_FILE).read_text())))
        except FileNotFoundError:
            raise ClusterError(f"{path} holds no cluster") from None

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes, including those that are switched off."""
        count = len(list(self.directory.glob("machines/node-*")))
        return [f"node-{number}" for number in range(1, count + 1)]

    @property
    def environment(self) -> dict[str, str]:
        """This process's environment without proxies, and set up for kubectl and helm."""
        inherited = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        return inherited | {
            "PATH": f"{host.KUBERNETES}/bin:{host.HELM}/bin:{os.environ.get('PATH', os.defpath)}:{SYSTEM_PATH}",
            "KUBECONFIG": str(self.directory / control_plane.ADMIN_KUBECONFIG),
            "KUBECACHEDIR": str(self.directory / "cache"),
        }

    def command(self, argv: Sequence[str]) -> list[str]:
        """Wraps argv to run where the API server, pods, NodePorts and Services are reachable by IP address."""
        return self._commands.command(self._control_plane.network_command(argv))

    def node_command(self, node: str, argv: Sequence[str]) -> list[str]:
        """Wraps argv to run in a node's network, where eth0 leads to other nodes and cni0 to the node's pods."""
        return self._commands.command(self._node(node).network_command(argv))

    def node_ip(self, node: str) -> str:
        return network.node_ip(self._number(node))

    def switch_off(self, node: str) -> None:
        """Cuts a node's power: its peers get no FIN, RST or ICMP error. Unlike in a real cut, unsynced writes survive."""
        machine = self._node(node)
        network.disconnect(self._control_plane, machine)
        machine.halt()

    def switch_on(self, node: str) -> None:
        """Starts a node with the disks that it had, and returns when it is Ready."""
        if self._node(node).is_on():
            raise ClusterError(f"{node} is already switched on")
        self._boot(node)
        services.start_kubelet(self._node(node), self._number(node))
        self._wait_until_ready(node)

    def add_node(self) -> str:
        """Adds a node with all loaded images, and returns its name when it is Ready."""
        node = self._define_node()
        self.switch_on(node)
        self._create_objects(storage.create_volumes(self._node(node)))
        return node

    def load_image(self, archive: AnyPath) -> None:
        """Imports a docker-archive file on every node. A node that is off imports it when it starts."""
        copy = archives.add(self.directory / "images", Path(archive))
        try:
            for machine in map(self._node, self.nodes):
                if machine.is_on():
                    services.import_images(machine)
        except ClusterError:
            # Otherwise a damaged archive would keep nodes from starting.
            copy.unlink()
            raise

    def destroy(self) -> None:
        """Kills the machines and all wrapped commands but the caller, and deletes everything except logs/."""
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM})
        try:
            for pid in self._cgroup.processes() & _this_process_and_ancestors():
                self._cgroup.release(pid)
            self._cgroup.remove()
            for name in ("cache", "images", "machines", "pki"):
                if (self.directory / name).exists():
                    shutil.rmtree(self.directory / name)
            for name in (control_plane.ADMIN_KUBECONFIG, STATE_FILE):
                (self.directory / name).unlink(missing_ok=True)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    def _start(self, nodes: int, images: Iterable[AnyPath]) -> None:
        self._cgroup.create(CPU_SHARES)
        self._commands.create()
        archives.create_system_images(self.directory / "images")
        for archive in images:
            self.load_image(archive)
        control_plane.start(self._control_plane)
        # The nodes import their images while the API server starts.
        for _ in range(nodes):
            self._boot(self._define_node())
        wait_for("the API server", lambda: self._kubectl("get", "--raw=/readyz"))
        control_plane.start_controllers(self._control_plane)
        # Its own kube-proxy keeps Services reachable for `command`, whichever node is off.
        control_plane.start_proxy(self._control_plane)
        for node in self.nodes:
            services.start_kubelet(self._node(node), self._number(node))
        system = Template(Path(__file__).with_name("system.yaml").read_text())
        self._create_objects(
            system.substitute(dns_ip=network.DNS_IP, dns_image=archives.DNS_IMAGE, dns_replicas=min(nodes, 2))
        )
        for node in self.nodes:
            self._create_objects(storage.create_volumes(self._node(node)))
        for node in self.nodes:
            self._wait_until_ready(node)
        self._kubectl("--namespace=kube-system", "rollout", "status", "deployment/coredns")
        for machine in [*map(self._node, self.nodes), self._control_plane]:
            _wait_for_dns(machine)

    def _define_node(self) -> str:
        number = len(self.nodes) + 1
        if number > network.NODES_MAX:
            raise ClusterError(f"a cluster has at most {network.NODES_MAX} nodes")
        node = f"node-{number}"
        credentials = control_plane.kubeconfig(self._control_plane, f"system:node:{node}", "system:nodes")
        services.configure(self._machine(node), number, credentials)
        return node

    def _boot(self, node: str) -> None:
        machine = self._node(node)
        # A node that died by itself may still have its link.
        network.disconnect(self._control_plane, machine)
        machine.boot()
        network.connect(self._control_plane, machine, self._number(node))
        services.start_runtime(machine)

    def _wait_until_ready(self, node: str) -> None:
        # After a short outage, the node's status is still the Ready of its previous boot.
        boot_id = self._node(node).run(["cat", "/proc/sys/kernel/random/boot_id"]).strip()
        status = '--output=jsonpath={.status.nodeInfo.bootID} {.status.conditions[?(@.type=="Ready")].status}'
        wait_for(f"{node} to be Ready", lambda: self._kubectl("get", "node", node, status) == f"{boot_id} True")

    def _create_objects(self, manifest: str) -> None:
        control_plane.kubectl(self._control_plane, ["create", "--validate=false", "--filename=-"], manifest)

    def _kubectl(self, *argv: str) -> str:
        return control_plane.kubectl(self._control_plane, argv)

    def _machine(self, name: str) -> Machine:
        return Machine(name, self.directory, self._cgroup.child(name))

    def _node(self, node: str) -> Machine:
        return self._machine(f"node-{self._number(node)}")

    def _number(self, node: str) -> int:
        if node not in self.nodes:
            raise ClusterError(f"there is no node {node}: the nodes are {', '.join(self.nodes)}")
        return self.nodes.index(node) + 1


def _wait_for_dns(machine: Machine) -> None:
    probe = machine.network_command([sys.executable, str(Path(__file__).with_name("dns_probe.py")), network.DNS_IP])
    wait_for(f"DNS on {machine.name}", lambda: run(probe) == "")


def _this_process_and_ancestors() -> set[int]:
    found = set()
    pid = os.getpid()
    while pid != 0:
        found.add(pid)
        pid = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    return found
