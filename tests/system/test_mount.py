"""What docs/reference/clients.md promises of a healthy mount."""

import mmap
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from bench import fuse

from harness import MIB, Tenant, unique
from mounts import environment, gives, needs_root, traffic
from servers import hay_binary
from test_access import audited
from test_entries import entry, grant
from test_lifecycle import wait_for
from test_listing import hay

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("mebibytes", [32, pytest.param(1024, marks=pytest.mark.soak)])
def test_changing_one_byte_sends_little(tenant, mount, mebibytes):
    data = bytearray(os.urandom(mebibytes * MIB))
    offset, start = len(data) // 2 + 5, traffic(tenant, "received")
    (mount / "f").write_bytes(data)
    received, sent = traffic(tenant, "received"), traffic(tenant, "sent")
    assert received - start >= len(data)
    data[offset] ^= 1
    with open(mount / "f", "r+b", 0) as file:
        os.pwrite(file.fileno(), data[offset : offset + 1], offset)
    assert traffic(tenant, "received") - received + traffic(tenant, "sent") - sent < MIB
    assert hash(tenant.file("GET", "f").content) == hash(bytes(data))
    (mount / "f").unlink()


def test_two_mounts_see_closed_writes_at_the_next_open(tenant, mount, new_mount):
    other = new_mount(tenant)
    for writer, reader in (mount, other), (other, mount):
        with gives("ENOENT"):
            (reader / "f").read_bytes()
        for size in 10, 10, 5000, 3, 0, 9 * MIB, 7:
            (writer / "f").write_bytes(data := os.urandom(size))
            assert hash((reader / "f").read_bytes()) == hash(data), size
        for appender in writer, reader, writer:
            with open(appender / "f", "ab") as file:
                file.write(b"+")
        assert (reader / "f").read_bytes() == data + b"+++"
        with gives("EEXIST"):
            (reader / "f").touch(exist_ok=False)
        (writer / "f").unlink()
        with gives("ENOENT"):
            (reader / "f").read_bytes()


def test_a_partial_write_never_overwrites_another_clients_version(tenant, mount):
    (mount / "f").write_text("first")
    with gives("ESTALE"), open(mount / "f", "r+b", 0) as file:
        file.write(b"F")
        tenant.file("PUT", "f", data="second")
    assert tenant.file("GET", "f").text == "second"


def test_stat_follows_other_clients(tenant, mount):
    for size in 1, 2, 3:
        tenant.file("PUT", "d/f", data=bytes(size))
        wait_for(lambda: (mount / "d/f").stat().st_size, size)


def test_a_mapping_is_stored_without_the_old_checksum(tenant, s3, bucket, mount):
    s3.put_object(Bucket=bucket, Key="f", Body=b"old", Metadata={"md5chksum": "old", "kept": "1"})
    with open(mount / bucket / "f", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:] = b"new"
    assert tenant.get(bucket, "f") == b"new"
    assert set(entry(tenant, f"{bucket}/f")["metadata"]) == {"kept", "mode", "mtime"}


def test_a_save_keeps_attributes_that_are_not_ascii(tenant, mount):
    media_type = 'text/plain; name="é"'
    headers = {"Content-Type": media_type.encode(), "X-Haystore-Meta-Author": "José".encode()}
    tenant.file("PUT", "d/f", data=b"old", headers=headers)
    (mount / "d/f").write_bytes(b"new")
    assert tenant.file("GET", "d/f").content == b"new"
    stored = entry(tenant, "d/f")
    assert (stored["content_type"], stored["metadata"]["author"]) == (media_type, "José")


@pytest.mark.parametrize("size", [100, 9 * MIB])
def test_removed_and_replaced_files_stay_readable(tenant, mount, size):
    files = {name: os.urandom(size) for name in "ab"}
    for name, data in (files | {"c": b"new"}).items():
        tenant.file("PUT", f"d/{name}", data=data)
    with open(mount / "d/a", "rb") as removed, open(mount / "d/b", "rb") as replaced:
        mount.shell("rm d/a; mv d/c d/b; mv d e")
        assert os.listdir(mount / "e") == ["b"]
        assert hash((removed.read(), replaced.read())) == hash((files["a"], files["b"]))
    assert (mount / "e/b").read_text() == "new"


def test_an_open_during_a_rename_reads_the_old_or_the_new_file(mount):
    (mount / "f").write_text("0")
    with ThreadPoolExecutor() as threads:
        for number in range(1, 30):
            (mount / "new").write_text(str(number))
            rename = threads.submit(os.rename, mount / "new", mount / "f")
            time.sleep(number / 10_000)
            assert int((mount / "f").read_text()) in (number - 1, number)
            rename.result()


