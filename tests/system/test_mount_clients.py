"""Open files and lookups while other clients append, rename, replace and remove."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest

from harness import MIB, Tenant, unique
from mounts import Proxy, gives
from test_entries import entry
from test_lifecycle import versions, wait_for
from test_native import set_versioning
from test_open_files import enable_trash, read, rename, revoke, trash, user_with

pytestmark = pytest.mark.interop


def test_appends_of_two_mounts_are_all_stored_in_order(tenant, mount, new_mount):
    mounts = {"a": mount, "b": new_mount(tenant)}
    script = 'for n in $(seq 0 24); do echo "$1$n" >>log; done'
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda name: mounts[name].shell(script, name), mounts))
    lines = read(tenant, "log").decode().splitlines()
    assert sorted(lines, key=lambda line: line[0]) == [f"{name}{n}" for name in mounts for n in range(25)]


@pytest.mark.parametrize("mode", ["ab", pytest.param("r+b", marks=pytest.mark.soak)])
def test_an_open_log_reaches_a_reader_without_filling_the_trash(tenant, mount, new_mount, mode):
    enable_trash(tenant)
    tenant.file("PUT", "log", data="first")
    with open(new_mount(tenant) / "log", "rb", 0) as tail, open(mount / "log", mode, 0) as log:
        assert tail.read() == b"first"
        log.seek(0, os.SEEK_END)
        log.write(b"second")
        wait_for(tail.read, b"second")
    assert (read(tenant, "log"), trash(tenant)) == (b"firstsecond", [])


@pytest.mark.soak
def test_an_open_log_with_versioning_waits_on_local_disk(tenant, s3, bucket, mount, new_mount):
    set_versioning(s3, bucket, "Enabled")
    s3.put_object(Bucket=bucket, Key="log", Body=b"first")
    with gives("ENOTCONN", "ECONNABORTED"), open(mount / bucket / "log", "ab", 0) as log:
        log.write(b"second")
        # Starting `hay mount pending` would close a copy of the descriptor, and thus commit.
        wait_for(lambda: len(list(mount.cache.glob("spill/*.json"))), 1)
        assert len(versions(s3, bucket)[0]) == 1
        mount.kill()
    wait_for(new_mount(tenant, cache=mount.cache).pending, [])
    assert tenant.get(bucket, "log") == b"firstsecond"


@pytest.mark.parametrize(("source", "target"), [("d/", "e/"), ("d/f", "e/f")])
@pytest.mark.parametrize(("mode", "expected"), [("ab", b"old+"), ("r+b", b"+ld"), ("wb", b"+")])
def test_a_writer_follows_a_rename(tenant, mount, source, target, mode, expected):
    tenant.file("PUT", "d/f", data="old")
    with open(mount / "d/f", mode, 0) as file:
        file.write(b"+")
        rename(tenant, source, target)
    assert read(tenant, "e/f") == expected
    entry(tenant, source, expect=404)


@pytest.mark.parametrize("change", ["rename", "replace", "remove"])
def test_a_reader_keeps_its_version(tenant, mount, change):
    tenant.file("PUT", "d/f", data=(data := os.urandom(9 * MIB)))
    with open(mount / "d/f", "rb") as file:
        if change == "rename":
            rename(tenant, "d/", "e/")
        else:
            tenant.file("PUT" if change == "replace" else "DELETE", "d/f")
        wait_for(lambda: mount.shell("test -s d/f || echo changed"), "changed\n")
        assert hash(file.read()) == hash(data)


def test_revocation_ends_the_reads_of_a_removed_file(tenant, new_mount):
    tenant.file("PUT", "d/f", data=os.urandom(10 * MIB))
    viewer = user_with(tenant, "viewer")
    with open(new_mount(viewer, "/d") / "f", "rb", 0) as file:
        tenant.file("DELETE", "d/f")
        revoke(tenant, viewer)
        with gives("ESTALE"):
            os.pread(file.fileno(), 1, 9 * MIB)


@pytest.mark.parametrize("method", ["put", "rename"])
def test_lookups_and_opens_never_fail_during_constant_replacement(tenant, mount, method):
    contents = [bytes([n]) * (100 + n * 37 % 50) for n in range(100)]
    tenant.file("PUT", "f", data=contents[0])
    done = Event()

    def keep_reading():
        newest = 0
        while not done.is_set():
            assert (mount / "f").stat().st_size >= 100
            data = (mount / "f").read_bytes()
            assert data == contents[data[0]]
            assert data[0] >= newest
            newest = data[0]

    with ThreadPoolExecutor() as threads:
        readers = [threads.submit(keep_reading) for _ in range(4)]
        try:
            for data in contents[1:]:
                tenant.file("PUT", "f" if method == "put" else "new", data=data)
                if method == "rename":
                    rename(tenant, "new", "f")
        finally:
            done.set()
        for reader in readers:
            reader.result()


def test_an_open_has_the_new_size_after_the_kernel_discarded_it(server, tenant, new_mount):
    tenant.file("PUT", "f", data="old")
    with Proxy(server) as proxy, proxy.holding(rb"GET /api/nfs/changes\S*&wait=[1-9]") as feed:
        mount = new_mount(tenant, proxy=proxy)
        wait_for(feed.is_set, True)
        assert (mount / "f").stat().st_size == 3
        tenant.file("PUT", "f", data="new and longer")
        with ThreadPoolExecutor() as threads, proxy.holding(rb"GET \S*&metadata=true") as listing:
            names = threads.submit(os.listdir, mount.root)
            wait_for(listing.is_set, True)
            # This reply overtakes the listing's, so the kernel discards the size in the listing.
            mount.shell("stat --cached=never f")
        assert names.result() == ["f"]
        assert (mount / "f").read_text() == "new and longer"


def test_a_read_has_the_new_size_when_the_feed_overtakes_it(server, tenant, new_mount):
    tenant.file("PUT", "f", data="old")
    with Proxy(server) as proxy, ExitStack() as held_poll:

        def advance_feed():
            with held_poll.pop_all():
                poll = held_poll.enter_context(proxy.holding(rb"GET /api/nfs/changes\S*&wait=[1-9]"))
            return poll

        first_poll = advance_feed()
        mount = new_mount(tenant, proxy=proxy)
        wait_for(first_poll.is_set, True)
        assert (mount / "f").stat().st_size == 3
        tenant.file("PUT", "f", data="new and longer")
        # `open` would call `fstat`, which tells the kernel the size.
        descriptor = os.open(mount / "f", os.O_RDONLY)
        try:
            wait_for(advance_feed().is_set, True)
            with (
                ThreadPoolExecutor() as threads,
                proxy.holding(rb"(GET|HEAD) (?!/api/nfs/changes)") as status,
            ):
                data = threads.submit(os.read, descriptor, 100)
                wait_for(status.is_set, True)
                tenant.file("PUT", "f", data="third")
                wait_for(advance_feed().is_set, True)
            assert data.result() == b"new and longer"
        finally:
            os.close(descriptor)


def test_attributes_and_renames_are_followed_in_a_shared_namespace(server, tenant, new_mount):
    member = Tenant(server)
    name = unique("team")
    path = f"shared/{name}"
    members = [{"tenant": member.name, "permission": "editor"}]
    tenant.native("POST", "namespaces", json={"path": f"/{path}", "members": members})
    member.native("POST", f"namespaces/{name}/join")
    # The mount ends before cached attributes could expire several times.
    mount = new_mount(member, seconds=100)
    for size in range(1, 5):
        tenant.file("PUT", f"{path}/f", data=bytes(size))
        wait_for(lambda: (mount / path / "f").stat().st_size, size)
    with open(mount / path / "f", "wb", 0) as file:
        file.write(b"new")
        rename(tenant, f"{path}/f", f"{path}/g")
    assert read(member, f"{path}/g") == b"new"
    entry(member, f"{path}/f", expect=404)


def test_a_new_entry_follows_a_directory_that_was_just_renamed(tenant, mount):
    (mount / "0").mkdir()
    directory = os.open(mount / "0", os.O_RDONLY)
    for number in range(6):
        tenant.native("POST", "rename", json={"from": f"{number}/", "to": f"{number + 1}/"})
        create = os.mkdir if number % 2 else os.mknod
        create(f"new-{number}", dir_fd=directory)
    os.close(directory)
    assert os.listdir(mount.root) == ["6"]
    assert len(os.listdir(mount / "6")) == 6


def test_a_reader_beside_an_appender_sees_the_stored_order(tenant, mount):
    tenant.file("PUT", "log", data="start,")
    with open(mount / "log", "rb", 0) as tail, open(mount / "log", "ab", 0) as log:
        seen = bytearray(tail.read())
        log.write(b"mine,")
        tenant.file("PATCH", "log", params={"append": "true"}, data="other,")
        seen += tail.read()
        os.fsync(log)
        wait_for(lambda: seen.extend(tail.read()) or seen, read(tenant, "log"))


def test_an_open_file_that_was_removed_accepts_a_mode(tenant, mount):
    tenant.file("PUT", "f", data="old")
    with open(mount / "f", "rb") as file:
        tenant.file("DELETE", "f")
        os.fchmod(file.fileno(), 0o600)
        assert os.fstat(file.fileno()).st_mode & 0o777 == 0o600


def test_readers_keep_their_version_when_an_append_lands_in_its_replacement(tenant, mount):
    tenant.file("PUT", "log", data=b"old,")
    with open(mount / "log", "rb", 0) as reader, open(mount / "log", "ab", 0) as log:
        log.write(b"one,")
        tenant.file("PUT", "log", data=b"replacement,")
        os.fsync(log)
        os.fchmod(log.fileno(), 0o600)
        log.write(b"two")
        log.close()
        assert reader.read() == b"old,one,two"
    assert (mount / "log").read_bytes() == b"replacement,one,two"


def test_a_mapping_does_not_undo_writes_to_other_bytes_of_its_page(tenant, mount):
    tenant.file("PUT", "f", data=bytes(1000))
    script = "import mmap\nm = mmap.mmap(0, 0)\nm[0] = 1\nprint(flush=True)\nwhile not m[999]: m[0] = 1"
    with open(os.open(mount / "f", os.O_WRONLY), "wb") as writer, open(mount / "f", "r+b") as mapped:
        command = ["timeout", "60", sys.executable, "-c", script]
        with subprocess.Popen(command, stdin=mapped, stdout=subprocess.PIPE) as mapper:
            mapper.stdout.readline()
            for offset in range(1, 1000):
                os.pwrite(writer.fileno(), b"\1", offset)
    assert tenant.file("GET", "f").content == b"\1" * 1000
