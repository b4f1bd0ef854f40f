"""Outside services whose name takes longer to resolve than a request to them may take."""

import json
import subprocess
import tempfile
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest
from bench.processes import Group, free_address
from bench.servers import start_postgres

from bucket_mock import Bucket
from harness import native
from observed import eventually
from test_outside_buckets import Store
from test_sts import RULE
from test_vault import ROOT_TOKEN, VAULT, replace


@pytest.fixture
def store():
    # PostgreSQL runs as another user, who cannot enter pytest's own directories.
    with tempfile.TemporaryDirectory(prefix="hay-dns-") as parent:
        Path(parent).chmod(0o755)
        store = Store(Path(parent) / "store")
        try:
            yield store
        finally:
            store.group.remove()


@pytest.fixture
def service():
    with Bucket() as service:
        yield service


def by_name(store, url, delay_s):
    """Returns the URL with a name, each lookup of which takes the store this long."""
    library, source = store.directory / "slow_dns.so", Path(__file__).with_name("slow_dns.c")
    store.group.run("cc", ["cc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, source, "-ldl"])
    store.variables |= {"LD_PRELOAD": str(library), "LOOKUP_DELAY_S": str(delay_s)}
    return url.replace("127.0.0.1", "localhost")


def test_a_bucket_is_written_and_restored(store, service):
    store.use(by_name(store, service.url, 3), offsite="s3://backup/hay")
    store.start()
    store.online("offsite wait")
    assert not store.problem()
    store.stop()
    store.offline("restore --from s3://backup/hay --dir restored")


def test_postgresql_is_reached(store):
    url = by_name(store, start_postgres(store.group), 3)
    store.variables["HAY_POSTGRES_URL"] = f"{url}&connect_timeout=2"
    store.start("--path-index-mode postgres")
    store.online("mkdir /reached")
    assert "lookup" not in store.log()


@pytest.mark.soak
def test_an_identity_provider_is_reached(store, service):
    issuer = by_name(store, service.url, 6)
    documents = {
        "openid-configuration": {"issuer": issuer, "jwks_uri": f"{issuer}/keys/jwks"},
        "jwks": {"keys": []},
    }
    service.quirk = lambda request: (200, json.dumps(documents[request.key]).encode())
    (store.directory / "rules.toml").write_text(RULE.replace("ISSUER", issuer))
    store.start(f"--oidc-issuer {issuer} --oidc-audience haystore --oidc-rules-file rules.toml")
    eventually(lambda: "jwks" in {request.key for request in service.requests})
    assert "timed out" not in store.log()


@pytest.mark.soak
@pytest.mark.interop
def test_vault_is_reached(store):
    vault, address = Group(store.directory / "vault"), free_address(count=2)
    command = [VAULT, "server", "-dev", "-dev-no-store-token", f"-dev-root-token-id={ROOT_TOKEN}"]
    variables = {
        "HOME": str(vault.directory),
        "CHECKPOINT_DISABLE": "1",
        "DBUS_SESSION_BUS_ADDRESS": "disabled:",
    }
    store.group.cleanups.callback(vault.remove)
    vault.start("vault", [*command, f"-dev-listen-address={address}"], environment=variables)
    eventually(lambda: "Root Token:" in (vault.directory / "vault.log").read_text())
    variables |= {"VAULT_ADDR": f"http://{address}", "VAULT_TOKEN": ROOT_TOKEN}
    for setup in "secrets enable transit", "write -f transit/keys/haystore":
        subprocess.run([VAULT, *setup.split()], env=variables, capture_output=True, check=True)
    replace(store.directory / "token", ROOT_TOKEN)
    store.start(f"--vault-address {by_name(store, f'http://{address}', 6)} --vault-token-file token")
    store.online("encryption set / content")
    assert "Vault request failed" not in store.log()


@pytest.mark.soak
def test_a_webhook_target_and_a_trace_collector_are_reached(store, service):
    service.quirk = lambda _: (200, b"")
    url = by_name(store, service.url, 11)
    store.variables["OTEL_TRACES_SAMPLER"] = "always_on"
    store.start(f"--otlp-endpoint {url}")
    token = tomllib.loads((store.directory / "data/credentials.toml").read_text())["token"]
    server = SimpleNamespace(native_url=f"http://{store.address}", verify=True)
    target = {"url": f"{url}/hooks/events", "tenants": ["default"]}
    native(server, token, "PUT", "webhooks/targets/slow", json=target)
    native(server, token, "PUT", "webhooks/rules", json={"name": "all", "path": "/", "target": "slow"})
    native(server, token, "PUT", "files/new", data=b"new")
    eventually(lambda: {"events", "traces"} <= {request.key for request in service.requests})
    assert "did not answer" not in store.log() and "cannot send traces" not in store.log()
