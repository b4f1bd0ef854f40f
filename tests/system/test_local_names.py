"""Names that differ only in case or Unicode form, in downloads, patterns and errors."""

# ruff: noqa: F811

import json
import os
import random
import subprocess
import sys
from unicodedata import normalize

import pytest

import disks
from harness import MIB
from servers import ROOT
from test_access import grant
from test_sync import create, hay, sync  # noqa: F401

COMPOSED, DECOMPOSED = "Verträge", normalize("NFD", "Verträge")
RCLONE = pytest.param("rclone", marks=pytest.mark.interop)
COMMANDS = pytest.mark.parametrize("command", [("get", "-r", "/d"), ("sync", "hay:/d")], ids=["get", "sync"])


def on(*kinds):
    return pytest.mark.parametrize("disk", kinds, indirect=True)


@pytest.fixture
def disk(request, needs_fuse, tmp_path):
    with getattr(disks, request.param)(tmp_path) as disk:
        yield disk


def put(tenant, *names):
    for name in names:
        tenant.file("PUT", f"d/{name}", data=name.encode())


def rename(tenant, old, new):
    tenant.native("POST", "rename", json={"from": f"d/{old}", "to": f"d/{new}"})


def contents(directory):
    return {
        str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()
    }


def failures(result):
    """The messages by path below /d."""
    listed = json.loads(result.stdout)["failures"]
    return {failure["path"].lstrip("/").removeprefix("d/"): failure["message"] for failure in listed}


def python(tenant, script, *arguments):
    env = {"PYTHONPATH": str(ROOT / "clients/python/src"), "HAY_SERVER": tenant.server.native_url}
    env |= {"HAY_TOKEN": tenant.token} | ({"HAY_CA_FILE": str(ca)} if (ca := tenant.server.ca_file) else {})
    start = "import sys\nfrom haystore.filesystem import HayFileSystem\nfs = HayFileSystem()\n"
    command = [sys.executable, "-Bc", start + script, *arguments]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)


@COMMANDS
@on("ntfs", "exfat", RCLONE)
def test_no_download_replaces_another(tenant, hay, disk, command):
    files = {name: name.encode() for name in ["A.txt", "a.txt", "Trip/n", "trip/n", "Ö", "ö", "other"]}
    files |= {name: random.randbytes(9 * MIB) for name in ["IMG.JPG", "IMG.jpg"]}
    for name, data in files.items():
        tenant.file("PUT", f"d/{name}", data=data)
    # The second run finds the files of the first.
    for _ in range(2):
        failed = failures(hay(*command, "--json", disk / "d", code=6))
        assert len(failed.keys() & files.keys()) == 4
        assert all("as one name" in message for message in failed.values())
        for name in files.keys() - failed.keys():
            assert (disk / "d" / name).read_bytes() == files[name], name
        assert len(os.listdir(disk / "d")) == 5


@COMMANDS
@on(RCLONE)
def test_unicode_forms_collide(tenant, hay, disk, command):
    put(tenant, COMPOSED, DECOMPOSED)
    assert list(failures(hay(*command, "--json", disk / "d", code=6))) == [COMPOSED]
    assert contents(disk / "d") == {DECOMPOSED: DECOMPOSED}


@COMMANDS
def test_similar_names_arrive_on_a_disk_that_tells_them_apart(tenant, hay, tmp_path, command):
    names = ["A", "a", "a.", "B/x", "b/x", COMPOSED, DECOMPOSED]
    put(tenant, *names)
    for _ in range(2):
        hay(*command, "out")
        assert contents(tmp_path / "out") == {name: name for name in names}


@COMMANDS
@on("exfat")
def test_existing_file_stays_with_its_own_name(tenant, hay, disk, command):
    put(tenant, "a", "b/x")
    hay(*command, disk / "d")
    put(tenant, "A", "B/x")
    assert sorted(failures(hay(*command, "--json", disk / "d", code=6))) == ["A", "B/", "B/x"]
    assert contents(disk / "d") == {"a": "a", "b/x": "b/x"}


@COMMANDS
@on("ntfs", "exfat")
def test_refused_names_are_explained(tenant, hay, disk, command):
    put(tenant, "16:17.log", "why?/x", "ok")
    failed = failures(hay(*command, "--json", disk / "d", code=6))
    assert {"16:17.log", "why?/x"} <= failed.keys()
    assert all("this disk does not allow the name" in message for message in failed.values())
    assert os.listdir(disk / "d") == ["ok"]


@pytest.mark.parametrize("flags", [[], ["--delete"]], ids=["keep", "delete"])
@on("exfat", RCLONE)
def test_sync_follows_a_change_of_case(tenant, sync, disk, flags):
    put(tenant, "readme", "docs/a", "docs/b")
    words = [*flags, "--no-preserve", "hay:/d", disk / "d"]
    sync(*words)
    for old, new in [("readme", "README"), ("docs/", "Docs/"), ("Docs/a", "Docs/A")]:
        rename(tenant, old, new)
    put(tenant, "README")
    changes = ["download README", "move Docs/", "move Docs/A", "move README"]
    assert sync("--dry-run", *words) == changes
    assert sorted(os.listdir(disk / "d")) == ["docs", "readme"]
    assert sync(*words) == changes
    assert contents(disk / "d") == {"README": "README", "Docs/A": "docs/a", "Docs/b": "docs/b"}
    assert sync(*words) == []


