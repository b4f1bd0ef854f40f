"""The off-site copy of a cluster: the last point of a joint stop, and the manual's restore."""

import socket
import subprocess

import pytest

from bucket_mock import Bucket
from machines import growth
from machines.cluster import COMMAND_SECONDS_MAX, EXIT_SECONDS_MAX, temporary_cluster
from machines.layout import HTTP_PORT, Form
from machines.workloads import Stock
from observed import eventually
from servers import ROOT, hay_binary

URL = "s3://backup/hay"
NO_POINT = "stopping without a last recovery point"


@pytest.fixture
def provider():
    with Bucket() as provider:
        yield provider


def start_with_copy(cluster, provider):
    """Only a request or a stop publishes a further point."""
    cluster.environment |= {
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": "secret",
        "HAY_OFFSITE_ENDPOINT": provider.url,
        "HAY_OFFSITE_URL": URL,
        "HAY_OFFSITE_EVERY": "1h",
    }
    cluster.bootstrap()
    cluster.succeed("offsite wait")


def offline(cluster, command):
    """Runs `hay` beside the first machine's key, without a server."""
    done = subprocess.run(
        [hay_binary(), *command.split()],
        cwd=cluster.machines[0].directory,
        env=cluster.environment,
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def points(provider):
    return {key for key in provider.objects if "/points/" in key}


def runbook():
    page = (ROOT / "docs/operations/recovery.md").read_text()
    section = page.partition("## Restore a cluster\n")[2].partition("\n#")[0]
    return [line.split(maxsplit=1)[1] for line in section.splitlines() if line.startswith("       hay ")]


@pytest.mark.parametrize("disks", ["lost", pytest.param("survived", marks=pytest.mark.soak)])
def test_the_runbook_restores_every_write_before_a_joint_stop(provider, disks):
    with temporary_cluster(f"restore-disks-{disks}") as cluster:
        for machine in cluster.machines:
            machine.flags = f"--hot-dir {machine.disk(1)}"
        start_with_copy(cluster, provider)
        stock = Stock(cluster)
        stock.write()
        cluster.stop(*cluster.machines)
        assert not any(NO_POINT in machine.log() for machine in cluster.machines)

        for machine in cluster.machines:
            kept = machine.disk(1).rename(machine.directory.with_suffix(".kept"))
            cluster.wipe(machine)
            if disks == "survived":
                kept.rename(machine.disk(1))
        restore, wait, grow = runbook()
        offline(cluster, restore.replace("/srv/haystore", str(cluster.machines[1].directory)))
        cluster.start_as_peers(cluster.machines)
        cluster.succeed(wait)
        if disks == "survived":
            eventually(lambda: "adopt-volumes" in "".join(cluster.status(cluster.machines[0]).lines))
            eventually(lambda: len(cluster.full_status()["nodes"]) == 3)
            cluster.succeed("cluster adopt-volumes --yes")
        cluster.succeed(grow)

        stock.verify()
        stock.write()
        growth.require_shape(cluster, cluster.machines)
        cluster.succeed("fsck --cluster")


@pytest.mark.soak
def test_the_last_point_follows_a_write_that_is_in_flight_at_the_signal(provider):
    with temporary_cluster("write-in-flight") as cluster:
        start_with_copy(cluster, provider)
        machine = cluster.others(cluster.leader("filer"))[0]
        with socket.create_connection((machine.address, HTTP_PORT), COMMAND_SECONDS_MAX) as upload:
            upload.sendall(
                "PUT /api/nfs/files/late HTTP/1.1\r\nHost: hay\r\nContent-Length: 4\r\nExpect: 100-continue\r\n"
                f"Authorization: Bearer {cluster.admin_token}\r\n\r\n".encode()
            )
            assert upload.recv(1024).startswith(b"HTTP/1.1 100")
            for child in machine.processes.values():
                child.terminate()
            eventually(lambda: "shutting down" in machine.log())
            # This serves every request for a point that has been made so far.
            assert cluster.hay(cluster.others(machine)[0], "offsite wait").returncode == 0
            earlier = points(provider)
            upload.sendall(b"late")
            assert upload.recv(1024).startswith(b"HTTP/1.1 201")
        cluster.require_exit(machine, 0)
        assert earlier < points(provider)


@pytest.mark.soak
def test_separate_filers_that_stop_together_ship_a_last_point(provider):
    with temporary_cluster("last-point", Form.ROLES) as cluster:
        for machine in cluster.machines:
            # Separate roles add their own ports.
            machine.peer = machine.address
        start_with_copy(cluster, provider)
        Stock(cluster).write()
        earlier = points(provider)
        filers = [machine.processes[f"{machine.directory.name}-filer"] for machine in cluster.machines]
        for filer in filers:
            filer.terminate()
        assert [filer.wait(EXIT_SECONDS_MAX) for filer in filers] == [0, 0, 0]
        cluster.kill(*cluster.machines)
        assert not any(NO_POINT in machine.log() for machine in cluster.machines)
        assert earlier < points(provider)
        offline(cluster, f"offsite verify --from {URL} --cluster-key cluster.key --data")


@pytest.mark.soak
def test_a_machine_stops_despite_a_failing_bucket_or_a_lost_quorum(provider):
    with temporary_cluster("no-last-point") as cluster:
        start_with_copy(cluster, provider)
        leader = cluster.leader("filer")
        first, last = cluster.others(leader)
        provider.quirk = lambda _: (403, "AccessDenied")
        cluster.stop(first)
        assert NO_POINT in first.log() and "403 AccessDenied" in first.log()
        provider.quirk = lambda _: None
        cluster.stop(leader)
        assert NO_POINT not in leader.log()
        cluster.stop(last)
        assert NO_POINT in last.log()
