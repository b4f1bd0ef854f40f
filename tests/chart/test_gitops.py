"""The chart as a subchart and under Argo CD, and what a platform adds to it."""

import json
import shutil
import tempfile
import unittest
from pathlib import Path

from api_server import Object
from test_chart import (
    CHART,
    COMMON_FEATURES,
    CSI,
    HA,
    NAMESPACE,
    SINGLE,
    Refused,
    claim,
    key_secret,
    parse,
    pod,
    render,
    render_in_cluster,
    run,
    stateful_sets,
    template,
    template_without_hashes,
)
from test_machines import MACHINES
from test_mirrors import MIRROR

APPLY = '--set-json=apply.document={"tenants": {"acme": {}}}'
ROUTE = "httpRoute.enabled=true,httpRoute.parentRefs[0].name=public,httpRoute.hostnames={files.example.com}"
EXISTING = "server.storage.existingClaim=old"


def values(settings: Object) -> list[str]:
    return [f"--set-json={path}={json.dumps(value)}" for path, value in settings.items()]


def pod_templates(objects: dict[str, Object]) -> dict[str, Object]:
    specs = {name: item.get("spec", {}) for name, item in objects.items()}
    specs = {name: spec.get("jobTemplate", {}).get("spec", spec) for name, spec in specs.items()}
    return {name: spec["template"] for name, spec in specs.items() if "template" in spec}


class Subchart(unittest.TestCase):
    def render_parent(self, dependency: Object, *flags: str, helpers: str = "", name: str = "app") -> dict[str, Object]:
        parent = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(CHART, parent / "charts/haystore")
        dependencies = [{"name": "haystore", "version": "*", **dependency}]
        chart = {"apiVersion": "v2", "name": name, "version": "1.0.0", "appVersion": "9", "dependencies": dependencies}
        (parent / "Chart.yaml").write_text(json.dumps(chart))
        (parent / "templates").mkdir()
        (parent / "templates/_helpers.tpl").write_text(helpers)
        result = run("helm", "template", "haystore", str(parent), f"--namespace={NAMESPACE}", *flags)
        if result.returncode:
            raise Refused(result.stderr)
        return parse(result.stdout)

    def test_an_alias_global_values_and_the_helpers_of_the_parent_change_nothing(self) -> None:
        names = "image", "url", "selector", "pod", "podLabels", "labels", "container"
        helpers = "".join(f'{{{{ define "haystore.{name}" }}}}parent{{{{ end }}}}' for name in names)
        dependency = {"alias": "files", "condition": "files.enabled"}
        flag = "--set=files.enabled=true,files.monitoring.rules.enabled=true,global.imageRegistry=mirror.example"
        self.assertEqual(self.render_parent(dependency, flag, helpers=helpers), render("monitoring.rules.enabled=true"))

    def test_the_service_of_a_parent_of_the_same_name_selects_no_pod(self) -> None:
        templates = pod_templates(self.render_parent({}, name="haystore")).values()
        names = {each["metadata"]["labels"]["app.kubernetes.io/name"] for each in templates}
        self.assertEqual(names, {"haystore-store"})

    def test_a_condition_or_a_tag_disables_it(self) -> None:
        dependency = {"condition": "haystore.enabled", "tags": ["storage"]}
        for flag in "--set=haystore.enabled=false", "--set=tags.storage=false":
            self.assertEqual(self.render_parent(dependency, flag), {})
        with self.assertRaisesRegex(Refused, "`condition: files.enabled`"):
            self.render_parent({"alias": "files"}, "--set=files.enabled=false")


