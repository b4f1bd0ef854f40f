"""A filer's connections to PostgreSQL: a read-only primary, sslmode, and the rotation of credentials."""

import itertools
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
import requests
from bench.processes import Group, free_port
from bench.servers import postgres_programs

from harness import Tenant, native

NUMBERS = itertools.count()
ADMIN_RULE = "host all,replication postgres 127.0.0.1/32 trust\n"
NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"


class Postgres:
    """A new server, or a standby of `primary`."""

    def __init__(self, group, primary=None):
        self.group, self.name, self.port = group, f"postgres-{next(NUMBERS)}", free_port()
        self.data = group.unprivileged_directory(self.name)
        self.data.chmod(0o700)
        if primary:
            self.run("pg_basebackup", "-h", "127.0.0.1", "-p", primary.port, "-Upostgres", "-RN", "-cfast")
        else:
            self.run("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8")
        self.start()

    def run(self, program, *arguments):
        command = [postgres_programs() / program, "-D", self.data, *arguments]
        self.group.run(program, command, unprivileged=True)

    def start(self):
        command = [postgres_programs() / "postgres", "-D", self.data, "-h", "127.0.0.1", "-p", self.port]
        self.group.start(self.name, [*command, "-k", "", "-F"], unprivileged=True, stop_signal=signal.SIGQUIT)
        ready = [postgres_programs() / "pg_isready", "-h", "127.0.0.1", "-p", self.port, "-U", "postgres"]
        self.group.wait_for(lambda: self.group.run("pg_isready", ready))

    def stop(self):
        (process,) = (process for process in self.group.processes if process.name == self.name)
        process.child.send_signal(signal.SIGINT)
        process.child.wait()
        self.group.processes.remove(process)

    def sql(self, text):
        command = [
            postgres_programs() / "psql",
            "-XAt",
            f"postgres://postgres@127.0.0.1:{self.port}",
            "-c",
            text,
        ]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def set(self, name, value):
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        self.reload()

    def reload(self):
        before = self.sql("SELECT pg_conf_load_time()")
        self.sql("SELECT pg_reload_conf()")
        wait_until(lambda: self.sql("SELECT pg_conf_load_time()") != before)

    def admit(self, rule):
        (self.data / "pg_hba.conf").write_text(f"{ADMIN_RULE}{rule}\n")
        self.reload()

    def disconnect_filers(self):
        pids = self.sessions("pid")
        self.sql(f"SELECT pg_terminate_backend(pid) FROM unnest('{{{','.join(pids)}}}'::int[]) AS pid")
        wait_until(lambda: not pids & self.sessions("pid"))

    def sessions(self, column):
        """The distinct values of a column among the filer's sessions."""
        sessions = "pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE datname = 'hay' AND client_port > 0"
        return set(self.sql(f"SELECT {column} FROM {sessions}").splitlines())

    def new_ca(self, name):
        self.openssl(f"-subj /CN={name} -keyout {name}.key -out {name}.crt")
        return (self.data / f"{name}.crt").read_text()

    def issue(self, name, ca):
        """Returns a certificate and its key."""
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        self.openssl(
            f"-subj /CN={name} -keyout {name}.key -out {name}.crt -CA {ca}.crt -CAkey {ca}.key {extensions}"
        )
        shutil.chown(self.data / f"{name}.key", self.data.owner())
        return [(self.data / f"{name}.{suffix}").read_text() for suffix in ("crt", "key")]

    def openssl(self, arguments):
        subprocess.run(
            f"{NEW_CERTIFICATE} {arguments}".split(), cwd=self.data, check=True, capture_output=True
        )


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.1)


@pytest.fixture
def database():
    with tempfile.TemporaryDirectory(prefix="hay-connections-") as parent:
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "database"))
        try:
            database = Postgres(group)
            database.sql("CREATE ROLE hay LOGIN PASSWORD 'secret-1'")
            database.sql("CREATE DATABASE hay OWNER hay")
            yield database
        finally:
            group.remove()


@pytest.fixture
def url_file(tmp_path):
    (tmp_path / "url").touch(0o600)
    return tmp_path / "url"


@pytest.fixture
def start(new_server, url_file):
    def start_server(url, mode="postgres"):
        url_file.write_text(url)
        flags = "--path-index-mode", mode, "--postgres-url-file", url_file
        return new_server(*flags, postgres=False, https=False)

    return start_server


def call(tenant, method, path, data=None):
    url, headers = (
        f"{tenant.server.native_url}/api/nfs/files/{path}",
        {"Authorization": f"Bearer {tenant.token}"},
    )
    return requests.request(method, url, headers=headers, data=data, timeout=60)


def write(tenant, path):
    wait_until(lambda: call(tenant, "PUT", path, path).ok)


def health_reasons(server):
    return str(native(server, server.admin_token, "GET", "cluster/status").json().get("health_reasons"))


