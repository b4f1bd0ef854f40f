"""Downloads of the symlinks that a mount or s3fs has stored."""

import json
import subprocess

import pytest

from mounts import environment
from servers import hay_binary

INSIDE = {"latest": "blob", "sub/up": "../blob", "dangling": "absent", "folder": "sub"}
ESCAPING = {"absolute": "/absent", "parent": "../x", "sub/far": "../../x", "indirect": "folder/../x"}


@pytest.fixture
def hay(tenant, tmp_path):
    def run(*words, code=0):
        options = {"env": environment(tenant) | {"HOME": str(tmp_path)}, "capture_output": True, "text": True}
        result = subprocess.run([hay_binary(), *words], timeout=60, check=False, **options)
        assert result.returncode == code, result
        return result

    return run


@pytest.fixture
def source(s3, bucket):
    s3.put_object(Bucket=bucket, Key="blob", Body=b"weights")
    for name, target in (INSIDE | ESCAPING).items():
        s3.put_object(Bucket=bucket, Key=name, Body=target.encode(), Metadata={"mode": "0120777"})
    return f"/{bucket}"


@pytest.fixture
def copy(tmp_path):
    return tmp_path / "copy"


def links(root):
    return {
        str(path.relative_to(root)): str(path.readlink()) for path in root.rglob("*") if path.is_symlink()
    }


def files(root):
    return [path.name for path in root.rglob("*") if not path.is_dir()]


def test_get_skips_and_names_symlinks(hay, source, copy):
    result = hay("get", "-r", source, copy)
    assert "8 symlinks skipped" in result.stdout
    assert "latest: symlink skipped; add --symlinks" in result.stderr
    assert files(copy) == ["blob"]


def test_only_symlinks_that_stay_inside_are_restored(hay, source, copy):
    for _ in range(2):
        report = json.loads(hay("get", "-r", "--symlinks", "--preserve", "--json", source, copy).stdout)
        assert report["skipped"]["symlinks"] == len(ESCAPING)
        assert links(copy) == INSIDE


def test_nothing_is_written_through_a_restored_symlink(hay, source, copy, s3, bucket):
    hay("get", "-r", "--symlinks", source, copy)
    s3.delete_object(Bucket=bucket, Key="folder")
    for name in "latest", "sub/up", "folder/new":
        s3.put_object(Bucket=bucket, Key=name, Body=b"new")
    assert "restored symlink" in hay("get", "-r", source, copy, code=6).stderr
    hay("get", "-r", f"{source}/sub", copy / "sub", code=1)
    assert (copy / "blob").read_text() == "weights"
    hay("get", "-r", "--symlinks", source, copy, code=6)
    assert (copy / "latest").read_text() == "new"
    assert (copy / "blob").read_text() == "weights"
    assert not (copy / "sub/new").exists()


def test_sync_neither_copies_nor_deletes_symlinks(hay, source, copy):
    assert "8 symlinks skipped" in hay("sync", f"hay:{source}", copy).stdout
    assert files(copy) == ["blob"]
    hay("sync", "--delete", copy, f"hay:{source}")
    hay("get", "-r", "--symlinks", source, copy)
    (copy / "parent").write_text("local")
    hay("sync", "--delete", f"hay:{source}", copy)
    assert links(copy) == INSIDE
    assert (copy / "parent").read_text() == "local"


def test_the_users_own_symlink_is_still_followed(hay, source, copy):
    copy.mkdir()
    (copy / "mine").write_text("old")
    (copy / "blob").symlink_to("mine")
    hay("get", "-r", source, copy)
    assert (copy / "mine").read_text() == "weights"
