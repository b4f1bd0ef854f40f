"""A mount with a lost server, a full quota or disk, a damaged cache and bad input.

A new process closes its copies of the test's descriptors, which commits their files.
"""

import os
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness import MIB, Tenant
from mounts import gives, needs_root, traffic
from test_entries import entry, grant
from test_lifecycle import wait_for
from test_listing import hay
from test_open_files import set_quota

pytestmark = pytest.mark.interop


def kept(mount, path):
    """The data that the log names for a failed commit."""
    return Path(re.findall(rf"commit failed path={path} .*kept=(\S+)", mount.log())[-1]).read_bytes()


def text_or_error(path):
    try:
        return path.read_text()
    except OSError as error:
        return error


@contextmanager
def killed(server):
    server.kill()
    yield
    server.restart()


@contextmanager
def frozen(server):
    children = [process.child for process in server.group.processes]
    for child in children:
        child.send_signal(signal.SIGSTOP)
        os.waitpid(child.pid, os.WUNTRACED)
    try:
        yield
    finally:
        for child in children:
            child.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("outage", [killed, frozen])
def test_calls_fail_without_the_server_and_work_when_it_returns(new_server, new_mount, outage):
    with new_server() as server:
        mount = new_mount(Tenant(server), "/", "--io-timeout", "2s")
        (mount / "cached").write_text("cached")
        with open(mount / "f", "wb", 0) as file, outage(server), ThreadPoolExecutor() as threads:
            file.write(b"unsaved")
            calls = file.close, (mount / "cached").read_text, (mount / "absent").stat
            for call in [threads.submit(call) for call in calls]:
                with gives("EIO"):
                    call.result()
            assert kept(mount, "/f") == b"unsaved"
        wait_for(lambda: text_or_error(mount / "f"), "unsaved")
        wait_for(lambda: text_or_error(mount / "cached"), "cached")
        (mount / "g").write_text("stored")


def test_df_shows_an_ordinary_user_the_quota_but_no_usage(tenant, new_mount):
    user = tenant.new_user()
    set_quota(tenant, MIB)
    tenant.file("PUT", "d/f", data=bytes(8192))
    grant(tenant, "/d", "editor", f"user:{user.user}")
    output = new_mount(user, "/d").shell("df -k --output=size,used,avail,iused .")
    assert output.split()[-4:] == ["1024", "0", "1024", "0"]


