"""Records the traffic of all gRPC ports on all nodes."""

import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import Cluster

GRPC_PORTS = "tcp portrange 7001-7099"


@contextmanager
def capture(cluster: Cluster) -> Iterator[bytearray]:
    """Yields a buffer, which holds the packets once the block has ended."""
    packets = bytearray()
    with tempfile.TemporaryDirectory() as directory:
        processes = []
        try:
            for node in cluster.nodes:
                # The pods' bridge carries their traffic within the node too.
                argv = ["tcpdump", "-i", "cni0", "-B", "65536", "-Z", "root", "-w", f"{directory}/{node}", GRPC_PORTS]
                argv = cluster.node_command(node, argv)
                processes.append(subprocess.Popen(argv, env=cluster.environment, stderr=subprocess.PIPE, text=True))
                first_line = processes[-1].stderr.readline()
                assert "listening on" in first_line, f"tcpdump on {node}: {first_line}"
            yield packets
        finally:
            for process in processes:
                process.send_signal(signal.SIGINT)
            reports = [process.communicate(timeout=30)[1] for process in processes]
        assert all("\n0 packets dropped by kernel" in report for report in reports), reports
        for file in Path(directory).iterdir():
            packets += file.read_bytes()
