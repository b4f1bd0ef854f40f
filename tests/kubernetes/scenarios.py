"""The scenarios, in the order in which they run on one release. Each starts and ends with a healthy cluster."""

import hashlib
import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import csi_driver
import external
import provisioning
from capture import capture
from load import MARKER, SIZE_WEIGHTS, Client, File, Ledger, Load, verify
from release import TIMEOUT_SECONDS, Release, is_ready, wait_for

# After a node dies, requests to a live gateway must succeed again within this time.
RECOVERY_SECONDS_MAX = 10
# A rollout of three members replaces the leader at most three times, and a vote may be split.
ELECTIONS_PER_ROLLOUT_MAX = 6


@dataclass
class Context:
    release: Release
    ledger: Ledger

    def load(self, ip: str = "", writes: bool = True) -> Load:
        return Load(self.release.endpoint(ip), self.ledger, writes)


def report(text: str) -> None:
    print(f"    {text}", flush=True)


def assert_no_failures(load: Load, started_after: float = 0) -> None:
    failures = load.failures(started_after)
    assert load.requests, "the load sent no request"
    assert not failures, "\n".join([f"{len(failures)} requests failed:", *map(str, failures[:20])])


def count_secrets_in_traffic(context: Context) -> tuple[int, int]:
    """Writes and reads a file of each size, and returns how often content and token appear on the gRPC ports."""
    endpoint = context.release.endpoint()
    client = Client(endpoint, keep_alive=False)
    with capture(context.release.cluster) as packets:
        for size in SIZE_WEIGHTS:
            file = File(f"captured-{time.time_ns()}", size)
            assert client.write(file, context.ledger) == client.read(file, context.ledger) == ""
        # tcpdump receives packets in batches, at least once a second.
        time.sleep(2)
    # A machine may keep one replica and serve the read itself, but the other replica crosses the network.
    assert len(packets) > sum(SIZE_WEIGHTS), f"the capture has only {len(packets)} bytes"
    token = endpoint.token.encode()
    # Gateways pass on the token's hash.
    contents, tokens = packets.count(MARKER), packets.count(token) + packets.count(hashlib.sha256(token).digest())
    report(f"{len(packets) >> 20} MiB captured: stored content {contents} times, the token or its hash {tokens} times")
    return contents, tokens


def install(context: Context) -> None:
    """Installs without internal TLS, which shows that a capture does find what `upgrade` must hide."""
    release = context.release
    release.create_namespace()
    release.install("internalTls.mode=off")
    assert all(count_secrets_in_traffic(context))
    zones = {server["node"]: server["zone"] for server in release.get("cluster/status")["nodes"]}
    assert sorted(zones.values()) == ["zone-a", "zone-b", "zone-c"], zones
    volumes = release.get("volumes")["volumes"]
    assert {len({zones[member["node"]] for member in volume["members"]}) for volume in volumes} == {2}, volumes


def upgrade(context: Context) -> None:
    """Two upgrades, each of which restarts every pod, move the cluster to TLS."""
    release = context.release
    key = release.cluster_key()
    for mode in ("auto", "required"):
        before, old_pods = release.get("cluster/status"), {pod["metadata"]["uid"] for pod in release.pods()}
        with context.load() as load:
            release.upgrade(f"internalTls.mode={mode}")
            release.wait_until_healthy()
        after = release.get("cluster/status")
        terms = {role: after[role]["raft_term"] - before[role]["raft_term"] for role in ("master", "filer")}
        report(f"to {mode}: {load}; Raft terms rose by {terms}")
        assert_no_failures(load)
        assert max(terms.values()) <= ELECTIONS_PER_ROLLOUT_MAX
        assert not old_pods & {pod["metadata"]["uid"] for pod in release.pods()}
    assert release.cluster_key() == key, "the cluster key changed"
    assert count_secrets_in_traffic(context) == (0, 0)


