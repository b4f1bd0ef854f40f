"""Follows docs/operations/upgrades.md from the previous release. Only `make test-upgrade` runs this file.

1. While clients use the old cluster, one process of each role starts with the new release. It must wait and
   change nothing, and then run with the old release again. No request may fail.
2. The cluster is stopped and started with the new release. Processes left on the old one must serve nothing.
3. Every acknowledged file is read back, and `hay fsck --cluster` must pass.

The logs stay in target/upgrade and target/faults/server/upgrade.
"""

import itertools
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
import requests
from bench.errors import BenchError
from bench.processes import free_address
from bench.servers import minio_s3, start_postgres

from drop_in import DropIn
from harness import Tenant, fails, native
from machines import growth
from machines.cluster import temporary_cluster
from machines.workloads import Stock
from mounts import environment as client_variables
from observed import eventually
from servers import ROOT, Server, hay_binary
from sites import Sites
from test_access import audited, grant, put_policy, statement
from test_mirror_fence import claim, fence_of, put
from test_sessions import allow, readable, session
from test_upgrade_wait import contents, require_waiting, sql, stop_waiting, wait_for_reason
from upgrade_load import SEVERAL_CHUNKS_BYTES, SIZES, Balancer, Files, Load

OLD_BINARY = Path(os.environ.get("HAY_OLD_BINARY") or ROOT / ".cache/old-hay").resolve()
OLD_NUMBER, NEW_NUMBER = "no protocol number", "protocol number 1"


def newest_version_activated():
    source = (ROOT / "filer/namespace/src/schema/state_version.rs").read_text()
    version = re.search(r"const STATE_VERSION: u8 = (\d+)", source)[1]
    return f"state-machine version activated version={version} "


