"""`hay filer check-database`, and the size of transactions in the distributed mode, on real databases."""

import http.client
import json
import os
import re
import signal
import subprocess
import tempfile
import threading
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from bench.errors import BenchError
from bench.processes import Group
from bench.servers import postgres_programs, start_postgres
from bench.shared_database import start_cockroach

from database_relay import relayed
from harness import Tenant
from observed import metric
from servers import ROOT, hay_binary

# In these races, the two sides write different rows.
WRITE_SKEW = {
    "gc-mark",
    "gc-reference",
    "gc-merge",
    "gc-release",
    "gc-queue",
    "leader-lease",
    "partition-lease",
}


@contextmanager
def processes():
    with tempfile.TemporaryDirectory(prefix="hay-check-database-") as parent:
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "database"))
        try:
            yield group
        finally:
            group.remove()


@pytest.fixture(scope="module")
def group():
    with processes() as group:
        yield group


@pytest.fixture(scope="module")
def postgres(group):
    return start_postgres(group)


def sql(url, statement):
    command = [postgres_programs() / "psql", "-XqAt", "-c", statement, url]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def scratch_tables(url):
    return sql(
        url, "SELECT table_name FROM information_schema.tables WHERE table_name LIKE 'haystore_check%'"
    )


def start_check(url, *flags):
    return subprocess.Popen(
        [hay_binary(), "filer", "check-database", *flags],
        env=os.environ | {"HAY_POSTGRES_URL": url},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def results(process):
    """Returns the checks by name, after comparing them with the verdict and the exit code."""
    output, errors = process.communicate()
    assert output, errors
    report = json.loads(output)
    checks = {check["name"]: check for check in report["checks"]}
    has_failed = bool(named(checks, "failed"))
    assert (process.returncode, report["passed"]) == (int(has_failed), not has_failed)
    return checks


def named(checks, status):
    return {name for name, check in checks.items() if check["status"] == status}


@contextmanager
def distributed_server(new_server, url, tmp_path):
    url_file = tmp_path / "postgres.url"
    url_file.touch(0o600)
    url_file.write_text(url)
    flags = ["--path-index-mode", "distributed", "--postgres-url-file", url_file]
    with new_server(*flags, postgres=False, https=False) as server:
        yield server


def new_database(postgres, name):
    sql(postgres, f"CREATE DATABASE {name}")
    return postgres.replace("/postgres?", f"/{name}?")


def test_postgresql_passes_and_a_running_store_is_not_touched(new_server, postgres, tmp_path):
    url, statements = new_database(postgres, "store"), []
    with (
        distributed_server(new_server, url, tmp_path) as server,
        relayed(url, lambda text: statements.append(text) or text) as relay,
    ):
        tenant = Tenant(server)
        tenant.file("PUT", "kept", data=b"content")
        checks = results(start_check(relay, "--json"))
        assert named(checks, "passed") == set(checks) > WRITE_SKEW, checks
        assert tenant.file("GET", "kept").content == b"content"
    # The health check of a connection reads a key that no row has.
    assert not [text for text in statements if b"haystore_rows" in text and b"WHERE key = ''" not in text]
    assert not scratch_tables(url)


@pytest.mark.interop
def test_cockroachdb_passes():
    with processes() as group:
        program = Path(os.environ.get("HAY_COCKROACH", ROOT / ".cache/cockroach/bin/cockroach"))
        (port,) = start_cockroach(group, program, 1)
        url = f"postgres://root@127.0.0.1:{port}/defaultdb?sslmode=disable"
        checks = results(start_check(url, "--json"))
        assert named(checks, "passed") == set(checks) - {"settings"}, checks
        assert "idle_in_transaction_session_timeout" in checks["settings"]["detail"]
        assert not scratch_tables(f"{url}&gssencmode=disable")


@pytest.mark.parametrize(
    ("level", "failing"),
    [(b"repeatable read", WRITE_SKEW), (b"read committed", WRITE_SKEW | {"snapshot", "lost-update"})],
)
def test_races_expose_a_database_that_only_claims_to_be_serializable(postgres, level, failing):
    def weaken(text):
        text = re.sub(rb"(?i)serializable", level, text)
        return text.replace(b"current_setting('transaction_isolation')", b"'serializable'::text")

    with relayed(postgres, weaken) as url:
        checks = results(start_check(url, "--json"))
    assert named(checks, "failed") == failing, checks
    for name in ("gc-mark", "gc-reference", "gc-merge"):
        assert "a file would lose its content" in checks[name]["detail"]
    for name in ("gc-release", "gc-queue"):
        assert "never collected" in checks[name]["detail"]
    for name in ("leader-lease", "partition-lease"):
        assert "after its successor" in checks[name]["detail"]
    assert not scratch_tables(postgres)


def test_text_names_the_level_of_a_database_that_admits_it(postgres):
    with relayed(postgres, lambda text: text.replace(b"SERIALIZABLE", b"REPEATABLE READ")) as url:
        process = start_check(url)
        output, _ = process.communicate()
    assert process.returncode == 1
    assert re.search(r'^FAILED +version .*\n.*"repeatable read"', output, re.MULTILINE), output
    assert re.search(r"^ok +cleanup ", output, re.MULTILINE), output
    assert "do not use this database" in output


@pytest.mark.parametrize("reason", ["--timeout", "interrupted"])
def test_stopped_check_fails_and_drops_its_table(postgres, reason):
    is_stuck, has_ended = threading.Event(), threading.Event()

    def hang(text):
        if text.startswith(b"DELETE"):
            is_stuck.set()
            has_ended.wait()
        return text

    with relayed(postgres, hang) as url, ExitStack() as cleanup:
        cleanup.callback(has_ended.set)
        process = start_check(url, "--json", "--timeout", "1s" if reason == "--timeout" else "2m")
        if reason == "interrupted":
            assert is_stuck.wait(60)
            assert scratch_tables(postgres)
            process.send_signal(signal.SIGINT)
        checks = results(process)
    assert reason in checks["version"]["detail"]
    assert named(checks, "skipped") == set(checks) - {"version", "cleanup"}
    assert not scratch_tables(postgres)


def test_user_who_cannot_create_tables_is_told_so(postgres):
    sql(postgres, "CREATE USER reader; REVOKE CREATE ON SCHEMA public FROM PUBLIC")
    process = start_check(postgres.replace("postgres@", "reader@"))
    _, errors = process.communicate()
    assert process.returncode == 1
    assert "permission denied" in errors
    assert "right to create tables" in errors


# Transactions that tenants share hold at most 64 commands. Deep paths need so many rows that the batch is halved.
# So is a batch that the database aborts every time.
@pytest.mark.parametrize(
    ("depth", "accepted", "largest"),
    [(0, 300, range(129, 300)), (30, 300, range(2, 151)), (0, 100, range(2, 101))],
)
def test_one_tenants_transactions_grow_within_bounds(
    new_server, group, postgres, tmp_path, depth, accepted, largest
):
    files, prefix = 300, "queued-"
    batches, is_held, may_commit = [], threading.Event(), threading.Event()

    def hold_first_commit(text):
        # Keys appear in hexadecimal, and each digit of a name begins with a 3.
        names = set(re.findall(prefix.encode().hex().encode() + rb"(?:3\d){3}", text))
        if names and text.endswith(b"COMMIT\0"):
            if len(names) > accepted:
                return b"DO $$ BEGIN RAISE serialization_failure; END $$\0"
            batches.append(len(names))
            is_held.set()
            may_commit.wait()
        return text

    with (
        relayed(new_database(postgres, f"batches_{depth}_{accepted}"), hold_first_commit) as url,
        distributed_server(new_server, url, tmp_path) as server,
        ExitStack() as cleanup,
    ):
        cleanup.callback(may_commit.set)
        tenant = Tenant(server)

        def send(number):
            connection = http.client.HTTPConnection(urlsplit(server.native_url).netloc, timeout=60)
            headers = {"Authorization": f"Bearer {tenant.token}"}
            connection.request("PUT", f"/api/nfs/files/{prefix}{number:03}" + "/d" * depth, b"", headers)
            return cleanup.enter_context(closing(connection))

        def require_all_arrived():
            if metric(server, "hay_http_requests_in_flight") < files:
                raise BenchError("the requests have not arrived")

        connections = [send(0)]
        assert is_held.wait(60)
        connections += [send(number) for number in range(1, files)]
        group.wait_for(require_all_arrived)
        # This read follows the writes through the gateway and the filer.
        tenant.file("GET", "absent", expect=404)
        may_commit.set()
        assert {connection.getresponse().status for connection in connections} == {201}
    assert max(batches) in largest, batches