@on("ntfs")
def test_sync_keeps_what_the_disk_spells_differently(tenant, sync, disk):
    put(tenant, "README", "Docs/A", "Docs/Old", "Kept/x")
    words = ["--delete", "--no-preserve", "hay:/d", disk / "d"]
    sync(*words)
    assert sync(*words) == []
    tenant.file("DELETE", "d/Docs/Old")
    assert sync("--exclude", "Kept/", *words) == ["delete Docs/old"]
    assert contents(disk / "d") == {"readme": "README", "docs/a": "Docs/A", "kept/x": "Kept/x"}


@on("exfat")
def test_change_of_case_does_not_end_an_exclusion(tenant, hay, disk):
    put(tenant, "Docs/a")
    create(disk / "d", "docs/private")
    hay("sync", "--delete", "--yes", "--exclude", "/docs/private", "hay:/d", disk / "d", code=1)
    assert contents(disk / "d") == {"docs/private": "docs/private"}


@on("exfat", RCLONE)
def test_upload_keeps_what_the_disk_could_not_take(tenant, hay, sync, disk):
    put(tenant, "A", "a", "Trip/n", "trip/only")
    hay("sync", "--no-preserve", "hay:/d", disk / "d", code=6)
    words = ["--delete", "--no-preserve", disk / "d", "hay:/d"]
    assert sorted(failures(hay("sync", "--json", *words, code=6))) == ["a", "trip/", "trip/only"]
    assert sync("--exclude", "/a", "--exclude", "/trip/", *words) == []
    for name in ["A", "a", "Trip/n", "trip/only"]:
        assert tenant.file("GET", f"d/{name}").text == name


@on("exfat")
def test_upload_follows_a_change_of_case(tenant, sync, disk):
    put(tenant, "readme", "docs/a")
    create(disk / "d", "README", "Docs/a")
    changes = sync("--delete", "--no-preserve", disk / "d", "hay:/d")
    assert changes == ["delete docs/", "delete docs/a", "delete readme", "upload Docs/a", "upload README"]


def test_dry_run_writes_nothing(tenant, sync, tmp_path):
    put(tenant, "A", "a")
    (tmp_path / "out").mkdir()
    os.utime(tmp_path / "out", (0, 0))
    for target in ["out", "out/missing"]:
        assert sync("--dry-run", "hay:/d", target) == ["download A", "download a"]
    assert (tmp_path / "out").stat().st_mtime == 0


@on("ntfs", "exfat")
def test_python_reports_collisions_and_refused_names(tenant, disk):
    put(tenant, "A", "a", "why?", "z")
    result = python(tenant, "fs.get('d/', sys.argv[1], recursive=True)", disk / "d")
    assert "d/a: this disk treats it and d/A as one name" in result.stderr
    assert "d/why?: this disk does not allow its name" in result.stderr
    assert sorted(contents(disk / "d").values()) == ["A", "z"]


@pytest.mark.parametrize(
    ("typed", "stored"), [(COMPOSED, DECOMPOSED), (DECOMPOSED, COMPOSED)], ids=["nfc", "nfd"]
)
def test_patterns_match_both_forms(tenant, hay, sync, tmp_path, typed, stored):
    put(tenant, f"{stored}/only-copy")
    create(tmp_path / typed, f"{stored}/private", "a")
    for pattern in [f"{typed}/", "Vertr?ge", f"{stored}/{typed}"]:
        assert sync("--dry-run", "--delete", "--exclude", pattern, typed, "hay:/d") == ["upload a"]
    for flag, pattern in [("--name", typed), ("--iname", typed.upper())]:
        assert hay("find", "/d", flag, pattern).stdout.strip().rstrip("/") == f"/d/{stored}"
    assert python(tenant, "print(*fs.glob(sys.argv[1]))", f"d/{typed}/*").stdout == f"d/{stored}/only-copy\n"


def test_not_found_names_the_other_form(tenant, hay):
    put(tenant, f"{COMPOSED}/{DECOMPOSED}", f"sub/{DECOMPOSED}/x")
    file, hint = f"/d/{COMPOSED}/{COMPOSED}", f'"d/{COMPOSED}/{DECOMPOSED}" exists'
    for words in [
        ("cat", file),
        ("get", file, "x"),
        ("stat", file),
        ("ls", file),
        ("rm", file),
        ("mv", file, "/x"),
    ]:
        assert hint in hay(*words, code=3).stderr, words
    assert hint in python(tenant, "fs.info(sys.argv[1])", file).stderr
    directory = f"/d/sub/{COMPOSED}"
    for words in [("ls", directory), ("get", "-r", directory, "x"), ("sync", f"hay:{directory}", "x")]:
        assert f'"d/sub/{DECOMPOSED}" exists' in hay(*words, code=3).stderr, words


def test_not_found_names_only_what_the_caller_may_see(tenant):
    put(tenant, f"{COMPOSED}/granted", f"{DECOMPOSED}/secret")
    user = tenant.new_user()
    grant(tenant, f"d/{COMPOSED}/", user, "viewer")
    path = f"d/{COMPOSED}/secret"
    assert "Unicode form" in tenant.file("GET", path, expect=404).text
    assert "Unicode form" not in user.file("GET", path, expect=404).text