class OldCluster(Server):
    """Three masters, three volume servers with three tiers, three filers and two gateways."""

    def __init__(self, directory, engine):
        self.engine, self.client = engine, OLD_BINARY
        self.addresses, self._operations = {}, {}
        # `postgres` selects a cluster, which `_start_cluster` starts on any engine.
        super().__init__(directory, postgres=True, master_key=False)

    def hay(self, command):
        environment = {"HAY_SERVER": ",".join(self.native_urls), "HAY_TOKEN": self.admin_token}
        words = [self.client, "--json", *command.split()]
        result = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"hay {command}: {result.stdout}{result.stderr}"
        return json.loads(result.stdout)

    def child(self, name):
        (process,) = (process for process in self.group.processes if process.name == name)
        return process.child

    def stop(self, *names, status=0):
        for name in names:
            self.child(name).terminate()
        for name in names:
            assert self.child(name).wait(60) == status, f"{name} did not stop as expected"
        self.group.kill(names)

    def start(self, binary, name, replacing=("", "")):
        """Starts a process with its usual arguments, of which `replacing` changes one."""
        arguments, environment = self._commands[name]
        arguments = [replacing[1] if word == replacing[0] else word for word in arguments]
        self.group.start(name, [binary, *arguments], environment=environment)

    def operations_url(self, name):
        return f"http://{self._operations[name]}"

    def wait_until_ready(self, name):
        url = f"{self.operations_url(name)}/readyz?for=reads"
        self.group.wait_for(lambda: requests.get(url, timeout=10).raise_for_status())

    def schema(self):
        """The part of the database that the first upgraded filer changes."""
        query = {
            "postgres": "SELECT * FROM cluster, haystore_versions ORDER BY version",
            "distributed": "SELECT * FROM haystore_rows WHERE encode(key, 'hex') ~ '^0072..0[01]' ORDER BY key",
        }.get(self.engine)
        return query and sql(self.database_url, query)

    def move(self, volume, tier):
        self.hay(f"volume move {volume} --to {tier} --wait")
        assert volume in self.volumes(tier)

    def demote_all(self, tier, sources=("hot",)):
        """Empties the source tiers, and returns the volumes that had contents."""
        moved = []
        for volume in [volume for source in sources for volume in self.volumes(source)]:
            try:
                self.move(volume, tier)
                moved.append(volume)
            except AssertionError as error:
                if "sealed and empty" not in str(error):
                    raise
        assert moved, f"no volume reached the {tier} tier"
        return moved

    def volumes(self, tier):
        volumes = self.hay("volume list")["volumes"]
        return [
            volume["id"] for volume in volumes if volume["tier"] == tier and volume["state"] != "creating"
        ]

    def require_newest_version(self):
        if newest_version_activated() not in self.logs():
            raise BenchError(f"no filer has logged: {newest_version_activated()}")

    def close(self):
        logs = ROOT / "target/upgrade" / self.engine
        logs.mkdir(parents=True, exist_ok=True)
        for log in self.directory.glob("*.log"):
            shutil.copy(log, logs)
        super().close()

    def _start_cluster(self, gateways, _filer_flags):
        self.group.run("new-key", [OLD_BINARY, "cluster", "new-key", "cluster.key"])
        self.group.run("new-key", [OLD_BINARY, "encryption", "new-master-key", "master.key"])
        minio = minio_s3(self.group, ROOT / ".cache/minio/bin/minio")
        environment = dict(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], minio.s3_key, strict=True))
        environment["AWS_EC2_METADATA_DISABLED"] = "true"
        # A cache would hide a tier that cannot be read. Unlike flags, unknown variables are ignored.
        environment |= {"HAY_READ_CACHE_MB": "0", "HAY_PROMOTE_READS": "0"}
        if self.engine != "rocksdb":
            environment["HAY_POSTGRES_URL"] = self.database_url = start_postgres(self.group)
        for role, n in itertools.product(["master", "volume-server", "filer"], range(3)):
            self.addresses[f"{role}-{n}"] = free_address()
        masters, filers = (
            ",".join(self.addresses[f"{role}-{n}"] for n in range(3)) for role in ["master", "filer"]
        )

        def start(role, n, flags):
            name = f"{role}-{n}"
            self._operations[name] = free_address()
            flags += (
                f" --cluster-key cluster.key --internal-tls required --operations {self._operations[name]}"
            )
            if name in self.addresses:
                flags += f" --dir {name} --listen {self.addresses[name]}"
            self._commands[name] = ([role, *flags.split()], environment)
            self.group.start(name, [OLD_BINARY, role, *flags.split()], environment=environment)

        self.cold_endpoint = f"http://{minio.address}"
        cold = f"--cold-url s3://bench/cold --cold-endpoint {self.cold_endpoint}"
        # Neither the load's reads nor a fairly full disk may move a volume.
        only_requested_moves = "--promote-above 4000000000 --pressure-percent 99"
        peers = f"--peers {filers}" if self.engine == "rocksdb" else ""
        for n in range(3):
            start("master", n, f"--peers {masters} --replicas 2 {only_requested_moves}")
            start("volume-server", n, f"--masters {masters} --rack {n} --warm-dir warm-{n} {cold}")
            start("filer", n, f"--masters {masters} --path-index-mode {self.engine} {peers}")
        for n, flags in enumerate(gateways):
            start(
                "gateway",
                n,
                f"{' '.join(flags)} --masters {masters} --filers {filers} --master-key-file master.key",
            )


@pytest.fixture(params=["rocksdb", "postgres", "distributed"])
def cluster(request):
    with tempfile.TemporaryDirectory(prefix="hay-upgrade-") as parent:
        # PostgreSQL runs as another user.
        os.chmod(parent, 0o755)
        with OldCluster(Path(parent, "cluster"), request.param) as cluster:
            cluster.hay("wait --healthy")
            yield cluster


def report(text):
    print(time.strftime("%X"), text, flush=True)


def try_new_release(cluster, name, load):
    """Runs one process with the new release beside the old cluster, and goes back."""
    report(f"trying {name}")
    cluster.stop(name)
    directories = [cluster.directory / name, cluster.directory / name.replace("volume-server", "warm")]
    before = contents(*directories), cluster.schema()
    with socket.create_server(("127.0.0.1", 0)) as bucket:
        endpoint = f"http://127.0.0.1:{bucket.getsockname()[1]}"
        cluster.start(hay_binary(), name, replacing=(cluster.cold_endpoint, endpoint))
        require_waiting(cluster.operations_url(name), OLD_NUMBER)
        load.complete_round()
        cluster.stop(name, status=1)
        bucket.setblocking(False)
        with pytest.raises(BlockingIOError):
            bucket.accept()
    assert (contents(*directories), cluster.schema()) == before

    # An empty directory does not let it past the old cluster either.
    cluster.start(hay_binary(), name, replacing=(name, "empty"))
    require_waiting(cluster.operations_url(name), OLD_NUMBER)
    cluster.stop(name, status=1)
    assert not (cluster.directory / "empty").exists() and cluster.schema() == before[1]
    cluster.start(OLD_BINARY, name)
    cluster.wait_until_ready(name)
    cluster.hay("wait --healthy")


