"""What a user stores over a revocable import outlasts the share."""

import os
import random

import pytest

from harness import MIB, Tenant
from sites import SIDES
from test_delta_faults import import_from

FILES = {"empty": b"", "small": b"small", "large": random.Random(1).randbytes(9 * MIB)}


def import_files(key, directory):
    """Returns the function that revokes the share."""
    owner = Tenant(key.server)
    for name, data in FILES.items():
        owner.file("PUT", f"{directory}/{name}", data=data)
    return import_from(owner, f"{directory}/", key)


def write_files(directory):
    directory.mkdir(parents=True)
    for name, data in FILES.items():
        (directory / name).write_bytes(data)


def assert_stored(key, directory, suffix=b""):
    for name, data in FILES.items():
        is_equal = key.file("GET", f"{directory}/{name}").content == data + suffix
        assert is_equal, name


@pytest.mark.parametrize(
    "command",
    [
        "put local/empty local/small local/large target:/copy/",
        "put -r local target:/copy",
        "sync local target:/copy",
        "sync --no-preserve local target:/copy",
        "sync source:/data target:/copy",
    ],
)
def test_equal_files_replace_the_import(sites, tmp_path, command):
    write_files(tmp_path / "local")
    sites.hay("put", "-r", "local", SIDES[0])
    revoke = import_files(sites.target, "copy")
    assert all(entry["revocable"] for entry in sites.target.native("GET", "list/copy/").json()["entries"])
    sites.hay(*command.split())
    revoke()
    assert_stored(sites.target, "copy")
    assert "X-Haystore-Revocable" not in sites.target.file("HEAD", "copy/small").headers


def test_following_mirror_replaces_the_import(sites, tmp_path):
    write_files(tmp_path / "local")
    revoke = import_files(sites.target, "copy")
    mirror = sites.mirror()
    sites.hay("put", "-r", "local", SIDES[0])
    mirror.settle()
    mirror.settle()
    revoke()
    assert_stored(sites.target, "copy")


@pytest.mark.parametrize("source", ["local", SIDES[0]])
@pytest.mark.parametrize("is_full", [False, True])
def test_import_is_not_moved_to_the_name_of_an_equal_file(sites, tmp_path, source, is_full):
    write_files(tmp_path / "local/new")
    sites.hay("put", "-r", "local", SIDES[0])
    target = sites.target
    revoke = import_files(target, "copy")
    if is_full:
        target.admin("PUT", f"tenants/{target.name}/quota", json={"hard_bytes": 10 * MIB})
        sites.hay("sync", "--delete", source, SIDES[1], code=6)
        target.admin("PUT", f"tenants/{target.name}/quota", json={"hard_bytes": 100 * MIB})
        target.file("HEAD", "copy/new/large", expect=404)
    sites.hay("sync", "--delete", source, SIDES[1])
    revoke()
    assert_stored(target, "copy/new")


def test_import_is_not_patched(sites, tmp_path):
    import_files(sites.target, "copy")
    (tmp_path / "work").write_text("work")
    assert "revocable share" in sites.hay("put", "--append", "work", "target:/copy/small", code=4)[1]
    sites.target.file("PATCH", "copy/large", data=b"x", headers={"Content-Range": "bytes 0-0/*"}, expect=403)
    assert_stored(sites.target, "copy")


@pytest.mark.parametrize("mode", ["ab", "r+b"])
def test_mount_stores_all_of_a_changed_import(tenant, new_mount, mode):
    revoke = import_files(tenant, "d")
    mount = new_mount(tenant, "/d")
    for name, data in FILES.items():
        with open(mount / name, mode) as file:
            file.seek(len(data))
            file.write(b"work")
    revoke()
    assert_stored(tenant, "d", b"work")


@pytest.mark.parametrize("offset", [0, 8 * MIB])
def test_mount_stores_all_of_an_import_that_was_cut_first(tenant, new_mount, offset):
    revoke = import_files(tenant, "d")
    with open(new_mount(tenant, "/d") / "large", "r+b") as file:
        file.truncate(8 * MIB)
        os.fsync(file.fileno())
        file.seek(offset)
        file.write(b"work")
    revoke()
    kept = FILES["large"][: 8 * MIB]
    is_equal = tenant.file("GET", "d/large").content == kept[:offset] + b"work" + kept[offset + 4 :]
    assert is_equal
