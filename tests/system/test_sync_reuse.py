"""`hay sync` takes data from the files that its target has under other names."""

import os
import shutil

from duplicates import damage_start
from harness import MIB
from sites import Sites
from test_delta_faults import quota
from test_open_files import make_encrypted

UP = ("up", "hay:/data")
DOWN = ("hay:/data", "down")


def contents(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def create(sites, files):
    for name, data in files.items():
        path = sites.directory / "up" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
    return sites.directory / "up"


def sync_both(sites, *flags):
    """Uploads and downloads, checks the result, and returns the bytes that each sent."""
    sent = [sites.sync("--delete", *flags, sides=sides)["sent_bytes"] for sides in [UP, DOWN]]
    files = contents(sites.directory / "up")
    assert contents(sites.directory / "down") == files
    assert {name: sites.source.get("data", name) for name in files} == files
    return sent


def test_renamed_and_copied_files_are_not_sent_again(sites):
    photos = {f"old/{n}.jpg": os.urandom(300_000) for n in range(3)}
    up = create(sites, {"old/dump": os.urandom(9 * MIB), **photos})
    sync_both(sites)
    (up / "old").rename(up / "new")
    assert sync_both(sites) == [0, 0]

    shutil.copytree(up / "new", up / "copy", copy_function=shutil.copyfile)
    with (up / "copy/dump").open("ab") as dump:
        dump.write(b"one more row")
    assert max(sync_both(sites)) < 100_000


def test_rotated_files_are_not_sent_again(sites):
    up = create(sites, {f"log.{n}": os.urandom(300_000 + n) for n in range(4)})
    sync_both(sites)
    for n in reversed(range(4)):
        (up / f"log.{n}").rename(up / f"log.{n + 1}")
    create(sites, {"log.0": b"new"})
    # With one job, the order of the names would replace each base before it is read.
    assert sync_both(sites, "--jobs", "1") == [3, 3]


def test_a_wrong_guess_transfers_the_right_bytes(sites):
    up = create(sites, {"a": os.urandom(300_000), "b": os.urandom(300_000)})
    os.utime(up / "a", (1, 1))
    os.utime(up / "b", (2, 2))
    sync_both(sites)
    create(sites, {"c": os.urandom(300_000)})
    os.utime(up / "c", (1, 1))
    assert sync_both(sites) == [300_000, 300_000]

    # Each file is the other's base, and is replaced meanwhile.
    for old, new in ["at", "ba", "tb"]:
        (up / old).rename(up / new)
    sync_both(sites)


def test_a_renamed_file_leaves_its_grants_behind(sites):
    up = create(sites, {"public": os.urandom(300_000)})
    sync_both(sites)
    user = sites.source.new_user()
    sites.hay("permission", "grant", "/data/public", "--to", f"user:{user.user}", "--permission", "viewer")
    user.file("GET", "data/public", expect=200)
    (up / "public").rename(up / "private")
    assert sync_both(sites) == [0, 0]
    user.file("GET", "data/private", expect=404)


def test_a_full_quota_does_not_prevent_a_rename(sites):
    up = create(sites, {"old/f": os.urandom(300_000)})
    sync_both(sites)
    quota(sites.source, hard_bytes=300_000)
    (up / "old").rename(up / "new")
    assert sync_both(sites) == [0, 0]


def test_a_file_moved_into_an_encrypted_directory_does_not_depend_on_its_plaintext(new_server, tmp_path):
    with new_server() as server, Sites(server, server, tmp_path) as sites:
        data = os.urandom(300_000)
        up = create(sites, {"plain/f": data})
        sites.sync(sides=UP)
        make_encrypted(sites.source, "data/secret")
        (up / "plain").rename(up / "secret")
        assert sites.sync(sides=UP)["sent_bytes"] == 0
        assert damage_start(server, data) == 1
        assert sites.source.get("data", "secret/f") == data
