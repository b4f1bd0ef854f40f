"""The CSI driver's scenario: pods on two nodes share a claim while the driver is restarted and upgraded."""

import json
from typing import Any

from cluster import host, images
from release import TIMEOUT_SECONDS, Release, wait_for

TIMEOUT = f"--timeout={TIMEOUT_SECONDS}s"
SIDECARS = {"provisionerImage": "csi-provisioner", "registrarImage": "csi-node-driver-registrar"}
WRITERS = ["a", "b"]
# One file stays open throughout. Any failed call ends the pod.
WRITER = """
exec 3>/volume/$0.log
n=0
until [ -e /volume/stop ]; do
    n=$((n + 1))
    echo $n >&3
    echo $n | dd of=/volume/$0.next status=none
    mv /volume/$0.next /volume/$0.$n
    echo $n
    sleep 0.5
done
exec 3>&-
touch /volume/$0.done
exec sleep infinity
"""


def install(release: Release) -> None:
    for program in SIDECARS.values():
        archive = release.logs / f"{program}.tar"
        images.build(archive, f"localhost/{program}:test", host.CACHE / program / "bin" / program, [])
        release.cluster.load_image(archive)
        archive.unlink()
    release.create_namespace()
    release.install(
        "csi.enabled=true,csi.storageClasses[0].name=haystore,csi.storageClasses[0].secretName=acme",
        *(f"csi.{field}=localhost/{program}:test" for field, program in SIDECARS.items()),
        "oidc.issuer=https://kubernetes.default.svc.cluster.local,oidc.inCluster=true",
        "oidc.rules[0].role=pod,oidc.rules[0].tenant=acme,oidc.rules[0].groups={readers}",
        rf"oidc.rules[0].claims./kubernetes\.io/namespace={release.namespace}",
    )
    release.hay("tenant", "create", "acme")
    release.hay("group", "create", "acme", "readers")
    key = json.loads(release.hay("key", "create", "acme", "volumes", "--json"))
    release.create_secret("acme", {"token": key["token"]})


def create(release: Release, kind: str, name: str, spec: dict[str, Any]) -> None:
    file = release.logs / f"{kind}-{name}.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
    release.kubectl("create", f"--filename={file}")


def create_claim(release: Release, name: str, **fields: str) -> None:
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    create(release, "PersistentVolumeClaim", name, spec | fields)


def start_pod(release: Release, name: str, node_index: int, claim: str, script: str) -> None:
    # An earlier scenario replaces one of the nodes.
    node = release.kubectl("get", "nodes", "--output=jsonpath={.items[*].metadata.name}").split()[node_index]
    container = {
        "name": "main",
        "image": f"haystore:{release.image_tag}",
        "imagePullPolicy": "Never",
        "command": ["sh", "-ec", script, name],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
    }
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": node},
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsNonRoot": True, "runAsUser": 1234, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": claim}}],
    }
    create(release, "Pod", name, spec)
    release.kubectl("wait", f"pod/{name}", "--for=condition=Ready", TIMEOUT)


def shell(release: Release, pod: str, script: str) -> str:
    return release.kubectl("exec", pod, "--", "sh", "-ec", script)


def written(release: Release, pod: str) -> int:
    log = release.kubectl("logs", pod)
    assert all(map(str.isdigit, log.split())), f"{pod} failed: {log[-500:]}"
    return len(log.split())


def check_sharing(release: Release) -> None:
    """Each writer makes progress, and the other reads its newest file at the first attempt."""
    before = {pod: written(release, pod) for pod in WRITERS}
    wait_for("more writes", lambda: all(written(release, pod) > count for pod, count in before.items()))
    for writer, reader in zip(WRITERS, reversed(WRITERS), strict=True):
        count = written(release, writer)
        assert shell(release, reader, f"cat /volume/{writer}.{count}") == f"{count}\n"


def share_during_restarts(release: Release, driver: Release) -> None:
    create_claim(release, "shared", storageClassName="haystore")
    for index, pod in enumerate(WRITERS):
        start_pod(release, pod, index, "shared", WRITER)
    check_sharing(release)
    driver.kubectl("delete", "pods", "--selector=app=haystore-csi,role=node")
    check_sharing(release)
    # This changes the templates of all three workloads, as a new image does.
    release.upgrade("csi.resources.requests.cpu=11m")
    driver.kubectl("rollout", "status", f"daemonset/{release.namespace}-csi-node", TIMEOUT)
    check_sharing(release)
    shell(release, "a", "touch /volume/stop")
    wait_for("the writers to stop", lambda: shell(release, "a", "ls /volume/a.done /volume/b.done"))


def read_with_pod_identity(release: Release, path: str) -> None:
    """Mounts an existing directory without a Secret."""
    release.hay("permission", "grant", f"/tenant:acme{path}", "--to=group:readers", "--permission=viewer")
    source = {"driver": "csi.haystore", "volumeHandle": path}
    spec = {"accessModes": ["ReadWriteMany"], "capacity": {"storage": "1Gi"}, "csi": source}
    create(release, "PersistentVolume", "existing", spec)
    create_claim(release, "existing", storageClassName="", volumeName="existing")
    start_pod(release, "reader", 0, "existing", "exec sleep infinity")
    for pod in WRITERS:
        expected = release.kubectl("logs", pod)
        assert shell(release, "reader", f"cat /volume/{pod}.log") == expected
        assert release.hay("cat", f"/tenant:acme{path}/{pod}.log") == expected
    assert "Permission denied" in shell(release, "reader", "! mkdir /volume/new 2>&1")


def run(release: Release) -> None:
    driver = Release(release.cluster, "kube-system", release.preset, release.image_tag, https=False)
    try:
        install(release)
        share_during_restarts(release, driver)
        volume = release.kubectl("get", "pvc", "shared", "--output=jsonpath={.spec.volumeName}")
        read_with_pod_identity(release, f"/volumes/{volume}")
        release.kubectl("delete", "pods", "reader", *WRITERS)
        logs = ("logs", "--selector=app=haystore-csi,role=mounter", "--tail=-1")
        wait_for("the mounts' processes to end", lambda: driver.kubectl(*logs).count("mount ended") >= 3)
        release.kubectl("delete", "pvc/shared", "pvc/existing", "pv/existing")
        wait_for("the volume's deletion", lambda: volume not in release.kubectl("get", "pv"))
        assert volume not in release.hay("ls", "/tenant:acme/volumes")
    finally:
        release.save_logs()
        driver.save_logs()
    release.helm("uninstall", "haystore")
