"""The mount together with the trash, versions, webhooks, links, encryption and other local users."""

import os
import subprocess

import pytest
from bench import fuse

from harness import Tenant
from mounts import environment, gives, needs_root
from servers import hay_binary
from test_csi import driver  # noqa: F401
from test_entries import entry, grant
from test_lifecycle import versions, wait_for
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, read, trash, user_with
from test_undo import hay
from test_webhooks import Target

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("has_versions", [False, True])
def test_no_placeholder_reaches_the_trash_versions_or_webhooks(tenant, s3, bucket, mount, has_versions):
    enable_trash(tenant)
    if has_versions:
        set_versioning(s3, bucket, "Enabled")
    tenant.file("PUT", "source", data="data")
    with Target(tenant) as target:
        target.watch(f"/{bucket}")
        mount.shell('cp source "$1/copy"', bucket)
        (mount / bucket / "empty").touch(exist_ok=False)
        wait_for(target.events, [f"ObjectCreated:Put /{bucket}/{name}" for name in ("copy", "empty")])
        assert [record["s3"]["object"]["size"] for record in target.records()] == [4, 0]
    assert [version["Size"] for version in s3.list_object_versions(Bucket=bucket)["Versions"]] == [4, 0]
    assert trash(tenant) == []


def test_saving_by_rename_works_with_versioning(tenant, s3, bucket, new_mount):
    set_versioning(s3, bucket, "Enabled")
    old = s3.put_object(Bucket=bucket, Key="f", Body=b"old")["VersionId"]
    mount = new_mount(tenant, f"/{bucket}")
    (mount / "new").write_text("new")
    os.replace(mount / "new", mount / "f")
    ids, markers = versions(s3, bucket)
    assert (len(ids), markers) == (3, ["new"])
    mount.shell("sed -i s/new/newer/ f; git init -q --template=")
    assert (tenant.get(bucket, "f"), tenant.get(bucket, "f", VersionId=old)) == (b"newer", b"old")


def test_saving_by_rename_works_behind_a_link(server, tenant, new_mount):
    grantee = Tenant(server)
    tenant.file("PUT", "d/f", data="old")
    grant(tenant, "/d", "editor", f"tenant:{grantee.name}")
    hay(grantee, "link", f"/tenant:{tenant.name}/d", "/link")
    script = "cd link; flock f true; sed -i s/old/new/ f; cp f g; rm g; ls -A"
    assert new_mount(grantee).shell(script) == "f\n"
    assert read(tenant, "d/f") == b"new"


@pytest.mark.parametrize("script", ["sed -i s/$/+/ f", "printf old+ >f", "printf + >>f"])
def test_an_edit_keeps_grants_tags_headers_and_encryption(tenant, s3, bucket, new_mount, script):
    headers = {"ContentType": "text/x-own", "CacheControl": "no-cache", "ServerSideEncryption": "AES256"}
    s3.put_object(Bucket=bucket, Key="f", Body=b"old", Tagging="a=1", **headers)
    viewer = user_with(tenant, "viewer", f"/{bucket}/f")
    new_mount(tenant, f"/{bucket}").shell(script)
    stored = s3.get_object(Bucket=bucket, Key="f")
    assert {name: stored.get(name) for name in headers} == headers
    assert stored["TagCount"] == 1
    assert read(viewer, f"{bucket}/f") == b"old+"


def test_mv_copies_into_an_encrypted_directory(tenant, s3, bucket, new_mount):
    make_encrypted(tenant, f"{bucket}/secret")
    s3.put_object(Bucket=bucket, Key="d/f", Body=b"data")
    plaintext_id = entry(tenant, f"{bucket}/d/f")["id"]
    mount = new_mount(tenant, f"/{bucket}")
    for source in "d", "d/f":
        with gives("EXDEV"):
            os.rename(mount / source, mount / "secret/moved")
    mount.shell("mv d secret")
    assert tenant.get(bucket, "secret/d/f") == b"data"
    assert entry(tenant, f"{bucket}/secret/d/f")["id"] != plaintext_id


def test_an_s3_delete_leaves_directories_that_were_made_on_purpose(tenant, s3, bucket, new_mount):
    hay(tenant, "mkdir", f"/{bucket}/d")
    mount = new_mount(tenant, f"/{bucket}/d")

    def put_and_delete(key):
        s3.put_object(Bucket=bucket, Key=key)
        s3.delete_object(Bucket=bucket, Key=key)

    put_and_delete("d/implicit/f")
    assert os.listdir(mount.root) == []
    (mount / "made").mkdir()
    put_and_delete("d/made/f")
    assert tenant.keys(bucket) == ["d/made/"]


def test_appends_and_new_entries_change_modification_times(tenant, mount, new_mount):
    mount.shell("mkdir d; echo a >f; touch -d @1000 d f")
    other = new_mount(tenant)
    assert [(other / name).stat().st_mtime for name in "df"] == [1000, 1000]
    mount.shell("echo b >>f; touch d/new")
    paths = [each / name for each in (mount, other) for name in "df"]
    wait_for(lambda: [path for path in paths if path.stat().st_mtime <= 1000], [])


@needs_root
def test_another_local_user_owns_the_files_that_it_creates(tenant, new_mount):
    mount = new_mount(tenant, "/", "--allow-other")
    mount.shell("mkdir -m 777 d")
    as_user = 'cd d; setpriv --reuid "$1" --regid "$1" --clear-groups sh -ec "$2"'
    script = "mkdir own; echo a >own/f; chmod 600 own/f; echo b >>own/f; stat -c %u own own/f"
    assert mount.shell(as_user, 4242, script).split() == ["4242", "4242"]
    mount.shell(as_user, 4243, "test ! -r own/f")


def test_a_second_mount_on_one_directory_is_refused(tenant, mount):
    command = [hay_binary(), "mount", "/", mount.root, "--cache-dir", mount.cache]
    done = subprocess.run(command, env=environment(tenant), capture_output=True, timeout=60, check=False)
    assert done.returncode == 2
    assert b"already mounted" in done.stderr
    assert fuse.is_mounted(mount.root)


@needs_root
def test_a_redirection_in_a_csi_mount_stores_no_empty_version(tenant, driver):  # noqa: F811
    tenant.file("PUT", "d/f", data="old")
    driver.publish(tenant, "/d")
    cursor = tenant.native("GET", "changes").json()["next"]
    subprocess.run(["sh", "-ec", "(env true; echo text) >f"], cwd=driver.target, timeout=60, check=True)
    changes = tenant.native("GET", f"changes?after={cursor}").json()["changes"]
    assert [change["size"] for change in changes] == [5]
