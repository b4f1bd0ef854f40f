"""A file under an encryption policy does not stay on disk as plaintext, here or in another store."""

import json
import os

import pytest

from harness import MIB, Tenant
from observed import eventually
from test_duplicate_uploads import EMBEDDED, move_all, wait_until_reported
from test_encrypt_existing import administer, apply, put, set_policy
from test_open_files import make_encrypted, user_with

NO_GRACE = {"filer_flags": ["--gc-grace", "0s"]}


def on_disk(server, contents):
    """Those of the random `contents` whose start or end is in any of the server's files."""
    found = set()
    for path in server.directory.rglob("*"):
        try:
            stored = path.read_bytes() if path.is_file() else b""
        except FileNotFoundError:
            # A compaction has replaced the file.
            return on_disk(server, contents)
        found.update(data for data in contents if data[:32] in stored or data[-32:] in stored)
    return sorted(map(len, found))


def policies(tenant):
    listed = tenant.native("GET", "encryption").json()["directories"]
    return {policy["path"]: policy["encryption"] for policy in listed}


def move(key, old, new, **options):
    return key.native("POST", "rename", json={"from": old, "to": new}, **options)


def remove(key, directory):
    key.native("DELETE", f"files/{directory}?recursive=true")


def wait_until_left(server, **expected):
    def is_reached():
        remaining = administer(server, "encryption", "status")[1]["remaining"]
        return {name: count for name, count in remaining.items() if count} == expected

    eventually(is_reached)


def test_policy_outlasts_its_directory(tenant):
    editor = user_with(tenant, "editor", "/")
    make_encrypted(tenant, "hr")
    remove(editor, "hr/")
    assert policies(tenant) == {"/hr/": "tenant"}
    shown = administer(tenant.server, "encryption", "show", f"/tenant:{tenant.name}/hr")[1]
    assert shown["encryption"] == "tenant"
    contents = [put(editor, "hr/recreated", 20_000)]
    move(editor, "hr/", "old/")
    contents += [put(editor, path, 20_000) for path in ("hr/after-rename", "old/follows")]
    assert on_disk(tenant.server, contents) == []

    remove(editor, "hr/")
    set_policy(tenant, "hr/", "content")
    assert policies(tenant) == {"/hr/": "content", "/old/": "tenant"}
    set_policy(tenant, "hr/", None)
    assert policies(tenant) == {"/old/": "tenant"}


def test_moved_directory_brings_no_weaker_policy(tenant):
    make_encrypted(tenant, "hr")
    for directory, mode in [("public/", "none"), ("public/sub/", "none"), ("weak/", "content")]:
        tenant.file("PUT", directory)
        set_policy(tenant, directory, mode)
    remove(tenant, "hr/")
    move(tenant, "public/", "hr/")
    move(tenant, "weak/", "hr/weak/")
    assert policies(tenant) == {"/hr/": "tenant", "/weak/": "content"}

    # An exception follows its directory under the policy for which it was made, and ends with the directory.
    set_policy(tenant, "hr/sub/", "none")
    move(tenant, "hr/sub/", "hr/open/")
    assert policies(tenant)["/hr/open/"] == "none"
    remove(tenant, "hr/open/")
    assert policies(tenant) == {"/hr/": "tenant", "/weak/": "content"}


def test_renames_cannot_push_a_policy_out(tenant):
    make_encrypted(tenant, "0")
    for number in range(63):
        move(tenant, f"{number}/", f"{number + 1}/")
    assert "hay encryption show" in move(tenant, "63/", "64/", expect=413).text
    assert len(policies(tenant)) == 64
    set_policy(tenant, "0/", None)
    move(tenant, "63/", "64/")


def test_arrivals_are_encrypted_and_their_old_bytes_erased(new_server):
    with new_server(**NO_GRACE) as server:
        tenant, owner = Tenant(server), Tenant(server)
        tenant.native("PUT", "trash", json={"period_s": "1d"})
        sizes = {"tiny": 100, "file": 20_000, "large": 9 * MIB, "dir/sub/a": 300, "dir/b": 30_000}
        sizes |= {"trashed": 40_000, "copied": 50_000, "again": 60_000, "deleted": 70_000}
        files = {path: put(tenant, path, size) for path, size in sizes.items()}
        files["imported"] = put(owner, "offer/imported", 80_000)
        older = put(tenant, "hr/older", 90_000)
        bystander = put(tenant, "bystander", 200_000)
        make_encrypted(tenant, "vault")
        set_policy(tenant, "hr/", "tenant")
        assert on_disk(server, files.values()) == sorted(map(len, files.values()))

        for path in ("tiny", "file", "large", "dir/", "deleted"):
            move(tenant, path, f"hr/{path}")
        tenant.file("DELETE", "hr/deleted")
        move(tenant, "again", "vault/again")
        move(tenant, "vault/again", "hr/again")
        tenant.file("DELETE", "trashed")
        address = tenant.native("GET", "trash?path=/trashed").json()["items"][0]["address"]
        tenant.native("POST", "restore", json={"from": address, "to": "/hr/trashed"})
        tenant.file("PUT", "hr/copied", headers={"X-Haystore-Copy-Source": "/copied"})
        reference = owner.native("POST", "shares", json={"path": "offer/imported"}).json()["share_ref"]
        tenant.native("POST", "imports", json={"share_ref": reference, "target_path": "hr/imported"})

        wait_until_left(server, held_by_others=1)
        assert on_disk(server, [*files.values(), older]) == [80_000, 90_000]
        assert owner.file("GET", "offer/imported").content == files["imported"]

        apply(tenant, "hr")
        owner.file("DELETE", "offer/imported")
        wait_until_left(server)
        assert on_disk(server, [*files.values(), older]) == []
        del files["deleted"]
        for path, data in files.items():
            assert tenant.file("GET", f"hr/{path}").content == data
        assert tenant.file("GET", "bystander").content == bystander
        assert "panicked" not in server.logs()


