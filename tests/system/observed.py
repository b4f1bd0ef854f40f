"""A cluster whose roles can be paused, and readers for its access log, log and metrics."""

import json
import os
import re
import signal
import time
from contextlib import contextmanager

import requests
from bench.processes import free_address

from servers import Server, hay_binary


def eventually(find):
    """Returns the first true result of `find`. Records, totals and spans appear after the response."""
    deadline = time.monotonic() + 60
    while not (found := find()):
        assert time.monotonic() < deadline, "the awaited state did not appear"
        time.sleep(0.03)
    return found


def json_lines(path):
    """The complete lines of a file that is being written."""
    lines = path.read_bytes().split(b"\n")[:-1] if path.exists() else []
    return [json.loads(line) for line in lines]


def matching(rows, **fields):
    return [row for row in rows if fields.items() <= row.items()]


def request_id(response):
    return response.headers.get("x-amz-request-id") or response.headers["x-request-id"]


def assert_fields(row, **fields):
    assert {name: row[name] for name in fields} == fields, row


def metric(server, name, **labels):
    """The sum of the first gateway's series that have these labels, or None if there is none."""
    headers = {"Authorization": f"Bearer {server.admin_token}"}
    response = requests.get(f"{server.native_url}/metrics", headers=headers, verify=server.verify, timeout=60)
    response.raise_for_status()
    series = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", response.text, re.MULTILINE)
    wanted = [f'{label}="{value}"' for label, value in labels.items()]
    values = [float(value) for found, value in series if all(label in found for label in wanted)]
    return sum(values) if values else None


class Cluster(Server):
    """A master, a volume server, a filer with embedded metadata, and two gateways without a read cache.

    `flags` go to the gateways, and `environment` to every role. The first gateway has an access log.
    """

    def __init__(self, directory, *flags, environment=None):
        self._environment = environment
        self.access_log = directory / "access.jsonl"
        # `postgres` only selects `_start_cluster`.
        super().__init__(directory, "--read-cache-mb", "0", *flags, postgres=True)

    def record(self, response=None, **fields):
        """The only record of this response, or with these fields."""
        if response is not None:
            fields["request_id"] = request_id(response)
        (record,) = eventually(lambda: matching(json_lines(self.access_log), **fields))
        return record

    def log_line(self, message, record):
        """The line with this message and the record's id."""
        lines = [line for line in self.logs().split("\n") if record["request_id"] in line and message in line]
        assert len(lines) == 1, (record, self.logs())
        return lines[0]

    def child(self, name):
        return next(process.child for process in self.group.processes if process.name == name)

    @contextmanager
    def paused(self, name):
        self.child(name).send_signal(signal.SIGSTOP)
        try:
            # Threads keep running for a moment after the signal is sent.
            os.waitid(os.P_PID, self.child(name).pid, os.WSTOPPED)
            yield
        finally:
            self.child(name).send_signal(signal.SIGCONT)

    def _start_cluster(self, gateways, filer_flags):
        self.group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        master, filer = free_address(), free_address()

        def start(role, name, *flags):
            self._start(name, [role, "--cluster-key", "cluster.key", *flags], self._environment)

        start("master", "master", "--dir", "master", "--listen", master, "--replicas", "1")
        start("volume-server", "volumes", "--dir", "volumes", "--listen", free_address(), "--masters", master)
        start("filer", "filer", "--dir", "filer", "--listen", filer, "--masters", master, *filer_flags)
        peers = ["--masters", master, "--filers", filer]
        start("gateway", "gateway-0", *gateways[0], *peers, "--access-log", self.access_log)
        start("gateway", "gateway-1", *gateways[1], *peers)
