"""Failovers of PostgreSQL to an asynchronous standby, with and without the loss of acknowledged commits."""

import json
import re
import subprocess
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pytest
import requests
from bench.processes import Group, free_address
from bench.servers import postgres_programs

from servers import hay_binary
from test_postgres_connections import Postgres, wait_until

NEXT_STEP = "hay filer restored"


class Cluster:
    """A master, a volume server, and filers with a gateway each. An ordinary role owns the database."""

    def __init__(self, group):
        self.group, self.master = group, free_address()
        self.primary = Postgres(group)
        self.primary.sql("CREATE ROLE hay LOGIN")
        self.primary.sql("CREATE DATABASE hay OWNER hay")
        self.standby = Postgres(group, self.primary)
        hosts = f"127.0.0.1:{self.primary.port},127.0.0.1:{self.standby.port}"
        self.environment = {"HAY_POSTGRES_URL": f"postgres://hay@{hosts}/hay"}
        self.filers, self.gateways, self.probes = ([free_address(), free_address()] for _ in range(3))
        group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        self.start_master()
        self.start("volume-server", "volumes", "--dir=volumes", "--listen", free_address())

    def start(self, role, name, *flags):
        masters = [] if role == "master" else ["--masters", self.master]
        command = [hay_binary(), role, "--cluster-key=cluster.key", *masters, *flags]
        self.group.start(name, command, environment=self.environment)

    def start_master(self):
        self.start("master", "master", "--dir=master", "--listen", self.master, "--replicas=1")

    def start_filer(self, n, *flags):
        addresses = "--listen", self.filers[n], "--operations", self.probes[n]
        self.start(
            "filer", f"filer-{n}", f"--dir=filer-{n}", "--path-index-mode=postgres", *addresses, *flags
        )

    def serve(self, count, *flags):
        for n in range(count):
            self.start_filer(n, *flags)
            self.start("gateway", f"gateway-{n}", "--http", self.gateways[n], "--filers", self.filers[n])
        credentials = self.group.directory / "filer-0/credentials.toml"
        self.token = re.search(
            r'^token *= *"(.+)"', self.group.wait_for(credentials.read_text), re.MULTILINE
        )[1]
        for n in range(count):
            self.wait_until_written(n, f"kept-{n}")

    def stop(self, name):
        (process,) = (process for process in self.group.processes if process.name == name)
        process.child.terminate()
        process.child.wait()
        self.group.processes.remove(process)

    def call(self, n, method, path, token=None, **arguments):
        url = f"http://{self.gateways[n]}/api/nfs/{path}"
        headers = {"Authorization": f"Bearer {token or self.token}"}
        return requests.request(method, url, headers=headers, timeout=120, **arguments)

    def wait_until_written(self, n, name):
        self.group.wait_for(lambda: self.call(n, "PUT", f"files/{name}", data=name).raise_for_status())

    def probe(self, n, path):
        return self.group.wait_for(lambda: requests.get(f"http://{self.probes[n]}/{path}", timeout=60)).text

    def is_alerting(self, n):
        return "hay_filer_postgres_commits_lost 1" in self.probe(n, "metrics").splitlines()

    def hay(self, *arguments):
        client = {"HAY_SERVER": f"http://{self.gateways[0]}", "HAY_TOKEN": self.token}
        return subprocess.run(
            [hay_binary(), *arguments],
            cwd=self.group.directory,
            env={**self.environment, **client, "HAY_CLUSTER_KEY": "cluster.key"},
            capture_output=True,
            text=True,
            check=False,
        )

    def query(self, text):
        command = [postgres_programs() / "psql", "-XAt", self.environment["HAY_POSTGRES_URL"], "-c", text]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def begin_lag(self):
        """The standby keeps everything so far, and gets nothing more."""
        position = self.primary.sql("SELECT pg_current_wal_flush_lsn()")
        wait_until(lambda: self.standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t")
        self.standby.stop()

    def fail_over(self):
        self.primary.stop()
        self.standby.start()
        self.standby.sql("SELECT pg_promote()")

    def accept_loss(self):
        restored = self.hay("filer", "restored", "--json")
        assert restored.returncode == 0, restored.stderr
        return restored


@pytest.fixture
def cluster():
    with tempfile.TemporaryDirectory(prefix="hay-failover-") as parent:
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "cluster"))
        try:
            yield Cluster(group)
        finally:
            group.remove()


