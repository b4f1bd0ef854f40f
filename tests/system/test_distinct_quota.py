"""`hay tenant quota --count distinct` counts each of a tenant's contents once."""

import os
from types import SimpleNamespace

from harness import MIB, Tenant
from test_lifecycle import wait_for
from test_multipart import Upload, outcome
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted
from test_undo import hay


def set_quota(tenant, flags):
    administrator = SimpleNamespace(server=tenant.server, token=tenant.server.admin_token)
    return hay(administrator, "tenant", "quota", tenant.name, *flags.split()).stdout.decode()


def usage(tenant):
    return tenant.native("GET", "usage").json()


def test_snapshots_restores_and_copies_need_no_bytes(tenant, s3, bucket):
    files = {"small": os.urandom(MIB), "large": os.urandom(9 * MIB)}
    for name, data in files.items():
        s3.put_object(Bucket=bucket, Key=name, Body=data)
    set_quota(tenant, "--bytes 10MiB")
    snapshot = {"name": "v1", "path": f"/{bucket}"}
    assert "--count distinct" in tenant.native("POST", "snapshots", json=snapshot, expect=413).text
    set_quota(tenant, "--count distinct")
    assert "distinct size 10.0 MiB of 10.0 MiB" in set_quota(tenant, "--soft-bytes 10MiB")

    hay(tenant, "snapshot", "create", "v1", f"/{bucket}")
    tenant.native("POST", "restore", json={"from": f"tenant:/@v1/{bucket}/", "to": "/restored/"})
    hay(tenant, "cp", "-r", f"/{bucket}", "/copied")
    for name in files:
        s3.copy_object(Bucket=bucket, Key=f"{name}-copy", CopySource=f"{bucket}/{name}")
        hay(tenant, "cp", f"/{bucket}/{name}", f"/{name}")
    found = usage(tenant)
    assert (found["distinct_bytes"], found["logical_bytes"], found["warnings"]) == (10 * MIB, 60 * MIB, [])

    set_quota(tenant, f"--objects {found['files'] + found['directories']}")
    assert "--objects" in tenant.native("POST", "snapshots", json=snapshot | {"name": "v2"}, expect=413).text
    assert "logical size  60.0 MiB of 10.0 MiB" in set_quota(tenant, "--count logical")
    assert "distinct_bytes" not in usage(tenant)
    assert usage(tenant)["warnings"]


def test_a_content_counts_until_its_last_reference_ends(tenant, s3, bucket):
    data = os.urandom(1000)
    Tenant(tenant.server).file("PUT", "theirs", data=data)
    set_quota(tenant, "--count distinct --bytes 2500")
    enable_trash(tenant)
    make_encrypted(tenant, "secret")
    set_versioning(s3, bucket, "Enabled")
    versions = [s3.put_object(Bucket=bucket, Key="k", Body=data) for _ in range(3)]
    tenant.file("PUT", "secret/f", data=data)
    assert usage(tenant)["distinct_bytes"] == 1000

    upload = Upload(s3, bucket, "k")
    part = upload.part(1, data)
    assert usage(tenant)["distinct_bytes"] == 2000
    refusals = [tenant.file("PUT", "secret/f", data=body, expect=413) for body in (data, os.urandom(1000))]
    (message,) = {refusal.json()["error"]["message"] for refusal in refusals}
    assert "--count distinct" in message
    assert outcome(lambda: s3.put_object(Bucket=bucket, Key="k", Body=data)) == "QuotaExceeded"

    set_quota(tenant, "--bytes 1")
    versions.append(upload.complete(part))
    tenant.file("DELETE", "secret/f")
    for version in versions:
        s3.delete_object(Bucket=bucket, Key="k", VersionId=version["VersionId"])
    assert usage(tenant)["distinct_bytes"] == 1000
    hay(tenant, "trash", "empty", "--yes")
    wait_for(lambda: usage(tenant)["distinct_bytes"], 0)


def test_parts_keep_their_chunks_without_room_for_others(tenant, s3, bucket):
    set_quota(tenant, "--count distinct --bytes 19MiB")
    upload = Upload(s3, bucket, "k")
    upload.complete(*(upload.part(number, os.urandom(5 * MIB)) for number in (1, 2)))
    assert usage(tenant)["distinct_bytes"] == 10 * MIB
    chunks = tenant.native("GET", f"chunks/{bucket}/k").json()["chunks"]
    assert [chunk["size"] for chunk in chunks] == [5 * MIB] * 2
