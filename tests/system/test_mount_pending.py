"""Commits that fail, stay on local disk, and are finished later."""

import fcntl
import hashlib
import os
import subprocess
from contextlib import suppress
from pathlib import Path
from string import Template

import pytest

from harness import MIB
from mounts import Proxy, gives
from test_entries import entry, grant
from test_lifecycle import wait_for
from test_listing import hay
from test_open_files import read, revoke, user_with

pytestmark = pytest.mark.interop

# Users have such records on disk when they upgrade. Add new formats, and never change this one.
GOLDEN_RECORD = Template("""{
    "principal": "$principal",
    "plan": {
        "path": "/d/f", "real_path": "/d/f", "content_type": "text/plain", "metadata": {"mode": "0100600"},
        "base": $base, "method": $method, "lease": null
    },
    "draft": {
        "extents": [
            {"range": {"start": 0, "end": 3}, "source": "stored"},
            {"range": {"start": 3, "end": 4}, "source": "zeros"},
            {"range": {"start": 4, "end": 7}, "source": "unsent"}
        ],
        "upload": null,
        "attempt": {"key": "golden", "started_ms": $started_ms, "size": 7, "is_outdated": false}
    },
    "base_sources": ["/d/f"], "is_conflict": false, "refused": null
}""")


@pytest.fixture(autouse=True)
def old_file(tenant):
    tenant.file("PUT", "d/f", data="old")


@pytest.fixture
def proxy(server):
    with Proxy(server) as proxy:
        yield proxy


@pytest.fixture
def defer(new_mount, proxy):
    """Returns a function that writes "new" to /d/f, and closes it in an outage. That returns the mount."""

    def write(key, mode="wb", is_applied=False):
        mount = new_mount(key, "/d", "--io-timeout", "1s", proxy=proxy)
        with open(mount / "f", mode, 0) as file:
            proxy.loses_response_to = (b"PATCH ", b"PUT ")
            proxy.is_down = not is_applied
            file.write(b"new")
            with gives("EIO"):
                file.close()
        assert [(write["path"], write["refused"]) for write in mount.pending()] == [("/d/f", None)]
        return mount

    return write


def conflicts(tenant):
    """The contents of the conflict files of /d/f."""
    names = [item["name"] for item in tenant.native("GET", "list/d").json()["entries"]]
    return [read(tenant, f"d/{name}") for name in names if name.startswith("f.conflict-")]


def retry(key, mount):
    return hay(key, "mount", "pending", "--retry", "--cache-dir", str(mount.cache))[0]


def test_only_the_same_principal_finishes_a_commit_after_a_restart(tenant, defer, new_mount):
    writer = user_with(tenant, "editor")
    other = user_with(tenant, "editor")
    mount = defer(writer)
    mount.kill()
    assert (new_mount(other, "/d", cache=mount.cache) / "f").read_text() == "old"
    assert retry(other, mount) != 0
    assert read(tenant, "d/f") == b"old"
    new_mount(writer, "/d", cache=mount.cache)
    wait_for(mount.pending, [])
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"new", [])


def test_a_commit_that_a_failed_lock_began_needs_no_lease_after_a_crash(tenant, new_mount):
    writer = user_with(tenant, "editor")
    mount = new_mount(writer, "/d")
    with open(mount / "f", "ab", 0) as file:
        file.write(b"+")
        revoke(tenant, writer)
        grant(tenant, "/d", "viewer", f"user:{writer.user}")
        tenant.file("PUT", "d/f", data="other")
        with gives("EACCES"):
            fcntl.flock(file, fcntl.LOCK_SH)
        mount.kill()
        with suppress(OSError):
            file.close()
    grant(tenant, "/d", "editor", f"user:{writer.user}")
    assert retry(writer, mount) == 0
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"other+", [])


def test_a_refused_commit_stays_local_until_it_is_retried(tenant, defer, proxy):
    writer = user_with(tenant, "editor")
    mount = defer(writer)
    revoke(tenant, writer)
    proxy.restore()
    wait_for(lambda: [bool(write["refused"]) for write in mount.pending()], [True])
    assert retry(writer, mount) != 0
    grant(tenant, "/d", "editor", f"user:{writer.user}")
    assert (mount / "f").read_text() == "old"
    assert [Path(write["data"]).read_text() for write in mount.pending()] == ["new"]
    assert retry(writer, mount) == 0
    assert (read(tenant, "d/f"), mount.pending()) == (b"new", [])


