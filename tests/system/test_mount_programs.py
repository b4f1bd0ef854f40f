"""Everyday programs and file-system test suites on a mount."""

import os
import random
import re
import shutil
import sys

import pytest

from harness import MIB
from mounts import needs_root
from servers import ROOT

pytestmark = pytest.mark.interop

# The cases of pjdfstest that may fail, by the row of docs/reference/clients.md that says why.
UNSUPPORTED = {
    "Hard links, devices, named pipes, sockets": (
        r"^(link|mkfifo|mknod)::|::(fifo|block|char|socket)$|^open::(socket_error|fifo_nonblock_wronly)"
        r"|^rename::(to_multiply_linked|preserve_metadata::)|^unlink::(update_ctime_success|unchanged_ctime_failed)"
    ),
    "Owners": r"::uid_gid_eq_euid_egid|^chmod::clear_isgid_bit",
    "Access times and link counts": (
        r"^utimensat::(changes_timestamps|utime_omit|follow_symlink|subsecond|y2038)|^rename::updates_link_parent"
    ),
    "Names": r"::enametoolong_path",
}


def contents(directory):
    """What each file and symlink is stored as."""
    return {
        str(path.relative_to(directory)): bytes(path.readlink()) if path.is_symlink() else path.read_bytes()
        for path in directory.rglob("*")
        if path.is_symlink() or path.is_file()
    }


@pytest.fixture
def mount(new_mount, tenant, s3, bucket):
    """A mounted bucket, which must read the same through HTTP and S3 after the test."""
    yield (mount := new_mount(tenant, f"/{bucket}"))
    files = contents(mount.root)
    keys = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket).search("Contents[].Key")
    assert {key for key in keys if not key.endswith("/")} == set(files)
    for key, data in files.items():
        assert tenant.get(bucket, key) == tenant.file("GET", f"{bucket}/{key}").content == data, key


@pytest.fixture
def source(tmp_path):
    tree = tmp_path / "source"
    shutil.copytree(ROOT / "bench/lua", tree / "nested/lua", copy_function=shutil.copy)
    (tree / "main.c").write_text(
        '#include <stdio.h>\nint answer(void);\nint main() { printf("%d", answer()); }\n'
    )
    (tree / "answer.c").write_text("int answer(void) { return 42; }\n")
    (tree / "Makefile").write_text("main: main.o answer.a\nanswer.a: answer.o\n\tar rcs $@ $^\n")
    (tree / "empty").touch(0o500)
    (tree / "link").symlink_to("nested/lua")
    (tree / "nested").chmod(0o750)
    return tree


def test_git(mount, source):
    script = """
        git config --global user.name Ann; git config --global user.email ann@example.com
        (cd "$1"; git init -q; git add .; git commit -qm first)
        git clone -q --template= "$1" clone; cd clone
        git mv nested moved; echo >>main.c; git commit -qam second
        git gc -q; git fsck --strict; git checkout -q HEAD~
        git status --porcelain; diff -r -x .git "$1" .
    """
    assert mount.shell(script, source) == ""


def test_unpacking_and_building(mount, source):
    script = (
        'tar -C "$1" -czf source.tgz .; tar -xf source.tgz; tar -df source.tgz; make -sj2; make -q; ./main'
    )
    assert mount.shell(script, source) == "42"


def test_a_second_rsync_copies_nothing(tenant, bucket, mount, new_mount, source):
    script = 'rsync -a --itemize-changes "$1" .'
    mount.shell('find "$1" -exec touch -h -d 2020-02-02 {} +', source)
    assert "main.c" in mount.shell(script, source)
    assert mount.shell(script, source) == new_mount(tenant, f"/{bucket}").shell(script, source) == ""
    assert contents(mount / "source") == contents(source)


@needs_root
def test_root_copies_the_files_of_other_owners(mount, source):
    script = """
        chown -hR 1234:1234 "$1"
        tar -C "$1" -c main.c link | tar -x; rsync -a "$1/answer.c" .; cp -a "$1/Makefile" .
        stat -c %u:%g *
    """
    assert mount.shell(script, source).split() == ["0:0"] * 4


@pytest.mark.parametrize("has_pip", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_a_virtual_environment(mount, has_pip):
    script = """
        "$1" -m venv $2 env; . env/bin/activate
        (cd env/lib/*/site-packages; echo 'import sys; print(sys.prefix)' >installed.py)
        python -m installed
    """
    assert mount.shell(script, sys.executable, "" if has_pip else "--without-pip") == f"{mount / 'env'}\n"
    assert not has_pip or str(mount.root) in mount.shell("env/bin/pip --version")


def test_random_edits_match_a_local_file(mount, tmp_path):
    for path in mount / "f", tmp_path / "f":
        choices = random.Random(1)
        with open(path, "w+b", 0) as file:
            # The last commit has more ranges than one request can name.
            for writes in 1, 20, 300:
                file.truncate(choices.randrange(12 * MIB))
                for _ in range(writes):
                    os.pwrite(file.fileno(), choices.randbytes(999), choices.randrange(12 * MIB))
                os.fsync(file)
    mount.shell('cmp f "$1"', tmp_path / "f")


@pytest.mark.soak
@pytest.mark.timeout(3700)
@pytest.mark.parametrize(("operations", "size"), [(100_000, MIB // 4), (1_000, 20 * MIB)])
def test_fsx(tenant, new_mount, tmp_path, operations, size):
    mount, seed = new_mount(tenant, seconds=3600), os.environ.get("HAY_SEED", random.getrandbits(32))
    print(f"To repeat: HAY_SEED={seed}")
    rare = ["close_open", "invalidate", "fsync", "fdatasync", "sendfile", "posix_fadvise", "copy_file_range"]
    weights = dict.fromkeys([*rare, "truncate"], 1) | dict.fromkeys(
        ["read", "write", "mapread", "mapwrite"], 10
    )
    settings = tmp_path / "fsx.toml"
    settings.write_text(f"flen = {size}\n[weights]\n" + "".join(f"{k} = {v}\n" for k, v in weights.items()))
    fsx = ROOT / ".cache/fs-suites/bin/fsx"
    mount.shell('"$@"', fsx, "-f", settings, "-N", operations, "-S", seed, "-P", tmp_path, "f")
    assert hash((mount / "f").read_bytes()) == hash(tenant.file("GET", "f").content)


@needs_root
@pytest.mark.soak
def test_pjdfstest_fails_only_on_what_the_guide_excludes(tenant, new_mount):
    assert all(f"| {row} |" in (ROOT / "docs/reference/clients.md").read_text() for row in UNSUPPORTED)
    mount, program = new_mount(tenant, "/", "--allow-other"), ROOT / ".cache/fs-suites/bin/pjdfstest"
    output = mount.shell(
        '"$@" 2>&1 || true', program, "-c", ROOT / "tests/system/tools/pjdfstest.toml", "-p", mount.root
    )
    assert "Summary" in output, output[-4000:]
    assert len(re.findall(r" ok$", output, re.MULTILINE)) > 100
    failures = re.findall(r"^(\S+) +FAILED\n(.*)", output, re.MULTILINE)
    unexpected = [
        name + cause for name, cause in failures if not re.search("|".join(UNSUPPORTED.values()), name)
    ]
    assert not unexpected, "\n".join(unexpected)
