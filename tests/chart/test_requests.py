"""The chart's values for request records and traces."""

import unittest

from test_chart import HA, SINGLE, Refused, pods, render, run, template

VALUES = (
    '--set-json=monitoring={"accessLog": true, "slowRequest": "500ms",'
    ' "traces": {"endpoint": "http://127.0.0.1:4318", "sampleRatio": 0}}'
)


class Requests(unittest.TestCase):
    def test_every_role_exports_traces_and_only_gateways_sample_and_log(self) -> None:
        common = {"--otlp-endpoint=http://127.0.0.1:4318"}
        gateway = common | {"--access-log=-", "--slow-request=500ms", "--trace-sample=0"}
        cluster = {"gateway": gateway, "master": common, "filer": common, "volume-server": common}
        for preset, expected in (HA, cluster), (SINGLE, {"server": gateway}):
            added = {}
            for before, after in zip(pods(render(preset)), pods(render(preset, VALUES)), strict=True):
                command = after["containers"][0]["command"]
                if flags := set(command) - set(before["containers"][0]["command"]):
                    command = command[command.index("hay") :]
                    added[command[1]] = flags
                    result = run(*command, "--help")
                    self.assertEqual(result.returncode, 0, result.stderr)
            self.assertEqual(added, expected)

    def test_the_network_policy_lets_pods_reach_a_collector(self) -> None:
        self.assertEqual(render(HA, VALUES)["NetworkPolicy/haystore"]["spec"]["policyTypes"], ["Ingress"])

    def test_values_of_an_earlier_release_render_the_same(self) -> None:
        absent = "monitoring.accessLog=null,monitoring.slowRequest=null,monitoring.traces=null"
        self.assertEqual(template(HA, absent), template(HA))

    def test_the_ratio_can_be_a_string_as_set_makes_it(self) -> None:
        self.assertIn('"--trace-sample=0.25"', template(SINGLE, VALUES, "monitoring.traces.sampleRatio=0.25"))

    def test_invalid_values_are_refused_by_name(self) -> None:
        for field, value in [
            ("slowRequest", "soon"),
            ("traces.sampleRatio", "2"),
            ("traces.sampleRatio", "1.5"),
            ("traces.endpoint", "127.0.0.1:4318"),
            ("traces.endpoint", "http://user:secret@127.0.0.1:4318"),
        ]:
            with self.assertRaisesRegex(Refused, field):
                template(f"monitoring.{field}={value}")