def test_backup_keeps_the_old_bytes_until_it_is_released(new_server, tmp_path):
    with new_server(**NO_GRACE, **EMBEDDED) as server:
        tenant = Tenant(server)
        data = put(tenant, "file", 50_000)
        assert administer(server, "filer", "backup", "--to", str(tmp_path / "backup"))[0] == 0
        make_encrypted(tenant, "hr")
        move(tenant, "file", "hr/file")
        wait_until_left(server, awaiting_deletion=1)
        server.kill()
        server.restart()
        wait_until_left(server, awaiting_deletion=1)
        assert on_disk(server, [data]) == [len(data)]
        (backup,) = administer(server, "filer", "backup", "--list")[1]["backups"]
        assert administer(server, "filer", "backup", "--release", backup["id"], "--yes")[0] == 0
        wait_until_left(server)
        assert on_disk(server, [data]) == []
        assert tenant.file("GET", "hr/file").content == data


def test_old_bytes_leave_the_cold_tier(new_server, tmp_path):
    with new_server("--cold-url", tmp_path.as_uri(), **NO_GRACE, **EMBEDDED) as server:
        tenant = Tenant(server)
        data = put(tenant, "file", 50_000)
        others = {f"other{number}": put(tenant, f"other{number}", 200_000) for number in range(6)}
        wait_until_reported(server, 7)
        move_all(server, "cold")

        def is_in_bucket():
            try:
                return any(data[:32] in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
            except FileNotFoundError:
                return True

        assert is_in_bucket()
        make_encrypted(tenant, "hr")
        move(tenant, "file", "hr/file")
        wait_until_left(server)
        eventually(lambda: not is_in_bucket() and not on_disk(server, [data]))
        for path, content in {"hr/file": data, **others}.items():
            assert tenant.file("GET", path).content == content


@pytest.mark.parametrize("mode", ["content", "none"])
def test_copy_to_another_store_needs_a_policy_there(sites, mode):
    source, target = sites.source, sites.target
    make_encrypted(source, "data/hr")
    files = {
        "hr/small": put(source, "data/hr/small", 20_000),
        "hr/large": put(source, "data/hr/large", 2 * MIB),
    }
    files["sse"] = os.urandom(30_000)
    source.s3.put_object(Bucket="data", Key="sse", Body=files["sse"], ServerSideEncryption="AES256")
    plain = put(source, "data/plain", 100)
    target.file("PUT", "copy/")
    sites.save_profile("target", user_with(target, "editor", "/copy"))

    output = "".join(sites.hay("sync", "source:/data", "target:/copy", code=6))
    assert "hay encryption set /copy/hr/ tenant" in output
    assert target.file("GET", "copy/plain").content == plain
    assert on_disk(target.server, files.values()) == []

    set_policy(target, "copy/", mode)
    report = sites.sync()
    assert report["not_copied"]["encryption"]["files"] == 3
    assert {path: target.file("GET", f"copy/{path}").content for path in files} == files
    assert len(on_disk(target.server, files.values())) == (3 if mode == "none" else 0)


def test_mirror_fails_a_plaintext_copy_of_a_file_that_moves_under_a_policy(sites):
    source, target = sites.source, sites.target
    make_encrypted(source, "data/hr")
    data = put(source, "data/file", 20_000)
    mirror = sites.mirror("--delete")
    move(source, "data/file", "data/hr/file")
    eventually(lambda: "hay encryption set /copy/hr/ tenant" in mirror.stderr.read_text())
    assert target.file("GET", "copy/hr/file").content == data


@pytest.mark.parametrize("mode", ["tenant", "none"])
def test_earlier_plaintext_copy_fails_until_the_target_has_a_policy(sites, mode):
    data = put(sites.source, "data/hr/file", 20_000)
    sites.sync()
    set_policy(sites.source, "data/hr/", "tenant")
    assert "hay encryption apply" in "".join(sites.hay("sync", "source:/data", "target:/copy", code=1))
    set_policy(sites.target, "copy/", mode)
    changes = sites.target.native("GET", "changes?after=oldest").json()
    sites.sync()
    assert sites.target.native("GET", "changes?after=oldest").json() == changes
    assert sites.target.file("GET", "copy/hr/file").content == data


def test_jobs_start_with_the_first_secret(new_server):
    def conversion_jobs():
        listed = json.dumps(administer(server, "job", "list")[1])
        return [name for name in ("encryption", "plaintext-removal") if f'"{name}"' in listed]

    with new_server(**EMBEDDED) as server:
        tenant = Tenant(server)
        put(tenant, "file", 100)
        move(tenant, "file", "moved")
        wait_until_left(server)
        assert conversion_jobs() == []
        make_encrypted(tenant, "hr")
        eventually(lambda: len(conversion_jobs()) == 2)
        server.kill()
        server.restart()
        eventually(lambda: len(conversion_jobs()) == 2)
