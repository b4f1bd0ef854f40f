"""The manual's steps from a single server to three machines, and the checks of a cluster's shape."""

import json
import shutil
from collections.abc import Sequence

from .cluster import Cluster, Machine, host
from .network import Loopback


def start_single_server(cluster: Cluster, machine: Machine) -> None:
    cluster.start(machine, peers=[])
    cluster.wait_until_ready(machine)
    cluster.admin_token = cluster.group.wait_for(machine.saved_token)


def start_new_machines(cluster: Cluster) -> None:
    """Steps 1 and 2. The first machine is the running server."""
    first, *others = cluster.machines
    for machine in others:
        shutil.copy(first.key_file, machine.key_file)
        cluster.start(machine, peers=cluster.machines)


def restart_with_peers(cluster: Cluster) -> None:
    """Step 3."""
    first = cluster.machines[0]
    cluster.stop(first)
    cluster.start(first, peers=cluster.machines)
    cluster.wait_until_ready(first)


def grow(cluster: Cluster) -> None:
    """All four steps."""
    start_new_machines(cluster)
    restart_with_peers(cluster)
    cluster.succeed("cluster grow")
    require_shape(cluster, cluster.machines)


def require_shape(cluster: Cluster, voters: Sequence[Machine], storage: Sequence[Machine] = ()) -> None:
    """The status lists exactly these machines, and the store survives the loss of any one."""
    status = cluster.full_status()
    for group in "masters", "filers":
        members = sorted((host(member), member["voter"]) for member in status[group])
        assert members == sorted((machine.address, True) for machine in voters), status[group]
    addresses = {machine.address for machine in [*voters, *storage]}
    assert {host(server) for server in status["nodes"]} == addresses, status["nodes"]
    assert all(server["alive"] for server in status["nodes"]), status["nodes"]
    assert status["survival"]["exposed_volumes"] == 0, status["survival"]
    # The status takes all masters and filers on loopback for one machine's.
    assert status["survival"]["any_one_machine"] or isinstance(cluster.network, Loopback), status["survival"]
    volumes = [volume for volume in cluster.volumes() if volume["needles"]]
    assert volumes, "no volume has data"
    for volume in volumes:
        holders = {host(replica) for replica in volume["members"]}
        assert len(holders) >= 2 and holders <= addresses, volume
    assert "in-process" not in json.dumps([status, volumes])
