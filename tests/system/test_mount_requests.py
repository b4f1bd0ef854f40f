"""The requests and bytes that a mount needs for random reads, walks and copies, and their results."""

import ctypes
import os
import random
import time
from contextlib import contextmanager

import pytest

from harness import MIB, Tenant, unique
from mounts import LONG_POLL, Proxy, difference, gives
from test_delta_faults import import_from
from test_lifecycle import wait_for
from test_native import set_versioning
from test_open_files import make_encrypted, read, set_quota

pytestmark = pytest.mark.interop

KIB = 1024
FILES = 40
FEW_REQUESTS = 10
FEW_BYTES = 64 * KIB
DATA = random.Random(1).randbytes(3 * MIB + 123)


@pytest.fixture
def proxy(server):
    with Proxy(server) as proxy:
        yield proxy


@pytest.fixture
def mount(tenant, new_mount, proxy):
    """A mount in which the file `source` has `DATA`, and is not cached."""
    tenant.file("PUT", "source", data=DATA)
    return new_mount(tenant, proxy=proxy)


@pytest.mark.parametrize("mebibytes", [24, pytest.param(256, marks=pytest.mark.soak)])
def test_random_reads_fetch_small_blocks_once(tenant, new_mount, proxy, mebibytes):
    data = os.urandom(mebibytes * MIB)
    tenant.file("PUT", "large", data=data)
    mount = new_mount(tenant, proxy=proxy)
    generator = random.Random(1)
    offsets = [start + generator.randrange(0, MIB // 2, 4 * KIB) for start in range(MIB, len(data), MIB)]
    generator.shuffle(offsets)

    def bytes_per_read():
        with proxy.counting() as usage, open(mount / "large", "rb", 0) as file:
            # Only the mount's cache may answer, not the kernel's.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            for offset in offsets:
                assert not difference(
                    os.pread(file.fileno(), 4 * KIB, offset), data[offset : offset + 4 * KIB]
                )
        return usage.size_bytes / len(offsets)

    headers_bytes = 3 * KIB
    assert bytes_per_read() <= 128 * KIB + headers_bytes
    assert bytes_per_read() <= headers_bytes
    assert not difference((mount / "large").read_bytes(), data)


def fill(tenant, directory):
    files = {f"f{number:02}": b"x" * (number + 1) for number in range(FILES)}
    for name, data in files.items():
        tenant.file("PUT", f"{directory}/{name}", data=data)
    return files


def sizes(directory):
    return {path.name: path.stat().st_size for path in directory.iterdir()}


def new_namespace(owner, member):
    name = unique("team")
    members = [{"tenant": member.name, "permission": "editor"}]
    owner.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": members})
    member.native("POST", f"namespaces/{name}/join")
    return f"shared/{name}"


def test_stat_after_a_listing_in_a_shared_namespace_needs_few_requests(server, tenant, new_mount, proxy):
    shared = new_namespace(Tenant(server), tenant)
    files = fill(tenant, shared)
    directory = new_mount(tenant, proxy=proxy) / shared
    directory.stat()
    with proxy.counting() as usage:
        paths = list(directory.iterdir())
        # A mount caches attributes for a second even without a change feed.
        time.sleep(1.2)
        found = {path.name: path.stat().st_size for path in paths}
    assert found == {name: len(data) for name, data in files.items()}
    assert len(usage.requests) <= FEW_REQUESTS, usage.requests


def test_stat_in_a_shared_namespace_shows_a_change_and_a_revocation(server, tenant, new_mount):
    owner = Tenant(server)
    shared = new_namespace(owner, tenant)
    owner.file("PUT", f"{shared}/f", data="old")
    directory = new_mount(tenant) / shared
    assert sizes(directory) == {"f": 3}
    owner.file("PUT", f"{shared}/f", data="longer")
    wait_for(lambda: (directory / "f").stat().st_size, 6)
    owner.native("DELETE", f"namespaces/{directory.name}/members", params={"member": f"tenant:{tenant.name}"})
    wait_for(lambda: os.path.exists(directory / "f"), False)
    with gives("EACCES", "ENOENT"):
        (directory / "f").read_bytes()


def test_a_second_find_under_open_ttl_needs_few_requests(tenant, new_mount, proxy):
    for number in range(FILES):
        tenant.file("PUT", f"d/{number}/f", data="data")
    mount = new_mount(tenant, "/", "--open-ttl", "10m", proxy=proxy)
    script = "find d -type f -size 4c | sort"
    first = mount.shell(script)
    assert len(first.split()) == FILES
    with proxy.counting() as usage:
        assert mount.shell(script) == first
    assert len(usage.requests) <= FEW_REQUESTS, usage.requests


def test_a_recursive_copy_under_open_ttl_needs_few_requests(tenant, new_mount, proxy, tmp_path):
    files = fill(tenant, "d")
    mount = new_mount(tenant, "/", "--open-ttl", "10m", proxy=proxy)
    # The first copy opens several files before the mount reads ahead.
    for name, requests_max in ("first", 2 * FEW_REQUESTS), ("second", FEW_REQUESTS):
        with proxy.counting() as usage:
            mount.shell('cp -r d "$1"', tmp_path / name)
        assert {path.name: path.read_bytes() for path in (tmp_path / name).iterdir()} == files
        assert len(usage.requests) <= requests_max, (name, usage.requests)


def test_a_listing_under_open_ttl_shows_changes(tenant, new_mount, proxy):
    tenant.file("PUT", "d/f", data="old")
    with proxy.holding(LONG_POLL):
        mount = new_mount(tenant, "/", "--open-ttl", "10m", proxy=proxy)
        for script, expected in [
            ("true", {"f": 3}),
            ("printf + >d/g", {"f": 3, "g": 1}),
            ("printf + >>d/f", {"f": 4, "g": 1}),
            ("mv d/g d/h", {"f": 4, "h": 1}),
            ("mv d/h h", {"f": 4}),
            ("mv h d/i", {"f": 4, "i": 1}),
            ("rm d/i", {"f": 4}),
        ]:
            mount.shell(script)
            assert sizes(mount / "d") == expected, script
        assert mount.shell("mkdir d/e; ls d; rmdir d/e; ls d").split() == ["e", "f", "f"]
    tenant.file("PUT", "d/other", data="other")
    wait_for(lambda: sizes(mount / "d"), {"f": 4, "other": 5})
    tenant.file("DELETE", "d/f")
    wait_for(lambda: os.listdir(mount / "d"), ["other"])


def copy_file_range(source, target, size):
    """Portable builds of Python lack os.copy_file_range."""
    libc = ctypes.CDLL(None, use_errno=True)
    copied = libc.copy_file_range(source, None, target, None, ctypes.c_size_t(size), 0)
    if copied < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return copied


def copy_range(source, target, size, step=1 << 30):
    while size:
        copied = copy_file_range(source.fileno(), target.fileno(), min(size, step))
        assert copied > 0
        size -= copied


@contextmanager
def open_copy(mount, **options):
    """Copies `source` to `copy`, closes the source, and yields the copy."""
    with open(mount / "copy", "w+b", 0) as target:
        with open(mount / "source", "rb", 0) as source:
            copy_range(source, target, len(DATA), **options)
        yield target


def require_stored(tenant, mount, expected, path="copy"):
    assert not difference(read(tenant, path), expected)
    assert not difference((mount / path).read_bytes(), expected)


@pytest.mark.parametrize("old_size", [None, 3, 4 * MIB])
def test_cp_moves_almost_no_bytes(tenant, mount, proxy, old_size):
    if old_size:
        tenant.file("PUT", "copy", data=os.urandom(old_size))
    with proxy.counting() as usage:
        mount.shell("cp source copy")
    require_stored(tenant, mount, DATA)
    assert usage.size_bytes <= FEW_BYTES, usage.requests


def test_a_copy_in_several_calls_moves_almost_no_bytes(tenant, mount, proxy):
    with proxy.counting() as usage, open_copy(mount, step=MIB + 1) as copy:
        assert os.fstat(copy.fileno()).st_size == len(DATA)
    require_stored(tenant, mount, DATA)
    assert usage.size_bytes <= FEW_BYTES, usage.requests


@pytest.mark.parametrize("is_read_back", [False, True])
def test_a_copy_is_invisible_to_others_until_close(tenant, mount, is_read_back):
    tenant.file("PUT", "copy", data="old")
    with open_copy(mount) as copy:
        if is_read_back:
            copy.seek(0)
            assert not difference(copy.read(), DATA)
        assert not difference(read(tenant, "copy"), b"old")
    require_stored(tenant, mount, DATA)


EDITS = {
    "append": lambda file: file.write(b"edit"),
    "overwrite": lambda file: os.pwrite(file.fileno(), b"edit", MIB - 2),
    "shrink": lambda file: file.truncate(2 * MIB + 1),
    "empty": lambda file: file.truncate(0),
    "shrink-and-extend": lambda file: (file.truncate(5), file.truncate(4 * MIB)),
    "sync-and-append": lambda file: (os.fsync(file), file.write(b"edit")),
}


@pytest.mark.parametrize("edit", EDITS)
def test_a_copy_can_be_edited_before_close(tenant, mount, tmp_path, edit):
    with open(tmp_path / "expected", "wb", 0) as local, open_copy(mount) as copy:
        local.write(DATA)
        EDITS[edit](local)
        EDITS[edit](copy)
    require_stored(tenant, mount, (tmp_path / "expected").read_bytes())
    require_stored(tenant, mount, DATA, "source")


SOURCE_CHANGES = {
    "replace": lambda tenant, _: tenant.file("PUT", "source", data=DATA[::-1]),
    "append": lambda tenant, _: tenant.file("PATCH", "source", params={"append": "true"}, data="more"),
    "remove": lambda tenant, _: tenant.file("DELETE", "source"),
    "own-replace": lambda _, mount: (mount / "source").write_text("new"),
    "own-remove": lambda _, mount: (mount / "source").unlink(),
}


@pytest.mark.parametrize("change", SOURCE_CHANGES)
def test_a_copy_keeps_its_bytes_when_the_source_changes_before_close(tenant, mount, change):
    with open_copy(mount):
        SOURCE_CHANGES[change](tenant, mount)
    require_stored(tenant, mount, DATA)


@pytest.mark.parametrize("old_size", [0, 3 * MIB])
def test_a_range_is_copied_between_any_offsets(tenant, mount, old_size):
    size = 2 * MIB
    old = os.urandom(old_size)
    for source_offset, target_offset in (0, 0), (5, 0), (0, 5), (MIB, 4097):
        tenant.file("PUT", "copy", data=old)
        with open(mount / "source", "rb", 0) as source, open(mount / "copy", "r+b", 0) as target:
            source.seek(source_offset)
            target.seek(target_offset)
            copy_range(source, target, size)
        before = old[:target_offset].ljust(target_offset, b"\0")
        require_stored(tenant, mount, before + DATA[source_offset:][:size] + old[target_offset + size :])


def test_a_copy_has_the_unsaved_changes_of_its_source(tenant, mount):
    with open(mount / "source", "r+b", 0) as source:
        source.write(b"edit")
        with open_copy(mount):
            source.write(b"too late")
        require_stored(tenant, mount, b"edit" + DATA[4:])


def test_a_copy_of_an_imported_file_outlives_the_share(server, tenant, mount):
    owner = Tenant(server)
    data = DATA[::-1]
    owner.file("PUT", "imported/f", data=data)
    revoke_share = import_from(owner, "imported/", tenant)
    mount.shell("cp imported/f copy")
    revoke_share()
    require_stored(tenant, mount, data)


def test_cp_works_between_trees(server, tenant, mount):
    owner = Tenant(server)
    path = f"{new_namespace(owner, tenant)}/f"
    mount.shell('cp source "$1"; cp "$1" copy', path)
    require_stored(owner, mount, DATA, path)
    require_stored(tenant, mount, DATA)


def test_cp_works_into_and_out_of_an_encrypted_directory(tenant, mount):
    make_encrypted(tenant, "secret")
    path = "secret/f"
    mount.shell('cp source "$1"; cp "$1" copy', path)
    require_stored(tenant, mount, DATA, path)
    require_stored(tenant, mount, DATA)


def test_cp_with_versioning_adds_one_version(tenant, s3, bucket, mount):
    set_versioning(s3, bucket, "Enabled")
    s3.put_object(Bucket=bucket, Key="f", Body=b"old")
    mount.shell('cp source "$1/f"; cp "$1/f" "$1/g"', bucket)
    versions = [(item["Key"], item["Size"]) for item in s3.list_object_versions(Bucket=bucket)["Versions"]]
    assert versions == [("f", len(DATA)), ("f", 3), ("g", len(DATA))]
    for name in "fg":
        require_stored(tenant, mount, DATA, f"{bucket}/{name}")


def test_a_copy_over_the_quota_leaves_the_old_file(tenant, mount):
    tenant.file("PUT", "copy", data="old")
    set_quota(tenant, len(DATA) + MIB)
    with gives("EDQUOT"), open_copy(mount):
        pass
    assert not difference(read(tenant, "copy"), b"old")


@pytest.mark.parametrize(
    "event", [pytest.param("nothing", marks=pytest.mark.soak), "restart", "source-replaced"]
)
def test_a_copy_that_was_closed_in_an_outage_is_finished_later(tenant, new_mount, proxy, event):
    tenant.file("PUT", "source", data=DATA)
    tenant.file("PUT", "copy", data="old")
    mount = new_mount(tenant, "/", "--io-timeout", "1s", proxy=proxy)
    with open_copy(mount) as copy:
        proxy.is_down = True
        with gives("EIO"):
            copy.close()
    assert [write["path"] for write in mount.pending()] == ["/copy"]
    assert not difference(read(tenant, "copy"), b"old")
    if event == "source-replaced":
        tenant.file("PUT", "source", data=DATA[::-1])
    if event == "restart":
        mount.kill()
        mount = new_mount(tenant, cache=mount.cache)
    proxy.restore()
    wait_for(mount.pending, [])
    require_stored(tenant, mount, DATA)


def test_a_logger_checks_its_size_without_requests(tenant, mount, proxy):
    tenant.file("PUT", "log", data=b".")
    with open(mount / "log", "rb") as reader, open(mount / "log", "ab", 0) as log:
        with proxy.counting() as usage:
            for size in range(2, FILES):
                log.write(b".")
                assert os.fstat(log.fileno()).st_size == size
        assert len(usage.requests) <= FEW_REQUESTS
        assert reader.read() == b"." * (FILES - 1)
