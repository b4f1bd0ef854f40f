"""Two mounts and an S3 client change one directory, and no write is lost or applied twice.

The faults are a killed mount, a killed server, an outage of one mount, and a lost response. Each write is a unique
line at the end of a file. Once the pending writes are finished, it must be in a current file, which may
be a conflict file. If its file was later replaced or deleted, it may be in the trash or the versions instead.
Only a write that failed, or whose mount was killed before `close`, may be absent.

The seed fixes the random choices, but not the timing of the mounts' background work.
"""

import errno
import os
import random
from collections import Counter, defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from io import FileIO

import pytest

from harness import Tenant
from mounts import Proxy
from test_lifecycle import wait_for
from test_native import set_versioning
from test_open_files import enable_trash, read, trash

pytestmark = pytest.mark.interop

DOCUMENTS = ["a", "b"]
# The log is never replaced or deleted.
NAMES = [*DOCUMENTS, "log"]
FAULTS = ["outage", "lost response", "killed mount", "outage, killed mount", "lost response, killed mount"]
FAULTS += ["killed server"]
STEPS_PER_ROUND = 15


class Oracle:
    def __init__(self):
        self.names = {}
        self.required = set()
        self.replaced = set()

    def new_line(self, name):
        line = f"{name}-{len(self.names)}\n".encode()
        self.names[line] = name
        return line

    def replace(self, name, new_lines=()):
        self.replaced |= {line for line in self.names if self.names[line] == name} - set(new_lines)

    def check(self, current, earlier):
        """Both arguments are lists of a name and a content."""
        positions = defaultdict(set)
        for name, content in current + earlier:
            lines = content.splitlines(keepends=True)
            for index, line in enumerate(lines):
                assert self.names.get(line) == name.split(".")[0], f"{line} was not written to {name}"
                positions[line].add(b"".join(lines[:index]))
        counts = Counter()
        present = set()
        for name, content in current:
            lines = content.splitlines(keepends=True)
            present.update(lines)
            if ".conflict-" in name:
                # It may start with a copy of the version that was edited, but its last write is its own.
                counts[lines[-1]] += 1 + any(lines[-1] in old for _, old in earlier)
            else:
                counts.update(lines)
        repeated = {line: found for line, found in positions.items() if len(found) > 1 or counts[line] > 1}
        assert not repeated, "writes were applied twice"
        lost = self.required - present - (self.replaced & set(positions))
        assert not lost, "writes were lost"


@dataclass
class Writer:
    file: FileIO
    lines: list = field(default_factory=list)


class Client:
    """A mount, with at most one writer for each name."""

    def __init__(self, label, oracle, proxy, start):
        self.label = label
        self.oracle = oracle
        self.proxy = proxy
        self.start = start
        self.mount = start(proxy=proxy)
        self.writers = {}

    @contextmanager
    def attempt(self, *description):
        print(self.label, *description)
        try:
            yield
        except OSError as error:
            print("   ", error.strerror)
            if errno.errorcode[error.errno] not in ("EIO", "ESTALE", "ENOENT"):
                raise

    def write(self, name, mode):
        line = self.oracle.new_line(name)
        with self.attempt("write", line, "again" if name in self.writers else mode):
            if name not in self.writers:
                file = FileIO(self.mount / name, mode)
                file.seek(0, os.SEEK_END)
                self.writers[name] = Writer(file)
            assert self.writers[name].file.write(line) == len(line)
            self.writers[name].lines.append(line)
            self.oracle.required.add(line)

    def take_writer(self, name):
        writer = self.writers.pop(name)
        if writer.file.mode == "wb":
            self.oracle.replace(name, writer.lines)
        return writer

    def close_file(self, name):
        if name in self.writers:
            with self.attempt("close", name):
                self.take_writer(name).file.close()

    def close(self):
        for name in list(self.writers):
            self.close_file(name)

    def save_by_rename(self, name):
        self.close_file(name)
        line = self.oracle.new_line(name)
        temporary = self.mount / f"{name}.{len(self.oracle.names)}"
        with self.attempt("save by rename", line):
            with FileIO(temporary, "xb") as file:
                file.write(line)
                self.oracle.required.add(line)
            self.oracle.replace(name, [line])
            temporary.replace(self.mount / name)

    def remove(self, name):
        self.close_file(name)
        self.oracle.replace(name)
        with self.attempt("remove", name):
            (self.mount / name).unlink()

    def kill_and_restart(self):
        self.mount.kill()
        for name in list(self.writers):
            writer = self.take_writer(name)
            self.oracle.required -= set(writer.lines)
            with suppress(OSError):
                writer.file.close()
        self.proxy.restore()
        self.mount = self.start(proxy=self.proxy, cache=self.mount.cache)


