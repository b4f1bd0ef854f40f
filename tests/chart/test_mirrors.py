"""The chart's mirrors, and the systemd unit that runs the same command."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import tempfile
import tomllib
import unittest
from http.client import HTTPConnection
from pathlib import Path

from test_chart import (
    DEPLOY,
    SINGLE,
    Refused,
    free_address,
    pod,
    render,
    run,
    template,
    wait_for_metric,
)

ENTRY = """{
    "name": "sets", "extraArgs": ["--delete", "--max-delete=10%"],
    "source": {"url": "https://127.0.0.1:8443", "path": "/a 'b' $$c", "secretName": "source", "caKey": "ca.pem"},
    "target": {"path": "/copy", "secretName": "target"}
}"""
MIRROR = f"--set-json=mirrors=[{ENTRY}]"
WORKLOAD = "Deployment/mirror-sets"
CREATE_CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=haystore"
    " -addext subjectAltName=IP:127.0.0.1"
)


class Rendering(unittest.TestCase):
    def test_each_mirror_is_one_restricted_pod_with_its_own_claim(self) -> None:
        objects = render(f"--set-json=mirrors=[{ENTRY},{ENTRY.replace('sets', '2')}]")
        gateway = pod(objects["Deployment/gateway"])
        for name in "sets", "2":
            workload = objects[f"Deployment/mirror-{name}"]
            self.assertEqual((workload["spec"]["replicas"], workload["spec"]["strategy"]), (1, {"type": "Recreate"}))
            self.assertEqual(workload["spec"]["selector"]["matchLabels"]["mirror"], name)
            spec = pod(workload)
            for field in "securityContext", "automountServiceAccountToken":
                self.assertEqual(spec[field], gateway[field])
            (container,) = spec["containers"]
            self.assertEqual(container["securityContext"], gateway["containers"][0]["securityContext"])
            volumes = {volume["name"]: volume for volume in spec["volumes"]}
            self.assertEqual(set(volumes), {mount["name"] for mount in container["volumeMounts"]})
            self.assertEqual(volumes["state"]["persistentVolumeClaim"], {"claimName": f"mirror-{name}"})
            self.assertIn(f"PersistentVolumeClaim/mirror-{name}", objects)

    def test_a_side_without_a_url_is_this_release_and_gets_only_its_ca(self) -> None:
        spec = pod(render(SINGLE, MIRROR, "gateway.tls.secretName=https")[WORKLOAD])
        self.assertIn({"name": "TARGET_URL", "value": "https://gateway.store.svc:8080"}, spec["containers"][0]["env"])
        secrets = [volume["secret"] for volume in spec["volumes"] if "secret" in volume]
        entries = [(secret["secretName"], item["key"]) for secret in secrets for item in secret["items"]]
        self.assertEqual(entries, [("source", "ca.pem"), ("https", "ca.crt")])

    def test_a_mirror_reaches_only_the_http_api_and_is_scraped(self) -> None:
        peers = [f"networkPolicy.{port}From[0].podSelector.matchLabels.app={port}" for port in ("http", "operations")]
        objects = render(MIRROR, "monitoring.serviceMonitor.enabled=true", *peers)
        labels = {"app": objects[WORKLOAD]["spec"]["template"]["metadata"]["labels"]["app"]}
        rules = objects["NetworkPolicy/haystore"]["spec"]["ingress"]
        admitted = [rule["ports"] for rule in rules if {"podSelector": {"matchLabels": labels}} in rule["from"]]
        self.assertEqual(admitted, [[{"port": 8080}]])
        own = objects["NetworkPolicy/mirrors"]["spec"]
        self.assertEqual((own["podSelector"]["matchLabels"], own["ingress"]), (labels, rules[-1:]))

        service = objects["Service/mirror-metrics"]
        monitor = objects["ServiceMonitor/haystore"]["spec"]
        self.assertEqual(service["spec"]["selector"], labels)
        self.assertEqual(monitor["selector"]["matchLabels"], {"app": "haystore", "role": "metrics"})
        self.assertLessEqual(monitor["selector"]["matchLabels"].items(), service["metadata"]["labels"].items())
        jobs = {endpoint["port"]: endpoint["relabelings"][0]["replacement"] for endpoint in monitor["endpoints"]}
        self.assertEqual(jobs[service["spec"]["ports"][0]["name"]], "haystore-mirror")

    def test_maintenance_keeps_the_profiles_and_runs_no_mirror(self) -> None:
        (running,) = pod(render(MIRROR)[WORKLOAD])["containers"]
        (idle,) = pod(render(MIRROR, "mirrors[0].maintenance=true")[WORKLOAD])["containers"]
        self.assertEqual(idle["command"], [*running["command"][:4], "sleep", "infinity"])
        self.assertEqual(idle["env"], running["env"])
        self.assertNotIn("livenessProbe", idle)

    def test_invalid_values_are_refused_by_name(self) -> None:
        for field, value in ("name", "A"), ("source.url", 'http://a"'), ("target.path", "a"), ("target.secretName", ""):
            with self.assertRaisesRegex(Refused, f"mirrors.0.{field}"):
                template(MIRROR, f"mirrors[0].{field}={value}")
        with self.assertRaisesRegex(Refused, "appears twice"):
            template(f"--set-json=mirrors=[{ENTRY},{ENTRY}]")


class Running(unittest.TestCase):
    """Two servers, of which the source uses HTTPS. The mirror has the least access that the guide gives it."""

    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addresses = {name: free_address() for name in ("source", "target", "metrics")}
        (self.root / "state").mkdir()
        (self.root / "file").write_text("content")
        files = ("-keyout", f"{self.root}/tls.key", "-out", f"{self.root}/tls.crt")
        self.assertEqual(run(*CREATE_CERTIFICATE.split(), *files).returncode, 0)
        self.https = (f"--tls-key={self.root}/tls.key", f"--tls-cert={self.root}/tls.crt")
        self.source = self.start_server("source", *self.https)
        self.start_server("target")

    def start(self, *command: str, env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        process = self.enterContext(subprocess.Popen(command, env={"PATH": os.environ["PATH"], **(env or {})}, **quiet))
        self.addCleanup(process.kill)
        return process

    def start_server(self, side: str, *flags: str) -> subprocess.Popen[bytes]:
        process = self.start("hay", "server", f"--dir={self.root}/{side}", f"--http={self.addresses[side]}", *flags)
        self.hay(side, "wait", f"--pid={process.pid}")
        return process

    def hay(self, side: str, *words: str) -> str:
        result = run("hay", f"--credentials={self.root}/{side}/credentials.toml", *words)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def create_profile(self, side: str, path: str) -> dict[str, str]:
        profile = self.root / f"hay/profiles/{side}.toml"
        profile.parent.mkdir(parents=True, exist_ok=True)
        permission = "viewer" if side == "source" else "editor"
        tenant = json.loads(self.hay(side, "whoami", "--json"))["tenant"]
        self.hay(side, "mkdir", path)
        self.hay(side, "user", "create", tenant, "mirror")
        self.hay(side, "permission", "grant", path, "--to=user:mirror", f"--permission={permission}")
        self.hay(side, "key", "create", tenant, "mirror", "--user=mirror", f"--save={profile}")
        if side == "target":
            self.hay(side, "failover", "protect", f"hay:{path}", "--mirror-user=mirror")
        return tomllib.loads(profile.read_text())

    def assert_copies(self, source: str, target: str) -> None:
        self.hay("source", "put", f"{self.root}/file", source)
        wait_for_metric(self.addresses["metrics"], "^hay_mirror_sent_bytes_total 7$")
        self.assertEqual(self.hay("target", "cat", target), "content")

    def test_the_pod_copies_and_restarts_while_a_store_is_down(self) -> None:
        paths = {"source": "/a 'b' $$c", "target": "/copy"}
        profiles = {side: self.create_profile(side, path) for side, path in paths.items()}
        urls = [f"mirrors[0].{side}.url={profile['server']}" for side, profile in profiles.items()]
        (container,) = pod(render(MIRROR, *urls)[WORKLOAD])["containers"]
        changes = {"/state/": f"{self.root}/state/", "/config": f"{self.root}/config", "$$": "$"}
        changes |= {"/source-ca/ca.pem": f"{self.root}/tls.crt", "0.0.0.0:7100": self.addresses["metrics"]}

        def local(text: str) -> str:
            return re.sub("|".join(map(re.escape, changes)), lambda match: changes[match[0]], text)

        env = {}
        for variable in container["env"]:
            secret = variable.get("valueFrom", {}).get("secretKeyRef")
            # A Secret that is made from a file ends with a newline.
            value = profiles[secret["name"]][secret["key"]] + "\n" if secret else local(variable["value"])
            env[variable["name"]] = value
        command = [local(word) for word in container["command"]]
        mirror = self.start(*command, env=env)
        self.assert_copies(f"{paths['source']}/first", "/copy/first")

        for process in mirror, self.source:
            process.kill()
            process.wait()
        self.start(*command, env=env)
        wait_for_metric(self.addresses["metrics"], "^hay_mirror_lag_seconds [1-9]")
        with contextlib.closing(HTTPConnection(self.addresses["metrics"])) as connection:
            connection.request("GET", container["livenessProbe"]["httpGet"]["path"])
            self.assertEqual(connection.getresponse().status, 200)
        self.start_server("source", *self.https)
        self.assert_copies(f"{paths['source']}/second", "/copy/second")

    def test_the_unit_is_kept_from_the_files_of_a_store(self) -> None:
        text = (DEPLOY / "systemd/haystore-mirror@.service").read_text()
        self.assertIn("\nUser=haystore-mirror\n", text)
        self.assertRegex(
            text, "\nInaccessiblePaths=-/var/lib/haystore .*-/etc/haystore/cluster.key"
        )
        for name in "systemd/haystore.sysusers", "debian/postinst":
            self.assertIn(" haystore-mirror", (DEPLOY / name).read_text())

    def test_the_unit_copies_and_is_not_restarted_after_too_many_deletions(self) -> None:
        for side in "source", "target":
            self.create_profile(side, "/datasets")
        text = (DEPLOY / "systemd/haystore-mirror@.service").read_text()
        text = text.replace("/etc/haystore", str(self.root)).replace("/var/lib/haystore-mirror", f"{self.root}/state")
        unit = dict(re.findall(r"^(\w+)=(.*)", text, re.MULTILINE))
        example = (DEPLOY / "systemd/mirror.env").read_text().replace("127.0.0.1:7110", self.addresses["metrics"])
        env = dict(word.split("=", 1) for word in [unit["Environment"], *shlex.split(example, comments=True)])
        # A file that the running mirror has just created would not count.
        self.hay("source", "put", f"{self.root}/file", "/datasets/file")
        mirror = self.start("sh", "-c", unit["ExecStart"].replace("/usr/bin/", "exec "), env=env)
        self.assert_copies("/datasets/file", "/datasets/file")
        self.hay("source", "rm", "/datasets/file")
        self.assertIn(str(mirror.wait(60)), unit["RestartPreventExitStatus"].split())
        self.assertEqual(self.hay("target", "cat", "/datasets/file"), "content")