class ArgoCd(unittest.TestCase):
    def test_each_sync_renders_the_same_objects_without_secrets_or_hooks(self) -> None:
        for preset in HA, MACHINES, SINGLE:
            arguments = preset, COMMON_FEATURES, MIRROR, APPLY, ROUTE, "gateway.tls.caKey="
            text = template(*arguments)
            self.assertEqual(template.__wrapped__(*arguments), text)
            self.assertNotIn("helm.sh/hook", text)
            self.assertNotIn("Secret", {item["kind"] for item in parse(text).values()})

    def test_the_claim_of_a_mirror_is_not_pruned(self) -> None:
        (disk,) = (item for item in render(MIRROR).values() if item["kind"] == "PersistentVolumeClaim")
        self.assertEqual(disk["metadata"]["annotations"]["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false")


class Pods(unittest.TestCase):
    def test_labels_reach_every_pod_and_no_immutable_field(self) -> None:
        features = CSI, MIRROR, APPLY
        own = "gateway.podLabels.team=web,mirrors[0].podLabels.team=web"
        before = parse(template_without_hashes(*features))
        after = parse(template_without_hashes(*features, *values({"podLabels.team": "1e3"}), own))
        templates = pod_templates(after)
        self.assertEqual(len(templates), 10)
        for name, each in templates.items():
            is_overridden = name.startswith(("Deployment/gateway", "Deployment/mirror"))
            self.assertEqual(each["metadata"]["labels"].pop("team"), "web" if is_overridden else "1e3")
        # A Job's template is immutable, so the labeled one has another name.
        changed = [name for name, item in after.items() if item != before.get(name)]
        self.assertEqual([(name[:4], name in before) for name in changed], [("Job/", False)])

    def test_affinity_adds_to_the_rule_that_keeps_pods_apart(self) -> None:
        required = "requiredDuringSchedulingIgnoredDuringExecution"
        nodes = {required: {"nodeSelectorTerms": [{"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}]}}
        term = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "database"}}}
        affinity = values({"server.affinity": {"nodeAffinity": nodes, "podAntiAffinity": {required: [term]}}})
        for preset in (MACHINES,), (MACHINES, "podAntiAffinity=preferred"), (SINGLE,):
            rules = pod(render(*preset)["StatefulSet/server"]).get("affinity", {}).get("podAntiAffinity", {})
            rules.setdefault(required, []).append(term)
            objects = render(*preset, *affinity)
            expected = {"nodeAffinity": nodes, "podAntiAffinity": rules}
            self.assertEqual(pod(objects["StatefulSet/server"])["affinity"], expected)
            self.assertEqual(pod(objects["CronJob/backup"])["affinity"], {"nodeAffinity": nodes})
        settings = {"nodeAffinity": nodes}
        objects = render(MIRROR, *values({"gateway.affinity": settings, "mirrors[0].affinity": settings}))
        workloads = [item for item in objects.values() if item["kind"] == "Deployment"]
        self.assertEqual([pod(item)["affinity"] for item in workloads], [settings, settings])

    def test_extra_containers_leave_the_server_first_and_the_guards_working(self) -> None:
        sidecar = {"name": "logs", "image": "logs", "args": ["a: 'b' <&>"]}
        proxy = {"name": "proxy", "image": "proxy", "restartPolicy": "Always"}
        extras = values({"server.extraContainers": [sidecar], "server.extraInitContainers": [proxy]})
        (seed,), (server,) = map(pod(render(SINGLE)["StatefulSet/server"]).get, ("initContainers", "containers"))
        spec = pod(render(SINGLE, *extras)["StatefulSet/server"])
        self.assertEqual((spec["initContainers"], spec["containers"]), ([proxy, seed], [server, sidecar]))
        with self.assertRaisesRegex(Refused, "server.voters: "):
            render_in_cluster(stateful_sets(MACHINES, *extras), MACHINES, *extras, "server.voters=5,server.replicas=5")

    def test_invalid_values_are_refused_by_name(self) -> None:
        for setting, message in [
            ("podLabels.app=shop", 'podLabels: .* "app"'),
            ("filer.podLabels.role=db", 'podLabels: .* "role"'),
            ("podLabels.owner=a@example.com", "podLabels.owner"),
            ("server.podLabels.team=a", "server.podLabels: the mode cluster"),
            ("mode=single,gateway.podLabels.team=a", "gateway.podLabels: the mode single"),
            ("filer.extraContainers[0].name=filer,filer.extraContainers[0].image=a", "extraContainers: the filer pods"),
            ("volumeServer.storage.existingClaim=old", "named data-volume-server-0"),
            (f"mode=machines,server.replicas=3,{EXISTING}", "server.storage.existingClaim: "),
            ("httpRoute.enabled=true", "httpRoute.parentRefs: "),
            (f"{ROUTE},httpRoute.s3Hostnames={{s3.example.com}}", "httpRoute.s3Hostnames: "),
            (f"{ROUTE},gateway.tls.secretName=https", "httpRoute.caConfigMap: "),
        ]:
            with self.subTest(setting), self.assertRaisesRegex(Refused, message):
                render(setting)


class ExistingClaims(unittest.TestCase):
    def test_the_single_pod_and_a_mirror_mount_theirs(self) -> None:
        objects = render(SINGLE, EXISTING, "tiers.warm.enabled=true", MIRROR, "mirrors[0].storage.existingClaim=state")
        self.assertNotIn("PersistentVolumeClaim", {item["kind"] for item in objects.values()})
        templates = objects["StatefulSet/server"]["spec"]["volumeClaimTemplates"]
        self.assertEqual([each["metadata"]["name"] for each in templates], ["warm"])
        volumes = [volume for each in pod_templates(objects).values() for volume in each["spec"]["volumes"]]
        claims = {each["name"]: each["persistentVolumeClaim"] for each in volumes if "persistentVolumeClaim" in each}
        self.assertEqual(claims, {"data": {"claimName": "old"}, "state": {"claimName": "state"}})

    def test_the_secrets_of_a_store_become_private_again_after_fs_group(self) -> None:
        (seed,) = pod(render(SINGLE, EXISTING)["StatefulSet/server"])["initContainers"]
        data = Path(self.enterContext(tempfile.TemporaryDirectory()))
        secrets = [data / "cluster.key", data / "credentials.toml"]
        for file in *secrets, data / "format":
            file.touch()
            file.chmod(0o660)
        result = run(*(word.replace("/data", str(data)).replace("/cluster-key", str(data)) for word in seed["command"]))
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual([file.stat().st_mode & 0o777 for file in secrets], [0o600, 0o600])

    def test_no_key_is_generated_for_a_claim_that_may_hold_a_store(self) -> None:
        with self.assertRaisesRegex(Refused, "server.storage.existingClaim: the claim old may hold a store"):
            render_in_cluster([claim("old")], SINGLE, EXISTING)

    def test_an_upgrade_does_not_leave_the_store_behind(self) -> None:
        own = [key_secret(None), claim("old"), *stateful_sets(SINGLE, EXISTING)]
        generated = [key_secret(None), claim("data-server-0"), *stateful_sets(SINGLE)]
        self.assertIn("StatefulSet/server", render_in_cluster(own, SINGLE, EXISTING))
        for running, arguments in [
            (own, (SINGLE,)),
            (own, (SINGLE, f"{EXISTING}er")),
            (own, (MACHINES, "allowMembershipChange=true")),
            (own, (HA,)),
            (generated, (SINGLE, EXISTING)),
            (generated, (SINGLE, "server.storage.existingClaim=data-server-0")),
        ]:
            with self.subTest(arguments), self.assertRaisesRegex(Refused, ": server.storage.existingClaim: "):
                render_in_cluster(running, *arguments)


class HttpRoute(unittest.TestCase):
    def test_each_api_has_a_route_without_a_time_limit(self) -> None:
        objects = render(ROUTE, "s3.enabled=true,s3.service.port=80,httpRoute.s3Hostnames={*.s3.example.com}")
        parent = {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public"}
        for name, host in ("gateway", "files.example.com"), ("s3", "*.s3.example.com"):
            spec = objects[f"HTTPRoute/{name}"]["spec"]
            (rule,) = spec["rules"]
            self.assertEqual((spec["parentRefs"], spec["hostnames"]), ([parent], [host]))
            port = objects[f"Service/{name}"]["spec"]["ports"][0]["port"]
            backend = {"group": "", "kind": "Service", "name": name, "port": port, "weight": 1}
            self.assertEqual((rule["backendRefs"], rule["timeouts"]), ([backend], {"request": "0s"}))
        self.assertNotIn("BackendTLSPolicy/gateway", objects)
        self.assertNotIn("timeouts", template(ROUTE, "httpRoute.requestTimeout="))

    def test_https_backends_are_verified(self) -> None:
        for setting, trust in [
            ("httpRoute.caConfigMap=ca", {"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}),
            ("gateway.tls.caKey=", {"wellKnownCACertificates": "System"}),
        ]:
            policy = render(ROUTE, "gateway.tls.secretName=https", setting)["BackendTLSPolicy/gateway"]
            self.assertEqual(policy["spec"]["validation"], {"hostname": f"gateway.{NAMESPACE}.svc", **trust})
