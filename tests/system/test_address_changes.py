"""Machines that return at other IP addresses."""

import pytest

from machines import growth
from machines.cluster import host, temporary_cluster
from machines.layout import Form
from machines.workloads import Stock
from observed import eventually

# For each machine, the index of its next address. 0 to 2 are the old addresses, and 3 to 5 are unused.
MOVES = {"all": [5, 3, 4], "rotated": [1, 2, 0], "one": [0, 1, 3]}


def recorded_hosts(cluster):
    status = cluster.full_status()
    return {
        group: {entry[key]: host(entry) for entry in status[group]}
        for group, key in (("masters", "id"), ("filers", "id"), ("nodes", "node"))
    }


def place(cluster, machine, address):
    machine.address = address
    # Separate roles have fixed ports.
    machine.peer = address if cluster.form is Form.ROLES else f"{address}:{cluster.network.port}"


@pytest.mark.parametrize(
    ("form", "move"),
    [
        (Form.SERVER, "all"),
        pytest.param(Form.SERVER, "rotated", marks=pytest.mark.soak),
        pytest.param(Form.SERVER, "one", marks=pytest.mark.soak),
        pytest.param(Form.ROLES, "all", marks=pytest.mark.soak),
        pytest.param(Form.ROLES, "rotated", marks=pytest.mark.soak),
    ],
)
def test_members_are_found_at_their_new_addresses(form, move):
    with temporary_cluster(f"addresses-{move}", form) as cluster:
        machines = cluster.machines
        for machine in machines:
            place(cluster, machine, machine.address)
        cluster.bootstrap("--replicas 2")
        stock = Stock(cluster)
        stock.write()
        before = recorded_hosts(cluster)
        cluster.kill(*machines)

        addresses = [machine.address for machine in machines] + [
            cluster.network.attach()[0] for _ in machines
        ]
        moved = {machine.address: addresses[to] for machine, to in zip(machines, MOVES[move], strict=True)}
        for machine in machines:
            place(cluster, machine, moved[machine.address])
        cluster.start_as_peers(machines)
        cluster.wait_until_healthy()

        expected = {
            group: {member: moved[at] for member, at in hosts.items()} for group, hosts in before.items()
        }
        eventually(lambda: recorded_hosts(cluster) == expected)
        stock.verify()
        stock.write()
        eventually(lambda: any(volume["needles"] for volume in cluster.volumes()))
        growth.require_shape(cluster, machines)
