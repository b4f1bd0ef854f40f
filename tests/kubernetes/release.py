"""One Helm release of Haystore, operated with the commands of docs/operations/kubernetes.md."""

import json
import shlex
import ssl
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from cluster import Cluster
from load import Client, Endpoint

CHART = Path(__file__).resolve().parents[2] / "deploy/helm/haystore"
TIMEOUT_SECONDS = 600


class CommandError(Exception):
    pass


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Polls until the condition is true. A failed command or connection counts as false."""
    deadline, cause = time.monotonic() + TIMEOUT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (CommandError, OSError) as error:
            cause = f": {error}"
        time.sleep(2)
    raise AssertionError(f"waited {TIMEOUT_SECONDS} s for {what}{cause}")


class Release:
    def __init__(self, cluster: Cluster, namespace: str, preset: str, image_tag: str, https: bool) -> None:
        self.cluster, self.namespace, self.preset, self.image_tag = cluster, namespace, preset, image_tag
        self.logs = cluster.directory / "logs"
        self.certificate = self.logs / f"{namespace}.crt" if https else None
        self.server_name = f"gateway.{namespace}.svc"
        self.admin_pod = "filer-0" if preset == "ha" else "server-0"

    def run(self, *argv: str) -> str:
        result = subprocess.run(
            argv,
            env=self.cluster.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS + 60,
            check=False,
        )
        if result.returncode != 0:
            raise CommandError(f"{shlex.join(argv)} failed: {result.stderr.strip()}\n{result.stdout[-3000:]}")
        return result.stdout

    def kubectl(self, *argv: str) -> str:
        return self.run("kubectl", f"--namespace={self.namespace}", *argv)

    def helm(self, *argv: str) -> str:
        return self.run("helm", f"--namespace={self.namespace}", *argv)

    def hay(self, *argv: str) -> str:
        return self.kubectl("exec", self.admin_pod, "--", "hay", *argv)

    def create_namespace(self) -> None:
        self.kubectl("create", "namespace", self.namespace)
        self.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")
        if self.certificate:
            self.create_certificate("https", self.server_name, self.certificate)

    def create_certificate(self, secret: str, name: str, file: Path, ca: Path | None = None) -> None:
        """Stores a certificate for `name` in a Secret. Without `ca`, it is self-signed, and can serve as a CA."""
        key = file.with_suffix(".key")
        argv = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name}".split()
        argv += ["-addext", f"subjectAltName=DNS:{name}", "-keyout", str(key), "-out", str(file)]
        if ca:
            argv += ["-CA", str(ca), "-CAkey", str(ca.with_suffix(".key")), "-addext", "basicConstraints=CA:FALSE"]
        self.run("openssl", *argv)
        entries = {"tls.crt": file, "tls.key": key, "ca.crt": ca or file}
        self.kubectl("create", "secret", "generic", secret, *(f"--from-file={n}={f}" for n, f in entries.items()))

    def create_secret(self, secret: str, entries: dict[str, str]) -> None:
        self.kubectl("create", "secret", "generic", secret, *(f"--from-literal={n}={v}" for n, v in entries.items()))

    def take_backup(self) -> None:
        self.kubectl("create", "job", "backup-now", "--from=cronjob/backup")
        self.kubectl("wait", "job/backup-now", "--for=condition=Complete", f"--timeout={TIMEOUT_SECONDS}s")

    def install(self, *settings: str, files: Sequence[Path] = ()) -> None:
        settings += (f"image.tag={self.image_tag}", "image.pullPolicy=Never")
        if self.certificate:
            settings += ("gateway.tls.secretName=https",)
        values = [f"--values={file}" for file in (CHART / f"values-{self.preset}.yaml", *files)]
        self.helm("install", "haystore", str(CHART), *values, *(f"--set={setting}" for setting in settings))
        self.wait_until_healthy()

    def upgrade(self, *settings: str) -> None:
        self.helm("upgrade", "haystore", str(CHART), "--reset-then-reuse-values", *(f"--set={s}" for s in settings))

    def wait_for_rollout(self) -> None:
        for workload in self.kubectl("get", "statefulset,deployment", "--output=name").split():
            self.kubectl("rollout", "status", workload, f"--timeout={TIMEOUT_SECONDS}s")
        wait_for("all pods to be ready", lambda: all(map(is_ready, self.pods())))

    def wait_until_healthy(self) -> None:
        self.wait_for_rollout()
        wait_for("`hay cluster status` to succeed", lambda: self.hay("cluster", "status"))
        self.forget_unanswered_connections()
        # kube-proxy refuses connections until it has seen that a pod is ready.
        wait_for("the Service to accept a connection", self.reaches_service)

    def reaches_service(self) -> bool:
        Client(self.endpoint(), keep_alive=False).request("GET", "cluster/status")
        return True

    def forget_unanswered_connections(self) -> None:
        """For two minutes, the kernel would send a connection with the same source port to the same dead pod."""
        argv = self.cluster.command(["conntrack", "--delete", "--proto=tcp", "--dport=8080", "--state=SYN_SENT"])
        result = subprocess.run(argv, env=self.cluster.environment, capture_output=True, text=True, check=False)
        # The command also fails if nothing matches.
        assert "have been deleted" in result.stderr, result.stderr
        if result.stdout:
            print(f"    {len(result.stdout.splitlines())} unanswered connections forgotten", flush=True)

    def pods(self, role: str = "") -> list[dict[str, Any]]:
        selector = f"app=haystore,role={role}" if role else "app=haystore"
        return json.loads(self.kubectl("get", "pods", f"--selector={selector}", "--output=json"))["items"]

    def cluster_key(self) -> str:
        values = json.loads(self.helm("get", "values", "haystore", "--all", "--output=json"))
        secret = values["clusterKey"]["existingSecret"] or "cluster-key"
        return self.kubectl("get", "secret", secret, r"--output=jsonpath={.data.cluster\.key}")

    def endpoint(self, ip: str = "") -> Endpoint:
        """The gateway with this IP address, or the Service."""
        ip = ip or self.kubectl("get", "service", "gateway", "--output=jsonpath={.spec.clusterIP}")
        script = r's/^token = "\(.*\)"/\1/p'
        token = self.kubectl("exec", self.admin_pod, "--", "sed", "-n", script, "/data/credentials.toml").strip()
        tls = ssl.create_default_context(cafile=self.certificate) if self.certificate else None
        return Endpoint(ip, token, self.server_name, tls)

    def get(self, path: str) -> dict[str, Any]:
        status, body = Client(self.endpoint(), keep_alive=False).request("GET", path)
        assert status == 200, f"GET {path}: {status} {body!r}"
        return json.loads(body)

    def leader_node(self, role: str) -> str:
        (address,) = (member["address"] for member in self.get("cluster/status")[f"{role}s"] if member["leader"])
        return self.kubectl("get", "pod", address.partition(".")[0], "--output=jsonpath={.spec.nodeName}")

    def save_logs(self) -> None:
        directory = self.logs / self.namespace
        directory.mkdir(exist_ok=True)
        commands = {"pods": ["describe", "pods"], "events": ["events"]}
        for pod in self.kubectl("get", "pods", "--output=name").split():
            commands[pod.removeprefix("pod/")] = ["logs", pod, "--all-containers", "--request-timeout=10s"]
        for name, argv in commands.items():
            try:
                text = self.kubectl(*argv)
            except CommandError as error:
                text = str(error)
            (directory / f"{name}.log").write_text(text)


def is_ready(pod: dict[str, Any]) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
