"""Calls on a mount that has not yet heard that another client changed what a path names.

A proxy holds back the mount's long polls of the change feed. Most tests take the same steps in a local
directory, and require the same result and the same files.
"""

import errno
import os
import stat
from contextlib import chdir, closing, contextmanager, nullcontext
from pathlib import Path

import pytest

from harness import Tenant, unique
from mounts import LONG_POLL, Mount, Proxy, gives
from test_lifecycle import wait_for
from test_open_files import read

pytestmark = pytest.mark.interop

MOUNT_SECONDS = 900


@pytest.fixture(scope="module")
def tenant(server, needs_fuse):
    return Tenant(server)


@contextmanager
def mount_without_feed(tenant, *flags):
    # A long poll that timed out would make the mount drop its cached names.
    flags = [*flags, "--io-timeout", f"{MOUNT_SECONDS}s"]
    with (
        Proxy(tenant.server) as proxy,
        proxy.holding(LONG_POLL) as poll,
        closing(Mount(tenant, "/", *flags, proxy=proxy, seconds=MOUNT_SECONDS)) as mount,
    ):
        wait_for(poll.is_set, True)
        yield mount


@pytest.fixture(scope="module")
def mount(tenant):
    with mount_without_feed(tenant) as mount:
        yield mount


@pytest.fixture(scope="module")
def ttl_mount(tenant):
    with mount_without_feed(tenant, "--open-ttl", "10m") as mount:
        yield mount


@pytest.fixture(scope="module")
def other(tenant):
    with closing(Mount(tenant, seconds=MOUNT_SECONDS)) as mount:
        yield mount


def write(path, mode):
    with open(path, mode) as file:
        file.write("+")


WRITES = {
    "w": lambda directory: write(directory / "f", "w"),
    "w-new": lambda directory: write(directory / "made", "w"),
    "a": lambda directory: write(directory / "f", "a"),
    "r+": lambda directory: write(directory / "f", "r+"),
    "x": lambda directory: write(directory / "made", "x"),
    "x-old-name": lambda directory: write(directory / "only-old", "x"),
    "mkdir": lambda directory: os.mkdir(directory / "made"),
    "unlink": lambda directory: os.unlink(directory / "f"),
    "rename": lambda directory: os.rename(directory / "f", directory / "made"),
    "truncate": lambda directory: os.truncate(directory / "f", 2),
    "chmod": lambda directory: os.chmod(directory / "f", 0o700),
}
CALLS = WRITES | {
    "read": lambda directory: (directory / "f").read_text(),
    "listdir": lambda directory: sorted(os.listdir(directory)),
}


def fill(directory, label):
    directory.mkdir(parents=True)
    (directory / "f").write_text(label)
    if label == "old":
        (directory / "only-old").touch()


def point(symlink, target):
    symlink.with_name("temporary").symlink_to(target)
    symlink.with_name("temporary").replace(symlink)


# Each swap is a generator. It creates files, yields the directory for the calls, and then swaps.


def parent(root):
    fill(root / "latest", "old")
    yield "latest"
    os.rename(root / "latest", root / "first")
    fill(root / "latest", "newer")


def grandparent(root):
    fill(root / "latest/d", "old")
    yield "latest/d"
    os.rename(root / "latest", root / "first")
    fill(root / "latest/d", "newer")


def twice(root):
    yield from parent(root)
    os.rename(root / "latest", root / "second")
    fill(root / "latest", "the newest")


def directory_symlink(root):
    fill(root / "first", "old")
    fill(root / "second", "newer")
    point(root / "latest", "first")
    yield "latest"
    point(root / "latest", "second")


def file_symlink(root):
    fill(root / "first", "old")
    fill(root / "second", "newer")
    point(root / "f", "first/f")
    yield "."
    point(root / "f", "second/f")


def in_soak(*swaps):
    return [pytest.param(swap, marks=pytest.mark.soak) for swap in swaps]


@contextmanager
def descriptor(directory):
    """The kernel resolves this path from the open directory, also for calls that take no `dir_fd`."""
    number = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield Path(f"/proc/self/fd/{number}")
    finally:
        os.close(number)


@contextmanager
def working_directory(directory):
    with chdir(directory):
        yield Path()


def describe(data, mode):
    return data.decode() + (" (executable)" if mode & stat.S_IXUSR else "")


def local_tree(path):
    if path.is_symlink():
        return describe(bytes(path.readlink()), path.lstat().st_mode)
    if path.is_dir():
        return {child.name: local_tree(child) for child in path.iterdir()}
    return describe(path.read_bytes(), path.stat().st_mode)


