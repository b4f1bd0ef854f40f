"""`make run` in a source archive, and the checks that precede its build. No test compiles Haystore."""

import os
import shutil
import socket
import subprocess
import sys

import pytest
from bench.processes import free_address

from mounts import needs_root
from servers import ROOT, hay_binary


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A copy without git, inside another repository. It lacks `tests`, so a build fails at once."""
    copy = tmp_path_factory.mktemp("archive") / "hay store"
    subprocess.run(["git", "init", "--quiet", copy.parent], check=True)
    excluded = [".git", ".cache", "cluster", "data", "target", "tests"]
    shutil.copytree(ROOT, copy, ignore=lambda directory, _: excluded if directory == str(ROOT) else [])
    return copy


@pytest.fixture
def run(source, tmp_path):
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("HAY_", "MAKE"))}
    own = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "CARGO_TARGET_DIR": tmp_path / "output",
        "HAY_BUILD_CACHE": tmp_path / "cache",
        "DIR": tmp_path / "data",
        "HTTP": free_address(),
        "S3": free_address(),
        "ONCE": "1",
    }

    def run(command, **variables):
        environment = inherited | own | variables
        return subprocess.run(
            command.split(), cwd=source, env=environment, capture_output=True, text=True, check=False
        )

    return run


@pytest.fixture
def replace_program(tmp_path):
    def replace(name, script):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    return replace


def assert_refused(result, *words):
    assert result.returncode != 0
    for word in words:
        assert word in result.stderr
    assert "failed to load manifest" not in result.stderr, "the build started"


def test_archive_stores_its_sources_but_no_data_directory(run, source):
    for _ in range(2):
        result = run("make run DIR=store", HAY_BINARY=hay_binary())
        assert result.returncode == 0, result.stderr
        assert "byte for byte" in result.stdout
    (source / "copy.sh").write_text(". scripts/trial.sh; copy_sources copied")
    run("sh copy.sh")
    assert (source / "copied/filer/src/lib.rs").exists()
    assert not list((source / "copied").rglob("credentials.toml"))


@pytest.mark.parametrize("command", ["run HTTP={address}", "run S3={address}", "cluster PORT={before}"])
def test_busy_port_is_reported_before_the_build(run, command):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        result = run("make " + command.format(address=f"127.0.0.1:{port}", before=port - 1))
    assert_refused(result, f"Cannot listen on 127.0.0.1:{port}", "other ports")


@pytest.mark.parametrize("target", ["run", "test", "build"])
def test_old_rust_is_reported(run, replace_program, target):
    replace_program("rustc", "echo rustc 1.63.0")
    result = run(f"make {target}")
    assert result.returncode != 0
    assert "this is rustc 1.63.0: run 'rustup update'" in result.stdout + result.stderr


def test_old_cmake_is_reported(run, replace_program):
    replace_program("cmake", "echo cmake version 3.18.4")
    assert_refused(run("make run"), "install CMake 3.22")


def test_configured_target_is_reported(run, tmp_path):
    (tmp_path / "config.toml").write_text('build.target = "x86_64-unknown-linux-gnu"')
    assert_refused(run("make run", CARGO_HOME=tmp_path), "build.target", f"{tmp_path}/config.toml")


def test_rust_with_a_longer_number_is_newer(run, replace_program):
    replace_program("rustc", "echo rustc 1.100.0-nightly")
    assert run("sh scripts/setup.sh packages").returncode == 0


def test_ordinary_user_gets_the_commands_for_missing_packages(run, replace_program):
    replace_program("id", "echo 1000")
    replace_program("cmake", "exit 127")
    assert_refused(run("make run"), "--no-install-recommends cmake", "sudo dnf install -y cmake")


@needs_root
@pytest.mark.parametrize("variable", ["CARGO_TARGET_DIR", "HAY_BUILD_CACHE"])
def test_small_disk_is_reported_before_the_build(run, tmp_path, variable):
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m", "none", disk], check=True)
    try:
        assert_refused(run("make run", **{variable: disk}), str(disk), "MiB are free", variable)
    finally:
        subprocess.run(["umount", disk], check=True)


@pytest.mark.parametrize("status", [0, 1])
def test_conda_that_delivers_nothing_is_no_error_and_is_asked_once(run, replace_program, tmp_path, status):
    replace_program("micromamba", f"echo called >>{tmp_path}/calls; exit {status}")
    for _ in range(2):
        result = run("sh scripts/rocksdb.sh conda")
        assert (result.returncode, result.stdout) == (0, "")
    assert (tmp_path / "calls").read_text() == "called\n"


@pytest.mark.parametrize(("ci", "outcome"), [("", "1 skipped"), ("true", "1 failed")])
def test_skipped_test_fails_only_in_ci(run, tmp_path, ci, outcome):
    (tmp_path / "test_skip.py").write_text("import pytest\ndef test_skip(): pytest.skip('no FUSE')\n")
    command = f"{sys.executable} -B -m pytest -p skips {tmp_path}/test_skip.py"
    assert outcome in run(command, CI=ci, HAY_SOAK="", PYTHONPATH=ROOT / "tests/system").stdout
