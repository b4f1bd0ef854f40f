"""`hay server --peers` on loopback: refusals, growth, and the loss of disks and machines.

`test_machines_soak.py` has the tests for which CI has no time, and `machine_faults.py` those that need root.
"""

import hashlib
import shutil
from types import SimpleNamespace

import pytest
import requests
from bench.servers import minio_s3

from machines import growth
from machines.cluster import host, temporary_cluster
from machines.losses import remove_running, require_service_without
from machines.workloads import Stock
from observed import eventually, metric
from servers import ROOT

READ_BYTES = "hay_replica_read_bytes_total"


@pytest.fixture
def new(request):
    """Three machines that have never run."""
    with temporary_cluster(request.node.name) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def cluster():
    """A cluster with a separate data disk on each machine. Each test leaves it healthy."""
    with temporary_cluster("shared") as cluster:
        for machine in cluster.machines:
            machine.flags = f"--hot-dir {machine.disk(1)}"
        cluster.bootstrap()
        yield cluster


def contents(machine):
    """Every path on the machine's disks, with the digest of each file."""
    roots = [machine.directory, machine.disk(1)]
    paths = [path for root in roots for path in root.rglob("*") if path.name not in ("lock", "ballast")]
    return {path: path.is_file() and hashlib.sha256(path.read_bytes()).digest() for path in paths}


def require_refusal(cluster, machine, words, peers=None):
    """Starts the machine, which must exit with an error that has these words, and change nothing."""
    before = contents(machine)
    cluster.start(machine, peers)
    cluster.require_exit(machine, 1)
    assert words in error_of(machine)
    assert contents(machine) == before


def error_of(machine):
    return machine.log().rpartition("\nhay: ")[2]


def test_a_new_cluster_survives_any_machine_and_each_has_the_token(cluster):
    stock = Stock(cluster)
    stock.write()
    stock.verify()
    assert cluster.full_status()["replicas"] == 2
    eventually(lambda: any(volume["needles"] for volume in cluster.volumes()))
    growth.require_shape(cluster, cluster.machines[:3])
    for machine in cluster.running:
        assert cluster.group.wait_for(machine.saved_token) == cluster.admin_token


def test_only_machines_with_a_replica_read_locally(cluster):
    size_bytes = 300_000
    stock = Stock(cluster, [size_bytes])
    stock.write(cluster.running[0], count=1)
    growths = []
    for machine in cluster.running:
        gateway = SimpleNamespace(native_url=machine.native_url, admin_token=cluster.admin_token, verify=True)
        before = {kind: metric(gateway, READ_BYTES, replica=kind) or 0 for kind in ("local", "remote")}
        # A hedged read can win over a single local one.
        for _ in range(5):
            stock.verify(machine)
        growths.append(
            {kind: (metric(gateway, READ_BYTES, replica=kind) or 0) - before[kind] for kind in before}
        )
    without, *holders = sorted(growths, key=lambda grown: grown["local"])
    assert without["local"] == 0 and without["remote"] >= 5 * size_bytes, growths
    assert all(grown["local"] >= size_bytes for grown in holders), growths


def test_followers_answer_reads_with_the_latest_writes(cluster):
    stock = Stock(cluster, [100])

    def read_after_write(machine):
        stock.write(cluster.others(machine)[0], count=1)
        stock.verify(machine)

    cluster.require_follower_reads(read_after_write)


def test_a_member_is_refused_with_another_key_or_without_peers(cluster):
    machine = cluster.machines[2]
    cluster.stop(machine)
    right_key = machine.key_file.replace(cluster.group.directory / "right.key")
    cluster.new_key(machine.key_file)
    require_refusal(cluster, machine, "key")
    right_key.replace(machine.key_file)
    require_refusal(cluster, machine, "--peers", peers=[])
    cluster.start(machine, cluster.machines[:3])
    cluster.wait_until_healthy()


