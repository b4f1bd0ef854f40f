"""Follows docs/operations/keys.md."""

import json
import os
import re
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from bench.processes import free_address

from harness import MIB, SESSION, Key, Tenant, fails, native, unique
from issuer import Issuer
from servers import Server, hay_binary
from test_lifecycle import wait_for
from test_rechunking import chunks
from test_sts import ROLE, RULE, bucket_of_group, connect
from test_webhooks import Target

STEPS = ["add", "activate", "retire"]


def hay(directory, command, error=None, **environment):
    words = [hay_binary(), *command.split()]
    result = subprocess.run(
        words, cwd=directory, env=environment, capture_output=True, text=True, timeout=90, check=False
    )
    assert (result.returncode != 0 and error in result.stderr) if error else result.returncode == 0, result
    return result.stdout.strip()


class Cluster(Server):
    """Two gateways, and `size` processes of each other role."""

    def __init__(self, directory, size):
        self.size, self.operations = size, {}
        self.offsite = f"file://{directory}/offsite"
        # `postgres` selects a cluster, which `_start_cluster` starts with Raft.
        super().__init__(directory, postgres=True, master_key=False)

    def hay(self, command, error=None):
        return hay(self.directory, command, error, HAY_SERVER=self.native_url, HAY_TOKEN=self.admin_token)

    def restart_only(self, *names):
        for process in [process for process in reversed(self.group.processes) if process.name in names]:
            process.child.terminate()
            assert process.child.wait(60) == 0
            self.group.processes.remove(process)
        for name in names:
            self._start(name, *self._commands[name])
        urls = [f"http://{address}/readyz" for address in self.operations.values()]
        self.group.wait_for(lambda: [requests.get(url, timeout=10).raise_for_status() for url in urls])
        self.hay("wait --healthy")

    def await_point(self):
        now_ms = time.time() * 1000

        def point_ms():
            return native(self, self.admin_token, "GET", "cluster/status").json()["offsite"]["point_ms"] or 0

        wait_for(lambda: point_ms() > now_ms, True)

    def _start_cluster(self, gateways, _filer_flags):
        hay(self.directory, "cluster new-key cluster.key")
        (self.directory / "offsite").mkdir()
        masters, volumes, filers = (",".join(free_address() for _ in range(self.size)) for _ in range(3))
        self.masters = masters

        def start(role, n, flags):
            operations = self.operations[f"{role}-{n}"] = free_address()
            flags += f" --cluster-key cluster.key --internal-tls required --operations {operations}"
            self._start(f"{role}-{n}", [role, *flags.split()])

        shipping = f"--offsite-url {self.offsite} --offsite-every 100ms"
        for role, addresses, flags in [
            ("master", masters, f"--peers {masters} --replicas {min(self.size, 2)}"),
            ("volume-server", volumes, f"--masters {masters}"),
            ("filer", filers, f"--masters {masters} --peers {filers} {shipping}"),
        ]:
            for n, address in enumerate(addresses.split(",")):
                start(role, n, f"--dir {role}-{n} --listen {address} {flags}")
        for n, flags in enumerate(gateways):
            start("gateway", n, f"{' '.join(flags)} --masters {masters} --filers {filers}")


def status(url, token=None):
    return requests.get(url, headers={"Authorization": token and f"Bearer {token}"}, timeout=60).status_code


def issue_grants(tenant, path):
    """Returns the target and token of requests that depend on the key of the first gateway."""
    urls = [
        tenant.native("POST", kind, json={"path": path}).json()["url"] for kind in ["presign", "public-links"]
    ]
    tokens = [tenant.native("POST", "tokens").json()["token"], tenant.server.admin_token]
    return [(url, None) for url in urls] + [("/api/nfs/whoami", token) for token in tokens]


def statuses(cluster, grants):
    return {status(url + target, token) for url in cluster.native_urls for target, token in grants}


def write_and_read(s3, bucket):
    name, data = unique("file"), os.urandom(200_000)
    s3.put_object(Bucket=bucket, Key=name, Body=data)
    assert s3.get_object(Bucket=bucket, Key=name)["Body"].read() == data


