"""The tests of `hay server --peers` on loopback that do not fit into the time of `test_machines.py`."""

import shutil

import pytest
import requests

from machines import growth
from machines.cluster import temporary_cluster
from machines.losses import remove_running, require_service_without
from machines.workloads import Stock
from observed import eventually

pytestmark = pytest.mark.soak


@pytest.fixture
def new(request):
    """Three machines that have never run."""
    with temporary_cluster(request.node.name) as cluster:
        yield cluster


def test_a_wiped_machine_waits_for_its_cluster_and_is_replaced(new):
    new.bootstrap()
    store_id = new.full_status()["cluster"]
    stock = Stock(new)
    stock.write()
    wiped, *others = new.machines
    new.kill(*others)
    new.wipe(wiped)
    old_log = wiped.log()

    new.start(wiped)
    eventually(lambda: "waiting to join" in wiped.log().removeprefix(old_log))
    assert requests.get(f"{wiped.operations_url}/healthz", timeout=60).ok
    assert requests.get(f"{wiped.operations_url}/readyz?for=traffic", timeout=60).status_code == 503
    assert "listening on" not in wiped.log().removeprefix(old_log)

    for machine in others:
        new.start(machine)
    # Its members are not ready until they vote, but its gateway is.
    new.succeed("wait")
    new.succeed(f"cluster replace-machine {wiped.peer} --yes")
    assert new.full_status()["cluster"] == store_id
    growth.require_shape(new, new.machines)
    require_service_without(new, stock, others[0])


def test_a_dead_machine_is_replaced_at_a_new_address(new):
    new.bootstrap()
    stock = Stock(new)
    stock.write()
    dead = new.leader("master")
    new.kill(dead)
    successor = new.add_machine()
    shutil.copy(dead.key_file, successor.key_file)
    new.start(successor, new.others(dead))
    new.succeed(f"cluster replace-machine {dead.peer} {successor.peer} --yes")
    growth.require_shape(new, new.running)
    require_service_without(new, stock, new.running[0])


def test_a_machine_with_members_is_removed(new):
    for _ in range(2):
        new.add_machine()
    new.bootstrap()
    stock = Stock(new)
    stock.write()
    *kept, dead, running = new.machines
    new.wipe(dead)
    # Until the masters notice the loss, the command plans to drain the machine, which they refuse.
    eventually(lambda: dead.address in new.status(kept[0]).dead_volume_servers)
    new.succeed(f"cluster remove-machine {dead.peer} --yes")
    remove_running(new, running)
    growth.require_shape(new, kept)
    require_service_without(new, stock, kept[0])


def test_a_store_stops_when_it_meets_one_that_it_had_missed(new):
    """Each starts with peers while the other is down, so both get a group."""
    first, second, _ = new.machines
    growth.start_single_server(new, first)
    new.stop(first)
    shutil.copy(first.key_file, second.key_file)
    growth.start_single_server(new, second)
    new.stop(second)
    new.start(first, peers=new.machines)
    new.wait_until_ready(first)
    new.stop(first)
    new.start(second, peers=new.machines)
    new.wait_until_ready(second)
    new.start(first, peers=new.machines)
    new.require_exit(first, 1)
    assert "two stores cannot be merged" in first.log()


def test_growth_separates_replicas_on_two_disks_of_one_machine(new):
    first = new.machines[0]
    first.flags = f"--hot-dir {first.disk(1)} --hot-dir {first.disk(2)} --replicas 2"
    growth.start_single_server(new, first)
    stock = Stock(new)
    stock.write()
    growth.grow(new)
    require_service_without(new, stock, first)


def test_coded_volumes_outlive_the_first_machine_of_a_grown_store(new):
    """A single server codes across its disks, and keeps only one index."""
    for machine in new.machines:
        disks = " ".join(f"--hot-dir {machine.disk(number)}" for number in (1, 2, 3))
        machine.flags = f"{disks} --erasure 2+1 --check-every 1s"
    first = new.machines[0]
    growth.start_single_server(new, first)
    stock = Stock(new, [300_000])
    stock.write()
    used = eventually(lambda: {volume["id"] for volume in new.volumes() if volume["needles"]})
    for volume in used:
        new.succeed(f"volume move {volume} --to coded --wait")
    growth.grow(new)
    require_service_without(new, stock, first)


def test_readiness_gives_the_cause_when_the_only_data_disk_fails(new):
    machine = new.machines[0]
    machine.flags = f"--hot-dir {machine.disk(1)}"
    new.bootstrap()
    machine.disk(1).rename(machine.disk(2))
    url = f"{machine.operations_url}/readyz"
    eventually(lambda: str(machine.disk(1)) in requests.get(url, timeout=10).text)
    eventually(lambda: machine.address in new.status(machine).dead_volume_servers)