def test_a_storage_machine_joins_with_the_right_key_and_is_removed(cluster):
    voters = cluster.machines[:3]
    stock = Stock(cluster)
    stock.write()
    storage = cluster.add_machine()
    cluster.new_key(storage.key_file)
    cluster.start(storage, voters)
    cluster.require_exit(storage, 1)
    assert "different cluster key" in error_of(storage)

    shutil.copy(voters[0].key_file, storage.key_file)
    cluster.start(storage)
    cluster.wait_until_healthy()
    volume = max(cluster.volumes(), key=lambda volume: volume["needles"])["id"]
    (server,) = (server for server in cluster.full_status()["nodes"] if host(server) == storage.address)
    cluster.succeed(f"volume move {volume} --to {server['node']} --wait")
    growth.require_shape(cluster, voters, [storage])
    assert not (storage.directory / "master").exists() and not (storage.directory / "filer").exists()
    stock.write()
    stock.verify(storage)

    remove_running(cluster, storage)
    growth.require_shape(cluster, voters)
    stock.verify()


def test_a_failed_data_disk_leaves_the_gateway_and_the_members_running(cluster):
    stock = Stock(cluster)
    stock.write()
    machine = cluster.leader("filer")
    unmounted = machine.disk(1).rename(machine.disk(2))
    eventually(lambda: "disk failed" in machine.log())
    stock.verify(machine)
    stock.write(machine)
    assert requests.get(f"{machine.native_url}/readyz?for=traffic", timeout=60).ok
    # With one of the others stopped, a write needs this machine's filer, and the status its master.
    other = next(other for other in cluster.running if other is not machine)
    cluster.stop(other)
    Stock(cluster, [100]).write(machine)
    eventually(lambda: cluster.status(machine).leaders.keys() == {"master", "filer"})

    cluster.start(other)
    unmounted.rename(machine.disk(1))
    cluster.wait_until_healthy()
    stock.verify()


def test_bad_lists_are_refused_and_a_corrected_start_works(new):
    first, second, third = new.machines
    fourth = new.add_machine()
    new.share_new_key()
    unequal = {first: [first, second, third], second: [first, second, fourth], third: [first, second, third]}
    cases = [
        ({first: [first]}, "lists only this machine"),
        (dict.fromkeys(new.machines, new.machines), "an even count"),
        (unequal, "the same list"),
    ]
    for lists, words in cases:
        for machine, peers in lists.items():
            new.start(machine, peers)
        # The first machine to exit can leave the others waiting for it.
        (refused, *_) = eventually(lambda: [machine for machine in new.running if machine.has_exited()])
        new.require_exit(refused, 1)
        assert words in error_of(refused)
        new.kill(*new.running)
    assert not any("listening on" in machine.log() for machine in new.machines)

    new.start_as_peers([first, second, third])
    new.wait_until_healthy()
    stock = Stock(new)
    stock.write(count=1)
    stock.verify()


def test_a_second_store_with_data_is_refused(new):
    first, copy, unrelated = new.machines
    for machine in unrelated, first:
        growth.start_single_server(new, machine)
        stock = Stock(new)
        stock.write()
        new.stop(machine)
    shutil.copytree(first.directory, copy.directory, dirs_exist_ok=True)

    new.start(first, new.machines)
    new.wait_until_ready(first)
    require_refusal(new, copy, "both have a store with data", new.machines)
    require_refusal(new, unrelated, "different cluster key", new.machines)
    stock.verify()


@pytest.mark.interop
def test_cold_data_outlives_the_first_machine_of_a_grown_store(new):
    """A single server with a cold tier can have only one replica."""
    minio = minio_s3(new.group, ROOT / ".cache/minio/bin/minio")
    new.environment |= dict(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], minio.s3_key, strict=True))
    for machine in new.machines:
        # A promoted copy would hide an unreadable bucket.
        machine.flags = f"--cold-url s3://bench/cold --cold-endpoint http://{minio.address} --promote-reads 0"
    first = new.machines[0]
    first.flags += f" --hot-dir {first.disk(1)} --hot-dir {first.disk(2)}"
    growth.start_single_server(new, first)
    stock = Stock(new, [300_000])
    stock.write()
    cold = eventually(lambda: {volume["id"] for volume in new.volumes() if volume["needles"]})
    for volume in cold:
        new.succeed(f"volume move {volume} --to cold --wait")
    stock.write()

    growth.grow(new)
    require_service_without(new, stock, first)
    assert cold == {volume["id"] for volume in new.volumes() if volume["tier"] == "cold"}
