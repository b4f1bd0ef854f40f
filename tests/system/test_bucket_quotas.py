"""A bucket's quota is exact, whichever way data enters or leaves it."""

import base64
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import MIB, Tenant, fails
from mounts import gives
from test_access import grant, link
from test_key_policies import limited
from test_lifecycle import wait_for
from test_multipart import Upload, outcome
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, trash
from test_rechunking import appended_bytes
from test_sessions import allow
from test_undo import hay

DATA = os.urandom(600)


def set_quota(key, path, limit_bytes, **options):
    return key.native("PUT", f"directory-quota?path=/{path}", json={"limit_bytes": limit_bytes}, **options)


def quota(key, path):
    return key.native("GET", f"directory-quota?path=/{path}").json()["quota"]


def used(key, path):
    return quota(key, path)["used_bytes"]


def rename(key, source, target, expect=None, **fields):
    return key.native("POST", "rename", json={"from": source, "to": target, **fields}, expect=expect)


def put_many(key, directory, count):
    """Stores files of one byte."""
    for start in range(0, count, 250):
        numbers = range(start, min(start + 250, count))
        body = "".join(f'{{"path": "{directory}/{number}", "length": 1}}\nx' for number in numbers)
        results = key.native("POST", "batch/write", data=body).json()["results"]
        assert {result["status"] for result in results} == {201}


def native_put(tenant, target):
    return "PUT", f"files/{target}", {"data": DATA}


def append(tenant, target):
    return "PATCH", f"files/{target}?append=true", {"data": DATA}


def copy(tenant, target):
    return "PUT", f"files/{target}", {"headers": {"X-Haystore-Copy-Source": "/outside/file"}}


def concat(tenant, target):
    return "POST", "concat", {"json": {"path": target, "parts": [{"path": "outside/file"}]}}


def move_file(tenant, target):
    return "POST", "rename", {"json": {"from": "outside/file", "to": target}}


def move_directory(tenant, target):
    return "POST", "rename", {"json": {"from": "outside/", "to": f"{target}/"}}


def restore_snapshot(tenant, target):
    hay(tenant, "snapshot", "create", "saved", "/outside")
    request = {"from": "tenant:/@saved/outside/", "to": f"{target}/", "existing": "keep"}
    return "POST", "restore", {"json": request}


def restore_trash(tenant, target):
    enable_trash(tenant)
    tenant.file("DELETE", "outside/file")
    return "POST", "restore", {"json": {"from": trash(tenant)[0]["address"], "to": target}}


def import_share(tenant, target):
    other = Tenant(tenant.server)
    other.file("PUT", "offer/file", data=DATA)
    share = other.native("POST", "shares", json={"path": "offer/"}).json()
    return "POST", "imports", {"json": {"share_ref": share["share_ref"], "target_path": f"{target}/"}}


WRITES = [native_put, append, copy, concat, move_file, move_directory]
WRITES += [restore_snapshot, restore_trash, import_share]


@pytest.mark.parametrize("prepare", WRITES)
def test_a_native_write_needs_exactly_its_size(tenant, bucket, prepare):
    tenant.file("PUT", "outside/file", data=DATA)
    tenant.file("PUT", f"{bucket}/in/")
    method, route, options = prepare(tenant, f"{bucket}/in/new")
    set_quota(tenant, bucket, len(DATA) - 1)
    error = tenant.native(method, route, expect=413, **options).json()["error"]
    assert error["code"] == "quota_exceeded"
    assert bucket in error["message"]
    assert used(tenant, bucket) == 0

    set_quota(tenant, bucket, len(DATA))
    tenant.native(method, route, **options)
    assert used(tenant, bucket) == len(DATA)
    tenant.file("DELETE", f"{bucket}/in/", params={"recursive": "true"})
    assert used(tenant, bucket) == 0


