"""`hay cluster force-recover`: its guard, old members that return, rival recoveries and `hay cluster rejoin`."""

import json
import random
import shutil
import subprocess
from pathlib import Path

import pytest
import requests
from bench.processes import free_address

from machines import growth
from machines.cluster import temporary_cluster
from machines.layout import OPERATIONS_PORTS, Form
from observed import eventually
from servers import hay_binary

SUPERSEDED = "was superseded by the forced recovery"
# Too large to be staged in the metadata.
FILE_BYTES = 100_000


@pytest.fixture
def new(request):
    """Three machines that have never run."""
    with temporary_cluster(request.node.name) as cluster:
        yield cluster


def offline(command, directory, *flags, environment=None):
    arguments = [hay_binary(), "cluster", command, "--dir", directory, *flags]
    return subprocess.run(
        arguments,
        check=False,
        env=environment or {},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=150,
    )


def recover(cluster, machine):
    """Returns what the commands have announced."""
    notes = ""
    for role in "master", "filer":
        directory = machine.directory / role if cluster.form is Form.ROLES else machine.directory
        done = offline("force-recover", directory, "--role", role, "--yes")
        assert done.returncode == 0, done.stderr
        notes += done.stderr
    return notes


def content(name):
    return random.Random(name).randbytes(FILE_BYTES)


def request(cluster, machine, method, name):
    """Returns the status, or None without a response."""
    url, headers = (
        f"{machine.native_url}/api/nfs/files/{name}",
        {"Authorization": f"Bearer {cluster.admin_token}"},
    )
    try:
        body = content(name) if method == "PUT" else None
        response = requests.request(method, url, headers=headers, data=body, timeout=60)
    except requests.ConnectionError:
        return None
    assert method != "GET" or not response.ok or response.content == content(name)
    return response.status_code


def write(cluster, machine, name):
    eventually(lambda: request(cluster, machine, "PUT", name) in (200, 201))


def lookup(cluster, machine, name):
    """The first definite answer to a read."""
    return eventually(lambda: (status := request(cluster, machine, "GET", name)) in (200, 404) and status)


def wait_until_superseded(machine):
    """Waits until the machine runs without both of its members."""

    def closed_members():
        lines = machine.log().rpartition("machine starting")[2].splitlines()
        return [line for line in lines if "member not started" in line and SUPERSEDED in line]

    # The log may still end with an earlier process until this one answers.
    eventually(lambda: SUPERSEDED in readiness(f"{machine.operations_url}/readyz"))
    eventually(lambda: len(closed_members()) == 2)


def member_files(directory):
    paths = [path for path in directory.rglob("*") if path.is_file() and path.name != "lock"]
    return {path.relative_to(directory): path.read_bytes() for path in paths}


def recovered_cluster(cluster):
    """Leaves all machines stopped. Only the first was recovered, and has the file `after`."""
    survivor = cluster.machines[0]
    cluster.kill(*cluster.machines)
    recover(cluster, survivor)
    cluster.start(survivor)
    write(cluster, survivor, "after")
    return cluster.machines


def alive_volume_servers(cluster):
    return [server for server in cluster.full_status()["nodes"] if server["alive"]]


