"""Upgrades that would stop a second pod, or mix protocol numbers. tests/kubernetes/rollouts.py runs the rollouts."""

import copy
import re
import unittest

from api_server import Object
from test_chart import (
    DEPLOY,
    HA,
    SINGLE,
    Refused,
    render,
    render_in_cluster,
    stateful_sets,
)
from test_machines import MACHINES, release

NEW_IMAGE = "image.tag=next"


def running(*arguments: str, down: str = "") -> list[Object]:
    """An installed release with its pods, which are ready except for the one named `down`."""
    objects = release(*arguments)
    for workload in stateful_sets(*arguments):
        for number in range(workload["spec"]["replicas"]):
            pod = copy.deepcopy(workload["spec"]["template"])
            name = pod["metadata"]["name"] = f"{workload['metadata']['name']}-{number}"
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(name != down)}]}
            objects.append({"kind": "Pod", **pod, "status": status})
    return objects


def without_protocol(objects: list[Object]) -> list[Object]:
    for item in objects:
        if item["kind"] == "Pod":
            del item["metadata"]["annotations"]
    return objects


class Rollouts(unittest.TestCase):
    def test_no_second_pod_is_stopped(self) -> None:
        for preset, down in (MACHINES, "server-1"), (HA, "master-0"), (HA, "filer-0"), (HA, "volume-server-1"):
            with self.subTest(down), self.assertRaisesRegex(Refused, f"the pod {down} is not ready"):
                render_in_cluster(running(preset, down=down), preset, NEW_IMAGE)

    def test_a_pod_that_is_missing_or_terminating_is_down(self) -> None:
        objects = running(MACHINES)
        (first,) = (item for item in objects if item["metadata"]["name"] == "server-0")
        first["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z"
        for existing in objects, [item for item in objects if item is not first]:
            with self.assertRaisesRegex(Refused, "the pod server-0 is not ready"):
                render_in_cluster(existing, MACHINES, NEW_IMAGE)

    def test_harmless_upgrades_and_repairs_are_allowed(self) -> None:
        for down, values, strategy in [
            ("", NEW_IMAGE, "RollingUpdate"),
            ("server-2", NEW_IMAGE, "RollingUpdate"),
            ("server-0", "server.replicas=4", "RollingUpdate"),
            ("server-0", "server.maintenance=true", "RollingUpdate"),
            ("server-0", f"{NEW_IMAGE},updateStrategy=OnDelete", "OnDelete"),
        ]:
            objects = render_in_cluster(running(MACHINES, down=down), MACHINES, values)
            self.assertEqual(objects["StatefulSet/server"]["spec"]["updateStrategy"]["type"], strategy)

    def test_another_protocol_number_needs_a_joint_restart(self) -> None:
        step = "kubectl -n store scale statefulset -l app=haystore --replicas=0"
        for preset, down in (MACHINES, "server-0"), (HA, ""):
            with self.assertRaisesRegex(Refused, f"none .*this release has 1.*{step}"):
                render_in_cluster(without_protocol(running(preset, down=down)), preset)
        self.assertIn("StatefulSet/server", render_in_cluster(release(MACHINES), MACHINES))
        self.assertIn("StatefulSet/server", render_in_cluster(without_protocol(running(SINGLE)), SINGLE))

    def test_the_chart_has_the_protocol_number_of_the_servers(self) -> None:
        source = (DEPLOY.parent / "crates/rpc/src/protocol.rs").read_text()
        (number,) = re.findall(r"const NUMBER: \w+ = (\d+);", source)
        annotations = render(MACHINES)["StatefulSet/server"]["spec"]["template"]["metadata"]["annotations"]
        self.assertEqual(annotations["haystore/protocol"], number)