def rotate_key(context: Context) -> None:
    """Follows docs/operations/keys.md. The first administrator's token ends with the old key."""
    release = context.release
    old_client = Client(release.endpoint(), keep_alive=False)
    for step in ("add", "activate", "retire"):
        script = f'umask 077; cd /data; echo "$0" | base64 -d >k; hay cluster rotate-key {step} k >&2; cat k; rm k'
        key = release.kubectl("exec", release.admin_pod, "--", "sh", "-ec", script, release.cluster_key())
        release.create_secret(f"cluster-key-{step}", {"cluster.key": key})
        release.kubectl("patch", "secret", f"cluster-key-{step}", '--patch={"immutable": true}')
        with context.load() as load:
            release.upgrade(f"clusterKey.existingSecret=cluster-key-{step}")
            release.wait_until_healthy()
        for pod in release.pods():
            log = release.kubectl("logs", pod["metadata"]["name"])
            assert re.search(f"cluster key loaded.*{step}", log), f"{pod['metadata']['name']} missed {step}"
        report(f"{step}: {load}")
        assert_no_failures(load)
        assert old_client.request("GET", "cluster/status")[0] == (401 if step == "retire" else 200)
    release.kubectl("delete", "secret", "cluster-key", "cluster-key-add", "cluster-key-activate")


def drain(context: Context) -> None:
    release = context.release
    node = release.leader_node("filer")
    with context.load() as load:
        release.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={TIMEOUT_SECONDS}s")
        assert node not in {pod["spec"].get("nodeName") for pod in release.pods()}
        time.sleep(15)
        release.kubectl("uncordon", node)
        release.wait_until_healthy()
    report(str(load))
    assert_no_failures(load)


def node_off(context: Context) -> None:
    for role in ("filer", "master"):
        switch_off(context, context.release.leader_node(role), f"the {role} leader")


def switch_off(context: Context, node: str, reason: str) -> None:
    release = context.release
    live_gateway = next(pod for pod in release.pods("gateway") if pod["spec"]["nodeName"] != node)
    on_node = [f"--field-selector=spec.nodeName={node},status.phase=Running", "--all-namespaces", "--output=name"]
    report(f"{node} has {reason}, and runs {release.kubectl('get', 'pods', *on_node).replace('pod/', '').split()}")
    with context.load(live_gateway["status"]["podIP"]) as direct, context.load() as through_service:
        time.sleep(3)
        died = time.monotonic()
        release.cluster.switch_off(node)
        wait_for("Kubernetes to notice", lambda: not any(is_ready(pod) for pod in pods_on(release, node)))
        noticed = time.monotonic() - died
        time.sleep(5)
        release.cluster.switch_on(node)
        release.wait_until_healthy()
    report(f"a live gateway: {direct}")
    report(f"the Service: {through_service}; Kubernetes noticed after {noticed:.0f} s")
    assert_no_failures(direct, started_after=died + RECOVERY_SECONDS_MAX)
    assert direct.longest_stall_seconds() < RECOVERY_SECONDS_MAX


def pods_on(release: Release, node: str) -> list[dict]:
    return [pod for pod in release.pods() if pod["spec"].get("nodeName") == node]


def delete_all_pods(context: Context) -> None:
    with context.load() as load:
        time.sleep(3)
        context.release.kubectl("delete", "pods", "--selector=app=haystore", "--grace-period=1")
        context.release.wait_until_healthy()
        healthy = time.monotonic()
        time.sleep(5)
    report(str(load))
    assert_no_failures(load, started_after=healthy)


def scale_out(context: Context) -> None:
    release = context.release
    with context.load() as load:
        node = release.cluster.add_node()
        release.upgrade("volumeServer.replicas=4", "gateway.replicas=3")
        release.wait_until_healthy()
        (server,) = (server for server in release.get("cluster/status")["nodes"] if server["rack"] == node)
        assert server["alive"] and server["zone"] == "zone-a", server
        release.hay("volume", "create", "--count=8")
        members = [member["node"] for volume in release.get("volumes")["volumes"] for member in volume["members"]]
        assert server["node"] in members, "the new server got no volume"
        time.sleep(5)
    report(str(load))
    assert_no_failures(load)