def stored_tree(tenant, directory):
    tree = {}
    for item in tenant.native("GET", f"list/{directory}", params={"metadata": "true"}).json()["entries"]:
        path = f"{directory}/{item['name']}"
        if item["type"] == "directory":
            tree[item["name"]] = stored_tree(tenant, path)
        else:
            mode = int(item.get("metadata", {}).get("mode", "0"), 8)
            tree[item["name"]] = describe(read(tenant, path) if item["size"] else b"", mode)
    return tree


def call_after_swap(own_root, other_root, swap, call, enter):
    steps = swap(other_root)
    directory = own_root / next(steps)
    # Fills the caches of the kernel and the mount, also with a name that is absent.
    for name in os.listdir(directory):
        os.stat(directory / name)
    assert (directory / "f").read_text() == "old"
    assert not (directory / "made").exists()
    with enter(directory) as entered:
        next(steps, None)
        try:
            return call(entered)
        except OSError as error:
            return errno.errorcode[error.errno]


@pytest.fixture
def compare(tenant, other, tmp_path):
    """Returns a function that enters a directory before a swap, and makes a call after it."""

    def run(mount, swap, call, enter=nullcontext):
        name = unique("case")
        expected = call_after_swap(tmp_path, tmp_path, swap, call, enter)
        assert call_after_swap(mount / name, other / name, swap, call, enter) == expected
        assert stored_tree(tenant, name) == local_tree(tmp_path)

    return run


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("swap", [parent, grandparent, twice, directory_symlink])
def test_a_path_names_the_new_directory(compare, mount, swap, call):
    compare(mount, swap, CALLS[call])


@pytest.mark.parametrize("call", ["w", "a", "r+", "read", "truncate", "chmod", "unlink", "rename"])
def test_a_symlink_names_the_new_file(compare, mount, call):
    compare(mount, file_symlink, CALLS[call])


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("enter", [descriptor, working_directory])
@pytest.mark.parametrize("swap", [parent, *in_soak(grandparent, twice, directory_symlink)])
def test_an_open_directory_stays_the_same_directory(compare, mount, swap, enter, call):
    compare(mount, swap, CALLS[call], enter)


@pytest.mark.parametrize("call", WRITES)
@pytest.mark.parametrize("swap", [parent, *in_soak(grandparent, twice, directory_symlink, file_symlink)])
def test_open_ttl_does_not_apply_to_writes(compare, ttl_mount, swap, call):
    compare(ttl_mount, swap, WRITES[call])


@pytest.mark.parametrize(
    ("name", "mode"), [("f", "w"), ("f", "a"), ("f", "r+"), ("made", "w"), ("made", "x")]
)
@pytest.mark.parametrize("swap", [parent, grandparent, *in_soak(twice, directory_symlink)])
def test_an_open_file_commits_into_its_original_directory(compare, mount, swap, name, mode):
    compare(mount, swap, lambda file: file.write("+"), lambda directory: (directory / name).open(mode))


@pytest.mark.parametrize("call", ["x", "mkdir"])
@pytest.mark.parametrize("removed", ["file", "directory"])
@pytest.mark.parametrize("fixture", ["mount", "ttl_mount"])
def test_a_name_is_free_after_another_mount_removed_it(request, tenant, other, fixture, removed, call):
    name = unique("case")
    directory = request.getfixturevalue(fixture) / name
    create, remove = (Path.touch, Path.unlink) if removed == "file" else (Path.mkdir, Path.rmdir)
    (other / name).mkdir()
    create(other / name / "made")
    with gives("EEXIST"):
        CALLS[call](directory)
    remove(other / name / "made")
    CALLS[call](directory)
    assert stored_tree(tenant, name) == {"made": "+" if call == "x" else {}}


@pytest.mark.parametrize("name", ["f", "made"])
@pytest.mark.parametrize("call", ["unlink", "replace"])
def test_removing_a_name_spares_the_open_file_that_had_it(compare, mount, name, call):
    @contextmanager
    def writing(directory):
        (directory.parent / "outside").write_text("outside")
        with open(directory / name, "wb", 0) as file:
            file.write(b"unsaved")
            yield directory

    def remove(directory):
        if call == "unlink":
            (directory / name).unlink()
        else:
            (directory.parent / "outside").replace(directory / name)

    compare(mount, parent, remove, writing)
