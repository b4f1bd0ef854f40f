"""The cluster's network: a bridge in the control plane's namespace, a link to each node, and static routes.

No machine has a default route or a link to the host.
"""

from .machine import Machine
from .process import run

NODES_MAX = 16
CONTROL_PLANE_IP = "10.200.0.1"
POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"
DNS_IP = "10.96.0.10"


def node_ip(number: int) -> str:
    return f"10.200.0.{10 + number}"


def pod_range(number: int) -> str:
    return f"10.244.{number}.0/24"


def create_bridge(control_plane: Machine) -> None:
    _ip(control_plane, [f"link add eth0 address {_mac(0)} type bridge", *_interface(0, CONTROL_PLANE_IP)])
    # The bridge stands for a switch: the control plane's Service rules must not apply to traffic between nodes.
    _set(control_plane, "bridge/bridge-nf-call-iptables", 0)


def connect(control_plane: Machine, node: Machine, number: int) -> None:
    # Unlike `Machine.run`, this sees the host's process ids.
    link = f"link add {node.name} up master eth0 type veth peer name eth0 address {_mac(number)} netns {node.pid()}"
    run(control_plane.network_command(["ip", *link.split()]))
    _ip(node, _interface(number, node_ip(number)))
    _set(node, "ipv4/ip_forward", 1)
    _set(node, "bridge/bridge-nf-call-iptables", 1)


def disconnect(control_plane: Machine, node: Machine) -> None:
    """Removes the node's link, if it has one."""
    if f": {node.name}@" in control_plane.run(["ip", "-oneline", "link"]):
        _ip(control_plane, [f"link set {node.name} down", f"link delete {node.name}"])


def _interface(number: int, address: str) -> list[str]:
    commands = ["link set lo up", f"address add {address}/24 dev eth0", "link set eth0 up"]
    # Packets to a Service need some route before kube-proxy's rules rewrite them.
    commands.append(f"route add {SERVICE_RANGE} dev eth0")
    for peer in range(1, NODES_MAX + 1):
        if peer != number:
            # With ARP, a dead node would soon produce "no route to host". Silence is the harder case.
            commands.append(f"neighbour add {node_ip(peer)} lladdr {_mac(peer)} dev eth0 nud permanent")
            commands.append(f"route add {pod_range(peer)} via {node_ip(peer)}")
    return commands


def _mac(number: int) -> str:
    return f"02:00:00:00:00:{number:02x}"


def _ip(machine: Machine, commands: list[str]) -> None:
    machine.run(["ip", "-batch", "-"], "\n".join(commands) + "\n")


def _set(machine: Machine, setting: str, value: int) -> None:
    """Changes a setting of the machine's own network namespace."""
    machine.run(["tee", f"/proc/sys/net/{setting}"], str(value))
