"""Takes machines away from a cluster for good."""

from observed import eventually

from .cluster import Cluster, Machine, host
from .workloads import Stock


def remove_running(cluster: Cluster, machine: Machine) -> None:
    """The first command empties the machine, and the second unregisters its stopped volume servers."""
    command = f"cluster remove-machine {machine.peer} --yes"
    cluster.succeed(command)
    holders = {host(replica) for volume in cluster.volumes() for replica in volume["members"]}
    assert machine.address not in holders
    cluster.wipe(machine)
    eventually(lambda: machine.address in cluster.status(cluster.running[0]).dead_volume_servers)
    cluster.succeed(command)


def require_service_without(cluster: Cluster, stock: Stock, lost: Machine) -> None:
    def have_others_taken_over() -> bool:
        leaders = cluster.status(cluster.running[0]).leaders
        return len(leaders) == 2 and lost.address not in leaders.values()

    cluster.wipe(lost)
    eventually(have_others_taken_over)
    stock.verify()
    stock.write()
    stock.verify()
