"""One real server serves all tests, and each test has a tenant of its own."""

import os
import secrets
import tempfile
from pathlib import Path

import fsspec
import pytest
from proxy import Proxy
from servers import Server

from haystore import Client
from haystore.filesystem import HayFileSystem

# The package is not installed here. test_installed.py covers its entry point.
fsspec.register_implementation("hay", HayFileSystem)


def pytest_addoption(parser):
    parser.addoption("--backend", choices=["embedded", "postgres"], default="embedded")


def pytest_collection_modifyitems(items):
    """fsspec tries each of 32 patterns with copy, get and put. A quick run uses one of the three."""
    if os.environ.get("HAY_SOAK") != "1":
        cases = [item for item in items if "glob_edge_cases" in item.name]
        items[:] = [item for item in items if item not in cases] + cases[::3]


@pytest.fixture(autouse=True)
def isolated_environment(monkeypatch, tmp_path_factory):
    """No test may find the developer's credentials."""
    for name in [name for name in os.environ if name.startswith("HAY_") and name != "HAY_BINARY"]:
        monkeypatch.delenv(name)
    for name in ("XDG_CONFIG_HOME", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path_factory.mktemp("xdg")))


@pytest.fixture(scope="session")
def server(pytestconfig):
    # PostgreSQL runs as another user, who cannot enter pytest's own directories.
    with tempfile.TemporaryDirectory(prefix="hay-python-") as parent:
        os.chmod(parent, 0o755)
        with Server(Path(parent, "server"), postgres=pytestconfig.option.backend == "postgres") as server:
            yield server
            assert "panicked" not in server.logs()


@pytest.fixture
def admin(server):
    return Client(server.native_url, server.admin_token)


@pytest.fixture
def new_tenant(server, admin):
    """Returns a function that creates a tenant. Its client also has `name` and the constructor's `options`."""

    def create(name=None):
        name = name or f"t{secrets.token_hex(5)}"
        admin.request("POST", "tenants", {"name": name})
        key = admin.request("POST", "keys", {"tenant": name, "name": "main", "access": "write"})
        options = {"server": server.native_url, "token": key["token"], "retries": 0}
        client = Client(**options)
        client.name, client.options = name, options
        return client

    return create


@pytest.fixture
def client(new_tenant):
    return new_tenant()


@pytest.fixture
def fs(client):
    return HayFileSystem(**client.options)


@pytest.fixture
def proxy(client):
    with Proxy(client.options["server"], client.options["token"]) as proxy:
        yield proxy


@pytest.fixture(scope="session")
def large():
    """Two full chunks and a short one, all different."""
    return b"".join(os.urandom(1024) * count for count in (8192, 8192, 3))
