"""Several readers on a distant mount, while files grow, are replaced, or have their directory swapped.

Each reader is a process. A page fault holds Python's interpreter lock, which the proxy needs, and SIGBUS
must not end pytest. Pauses only vary the order of events; no result depends on their length.
"""

import mmap
import multiprocessing
import os
import random
import signal
import time
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from harness import MIB
from mounts import Proxy, difference
from test_lifecycle import wait_for
from test_open_files import read, rename

pytestmark = pytest.mark.interop

PROCESSES = multiprocessing.get_context("fork")
# A mount fetches a file of up to 1 MiB when it is opened, and a larger one on demand.
VERSION_SIZES = [9000, 70_000, 100, MIB + 200_000, MIB + 5000, 5000, 5000]


@pytest.fixture(params=[pytest.param(8, id="short"), pytest.param(80, id="long", marks=pytest.mark.soak)])
def rounds(request):
    return request.param


@pytest.fixture
def round_trip_ms():
    return 20


@pytest.fixture
def mount(server, tenant, new_mount, round_trip_ms):
    with Proxy(server, round_trip_ms) as proxy:
        yield new_mount(tenant, proxy=proxy)


def contents(version, size):
    """Starts with the version's number. No later byte is zero, so that a hole never matches."""
    return bytes([version]) + random.Random(version).randbytes(size - 1).replace(b"\0", b"\1")


def shared_number():
    return PROCESSES.RawValue("i", 0)


def pause(seconds_max=0.03):
    time.sleep(random.uniform(0, seconds_max))


