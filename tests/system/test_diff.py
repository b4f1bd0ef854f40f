"""`hay diff` between stored sides, and the commands that read a snapshot of a subdirectory."""

import json
import re
import tarfile
from pathlib import Path

import pytest

from harness import Tenant

SNAPSHOTS = ("/tenant:/@v1/data", "hay:/tenant:/@v2/data")


def write(key, files):
    for path, data in files.items():
        key.file("PUT", f"data/{path}", data=data)


def test_two_snapshots(tenant, wire):
    write(tenant, {"same": "s", "edited": "1", "grown": "g", "kind": "", "a/x": "2", "a/ü": "2", "old": "o"})
    for line in ["snapshot create v1 /data", "mv /data/a /data/b", "mv /data/old /data/new", "rm /data/kind"]:
        wire.run(*line.split())
    write(tenant, {"edited": "3", "grown": "gg", "kind/blank": "", "b/copy": "2", "b-empty/": ""})
    wire.run("snapshot", "create", "v2", "/data")
    assert wire.run("diff", "-r", *SNAPSHOTS, code=1).splitlines() == [
        "added    b-empty/",
        "changed  grown",
        "changed  edited",
        "renamed  a/x -> b/x",
        "renamed  a/ü -> b/ü",
        "renamed  old -> new",
        "removed  kind",
        "added    b/copy",
        "added    kind/blank",
        "1 file, 1 B identical, 3 added (1 B), 1 removed (0 B), 2 changed (3 B), 3 renamed (3 B)",
    ]
    assert len(wire.statuses("GET (list/|chunks/.*edited)")) == len(wire.exchanges) == 4
    assert wire.hay("diff", "-r", "tenant:/@v2/data/", "/data")["same"]
    assert wire.hay("diff", "/tenant:/@v1/data/old", "/data/new")["same"]
    wire.run("diff", *SNAPSHOTS, code=2)
    wire.run("diff", "-r", "hay:/data", "/data/new", code=2)
    wire.run("diff", "-r", "hay:/data", "/absent", code=3)


def test_other_boundaries_in_another_store_are_compared_by_bytes(sites):
    half = bytes(2 << 20)
    for name, last in [("same", b"a"), ("differs", b"b")]:
        write(sites.source, {name: half + half + b"a"})
        write(sites.target, {name: half})
        sites.target.file("PATCH", f"data/{name}", params={"append": "true"}, data=half + last)
    assert len({key.file("HEAD", "data/same").headers["ETag"] for key in (sites.source, sites.target)}) == 2
    stdout, _ = sites.hay("diff", "--json", "-r", "source:/data", "target:/data", code=1)
    report = json.loads(stdout)
    assert report["differences"] == [{"difference": "changed", "path": "differs", "size": 2 * len(half) + 1}]
    assert (report["files"], report["failed"]) == (1, 0)


def test_unreadable_file_is_not_identical(server, tenant, wire):
    owner = Tenant(server)
    write(owner, {"f": "x"})
    share = owner.native("POST", "shares", json={"path": "data/"}).json()
    tenant.native("POST", "imports", json={"share_ref": share["share_ref"], "target_path": "data/"})
    owner.native("DELETE", f"shares/{share['id']}")
    report = wire.hay("diff", "-r", "hay:/data", "/data", code=1)
    assert (report["same"], report["files"], report["failures"][0]["code"]) == (False, 0, "unreadable")


def diff_with_peak(wire, *sides):
    """Returns the report, and how many MiB the peak resident memory grew after the first pages."""
    peaks = []

    def sample():
        status = Path(f"/proc/{wire.child.pid}/status").read_text()
        peaks.append(int(re.search(r"VmHWM:\s*(\d+)", status)[1]))

    wire.after = {"GET list/.*after=": sample}
    report = wire.hay("diff", "-r", *sides, code=1)
    wire.after = {}
    assert len(wire.statuses("GET list/")) == len(wire.exchanges)
    print(f"{len(wire.exchanges)} requests, peak {min(peaks)} to {max(peaks)} KiB")
    return report, (max(peaks) - min(peaks)) >> 10


