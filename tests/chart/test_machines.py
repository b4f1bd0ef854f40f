"""The mode `machines`, in which each pod runs all roles, and the Compose file of the same form."""

import tempfile
import unittest
from pathlib import Path

import yaml
from api_server import Object
from test_chart import (
    CHART,
    COMMON_FEATURES,
    CSI,
    DEPLOY,
    DISKS,
    HA,
    OFFSITE,
    OIDC,
    RESTORE,
    SINGLE,
    ZONE,
    Refused,
    claim,
    containers,
    key_secret,
    pod,
    render,
    render_in_cluster,
    run,
    stateful_sets,
    template,
)

MACHINES = f"--values={CHART}/values-cluster.yaml"
TIERS = f"{DISKS},server.volumeReplicas=1,volumeServer.failureDomain=host,tiers.cold.url=gs://a,tiers.cold.existingSecret=b"
PEERS = "--peers=server-0.server:7001,server-1.server:7001,server-2.server:7001"


def machine(*arguments: str) -> Object:
    return pod(render(MACHINES, *arguments)["StatefulSet/server"])


def command(*arguments: str) -> list[str]:
    return machine(*arguments)["containers"][0]["command"]


def release(*arguments: str) -> list[Object]:
    """The objects that the chart looks up in an installed release."""
    workloads = stateful_sets(*arguments)
    pods = [f"{each['metadata']['name']}-{n}" for each in workloads for n in range(each["spec"]["replicas"])]
    return [key_secret("haystore"), *workloads, *(claim(f"data-{name}") for name in pods)]


