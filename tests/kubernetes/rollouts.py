"""Rollouts and the joint restart, with and without Helm, as docs/operations/kubernetes.md describes them.

Kubernetes' own API server and StatefulSet controller run on loopback. There are no nodes: the tests set each pod's
readiness, so they can hold a pod down for as long as they need. `make test-kubernetes` runs this file.
"""

import io
import json
import os
import socket
import subprocess
import tarfile
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path

from release import CHART, CommandError, is_ready, wait_for

ROOT = CHART.parents[2]
# The last release without a protocol number.
OLD_RELEASE = "9ddc8927"
MACHINES = ["server-0", "server-1", "server-2"]
STOP_ALL = ("scale", "statefulset", "-l", "app=haystore", "--replicas=0")


class ControlPlane:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        path = f"{ROOT}/.cache/kubernetes/bin:{ROOT}/.cache/helm/bin:{os.environ['PATH']}"
        self.environment = {"PATH": path, "HOME": str(self.directory), "KUBECONFIG": str(self.directory / "config")}
        with ExitStack() as sockets:
            ports = [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3)]
        etcd, peer = (f"http://127.0.0.1:{port}" for port in ports[:2])
        (self.directory / "tokens").write_text("test,admin,1,system:masters\n")
        self.run("openssl", "genrsa", "-out", "accounts.key", "2048")
        config = ("kubectl", "config")
        self.run(*config, "set-cluster", "test", f"--server=https://127.0.0.1:{ports[2]}", "--insecure-skip-tls-verify")
        self.run(*config, "set-credentials", "admin", "--token=test")
        self.run(*config, "set-context", "test", "--cluster=test", "--user=admin")
        self.run(*config, "use-context", "test")
        self.start("etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}")
        self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={ports[2]}",
            "--endpoint-reconciler-type=none",
            "--cert-dir=certificates",
            "--token-auth-file=tokens",
            "--service-account-issuer=https://localhost",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--disable-admission-plugins=ServiceAccount",
        )
        wait_for("the API server", lambda: self.run("kubectl", "get", "--raw=/readyz"))
        flags = ("--kubeconfig=config", "--controllers=statefulset", "--leader-elect=false", "--secure-port=0")
        self.start("kube-controller-manager", *flags)

    def start(self, *argv: str) -> None:
        log = self.stack.enter_context((self.directory / f"{argv[0]}.log").open("w"))
        process = subprocess.Popen(argv, cwd=self.directory, env=self.environment, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def run(self, *argv: str, stdin: str = "") -> str:
        options = {"cwd": self.directory, "env": self.environment, "timeout": 120}
        result = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False, **options)
        if result.returncode:
            raise CommandError(result.stderr)
        return result.stdout


