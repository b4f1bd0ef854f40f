"""A cluster of three machines keeps serving, and loses nothing, while one machine is half broken.

These tests need root. The file's name keeps them out of `make test-all`; `make test-faults` runs them.
"""

import os
import shutil
import signal
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from bench.processes import Group

from machines import expectations, report
from machines.cluster import Cluster, Machine
from machines.expectations import SETTLE_SECONDS, wait_for
from machines.faults import FAULTS, SLOW_SYNC_SECONDS, drop_calls
from machines.load import Load
from observed import eventually
from servers import ROOT

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")

OUTPUT = ROOT / "target/faults"
# Long enough for a leader to stand down, and for the election.
EQUALLY_SLOW_SECONDS = 20


@pytest.fixture(scope="module", autouse=True)
def signals_clean_up():
    previous = {n: signal.signal(n, signal.default_int_handler) for n in (signal.SIGTERM, signal.SIGHUP)}
    yield
    for number, handler in previous.items():
        signal.signal(number, handler)


@pytest.fixture(scope="module")
def rows():
    rows = []
    OUTPUT.mkdir(parents=True, exist_ok=True)
    yield rows
    report.write_json(rows, OUTPUT / "stalls.json")
    print(f"\n\n{report.table(rows)}")


@pytest.fixture
def new_cluster():
    """Returns a function that starts a cluster. It ends with the test, and leaves its logs under `name`."""

    def keep_logs(group, name):
        shutil.rmtree(OUTPUT / name, ignore_errors=True)
        (OUTPUT / name).mkdir(parents=True)
        for log in group.directory.glob("*.log"):
            shutil.copy(log, OUTPUT / name)
        assert not any(b"panicked" in log.read_bytes() for log in (OUTPUT / name).iterdir())

    def start(name, placement="--replicas 2"):
        parent = cleanups.enter_context(tempfile.TemporaryDirectory(prefix="hay-faults-"))
        group = Group(Path(parent).resolve() / "cluster")
        cleanups.callback(group.remove)
        cleanups.callback(keep_logs, group, name)
        return Cluster(group, placement)

    with ExitStack() as cleanups:
        yield start


def require_service(cluster, load):
    since = time.monotonic()
    assert not wait_for(cluster, lambda: expectations.service(load, cluster.machines, since))


def recover(cluster, load):
    cluster.heal()
    cluster.wait_until_healthy()
    require_service(cluster, load)


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_one_faulty_machine(fault, new_cluster, rows):
    cluster = new_cluster(fault.name, fault.placement)
    status_lines = set()

    def unmet():
        status = cluster.status(sound[0])
        status_lines.update(status.lines)
        problems = expectations.service(load, sound, start + SETTLE_SECONDS)
        problems += expectations.service_or_departure(load, faulty, start + SETTLE_SECONDS)
        problems += expectations.diagnosis(status, fault, faulty)
        if fault.moves_leader:
            problems += expectations.new_leader(status, fault.role, faulty)
        return problems

    with Load(cluster) as load:
        require_service(cluster, load)
        faulty = fault.inject(cluster)
        start = time.monotonic()
        sound = cluster.others(faulty)
        problems = wait_for(cluster, unmet)
        if fault.misleads_gateway:
            status_lines.update(cluster.status(faulty).lines)
        end = time.monotonic()
        recover(cluster, load)

    problems += [f"the status blamed the quorum: {line}" for line in status_lines if "no quorum" in line]
    stalls = report.sound_stalls(load, sound, start, end)
    faulty_stall = report.faulty_stall(load, faulty, start, end)
    rows.append(report.Row(fault.name, stalls, faulty_stall, load.verify(), problems))
    assert not problems, "\n".join(problems)


def test_equally_slow_disks_cause_no_election(new_cluster, rows):
    name = "all_disks_sync_slowly"
    cluster = new_cluster(name)
    # These disks cannot keep up with the full load, which would queue until requests time out.
    with Load(cluster, waits_for_responses=True) as load:
        require_service(cluster, load)
        terms_before = cluster.raft_terms()
        for machine in cluster.machines:
            machine.delay_syncs(SLOW_SYNC_SECONDS)
        start = time.monotonic()
        time.sleep(EQUALLY_SLOW_SECONDS)
        # A request can take many syncs, so one success of each kind is enough.
        problems = wait_for(cluster, lambda: expectations.service(load, cluster.machines, start, in_a_row=1))
        end = time.monotonic()
        if (terms := cluster.raft_terms()) != terms_before:
            problems.append(f"the Raft terms changed from {terms_before} to {terms}")
        recover(cluster, load)

    stalls = report.sound_stalls(load, cluster.machines, start, end)
    rows.append(report.Row(name, stalls, None, load.verify(), problems))
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("role", ["master", "filer"])
def test_move_leader(role, new_cluster, rows):
    name = f"move_leader_{role}"
    cluster = new_cluster(name)
    with Load(cluster) as load:
        require_service(cluster, load)
        leader = cluster.leader(role)
        witness = cluster.others(leader)[0]
        start = time.monotonic()
        done = cluster.hay(witness, f"cluster move-leader {role}")
        assert done.returncode == 0, done.stdout + done.stderr
        problems = wait_for(cluster, lambda: expectations.new_leader(cluster.status(witness), role, leader))
        require_service(cluster, load)
        end = time.monotonic()

    stalls = report.sound_stalls(load, cluster.machines, start, end)
    rows.append(report.Row(name, stalls, None, load.verify(), problems))
    assert not problems, "\n".join(problems)


def test_abandon_refuses_volumes_of_a_live_server(new_cluster):
    """The leading master takes a volume server for dead, but the gateways reach it. It has the only replicas."""
    cluster = new_cluster("abandon", "--replicas 1")

    with Load(cluster) as load:
        require_service(cluster, load)
        leader = cluster.leader("master")
        holder = max(cluster.others(leader), key=Machine.volume_bytes)
        drop_calls(cluster, holder, leader, "master")
        eventually(lambda: holder.address in cluster.status(leader).dead_volume_servers)
        done = cluster.hay(leader, "volume abandon --all --yes")
        assert done.returncode != 0, done.stdout
        assert holder.address in done.stderr
        recover(cluster, load)

    load.verify()
