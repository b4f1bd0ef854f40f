"""What must become true while a fault lasts. Each function returns what is still wrong, in sentences."""

import time
from collections.abc import Callable, Sequence

from .cluster import Cluster, Machine, Status
from .faults import Fault
from .load import Load

# Only requests that start this long after a fault count as service, because a fault can act late.
SETTLE_SECONDS = 10
# A gateway serves a kind of request once so many in a row have succeeded.
SUCCESSES_IN_A_ROW = 3
DEADLINE_SECONDS = 60
POLL_SECONDS = 0.5


def wait_for(cluster: Cluster, unmet: Callable[[], list[str]]) -> list[str]:
    """Returns nothing once all expectations hold together, or else those that are unmet at the deadline."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while (problems := unmet()) and time.monotonic() < deadline:
        cluster.group.require_running()
        time.sleep(POLL_SECONDS)
    return problems


def service(
    load: Load, machines: Sequence[Machine], since: float, in_a_row: int = SUCCESSES_IN_A_ROW
) -> list[str]:
    problems = []
    for machine in machines:
        if kinds := load.gateways[machine].unserved_kinds(since, in_a_row):
            problems.append(f"the gateway {machine.address} does not serve: {', '.join(kinds)}")
    return problems


def service_or_departure(load: Load, machine: Machine, since: float) -> list[str]:
    if not load.gateways[machine].is_in_balancer:
        return []
    return [f"{problem}; yet it stays in the balancer" for problem in service(load, [machine], since)]


def diagnosis(status: Status, fault: Fault, faulty: Machine) -> list[str]:
    if any(faulty.address in line and fault.cause in line for line in status.lines):
        return []
    return [f"no line of the status has {faulty.address} and {fault.cause!r}: {status.lines}"]


def new_leader(status: Status, role: str, previous: Machine) -> list[str]:
    if status.leaders.get(role) not in (None, previous.address):
        return []
    return [f"no {role} has taken over from {previous.address}"]
