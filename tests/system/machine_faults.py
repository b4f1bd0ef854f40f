"""A cluster of three machines keeps serving, and loses nothing, while machines are half broken or killed.

These tests need root. The file's name keeps them out of `make test-all`; `make test-faults` runs them.
A test's id names the form of its cluster, `roles` or `server`, and has neither word elsewhere.

The machines are network namespaces without a link to the real network. Each test applies one fault of
machines/faults.py. S3 clients meanwhile write and read, never retry, and use only gateways that are ready.

- Within 60 s, with the fault still present, both sound gateways must serve every kind of request, and the
  third must serve or leave the balancer. The status must name the machine and the cause.
- Afterwards, every acknowledged file must be listed and intact, and the history of each shared key must be
  linearizable. A write that failed or timed out may take effect at any later time, or never.

The run prints each fault's longest stall: the time in which no request of one kind succeeded. Large requests
start once a second, so about 1 s means no interruption. target/faults/FORM keeps the logs and stalls.json.
"""

import os
import random
import shutil
import signal
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness import native
from machines import expectations, growth, report
from machines.cluster import LOGS, host, temporary_cluster
from machines.expectations import SETTLE_SECONDS, wait_for
from machines.faults import FAULTS, SLOW_SYNC_SECONDS, drop_calls
from machines.layout import Form
from machines.load import Load
from machines.overview import Overview
from machines.workloads import Stock
from observed import eventually
from servers import ROOT, hay_binary
from upgrade_load import SEVERAL_CHUNKS_BYTES

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
only_one_process = pytest.mark.parametrize("form", [Form.SERVER], ids=["server"])

OLD_BINARY = Path(os.environ.get("HAY_OLD_BINARY") or ROOT / ".cache/old-hay").resolve()
KILL_ROUNDS = int(os.environ.get("HAY_ROUNDS", "6"))
# Long enough for a leader to stand down, and for the election.
EQUALLY_SLOW_SECONDS = 20
# Longer than the console waits for a response, and then for its next check of the connection.
CONSOLE_OUTAGE_SECONDS = 40


@pytest.fixture(scope="module", autouse=True)
def signals_clean_up():
    previous = {n: signal.signal(n, signal.default_int_handler) for n in (signal.SIGTERM, signal.SIGHUP)}
    yield
    for number, handler in previous.items():
        signal.signal(number, handler)


@pytest.fixture(scope="module")
def rows():
    rows = []
    yield rows
    for form in {row.form for row in rows}:
        report.write_json([row for row in rows if row.form == form], LOGS / form / "stalls.json")
    print(f"\n\n{report.table(rows)}")


@pytest.fixture(params=Form, ids=lambda form: form.value)
def form(request):
    return request.param


@pytest.fixture
def new_cluster(form):
    """Returns a function that starts a cluster. It ends with the test, and leaves its logs under `name`."""

    def start(name, placement="--replicas 2"):
        cluster = cleanups.enter_context(temporary_cluster(name, form, in_namespaces=True))
        cluster.allow_slow_syncs()
        for machine in cluster.machines:
            machine.flags = "--internal-tls required"
        cluster.bootstrap(placement)
        return cluster

    with ExitStack() as cleanups:
        yield start


def require_service(cluster, load, machines=()):
    """Waits until these machines, or else all running ones, serve every kind of request."""
    since = time.monotonic()
    assert not wait_for(cluster, lambda: expectations.service(load, machines or cluster.running, since))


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
        cluster.require_follower_reads()
        faulty = fault.inject(cluster)
        start = time.monotonic()
        sound = cluster.others(faulty)
        problems = wait_for(cluster, unmet)
        if fault.misleads_gateway:
            status_lines.update(cluster.status(faulty).lines)
        end = time.monotonic()
        recover(cluster, load)
        cluster.require_follower_reads()

    problems += [f"the status blamed the quorum: {line}" for line in status_lines if "no quorum" in line]
    stalls = report.sound_stalls(load, sound, start, end)
    faulty_stall = report.faulty_stall(load, faulty, start, end)
    rows.append(report.Row(cluster.form.value, fault.name, stalls, faulty_stall, load.verify(), problems))
    assert not problems, "\n".join(problems)


def test_the_overview_names_the_machines_that_are_off(new_cluster, request):
    cluster = new_cluster("overview")
    Stock(cluster).write()
    second = max(cluster.machines, key=lambda machine: machine.volume_bytes())
    first, third = cluster.others(second)
    # The browser must start after the cluster, to be in the router's namespace.
    overview = Overview(request.getfixturevalue("browser"), cluster, first)
    assert not wait_for(cluster, lambda: overview.unmet("Healthy"))

    cluster.switch_off(second)
    words = [f"Machine {second.address} is down", "another machine", "replace-machine"]
    assert not wait_for(cluster, lambda: overview.unmet("Degraded", *words))
    text = cluster.hay(first, "cluster status").stdout
    assert f"degraded: machine {second.address} is down" in text and "helm" not in text, text

    cluster.switch_off(third)
    words = ["quorum", second.address, third.address]
    assert not wait_for(cluster, lambda: overview.unmet("Critical", *words))
    end = time.monotonic() + CONSOLE_OUTAGE_SECONDS
    while time.monotonic() < end:
        assert not overview.unmet("Critical", *words)
        time.sleep(expectations.POLL_SECONDS)

    cluster.heal()
    cluster.wait_until_healthy()
    assert not wait_for(cluster, lambda: overview.unmet("Healthy"))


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
    rows.append(report.Row(cluster.form.value, name, stalls, None, load.verify(), problems))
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
    rows.append(report.Row(cluster.form.value, name, stalls, None, load.verify(), problems))
    assert not problems, "\n".join(problems)