def test_a_large_open_file_can_be_removed_from_a_versioned_bucket(s3, bucket, mount):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="f", Body=bytes(9 * MIB))
    with open(mount / bucket / "f", "rb"):
        (mount / bucket / "f").unlink()
        assert os.listdir(mount / bucket) == []


def test_a_directory_hides_a_file_of_its_name(s3, bucket, mount):
    for key in "a", "a.txt", "a/b":
        s3.put_object(Bucket=bucket, Key=key)
    assert sorted(os.listdir(mount / bucket)) == ["a", "a.txt"]
    assert os.listdir(mount / bucket / "a") == ["b"]


@pytest.mark.parametrize("revoked", ["key", "grant"])
def test_revocation_stops_the_next_open_of_a_cached_file(tenant, new_mount, revoked):
    user, sizes = tenant.new_user(), {"small": 10, "large": 2 * MIB}
    for name, size in sizes.items():
        tenant.file("PUT", f"d/{name}", data=bytes(size))
    grant(tenant, "/d", "viewer", f"user:{user.user}")
    mount = new_mount(user, "/d")
    for _ in range(2):
        sent = traffic(tenant, "sent")
        assert {name: len((mount / name).read_bytes()) for name in sizes} == sizes
    assert traffic(tenant, "sent") - sent < MIB
    if revoked == "key":
        tenant.admin("DELETE", f"keys/{user.name}", params={"tenant": tenant.name})
    else:
        tenant.native("DELETE", "permissions", params={"path": "/d", "to": f"user:{user.user}"})
    for name in sizes:
        with gives("EACCES", "ENOENT"):
            os.open(mount / name, os.O_RDONLY)


def test_a_token_file_is_read_again(tenant, new_mount, tmp_path):
    old, token = tenant.new_key(), tmp_path / "token"
    token.write_text(old.token + "\n")
    mount = new_mount(old, "/", "--token-file", token)
    tenant.admin("DELETE", f"keys/{old.name}", params={"tenant": tenant.name})
    tenant.file("PUT", "f")
    assert not os.path.exists(mount / "f")
    token.write_text(tenant.token + "\n")
    wait_for(lambda: os.path.exists(mount / "f"), True)


def test_snapshots_and_read_only_mounts_refuse_changes(tenant, new_mount):
    tenant.file("PUT", "d/f", data="old")
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "before"})
    tenant.file("PUT", "d/f", data="new")
    for text, arguments in {"old": ["/tenant:/@before/d"], "new": ["/d", "--read-only"]}.items():
        mount = new_mount(tenant, *arguments)
        assert {path.name: path.read_text() for path in mount.root.iterdir()} == {"f": text}
        for change in (mount / "f").unlink, (mount / "f").touch, (mount / "g").mkdir:
            with gives("EROFS"):
                change()