@pytest.mark.parametrize("mode", ["postgres", "distributed"])
def test_a_read_only_primary_serves_reads(database, start, mode):
    with start(f"postgres://hay@127.0.0.1:{database.port}/hay", mode) as server:
        tenant = Tenant(server)
        write(tenant, "a")
        # Sessions that begin from now on stay read-only, even after the setting is removed.
        database.sql("ALTER DATABASE hay SET default_transaction_read_only = on")
        server.kill()
        server.restart()
        assert tenant.file("GET", "a").text == "a"
        reasons = health_reasons(server)
        assert "writes are refused: the metadata database is read-only" in reasons
        assert "record of losses" not in reasons
        assert "database is read-only" in tenant.file("PUT", "b", data="b", expect=503).text
        database.sql("ALTER DATABASE hay RESET default_transaction_read_only")
        write(tenant, "b")


def test_reads_follow_a_switchover_and_never_use_a_standby(database, start):
    standby = Postgres(database.group, primary=database)
    with start(f"postgres://hay@127.0.0.1:{standby.port},127.0.0.1:{database.port}/hay") as server:
        tenant = Tenant(server)
        write(tenant, "a")
        database.set("default_transaction_read_only", "on")
        database.disconnect_filers()
        assert tenant.file("GET", "a").text == "a"
        database.stop()
        assert "it is a standby" in tenant.file("GET", "a", expect=503).text
        database.start()
        wait_until(lambda: call(tenant, "GET", "a").ok)

        standby.sql("SELECT pg_promote()")
        # No write is needed to leave the old primary.
        wait_until(lambda: not database.sessions("pid"))
        write(tenant, "b")
        standby.stop()
        assert "may be an old primary" in tenant.file("GET", "b", expect=503).text


def test_tls_is_negotiated_as_in_libpq(database, start):
    database.new_ca("untrusted")
    database.issue("server", "untrusted")
    database.set("ssl", "on")
    for option, first, only_rule in ("", "t", "hostnossl"), ("?sslmode=allow", "f", "hostssl"):
        database.admit("host hay all 127.0.0.1/32 trust")
        with start(f"postgres://hay@127.0.0.1:{database.port}/hay{option}") as server:
            tenant = Tenant(server)
            assert database.sessions("ssl") == {first}
            database.admit(f"{only_rule} hay all 127.0.0.1/32 trust")
            database.disconnect_filers()
            write(tenant, "a")
            assert database.sessions("ssl") == {"t", "f"} - {first}
        database.sql("DROP DATABASE hay WITH (FORCE)")
        database.sql("CREATE DATABASE hay OWNER hay")


def test_passwords_and_users_rotate_and_survive_bad_files(database, start, url_file):
    database.admit("host hay all 127.0.0.1/32 scram-sha-256")
    database.sql("CREATE ROLE outsider LOGIN PASSWORD 'secret-3'")
    database.sql("CREATE ROLE successor LOGIN PASSWORD 'secret-4'")

    def url(login):
        return f"postgres://{login}@127.0.0.1:{database.port}/hay?sslmode=disable"

    with start(url("hay:secret-1")) as server:
        tenant = Tenant(server)

        def reconnect():
            database.disconnect_filers()
            write(tenant, f"file-{next(NUMBERS)}")

        database.sql("ALTER ROLE hay PASSWORD 'secret-2'")
        url_file.write_text(url("hay:secret-2"))
        reconnect()
        for bad in "", url("hay:secret-2")[:22], url("hay:secret-wrong"), url("outsider:secret-3"):
            url_file.write_text(bad)
            reconnect()
        url_file.chmod(0o666)
        reconnect()
        url_file.chmod(0o600)

        # The user gets its rights only after the filer has tried it.
        warnings = server.logs().count("cannot connect with the new")
        url_file.write_text(url("successor:secret-4"))
        wait_until(lambda: server.logs().count("cannot connect with the new") > warnings)
        database.sql("GRANT hay TO successor")
        wait_until(lambda: server.logs().count("database credentials reloaded") >= 2)
        database.sql("ALTER ROLE hay NOLOGIN")
        wait_until(
            lambda: call(tenant, "PUT", "last", "last").ok and "successor" in database.sessions("usename")
        )
        logs = server.logs()
        assert "cannot reload the database credentials" in logs and "secret-" not in logs
        assert "cannot connect with the new database credentials" in logs


def test_certificates_rotate_and_survive_bad_files(database, start, url_file, tmp_path):
    files = {name: tmp_path / name for name in ("sslrootcert", "sslcert", "sslkey")}

    def rotate(ca):
        for file, text in zip(files.values(), [database.new_ca(ca), *database.issue("hay", ca)], strict=True):
            file.write_text(text)
        database.issue("server", ca)
        database.set("ssl_ca_file", f"{ca}.crt")

    rotate("first")
    database.set("ssl", "on")
    database.admit("hostssl hay all 127.0.0.1/32 cert\nhostnossl hay all 127.0.0.1/32 trust")
    base = f"postgres://hay@127.0.0.1:{database.port}/hay"
    with start(f"{base}?{'&'.join(f'{name}={file}' for name, file in files.items())}") as server:
        tenant = Tenant(server)

        def reconnect():
            database.disconnect_filers()
            write(tenant, f"file-{next(NUMBERS)}")
            assert database.sessions("issuer_dn") == {"/CN=second"}

        rotate("second")
        reconnect()
        files["sslrootcert"].write_text(database.new_ca("wrong"))
        reconnect()
        files["sslkey"].write_text(files["sslkey"].read_text()[:100])
        reconnect()
        # A truncated URL is valid, but must not weaken TLS.
        url_file.write_text(base)
        reconnect()