def test_abandon_refuses_volumes_that_gateways_reach(new_cluster):
    """The leading master takes a volume server for dead, but the gateways reach it. It has the only replicas."""
    cluster = new_cluster("abandon", "--replicas 1")

    with Load(cluster) as load:
        require_service(cluster, load)
        leader = cluster.leader("master")

        def find_holder():
            """The first leases may name only the leader's machine."""
            used = [volume for volume in cluster.volumes() if volume["needles"]]
            hosts = {host(member) for volume in used for member in volume["members"]}
            return next((machine for machine in cluster.others(leader) if machine.address in hosts), None)

        holder = eventually(find_holder)
        leads_filers = cluster.leader("filer") is holder
        drop_calls(cluster, holder, leader, "master")
        eventually(lambda: holder.address in cluster.status(leader).dead_volume_servers)

        def abandon():
            """The masters count the volumes as unreadable some time after they take their server for dead."""
            done = cluster.hay(leader, "volume abandon --all --yes")
            assert done.returncode != 0 or "no volume has unreadable data" in done.stdout
            return done.stderr if done.returncode != 0 else ""

        if leads_filers:
            # That filer is cut off from the masters too, so it records no loss.
            assert "the filers have recorded no lost volume" in eventually(abandon)
            assert cluster.hay(leader, "cluster move-leader filer").returncode == 0
        eventually(lambda: holder.address in abandon())
        recover(cluster, load)

    load.verify()


@only_one_process
@pytest.mark.timeout(900)
@pytest.mark.parametrize("victims", ["one", "all"])
def test_kills_lose_no_acknowledged_write(victims, new_cluster):
    cluster = new_cluster(f"kill_{victims}")
    stock = Stock(cluster)
    with Load(cluster) as load:
        require_service(cluster, load)
        for number in range(KILL_ROUNDS):
            choices = [cluster.leader("filer"), cluster.leader("master"), random.choice(cluster.machines)]
            machines = cluster.machines if victims == "all" else [choices[number % len(choices)]]
            # The kill follows these acknowledgements at once.
            stock.write(count=1)
            stock.delete()
            cluster.kill(*machines)
            if cluster.running:
                require_service(cluster, load)
                stock.verify()
            # Recovery must itself survive a crash.
            if number % 2 == 1:
                cluster.heal()
                time.sleep(random.uniform(0, 2))
                cluster.kill(*machines)
            recover(cluster, load)

    stock.verify()
    load.verify()
    cluster.succeed("fsck --cluster")


@only_one_process
def test_rolling_restart_fails_no_request(new_cluster):
    cluster = new_cluster("rolling_restart")
    with Load(cluster) as load:
        require_service(cluster, load)
        # Whatever the order of the machines, each group's leader stops at least once.
        for machine in cluster.machines:
            with load.gateways[machine].excluded():
                cluster.stop(machine)
                require_service(cluster, load)
                cluster.start(machine)
                cluster.wait_until_ready(machine, "?for=traffic")
            recover(cluster, load)

    assert not load.errors(), "\n".join(load.errors())
    load.verify()


@only_one_process
@pytest.mark.timeout(900)
def test_a_released_store_grows_and_outlives_its_first_machine(form):
    with temporary_cluster("growth", form, in_namespaces=True) as cluster:
        first = cluster.machines[0]
        first.binary = OLD_BINARY
        growth.start_single_server(cluster, first)
        store_id = cluster.full_status()["cluster"]
        small = Stock(cluster)
        small.write(count=50)
        large = Stock(cluster, [SEVERAL_CHUNKS_BYTES])
        large.write(count=10)
        cluster.stop(first)
        first.binary = hay_binary()
        growth.start_single_server(cluster, first)

        with Load(cluster) as load:
            require_service(cluster, load, [first])
            growth.start_new_machines(cluster)
            eventually(lambda: cluster.full_status()["filer"]["staging"]["contents"])
            growth.restart_with_peers(cluster)
            require_service(cluster, load, [first])

            interrupted = cluster.start_hay(first, "cluster grow")
            eventually(lambda: has_promoted_a_member(cluster) or interrupted.poll() is not None)
            interrupted.kill()
            output = interrupted.communicate()
            assert interrupted.returncode == -signal.SIGKILL, output
            assert not cluster.full_status()["survival"]["any_one_machine"], "the kill came too late"
            cluster.succeed("cluster grow")

            growth.require_shape(cluster, cluster.machines)
            assert cluster.full_status()["cluster"] == store_id
            assert first.saved_token() == cluster.admin_token
            cluster.switch_off(first)
            shutil.rmtree(first.directory)
            require_service(cluster, load)

        small.write()
        small.verify()
        large.verify()
        load.verify()
        # The token has survived, and the key does not give a second administrator.
        assert cluster.full_status()["cluster"] == store_id
        derived = cluster.succeed(f"cluster first-token {cluster.running[0].key_file}").strip()
        native(cluster, derived, "GET", "cluster/status", expect=401)


def has_promoted_a_member(cluster):
    status = cluster.full_status()
    return any(sum(member["voter"] for member in status[group] or []) > 1 for group in ("masters", "filers"))