def replace_node(context: Context) -> None:
    """Loses a node with its disks, and follows the guide."""
    release = context.release
    node = release.leader_node("master")
    lost = {pod["metadata"]["name"]: pod["metadata"]["labels"]["role"] for pod in pods_on(release, node)}
    before = release.get("cluster/status")
    with context.load() as load:
        release.cluster.switch_off(node)
        release.cluster.add_node()
        # Deleting a node that still looks ready would leave its DNS pod in the Service for up to a minute.
        wait_for("Kubernetes to notice", lambda: not any(is_ready(pod) for pod in pods_on(release, node)))
        release.kubectl("delete", "node", node)
        release.upgrade()
        for pod, role in lost.items():
            if role != "gateway":
                release.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
            release.kubectl("delete", "pod", pod, "--force", "--ignore-not-found")
        release.admin_pod = next(f"filer-{n}" for n in range(3) if f"filer-{n}" not in lost)
        for pod, role in lost.items():
            if role in ("master", "filer"):
                swap_member(release, pod, role, before)
        release.wait_until_healthy()
        wait_for("the repairs to finish", lambda: release.get("cluster/status")["volumes"]["lacking_copies"] == 0)
    release.admin_pod = "filer-0"
    report(f"lost {sorted(lost)}: {load}")


def swap_member(release: Release, pod: str, role: str, before: dict) -> None:
    def ids(status: dict) -> set[str]:
        return {member["id"] for member in status[f"{role}s"] or [] if member["address"].startswith(f"{pod}.")}

    wait_for(f"{pod} to join", lambda: ids(release.get("cluster/status")) - ids(before))
    (old,), (new,) = ids(before), ids(release.get("cluster/status")) - ids(before)
    wait_for(f"{pod} to catch up", lambda: release.hay("cluster", f"add-{role}", new))
    release.hay("cluster", f"remove-{role}", old, "--yes")


def restore(context: Context) -> None:
    """Destroys all filers' disks. The load only reads, because a backup cannot hold later writes."""
    release = context.release
    with context.load(writes=False) as load:
        release.take_backup()
        release.upgrade("filer.restore.enabled=true")
        release.kubectl("scale", "statefulset/filer", "--replicas=0")
        release.kubectl("delete", "pvc,pod", "--selector=app=haystore,role=filer", "--ignore-not-found")
        release.kubectl("scale", "statefulset/filer", "--replicas=3")
        for address in ("filer-1.filer:7003", "filer-2.filer:7003"):
            wait_for(f"{address} to catch up", lambda address=address: release.hay("cluster", "add-filer", address))
        release.wait_for_rollout()
        release.upgrade("filer.restore.enabled=false")
        release.wait_until_healthy()
    report(str(load))
    with context.load() as load:
        time.sleep(5)
    assert_no_failures(load)
    assert [member["voter"] for member in release.get("cluster/status")["filers"]] == [True] * 3


def reinstall(context: Context) -> None:
    """The key and the data survive `helm uninstall`."""
    release = context.release
    key, values = release.cluster_key(), json.loads(release.helm("get", "values", "haystore", "-a", "--output=json"))
    release.helm("uninstall", "haystore")
    wait_for("the pods to end", lambda: not release.pods())
    release.install(
        f"volumeServer.replicas={values['volumeServer']['replicas']}",
        f"clusterKey.existingSecret={values['clusterKey']['existingSecret']}",
    )
    assert release.cluster_key() == key, "the cluster key changed"


@contextmanager
def other_release(context: Context, namespace: str, preset: str, https: bool = False) -> Iterator[Context]:
    release = Release(context.release.cluster, namespace, preset, context.release.image_tag, https)
    other = Context(release, Ledger())
    release.create_namespace()
    try:
        yield other
        verify(release.endpoint(), other.ledger)
    finally:
        release.save_logs()
    release.helm("uninstall", "haystore")


def single_pod(context: Context) -> None:
    with other_release(context, "single", "single") as single:
        single.release.install("ipv6=true", files=[provisioning.prepare(single.release)])
        provisioning.verify(single.release)
        with single.load() as load:
            single.release.take_backup()
        assert_no_failures(load)
        single.release.kubectl("delete", "pod", "server-0")
        single.release.wait_until_healthy()


