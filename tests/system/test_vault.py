"""Master keys in a real Vault: moves between sources, Kubernetes authentication, and replaced credentials."""

import base64
import itertools
import json
import os
import secrets
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests
from bench.processes import Group, free_address

from harness import Tenant, native
from servers import ROOT, Server, hay_binary

pytestmark = pytest.mark.interop

VAULT = os.environ.get("HAY_VAULT", ROOT / ".cache/vault/bin/vault")
ROOT_TOKEN = "root"


def until(condition):
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def replace(file, text):
    """Replaces a private file atomically."""
    new = file.with_suffix(".new")
    new.write_text(text)
    new.chmod(0o600)
    new.replace(file)
    return file


def hay(*arguments, **environment):
    command = [hay_binary(), *map(str, arguments)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


class Vault:
    """Vault in development mode, with TLS and a CA of its own."""

    def __init__(self, directory):
        self.group = Group(directory)
        # Vault also listens on the next port.
        address = free_address(count=2)
        self.url, self.ca_file = f"https://{address}", directory / "vault-ca.pem"
        command = [VAULT, "server", "-dev-tls", "-dev-no-store-token", f"-dev-tls-cert-dir={directory}"]
        command += [f"-dev-root-token-id={ROOT_TOKEN}", f"-dev-listen-address={address}"]
        environment = {
            "HOME": str(directory),
            "CHECKPOINT_DISABLE": "1",
            "DBUS_SESSION_BUS_ADDRESS": "disabled:",
        }
        self.group.start("vault", command, environment=environment)

    def call(self, path, method="POST", **body):
        headers = {"X-Vault-Token": ROOT_TOKEN}
        url = f"{self.url}/v1/{path}"
        response = requests.request(method, url, json=body, headers=headers, verify=self.ca_file, timeout=60)
        assert response.ok, response.text
        return response.json() if response.content else None

    def new_key(self, mount, key="haystore"):
        """Creates an engine with a key. Returns the name of a policy that allows what the manual asks for."""
        self.call(f"sys/mounts/{mount}", type="transit")
        self.call(f"{mount}/keys/{key}")
        rules = {f"{mount}/{use}/{key}": {"capabilities": ["update"]} for use in ("encrypt", "decrypt")}
        policy = mount.replace("/", "-")
        self.call(f"sys/policies/acl/{policy}", policy=json.dumps({"path": rules}))
        return policy

    def new_token(self, *policies):
        return self.call("auth/token/create", policies=policies, period="1h")["auth"]["client_token"]


@pytest.fixture(scope="module")
def vaults(tmp_path_factory):
    directory, started = tmp_path_factory.mktemp("vaults"), []
    try:
        started.extend(Vault(directory / name) for name in ("first", "second"))
        for vault in started:
            log = vault.group.directory / "vault.log"
            until(
                lambda vault=vault, log=log: vault.group.require_running() or "Root Token:" in log.read_text()
            )
        yield started
    finally:
        for vault in started:
            vault.group.remove()


class Store(Server):
    """A store whose gateways can be restarted with other master key flags."""

    def __init__(self, directory, *flags, **options):
        self._key_flags = list(flags)
        super().__init__(directory, master_key=False, **options)

    def _start(self, name, arguments, environment=None):
        is_gateway = arguments[0] in ("gateway", "server")
        super()._start(name, [*arguments, *(self._key_flags if is_gateway else [])], environment)
        self._commands[name] = (arguments, environment)

    def restart_with(self, name, flags):
        self.group.kill([name])
        self._key_flags = flags
        self._start(name, *self._commands[name])
        self.group.wait_for(self._ready_token)

    def hay(self, *arguments):
        return hay(
            *arguments,
            HAY_CREDENTIALS=next(self.directory.glob("*/credentials.toml")),
            HAY_SERVER=self.native_url,
        )

    def admin(self, method, path, **options):
        return native(self, self.admin_token, method, path, **options).json()

    def master_keys(self):
        """Tests the master keys, bypassing the cache of secrets."""
        return self.admin("GET", "encryption/status")["master_keys"]

    def problems(self):
        return [key["problem"] for key in self.master_keys() if key["problem"]]

    def encrypt(self, **options):
        return self.admin("PUT", "encryption", json={"path": "/", "encryption": "content"}, **options)

    def rotate(self):
        return self.admin("POST", "encryption/rotate")


def test_the_master_key_moves_between_a_file_and_vault_keys(vaults, tmp_path):
    first, second = vaults
    key_file = tmp_path / "master.key"
    local_name = json.loads(hay("encryption", "new-master-key", key_file, "--json").stdout)["master_keys"][0]
    token = replace(tmp_path / "token", first.new_token(first.new_key("transit"), first.new_key("team/kms")))
    far_token = replace(tmp_path / "far-token", second.new_token(second.new_key("transit", "far")))

    def flags(prefix, **values):
        return [f"--{prefix}-{name.replace('_', '-')}={value}" for name, value in values.items()]

    local = ["--master-key-file", key_file]
    vault = flags("vault", address=first.url, token_file=token, ca_file=first.ca_file)
    mounted = [*vault, "--vault-mount=team/kms/"]
    far = {"address": second.url, "token_file": far_token, "ca_file": second.ca_file, "key": "far"}
    # The flags of both keys, the old and the new source, and the new key's name.
    moves = [
        (local + vault, "local", "vault", "vault:haystore:v1"),
        (
            vault + flags("second-vault", key="haystore", mount="team/kms"),
            "vault",
            "second-vault",
            "vault:team/kms/haystore:v1",
        ),
        (mounted + flags("second-vault", mount="transit", **far), "vault", "second-vault", "vault:far:v1"),
        (flags("vault", **far) + local, "vault", "local", local_name),
    ]

    with Store(tmp_path / "store", *local) as store:
        files = {}

        def restart(flags):
            """Reads every file with an empty cache, and adds one under a new secret."""
            store.restart_with("server", flags)
            for tenant, data in files.items():
                assert native(store, tenant.token, "GET", "files/file").content == data
            tenant = Tenant(store)
            store.admin("PUT", "encryption", json={"path": f"/tenant:{tenant.name}/", "encryption": "tenant"})
            files[tenant] = secrets.token_bytes(20_000)
            tenant.file("PUT", "file", data=files[tenant])

        def secrets_by_key():
            assert not store.problems()
            return {key["name"]: key["secrets"] for key in store.master_keys()}

        old_name = local_name
        for both, old, new, new_name in moves:
            # Nothing is wrapped with the new key yet, so gateways that lack it can still read everything.
            restart([*both, f"--master-key-source={old}"])
            assert secrets_by_key() == {old_name: len(files), new_name: 0}
            restart([*both, f"--master-key-source={new}"])
            assert secrets_by_key() == {old_name: len(files) - 1, new_name: 1}
            assert "No stored secret" not in store.hay("encryption", "status").stdout
            if new_name == "vault:haystore:v1":
                assert store.hay("filer", "backup", "--into-volumes").returncode == 0
            assert store.rotate() == {"master_key": new_name, "rewrapped": len(files) - 1, "unchanged": 1}
            assert secrets_by_key() == {old_name: 0, new_name: len(files)}
            assert f"No stored secret needs {old_name}." in store.hay("encryption", "status").stdout
            old_name = new_name
        restart(local)
        assert secrets_by_key() == {local_name: len(files)}

        # The backup still needs the key of its time, which need not be the one that wraps.
        store.group.shut_down()
        find = ["filer", "find-backup", "--dir", store.directory / "data", *local, "--to"]
        assert "vault:haystore:v1 is required" in hay(*find, tmp_path / "refused").stderr
        found = hay(*find, tmp_path / "found", *vault, "--master-key-source=local")
        assert found.returncode == 0, found.stderr


def test_ambiguous_or_incomplete_flags_are_refused(vaults, tmp_path):
    first, second = vaults
    token = replace(tmp_path / "token", "unused")
    vault = [f"--vault-address={first.url}", f"--vault-token-file={token}"]
    far = [f"--second-vault-address={second.url}", "--second-vault-key=haystore"]
    for flags, message in [
        ([*vault, *far, f"--second-vault-token-file={token}"], "both Vault keys would be recorded as"),
        ([*vault, *far], "needs --second-vault-token-file"),
        ([*vault, far[0]], "need --second-vault-key"),
        ([*vault, "--master-key-source=local"], "needs --master-key-file"),
        ([*vault, "--vault-kubernetes-role=hay"], "only one of"),
        ([*vault, "--vault-mount=../sys"], "--vault-mount"),
    ]:
        result = hay("server", "--dir", tmp_path / "data", "--http", free_address(), *flags)
        assert result.returncode != 0
        assert message in result.stderr


def test_the_token_and_the_ca_are_replaced_without_a_restart(vaults, tmp_path):
    vault, unrelated = vaults
    policy = vault.new_key("replaced")
    tokens = [vault.new_token(policy), vault.new_token(policy)]
    token, ca = (
        replace(tmp_path / "token", tokens[0]),
        replace(tmp_path / "ca", unrelated.ca_file.read_text()),
    )
    flags = [f"--vault-address={vault.url}", "--vault-mount=replaced"]
    with Store(tmp_path / "store", *flags, f"--vault-token-file={token}", f"--vault-ca-file={ca}") as store:
        assert "--vault-ca-file" in str(store.encrypt(expect=503))
        replace(ca, vault.ca_file.read_text())
        store.encrypt()
        replace(ca, "no certificate")
        for useless in ["", "hvs.unknown", vault.new_token("default")]:
            replace(token, useless)
            assert not store.problems()
        token.unlink()
        assert not store.problems()
        until(lambda: "previous contents remain in use" in store.logs())
        until(lambda: "Vault refuses the new token" in store.logs())

        vault.call("auth/token/revoke", token=tokens[0])
        assert "--vault-token-file" in store.problems()[0]
        replace(token, tokens[1])
        assert not store.problems()
        replace(ca, unrelated.ca_file.read_text())
        assert "--vault-ca-file" in store.problems()[0]
        assert not any(secret in store.logs() for secret in tokens)


def test_the_key_file_is_replaced_without_a_restart(tmp_path):
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    file = replace(tmp_path / "master.key", old)
    with Store(tmp_path / "store", "--master-key-file", file) as store:
        store.encrypt()
        native(store, store.admin_token, "PUT", "files/file", data=b"secret")
        for damaged in ["", f"{old}\n{new[:9]}"]:
            replace(file, damaged)
            assert not store.problems()
        file.unlink()
        assert store.rotate()["rewrapped"] == 0
        replace(file, new)
        assert "--master-key-file" in store.problems()[0]
        replace(file, f"{old}\n{new}")
        assert store.rotate()["rewrapped"] == 1
        replace(file, new)
        assert not store.problems()
        assert old not in store.logs()
        assert new[:9] not in store.logs()
        store.restart_with("server", ["--master-key-file", file])
        assert native(store, store.admin_token, "GET", "files/file").content == b"secret"


def test_a_key_file_that_is_replaced_by_mistake_loses_nothing(tmp_path):
    right, wrong = secrets.token_hex(32), secrets.token_hex(32)
    file = replace(tmp_path / "master.key", right)
    with Store(tmp_path / "store", "--master-key-file", file) as store:
        replace(file, wrong)
        assert "restore the file" in str(store.encrypt(expect=503))
        store.admin("POST", "encryption/rotate", expect=503)

        # An appended key wraps a secret, and a deployment tool then reverts the file.
        replace(file, f"{right}\n{wrong}")
        store.encrypt()
        replace(file, right)
        native(store, store.admin_token, "PUT", "files/file", data=b"secret")
        assert "a restart would lose it" in store.problems()[0]
        assert store.rotate()["rewrapped"] == 1
        store.restart_with("server", ["--master-key-file", file])
        assert not store.problems()
        assert native(store, store.admin_token, "GET", "files/file").content == b"secret"


class TokenReviews(ThreadingHTTPServer):
    """The part of Kubernetes' API that Vault asks whether a service account's token is valid."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), TokenReview)
        self.valid, self.reviewed, self._numbers = set(), [], itertools.count()

    def new_token(self):
        """Vault leaves the signature to the review."""
        account = {"namespace": "storage", "serviceaccount": {"name": "haystore", "uid": "1"}}
        now = int(time.time())
        claims = {"aud": ["vault"], "iat": now, "nbf": now, "exp": now + 3600, "kubernetes.io": account}
        parts = [{"alg": "RS256"}, claims, next(self._numbers)]
        token = ".".join(base64.urlsafe_b64encode(json.dumps(p).encode()).decode().rstrip("=") for p in parts)
        self.valid.add(token)
        return token


class TokenReview(BaseHTTPRequestHandler):
    def do_POST(self):
        token = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["spec"]["token"]
        user = {"username": "system:serviceaccount:storage:haystore", "uid": "1"}
        status = {"authenticated": token in self.server.valid, "user": user, "audiences": ["vault"]}
        self.server.reviewed.append(token)
        self.send_response(201)
        self.end_headers()
        self.wfile.write(json.dumps({"status": status}).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def reviews():
    with TokenReviews() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_kubernetes_authentication_follows_the_service_account(vaults, reviews, tmp_path):
    vault = vaults[0]
    vault.call("sys/auth/clusters/east", type="kubernetes")
    vault.call(
        "auth/clusters/east/config",
        kubernetes_host=f"http://127.0.0.1:{reviews.server_port}",
        kubernetes_ca_cert=vault.ca_file.read_text(),
        disable_local_ca_jwt=True,
    )
    role = {"bound_service_account_names": "haystore", "bound_service_account_namespaces": "storage"}
    role |= {"audience": "vault", "token_policies": vault.new_key("pods")}
    vault.call("auth/clusters/east/role/hay", **role, token_ttl="1h")

    def revoke_vault_tokens():
        vault.call("sys/leases/revoke-prefix/auth/clusters/east", sync=True)

    first, second = reviews.new_token(), reviews.new_token()
    file = replace(tmp_path / "token", first)
    file.chmod(0o644)
    flags = [f"--vault-address={vault.url}", f"--vault-ca-file={vault.ca_file}", "--vault-mount=pods"]
    flags += ["--vault-kubernetes-role=hay", "--vault-kubernetes-mount=clusters/east"]
    flags += [f"--vault-kubernetes-token-file={file}"]
    with Store(tmp_path / "store", *flags) as store:
        store.encrypt()
        assert [key["name"] for key in store.master_keys()] == ["vault:pods/haystore:v1"]
        assert set(reviews.reviewed) == {first}

        reviews.valid.remove(first)
        assert not store.problems()
        revoke_vault_tokens()
        assert "--vault-kubernetes-role" in store.problems()[0]
        replace(file, second)
        until(lambda: not store.problems())
        file.unlink()
        revoke_vault_tokens()
        assert not store.problems()

        # With a short lease, the gateway logs in again by itself, and renews its token while logins fail.
        vault.call("auth/clusters/east/role/hay", **role, token_ttl="15s")
        replace(file, second)
        store.restart_with("server", flags)
        assert not store.problems()
        reviews.valid.clear()
        until(lambda: "Vault login failed" in store.logs())
        until(lambda: any(lease["last_renewal"] for lease in leases(vault, "auth/clusters/east/login")))
        assert not store.problems()
        assert first not in store.logs()
        assert second not in store.logs()


def leases(vault, prefix):
    names = vault.call(f"sys/leases/lookup/{prefix}/", "LIST")["data"]["keys"]
    return [vault.call("sys/leases/lookup", lease_id=f"{prefix}/{name}")["data"] for name in names]