def test_a_full_bucket_refuses_only_growth(tenant, s3, bucket):
    make_encrypted(tenant, f"{bucket}/secret")
    enable_trash(tenant)
    set_quota(tenant, bucket, 600)
    for key in "secret/a", "secret/a":
        s3.put_object(Bucket=bucket, Key=key, Body=os.urandom(600))
    with fails("QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="b", Body=b"x")
    with fails("QuotaExceeded"):
        s3.copy_object(Bucket=bucket, Key="b", CopySource=f"{bucket}/secret/a")
    tenant.file("PUT", f"{bucket}-sibling/a", data=DATA)
    hay(tenant, "snapshot", "create", "saved", f"/{bucket}")

    set_quota(tenant, bucket, 1)
    rename(tenant, f"{bucket}/secret/a", f"{bucket}/secret/b")
    s3.put_object(Bucket=bucket, Key="secret/b", Body=bytes(100))
    assert used(tenant, bucket) == 100
    set_quota(tenant, bucket, None)
    s3.put_object(Bucket=bucket, Key="b", Body=DATA)
    assert quota(tenant, bucket) is None


def test_versions_count_until_they_are_deleted(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    versions = [s3.put_object(Bucket=bucket, Key="k", Body=DATA)["VersionId"] for _ in range(2)]
    set_quota(tenant, bucket, 1800)
    tenant.file("PUT", f"{bucket}/k", data=DATA)
    rename(tenant, f"{bucket}/k", f"{bucket}/renamed", expect=413)
    s3.delete_object(Bucket=bucket, Key="k")
    assert used(tenant, bucket) == 1800
    restore = {"from": f"tenant:/@version={versions[0]}/{bucket}/k"}
    tenant.native("POST", "restore", json=restore, expect=413)
    s3.delete_object(Bucket=bucket, Key="k", VersionId=versions[1])
    tenant.native("POST", "restore", json=restore)
    s3.delete_object(Bucket=bucket, Key="k", VersionId=versions[0])

    set_versioning(s3, bucket, "Suspended")
    for size in 600, 500:
        s3.put_object(Bucket=bucket, Key="k", Body=bytes(size))
    assert used(tenant, bucket) == 1700


def test_parts_count_while_their_upload_is_open(tenant, s3, bucket):
    earlier = Upload(s3, bucket, "earlier")
    earlier.part(1, DATA)
    set_quota(tenant, bucket, 10 * MIB)
    upload = Upload(s3, bucket)
    first = upload.part(1, os.urandom(5 * MIB))
    assert used(tenant, bucket) == 5 * MIB + 600
    with fails("QuotaExceeded"):
        upload.part(2, os.urandom(5 * MIB))
    earlier.abort()
    wait_for(lambda: used(tenant, bucket), 5 * MIB)
    upload.complete(first, upload.part(2, os.urandom(5 * MIB)))
    wait_for(lambda: used(tenant, bucket), 10 * MIB)
    with fails("QuotaExceeded"):
        s3.upload_part_copy(**Upload(s3, bucket, "copy").name, PartNumber=1, CopySource=f"{bucket}/object")


def test_a_file_of_several_chunks_can_fill_the_quota(tenant, s3, bucket):
    data = os.urandom(9 * MIB)
    set_quota(tenant, bucket, len(data) - 1)
    tenant.file("PUT", f"{bucket}/large", data=iter([data]), expect=413)
    wait_for(lambda: used(tenant, bucket), 0)
    set_quota(tenant, bucket, len(data))
    s3.put_object(Bucket=bucket, Key="large", Body=data)
    assert used(tenant, bucket) == len(data)


def test_a_resumable_upload_counts_before_it_ends(tenant, bucket):
    def tus(method, location, headers, **options):
        common = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
        return tenant.native(method, f"../..{location}", headers=common | headers, **options)

    def start(name):
        path = base64.b64encode(f"{bucket}/{name}".encode()).decode()
        headers = {"Upload-Metadata": f"path {path}", "Upload-Length": str(9 * MIB)}
        location = tus("POST", "/api/tus", headers).headers["Location"]
        tus("PATCH", location, {"Upload-Offset": "0"}, data=os.urandom(8 * MIB))
        return location

    set_quota(tenant, bucket, 9 * MIB)
    aborted = start("aborted")
    tenant.file("PUT", f"{bucket}/other", data=bytes(MIB + 1), expect=413)
    tus("DELETE", aborted, {})
    wait_for(lambda: used(tenant, bucket), 0)
    tus("PATCH", start("completed"), {"Upload-Offset": str(8 * MIB)}, data=bytes(MIB))
    assert used(tenant, bucket) == 9 * MIB


def test_a_rename_moves_bytes_between_quotas(tenant, bucket):
    other = tenant.new_bucket()
    for name, size in (bucket, 600), (other, 500):
        set_quota(tenant, name, 600)
        tenant.file("PUT", f"{name}/d/file", data=bytes(size))
    rename(tenant, f"{bucket}/d/", f"{other}/e/", expect=413)
    rename(tenant, f"{bucket}/d/file", f"{other}/d/file", replace=True)
    assert (used(tenant, bucket), used(tenant, other)) == (0, 600)
    rename(tenant, f"{other}/d/", "outside/")
    assert used(tenant, other) == 0


def test_a_large_directory_is_counted_and_stays_within_its_quota(tenant, bucket, new_mount):
    put_many(tenant, f"{bucket}/many", 2500)
    assert b"2.5 kB of 1 MB" in hay(tenant, "bucket", "quota", bucket, "--bytes", "1MB").stdout
    rename(tenant, f"{bucket}/many/", f"{bucket}/renamed/")
    tenant.file("DELETE", f"{bucket}/renamed/0")
    assert used(tenant, bucket) == 2499
    assert "quota" in rename(tenant, f"{bucket}/renamed/", "outside/", expect=400).text
    mount = new_mount(tenant)
    with gives("EXDEV"):
        (mount / bucket / "renamed").rename(mount / "outside")


def test_writes_through_a_link_count_for_its_target(tenant, bucket):
    other = Tenant(tenant.server)
    linked = link(tenant, f"/{bucket}", other, "editor")
    set_quota(tenant, bucket, 1200)
    other.s3.put_object(Bucket=linked, Key="a", Body=DATA)
    other.file("PUT", f"{linked}/b", data=DATA)
    other.file("PUT", f"{linked}/c", data=b"x", expect=413)
    with fails("QuotaExceeded"):
        Upload(other.s3, linked).part(1, b"x")
    set_quota(other, f"tenant:{tenant.name}/{bucket}", None, expect=403)
    assert quota(tenant, bucket) == {"limit_bytes": 1200, "used_bytes": 1200}


def test_an_owner_cannot_raise_or_evade_the_limit(tenant, bucket):
    owner = tenant.new_user()
    tenant.file("PUT", "home/")
    for path in bucket, "home":
        grant(tenant, f"/{path}", owner, "owner")
    set_quota(tenant.new_user("manager"), bucket, "1kB")
    for key in owner, tenant.new_key(access="read"):
        for limit in 2000, None:
            set_quota(key, bucket, limit, expect=403)
    rename(owner, f"{bucket}/", "home/moved/", expect=403)
    with fails("AccessDenied"):
        owner.s3.delete_bucket(Bucket=bucket)
    owner.file("PUT", f"{bucket}/file", data=bytes(1001), expect=413)
    assert quota(owner, bucket) == {"limit_bytes": 1000, "used_bytes": 0}


def test_quotas_do_not_nest_and_end_with_their_directory(tenant, s3, bucket):
    for path in f"{bucket}/inner/", "volumes/claim/":
        tenant.file("PUT", path)
    for path in bucket, "volumes/claim":
        set_quota(tenant, path, 1)
    for path in f"{bucket}/inner", "volumes":
        set_quota(tenant, path, 1000, expect=412)
    set_quota(tenant, "", 1000, expect=400)
    rename(tenant, "volumes/", f"{bucket}/volumes/", expect=412)
    set_quota(tenant, "missing", 1, expect=404)
    tenant.file("DELETE", f"{bucket}/", params={"recursive": "true"})
    s3.create_bucket(Bucket=bucket)
    assert quota(tenant, bucket) is None


def test_concurrent_writers_fill_the_quota_exactly(server, tenant, bucket):
    set_quota(tenant, bucket, 20 * len(DATA))
    clients = [tenant.client(url) for url in server.s3_urls]

    def put(number):
        s3 = clients[number % len(clients)]
        return outcome(lambda: s3.put_object(Bucket=bucket, Key=str(number), Body=DATA))

    with ThreadPoolExecutor(12) as pool:
        outcomes = list(pool.map(put, range(48)))
    assert (outcomes.count(None), outcomes.count("QuotaExceeded")) == (20, 28)
    assert (len(tenant.keys(bucket)), used(tenant, bucket)) == (20, 20 * len(DATA))


def test_a_mount_shows_the_quota_and_fails_the_write(tenant, bucket, new_mount):
    editor = tenant.new_user()
    grant(tenant, f"/{bucket}", editor, "editor")
    set_quota(tenant, bucket, 3 * MIB)
    tenant.file("PUT", f"{bucket}/inner/")
    mount = new_mount(editor, f"/{bucket}/inner")
    (mount / "first").write_bytes(bytes(2 * MIB))
    space = os.statvfs(mount.root)
    assert (space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize) == (3 * MIB, MIB)
    with (mount / "second").open("wb", buffering=0) as file:
        file.write(bytes(MIB))
        with gives("EDQUOT"):
            file.write(b"x")
    assert used(tenant, bucket) == 3 * MIB

    whole_tree = new_mount(tenant)
    (whole_tree / "unlimited").write_bytes(DATA)
    with (whole_tree / bucket / "third").open("wb", buffering=0) as file, gives("EDQUOT"):
        file.write(b"x")


def test_a_mount_does_not_charge_other_directories_to_a_bucket(tenant, bucket, mount):
    set_quota(tenant, bucket, MIB)
    with (mount / "other").open("wb", buffering=0) as other:
        other.write(bytes(2 * MIB))
        (mount / bucket / "small").write_bytes(DATA)
    assert used(tenant, bucket) == len(DATA)


def test_a_full_bucket_stores_nothing_of_a_refused_write(tenant, bucket):
    set_versioning(tenant.s3, bucket, "Enabled")
    tenant.file("PUT", f"{bucket}/file", data=os.urandom(MIB))
    set_quota(tenant, bucket, MIB)
    before = appended_bytes(tenant.server)
    tenant.file("PUT", f"{bucket}/file", data=os.urandom(MIB), expect=413)
    tenant.file("PUT", f"{bucket}/streamed", data=iter([os.urandom(MIB)]), expect=413)
    assert appended_bytes(tenant.server) - before < MIB


def test_a_part_can_be_sent_again_at_the_limit(tenant, bucket):
    set_quota(tenant, bucket, MIB)
    upload = Upload(tenant.s3, bucket)
    upload.part(1, os.urandom(MIB))
    upload.part(1, os.urandom(MIB))
    before = appended_bytes(tenant.server)
    with fails("QuotaExceeded"):
        upload.part(2, os.urandom(MIB))
    assert used(tenant, bucket) == MIB
    assert appended_bytes(tenant.server) - before < MIB


def test_an_application_cannot_delete_its_quota(tenant, bucket):
    application = limited(tenant, allow("s3:*", bucket, f"{bucket}/*")).s3
    application.put_object(Bucket=bucket, Key="folder/")
    set_quota(tenant, f"{bucket}/folder", 5)
    application.delete_object(Bucket=bucket, Key="folder/")
    assert quota(tenant, f"{bucket}/folder")["limit_bytes"] == 5

    set_quota(tenant, f"{bucket}/folder", None)
    set_quota(tenant, bucket, 5)
    with fails("AccessDenied"):
        application.delete_bucket(Bucket=bucket)
    tenant.s3.delete_bucket(Bucket=bucket)