def machines(context: Context) -> None:
    """Three pods that each run all roles serve every request during a drain and a rolling restart."""
    with other_release(context, "machines", "cluster", https=True) as other:
        release = other.release
        release.install("server.zones.readNodeLabels=true")
        servers = release.get("cluster/status")["nodes"]
        assert {server["host"] for server in servers} == {pod["spec"]["nodeName"] for pod in release.pods()}, servers
        assert sorted(server["zone"] for server in servers) == ["zone-a", "zone-b", "zone-c"], servers
        assert count_secrets_in_traffic(other) == (0, 0)
        drain(other)
        # The drain also evicted pods of the main release, if that is installed.
        context.release.wait_for_rollout()

        old_pods = {pod["metadata"]["uid"] for pod in release.pods()}
        with other.load() as load:
            release.kubectl("rollout", "restart", "statefulset/server")
            release.wait_until_healthy()
            release.take_backup()
        report(f"rolling restart: {load}")
        assert_no_failures(load)
        assert not old_pods & {pod["metadata"]["uid"] for pod in release.pods()}
        assert_survives_any_node(release)


def grow(context: Context) -> None:
    """Follows the guide from the single pod to three machines, which keep its files and keys."""
    with other_release(context, "grow", "single") as other:
        release = other.release
        release.install(files=[provisioning.prepare(release)])
        provisioning.wait_for_job(release)
        with other.load():
            wait_for("some writes", lambda: len(other.ledger.files) > 50)
        release.upgrade("mode=machines", "server.replicas=3", "allowMembershipChange=true")
        release.kubectl("delete", "pod", "server-0")
        for condition in ("create", "condition=Ready"):
            release.kubectl("wait", f"--for={condition}", "pod/server-0", f"--timeout={TIMEOUT_SECONDS}s")
        release.hay("cluster", "grow")
        release.upgrade("allowMembershipChange=false")
        release.wait_until_healthy()
        assert_survives_any_node(release)
        provisioning.verify(release)


def assert_survives_any_node(release: Release) -> None:
    status = release.get("cluster/status")
    for group in ("masters", "filers"):
        assert [member["voter"] for member in status[group]] == [True] * 3, status[group]
    hosts = {server["node"]: server["host"] for server in status["nodes"]}
    volumes = release.get("volumes")["volumes"]
    assert {len({hosts[member["node"]] for member in volume["members"]}) for volume in volumes} == {2}, volumes


def external_services(context: Context) -> None:
    """A release with PostgreSQL, a warm and a cold tier, and an operator's CA."""
    logs = context.release.logs
    with (
        external.postgresql(logs) as url,
        external.minio(logs) as credentials,
        other_release(context, "external", "ha") as other,
    ):
        release = other.release
        release.create_secret("database", {"url": url})
        release.create_secret("bucket", credentials)
        release.create_certificate("ca", "ca", logs / "ca.crt")
        for role in ("master", "volume-server", "filer", "gateway"):
            release.create_certificate(f"own-{role}", f"{role}.haystore.internal", logs / f"{role}.crt", logs / "ca.crt")
        release.install(
            "postgresql.existingSecret=database",
            "filer.extraArgs={--insecure-no-tls}",
            "internalTls.secretPrefix=own",
            "tiers.warm.enabled=true",
            f"tiers.cold.url=s3://{external.BUCKET}/haystore",
            f"tiers.cold.endpoint={external.MINIO_ENDPOINT}",
            "tiers.cold.existingSecret=bucket",
        )

        def used() -> list[int]:
            # If the warm directories register first, the first write lease has only their volumes.
            volumes = release.get("volumes")["volumes"]
            return [volume["id"] for volume in volumes if volume["needles"] and volume["tier"] == "hot"]

        with other.load() as load:
            wait_for("some writes", lambda: len(other.ledger.files) > 50 and len(used()) >= 2)
            for volume, tier in zip(used()[:2], ("warm", "cold"), strict=True):
                release.hay("volume", "move", str(volume), f"--to={tier}", "--wait")
                assert release.get(f"volumes/{volume}")["tier"] == tier
            release.take_backup()
        report(str(load))
        assert_no_failures(load)


def csi(context: Context) -> None:
    csi_driver.run(Release(context.release.cluster, "volumes", "single", context.release.image_tag, https=False))


SCENARIOS = [
    install,
    upgrade,
    rotate_key,
    drain,
    node_off,
    delete_all_pods,
    # This needs the first three nodes, one in each zone, which the next two scenarios change.
    machines,
    scale_out,
    replace_node,
    restore,
    reinstall,
    single_pod,
    grow,
    external_services,
    csi,
]
