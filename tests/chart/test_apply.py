"""The examples of docs/guides/apply.md: the chart's Job and the Compose file."""

import base64
import json
import re
import secrets
import subprocess
import tempfile
import textwrap
import unittest
from pathlib import Path

import yaml
from api_server import Object
from test_chart import (
    DEPLOY,
    SINGLE,
    Refused,
    containers,
    pod,
    render,
    render_in_cluster,
    run,
)
from test_mirrors import free_address

ROOT = DEPLOY.parent
GUIDE = (ROOT / "docs/guides/apply.md").read_text()
DOCUMENT, VALUES = re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)[:2]
BUCKETS = {"loki": "logs", "shop": "uploads", "velero": "backups"}
SECRETS = {application: secrets.token_hex(20) for application in BUCKETS}
MINIMAL = "apply.document.tenants.acme.trash=1d"


def apply_object(objects: dict[str, Object], kind: str) -> Object:
    (found,) = (item for name, item in objects.items() if name.startswith(f"{kind}/apply-"))
    return found


def values_flag(directory: Path, document: str) -> str:
    """Writes the manual's values with this document. Helm parses a file differently from --set."""
    values = VALUES[: VALUES.index("    tenants:")] + textwrap.indent(document, "    ")
    (directory / "values.yaml").write_text(values)
    return f"--values={directory}/values.yaml"


class Rendering(unittest.TestCase):
    def test_the_job_is_no_hook_and_has_the_access_of_the_backup(self) -> None:
        settings = "gateway.tls.secretName=https,backup.tokenSecret=root,networkPolicy.httpFrom[0].podSelector.a=b"
        objects = render(MINIMAL, settings)
        job = apply_object(objects, "Job")
        self.assertNotIn("annotations", job["metadata"])
        backup = pod(objects["CronJob/backup"])
        self.assertEqual(pod(job)["securityContext"], backup["securityContext"])
        self.assertEqual(pod(job)["volumes"][:-1], backup["volumes"])
        self.assertEqual(pod(job)["containers"][0]["env"], backup["containers"][0]["env"])
        peer = {"podSelector": {"matchLabels": {"app": job["spec"]["template"]["metadata"]["labels"]["app"]}}}
        rules = objects["NetworkPolicy/haystore"]["spec"]["ingress"]
        self.assertEqual([rule["ports"] for rule in rules if peer in rule.get("from", [])], [[{"port": 8080}]])

    def test_the_name_changes_exactly_when_the_job_does(self) -> None:
        changes = [MINIMAL, "apply.document.tenants.acme.trash=2d", "apply.files.a=b", "apply.prune=true"]
        changes += ["apply.tokenSecret=root", "image.tag=next", "gateway.nodeSelector.a=b"]
        jobs = [apply_object(render(MINIMAL, change), "Job") for change in changes]
        self.assertEqual(len({job["metadata"]["name"] for job in jobs}), len(changes))
        self.assertEqual(apply_object(render(MINIMAL, "gateway.replicas=3"), "Job"), jobs[0])

    def test_numbers_and_strings_stay_intact(self) -> None:
        text = "a: \"b\" #'c'\n---\n{{ d }} <&> $1 Zoë 🌾"
        bucket = {"versioning": "off", "policy": text}
        tenant = {"quota": 5_000_000_000_001, "trash": "off", "users": {"007": {}, "no": {}}, "buckets": {"b": bucket}}
        document = {"tenants": {"acme": tenant}, "webhook_targets": {"a": {"allow_http": False}}}
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        values = values_flag(directory, yaml.safe_dump(document))
        data = apply_object(render(values, f"--set-json=apply.files.a={json.dumps(text)}"), "ConfigMap")["data"]
        self.assertEqual(json.loads(data["store.json"], parse_float=str), document | {"name": "helm-chart"})
        self.assertEqual(data["a"], text)

    def test_the_document_can_have_its_own_name(self) -> None:
        data = apply_object(render(MINIMAL, "apply.document.name=store.yaml"), "ConfigMap")["data"]
        self.assertEqual(json.loads(data["store.json"])["name"], "store.yaml")

    def test_invalid_values_are_refused_by_name(self) -> None:
        for value, field in [
            ("document.tenant.a=b", "apply.document"),
            ("secretEnv.A.name=a", "apply.secretEnv.A"),
            ("secrets={a,a}", "apply.secrets"),
            (r"files.store\.json=a", "apply.files"),
        ]:
            with self.subTest(value), self.assertRaisesRegex(Refused, field):
                render(MINIMAL, f"apply.{value}")


