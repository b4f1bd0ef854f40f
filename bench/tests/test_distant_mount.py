"""The delayed mount rows refuse wrong results. A local directory stands in for the mount."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock, patch

from bench import distant_mount, local_files
from bench.errors import BenchError, NotFoundError
from bench.rows import MIB


class Checks(unittest.TestCase):
    def setUp(self) -> None:
        self.point = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_random_reads_compare_the_bytes(self) -> None:
        file = self.point / distant_mount.LARGE_FILE
        local_files.write_random(file, MIB)
        with self.assertRaisesRegex(BenchError, "differ"):
            distant_mount.read_randomly(self.point, MIB, seed=1)
        file.write_bytes(distant_mount.large_content(MIB))
        distant_mount.read_randomly(self.point, MIB, seed=1)

    def test_find_compares_the_names_and_sizes(self) -> None:
        for number in range(30):
            local_files.write_random(self.point / distant_mount.TREE / distant_mount.tree_path(number), 5)
        distant_mount.find(self.point, 30, 5)
        for files, size_bytes in (29, 5), (31, 5), (30, 6):
            with self.assertRaisesRegex(BenchError, "differ"):
                distant_mount.find(self.point, files, size_bytes)

    def test_a_write_counts_until_the_server_has_all_of_it(self) -> None:
        endpoint = Mock()
        endpoint.send.side_effect = [NotFoundError("absent"), b"", b"new", b"old"]
        # This clock counts the requests.
        with patch("time.monotonic", lambda: endpoint.send.call_count):
            self.assertEqual(distant_mount.wait_until_stored(endpoint, {"a": b"old", "b": b"new"}), 2)

    def test_a_write_that_never_arrives_fails(self) -> None:
        endpoint = Mock(send=Mock(return_value=b"wrong"))
        with patch.object(distant_mount, "COMMAND_SECONDS_MAX", 0), self.assertRaises(BenchError):
            distant_mount.wait_until_stored(endpoint, {"a": b"right"})