def try_new_clients(cluster, balancer):
    with balancer.without(1):
        cluster.stop("gateway-1")
        cluster.start(hay_binary(), "gateway-1")
        wait_for_reason(cluster.native_urls[1], OLD_NUMBER, NEW_NUMBER)
        require_refusal(cluster, f"and this gateway has {NEW_NUMBER}")
        cluster.stop("gateway-1")
        cluster.start(OLD_BINARY, "gateway-1")
        cluster.wait_until_ready("gateway-1")
    environment = {"HAY_SERVER": cluster.native_url, "HAY_TOKEN": cluster.admin_token}
    done = subprocess.run(
        [hay_binary(), "ls", "/"], env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 5 and "needs servers of 0.5.0" in done.stderr, done.stderr


def require_refusal(cluster, message):
    """The second gateway has another protocol number than the masters and filers."""
    eventually(lambda: f"{message}; stop all servers" in (cluster.directory / "gateway-1.log").read_text())
    url, headers = cluster.native_urls[1], {"Authorization": f"Bearer {cluster.admin_token}"}
    assert (
        requests.put(f"{url}/api/nfs/files/refused", data=b"x", headers=headers, timeout=60).status_code
        == 503
    )


def write_until_failure(files):
    with suppress(AssertionError, OSError):
        while True:
            files.write("native", random.choice(SIZES))


def restart_together(cluster, interrupted):
    """The joint restart under load, in which the operator forgets one process of each role at first."""
    forgotten = ["master-2", "volume-server-2", "filer-2", "gateway-1"]
    others = [name for name in cluster._commands if name not in forgotten]
    with ThreadPoolExecutor() as pool:
        pool.submit(write_until_failure, interrupted)
        eventually(lambda: interrupted.digests)
        cluster.stop(*others)
    schema = cluster.schema()
    for name in others:
        cluster.start(hay_binary(), name)
    cluster.client = hay_binary()
    if schema:
        require_waiting(cluster.operations_url("filer-0"), cluster.addresses["filer-2"], "uses the database")
        assert cluster.schema() == schema
        # To the others, a filer that is cut off looks stopped.
        cluster.child("filer-2").send_signal(signal.SIGSTOP)
    for name in others:
        cluster.wait_until_ready(name)
    if schema:
        cluster.child("filer-2").send_signal(signal.SIGCONT)
        wait_for_reason(cluster.operations_url("filer-2"), "inactive")
    require_refusal(cluster, f"and this server has {NEW_NUMBER}")
    cluster.group.wait_for(cluster.require_newest_version)
    cluster.stop(*forgotten)
    if schema:
        cluster.start(OLD_BINARY, "filer-2")
        assert cluster.child("filer-2").wait(60) == 1
        cluster.group.kill(["filer-2"])
    for name in forgotten:
        cluster.start(hay_binary(), name)
    for name in forgotten:
        cluster.wait_until_ready(name)
    cluster.hay("wait --healthy")


@pytest.mark.timeout(1200)
def test_separate_roles(cluster):
    for binary in OLD_BINARY, hay_binary():
        report(f"{binary}: {subprocess.check_output([binary, '--version'], text=True).strip()}")
    tenant = Tenant(cluster)
    balancer = Balancer(cluster, tenant)
    buckets = tiered, large, plain, encrypted = [Files(balancer, tenant.new_bucket()) for _ in range(4)]
    interrupted = Files(balancer, tenant.new_bucket())
    cluster.hay(f"encryption set /tenant:{tenant.name}/{encrypted.bucket} tenant")
    complete_upload = large.begin_upload()
    demoted = []
    for tier in "cold", "warm":
        large.write("native", SEVERAL_CHUNKS_BYTES)
        encrypted.change()
        for size in SIZES:
            tiered.write(random.choice(["native", "s3"]), size)
        # If the warm directories have registered first, the first writes go there.
        sources = ("hot", "warm") if tier == "cold" else ("hot",)
        demoted.append(cluster.demote_all(tier, sources)[0])
    cold, warm = demoted
    presigned = tenant.s3.generate_presigned_url(
        "get_object", {"Bucket": tiered.bucket, "Key": min(tiered.digests)}
    )
    paths = [f"{tiered.bucket}/{key}" for key in tiered.digests]
    only_first = allow("s3:GetObject", paths[0])

    with Load([tiered.verify, plain.change, encrypted.change]) as load:
        load.complete_round()
        for name in "master-0", "volume-server-0", "filer-0":
            try_new_release(cluster, name, load)
        try_new_clients(cluster, balancer)
        load.complete_round()

    report("restarting all")
    restart_together(cluster, interrupted)
    for name in interrupted.digests:
        interrupted.read("s3", name)
    for files in buckets:
        files.verify()
    assert cold in cluster.volumes("cold") and warm in cluster.volumes("warm")
    with Load([tiered.verify, plain.change, encrypted.change]) as load:
        cluster.move(cold, "hot")
        cluster.move(warm, "cold")
        load.complete_round()

    complete_upload()
    assert readable(session(tenant, only_first), *paths) == paths[:1]
    assert requests.get(presigned, timeout=60).content == tenant.get(tiered.bucket, min(tiered.digests))
    assert cluster.hay(f"history /tenant:{tenant.name}/{paths[0]}")["changes"][-1]["change"] == "created"
    cluster.hay(f"audit enable /tenant:{tenant.name}/{tiered.bucket}")
    for files in buckets:
        files.verify()
    assert (paths[0], "") in audited(tenant, "read")
    native(cluster, cluster.admin_token, "GET", "files/refused", expect=404)
    cluster.hay("fsck --cluster")
    cluster.hay("audit verify")
    cluster.group.require_running()
    assert "panicked" not in cluster.logs()


@pytest.mark.timeout(600)
def test_peers():
    """The cluster has grown from a single server, so its first member's directory began with one voter."""
    with temporary_cluster("upgrade") as cluster:
        voters = first, second, third = list(cluster.machines)
        cluster.client = OLD_BINARY
        for machine in voters:
            machine.binary = OLD_BINARY
        growth.start_single_server(cluster, first)
        stock = Stock(cluster, [*SIZES, SEVERAL_CHUNKS_BYTES])
        stock.write()
        growth.grow(cluster)
        storage = cluster.add_machine()
        storage.binary = OLD_BINARY
        shutil.copy(first.key_file, storage.key_file)
        cluster.start(storage, voters)
        cluster.wait_until_healthy()

        for machine in first, storage:
            cluster.stop(machine)
            before = contents(machine.directory)
            machine.binary = hay_binary()
            cluster.start(machine)
            require_waiting(machine.operations_url, OLD_NUMBER)
            stock.write(second)
            stop_waiting(cluster, machine)
            assert contents(machine.directory) == before
            machine.binary = OLD_BINARY
            cluster.start(machine)
            cluster.wait_until_healthy()
            stock.verify(machine)

        # The forgotten third machine blocks nobody, and serves nothing.
        cluster.client = hay_binary()
        for machines in [storage, first, second], [third]:
            for machine in machines:
                cluster.stop(machine)
                machine.binary = hay_binary()
            for machine in machines:
                cluster.start(machine)
            for machine in machines:
                cluster.wait_until_ready(machine)
            if third not in machines:
                url, headers = (
                    f"{third.native_url}/api/nfs/tenants",
                    {"Authorization": f"Bearer {cluster.admin_token}"},
                )
                assert requests.get(url, headers=headers, timeout=60).status_code == 503
            stock.verify(first)
        cluster.wait_until_healthy()
        stock.write()
        stock.verify(storage)
        cluster.succeed("fsck --cluster")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("event", ["one_lost", "two_lost", "all_moved"])
def test_peers_upgrade_after(event):
    """Members that the old release's log names never answer."""
    with temporary_cluster("upgrade") as cluster:
        first, second, _ = machines = list(cluster.machines)
        cluster.client = OLD_BINARY
        for machine in machines:
            machine.binary = OLD_BINARY
        cluster.bootstrap("--replicas 3")
        stock = Stock(cluster)
        stock.write()
        # The survivor of a forced recovery needs the whole log.
        for machine in machines[::-1]:
            cluster.stop(machine)
        cluster.client = hay_binary()

        if event == "all_moved":
            survivors = machines = [cluster.add_machine() for _ in machines]
            for old, new in zip(cluster.machines, survivors, strict=False):
                old.directory.replace(new.directory)
        elif event == "two_lost":
            survivors = [first]
            for role in "master", "filer":
                recover = ["cluster", "force-recover", "--dir", first.directory, "--role", role, "--yes"]
                cluster.group.run("force-recover", [hay_binary(), *recover])
        else:
            survivors = [first, second]
        for machine in survivors:
            machine.binary = hay_binary()
            cluster.start(machine, machines)
        eventually(lambda: any(newest_version_activated() in machine.log() for machine in survivors))
        cluster.wait_until_ready(survivors[0], "?for=traffic")
        stock.verify(survivors[0])


def test_a_drop_in_store_keeps_the_default_password(tmp_path):
    with DropIn(tmp_path / "server", binary=OLD_BINARY) as server:
        server.root.s3.create_bucket(Bucket="kept")
        (server.directory / "minio").unlink()
        (server.directory / "minio").symlink_to(hay_binary())
        server.restart_with()
        assert server.root.token == "minioadmin"
        server.root.s3.head_bucket(Bucket="kept")


class OldServer(Server):
    """Runs the previous release until `binary` is replaced."""

    binary = OLD_BINARY

    def _start(self, name, arguments, environment=None):
        self._commands[name] = (arguments, environment)
        self.group.start(name, [self.binary, *arguments], environment=environment)


@pytest.mark.parametrize("engine", ["rocksdb", "postgres", "distributed"])
def test_failover_statements_become_fences(engine):
    options = {"postgres": engine != "rocksdb", "distributed": engine == "distributed"}
    with tempfile.TemporaryDirectory(prefix="hay-upgrade-") as parent:
        os.chmod(parent, 0o755)
        with OldServer(Path(parent) / "server", **options) as server:
            tenant = Tenant(server)
            mirror = tenant.new_user()
            stages = {"plain": "protect", "mixed/copy": "protect", "mixed/promoted": "promote"}
            for directory in stages:
                assert put(tenant, f"{directory}/a")
                grant(tenant, f"/{directory}", mirror, "editor")
            own = statement("Deny", "*", "s3:GetObject", "mixed/secret")
            put_policy(tenant.s3, "mixed", own)
            for directory, stage in stages.items():
                words = ["failover", stage, f"hay:/{directory}", "--mirror-user", mirror.user]
                words += ["--yes"] if stage == "promote" else []
                subprocess.run([OLD_BINARY, *words], env=client_variables(tenant), check=True)

            server.kill()
            server.binary = hay_binary()
            server.restart()
            tenant.file("PUT", "plain/a", data=b"x", expect=403)
            eventually(lambda: fence_of(tenant, "/plain"))

            roles = [fence_of(tenant, f"/{directory}")["settings"]["role"] for directory in stages]
            assert roles == ["protected", "protected", "promoted"]
            for directory in "plain", "mixed/copy":
                assert not put(tenant, f"{directory}/a")
                assert put(mirror, f"{directory}/a", claim(mirror, f"/{directory}"))
            assert put(tenant, "mixed/promoted/a") and put(tenant, "mixed/secret")
            policy = json.loads(tenant.s3.get_bucket_policy(Bucket="mixed")["Policy"])
            assert policy == {"Version": "2012-10-17", "Statement": [own]}
            with fails("AccessDenied"):
                tenant.get("mixed", "secret")
            with fails("NoSuchBucketPolicy"):
                tenant.s3.get_bucket_policy(Bucket="plain")


def test_a_mirror_continues_with_its_converted_fence_and_its_old_state(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory(prefix="hay-upgrade-") as parent:
        os.chmod(parent, 0o755)
        with OldServer(Path(parent) / "server") as server, Sites(server, server, tmp_path) as sites:
            user = sites.target.new_user()
            sites.save_profile("mirror", user)
            sites.target.file("PUT", "copy/")
            grant(sites.target, "/copy", user, "editor")
            assert put(sites.source, "data/old")
            with monkeypatch.context() as patch:
                patch.setattr("sites.hay_binary", lambda: OLD_BINARY)
                sites.hay("failover", "protect", "target:/copy", "--mirror-user", user.user)
                mirror = sites.mirror(
                    "--delete", "--exclude", "*.tmp", sides=("source:/data", "mirror:/copy")
                )
            with mirror.stopped():
                server.kill()
                server.binary = hay_binary()
                server.restart()
                eventually(lambda: fence_of(sites.target, "/copy"))
            assert put(sites.source, "data/new") and not put(sites.target, "copy/own")
            mirror.settle()
            assert set(sites.copied()) == {"old", "new"}
