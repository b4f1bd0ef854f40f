"""Renders the Helm chart and checks the result. Run by scripts/check-chart.sh, with `helm` and `hay` on the PATH."""

import base64
import contextlib
import functools
import json
import os
import re
import socket
import subprocess
import tempfile
import time
import tomllib
import unittest
from http.client import HTTPConnection
from pathlib import Path

import api_server
import yaml
from api_server import Object

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm/haystore"
NAMESPACE = "store"
ZONE = "topology.kubernetes.io/zone"
HA = f"--values={CHART}/values-ha.yaml"
SINGLE = f"--values={CHART}/values-single.yaml"
COMMON_FEATURES = (
    "gateway.tls.secretName=https,ingress.enabled=true,ingress.host=files.example.com,ingress.tlsSecretName=edge,"
    "tiers.warm.enabled=true,tiers.warm.className=hdd,postgresql.existingSecret=database,postgresql.caKey=ca.crt,"
    "tiers.cold.url=s3://archive/hay,tiers.cold.region=eu-west-1,tiers.cold.existingSecret=bucket,"
    "gateway.corsOrigins={https://app.example.com,http://localhost:5173},"
    "s3.enabled=true,s3.anonymous=true,s3.domains={s3.example.com},s3.ingressHosts={*.s3.example.com},"
    "monitoring.serviceMonitor.enabled=true,monitoring.rules.enabled=true,monitoring.dashboard.enabled=true"
)
DISKS = (
    "tiers.hot.disks=2,tiers.warm.enabled=true,tiers.warm.disks=3,tiers.erasure.scheme=2+1,tiers.erasure.after=1d,"
    "server.volumeReplicas=2,volumeServer.failureDomain=disk"
)
OFFSITE = (
    "offsite.url=s3://backup/hay,offsite.endpoint=http://127.0.0.1:9000,offsite.region=eu-west-1,"
    "offsite.existingSecret=offsite-keys,offsite.every=1m,offsite.baseEvery=12h"
)
RESTORE = "offsite.restore.from=gs://old/hay,offsite.restore.args={--take-over},offsite.existingSecret=offsite-keys"
OIDC = (
    "oidc.issuer=https://127.0.0.1:6443,oidc.inCluster=true,oidc.rules[0].role=pod,oidc.rules[0].tenant=acme,"
    r"oidc.rules[0].claims./kubernetes\.io/namespace=ml"
)
DISTRIBUTED = "postgresql.existingSecret=database,postgresql.distributed=true,filer.replicas=4"
CSI = "csi.enabled=true,csi.storageClasses[0].name=files,csi.storageClasses[0].secretName=acme"
CONFIGURATIONS = [
    (),
    (HA,),
    (SINGLE,),
    (HA, DISKS),
    (SINGLE, DISKS),
    (HA, DISTRIBUTED),
    (HA, OFFSITE, RESTORE),
    (SINGLE, OFFSITE, RESTORE),
    (SINGLE, COMMON_FEATURES),
    (HA, DISKS, "ipv6=true,arbitraryUser=true"),
    (HA, COMMON_FEATURES, "filer.replicas=2,gateway.autoscaling.enabled=true,internalTls.issuer.name=ca"),
    ("filer.restore.enabled=true,filer.restore.findArgs={--volumes=3},internalTls.secretPrefix=tls",),
    ("internalTls.secretPrefix=tls,internalTls.caMigrationStep=1,master.maintenance=true",),
    ("internalTls.mode=off,podAntiAffinity=preferred,tiers.cold.url=gs://a,tiers.cold.existingSecret=bucket",),
]


class Refused(Exception):
    """Helm failed. The argument is its message."""


def run(*command: str, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    # An empty home keeps Helm away from the user's clusters and caches.
    with tempfile.TemporaryDirectory() as home:
        env = {"PATH": os.environ["PATH"], "HOME": home, **(env or {})}
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=120, check=False)


@functools.cache
def template(*arguments: str) -> str:
    """Runs `helm template`. An argument that is no flag is a value for --set."""
    flags = [argument if argument.startswith("--") else f"--set={argument}" for argument in arguments]
    result = run("helm", "template", "haystore", str(CHART), f"--namespace={NAMESPACE}", *flags)
    if result.returncode:
        raise Refused(result.stderr)
    return result.stdout


def template_without_hashes(*arguments: str) -> str:
    """Leaves out the annotation that differs whenever anything else in a pod does."""
    return re.sub(r'"haystore/template":"\w+",', "", template(*arguments))