@dataclass
class Workload:
    choices: random.Random
    oracle: Oracle
    tenant: Tenant
    bucket: str

    def write(self, client):
        name = self.choices.choice(NAMES)
        client.write(name, self.choices.choice(["ab", "wb", "r+b"]) if name in DOCUMENTS else "ab")

    def step(self, client):
        weights = {"write": 10, "close": 6, "rename": 1, "remove": 1, "put": 2, "delete": 1}
        [action] = self.choices.choices(list(weights), weights.values())
        name = self.choices.choice(DOCUMENTS)
        match action:
            case "write":
                self.write(client)
            case "close":
                client.close_file(self.choices.choice(NAMES))
            case "rename":
                client.save_by_rename(name)
            case "remove":
                client.remove(name)
            case "put":
                self.oracle.replace(name)
                print("S3 put", line := self.oracle.new_line(name))
                self.tenant.s3.put_object(Bucket=self.bucket, Key=name, Body=line)
                self.oracle.required.add(line)
            case "delete":
                self.oracle.replace(name)
                print("S3 delete", name)
                self.tenant.s3.delete_object(Bucket=self.bucket, Key=name)

    def round(self, clients, fault):
        for _ in range(STEPS_PER_ROUND):
            self.step(self.choices.choice(clients))
        victim, other = self.choices.sample(clients, 2)
        self.write(victim)
        print(victim.label, "fault:", fault)
        if fault == "killed server":
            self.tenant.server.kill()
            for client in clients:
                client.close()
            self.tenant.server.restart()
        elif fault != "killed mount":
            victim.proxy.loses_response_to = (b"PUT ", b"PATCH ")
            victim.proxy.is_down = "outage" in fault
            victim.close()
            for _ in range(4):
                self.step(other)
        if "killed mount" in fault:
            victim.kill_and_restart()
        victim.proxy.restore()
        for client in clients:
            wait_for(partial(is_connected, client.mount), True)

    def check(self):
        current = []
        earlier = [
            (os.path.basename(item["path"]), read(self.tenant, item["address"]))
            for item in trash(self.tenant)
        ]
        for page in self.tenant.s3.get_paginator("list_object_versions").paginate(Bucket=self.bucket):
            for version in page.get("Versions", []):
                content = self.tenant.get(self.bucket, version["Key"], VersionId=version["VersionId"])
                (current if version["IsLatest"] else earlier).append((version["Key"], content))
        print("current:", current, "\nearlier:", earlier)
        self.oracle.check(current, earlier)
        assert len(self.oracle.required) > len(self.oracle.names) / 3, "too few writes succeeded"


def is_connected(mount):
    try:
        return (mount / "probe").read_bytes() == b""
    except OSError:
        return False


@pytest.mark.parametrize("undo", ["trash", "versioning"])
@pytest.mark.parametrize(
    "cycles",
    [
        pytest.param(1, id="short"),
        pytest.param(12, id="long", marks=[pytest.mark.soak, pytest.mark.timeout(900)]),
    ],
)
def test_no_write_is_lost_or_applied_twice(new_server, new_mount, request, cycles, undo):
    seed = int(os.environ.get("HAY_SEED", 1 if cycles == 1 else random.getrandbits(32)))
    print(f"To repeat: HAY_SEED={seed} .cache/python/bin/pytest 'tests/system/{request.node.nodeid}'")
    with new_server() as server, ExitStack() as stack:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        tenant.s3.put_object(Bucket=bucket, Key="probe")
        if undo == "trash":
            enable_trash(tenant)
        else:
            set_versioning(tenant.s3, bucket, "Enabled")
        workload = Workload(random.Random(seed), Oracle(), tenant, bucket)
        start = partial(new_mount, tenant, f"/{bucket}", "--io-timeout", "500ms", seconds=240 + 50 * cycles)
        clients = []
        for label in "first", "second":
            client = Client(label, workload.oracle, stack.enter_context(Proxy(server)), start)
            clients.append(stack.enter_context(closing(client)))
        for fault in workload.choices.sample(FAULTS * cycles, len(FAULTS) * cycles):
            workload.round(clients, fault)
        for client in clients:
            client.close()
        for client in clients:
            wait_for(client.mount.pending, [])
        workload.check()
