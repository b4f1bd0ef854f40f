"""What a service manager and a platform expect of a server: SIGHUP, `sd_notify` and OpenTelemetry's variables."""

import os
import pty
import queue
import secrets
import signal
import socket
import subprocess
import threading
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
import requests
from bench.processes import Group, free_address

from harness import Tenant
from observed import eventually, json_lines
from servers import Server, hay_binary


@pytest.fixture
def group(tmp_path):
    group = Group(tmp_path / "processes")
    yield group
    group.remove()


@pytest.fixture
def manager():
    """A socket for NOTIFY_SOCKET, and its name."""
    name = f"hay-{secrets.token_hex(8)}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(f"\0{name}")
        listener.settimeout(90)
        yield listener, {"NOTIFY_SOCKET": f"@{name}"}


@pytest.fixture
def collector():
    """A URL, and a queue of the exports that it receives."""
    exports = queue.Queue()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            exports.put((self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", exports
        server.shutdown()


def test_sighup_after_a_rotation_keeps_the_server_and_it_uses_the_new_files(tmp_path):
    log = tmp_path / "access.log"
    with Server(tmp_path / "server", "--access-log", log, https=True) as server:
        log.rename(tmp_path / "access.log.1")
        renew = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=new"
        renew += " -keyout tls.key -out tls.crt -addext subjectAltName=IP:127.0.0.1"
        server.group.run("openssl", renew.split())
        (process,) = server.group.processes
        process.child.send_signal(signal.SIGHUP)
        eventually(lambda: "SIGHUP received" in server.logs() and "certificate reloaded" in server.logs())
        trusted = str(server.directory / "tls.crt")
        response = requests.get(f"{server.native_url}/readyz", verify=trusted, timeout=60)
        assert response.ok
        eventually(lambda: response.headers["x-request-id"] in [row["request_id"] for row in json_lines(log)])


def test_server_reports_that_it_serves_and_that_it_stops(group, manager):
    listener, environment = manager
    address = free_address()
    group.start(
        "server", [hay_binary(), "server", "--dir", "data", "--http", address], environment=environment
    )
    assert listener.recv(100) == b"READY=1"
    assert requests.get(f"http://{address}/healthz", timeout=60).ok
    group.shut_down()
    assert listener.recv(100) == b"STOPPING=1"


def test_first_machine_reports_its_start_without_its_peers(group, manager):
    listener, environment = manager
    group.run("key", [hay_binary(), "cluster", "new-key", "cluster.key"])
    peers = [free_address(count=10) for _ in range(3)]
    flags = ["--peers", ",".join(peers), "--advertise", peers[0], "--cluster-key", "cluster.key"]
    command = [hay_binary(), "server", "--dir", "data", "--http", free_address(), *flags]
    group.start("server", command, environment=environment)
    assert listener.recv(100) == b"READY=1"


def test_server_shuts_down_when_its_terminal_closes(tmp_path, manager):
    listener, environment = manager
    terminal, device = pty.openpty()
    command = [
        "setsid",
        "--ctty",
        hay_binary(),
        "server",
        "--dir",
        tmp_path / "data",
        "--http",
        free_address(),
    ]
    environment = {**environment, "PATH": os.environ["PATH"], "HAY_LOG": "error"}
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device, env=environment) as server:
        try:
            os.close(device)
            assert listener.recv(100) == b"READY=1"
            os.close(terminal)
            assert server.wait(90) == 0
        finally:
            server.kill()


@pytest.mark.parametrize(
    "variable", ["HAY_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"]
)
def test_only_the_stores_own_setting_sends_paths_and_names(group, collector, variable):
    url, exports = collector
    address, s3_address = free_address(), free_address()
    command = [hay_binary(), "server", "--dir", "data", "--http", address, "--s3", s3_address]
    environment = {"OTEL_BSP_SCHEDULE_DELAY": "20", "HAY_TRACE_SAMPLE": "1"}
    environment |= {"OTEL_EXPORTER_OTLP_ENDPOINT": f"{url}/overridden", variable: f"{url}/chosen"}
    group.start("server", command, environment=environment)
    group.wait_for(lambda: requests.get(f"http://{address}/readyz", timeout=60).raise_for_status())
    credentials = group.wait_for((group.directory / "data/credentials.toml").read_text)
    token = tomllib.loads(credentials)["token"]
    urls = {"native_url": f"http://{address}", "s3_url": f"http://{s3_address}"}
    tenant = Tenant(SimpleNamespace(admin_token=token, verify=True, **urls))
    ids = [
        tenant.file("PUT", "payroll/salaries.csv", data=b"x").headers["x-request-id"],
        tenant.request("GET", "/payroll/bonuses.csv").headers["x-amz-request-id"],
    ]
    sent = b""
    while not all(request_id.encode() in sent for request_id in ids):
        path, _, body = exports.get(timeout=60)
        assert path.startswith("/chosen")
        sent += body
    private = ["payroll", "salaries", "bonuses", tenant.name]
    revealed = [text for text in private if text.encode() in sent]
    assert revealed == (private if variable == "HAY_OTLP_ENDPOINT" else [])


def test_standard_variables_configure_traces_and_the_headers_follow_their_file(group, collector):
    url, exports = collector
    headers, address = group.directory / "headers", free_address()
    headers.touch(0o600)
    headers.write_text("Authorization=Bearer first\r\n")
    environment = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"{url}/otlp",
        "OTEL_SERVICE_NAME": "store-in-paris",
        "OTEL_RESOURCE_ATTRIBUTES": "site=left%20bank",
        "OTEL_TRACES_SAMPLER": "parentbased_always_on",
        "OTEL_BSP_SCHEDULE_DELAY": "20",
        "OTEL_PROPAGATORS": "b3",
        "OTEL_EXPORTER_OTLP_CERTIFICATE": "missing.pem",
    }
    command = [hay_binary(), "server", "--dir", "data", "--http", address, "--otlp-headers-file", headers]
    group.start("server", command, environment=environment)

    def export_of_a_new_request():
        response = group.wait_for(lambda: requests.get(f"http://{address}/api/nfs/tenants", timeout=60))
        while True:
            path, sent, body = exports.get(timeout=60)
            if response.headers["x-request-id"].encode() in body:
                assert path == "/otlp/v1/traces"
                assert b"store-in-paris" in body and b"left bank" in body
                return sent["Authorization"]

    assert export_of_a_new_request() == "Bearer first"
    headers.write_text("Authorization=Bearer second\n")
    assert export_of_a_new_request() == "Bearer second"
    headers.write_text("")
    assert export_of_a_new_request() == "Bearer second"
    log = (group.directory / "server.log").read_text()
    assert 'variables="OTEL_PROPAGATORS"' in log
    assert "OTEL_EXPORTER_OTLP_CERTIFICATE is ignored" in log
    assert "the previous ones stay in use" in log
    assert "Bearer" not in log