def parse(text: str) -> dict[str, Object]:
    """Returns the objects by `Kind/name`."""
    objects = filter(None, yaml.load_all(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in objects}


def render(*arguments: str) -> dict[str, Object]:
    return parse(template(*arguments))


def render_in_cluster(existing: list[Object], *arguments: str) -> dict[str, Object]:
    with api_server.serve(NAMESPACE, existing) as url:
        flags = (f"--kube-apiserver={url}", "--dry-run=server", "--disable-openapi-validation", "--is-upgrade")
        return parse(template.__wrapped__(*flags, *arguments))


def pod(workload: Object) -> Object:
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]


def pods(objects: dict[str, Object]) -> list[Object]:
    return [pod(item) for item in objects.values() if item["kind"] in ("StatefulSet", "Deployment", "CronJob")]


def containers(spec: Object) -> list[Object]:
    return spec.get("initContainers", []) + spec["containers"]


def claim(name: str) -> Object:
    return {"kind": "PersistentVolumeClaim", "metadata": {"name": name}}


def stateful_sets(*arguments: str) -> list[Object]:
    return [item for item in render(*arguments).values() if item["kind"] == "StatefulSet"]


def key_secret(release: str | None) -> Object:
    annotations = {"meta.helm.sh/release-name": release} if release else {}
    metadata = {"name": "cluster-key", "annotations": annotations}
    return {"kind": "Secret", "metadata": metadata, "data": {"cluster.key": "b2xk"}}


# The kernel gives out none of these, so no outgoing connection takes one before its server has started.
PORTS = iter(range(9200, 10000))


def free_address() -> str:
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return f"127.0.0.1:{port}"
    raise AssertionError("no port is free")