def test_no_filer_serves_a_lost_revocation_until_the_operator_accepts_the_loss(cluster):
    cluster.serve(2)
    key = cluster.call(0, "POST", "keys", json={"name": "leaked", "access": "write"}).json()["token"]

    def timelines():
        return cluster.query("SELECT count(timeline) FROM filers")

    wait_until(lambda: timelines() == "2")
    cluster.begin_lag()
    # Without the master, only the first filer knows of the revocation.
    cluster.group.kill(["master"])
    cluster.call(0, "DELETE", "keys/leaked").raise_for_status()
    revoked_at = datetime.now(UTC).replace(microsecond=0)
    cluster.fail_over()

    def is_refused():
        reply = cluster.call(1, "GET", "keys", key)
        assert reply.status_code == 503, reply.text
        return NEXT_STEP in cluster.probe(1, "readyz")

    wait_until(is_refused)
    assert cluster.is_alerting(0)
    assert cluster.is_alerting(1)
    cluster.start_master()
    status = cluster.hay("cluster", "status")
    assert status.returncode != 0
    assert NEXT_STEP in status.stdout + status.stderr

    # The masters never learned of the commit, so the restarted filer depends on the database's record.
    cluster.group.kill(["filer-0"])
    cluster.start_filer(0)
    wait_until(lambda: NEXT_STEP in cluster.probe(0, "readyz"))

    restored = cluster.accept_loss()
    assert "revocations" in restored.stderr
    period = json.loads(restored.stdout)
    after, before = (datetime.fromisoformat(period[end]) for end in ("lost_after", "lost_before"))
    assert after.replace(microsecond=0) <= revoked_at <= before
    # A write does not show that a filer has resumed, because its gateway may have been redirected to the other.
    wait_until(lambda: all(json.loads(cluster.probe(n, "readyz"))["ready"] for n in range(2)))
    for n in range(2):
        cluster.wait_until_written(n, f"later-{n}")
        assert cluster.call(n, "GET", "files/kept-0").text == "kept-0"
        assert not cluster.is_alerting(n)


def test_masters_reveal_a_loss_to_a_restarted_filer_and_a_setting_continues(cluster):
    cluster.serve(1)
    cluster.begin_lag()
    cluster.wait_until_written(0, "lost")
    cluster.stop("filer-0")
    cluster.stop("master")
    cluster.fail_over()
    cluster.start_master()
    cluster.start_filer(0, "--on-lost-commits=continue")
    cluster.wait_until_written(0, "later")
    assert cluster.call(0, "GET", "files/lost").status_code == 404
    assert cluster.is_alerting(0)
    assert NEXT_STEP in cluster.hay("cluster", "status").stdout
    cluster.accept_loss()
    wait_until(lambda: not cluster.is_alerting(0))
    assert NEXT_STEP not in cluster.hay("cluster", "status").stdout


def test_failover_that_lost_only_upkeep_needs_no_operator(cluster):
    cluster.serve(2)
    cluster.begin_lag()

    def heartbeat():
        return cluster.query("SELECT max(seen_at) FROM filers")

    replicated = heartbeat()
    wait_until(lambda: heartbeat() != replicated)
    cluster.fail_over()
    for n in range(2):
        cluster.wait_until_written(n, f"later-{n}")
        assert cluster.call(n, "GET", "files/kept-0").text == "kept-0"
        assert not cluster.is_alerting(n)


def test_filer_that_saw_the_read_only_old_primary_resumes_on_the_new_one(cluster):
    cluster.serve(1)
    cluster.primary.set("default_transaction_read_only", "on")
    cluster.begin_lag()
    cluster.standby.start()
    cluster.standby.sql("SELECT pg_promote()")
    cluster.wait_until_written(0, "moved")
    cluster.stop("filer-0")
    cluster.standby.stop()
    cluster.start_filer(0)
    wait_until(lambda: cluster.is_alerting(0))
    cluster.standby.start()
    wait_until(lambda: not cluster.is_alerting(0))
    cluster.wait_until_written(0, "later")
    assert cluster.call(0, "GET", "files/moved").text == "moved"
