"""The wait of a process that meets the data of an older release.

These tests make such data by removing what this release has recorded. `upgrade.py` uses the real release.
"""

import hashlib
import os
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

import requests
from bench.processes import free_address
from bench.servers import postgres_programs

from harness import Tenant
from machines.cluster import temporary_cluster
from machines.workloads import Stock
from observed import eventually
from servers import Server, hay_binary

MARK = "protocol-1"
WAITING = "waiting for the upgrade"
# The check that a filer of 0.4.0 makes in each transaction and heartbeat.
OLD_FILER_MAY_SERVE = "SELECT count(*) FROM cluster WHERE left_at IS NULL"
AS_OLD_FILERS_LEFT_IT = """
    DELETE FROM haystore_versions WHERE version >= 8;
    ALTER TABLE cluster DROP COLUMN inactive_since, ALTER left_at DROP NOT NULL, ALTER left_at DROP DEFAULT;
    UPDATE cluster SET left_at = NULL;
    DELETE FROM filers;
    UPDATE leases SET ends_at = now();
    INSERT INTO filers (filer_id, address, seen_at) VALUES (1, 'forgotten:7003', now() + interval '1 hour')
"""


def contents(*directories):
    paths = [path for directory in directories for path in directory.rglob("*")]
    return {path: path.is_file() and hashlib.sha256(path.read_bytes()).digest() for path in paths}


def sql(url, statement):
    return subprocess.check_output([postgres_programs() / "psql", "-XqAt", url, "-c", statement], text=True)


def wait_for_reason(url, *words):
    def has_reason():
        with suppress(requests.ConnectionError):
            response = requests.get(f"{url}/readyz", timeout=60)
            return response.status_code == 503 and all(word in response.text for word in words)

    eventually(has_reason)


def require_waiting(url, *words):
    wait_for_reason(url, "protocol number 1", "stop all servers", *words)
    assert requests.get(f"{url}/healthz", timeout=60).ok
    for purpose in "reads", "traffic":
        assert requests.get(f"{url}/readyz?for={purpose}", timeout=60).status_code == 503


def stop_waiting(cluster, machine):
    for child in machine.processes.values():
        child.terminate()
    cluster.require_exit(machine, 1)


def test_machines_wait_once_for_a_majority_of_the_real_members():
    with temporary_cluster("upgrade-wait") as cluster:
        first, second, _ = cluster.machines
        cluster.bootstrap()
        assert WAITING not in first.log()
        stock = Stock(cluster)
        stock.write()
        cluster.kill(*cluster.machines)
        for machine in cluster.machines:
            (machine.directory / MARK).unlink()
        before = contents(first.directory)

        cluster.start(first, peers=[first])
        require_waiting(first.operations_url, second.peer)
        stop_waiting(cluster, first)
        assert WAITING in first.log() and contents(first.directory) == before

        for machine in first, second:
            cluster.start(machine, peers=cluster.machines)
        cluster.wait_until_ready(first)
        stock.verify(first)

        cluster.kill(first, second)
        logged = len(first.log())
        cluster.start(first)
        eventually(lambda: "master started" in first.log()[logged:])
        assert WAITING not in first.log()[logged:]


def test_roles_wait_for_the_master_and_for_old_filers_of_the_database():
    with tempfile.TemporaryDirectory(prefix="hay-upgrade-") as parent:
        # PostgreSQL runs as another user.
        os.chmod(parent, 0o755)
        with Server(Path(parent, "cluster"), postgres=True) as server:
            check_roles(server)


def check_roles(server):
    tenant = Tenant(server)
    tenant.file("PUT", "f", data=b"data" * 10_000)
    server.kill()
    environment = server._commands["filer-0"][1]
    database = environment["HAY_POSTGRES_URL"]
    sql(database, AS_OLD_FILERS_LEFT_IT)
    directories = [server.directory / name for name in ("filer-0", "volumes", "master")]
    for directory in directories:
        (directory / MARK).unlink()
    before = contents(*directories[:2])

    def start(name):
        arguments, variables = server._commands[name]
        operations = free_address()
        command = [hay_binary(), *arguments, "--operations", operations]
        server.group.start(name, command, environment=variables)
        return f"http://{operations}"

    filer, volumes = start("filer-0"), start("volumes")
    for url in filer, volumes:
        require_waiting(url, "majority of the masters")
    assert contents(*directories[:2]) == before

    # The only master is a majority.
    start("master")
    require_waiting(filer, "forgotten:7003")
    convert = "filer convert --dir copy --cluster-key cluster.key --from postgres --to rocksdb"
    refused = subprocess.run(
        [hay_binary(), *convert.split()],
        cwd=server.directory,
        env=environment,
        capture_output=True,
        check=False,
    )
    assert b"runs release 0.4.0" in refused.stderr, refused.stderr
    assert sql(database, OLD_FILER_MAY_SERVE) == "1\n" and not (directories[0] / MARK).exists()

    sql(database, "DELETE FROM filers")
    for url in filer, volumes, start("gateway-0"):
        server.group.wait_for(lambda url=url: requests.get(f"{url}/readyz", timeout=60).raise_for_status())
    assert tenant.file("GET", "f").content == b"data" * 10_000
    assert sql(database, OLD_FILER_MAY_SERVE) == "0\n"
    assert all((directory / MARK).exists() for directory in directories)
