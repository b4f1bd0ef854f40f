"""The chart's checks of a cluster key rotation, with files that `hay` has rotated."""

import base64
import subprocess
import tempfile
import unittest
from pathlib import Path

from test_chart import Refused, render_in_cluster, stateful_sets


class Rotation(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        """The Secret key-N holds the file after N steps."""
        cls.secrets = []
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory, "cluster.key")

            def save(name, *command):
                if command:
                    subprocess.run(["hay", "cluster", *command, file], check=True, capture_output=True)
                data = {"cluster.key": base64.b64encode(file.read_bytes()).decode()}
                cls.secrets.append({"kind": "Secret", "metadata": {"name": f"key-{name}"}, "data": data})

            save(0, "new-key")
            original = file.read_bytes()
            for count, step in enumerate(["add", "activate", "retire", "add"], 1):
                save(count, "rotate-key", step)
            file.write_bytes(original)
            save("other-copy", "rotate-key", "add")
            file.write_bytes(b"\xef\xbb\xbf" + file.read_bytes().replace(b"\n", b"\r\n"))
            save("windows")
            file.write_bytes(file.read_bytes()[:-5])
            save("truncated")

    def upgrade(self, old, new, *pods, mode="cluster"):
        values = f"mode={mode},clusterKey.existingSecret=key-"
        objects = render_in_cluster([*self.secrets, *pods, *stateful_sets(f"{values}{old}")], f"{values}{new}")
        self.assertIn(f"key-{new}", str(objects))
        self.assertNotIn(f"key-{old}", str(objects))

    def test_each_step_is_accepted(self):
        for old, new in (0, 1), (1, 2), (2, 1), (2, 3), (3, 4), (0, "windows"):
            with self.subTest(old=old, new=new):
                self.upgrade(old, new)
        self.upgrade(0, 3, mode="single")

    def test_other_changes_are_refused(self):
        for old, new, cause in [
            (0, 2, "more than one rotation step"),
            (1, 3, "more than one rotation step"),
            (0, "truncated", "damaged"),
            (3, 2, "has retired"),
            (3, 0, "does not hold the key"),
            ("other-copy", 2, "does not hold the key"),
        ]:
            with self.subTest(old=old, new=new), self.assertRaisesRegex(Refused, cause):
                self.upgrade(old, new)

    def test_a_step_waits_for_the_previous_rollout(self):
        pod = stateful_sets("clusterKey.existingSecret=key-0")[0]["spec"]["template"]
        pod = {**pod, "kind": "Pod", "metadata": {**pod["metadata"], "name": "filer-0"}}
        with self.assertRaisesRegex(Refused, "ahead of the Secret key-0"):
            self.upgrade(1, 2, {**pod, "status": {"phase": "Running"}})
        self.upgrade(1, 2, {**pod, "status": {"phase": "Failed"}})
