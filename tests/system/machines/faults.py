"""The faults, and what the cluster must do about each."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from .cluster import Cluster, Machine
from .layout import PORTS

SLOW_SYNC_SECONDS = 0.7
# Longer than any test.
HUNG_SYNC_SECONDS = 3600
# Matches of nftables.
SENT = "ip saddr {address}"
RECEIVED = "ip daddr {address}"
CALLS = RECEIVED + " tcp dport {port}"
# What a link drops once it has lost its jumbo frames.
LARGE = "meta length > 1500"


@dataclass(frozen=True)
class Fault:
    # It must not contain a form's id, which selects tests.
    name: str
    # The faulty machine leads this role's group, or for "volume-server" holds the most data.
    role: str
    # Starts the fault, given that machine and the role, and returns the faulty machine.
    start: Callable[[Cluster, Machine, str], Machine]
    # One line of the status must have these words and the faulty machine's address.
    cause: str
    # Whether another machine must take over the role's leadership.
    moves_leader: bool = True
    # Whether the faulty machine's gateway still answers, but may take a group for leaderless.
    misleads_gateway: bool = False
    placement: str = "--replicas 2"

    def inject(self, cluster: Cluster) -> Machine:
        if self.role == "volume-server":
            machine = max(cluster.machines, key=Machine.volume_bytes)
        else:
            machine = cluster.leader(self.role)
        return self.start(cluster, machine, self.role)


def drop(matches: list[str], cluster: Cluster, machine: Machine, role: str) -> Machine:
    for match in matches:
        cluster.network.drop_between_machines(match.format(address=machine.address, port=PORTS[role]))
    return machine


def delay_syncs(seconds: float, _cluster: Cluster, machine: Machine, role: str) -> Machine:
    machine.delay_syncs(seconds, role)
    return machine


def drop_calls(cluster: Cluster, caller: Machine, callee: Machine, role: str) -> None:
    drop([f"ip saddr {caller.address} {CALLS}"], cluster, callee, role)


def cut_gateway(cluster: Cluster, leader: Machine, role: str) -> Machine:
    """Another machine cannot call the leader, which still replicates to it."""
    machine = cluster.others(leader)[0]
    drop_calls(cluster, machine, leader, role)
    return machine


def switch_off(cluster: Cluster, machine: Machine, _role: str) -> Machine:
    cluster.switch_off(machine)
    return machine


lose_large = partial(drop, [f"{SENT} {LARGE}", f"{RECEIVED} {LARGE}"])
lose_large_sent = partial(drop, [f"{SENT} {LARGE}"])
lose_large_received = partial(drop, [f"{RECEIVED} {LARGE}"])
lose_calls = partial(drop, [CALLS])
cut_off = partial(drop, [SENT, RECEIVED])
slow_syncs = partial(delay_syncs, SLOW_SYNC_SECONDS)
hang_syncs = partial(delay_syncs, HUNG_SYNC_SECONDS)

FAULTS = [
    Fault("filer_loses_large_packets", "filer", lose_large, "large messages"),
    Fault("master_loses_large_packets", "master", lose_large, "large messages"),
    Fault("filer_cannot_send_large_packets", "filer", lose_large_sent, "large messages"),
    Fault("master_cannot_receive_large_packets", "master", lose_large_received, "large messages"),
    Fault("filer_syncs_slowly", "filer", slow_syncs, "disk is slow"),
    Fault("master_syncs_slowly", "master", slow_syncs, "disk is slow"),
    Fault("volumes_sync_slowly", "volume-server", slow_syncs, "disk is slow", moves_leader=False),
    Fault("filer_syncs_hang", "filer", hang_syncs, "disk does not respond"),
    Fault("master_syncs_hang", "master", hang_syncs, "disk does not respond"),
    Fault("volume_syncs_hang", "volume-server", hang_syncs, "disk does not respond", moves_leader=False),
    Fault(
        "gateway_cannot_call_filer",
        "filer",
        cut_gateway,
        "cannot reach",
        moves_leader=False,
        misleads_gateway=True,
    ),
    Fault("master_cannot_be_called", "master", lose_calls, "cannot reach", misleads_gateway=True),
    Fault("filer_cannot_be_called", "filer", lose_calls, "cannot reach"),
    Fault(
        "volumes_cannot_be_called",
        "volume-server",
        lose_calls,
        "cannot reach",
        moves_leader=False,
        placement="--replicas 3 --replicas-min 2",
    ),
    Fault("machine_is_cut_off", "filer", cut_off, "cannot reach"),
    Fault("machine_is_switched_off", "filer", switch_off, "", placement="--replicas 3 --replicas-min 2"),
]
