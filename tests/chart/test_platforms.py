"""The chart on IPv6, on OpenShift, under Argo CD and with a separate trust bundle."""

import unittest

from test_chart import (
    COMMON_FEATURES,
    CSI,
    DISKS,
    HA,
    SINGLE,
    Refused,
    pod,
    pods,
    render,
    render_in_cluster,
    stateful_sets,
    template,
    template_without_hashes,
)


class Platforms(unittest.TestCase):
    def test_ipv6_changes_every_listener_and_nothing_else(self) -> None:
        for arguments in (HA, COMMON_FEATURES, DISKS), (SINGLE, COMMON_FEATURES):
            self.assertNotIn("[::]", template(*arguments))
            expected = template_without_hashes(*arguments).replace("0.0.0.0", "[::]")
            self.assertEqual(template_without_hashes(*arguments, "ipv6=true"), expected)

    def test_no_pod_of_the_namespace_names_its_user_on_openshift(self) -> None:
        specs = pods(render(CSI, "arbitraryUser=true"))
        self.assertEqual(len(specs), 6)
        for spec in specs:
            self.assertNotRegex(str(spec), "'(runAsUser|runAsGroup|fsGroup)'")
            self.assertIs(spec["securityContext"]["runAsNonRoot"], True)

    def test_the_user_changes_only_before_a_pod_has_run(self) -> None:
        fixed, arbitrary = "arbitraryUser=false", "arbitraryUser=true"
        for old, new in (fixed, arbitrary), (arbitrary, fixed):
            running = [item | {"status": {"replicas": 3}} for item in stateful_sets(old)]
            render_in_cluster(running, old)
            with self.assertRaisesRegex(Refused, "arbitraryUser: "):
                render_in_cluster(running, new)
        render_in_cluster([item | {"status": {"replicas": 0}} for item in stateful_sets(fixed)], arbitrary)

    def test_a_trust_bundle_replaces_the_ca_of_each_role(self) -> None:
        bundle = "internalTls.trustBundle.name=roots,internalTls.trustBundle.key=all.pem"
        for kind, source in ("ConfigMap", "configMap"), ("Secret", "secret"):
            objects = render("internalTls.issuer.name=ca", bundle, f"internalTls.trustBundle.kind={kind}")
            for name in "StatefulSet/master", "StatefulSet/volume-server", "StatefulSet/filer", "Deployment/gateway":
                (volume,) = (each for each in pod(objects[name])["volumes"] if each["name"] == "internal-tls")
                own, trusted = volume["projected"]["sources"]
                self.assertEqual(own["secret"]["name"], "internal-tls-" + name.split("/")[1])
                self.assertEqual([item["path"] for item in own["secret"]["items"]], ["tls.crt", "tls.key"])
                self.assertEqual(trusted, {source: {"name": "roots", "items": [{"key": "all.pem", "path": "ca.crt"}]}})
        with self.assertRaisesRegex(Refused, "internalTls.trustBundle: needs"):
            render(bundle)

    def test_zones_are_not_silently_empty(self) -> None:
        old = "--kube-version=1.34.2-eks-1"
        with self.assertRaisesRegex(Refused, "list the zones in volumeServer.zones.nodes"):
            render(HA, old)
        self.assertIn("could not read the nodes' zones", template(HA, "--kube-version=1.35.0-eks-1"))
        for preset in (HA,), ():
            objects = render(*preset, old, "volumeServer.zones.nodes.a=east")
            self.assertEqual(objects["ConfigMap/zones"]["data"], {"a": "east"})

    def test_services_can_prefer_nearby_gateways(self) -> None:
        values = [f"{name}.service.trafficDistribution=PreferSameNode" for name in ("gateway", "s3")]
        objects = render("s3.enabled=true", *values)
        for name in "Service/gateway", "Service/s3":
            self.assertEqual(objects[name]["spec"]["trafficDistribution"], "PreferSameNode")
