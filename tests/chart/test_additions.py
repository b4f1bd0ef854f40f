"""The tiers' periods, the labels of all objects, the image's digest and extra objects."""

import json
import unittest

from api_server import Object
from test_chart import (
    COMMON_FEATURES,
    CSI,
    HA,
    OIDC,
    SINGLE,
    Refused,
    pod,
    pods,
    render,
)
from test_mirrors import MIRROR, WORKLOAD

PREFIX = "app.kubernetes.io/"
DIGEST = "sha256:" + "ab" * 32
BUCKET = "tiers.cold.url=s3://archive,tiers.cold.existingSecret=bucket"
EVERYTHING = (COMMON_FEATURES, CSI, OIDC, MIRROR, "gateway.tls.caKey=")


def fields(value: object, names: set[str]) -> list[Object]:
    """The values of the fields with these names, at any depth."""
    if isinstance(value, list):
        return [found for item in value for found in fields(item, names)]
    if not isinstance(value, dict):
        return []
    return [found for name, item in value.items() for found in ([item] if name in names else fields(item, names))]


class Labels(unittest.TestCase):
    def test_every_object_and_pod_has_them(self) -> None:
        expected = {PREFIX + "name": "haystore", PREFIX + "instance": "haystore", PREFIX + "version": "1.2"}
        expected |= {PREFIX + "managed-by": "Helm", "team": "storage"}
        for preset in HA, SINGLE:
            objects = render(preset, *EVERYTHING, f"image.tag=1.2@{DIGEST},commonLabels.team=storage")
            for name, item in objects.items():
                templates = [each for each in fields(item, {"template"}) if "metadata" in each]
                for each in item, *templates:
                    self.assertLessEqual(expected.items(), each["metadata"]["labels"].items(), name)
        for name, component in ("StatefulSet/server", "server"), (WORKLOAD, "mirror"):
            self.assertEqual(objects[name]["metadata"]["labels"][PREFIX + "component"], component)

    def test_they_change_no_selector_or_claim_template(self) -> None:
        immutable = {"selector", "podSelector", "labelSelector", "volumeClaimTemplates"}
        for preset in HA, SINGLE:
            without = render(preset, *EVERYTHING, "recommendedLabels=false")
            self.assertNotIn(PREFIX, str(without))
            labelled = render(preset, *EVERYTHING, "commonLabels.team=storage")
            self.assertEqual(fields(labelled, immutable), fields(without, immutable))

    def test_the_more_specific_value_wins(self) -> None:
        name = r"app\.kubernetes\.io/name"
        filer = render(f"commonLabels.{name}=common,filer.podLabels.{name}=own")["StatefulSet/filer"]
        self.assertEqual(filer["metadata"]["labels"][PREFIX + "name"], "common")
        self.assertEqual(filer["spec"]["template"]["metadata"]["labels"][PREFIX + "name"], "own")
        with self.assertRaisesRegex(Refused, "commonLabels: the chart selects pods by"):
            render("commonLabels.role=x")


class Additions(unittest.TestCase):
    def test_only_the_masters_get_the_periods(self) -> None:
        flags = {"--warm-after=36h", "--cold-after=1d12h"}
        for preset, planner in (HA, "StatefulSet/master"), (SINGLE, "StatefulSet/server"):
            objects = render(preset, BUCKET, "tiers.warm.after=36h,tiers.cold.after=1d12h")
            self.assertLessEqual(flags, set(pod(objects[planner])["containers"][0]["command"]))
            self.assertEqual([name for name, item in objects.items() if "-after=" in str(item)], [planner])

    def test_a_digest_pins_every_container_of_hay(self) -> None:
        images = fields(pods(render(CSI, f"image.tag=1.2,image.digest={DIGEST}")), {"image"})
        self.assertEqual({image for image in images if image.startswith("haystore")}, {f"haystore:1.2@{DIGEST}"})

    def test_only_an_extra_object_that_is_a_string_is_a_template(self) -> None:
        plain = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "{{ $value }}"}}
        text = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: in-{{ .Release.Namespace }}"
        objects = render(f"--set-json=extraObjects={json.dumps([plain, text])}")
        self.assertEqual(objects["ConfigMap/a"], plain)
        self.assertIn("ConfigMap/in-store", objects)

    def test_invalid_values_are_refused(self) -> None:
        for values, message in (
            (f"{BUCKET},tiers.warm.after=37h,tiers.cold.after=1d12h", "tiers.cold.after: is shorter"),
            ("tiers.cold.after=30d", "tiers.cold.url: must be set"),
            ("tiers.warm.after=soon", "after"),
            ("image.digest=abc", "digest"),
            (f"image.tag=1@{DIGEST},image.digest={DIGEST}", "image.digest: image.tag has a digest"),
            ("extraObjects[0].kind=ConfigMap", "apiVersion"),
        ):
            with self.assertRaisesRegex(Refused, message):
                render(values)