def test_old_machines_stop_serving_keep_their_volumes_and_rejoin(new):
    new.bootstrap("--replicas 1")
    survivor, *old = recovered_cluster(new)
    new.kill(survivor)
    # While the survivor is away, nothing can reveal the recovery to them.
    for machine in old:
        new.start(machine)
    write(new, old[0], "old-history")
    assert lookup(new, old[0], "after") == 404

    new.start(survivor)
    assert lookup(new, survivor, "after") == 200
    for machine in old:
        wait_until_superseded(machine)
        assert (lookup(new, machine, "after"), lookup(new, machine, "old-history")) == (200, 404)
    eventually(lambda: len(alive_volume_servers(new)) == 3)
    eventually(lambda: any(SUPERSEDED in line for line in new.status(survivor).lines))

    new.kill(*new.machines)
    history = member_files(old[0].directory / "filer")
    volumes = {path for machine in old for path in (machine.directory / "volume").rglob("*.vol")}
    for machine in old:
        new.start(machine)
    for machine in old:
        wait_until_superseded(machine)
    assert "in use" in offline("rejoin", old[0].directory, "--yes").stderr
    new.kill(*old)

    assert "knows of a forced recovery" in offline("rejoin", survivor.directory, "--yes").stderr
    assert "--yes" in offline("rejoin", old[0].directory).stderr
    planned = json.loads(offline("rejoin", old[0].directory, "--dry-run", "--json").stdout)
    assert [member["role"] for member in planned["members"]] == ["master", "filer"]
    assert member_files(old[0].directory / "filer") == history
    for machine in old:
        assert offline("rejoin", machine.directory, "--yes").returncode == 0
    (quarantine,) = (old[0].directory / "filer").glob("superseded-*")
    assert member_files(quarantine) == history

    new.start_as_peers(new.machines)
    assert lookup(new, survivor, "after") == 200
    new.succeed("cluster grow")
    status = new.full_status()
    assert [member["voter"] for member in status["masters"] + status["filers"]] == [True] * 6
    stored = b"".join(path.read_bytes() for path in volumes if path.exists())
    assert content("old-history")[:100] in stored


@pytest.mark.soak
def test_clients_of_the_survivor_refuse_the_old_group(request):
    with temporary_cluster(request.node.name, Form.ROLES) as cluster:
        refuse_the_old_group(cluster)


def refuse_the_old_group(cluster):
    for machine in cluster.machines:
        # Separate roles have fixed ports.
        machine.peer = machine.address
    cluster.bootstrap("--replicas 1")
    survivor, *old = recovered_cluster(cluster)
    eventually(lambda: survivor.log().count("following a recovered group") == 4)
    eventually(lambda: (survivor.directory / "volume/followed-masters").exists())

    def stop_role(role):
        name = f"{survivor.directory.name}-{role}"
        arguments = survivor.processes.pop(name).args
        cluster.group.kill([name])
        return name, arguments

    def start_role(name, arguments):
        cluster.group.start(name, arguments, environment={})
        survivor.processes[name] = cluster.group.processes[-1].child

    members = [stop_role("master"), stop_role("filer")]
    start_role(*stop_role("volume-server"))
    for machine in old:
        cluster.start(machine)
    write(cluster, old[0], "old-history")
    assert request(cluster, survivor, "GET", "after") == 503
    eventually(lambda: survivor.address in cluster.status(old[0]).dead_volume_servers)

    for member in members:
        start_role(*member)
    for machine in old:
        for role in "master", "filer":
            url = f"http://{machine.address}:{OPERATIONS_PORTS[role]}/readyz"
            eventually(lambda url=url: SUPERSEDED in readiness(url))
    for machine in cluster.machines:
        assert lookup(cluster, machine, "after") == 200


def readiness(url):
    try:
        return requests.get(url, timeout=60).text
    except requests.ConnectionError:
        return ""


@pytest.mark.soak
def test_recovery_from_a_superseded_machine_supersedes_the_survivor(new):
    # The machine that began as a single server must not take the survivor for another store.
    first, survivor, third = new.machines
    growth.start_single_server(new, first)
    write(new, first, "before")
    growth.grow(new)
    new.kill(*new.machines)
    recover(new, survivor)
    new.start(survivor)
    new.start(first)
    wait_until_superseded(first)
    write(new, survivor, "after")
    first_ids = {volume["id"] for volume in new.volumes()}

    new.kill(first, survivor)
    assert "ALL writes" in recover(new, first)
    new.start_as_peers(new.machines)
    for machine in survivor, third:
        wait_until_superseded(machine)
    write(new, first, "instead")
    for machine in new.machines:
        assert [lookup(new, machine, name) for name in ("before", "after", "instead")] == [200, 404, 200]
    assert max(volume["id"] for volume in new.volumes()) > max(first_ids) + 1000