class Rollouts(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.plane = ControlPlane(cls.enterClassContext(ExitStack()))
        archive = subprocess.check_output(["git", "archive", OLD_RELEASE, "deploy"], cwd=ROOT)
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extractall(cls.plane.directory)
        cls.old_chart = cls.plane.directory / "deploy/helm/haystore"

    def setUp(self):
        self.namespace = self._testMethodName.replace("_", "-")[:60].strip("-")
        self.kubectl("create", "namespace", self.namespace)

    def kubectl(self, *argv, stdin=""):
        return self.plane.run("kubectl", f"--namespace={self.namespace}", *argv, stdin=stdin)

    def helm(self, command, *argv, chart=CHART, preset="cluster"):
        values = f"--values={chart}/values-{preset}.yaml"
        return self.plane.run("helm", command, "haystore", str(chart), f"--namespace={self.namespace}", values, *argv)

    def apply(self, *argv, chart=CHART):
        self.kubectl("apply", "--filename=-", stdin=self.helm("template", *argv, chart=chart))

    def pods(self):
        return {pod["metadata"]["name"]: pod for pod in json.loads(self.kubectl("get", "pods", "-ojson"))["items"]}

    def tags(self):
        return {name: pod["spec"]["containers"][0]["image"].split(":")[1] for name, pod in self.pods().items()}

    def set_ready(self, *names, ready=True):
        # The early time satisfies minReadySeconds.
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
        for name in names:
            wait_for(name, lambda name=name: self.kubectl("patch", "pod", name, "--subresource=status", "-p", patch))

    def wait_for_tag(self, name, tag):
        wait_for(f"{name} to have the tag {tag}", lambda: self.tags().get(name) == tag)

    def finish_rollout(self, tag):
        """Checks that each pod is replaced only while the others are ready."""
        for name in reversed(MACHINES):
            self.wait_for_tag(name, tag)
            pods = self.pods()
            self.assertTrue(all(is_ready(pods[other]) for other in MACHINES if other != name), name)
            self.set_ready(name)

    def install(self, *argv, chart=CHART):
        self.helm("install", "--set=image.tag=first", *argv, chart=chart)
        self.set_ready(*MACHINES)

    def test_an_upgrade_is_refused_until_the_pod_is_back(self):
        self.install()
        self.set_ready("server-0", ready=False)
        with self.assertRaisesRegex(CommandError, "server-0 is not ready, and this upgrade would stop server-1"):
            self.helm("upgrade", "--set=image.tag=second")
        # This one restarts no pod.
        self.helm("upgrade", "--set=image.tag=first,gateway.service.type=NodePort")
        self.assertEqual(self.tags(), dict.fromkeys(MACHINES, "first"))
        self.set_ready("server-0")
        self.helm("upgrade", "--set=image.tag=second")
        self.finish_rollout("second")

    def test_a_stuck_rollout_can_be_corrected(self):
        self.install()
        self.helm("upgrade", "--set=image.tag=misspelt")
        self.wait_for_tag("server-2", "misspelt")
        self.helm("upgrade", "--set=image.tag=second")
        self.finish_rollout("second")

    def correct_the_pod_that_is_down(self, *flags):
        self.install(*flags)
        self.set_ready("server-0", ready=False)
        self.helm("upgrade", "--set=image.tag=second,updateStrategy=OnDelete")
        self.kubectl("delete", "pod", "server-0")
        self.wait_for_tag("server-0", "second")
        self.assertEqual(self.tags(), {"server-0": "second", "server-1": "first", "server-2": "first"})
        with self.assertRaisesRegex(CommandError, "server-0 is not ready"):
            self.helm("upgrade", "--set=image.tag=second")
        self.set_ready("server-0")
        self.helm("upgrade", "--set=image.tag=second")
        self.finish_rollout("second")

    def test_the_pod_that_is_down_can_get_new_values_first(self):
        self.correct_the_pod_that_is_down()

    def test_also_with_client_side_updates(self):
        self.correct_the_pod_that_is_down("--server-side=false")

    def test_helm_demands_the_joint_restart(self):
        self.install(chart=self.old_chart)
        with self.assertRaisesRegex(CommandError, f"kubectl -n {self.namespace} {' '.join(STOP_ALL)}"):
            self.helm("upgrade", "--set=image.tag=second")
        self.assertEqual(self.tags(), dict.fromkeys(MACHINES, "first"))
        self.kubectl(*STOP_ALL)
        self.kubectl("wait", "pod", "-l", "app=haystore,role!=gateway", "--for=delete", "--timeout=5m")
        self.helm("upgrade", "--set=image.tag=second", "--force-conflicts")
        # No pod is ready before a majority runs, so all must start at once.
        wait_for("all new pods", lambda: self.tags() == dict.fromkeys(MACHINES, "second"))
        self.set_ready(*MACHINES)
        self.helm("upgrade", "--set=image.tag=second,updateStrategy=OnDelete")

    def test_without_helm_the_documented_check_holds_a_rollout_back(self):
        self.apply("--set=image.tag=first")
        self.set_ready(*MACHINES)
        self.set_ready("server-0", ready=False)
        wait_for("the status", lambda: self.kubectl("get", "sts", "server", "-ojsonpath={.status.readyReplicas}") == "2")
        check = ("rollout", "status", "statefulset", "-l", "app=haystore")
        with self.assertRaisesRegex(CommandError, "timed out"):
            self.kubectl(*check, "--timeout=2s")
        self.set_ready("server-0")
        self.kubectl(*check, "--timeout=1m")
        self.apply("--set=image.tag=second")
        self.finish_rollout("second")

    def test_without_helm_the_joint_restart_replaces_all_pods(self):
        self.apply("--set=image.tag=first", chart=self.old_chart)
        self.set_ready(*MACHINES)
        self.apply("--set=image.tag=second")
        # The first new pod waits for the others, and so holds the rollout back.
        self.wait_for_tag("server-2", "second")
        self.kubectl("delete", "pod", "-l", "app=haystore")
        wait_for("all new pods", lambda: self.tags() == dict.fromkeys(MACHINES, "second"))


if __name__ == "__main__":
    unittest.main()