@pytest.mark.soak
def test_cluster_keeps_its_data_and_refuses_the_retired_key(tmp_path):
    with Cluster(tmp_path / "cluster", 1) as cluster:
        tenant, data, old_token = Tenant(cluster), os.urandom(10 * MIB), cluster.admin_token
        bucket = tenant.new_bucket()
        cluster.hay(f"chunking set /tenant:{tenant.name}/ content")
        tenant.file("PUT", f"{bucket}/before", data=data)
        old_grants = issue_grants(tenant, f"/{bucket}/before")
        cluster.hay("filer backup --to backup")
        cluster.await_point()
        offsite = f"--from {cluster.offsite} --cluster-key"
        old_time = json.loads(cluster.hay(f"offsite restore {offsite} cluster.key --dir early --json"))[
            "time"
        ]
        shutil.copy(cluster.directory / "cluster.key", cluster.directory / "old.key")

        clients = [tenant.client(url) for url in cluster.s3_urls]
        for step in STEPS:
            assert statuses(cluster, old_grants) == {200}
            cluster.hay(f"cluster rotate-key {step} cluster.key")
            cluster.admin_token = cluster.hay("cluster first-token cluster.key")
            for half in ["master-0", "gateway-0"], ["volume-server-0", "filer-0", "gateway-1"]:
                cluster.restart_only(*half)
                for s3 in clients:
                    write_and_read(s3, bucket)
                assert statuses(cluster, issue_grants(tenant, f"/{bucket}/before")) == {200}
                write_and_read(tenant.new_key().client(cluster.s3_urls[1]), bucket)

        assert statuses(cluster, old_grants) == {401}
        assert cluster.admin_token in (cluster.directory / "filer-0/credentials.toml").read_text()
        tenant.file("PUT", f"{bucket}/after", data=data + b"more")
        assert chunks(tenant, bucket, "after")[0] == chunks(tenant, bucket, "before")[0]
        cluster.await_point()
        cluster.hay(f"offsite verify {offsite} cluster.key --data")
        cluster.hay(f"offsite prune {offsite} old.key --keep 1s --yes", "newer cluster key")
        cluster.hay(f"offsite restore {offsite} old.key --dir outdated", "newer cluster key")
        cluster.hay(
            f"filer find-backup --masters {cluster.masters} --cluster-key old.key --to found", "--cluster-key"
        )

        cluster.hay(f"offsite restore {offsite} cluster.key --dir past --at {old_time}")
        s3 = free_address()
        for command in [
            f"server --dir past --s3 {s3}",
            f"offsite open --backup backup --masters {cluster.masters} --cluster-key cluster.key",
        ]:
            address = free_address()
            cluster.group.start(unique("past"), [hay_binary(), *command.split(), "--http", address])
            url = f"http://{address}/api/nfs/files/{bucket}/before"
            assert cluster.group.wait_for(lambda url=url: status(url, tenant.token)) == 200
            url = f"http://{address}/api/nfs/whoami"
            assert [status(url, token) for token in (old_token, cluster.admin_token)] == [401, 200]
        assert tenant.client(f"http://{s3}").get_object(Bucket=bucket, Key="before")["Body"].read() == data


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_no_request_fails_during_the_restarts(tmp_path):
    with Cluster(tmp_path / "cluster", 3) as cluster, ThreadPoolExecutor() as pool:
        tenant, done = Tenant(cluster), threading.Event()
        bucket, gates = tenant.new_bucket(), {name: threading.Lock() for name in cluster.operations}

        def load(s3, gate):
            while not done.wait(0.05):
                # A load balancer avoids a gateway that restarts.
                with gate:
                    write_and_read(s3, bucket)

        cluster.hay("wait --healthy")
        loads = [
            pool.submit(load, tenant.client(url), gates[f"gateway-{n}"])
            for n, url in enumerate(cluster.s3_urls)
        ]
        try:
            for step in STEPS:
                cluster.hay(f"cluster rotate-key {step} cluster.key")
                cluster.admin_token = cluster.hay("cluster first-token cluster.key")
                for name, gate in gates.items():
                    with gate:
                        cluster.restart_only(name)
        finally:
            done.set()
        for each in loads:
            each.result()


def test_stored_secrets_outlive_the_key_but_sessions_do_not(new_server, tmp_path):
    with Issuer(tmp_path) as issuer:
        (tmp_path / "rules.toml").write_text(RULE.replace("ISSUER", issuer.url))
        flags = [*issuer.flags, f"--oidc-rules-file={tmp_path}/rules.toml"]
        with new_server(*flags) as server, Target(Tenant(server)) as target:
            check_secrets(server, target, issuer.token(target.tenant.name))
        issuer.shutdown()


