"""Runs a server whose database is behind PgBouncer."""

import itertools
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from bench.errors import BenchError
from bench.processes import Group, free_port
from bench.servers import postgres_programs, start_postgres

from harness import Tenant

pytestmark = pytest.mark.parametrize("mode", ["postgres", "distributed"])


@pytest.fixture(scope="module")
def behind_pgbouncer(new_server):
    """Returns a function that starts a server, with a pooler and a database of its own."""
    numbers = itertools.count()

    def start(mode, pool_mode, round_robin=False):
        name, port = f"pooled_{next(numbers)}", free_port()
        psql = [postgres_programs() / "psql", "-X"]
        group.run("psql", [*psql, direct_url, "-c", f"CREATE DATABASE {name}"])
        (group.directory / f"{name}.ini").write_text(
            f"[databases]\n{name} = host=127.0.0.1 port={urlsplit(direct_url).port} user=postgres\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
            f"pool_mode = {pool_mode}\ndefault_pool_size = 40\nserver_round_robin = {round_robin:d}\n"
        )
        group.start(
            name, [shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", f"{name}.ini"], unprivileged=True
        )
        url = f"postgres://postgres@127.0.0.1:{port}/{name}?sslmode=disable"
        group.wait_for(lambda: group.run("psql", [*psql, url, "-c", "SELECT"]))
        if round_robin:
            # Two overlapping transactions leave the pooler with two server connections.
            group.run(
                "psql", [*psql, url, "-c", "BEGIN", "-c", f"\\! {psql[0]} '{url}' -c SELECT", "-c", "END"]
            )
        url_file = group.directory / f"{name}.url"
        url_file.touch(0o600)
        url_file.write_text(url)
        return new_server("--path-index-mode", mode, "--postgres-url-file", url_file, postgres=False)

    with tempfile.TemporaryDirectory(prefix="hay-pgbouncer-") as parent:
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "database"))
        try:
            direct_url = start_postgres(group)
            yield start
        finally:
            group.remove()


def test_session_pooling_works_across_a_crash(behind_pgbouncer, mode):
    with behind_pgbouncer(mode, "session") as server, ThreadPoolExecutor(8) as threads:
        tenants = [Tenant(server), Tenant(server)]

        def put(n):
            tenants[n % 2].file("PUT", f"d/{n}", data=str(n))

        list(threads.map(put, range(16)))
        # The pooler gives the new process the sessions of the old one.
        server.kill()
        server.restart()
        list(threads.map(put, range(16, 32)))
        assert [int(tenants[n % 2].file("GET", f"d/{n}").text) for n in range(32)] == list(range(32))


@pytest.mark.parametrize(
    ("pool_mode", "round_robin"), [("transaction", False), ("transaction", True), ("statement", False)]
)
def test_other_pooling_is_refused_at_start(behind_pgbouncer, mode, pool_mode, round_robin):
    with pytest.raises(BenchError, match=r"(?s)server exited.*pool_mode = session"):
        behind_pgbouncer(mode, pool_mode, round_robin).close()
