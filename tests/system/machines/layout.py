"""The processes of a machine, with their ports and directories. No other module knows how roles map to processes."""

from collections.abc import Sequence
from enum import Enum
from pathlib import Path

# These are the defaults in both forms.
PORTS = {"master": 7001, "volume-server": 7002, "filer": 7003}
HTTP_PORT = 7080
S3_PORT = 7081
OPERATIONS_PORTS = {"master": 7091, "volume-server": 7092, "filer": 7093, "gateway": 7094}
# A cache would hide unreachable replicas.
NO_CACHE = "--read-cache-mb 0"


class Form(Enum):
    ROLES = "roles"
    # One `hay server --peers` on each machine.
    SERVER = "server"

    @property
    def operations_ports(self) -> list[int]:
        return list(OPERATIONS_PORTS.values()) if self is Form.ROLES else [OPERATIONS_PORTS["gateway"]]


def data_directory(machine_directory: Path, role: str) -> Path:
    return machine_directory / role.removesuffix("-server")


def server(address: str, directory: Path, peers: Sequence[str], flags: str) -> dict[str, list[str]]:
    """The arguments of `hay` for the only process of a machine. Without `peers`, it is a single server."""
    flags += f" {_listeners(address)} --operations {address}:{OPERATIONS_PORTS['gateway']}"
    if peers:
        flags += f" --peers {','.join(peers)} {NO_CACHE}"
    return {"server": ["server", "--dir", str(directory), *flags.split()]}


def roles(
    address: str, directory: Path, peers: Sequence[str], flags: str, placement: str
) -> dict[str, list[str]]:
    """The arguments of `hay` for each role's process. All get `flags`, and the master gets `placement`."""
    masters = ",".join(f"{peer}:{PORTS['master']}" for peer in peers)
    filers = ",".join(f"{peer}:{PORTS['filer']}" for peer in peers)
    own_flags = {
        "master": f"--peers {masters} {placement}",
        "volume-server": f"--masters {masters} --host {directory.name}",
        "filer": f"--masters {masters} --peers {filers}",
        # The gateway of release 0.4.0 needs --insecure-no-tls for plain HTTP.
        "gateway": f"--masters {masters} --filers {filers} {_listeners(address)} --insecure-no-tls {NO_CACHE}",
    }
    processes = {}
    for role, own in own_flags.items():
        arguments = [role, *own.split(), *flags.split(), "--cluster-key", str(directory / "cluster.key")]
        arguments += ["--operations", f"{address}:{OPERATIONS_PORTS[role]}"]
        if role != "gateway":
            arguments += ["--dir", str(data_directory(directory, role))]
            arguments += ["--listen", f"{address}:{PORTS[role]}"]
        processes[role] = arguments
    return processes


def _listeners(address: str) -> str:
    return f"--http {address}:{HTTP_PORT} --s3 {address}:{S3_PORT}"