def test_a_deferred_commit_is_conditional_even_after_truncation(tenant, defer, proxy):
    mount = defer(tenant)
    tenant.file("PUT", "d/f", data="theirs")
    proxy.restore()
    wait_for(mount.pending, [])
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"theirs", [b"new"])


@pytest.mark.parametrize("size", [100, 10 * MIB])
def test_a_conflicting_edit_is_stored_complete_beside_the_file(tenant, mount, size):
    tenant.file("PUT", "d/f", data=(data := os.urandom(size)))
    with gives("ESTALE"), open(mount / "d/f", "r+b", 0) as file:
        file.write(b"new")
        tenant.file("PUT", "d/f", data="theirs")
    wait_for(mount.pending, [])
    assert read(tenant, "d/f") == b"theirs"
    assert list(map(hash, conflicts(tenant))) == [hash(b"new" + data[3:])]


@pytest.mark.parametrize("restarts", [False, True])
def test_an_append_whose_response_is_lost_applies_once(tenant, defer, proxy, new_mount, restarts):
    mount = defer(tenant, "ab", is_applied=True)
    assert read(tenant, "d/f") == b"oldnew"
    tenant.file("PATCH", "d/f", params={"append": "true"}, data="+")
    if restarts:
        mount.kill()
        new_mount(tenant, cache=mount.cache)
    proxy.restore()
    wait_for(mount.pending, [])
    assert (read(tenant, "d/f"), conflicts(tenant)) == (b"oldnew+", [])


@pytest.mark.parametrize(
    ("method", "age_days"),
    [('"replace"', 0), ('"overwrite"', 0), ('{"append": 3}', 0), ('{"extend": 3}', 0), ('{"append": 3}', 7)],
)
def test_a_mount_finishes_the_golden_record(tenant, new_mount, tmp_path, method, age_days):
    data = tmp_path / "spill/unsaved-0000000000001-0123abcd"
    data.parent.mkdir(mode=0o700)
    data.write_bytes(b"\0\0\0\0new")
    record = GOLDEN_RECORD.substitute(
        principal=tenant.native("GET", "whoami").json()["principal"],
        base=list(hashlib.sha256(b"old").digest()),
        method=method,
        started_ms=int(data.stat().st_mtime - age_days * 86_400) * 1000,
    )
    data.with_suffix(".json").write_text(record)
    wait_for(new_mount(tenant, cache=tmp_path).pending, [])
    expected = (b"old", [b"\0new"]) if age_days else (b"old\0new", [])
    assert (read(tenant, "d/f"), conflicts(tenant)) == expected
    if method == '"replace"':
        assert entry(tenant, "d/f")["metadata"]["mode"] == "0100600"


def test_a_reader_can_be_killed_in_an_outage(tenant, new_mount, proxy):
    tenant.file("PUT", "large", data=os.urandom(10 * MIB))
    mount = new_mount(tenant, "/", "--io-timeout", "1h", proxy=proxy)
    with open(mount / "large", "rb", 0) as file:
        file.seek(9 * MIB)
        proxy.loses_response_to = (b"GET /api/nfs/files/",)
        reader = subprocess.Popen(["cat"], stdin=file, stdout=subprocess.DEVNULL)
    wait_for(lambda: proxy.is_down, True)
    reader.kill()
    wait_for(reader.poll, -9)


def test_a_reader_outlives_a_deferred_append(tenant, new_mount, proxy):
    mount = new_mount(tenant, "/d", "--io-timeout", "1s", proxy=proxy)
    with open(mount / "f", "rb", 0) as tail:
        assert tail.read() == b"old"
        with gives("EIO"), open(mount / "f", "ab", 0) as log:
            proxy.is_down = True
            log.write(b"new")
        proxy.is_down = False
        wait_for(lambda: read(tenant, "d/f"), b"oldnew")
        wait_for(tail.read, b"new")