def test_a_full_quota_shows_in_df_and_fails_write(tenant, mount):
    set_quota(tenant, MIB)
    (mount / "f").write_text(old := "x" * 4096)
    assert mount.shell("df -k --output=size,used,avail .").split()[-3:] == ["1024", "4", "1020"]
    with open(mount / "f", "wb", 0) as file:
        file.write(b"fragment")
        with gives("EDQUOT"):
            file.writelines(bytes(MIB // 16) for _ in range(32))
        with gives("EDQUOT"):
            file.close()
    [write] = mount.pending()
    assert "incomplete" in write["refused"]
    assert kept(mount, "/f").startswith(b"fragment")
    wait_for(lambda: os.path.getsize(mount / "f"), len(old))
    assert (mount / "f").read_text() == tenant.file("GET", "f").text == old


@pytest.mark.parametrize("mebibytes", [17, pytest.param(201, marks=pytest.mark.soak)])
def test_a_failed_fsync_keeps_streamed_data_and_can_be_repeated(tenant, mount, mebibytes):
    data = os.urandom(mebibytes * MIB)
    with open(mount / "f", "wb", 0) as file:
        assert file.write(data) == len(data)
        set_quota(tenant, len(data) - 1)
        with gives("EDQUOT"):
            os.fsync(file)
        assert hash(kept(mount, "/f")) == hash(data)
        set_quota(tenant, 2 * len(data))
        file.truncate(9 * MIB)
        os.fsync(file)
        assert hash(tenant.file("GET", "f").content) == hash(data[: 9 * MIB])
    assert os.listdir(mount.cache / "spill") == []


@pytest.mark.parametrize("mebibytes", [10, 33])
def test_a_writer_outlives_its_upload(tenant, mount, mebibytes):
    data = os.urandom(mebibytes * MIB)
    with open(mount / "f", "wb", 0) as file:
        file.write(data[: 10 * MIB])
        [upload] = tenant.native("GET", "uploads").json()["uploads"]
        tenant.native("DELETE", f"upload/{upload['upload_id']}")
        file.write(data[10 * MIB :])
    assert hash(tenant.file("GET", "f").content) == hash(data)


def test_a_file_may_fill_the_quota(tenant, mount):
    set_quota(tenant, 10 * MIB)
    (mount / "f").write_bytes(bytes(10 * MIB))


@pytest.mark.parametrize("moment", ["before", "during", "after"])
def test_kill_9_around_a_commit_leaves_one_version(tenant, mount, new_mount, moment):
    old, new = os.urandom(10 * MIB), os.urandom(10 * MIB)
    tenant.file("PUT", "f", data=old)
    start = traffic(tenant, "received")
    with (
        gives("ENOTCONN", "ECONNABORTED"),
        open(mount / "f", "r+b", 0) as file,
        ThreadPoolExecutor() as threads,
    ):
        file.write(new)
        commit = None if moment == "before" else threads.submit(os.fsync, file)
        wait_for(lambda: traffic(tenant, "received") - start >= (len(new) if commit else 8 * MIB), True)
        if moment == "after":
            commit.result()
        mount.kill()
    allowed = {"before": [old], "during": [old, new], "after": [new]}[moment]
    assert hash(tenant.file("GET", "f").content) in map(hash, allowed)
    assert "f" in os.listdir(new_mount(tenant, cache=mount.cache).root)
    wait_for(mount.pending, [])
    assert hash(tenant.file("GET", "f").content) in map(hash, allowed)


def test_a_redirection_stores_no_empty_version(tenant, mount):
    (mount / "f").write_text("old")
    cursor = tenant.native("GET", "changes").json()["next"]
    mount.shell("echo text >f")
    assert [
        change["size"] for change in tenant.native("GET", f"changes?after={cursor}").json()["changes"]
    ] == [5]
    mount.shell(": >f")
    assert entry(tenant, "f")["size"] == 0


def test_close_commits_although_another_mount_has_the_same_inode_open(tenant, mount, new_mount):
    tenant.file("PUT", "f", data="old")
    with open(new_mount(tenant) / "f", "r+b") as other, open(mount / "f", "wb") as file:
        assert os.fstat(other.fileno()).st_ino == os.fstat(file.fileno()).st_ino
        tenant.file("DELETE", "f")
        tenant.file("PUT", "f/")
        with gives("EISDIR"):
            file.close()


def test_a_cached_file_is_fetched_again_only_if_corrupt(tenant, mount, new_mount):
    tenant.file("PUT", "f", data=(data := os.urandom(2 * MIB)))

    def fetched_mebibytes(reader):
        start = traffic(tenant, "sent")
        assert hash((reader / "f").read_bytes()) == hash(data)
        return (traffic(tenant, "sent") - start) // MIB

    def blocks():
        return [path for path in (mount.cache / tenant.id).glob("*/*") if path.stat().st_size > MIB]

    prefetch = ("mount", "prefetch", "--cache-dir", str(mount.cache), "/f")
    assert hay(tenant, *prefetch)[0] == 0
    assert fetched_mebibytes(mount) == 0
    changed, cut = blocks()
    changed.write_bytes(bytes(16) + changed.read_bytes()[16:])
    os.truncate(cut, 100)
    assert fetched_mebibytes(new_mount(tenant, cache=mount.cache)) >= 2


@pytest.fixture
def small_disk(needs_fuse, tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "small", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


@needs_root
def test_a_full_local_disk_fails_only_writes(tenant, small_disk, new_mount):
    tenant.file("PUT", "f", data=(data := os.urandom(3 * MIB)))
    mount = new_mount(tenant, cache=small_disk)
    with gives("ENOSPC"):
        (small_disk / "filler").write_bytes(data)
    with gives("ENOSPC"), open(mount / "f", "r+b", 0) as file:
        file.write(b"change")
    assert hash((mount / "f").read_bytes()) == hash(data)
    (small_disk / "filler").unlink()
    (mount / "f").write_text("fits")


@needs_root
def test_the_read_cache_yields_to_a_write(tenant, small_disk, new_mount):
    subprocess.run(["mount", "-o", "remount,size=16m", small_disk], check=True)
    tenant.file("PUT", "cached", data=os.urandom(8 * MIB))
    mount = new_mount(tenant, cache=small_disk)
    (mount / "cached").read_bytes()
    data = os.urandom(13 * MIB)
    wait_for(lambda: shutil.disk_usage(small_disk).free < len(data), True)
    (mount / "f").write_bytes(data)
    assert hash(tenant.file("GET", "f").content) == hash(data)


@needs_root
def test_a_copy_that_fills_the_local_disk_leaves_the_old_file(tenant, small_disk, new_mount):
    tenant.file("PUT", "f", data="old")
    mount = new_mount(tenant, cache=small_disk)
    with gives("ENOSPC"):
        (mount / "f").write_bytes(os.urandom(3 * MIB))
    wait_for(lambda: os.path.getsize(mount / "f"), 3)
    assert tenant.file("GET", "f").content == b"old"


@needs_root
@pytest.mark.soak
def test_a_sequential_file_may_exceed_the_local_disk(tenant, small_disk, new_mount):
    subprocess.run(["mount", "-o", "remount,size=256m", small_disk], check=True)
    (new_mount(tenant, cache=small_disk) / "f").write_bytes(data := os.urandom(400 * MIB))
    assert hash(tenant.file("GET", "f").content) == hash(data)


def test_bad_names_and_unsupported_calls_give_their_errno(mount):
    names = ["x" * 255, "grüße ?#%2F+\\\n"]
    for name in names:
        (mount / "d" / name).mkdir(parents=True)
    assert set(os.listdir(mount / "d")) == set(names)
    file, new = mount / "f", mount / "new"
    file.touch()
    for expected, call, *arguments in [
        ("ENAMETOOLONG", os.mkdir, mount / ("x" * 256)),
        ("ENAMETOOLONG", os.makedirs, mount.root.joinpath(*["y" * 250] * 5)),
        ("EILSEQ", os.mkdir, bytes(new) + b"\xff"),
        ("EILSEQ", os.rename, file, bytes(new) + b"\xff"),
        ("EINVAL", os.mkdir, mount / "tenant:other"),
        ("ENOTEMPTY", os.rmdir, mount / "d"),
        ("EFBIG", os.truncate, file, 1 << 62),
        ("EPERM", os.link, file, new),
        ("EPERM", os.mkfifo, new),
        ("EOPNOTSUPP", os.setxattr, file, "user.name", b"value"),
        ("EOPNOTSUPP", os.open, mount.root, os.O_TMPFILE | os.O_WRONLY),
    ]:
        with gives(expected):
            call(*arguments)
