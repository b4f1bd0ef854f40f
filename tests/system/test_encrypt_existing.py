"""`hay encryption apply` encrypts what a directory already has, and changes nothing else."""

import os
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from duplicates import damage_start
from harness import MIB, Tenant, fails
from observed import eventually
from test_listing import hay

CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": os.urandom(32)}


@pytest.fixture(scope="module")
def server(new_server):
    with new_server(filer_flags=["--gc-grace", "0s"]) as server:
        yield server
        assert "panicked" not in server.logs()


def administer(server, *arguments):
    return hay(SimpleNamespace(server=server, token=server.admin_token), *arguments)


def set_policy(tenant, directory, mode):
    tenant.admin("PUT", "encryption", json={"path": f"/tenant:{tenant.name}/{directory}", "encryption": mode})


def apply(tenant, directory, *flags, status=0):
    result = administer(tenant.server, "encryption", "apply", f"/tenant:{tenant.name}/{directory}", *flags)
    assert result[0] == status, result
    return SimpleNamespace(**result[1])


def batch(tenant, directory, expect=None, **fields):
    request = {"path": f"/tenant:{tenant.name}/{directory}", **fields}
    return tenant.admin("POST", "encryption/apply", json=request, expect=expect).json()


def put(tenant, path, size, **options):
    data = os.urandom(size)
    tenant.file("PUT", path, data=data, **options)
    return data


def volume_files(server):
    paths = (path for path in server.directory.rglob("*") if path.is_file())
    return [path for path in paths if any(part.startswith("volume") for part in path.parent.parts[-3:])]


def on_disk(server, contents):
    """Those of the random `contents` whose start or end is in a volume."""
    stored = b""
    for path in volume_files(server):
        try:
            stored += path.read_bytes()
        except FileNotFoundError:
            # A compaction has replaced the file.
            return on_disk(server, contents)
    return [data for data in contents if data[:32] in stored or data[-32:] in stored]


def without_request_fields(response):
    headers = response.pop("ResponseMetadata")["HTTPHeaders"]
    varying = ("date", "request-id", "x-amz-id-2")
    return response, {name: value for name, value in headers.items() if not name.endswith(varying)}