def wait_for_metric(address: str, pattern: str) -> None:
    for _ in range(600):
        with contextlib.suppress(OSError), contextlib.closing(HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", "/metrics")
            if re.search(pattern, connection.getresponse().read().decode(), re.MULTILINE):
                return
        time.sleep(0.05)
    raise AssertionError(f"{address} has no metric that matches {pattern}")


class Rendering(unittest.TestCase):
    def test_every_pod_is_restricted_and_has_resources_and_no_token(self) -> None:
        for arguments in CONFIGURATIONS:
            specs = pods(render(*arguments))
            self.assertEqual(len(specs), 2 if SINGLE in arguments else 5)
            for spec in specs:
                self.assertIs(spec["automountServiceAccountToken"], False)
                self.assertIs(spec["securityContext"]["runAsNonRoot"], True)
                self.assertEqual(spec["securityContext"]["seccompProfile"], {"type": "RuntimeDefault"})
                for volume in spec["volumes"]:
                    self.assertLessEqual(set(volume), {"name", "secret", "configMap", "emptyDir"})
                for container in containers(spec):
                    security = container["securityContext"]
                    self.assertIs(security["allowPrivilegeEscalation"], False)
                    self.assertIs(security["readOnlyRootFilesystem"], True)
                    self.assertEqual(security["capabilities"], {"drop": ["ALL"]})
                    self.assertEqual(set(container["resources"]["requests"]), {"cpu", "memory"})
                    self.assertIn("memory", container["resources"]["limits"])

    def test_mounts_and_volumes_match(self) -> None:
        for arguments in CONFIGURATIONS:
            for name, item in render(*arguments).items():
                for spec in pods({name: item}):
                    volumes = [volume["name"] for volume in spec["volumes"]]
                    volumes += [disk["metadata"]["name"] for disk in item["spec"].get("volumeClaimTemplates", [])]
                    mounts = {mount["name"] for each in containers(spec) for mount in each["volumeMounts"]}
                    self.assertEqual(sorted(volumes), sorted(mounts), (name, arguments))

    def test_hay_accepts_every_command_line(self) -> None:
        rendered = [render(*arguments) for arguments in CONFIGURATIONS]
        rendered.append(parse((DEPLOY / "kubernetes.yaml").read_text()))
        commands = [each["command"] for objects in rendered for spec in pods(objects) for each in containers(spec)]
        lines = {tuple(command[command.index("hay") :]) for command in commands if "hay" in command}
        expected = {"server", "master", "volume-server", "filer", "gateway", "offsite"}
        self.assertEqual({line[1] for line in lines}, expected)
        # The parser reports a wrong flag before it reaches --help.
        self.assertEqual(run("hay", "master", "--unknown", "--help").returncode, 2)
        for line in lines:
            result = run(*line, "--help")
            self.assertEqual(result.returncode, 0, (line, result.stderr))

    def test_each_disk_has_a_directory_and_a_port(self) -> None:
        server = pod(render(HA, DISKS)["StatefulSet/volume-server"])["containers"][0]
        directories = [flag.split("=")[1] for flag in server["command"] if re.match("--(hot|warm)-dir", flag)]
        self.assertEqual(directories, ["/hot", "/hot2", "/warm", "/warm2", "/warm3"])
        self.assertLess(set(directories), {mount["mountPath"] for mount in server["volumeMounts"]})
        ports = sorted(port["containerPort"] for port in server["ports"])
        self.assertEqual(ports, [7002, 7012, 7032, 7100, 7202, 7212, 7412])
        self.assertIn({"name": "HAY_HOST", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}, server["env"])
        self.assertEqual(template(HA, DISKS).count("--erasure=2+1"), 2)
        self.assertIn("--replicas=2", template(SINGLE, DISKS))
        self.assertIn("--replicas=1", template(SINGLE, "tiers.hot.disks=2,server.volumeReplicas=1"))
        self.assertNotIn("--replicas", template(SINGLE, "tiers.hot.disks=2"))
        with self.assertRaisesRegex(Refused, "tiers.warm.disks: "):
            render_in_cluster([key_secret("haystore"), claim("warm4-volume-server-0")], DISKS)

    def test_values_of_a_release_without_newer_settings_render_the_same(self) -> None:
        fields = ["tiers.hot", "tiers.erasure", "tiers.warm.disks", "server.volumeReplicas"]
        fields += ["volumeServer.failureDomain", "offsite", "postgresql.distributed", "csi", "mirrors", "apply"]
        fields += ["ipv6", "arbitraryUser", "internalTls.trustBundle", "volumeServer.zones.nodes"]
        fields += ["podLabels", "httpRoute", "encryption", "bucketsReadOnly", "server.storage.existingClaim"]
        fields += ["tiers.cold.addressing", "tiers.cold.storageClass", "tiers.cold.credentialsKey", "postgresql.onLostCommits"]
        for role in "master", "volumeServer", "filer", "gateway", "server":
            fields += [f"{role}.{name}" for name in ("podLabels", "affinity", "extraContainers", "extraInitContainers")]
        absent = ",".join(f"{field}=null" for field in fields)
        for preset in HA, SINGLE:
            self.assertEqual(template(preset, COMMON_FEATURES, absent), template(preset, COMMON_FEATURES))

    def test_distributed_mode_differs_from_postgresql_only_in_its_flag(self) -> None:
        for preset in HA, SINGLE:
            before, after = template_without_hashes(preset, DISTRIBUTED).split("--path-index-mode=distributed")
            postgresql = template_without_hashes(preset, DISTRIBUTED, "postgresql.distributed=false")
            self.assertEqual(f"{before}--path-index-mode=postgres{after}", postgresql)

    def test_s3_is_reachable_only_when_enabled(self) -> None:
        self.assertNotIn("s3", template(HA).replace("s3.yaml", ""))
        for preset, workload in (HA, "Deployment/gateway"), (SINGLE, "StatefulSet/server"):
            objects = render(preset, COMMON_FEATURES, "networkPolicy.enabled=true")
            service = objects["Service/s3"]["spec"]
            port = service["ports"][0]["targetPort"]
            self.assertEqual(service["selector"], objects[workload]["spec"]["selector"]["matchLabels"])
            self.assertIn(f"--s3=0.0.0.0:{port}", pod(objects[workload])["containers"][0]["command"])
            self.assertIn({"port": port}, objects["NetworkPolicy/haystore"]["spec"]["ingress"][1]["ports"])
            rule = objects["Ingress/gateway"]["spec"]["rules"][1]
            backend = rule["http"]["paths"][0]["backend"]["service"]
            self.assertEqual((rule["host"], backend["name"]), ("*.s3.example.com", "s3"))

    def test_identity_rules_reach_the_gateway_and_restart_it(self) -> None:
        for preset, workload in (HA, "Deployment/gateway"), (SINGLE, "StatefulSet/server"):
            objects = render(preset, OIDC)
            (rule,) = tomllib.loads(objects["ConfigMap/oidc-rules"]["data"]["rules.toml"])["rule"]
            self.assertEqual(rule["claims"], {"/kubernetes.io/namespace": "ml"})
            for flag in f"issuer={rule['issuer']}", "rules-file=/oidc/rules.toml", "token-file=/oidc/token":
                self.assertIn(f"--oidc-{flag}", pod(objects[workload])["containers"][0]["command"])
            self.assertNotEqual(pod(objects[workload]), pod(render(preset, OIDC + "2")[workload]))
        with self.assertRaisesRegex(Refused, "need oidc.issuer"):
            render("oidc.inCluster=true")

    def test_single_sign_on_has_its_own_issuer_and_rules(self) -> None:
        sso = "sso.issuer=https://127.0.0.1:5556,sso.clientId=hay,sso.existingSecret=dex,sso.scopes={email,groups}"
        rule = "sso.rules[0].role=staff,sso.rules[0].tenant=acme,sso.rules[0].claims.groups=staff"
        objects = render(HA, OIDC, sso, rule, "oidc.rules[0].max_duration=1h30m,sso.linkMaxIdle=30d")
        rules = tomllib.loads(objects["ConfigMap/oidc-rules"]["data"]["rules.toml"])["rule"]
        self.assertEqual([rule["issuer"][-4:] for rule in rules], ["6443", "5556"])
        self.assertEqual([rule.get("max_duration") for rule in rules], ["1h30m", None])
        for parent, name in ("oidc.rules[0]", "max_duration"), ("sso", "linkMaxIdle"):
            with self.assertRaisesRegex(Refused, name):
                render(OIDC, sso, f"{parent}.{name}=0s")
        flags = "client-id=hay", "link-max-idle=30d", "scopes=email,groups", "client-secret-file=/oidc/client-secret"
        for flag in flags:
            self.assertIn(f"--sso-{flag}", pod(objects["Deployment/gateway"])["containers"][0]["command"])
        with self.assertRaisesRegex(Refused, "both sso.issuer and sso.clientId"):
            render(rule)

    def test_trusted_proxies_reach_the_gateway_in_both_modes(self) -> None:
        for mode in (HA, SINGLE):
            self.assertNotIn("--trusted-proxies", template(mode))
            rendered = template(mode, "gateway.trustedProxies={10.42.0.0/16,fd00::1}")
            self.assertEqual(rendered.count("--trusted-proxies=10.42.0.0/16,fd00::1"), 1)

    def test_cors_origins_reach_the_gateway_in_both_modes(self) -> None:
        for mode in (HA, SINGLE):
            self.assertNotIn("--cors-origins", template(mode))
            flag = "--cors-origins=https://app.example.com,http://localhost:5173"
            self.assertEqual(template(mode, COMMON_FEATURES).count(flag), 1)

    def test_internal_plaintext_is_refused_by_default(self) -> None:
        objects = render("gateway.tls.secretName=https")
        for name in "StatefulSet/master", "StatefulSet/volume-server", "StatefulSet/filer", "Deployment/gateway":
            command = pod(objects[name])["containers"][0]["command"]
            self.assertIn("--internal-tls=required", command)
            self.assertNotIn("--insecure-no-tls", command)

    def test_plain_http_is_allowed_only_without_a_certificate(self) -> None:
        command = pod(render()["Deployment/gateway"])["containers"][0]["command"]
        self.assertIn("--allow-plain-http", command)
        self.assertNotIn("--insecure-no-tls", command)
        self.assertNotIn("--allow-plain-http", template("gateway.tls.secretName=https"))

    def test_strings_stay_intact(self) -> None:
        text = "a: \"b\" #'c'\n{{ d }} <&>"
        variable = {"name": "HAY_FREE_SPACE_RESERVE", "value": text}
        settings = {"extraArgs": [text], "podAnnotations": {"on": text}, "extraEnv": [variable]}
        objects = render(f"--set-json=volumeServer={json.dumps(settings)}", "--set-string=image.tag=1.10")
        workload = objects["StatefulSet/volume-server"]
        container = pod(workload)["containers"][0]
        self.assertEqual((container["command"][-1], container["image"]), (text, "haystore:1.10"))
        self.assertEqual([each for each in container["env"] if each["name"] == variable["name"]], [variable])
        self.assertEqual(workload["spec"]["template"]["metadata"]["annotations"]["on"], text)

    def test_missing_backups_raise_an_alert_only_if_they_are_scheduled(self) -> None:
        rules = "monitoring.rules.enabled=true"
        self.assertIn("HaystoreBackupMissing", template(rules))
        self.assertNotIn("HaystoreBackupMissing", template(rules, "backup.enabled=false"))

    def test_the_restore_is_skipped_only_if_another_filer_has_the_metadata(self) -> None:
        script = pod(render("filer.restore.enabled=true")["StatefulSet/filer"])["initContainers"][0]["command"][2]
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.assertEqual(run("hay", "cluster", "new-key", f"{root}/key").returncode, 0)

        def start(role: str, listen: str, *flags: str) -> None:
            command = ("hay", role, f"--dir={root}/{listen}", f"--cluster-key={root}/key", f"--listen={listen}", *flags)
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.addCleanup(self.enterContext(process).kill)

        master, absent = free_address(), free_address()
        start("master", master)
        # A filer alone forms a group. One whose peers are absent stays empty.
        for is_member in True, False:
            listen, operations = free_address(), free_address()
            peers = ["--begin-empty"] if is_member else [f"--peers={absent},{listen},{free_address()}"]
            start("filer", listen, f"--masters={master}", f"--operations={operations}", *peers)
            wait_for_metric(operations, "^hay_raft_is_voter.* 1$" if is_member else "^(hay|process)_")
            local = script.replace("/data", f"{root}/data").replace("/tmp/found", f"{root}/found")
            local = local.replace("filer-1.filer:7100", absent).replace("filer-2.filer:7100", operations)
            # In place of find-backup, a command that ends the script with status 7.
            result = run("sh", "-c", local, "sh", "sh", "-c", "exit 7", env={"POD": "filer-0"})
            self.assertEqual((result.returncode, "Skipping" in result.stdout), (0 if is_member else 7, is_member))

    def test_invalid_values_are_refused_by_name(self) -> None:
        for values, field in [
            ("replcas=2", "replcas"),
            ("replicas=0", "replicas"),
            ("master.replicas=2", "master.replicas"),
            ("filer.replicas=4", "filer.replicas"),
            ("replicas=4", "volumeServer.replicas"),
            ("tiers.erasure.scheme=4+2", "tiers.erasure.scheme: .* needs 6"),
            ("tiers.erasure.scheme=2+1,replicas=3", "tiers.erasure.scheme: .* fewer failures"),
            ("mode=single,server.volumeReplicas=2", "server.volumeReplicas"),
            ("filer.storage.size=10GB", "filer.storage.size"),
            ("internalTls.mode=on", "internalTls.mode"),
            ("internalTls.caMigrationStep=1", "internalTls.caMigrationStep"),
            ("internalTls.mode=off,internalTls.secretPrefix=tls", "internalTls.mode"),
            ("backup.schedule=daily-ish", "backup.schedule"),
            ("ingress.enabled=true", "ingress.host"),
            ("tiers.cold.url=s3://archive", "tiers.cold.existingSecret"),
            ("offsite.url=s3://backup", "offsite.existingSecret"),
            ("offsite.every=1m", "offsite.url"),
            (f"{OFFSITE},offsite.every=0s", "offsite.every"),
            (f"{OFFSITE},offsite.restore.from=s3://backup/hay", "offsite.restore.args: needs --take-over"),
            (f"{RESTORE},filer.restore.enabled=true", "offsite.restore.from"),
            (f"{RESTORE},postgresql.existingSecret=database", "offsite.restore.from"),
            ("gateway.autoscaling.enabled=true,gateway.autoscaling.minReplicas=9", "autoscaling.minReplicas"),
            ("mode=single,filer.restore.enabled=true", "filer.restore.enabled"),
            ("postgresql.distributed=true", "postgresql.distributed: needs"),
        ]:
            # The pattern's dots also match the slashes in the schema's messages.
            with self.subTest(values), self.assertRaisesRegex(Refused, field):
                render(values)


class Offsite(unittest.TestCase):
    def test_only_filers_and_the_single_pod_get_the_credentials(self) -> None:
        for preset, workload in (HA, "StatefulSet/filer"), (SINGLE, "StatefulSet/server"):
            objects = render(preset, OFFSITE, RESTORE)
            self.assertEqual([name for name, item in objects.items() if "offsite-keys" in str(item)], [workload])
            restore, server = containers(pod(objects[workload]))[-2:]
            self.assertLess({"--offsite-url=s3://backup/hay", "--offsite-base-every=12h"}, set(server["command"]))
            key_file = {"name": "HAY_OFFSITE_GOOGLE_APPLICATION_CREDENTIALS", "value": "/offsite/key.json"}
            for each in restore, server:
                self.assertEqual(each["envFrom"], [{"prefix": "HAY_OFFSITE_", "secretRef": {"name": "offsite-keys"}}])
                self.assertIn(key_file, each["env"])
            # An egress policy would need a rule for the bucket.
            self.assertEqual(objects["NetworkPolicy/haystore"]["spec"]["policyTypes"], ["Ingress"])

    def test_only_the_first_pod_restores_and_only_without_a_store(self) -> None:
        for values, role in ("filer.replicas=1", "filer"), (SINGLE, "server"):
            restore, server = containers(pod(render(values, RESTORE)[f"StatefulSet/{role}"]))[-2:]
            # A drill must not write to the bucket.
            self.assertNotIn("--offsite", str(server["command"]))
            data = self.enterContext(tempfile.TemporaryDirectory())
            command = ("sh", "-c", restore["command"][2].replace("/data", data), "sh", "sh", "-c", "exit 7")
            if role == "filer":
                self.assertEqual(run(*command, env={"POD": "filer-1"}).returncode, 0)
            # An interrupted restore leaves the first directory, and a complete one the second.
            for directory, status in ("standby", 7), ("filer", 0):
                Path(data, directory).mkdir()
                self.assertEqual(run(*command, env={"POD": f"{role}-0"}).returncode, status)


class Csi(unittest.TestCase):
    WORKLOADS = ("DaemonSet/store-csi-node", "DaemonSet/store-csi-mounter", "Deployment/csi-controller")

    def test_only_the_node_plugin_is_privileged_and_the_store_is_unchanged(self) -> None:
        objects = render(HA, CSI)
        node, mounter, controller = (pod(objects[name]) for name in self.WORKLOADS)
        for each in containers(node)[1:] + containers(mounter) + containers(controller):
            self.assertIs(each["securityContext"]["allowPrivilegeEscalation"], False)
            self.assertEqual(each["securityContext"]["capabilities"]["drop"], ["ALL"])
        for name in self.WORKLOADS[:2]:
            self.assertEqual(objects[name]["metadata"]["namespace"], "kube-system")
            self.assertIs(pod(objects[name])["automountServiceAccountToken"], False)
        self.assertNotIn("hostPath", json.dumps(controller))
        self.assertIs(controller["securityContext"]["runAsNonRoot"], True)
        self.assertEqual([spec for spec in pods(objects) if spec != controller], pods(render(HA)))
        self.assertEqual(objects["Role/csi-controller"]["rules"][0]["resourceNames"], ["acme"])
        self.assertNotIn("secrets", json.dumps(objects["ClusterRole/csi.haystore"]))

    def test_an_upgrade_does_not_restart_the_mounter(self) -> None:
        self.assertEqual(render(HA, CSI)["DaemonSet/store-csi-mounter"]["spec"]["updateStrategy"], {"type": "OnDelete"})

    def test_hay_accepts_the_command_lines(self) -> None:
        self.assertEqual(template(HA, CSI).count("--server=http://gateway.store.svc:8080"), 2)
        objects = render(HA, CSI, "gateway.tls.secretName=https,csi.caCertificate=PEM")
        for name in self.WORKLOADS:
            result = run(*pod(objects[name])["containers"][0]["command"], "--help")
            self.assertEqual(result.returncode, 0, result.stderr)

    def test_only_a_class_that_opts_in_enforces_sizes(self) -> None:
        # Kubernetes refuses an upgrade that adds a parameter to an existing class.
        self.assertNotIn("enforceSize", template(HA, CSI))
        objects = render(HA, CSI, "csi.storageClasses[0].enforceSize=true")
        self.assertEqual(objects["StorageClass/files"]["parameters"]["enforceSize"], "true")

    def test_pod_identity_keeps_the_secret_from_the_nodes(self) -> None:
        self.assertIn("node-publish-secret-name", template(HA, CSI))
        text = template(HA, CSI, OIDC, "csi.storageClasses[0].podIdentity=true")
        self.assertNotIn("node-publish", text)
        self.assertEqual(parse(text)["CSIDriver/csi.haystore"]["spec"]["tokenRequests"], [{"audience": "haystore"}])

    def test_conflicting_values_are_refused_by_name(self) -> None:
        for setting, field in [
            (f"csi.namespace={NAMESPACE}", "csi.namespace"),
            ("gateway.tls.secretName=https", "csi.caCertificate"),
            ("csi.storageClasses[0].podIdentity=true", "csi.storageClasses"),
        ]:
            with self.assertRaisesRegex(Refused, f"{field}: "):
                template(HA, CSI, setting)


class Manifest(unittest.TestCase):
    def test_it_applies_over_the_released_manifest(self) -> None:
        objects = parse((DEPLOY / "kubernetes.yaml").read_text())
        self.assertNotIn("Secret", {item["kind"] for item in objects.values()})
        for role, count, size in ("master", 3, "10Gi"), ("volume-server", 5, "1Ti"), ("filer", 3, "100Gi"):
            spec = objects[f"StatefulSet/{role}"]["spec"]
            disk = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
            released = {
                "serviceName": role,
                "replicas": count,
                "podManagementPolicy": "Parallel",
                "selector": {"matchLabels": {"app": "haystore", "role": role}},
                "volumeClaimTemplates": [{"apiVersion": "v1", **claim("data"), "spec": disk}],
            }
            self.assertEqual({field: spec[field] for field in released}, released)
            self.assertEqual(objects[f"Service/{role}"]["spec"]["clusterIP"], "None")
            command = spec["template"]["spec"]["containers"][0]["command"]
            self.assertRegex(" ".join(command), rf"--advertise=\$\(POD\)\.{role}:700[123] ")
            # Released pods have no TLS.
            self.assertIn("--insecure-no-tls", command)
            self.assertNotIn("--internal-tls=required", command)
        selector = objects["Deployment/gateway"]["spec"]["selector"]
        self.assertEqual(selector, {"matchLabels": {"app": "haystore", "role": "gateway"}})
        self.assertEqual(objects["Service/gateway"]["spec"]["ports"][0]["targetPort"], 8080)
        for spec in pods(objects):
            self.assertIn("cluster-key", [each.get("secret", {}).get("secretName") for each in spec["volumes"]])


class InCluster(unittest.TestCase):
    def test_a_new_key_is_random_immutable_and_kept(self) -> None:
        first, second = (render_in_cluster([])["Secret/cluster-key"] for _ in range(2))
        self.assertNotEqual(first["data"], second["data"])
        self.assertIs(first["immutable"], True)
        self.assertEqual(first["metadata"]["annotations"], {"helm.sh/resource-policy": "keep"})

    def test_the_key_is_never_replaced(self) -> None:
        ours = key_secret("haystore")
        self.assertEqual(render_in_cluster([ours])["Secret/cluster-key"]["data"], ours["data"])
        self.assertNotIn("Secret/cluster-key", render_in_cluster([key_secret(None)]))
        self.assertNotIn("Secret/cluster-key", render())
        with self.assertRaisesRegex(Refused, "clusterKey.existingSecret: the claim data-filer-1"):
            render_in_cluster([claim("data-filer-1")])
        with self.assertRaisesRegex(Refused, "offsite.restore.from: a new cluster key"):
            render_in_cluster([], RESTORE)

    def test_unsafe_upgrades_are_refused_by_name(self) -> None:
        running = stateful_sets()
        running += [key_secret("haystore"), claim("data-master-2"), claim("data-volume-server-2")]
        for values, field in [
            ("master.replicas=1,allowMembershipChange=true", "master.replicas"),
            ("filer.replicas=5", "filer.replicas"),
            ("volumeServer.replicas=2", "volumeServer.replicas"),
            ("mode=single", "mode"),
            ("filer.storage.size=1Ti", "filer.storage"),
            ("tiers.warm.enabled=true", "tiers.warm"),
        ]:
            with self.subTest(values), self.assertRaisesRegex(Refused, f": {field}: "):
                render_in_cluster(running, values)
        allowed = "volumeServer.replicas=4,filer.replicas=5,allowMembershipChange=true,filer.storage.size=20480Mi"
        self.assertEqual(render_in_cluster(running, allowed)["StatefulSet/volume-server"]["spec"]["replicas"], 4)

    def test_another_secret_must_hold_the_running_key(self) -> None:
        copy = {**key_secret(None), "metadata": {"name": "copy"}}
        other = {"kind": "Secret", "metadata": {"name": "other"}, "data": {"cluster.key": "bmV3"}}
        existing = [key_secret("haystore"), copy, other, claim("data-master-0")]
        objects = render_in_cluster(existing + stateful_sets(), "clusterKey.existingSecret=copy")
        self.assertIn("StatefulSet/master", objects)
        for old, new in ("", "other"), ("", "absent"), ("other", ""):
            running = existing + stateful_sets(f"clusterKey.existingSecret={old}")
            with self.subTest(old=old, new=new), self.assertRaisesRegex(Refused, "does not hold the key"):
                render_in_cluster(running, f"clusterKey.existingSecret={new}")

    def test_internal_tls_changes_one_step_at_a_time(self) -> None:
        off, auto, required = (f"internalTls.mode={mode}" for mode in ("off", "auto", "required"))
        one, two, own = (f"internalTls.secretPrefix=tls,internalTls.caMigrationStep={step}" for step in (1, 2, 0))
        for first, second, field in [
            (off, auto, None),
            (auto, required, None),
            (required, one, None),
            (one, two, None),
            (two, own, None),
            (own, f"{own},master.maintenance=true", None),
            (off, required, "mode"),
            (f"{off},{two}", f"{auto},{own}", "mode"),
            (required, two, "caMigrationStep"),
            (required, own, "caMigrationStep"),
            (one, own, "caMigrationStep"),
        ]:
            for old, new in (first, second), (second, first):
                refusal = self.assertRaisesRegex(Refused, f"internalTls.{field}: ")
                with self.subTest(old=old, new=new), refusal if field else contextlib.nullcontext():
                    self.assertIn("StatefulSet/master", render_in_cluster(stateful_sets(old), new))

    def test_a_volume_server_learns_the_zone_of_its_node(self) -> None:
        nodes = [{"kind": "Node", "metadata": {"name": "a", "labels": {ZONE: "east"}}}]
        objects = render_in_cluster([*nodes, {"kind": "Node", "metadata": {"name": "b"}}], HA)
        self.assertEqual(objects["ConfigMap/zones"]["data"], {"a": "east", "b": ""})
        script = pod(objects["StatefulSet/volume-server"])["containers"][0]["command"][2]
        with tempfile.TemporaryDirectory() as zones:
            Path(zones, "a").write_text("east")
            command = ("sh", "-c", script.replace("/zones", zones), "sh", "printenv", "HAY_ZONE")
            for node, pod_label, zone in ("a", "", "east"), ("a", "west", "west"), ("new", "", ""):
                self.assertEqual(run(*command, env={"NODE": node, "HAY_ZONE": pod_label}).stdout, zone + "\n")

    def test_the_single_pod_starts_with_a_generated_key_and_is_backed_up(self) -> None:
        objects = render_in_cluster([], SINGLE)
        seed, server = containers(pod(objects["StatefulSet/server"]))
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "data").mkdir()
        (root / "key").write_bytes(base64.b64decode(objects["Secret/cluster-key"]["data"]["cluster.key"]))

        def local(container: Object) -> list[str]:
            words = container["command"]
            changes = {"/data": f"{root}/data", "/cluster-key/cluster.key": f"{root}/key"}
            changes |= {"0.0.0.0:8080": "127.0.0.1:0", "0.0.0.0:7100": "127.0.0.1:0"}
            for old, new in changes.items():
                words = [word.replace(old, new) for word in words]
            return words

        result = run(*local(seed))
        self.assertEqual(result.returncode, 0, result.stderr)
        original = (root / "key").read_text()
        # The second rotation starts from the same file, so it lacks the key of the first.
        for is_taken in True, False:
            (root / "key").write_text(original)
            for step in "add", "activate", "retire":
                self.assertEqual(run("hay", "cluster", "rotate-key", step, f"{root}/key").returncode, 0)
            self.assertEqual(run(*local(seed)).returncode == 0, is_taken)
            stored = (root / "data/cluster.key").read_text()
            self.assertEqual(stored == (root / "key").read_text(), is_taken)
        (root / "key").write_text(stored)
        log = self.enterContext((root / "log").open("w"))
        with subprocess.Popen(local(server), stdout=subprocess.PIPE, stderr=log, text=True) as process:
            try:
                line = next(iter(process.stdout or []), "")
                self.assertIn("listening on", line, (root / "log").read_text())
                backup = pod(objects["CronJob/backup"])["containers"][0]
                result = run(*local(backup), env={"HAY_SERVER": line.split()[-1]})
                self.assertEqual(result.returncode, 0, result.stderr)
            finally:
                process.kill()
        self.assertEqual((root / "data/cluster.key").read_bytes(), (root / "key").read_bytes())