@pytest.mark.soak
def test_rival_recoveries_keep_their_writes_until_one_is_chosen(new):
    new.bootstrap("--replicas 1")
    chosen, rival, _ = recovered_cluster(new)
    chosen_ids = {volume["id"] for volume in new.volumes() if volume["needles"]}
    new.kill(chosen)
    recover(new, rival)
    new.start(rival)
    write(new, rival, "rival")
    assert chosen_ids.isdisjoint(volume["id"] for volume in new.volumes())

    new.start(chosen)
    for machine, statuses in (chosen, [200, 404]), (rival, [404, 200]):
        eventually(lambda at=machine: sum("rival forced" in line for line in new.status(at).lines) == 2)
        assert [lookup(new, machine, name) for name in ("after", "rival")] == statuses

    new.stop(chosen)
    assert "ALL writes" in recover(new, chosen)
    new.start(chosen)
    wait_until_superseded(rival)
    for machine in chosen, rival:
        assert [lookup(new, machine, name) for name in ("after", "rival")] == [200, 404]


def test_a_recovered_copy_stops_its_original_which_can_be_recovered_in_turn(new):
    group, key = new.group, new.machines[0].key_file
    new.new_key(key)
    addresses = {name: free_address() for name in ("original", "other", "copy")}
    live = ["original", "other"]

    def start(name, peers):
        listed = ",".join(addresses[peer] for peer in peers)
        flags = f"--listen {addresses[name]} --peers {listed} --cluster-key {key}"
        group.start(name, [hay_binary(), "master", "--dir", group.directory / name, *flags.split()])

    def logs(name):
        return "".join(log.read_text() for log in group.directory.glob(f"{name}*.log"))

    for name in live:
        start(name, live)
    eventually(lambda: any("became leader" in logs(name) for name in live))
    group.kill(["original"])
    shutil.copytree(group.directory / "original", group.directory / "copy")
    start("original", live)

    refused = offline("force-recover", group.directory / "copy", "--yes")
    assert refused.returncode != 0 and "even if this directory is a copy" in refused.stderr
    forced = offline("force-recover", group.directory / "copy", "--yes", "--ignore-reachable-members")
    assert forced.returncode == 0, forced.stderr
    # Only the copy knows both addresses, and it has the original's id.
    start("copy", list(addresses))
    eventually(lambda: all("member not started" in logs(name) for name in live))

    group.kill(list(addresses))
    assert "ALL writes" in offline("force-recover", group.directory / "original", "--yes").stderr
    start("original", live)
    start("copy", list(addresses))
    eventually(lambda: SUPERSEDED in logs("copy"))


def test_the_guard_waits_for_dns_and_refuses_without_an_answer(new):
    group, key = new.group, new.machines[0].key_file
    new.new_key(key)
    addresses = [free_address() for _ in range(2)]
    names = [address.replace("127.0.0.1", "localhost") for address in addresses]
    for number, (address, name) in enumerate(zip(addresses, names, strict=True)):
        flags = f"--listen {address} --advertise {name} --peers {','.join(names)} --cluster-key {key}"
        directory = group.directory / f"master-{number}"
        group.start(directory.name, [hay_binary(), "master", "--dir", directory, *flags.split()])
    eventually(
        lambda: any("became leader" in log.read_text() for log in group.directory.glob("master-*.log"))
    )
    group.kill(["master-0"])
    library, source = group.directory / "lookup.so", Path(__file__).parent / "machines/lookup_faults.c"
    group.run("cc", ["cc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, source, "-ldl"])

    def recover_with(fault):
        environment = {"LD_PRELOAD": str(library), "LOOKUP_FAULT": fault}
        return offline("force-recover", group.directory / "master-0", "--yes", environment=environment)

    assert f"{names[1]} accepted a connection" in recover_with("first-server-dead").stderr
    assert "the DNS lookup failed" in recover_with("all-servers-dead").stderr
    assert "is now the only member" in recover_with("unknown-name").stdout
