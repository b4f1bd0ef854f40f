"""`flock` and `fcntl` locks across mounts, and programs that rely on them."""

import fcntl
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import migration
from mounts import Proxy, gives
from test_lifecycle import wait_for
from test_mount_pending import conflicts
from test_open_files import read, user_with

pytestmark = pytest.mark.interop

EXCLUSIVE = fcntl.LOCK_EX | fcntl.LOCK_NB
SHARED = fcntl.LOCK_SH | fcntl.LOCK_NB

COUNT_IN_PLACE = """
import fcntl
for _ in range(10):
    with open("f", "r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        count = int(file.read())
        file.seek(0)
        file.write(str(count + 1))
"""
COUNT_WITH_LOCK_FILE = """
import fcntl, pathlib
counter = pathlib.Path("f")
for _ in range(10):
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        counter.write_text(str(int(counter.read_text()) + 1))
"""
COUNT_OVERLAPS = """
import fcntl, os, threading, time
def open_repeatedly():
    while True:
        open("lock", "a").close()
threading.Thread(target=open_repeatedly, daemon=True).start()
for _ in range(40):
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with open("lock") as other:
            try:
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
                print("overlap")
            except BlockingIOError:
                pass
"""
FILL_CACHE = """
import filelock, pathlib
for name in "abcdef":
    item = pathlib.Path("cache", name)
    with filelock.FileLock(f"{item}.lock"):
        if not item.exists():
            print(name)
            item.with_suffix(".part").write_text(name * 1000)
            item.with_suffix(".part").replace(item)
        assert item.read_text() == name * 1000
"""
INSERT_ROWS = """
import sqlite3
database = sqlite3.connect("db", timeout=60, isolation_level=None)
for _ in range(5):
    database.execute("begin immediate")
    database.execute("create table if not exists numbers (n)")
    [(count,)] = database.execute("select count(*) from numbers")
    database.execute("insert into numbers values (?)", [count])
    database.execute("commit")
    print(count)
assert list(database.execute("pragma integrity_check")) == [("ok",)]
"""


@pytest.fixture
def mounts(tenant, new_mount):
    tenant.file("PUT", "d/f", data="0")
    return [new_mount(tenant, "/d") for _ in range(2)]


def run_on_each(mounts, program):
    """Runs a Python program on all mounts at once, and returns the words that it prints."""
    with ThreadPoolExecutor(len(mounts)) as threads:
        outputs = threads.map(lambda mount: mount.shell('"$1" -IBc "$2"', sys.executable, program), mounts)
        return "".join(outputs).split()


def test_flock_holds_across_mounts_until_close(mounts):
    with open(mounts[0] / "f") as first, open(mounts[1] / "f") as second:
        fcntl.flock(first, EXCLUSIVE)
        with gives("EAGAIN"):
            fcntl.flock(second, SHARED)
        fcntl.flock(first, SHARED)
        fcntl.flock(second, SHARED)
        with gives("EAGAIN"):
            fcntl.flock(second, EXCLUSIVE)
        first.close()
        fcntl.flock(second, fcntl.LOCK_EX)


def test_fcntl_locks_cover_only_their_ranges(mounts):
    with open(mounts[0] / "f", "r+") as first, open(mounts[1] / "f", "r+") as second:
        fcntl.lockf(first, EXCLUSIVE, 30, 0)
        fcntl.lockf(first, fcntl.LOCK_UN, 10, 10)
        for offset in 0, 9, 20, 29:
            with gives("EAGAIN"):
                fcntl.lockf(second, SHARED, 1, offset)
        for offset in 10, 19, 30:
            fcntl.lockf(second, EXCLUSIVE, 1, offset)
        first.close()
        fcntl.lockf(second, EXCLUSIVE)


def test_a_viewer_gets_only_shared_locks(tenant, new_mount):
    tenant.file("PUT", "d/f")
    with open(new_mount(user_with(tenant, "viewer"), "/d") / "f") as file:
        with gives("ENOLCK"):
            fcntl.flock(file, EXCLUSIVE)
        fcntl.flock(file, SHARED)


@pytest.mark.parametrize("program", [COUNT_IN_PLACE, COUNT_WITH_LOCK_FILE], ids=["in_place", "lock_file"])
def test_a_counter_under_flock_is_exact(tenant, mounts, program):
    run_on_each(mounts * 2, program)
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"40", [])


def test_closing_a_file_does_not_end_the_lock_of_the_next_open(mounts):
    """The kernel reports a close late, and may give the next open file the same number as an owner of locks."""
    assert run_on_each(mounts[:1] * 3, COUNT_OVERLAPS) == []


