"""Fixtures of the S3 tests. One server serves all tests, and each test has a tenant of its own."""

import itertools
import os
import re
import shutil
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import requests

# No client may look for credentials, settings or a proxy outside the test.
for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
    del os.environ[name]
os.environ |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.devnull}
os.environ |= {"AWS_SHARED_CREDENTIALS_FILE": os.devnull}

pytest.register_assert_rewrite("sites")

from bench import fuse
from bench.processes import Group, free_address

from harness import Tenant, client
from mounts import Mount
from servers import Server, hay_binary
from sites import Sites
from wire import Wire


def pytest_addoption(parser):
    parser.addoption(
        "--backend",
        choices=["embedded", "postgres", "distributed"],
        default="embedded",
        help="embedded: hay server over HTTP; others: two gateways and two filers on PostgreSQL, over HTTPS",
    )


def pytest_terminal_summary(terminalreporter, exitstatus, config):
    if exitstatus == pytest.ExitCode.TESTS_FAILED:
        command = f"HAY_BINARY={hay_binary()} .cache/python/bin/pytest {' '.join(config.args)}"
        terminalreporter.write_line(f"To repeat: {command} --backend {config.option.backend} -k TEST_NAME")


@pytest.fixture(scope="session")
def new_server(pytestconfig):
    """Returns a function that starts a `Server` on the selected backend. Use its result in a `with`."""
    # PostgreSQL runs as another user, who cannot enter pytest's own directories.
    parent, numbers = Path(tempfile.mkdtemp(prefix="hay-s3-")), itertools.count()
    parent.chmod(0o755)
    backend = pytestconfig.option.backend
    is_postgres = backend != "embedded"

    def start(*flags, **options):
        defaults = {"postgres": is_postgres, "distributed": backend == "distributed", "https": is_postgres}
        return Server(parent / str(next(numbers)), *flags, **(defaults | options))

    yield start
    shutil.rmtree(parent, ignore_errors=True)


@pytest.fixture(scope="session")
def server(new_server):
    with new_server() as server:
        yield server
        server.group.require_running()
        assert "panicked" not in server.logs()
        denial = "internal call rejected.*(forbidden|unauthenticated)"
        assert not re.search(denial, server.logs()), "a denial was logged"


@pytest.fixture
def tenant(server):
    return Tenant(server)


@pytest.fixture
def s3(tenant):
    return tenant.s3


@pytest.fixture
def bucket(tenant):
    return tenant.new_bucket()


@pytest.fixture
def wire(tenant, tmp_path):
    with Wire(tenant, tmp_path) as wire:
        yield wire
    # Pytest would keep the large files.
    shutil.rmtree(tmp_path)


@pytest.fixture(scope="session")
def second_server(new_server):
    with new_server() as server:
        yield server
        server.group.require_running()
        assert "panicked" not in server.logs()


@pytest.fixture
def sites(server, second_server, tmp_path):
    with Sites(server, second_server, tmp_path) as sites:
        yield sites


@pytest.fixture(scope="session")
def anonymous(server):
    return client(server)


@pytest.fixture(scope="session")
def needs_fuse():
    if obstacle := fuse.obstacle():
        pytest.skip(obstacle)


@pytest.fixture
def new_mount(needs_fuse):
    """Returns a function that starts a `Mount`, which ends with the test."""
    with ExitStack() as mounts:
        yield lambda *arguments, **options: mounts.enter_context(closing(Mount(*arguments, **options)))


@pytest.fixture
def mount(new_mount, tenant):
    return new_mount(tenant)


@pytest.fixture
def browser(tmp_path):
    """Returns a function that sends a WebDriver command to headless Chromium."""
    if not shutil.which("chromedriver"):
        pytest.skip("chromedriver is not installed; run `scripts/setup.sh tests`")
    group, address = Group(tmp_path / "browser"), free_address()
    arguments = [
        "--headless=new",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--disable-background-networking",
    ]
    # The second range is that of the machines in network namespaces.
    arguments.append("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE 198.18.*.2")
    # Chromium does not start as root with its sandbox.
    arguments += ["--no-sandbox"] if os.geteuid() == 0 else []

    def command(route, **body):
        response = requests.post(f"http://{address}/session{route}", json=body, timeout=240)
        assert response.ok, response.text
        return response.json()["value"]

    try:
        group.start("driver", [shutil.which("chromedriver"), f"--port={address.split(':')[1]}"])
        group.wait_for(lambda: requests.get(f"http://{address}/status", timeout=60))
        options = {"goog:chromeOptions": {"args": arguments}, "timeouts": {"script": 200_000}}
        session = command("", capabilities={"alwaysMatch": options})["sessionId"]
        try:
            yield lambda route, **body: command(f"/{session}/{route}", **body)
        finally:
            requests.delete(f"http://{address}/session/{session}", timeout=60)
    finally:
        group.remove()