def test_no_plaintext_remains_and_no_metadata_changes(server, tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
    versions = {}

    def put_object(key, size, **options):
        data = os.urandom(size)
        version = s3.put_object(Bucket=bucket, Key=key, Body=data, **options)["VersionId"]
        versions[key, version] = data

    headers = {"ContentType": "text/x-odd", "CacheControl": "max-age=5", "Metadata": {"a": "b"}}
    put_object("versioned", 20_000, Tagging="k=v", **headers)
    put_object("versioned", 100, ObjectLockLegalHoldStatus="ON")
    put_object("deleted", 20_000)
    s3.delete_object(Bucket=bucket, Key="deleted")
    put_object("customer", 20_000, **CUSTOMER_KEY)
    upload = {"Bucket": bucket, "Key": "large"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [os.urandom(size) for size in (9 * MIB, 9 * MIB, 1000)]
    listed = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)
    ]
    done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
    versions["large", done["VersionId"]] = b"".join(parts)

    tenant.native("PUT", "trash", json={"period_s": "1d"})
    files = {path: put(tenant, path, 20_000) for path in ("d/current", "d/trashed", "d/snapshot")}
    tenant.native("POST", "snapshots", json={"name": "before", "path": "/d"})
    tenant.file("DELETE", "d/trashed")
    staged = put(tenant, "d/snapshot", 100)
    user = tenant.new_user()
    grant = {"path": "/d/current", "permission": "viewer", "to": f"user:{user.user}"}
    tenant.native("POST", "permissions", json=grant)
    link = tenant.native("POST", "public-links", json={"path": "d/current"}).json()["url"]
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 1, "hard_objects": 1})
    with fails("QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="more", Body=b"x")

    def state():
        objects = []
        for (key, version), data in versions.items():
            name = {"Bucket": bucket, "Key": key, "VersionId": version}
            found = s3.get_object(**name, **(CUSTOMER_KEY if key == "customer" else {}))
            assert found.pop("Body").read() == data
            objects += [without_request_fields(found), s3.get_object_tagging(**name)["TagSet"]]
        assert user.file("GET", "d/current").content == files["d/current"]
        assert tenant.native("GET", link.removeprefix("/api/nfs/")).content == files["d/current"]
        assert tenant.file("GET", "d/snapshot").content == staged
        for path, data in files.items():
            assert tenant.native("GET", f"files/tenant:/@before/{path}").content == data
        routes = ["list/d/?metadata=true", "trash", "snapshots", "changes?after=oldest"]
        native = [tenant.native("GET", route).json() for route in routes]
        return objects, native, without_request_fields(s3.list_object_versions(Bucket=bucket))

    plaintext = [data for (key, _), data in versions.items() if key != "customer"]
    plaintext += [*parts, *files.values(), staged]
    server.group.wait_for(lambda: len(on_disk(server, plaintext)) == len(plaintext))
    before = state()
    set_policy(tenant, "", "tenant")

    plan = apply(tenant, "", "--dry-run")
    assert (plan.files, plan.versions, plan.saved_files) == (5, 2, 5)
    assert (plan.unencrypted, plan.encrypted_bytes) == (12, 0)
    assert apply(tenant, "", "--dry-run") == plan
    report = apply(tenant, "")
    assert report.encrypted_bytes == sum(map(len, [*versions.values(), *files.values(), staged]))
    assert (report.unencrypted, report.held_by_others, report.failures) == (0, 0, [])
    assert apply(tenant, "").encrypted_bytes == 0

    def is_compacted():
        administer(server, "volume", "compact", "--all", "--wait")
        return not on_disk(server, plaintext)

    server.group.wait_for(lambda: apply(tenant, "", "--dry-run").awaiting_deletion == 0)
    server.group.wait_for(is_compacted)
    assert state() == before


def test_interrupted_run_keeps_concurrent_writes(tenant):
    files = {f"d/{number:03}": put(tenant, f"d/{number:03}", 50) for number in range(70)}
    set_policy(tenant, "d/", "content")
    first = batch(tenant, "d/")
    assert first["found"]["unencrypted"] == 64
    files["d/068"] = put(tenant, "d/068", 50)
    # This file moves behind the cursor, so the interrupted run leaves it to the background job.
    tenant.native("POST", "rename", json={"from": "d/069", "to": "d/0"})
    files["d/0"] = files.pop("d/069")
    assert batch(tenant, "d/", after=first["next"])["found"]["unencrypted"] == 4
    eventually(lambda: batch(tenant, "d/", dry_run=True)["found"]["unencrypted"] == 0)
    report = apply(tenant, "d")
    assert (report.files, report.encrypted_bytes, report.unencrypted) == (70, 0, 0)
    assert {path: tenant.file("GET", path).content for path in files} == files

    set_policy(tenant, "d/", "tenant")
    assert apply(tenant, "d").encrypted_bytes == 70 * 50
    assert tenant.file("GET", "d/0").content == files["d/0"]


def test_racing_writes_and_runs_lose_nothing(tenant):
    paths = [f"d/{number:02}" for number in range(24)]
    files = {path: put(tenant, path, 200_000) for path in paths}
    set_policy(tenant, "d/", "tenant")
    with ThreadPoolExecutor(14) as pool:
        runs = [pool.submit(batch, tenant, "d/") for _ in range(2)]
        files |= zip(paths[::2], pool.map(lambda path: put(tenant, path, 100), paths[::2]), strict=True)
        for run in runs:
            run.result()
    assert apply(tenant, "d", "--dry-run").unencrypted == 0
    assert {path: tenant.file("GET", path).content for path in paths} == files


def test_file_with_more_chunks_than_a_batch_is_counted_once(tenant):
    data = put(tenant, "piece", MIB + 1)
    tenant.native("POST", "concat", json={"path": "d/long", "parts": [{"path": "piece"}] * 30})
    tenant.native("POST", "concat", json={"path": "d/longer", "parts": [{"path": "d/long"}] * 9})
    set_policy(tenant, "d/", "tenant")
    plan = apply(tenant, "d", "--dry-run")
    assert (plan.files, plan.unencrypted) == (2, 2)
    assert apply(tenant, "d").encrypted_bytes == len(data)
    assert tenant.file("GET", "piece").content == data


def test_saved_files_follow_their_renamed_directory(tenant):
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    for path, size in [("old/sub/file", 100), ("other/file", 7)]:
        put(tenant, path, size)
    tenant.native("POST", "snapshots", json={"name": "all", "path": "/"})
    put(tenant, "old/sub/file", 1000)
    tenant.file("DELETE", "old/sub/file")
    tenant.native("POST", "rename", json={"from": "old/", "to": "new/"})
    set_policy(tenant, "", "tenant")
    report = apply(tenant, "new")
    assert (report.files, report.saved_files, report.encrypted_bytes) == (0, 3, 1100)


def test_what_stays_unencrypted_is_reported(server, tenant, s3, bucket):
    owner = Tenant(server)
    data = put(owner, "offer/file", 20_000)
    reference = owner.native("POST", "shares", json={"path": "offer/"}).json()["share_ref"]
    tenant.native("POST", "imports", json={"share_ref": reference, "target_path": f"{bucket}/imported/"})
    put(tenant, f"{bucket}/public/file", 100)
    grant = {"path": "/offer", "permission": "viewer", "to": f"tenant:{tenant.name}"}
    owner.native("POST", "permissions", json=grant)
    link = {"source": f"/tenant:{owner.name}/offer/file", "target": f"/tenant:{tenant.name}/{bucket}/link"}
    tenant.native("POST", "symlinks", json=link)
    s3.create_multipart_upload(Bucket=bucket, Key="open")
    tenant.native("POST", "upload/init", json={"path": f"{bucket}/open", "total_size": 5})
    assert apply(tenant, bucket, status=1).exempt == 2

    set_policy(tenant, f"{bucket}/", "tenant")
    set_policy(tenant, f"{bucket}/public/", "none")
    report = apply(tenant, bucket)
    assert (report.encrypted_bytes, report.unencrypted) == (len(data), 0)
    assert (report.exempt, report.held_by_others, report.links, report.open_uploads) == (1, 1, 1, 2)
    assert tenant.file("GET", f"{bucket}/imported/file").content == data
    assert owner.file("GET", "offer/file").content == data

    set_policy(owner, "", "tenant")
    apply(owner, "")
    assert apply(tenant, bucket).held_by_others == 0


def test_only_an_administrator_with_a_valid_request_is_served(tenant):
    put(tenant, "d/file", 10)
    tenant.native("POST", "encryption/apply", json={"path": "/d"}, expect=403)
    batch(tenant, "missing/", expect=404)
    batch(tenant, "d/", after="?", expect=400)


def test_unreadable_file_is_named_and_does_not_stop_the_others(new_server):
    # The module's server compacts its volumes to erase earlier plaintext, which could undo the damage.
    with new_server() as server:
        tenant = Tenant(server)
        damaged, sound = (put(tenant, path, 20_000) for path in ("d/damaged", "d/sound"))
        assert damage_start(server, damaged) >= 1
        set_policy(tenant, "d/", "tenant")
        report = apply(tenant, "d", status=6)
        assert (report.encrypted_bytes, report.unencrypted) == (len(sound), 1)
        assert [failure["path"] for failure in report.failures] == [f"/tenant:{tenant.name}/d/damaged"]