def test_a_shared_folder_follows_its_grant_and_is_audited(server, tenant, new_mount):
    guest = Tenant(server)
    tenant.file("PUT", "d/f", data="theirs")
    grant(tenant, "/d", "viewer", f"tenant:{guest.name}")
    mount = new_mount(guest, f"/tenant:{tenant.name}/d")
    assert (mount / "f").read_text() == "theirs"
    assert ("d/f", "") in audited(tenant, "read")
    for name in "fg":
        with gives("EACCES"):
            os.open(mount / name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    grant(tenant, "/d", "editor", f"tenant:{guest.name}")
    mount.shell("head -c 9M /dev/zero >g; printf + >>g; chmod 600 g; mv g f; df .")
    assert hash(tenant.file("GET", "d/f").content) == hash(bytes(9 * MIB) + b"+")


def test_a_shared_folder_gives_its_owner_no_local_access(server, tenant, s3, bucket, new_mount, tmp_path):
    guest = Tenant(server)
    outside = {"absolute": str(tmp_path), "above": "../..", "chained": "up/..", "cut": "../..\0"}
    for name, target in (outside | {"up": ".."}).items():
        s3.put_object(Bucket=bucket, Key=f"d/{name}", Body=target, Metadata={"mode": "0120777"})
    s3.put_object(Bucket=bucket, Key="program", Metadata={"mode": "0106755"})
    grant(tenant, f"/{bucket}", "viewer", f"tenant:{guest.name}")
    mount = new_mount(guest, f"/tenant:{tenant.name}/{bucket}")
    assert (mount / "d/up/program").stat().st_mode == 0o100755
    assert ~os.statvfs(mount.root).f_flag & (os.ST_NOSUID | os.ST_NODEV) == 0
    for name in outside:
        with gives("EPERM"):
            (mount / "d" / name).stat()


@pytest.mark.parametrize("kind", ["link", "namespace"])
def test_a_link_or_namespace_gives_no_local_access(server, tenant, new_mount, tmp_path, kind):
    guest, path = Tenant(server), f"/shared/{unique('team')}"
    if kind == "namespace":
        tenant.native("POST", "namespaces", json={"path": path, "members": [f"tenant:{guest.name}"]})
        guest.native("POST", f"namespaces/{os.path.basename(path)}/join")
    else:
        tenant.file("PUT", "d/")
        grant(tenant, path := "/d", "viewer", f"tenant:{guest.name}")
        assert hay(guest, "link", f"/tenant:{tenant.name}/d", path)[0] == 0
    name = f"{path[1:]}/outside"
    tenant.file("PUT", name, data=str(tmp_path))
    tenant.native("PATCH", f"entries/{name}", json={"set": {"mode": "0120777"}})
    own = new_mount(guest)
    refused = [own / name, new_mount(guest, path) / "outside"]
    if kind == "link":
        assert hay(guest, "link", f"/tenant:{tenant.name}/{name}", "/direct")[0] == 0
        refused.append(own / "direct")
    for outside in refused:
        with gives("EPERM"):
            outside.stat()
    (own / "mine").symlink_to(tmp_path)
    assert (own / "mine").samefile(tmp_path)


def test_an_edit_keeps_the_encryption_of_an_object(new_server, new_mount):
    with new_server() as server:
        tenant, bucket, secret = Tenant(server), unique("bucket"), os.urandom(32)
        tenant.s3.create_bucket(Bucket=bucket)
        mount = new_mount(tenant)
        for key, size in {"empty": 0, "small": 4000, "large": 9 * MIB}.items():
            data = os.urandom(size)
            tenant.s3.put_object(Bucket=bucket, Key=key, Body=data, ServerSideEncryption="AES256")
            for mode in "ab", "wb":
                added = secret + os.urandom(size)
                with open(mount / bucket / key, mode) as file:
                    file.write(added)
                stored = tenant.s3.get_object(Bucket=bucket, Key=key)
                assert hash(stored["Body"].read()) == hash(data + added if mode == "ab" else added)
                assert stored["ServerSideEncryption"] == "AES256"
        server.kill()
        for path in filter(os.path.isfile, server.directory.rglob("*")):
            assert path.read_bytes().find(secret) == -1, path


def test_no_plaintext_of_an_encrypted_directory_reaches_the_server_disk(new_server, new_mount):
    with new_server() as server:
        tenant = Tenant(server)
        tenant.file("PUT", "secret/")
        tenant.admin(
            "PUT", "encryption", json={"path": f"/tenant:{tenant.name}/secret/", "encryption": "tenant"}
        )
        mount, other = new_mount(tenant), new_mount(tenant)
        sizes = {"plain": MIB, "secret/small": 4000, "secret/large": 9 * MIB}
        files = {name: os.urandom(size) for name, size in sizes.items()}
        for name, data in files.items():
            (mount / name).write_bytes(data[:-1000])
            with open(mount / name, "ab") as file:
                file.write(data[-1000:])
            assert hash((other / name).read_bytes()) == hash(data)
        server.kill()
        found = set()
        for path in filter(os.path.isfile, server.directory.rglob("*")):
            stored = path.read_bytes()
            found |= {name for name, data in files.items() if data[:32] in stored or data[-32:] in stored}
        assert found == {"plain"}


def test_sigterm_stores_open_files_and_unmounts(tenant, mount):
    with gives("ENOTCONN"), open(mount / "f", "wb", 0) as file:
        file.write(b"open")
        mount.process.terminate()
        status = mount.process.wait(60)
    assert (status, fuse.is_mounted(mount.root), tenant.file("GET", "f").text) == (0, False, "open")


@needs_root
def test_an_ordinary_user_mounts_in_the_background(server, tenant, needs_fuse):
    """The namespaces end the daemon with the test, and give /dev/fuse its usual mode even without udev."""
    setup = """
        mount -t tmpfs home "$HOME"; cd "$HOME"
        mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse
        touch hay; mount --bind "$0" hay
        setpriv --reuid nobody --regid nogroup --clear-groups sh -ec "$1"
    """
    script = """
        mkdir files; ./hay mount / files --daemon
        echo text >files/f; test -O files/f
        fusermount3 -u files; rmdir files
    """
    home = server.group.unprivileged_directory(unique("home"))
    command = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", setup, hay_binary(), script]
    variables = environment(tenant) | {"HOME": str(home), "PATH": os.environ["PATH"]}
    subprocess.run(command, env=variables, timeout=60, check=True)
    assert tenant.file("GET", "f").text == "text\n"
