"""The processes of a machine, with their ports and directories. No other module knows how roles map to processes."""

from collections.abc import Sequence
from pathlib import Path

PORTS = {"master": 7001, "volume-server": 7002, "filer": 7003, "gateway": 7004}
S3_PORT = 7005
OPERATIONS_PORTS = {"master": 7011, "volume-server": 7012, "filer": 7013, "gateway": 7014}


def data_directory(machine_directory: Path, role: str) -> Path:
    return machine_directory / role


def commands(address: str, directory: Path, addresses: Sequence[str], placement: str) -> dict[str, list[str]]:
    """The arguments of `hay` for each process of the machine at `address`. `placement` has the replica flags."""
    masters = ",".join(f"{peer}:{PORTS['master']}" for peer in addresses)
    filers = ",".join(f"{peer}:{PORTS['filer']}" for peer in addresses)
    listeners = f"--http {address}:{PORTS['gateway']} --s3 {address}:{S3_PORT} --insecure-no-tls"
    own_flags = {
        "master": f"--peers {masters} {placement}",
        "volume-server": f"--masters {masters} --host {directory.name}",
        "filer": f"--masters {masters} --peers {filers}",
        # A cache would hide unreachable replicas.
        "gateway": f"--masters {masters} --filers {filers} {listeners} --read-cache-mb 0",
    }
    processes = {}
    for role, flags in own_flags.items():
        arguments = [role, *flags.split(), "--cluster-key", "cluster.key", "--internal-tls", "required"]
        arguments += ["--operations", f"{address}:{OPERATIONS_PORTS[role]}"]
        if role != "gateway":
            arguments += ["--dir", str(data_directory(directory, role))]
            arguments += ["--listen", f"{address}:{PORTS[role]}"]
        processes[role] = arguments
    return processes