@pytest.mark.parametrize("files", [1000, pytest.param(100_000, marks=pytest.mark.soak)])
def test_large_snapshots_need_no_content_and_bounded_memory(tenant, wire, tmp_path, files):
    (tmp_path / "part").mkdir()
    for number in range(500):
        (tmp_path / f"part/{number}").write_text(str(number % 50))
    wire.run("put", "-r", "part", "/data/a/0")
    for number in range(1, files // 500):
        wire.run("cp", "-r", "/data/a/0", f"/data/a/{number}")
    wire.run("snapshot", "create", "v1", "/data")
    write(tenant, {"a/1/7": "longer"})
    wire.run("snapshot", "create", "v2", "/data")
    report, growth_mib = diff_with_peak(wire, *SNAPSHOTS)
    assert (report["files"], report["different"]) == (files - 1, 1)
    assert growth_mib < 16

    wire.run("mv", "/data/a", "/data/b")
    report, growth_mib = diff_with_peak(wire, SNAPSHOTS[1], "/data")
    assert report["renamed"]["count"] == len(report["differences"]) == files and report["renames_complete"]
    assert all(found["from"] == "a" + found["path"][1:] for found in report["differences"])
    assert growth_mib < 64

    wire.before = {"GET list/.*after=": lambda: 403}
    report = wire.hay("diff", "-r", "hay:/data", "/data", code=4)
    assert (report["same"], report["complete"], report["differences"]) == (False, False, [])


def test_snapshot_of_a_subdirectory_is_read_from_its_ancestors(tenant, wire, tmp_path):
    write(tenant, {"sub/f": "x", "other": "y"})
    wire.run("snapshot", "create", "s", "/data/sub")
    for words, listed in [
        ("/", "data/"),
        ("/data", "sub/"),
        (f"/tenant:{tenant.name}/data", "sub/"),
        ("-r --prefix d /", "data/ data/sub/ data/sub/f"),
        ("-r --prefix f /", ""),
    ]:
        assert wire.run("ls", "--snapshot", "s", *words.split()).split() == listed.split()
    wire.run("ls", "--snapshot", "s", "/dat", code=3)
    wire.run("get", "-r", "--snapshot", "s", "/", "out")
    assert (tmp_path / "out/data/sub/f").read_text() == "x"
    wire.run("archive", "--snapshot", "s", "/", "-o", "s.tar")
    with tarfile.open(tmp_path / "s.tar") as archive:
        assert archive.getnames() == ["f"]

    # An ancestor lacks the other files, so it must not be the source of an exact copy.
    for target in ["out", "hay:/data"]:
        wire.run("sync", "--delete", "hay:/tenant:/@s/data", target, code=3)
    tenant.native("POST", "restore", json={"from": "tenant:/@s/data/", "existing": "replace"})
    assert wire.run("ls", "-r", "/data").split() == ["other", "sub/", "sub/f"]


def test_snapshot_has_the_grants_of_its_directory(tenant, wire):
    write(tenant, {"sub/f": "x"})
    user = tenant.new_user()
    listing = ("ls", "-r", "--snapshot", "s", "/")
    wire.run(*listing, key=user, code=3)
    without_snapshot = wire.stderr
    wire.run("snapshot", "create", "s", "/data/sub")
    assert (wire.run(*listing, key=user, code=3), wire.stderr) == ("", without_snapshot)

    grant = {"to": f"user:{user.user}", "permission": "viewer"}
    refused = tenant.native("POST", "permissions", json=grant | {"path": "tenant:/@s/data/sub/"}, expect=400)
    assert "original directory" in refused.text and "hay share create" in refused.text
    tenant.native("POST", "permissions", json=grant | {"path": "data/sub/", "include_earlier": True})
    assert "data/sub/f" in wire.run(*listing, key=user)