@contextmanager
def opened(path):
    """Unlike `open`, does not call `fstat`, which would correct the size that the kernel has cached."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def by_read(descriptor, offset=0):
    os.lseek(descriptor, offset, os.SEEK_SET)
    return b"".join(iter(partial(os.read, descriptor, 100_000), b""))


def by_mmap(descriptor, offset=0):
    with mmap.mmap(descriptor, 0, prot=mmap.PROT_READ) as pages:
        pause(0.002)
        return pages[offset:]


@contextmanager
def running(*readers):
    """Forks processes that call each reader with `by_read` or `by_mmap`, and requires their success.

    Yields a function that starts them. A fork after a writer's `open` would share its descriptor.
    """
    methods = [(reader, fetch) for reader in readers for fetch in (by_read, by_mmap)]
    barrier = PROCESSES.Barrier(len(methods) + 1)

    def run(reader, fetch):
        barrier.wait()
        reader(fetch)

    def outcome(process):
        return signal.Signals(-process.exitcode).name if process.exitcode < 0 else "failed; see stderr"

    with ExitStack() as cleanup:
        processes = []
        for reader, fetch in methods:
            name = f"{reader.__name__} {fetch.__name__}"
            process = PROCESSES.Process(target=run, args=(reader, fetch), name=name)
            process.start()
            cleanup.callback(process.join)
            cleanup.callback(process.kill)
            processes.append(process)
        yield barrier.wait
        # A follower that never gets the end of its file stays alive.
        wait_for(lambda: [process.name for process in processes if process.is_alive()], [])
        failures = [f"{process.name}: {outcome(process)}" for process in processes if process.exitcode]
        assert not failures, ", ".join(failures)


class GrowingFile:
    """A file that starts as `first`, and grows past `crossed_size`. Several `pieces` share each page."""

    def __init__(self, path, crossed_size, appends):
        piece_size = 701
        first_size = max(100, crossed_size - appends * piece_size // 2)
        self.path = path
        self.data = contents(1, first_size + appends * piece_size)
        self.first = self.data[:first_size]
        offsets = range(first_size, len(self.data), piece_size)
        self.pieces = [self.data[offset : offset + piece_size] for offset in offsets]
        self.visible_size = shared_number()
        self.visible_size.value = first_size
        self.followers = PROCESSES.Semaphore(0)

    def follow(self, fetch):
        seen = b""
        with opened(self.path) as descriptor:
            self.followers.release()
            while len(seen) < len(self.data):
                seen += fetch(descriptor, len(seen))
                assert not difference(seen, self.data[: len(seen)])
                pause(0.004)
            assert not difference(fetch(descriptor), self.data)

    def reopen(self, fetch):
        seen = b""
        while len(seen) < len(self.data):
            size_min = max(len(seen), self.visible_size.value)
            with opened(self.path) as descriptor:
                seen = fetch(descriptor)
            assert not difference(seen, self.data[: max(len(seen), size_min)])
            pause()


@pytest.fixture(params=[mmap.PAGESIZE, MIB], ids=["small", "crossing-1-MiB"])
def crossed_size(request):
    return request.param


# A delay reorders the responses. Without one, the kernel's size changes more often during a read.
@pytest.mark.parametrize(
    ("activity", "round_trip_ms"),
    [
        ("follow", 0),
        ("reopen", 20),
        ("append", 20),
        pytest.param("follow", 20, marks=pytest.mark.soak),
        pytest.param("append", 0, marks=pytest.mark.soak),
    ],
)
def test_readers_follow_the_appends_of_another_client(tenant, mount, crossed_size, rounds, activity):
    """`activity` is what the mount does meanwhile. An open can repair a wrong size, or cause one."""
    log = GrowingFile(mount / "log", crossed_size, 8 * rounds)
    tenant.file("PUT", "log", data=log.first)
    with running(*[log.follow] * 3, log.reopen if activity == "reopen" else log.follow) as start:
        start()
        if activity != "reopen":
            wait_for(log.followers.get_value, 8)
        for number, piece in enumerate(log.pieces):
            if activity == "append" and number % 12 == 6:
                with open(log.path, "ab") as file:
                    file.write(piece)
            else:
                tenant.file("PATCH", "log", params={"append": "true"}, data=piece)
            log.visible_size.value += len(piece)
            pause(0.02)
    assert not difference(read(tenant, "log"), log.data)


@pytest.mark.parametrize("mode", ["ab", "a+b", "wb"])
def test_readers_follow_a_writer_in_their_own_mount(tenant, mount, crossed_size, rounds, mode):
    log = GrowingFile(mount / "log", crossed_size, rounds)
    with running(*[log.follow] * 3, log.reopen) as start, ExitStack() as writer:
        file = writer.enter_context(open(log.path, mode, 0))
        file.write(log.first)
        start()
        for number, piece in enumerate(log.pieces):
            if mode != "wb" and number % 4 == 0:
                writer.close()
                file = writer.enter_context(open(log.path, mode, 0))
            pause()
            assert file.write(piece) == len(piece)
            log.visible_size.value += len(piece)
            pause()
    assert not difference(read(tenant, "log"), log.data)


class ReplacedFile:
    """A path that names each of `versions` in turn."""

    def __init__(self, path, rounds):
        self.path = path
        self.versions = [contents(n, VERSION_SIZES[n % len(VERSION_SIZES)]) for n in range(rounds + 1)]
        self.published = shared_number()
        # Exceeds `published` between the two renames of a swap, when the path names nothing.
        self.swapping_to = shared_number()
        self.readers = [self.reopen] * 3

    def reopen(self, fetch):
        version = 0
        while version < len(self.versions) - 1:
            published = self.published.value
            with ExitStack() as stack:
                try:
                    descriptor = stack.enter_context(opened(self.path))
                except FileNotFoundError:
                    if self.swapping_to.value > published:
                        continue
                    raise
                pause()
                seen = fetch(descriptor)
                assert seen[0] >= max(version, published), "an open found an outdated version"
                version = seen[0]
                assert not difference(seen, self.versions[version])
                pause()
                assert not difference(fetch(descriptor), seen)


@pytest.mark.parametrize("method", ["put", "rename", "own-rename"])
def test_each_descriptor_reads_one_version_of_a_replaced_file(tenant, mount, rounds, method):
    file = ReplacedFile(mount / "f", rounds)
    tenant.file("PUT", "f", data=file.versions[0])
    with running(*file.readers) as start:
        start()
        for data in file.versions[1:]:
            if method == "own-rename":
                (mount / "new").write_bytes(data)
                os.replace(mount / "new", file.path)
            else:
                time.sleep(0.06)
                tenant.file("PUT", "f" if method == "put" else "new", data=data)
                if method == "rename":
                    rename(tenant, "new", "f")
            file.published.value += 1
            pause()


def test_reads_and_writes_reach_the_directory_that_was_named_at_open(tenant, mount, rounds):
    file = ReplacedFile(mount / "latest/f", rounds)
    tenant.file("PUT", "latest/f", data=file.versions[0])
    with running(*file.readers) as start:
        start()
        (mount / "latest/after").write_text("0")
        for step in range(rounds):
            tenant.file("PUT", "next/f", data=file.versions[step + 1])
            with open(mount / "latest/during", "w") as during:
                file.swapping_to.value += 1
                rename(tenant, "latest/", f"step-{step}/")
                rename(tenant, "next/", "latest/")
                file.published.value += 1
                (mount / "latest/after").write_text(str(step + 1))
                during.write(str(step))
    for step in range(rounds):
        assert [int(read(tenant, f"step-{step}/{name}")) for name in ("after", "during")] == [step, step]
    assert int(read(tenant, "latest/after")) == rounds