class Running(unittest.TestCase):
    """Runs the containers' commands as processes, with their paths below a temporary directory."""

    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addresses = {port: free_address() for port in ("8080", "8333", "7100")}
        (self.root / "data").mkdir()

    def local(self, text: str) -> str:
        text = re.sub(r"(?:0\.0\.0\.0|gateway|haystore):(\d+)", lambda match: self.addresses[match[1]], text)
        return re.sub(r"(?<!\w)/(data|apply|secrets|cluster-key|store\.yaml)\b", rf"{self.root}/\1", text)

    def start_server(self, command: list[str]) -> None:
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        process = self.enterContext(subprocess.Popen(list(map(self.local, command)), **quiet))
        self.addCleanup(process.kill)

    def output(self, *command: str, env: dict[str, str] | None = None) -> str:
        result = run(*command, env=env)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def assert_gives_each_key_its_bucket(self, command: list[str], env: dict[str, str]) -> None:
        # Both Kubernetes and Compose turn $$ into $.
        command = [self.local(word).replace("$$", "$") for word in command]
        env = {name: self.local(value) for name, value in env.items()}
        self.assertIn("create tenant acme", self.output(*command, env=env))
        self.assertIn("no changes", self.output(*command, env=env))
        keys = json.dumps({f"{application}-1": secret for application, secret in SECRETS.items()})
        probe = (f"{ROOT}/.cache/python/bin/python", f"{ROOT}/tests/chart/bucket_access.py")
        access = json.loads(self.output(*probe, f"http://{self.addresses['8333']}", keys, *BUCKETS.values()))
        requests = ["put_object", "get_object", "list_objects_v2"]
        self.assertEqual(access, {f"{application}-1": {bucket: requests} for application, bucket in BUCKETS.items()})

    def prepare_container(self, spec: Object, entries: dict[str, dict[str, str]]) -> dict[str, str]:
        """Writes the pod's volumes from the entries of Secrets and ConfigMaps, and returns its variables."""
        (container,) = spec["containers"]
        paths = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
        for volume in spec["volumes"]:
            directory = self.root / paths[volume["name"]].lstrip("/")
            directory.mkdir(parents=True)
            source = volume["secret"]["secretName"] if "secret" in volume else volume["configMap"]["name"]
            for name, text in entries[source].items():
                (directory / name).touch(0o600)
                (directory / name).write_text(self.local(text))
        env = {}
        for variable in container["env"]:
            secret = variable.get("valueFrom", {}).get("secretKeyRef")
            if not secret:
                env[variable["name"]] = variable["value"]
            elif not secret.get("optional"):
                env[variable["name"]] = entries[secret["name"]][secret["key"]]
        return env

    def test_the_job_gives_each_key_its_own_bucket(self) -> None:
        # The manual's document, with one secret and one bucket setting from files.
        document = DOCUMENT.replace("secret_env: LOKI_SECRET", "secret_file: /secrets/loki/secret")
        # Helm turns this into false.
        document = document.replace("trash: 30d", "trash: off")
        rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
        files = rf"apply.secrets={{loki}},apply.files.cors\.xml=<CORSConfiguration>{rule}</CORSConfiguration>"
        cors = "apply.document.tenants.acme.buckets.uploads.cors_file=cors.xml"
        objects = render_in_cluster([], SINGLE, values_flag(self.root, document), files, cors, "apply.prune=true")
        config_map = apply_object(objects, "ConfigMap")
        key = base64.b64decode(objects["Secret/cluster-key"]["data"]["cluster.key"]).decode()
        entries = {application: {"secret": secret} for application, secret in SECRETS.items()}
        entries |= {"cluster-key": {"cluster.key": key}, config_map["metadata"]["name"]: config_map["data"]}
        spec = pod(apply_object(objects, "Job"))
        env = self.prepare_container(spec, entries)

        seed, server = containers(pod(objects["StatefulSet/server"]))
        self.output(*map(self.local, seed["command"]))
        self.start_server(server["command"])
        self.assert_gives_each_key_its_bucket(spec["containers"][0]["command"], env)

    def test_the_compose_file_gives_each_key_its_own_bucket(self) -> None:
        self.assertEqual((DEPLOY / "compose/store.yaml").read_text(), DOCUMENT)
        text = (DEPLOY / "compose/compose.yaml").read_text()
        text = re.sub(r"\$\{(\w+)_SECRET:.*\}", lambda match: SECRETS[match[1].lower()], text)
        server, job = yaml.safe_load(text)["services"].values()
        data, document = (volume.split(":") for volume in job["volumes"])
        self.assertEqual(server["volumes"], [":".join(data[:2])])
        (self.root / document[1].lstrip("/")).symlink_to(DEPLOY / "compose" / document[0])
        self.start_server(["hay", *server["command"]])
        self.assert_gives_each_key_its_bucket(job["entrypoint"] + job["command"], job["environment"])