def check_secrets(server, target, identity):
    tenant, (file,) = target.tenant, server.directory.rglob("cluster.key")
    bucket, old_key = bucket_of_group(tenant, "pods"), file.read_text()
    fields = {"tenant": tenant.name, "name": "imported", "access": "write", "access_key_id": "imported"}
    secret = os.urandom(20).hex()
    tenant.admin("POST", "imported-keys", json=fields | {"secret_access_key": secret})
    imported = Key(server, fields | {"token": secret})
    sts = SESSION.client("sts", endpoint_url=server.s3_url, verify=server.verify)
    assumed = sts.assume_role_with_web_identity(
        RoleArn=ROLE, RoleSessionName="test", WebIdentityToken=identity
    )
    session = connect(server, assumed["Credentials"])

    def rotate(*steps):
        server.kill()
        for step in steps:
            hay(file.parent, f"cluster rotate-key {step} cluster.key")
        server.restart()
        server.admin_token = server._ready_token()

    def webhook_secret():
        return tenant.admin("GET", f"webhooks/targets/{target.name}/secret").text

    def reencrypted():
        return sum(map(int, re.findall(r"re-encrypted changed=(\d+)", server.logs())))

    def reported_steps():
        return int(re.search(r"\nhay_cluster_key_steps (\d+)", tenant.admin("GET", "../../metrics").text)[1])

    signing = webhook_secret()
    assert reported_steps() == 0
    rotate("add")
    assert reported_steps() == 1
    rotate("activate")
    assert reported_steps() == 2
    write_and_read(session, bucket)
    assert webhook_secret() == signing
    target.set(new_secret=True)
    signing = webhook_secret()

    rotate("retire", "add", "activate")
    unretired_key = file.read_text()
    rotate("retire")
    assert reported_steps() == 6
    wait_for(reencrypted, 2)
    target.watch("/")
    for key in tenant, imported:
        write_and_read(key.s3, bucket)
    with fails("InvalidToken"):
        write_and_read(session, bucket)
    wait_for(lambda: bool(target.accepted), True)
    assert webhook_secret() == signing and target.has_signed(*target.accepted[0])

    server.kill()
    new_key = file.read_text()
    command, environment = server._commands.get("server") or server._commands["filer-0"]
    for outdated, error in (old_key, "lacks a key"), (unretired_key, "has retired"):
        file.write_text(outdated)
        hay(server.directory, " ".join(command), error, **environment or {})
    file.write_text(new_key)
    server.restart()


def test_store_with_an_outdated_key_leaves_the_prefix_to_the_running_one(tmp_path):
    (tmp_path / "offsite").mkdir()
    url, directory = f"file://{tmp_path}/offsite", tmp_path / "server"

    def points():
        return sorted(tmp_path.glob("offsite/*/points/??????????"))

    with Server(directory, filer_flags=["--offsite-url", url, "--offsite-every", "100ms"]) as server:
        wait_for(lambda: bool(points()), True)
        server.kill()
        hay(directory, f"offsite restore --from {url} --cluster-key data/cluster.key --dir old --take-over")
        readable = len(points())
        for step in STEPS:
            hay(directory, f"cluster rotate-key {step} data/cluster.key")
        server.restart()
        wait_for(lambda: len(points()) > readable, True)
        # This stands for a store that keeps writing, however slow the machine is.
        server.kill()
        os.utime(points()[-1], (4e9, 4e9))
        flags = ["--dir", "old", "--http", free_address(), "--offsite-url", url]
        server.group.start("old", [hay_binary(), "server", *flags])
        wait_for(lambda: "takes over at 2096" in server.logs(), True)


def test_steps_are_repeatable_but_cannot_be_skipped(tmp_path):
    file = tmp_path / "key"
    hay(tmp_path, "cluster new-key key")
    (tmp_path / "link").symlink_to(file)
    file.chmod(0o400)
    for step, skipping in zip(STEPS, ["activate", "retire", "add"], strict=True):
        hay(tmp_path, f"cluster rotate-key {skipping} link", f"its next step is `{step}`")
        before = file.read_text()
        hay(tmp_path, f"cluster rotate-key {step} link")
        after = file.read_text()
        hay(tmp_path, f"cluster rotate-key {step} link")
        assert before != after == file.read_text()
        assert all(seed in after for seed in re.findall("[0-9a-f]{64}", before))
    assert file.stat().st_mode & 0o777 == 0o400


def test_the_fixture_of_a_rotated_key_continues_its_rotation(tmp_path):
    shutil.copy(Path(__file__).parents[1] / "fixtures/cluster-key-2", tmp_path / "cluster.key")
    (tmp_path / "cluster.key").chmod(0o600)
    assert hay(tmp_path, "cluster first-token cluster.key").endswith("f0487f05fd34d667")
    hay(tmp_path, "cluster rotate-key activate cluster.key")
    assert hay(tmp_path, "cluster first-token cluster.key").endswith("b15b1f9156952ae7")