class Rendering(unittest.TestCase):
    def test_one_stateful_set_loses_at_most_one_pod_at_a_time(self) -> None:
        objects = render(MACHINES)
        (workload,) = (item["spec"] for item in objects.values() if item["kind"] in ("StatefulSet", "Deployment"))
        self.assertEqual((workload["replicas"], workload["podManagementPolicy"]), (3, "Parallel"))
        self.assertIs(objects["Service/server"]["spec"]["publishNotReadyAddresses"], True)
        selector = workload["selector"]
        self.assertEqual(objects["Service/gateway"]["spec"]["selector"], selector["matchLabels"])
        self.assertEqual(objects["PodDisruptionBudget/server"]["spec"], {"maxUnavailable": 1, "selector": selector})
        (term,) = machine()["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        self.assertEqual(term, {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector})
        (server,) = containers(machine())
        self.assertEqual(server["readinessProbe"]["httpGet"]["path"], "/readyz?for=traffic")
        self.assertIn("preStop", server["lifecycle"])
        self.assertLess({PEERS, "--host=$(NODE)", "--internal-tls=required"}, set(server["command"]))
        self.assertNotIn("--insecure-no-tls", server["command"])

    def test_hay_accepts_the_command_lines_and_every_mount_has_a_volume(self) -> None:
        for arguments in [
            (),
            (COMMON_FEATURES, OIDC),
            (TIERS, "replicasMin=2,ipv6=true,server.zones.nodes.a=east"),
            (OFFSITE, RESTORE, CSI),
            ("internalTls.mode=auto,internalTls.secretPrefix=tls,internalTls.caMigrationStep=2",),
        ]:
            workload = render(MACHINES, *arguments)["StatefulSet/server"]
            volumes = [volume["name"] for volume in pod(workload)["volumes"]]
            volumes += [disk["metadata"]["name"] for disk in workload["spec"]["volumeClaimTemplates"]]
            mounts = {mount["name"] for each in containers(pod(workload)) for mount in each["volumeMounts"]}
            self.assertEqual(sorted(volumes), sorted(mounts), arguments)
            for each in containers(pod(workload)):
                words = [word.replace("$(POD)", "server-0").replace("$(NODE)", "a") for word in each["command"]]
                result = run(*words[words.index("hay") :], "--help")
                self.assertEqual(result.returncode, 0, (words, result.stderr))

    def test_further_pods_are_no_peers_and_restart_nothing(self) -> None:
        self.assertEqual(machine("server.replicas=7"), machine())
        self.assertIn(f"{PEERS},server-3.server:7001,server-4.server:7001", command("server.replicas=7,server.voters=5"))

    def test_each_disk_has_a_port(self) -> None:
        ports = sorted(port["containerPort"] for port in machine(TIERS)["containers"][0]["ports"])
        self.assertEqual(ports, [7001, 7002, 7003, 7004, 7005, 7006, 7100, 7202, 7204, 7404, 8080])

    def test_one_certificate_names_all_roles(self) -> None:
        issuer = "internalTls.issuer.name=ca"
        ours, separate = (
            [item["spec"] for item in render(preset, issuer).values() if item["kind"] == "Certificate"]
            for preset in (MACHINES, HA)
        )
        self.assertEqual([each["dnsNames"] for each in ours], [[each["dnsNames"][0] for each in separate]])
        self.assertIn(ours[0]["secretName"], str(machine(issuer)["volumes"]))

    def test_the_zone_comes_from_the_label_or_else_from_the_list(self) -> None:
        self.assertIn(ZONE, str(machine()["containers"][0]["env"]))
        zones = self.enterContext(tempfile.TemporaryDirectory())
        Path(zones, "a").write_text("east")
        script = command("server.zones.nodes.a=east")[2].replace("/zones", zones)
        for node, label, flags in ("a", "west", "--zone=west"), ("a", "", "--zone=east"), ("b", "", ""):
            result = run("sh", "-c", script, "sh", "echo", env={"NODE": node, "ZONE": label})
            self.assertEqual(result.stdout.strip(), flags)

    def test_only_the_first_pod_restores(self) -> None:
        script = machine(RESTORE)["initContainers"][0]["command"][2]
        self.assertIn("for peer in server-1.server:7100 server-2.server:7100;", script)
        self.assertEqual(run("sh", "-c", script, "sh", "false", env={"POD": "server-1"}).returncode, 0)

    def test_values_of_a_release_without_these_settings_render_the_same(self) -> None:
        for preset in HA, SINGLE:
            self.assertEqual(template(preset, "server.replicas=null,server.voters=null,server.zones=null"), template(preset))

    def test_invalid_values_are_refused_by_name(self) -> None:
        for values, field in [
            ("server.replicas=2", "server.replicas: must be at least"),
            ("server.voters=5", "server.replicas: must be at least"),
            ("server.replicas=4,server.voters=4", "server.voters"),
            ("mode=single", "server.replicas: must be 1"),
            ("replicas=4", "server.replicas: 3 servers"),
            ("replicasMin=3", "replicasMin"),
            ("tiers.hot.disks=2,tiers.erasure.scheme=4+2", "tiers.erasure.scheme: .* needs 6"),
            ("server.volumeReplicas=2", "server.volumeReplicas"),
            ("gateway.extraEnv[0].name=HAY_MASTER_KEY", "gateway.extraEnv: .* use server.extraEnv"),
            ("volumeServer.zones.nodes.a=east", "volumeServer.zones"),
            ("volumeServer.failureDomain=disk", "volumeServer.failureDomain"),
            ("gateway.autoscaling.enabled=true", "gateway.autoscaling.enabled"),
            ("filer.restore.enabled=true", "filer.restore.enabled"),
        ]:
            with self.subTest(values), self.assertRaisesRegex(Refused, field):
                render(MACHINES, values)

    def test_hay_accepts_the_compose_file(self) -> None:
        services = yaml.safe_load((DEPLOY / "compose/cluster.yaml").read_text())["services"]
        del services["key"]
        for name, service in services.items():
            words = service["entrypoint"] + service["command"]
            self.assertLess({f"--peers={','.join(services)}", f"--advertise={name}"}, set(words))
            self.assertEqual(run(*words, "--help").returncode, 0, words)


class InCluster(unittest.TestCase):
    def test_unsafe_upgrades_are_refused_by_name(self) -> None:
        for old, new, field in [
            ((HA,), (MACHINES,), "mode"),
            ((SINGLE,), (MACHINES,), "mode"),
            ((MACHINES,), ("mode=cluster",), "mode"),
            ((MACHINES,), (SINGLE, "allowMembershipChange=true"), "mode"),
            ((MACHINES, "server.maintenance=true"), (SINGLE,), "server.replicas"),
            ((MACHINES, "server.replicas=4"), (MACHINES,), "server.replicas"),
            ((MACHINES,), (MACHINES, "server.replicas=5,server.voters=5"), "server.voters"),
            ((MACHINES,), (MACHINES, "internalTls.mode=off"), "internalTls.mode"),
            ((MACHINES,), (MACHINES, "internalTls.secretPrefix=tls"), "internalTls.caMigrationStep"),
        ]:
            with self.subTest(old=old, new=new), self.assertRaisesRegex(Refused, f": {field}: "):
                render_in_cluster(release(*old), *new)

    def test_a_release_can_grow(self) -> None:
        for old, values, count in [
            (SINGLE, "allowMembershipChange=true", 3),
            (MACHINES, "server.replicas=4", 4),
            (MACHINES, "server.replicas=5,server.voters=5,allowMembershipChange=true", 5),
        ]:
            before = render(old)["StatefulSet/server"]["spec"]
            after = render_in_cluster(release(old), MACHINES, values)["StatefulSet/server"]["spec"]
            self.assertEqual(after["replicas"], count)
            for immutable in "serviceName", "selector", "podManagementPolicy", "volumeClaimTemplates":
                self.assertEqual(after[immutable], before[immutable])