def test_closing_a_reader_releases_the_locks_that_were_taken_through_it(mounts):
    with (
        open(mounts[0] / "f") as first,
        open(mounts[0] / "f") as second,
        open(mounts[1] / "f", "r+") as other,
    ):
        fcntl.lockf(first, SHARED, 1, 0)
        fcntl.lockf(second, SHARED, 1, 1)
        first.close()
        fcntl.lockf(other, fcntl.LOCK_EX, 1, 0)


def test_closing_a_reader_does_not_split_a_lock_into_too_many_ranges(mounts):
    with open(mounts[0] / "f") as first:
        fcntl.lockf(first, SHARED, 200, 0)
        with open(mounts[0] / "f") as second:
            for start in range(1, 129, 2):
                fcntl.lockf(second, SHARED, 1, start)
        fcntl.lockf(first, SHARED, 1, 300)
        with open(mounts[1] / "f", "r+") as other, gives("EAGAIN"):
            fcntl.lockf(other, EXCLUSIVE, 1, 300)


@pytest.fixture
def proxy(server):
    with migration.Proxy(server.native_url, server.ca_file) as proxy:
        yield proxy


@pytest.fixture
def failing(proxy, tenant, new_mount):
    tenant.file("PUT", "f", data="old")
    return new_mount(tenant, "/", "--io-timeout", "5s", proxy=proxy)


@contextmanager
def failing_after_the_grant(proxy, status, error):
    """The server grants a lock, but the mount cannot read the file's current version."""

    def refuse_reads(exchange):
        if exchange.method == "GET":
            exchange.status = status

    proxy.hook = refuse_reads
    with gives(error):
        yield
    proxy.hook = None


def can_lock(file, kind, start):
    try:
        fcntl.lockf(file, kind, 1, start)
    except BlockingIOError:
        return False
    return True


def test_a_lock_that_fails_after_it_was_granted_is_released(proxy, failing, mount):
    with open(failing / "f") as first, open(mount / "f") as second:
        with failing_after_the_grant(proxy, 403, "EACCES"):
            fcntl.flock(first, EXCLUSIVE)
        fcntl.flock(second, EXCLUSIVE)
        with gives("EAGAIN"):
            fcntl.flock(first, EXCLUSIVE)


def test_a_failed_lock_does_not_commit(tenant, proxy, failing):
    with open(failing / "f", "r+b", buffering=0) as file:
        file.write(b"new")
        with failing_after_the_grant(proxy, 403, "EACCES"):
            fcntl.flock(file, EXCLUSIVE)
        assert read(tenant, "f") == b"old"
    assert read(tenant, "f") == b"new"


@pytest.mark.parametrize(("status", "error"), [(403, "EACCES"), (503, "EIO")])
def test_a_failed_lock_leaves_the_earlier_locks_as_they_were(proxy, failing, mount, status, error):
    with open(failing / "f", "r+") as first, open(mount / "f", "r+") as second:
        fcntl.lockf(first, SHARED, 1, 0)
        fcntl.lockf(first, EXCLUSIVE, 1, 1)
        with failing_after_the_grant(proxy, status, error):
            fcntl.lockf(first, EXCLUSIVE)
        wait_for(lambda: can_lock(second, EXCLUSIVE, 2), True)
        assert not can_lock(second, SHARED, 1)
        assert not can_lock(second, EXCLUSIVE, 0)
        assert can_lock(second, SHARED, 0)


def test_filelock_fills_each_item_of_a_cache_once(mounts):
    assert sorted(run_on_each(mounts * 2, FILL_CACHE)) == list("abcdef")
    assert list(mounts[0].root.glob("cache/*.conflict-*")) == []


def test_sqlite_serialises_transactions_of_two_mounts(mounts):
    assert sorted(map(int, run_on_each(mounts, INSERT_ROWS))) == list(range(10))


@pytest.mark.soak
def test_a_write_under_a_lost_lease_becomes_a_conflict_file(server, tenant, mount, new_mount):
    for name in "f", "lock":
        tenant.file("PUT", f"d/{name}", data="old")
    with Proxy(server) as proxy:
        former = new_mount(tenant, proxy=proxy)
        with open(former / "d/lock") as lost, open(mount / "d/lock") as taken:
            fcntl.flock(lost, EXCLUSIVE)
            proxy.is_down = True
            fcntl.flock(taken, fcntl.LOCK_EX)
            proxy.restore()
            wait_for(lambda: "f" in former.shell("ls d || true").split(), True)
            with gives("ESTALE"):
                (former / "d/f").write_text("late")
        wait_for(former.pending, [])
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"old", [b"late"])
