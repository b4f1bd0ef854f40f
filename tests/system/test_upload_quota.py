"""Uploads borrow the quota of the file that they replace, and managers can free the quota of any upload."""

import base64
import hashlib
import json
import os

import pytest
import requests

from harness import MIB, Tenant, fails
from test_bucket_quotas import rename
from test_bucket_quotas import set_quota as set_directory_quota
from test_lifecycle import wait_for
from test_mirror_contents import start_upload
from test_multipart import Upload
from test_native import set_versioning
from test_open_files import enable_trash
from test_undo import hay

# Two chunks, which count before their part or piece is complete.
LARGE = 9 * MIB
SMALL = 600
SCOPES = ["tenant", "bucket", "directory"]


def fill(tenant, bucket, scope, size, spare_bytes=0):
    """Stores the object `d/f` under a quota that has only `spare_bytes` left, and returns its data."""
    data = os.urandom(size)
    tenant.file("PUT", f"{bucket}/d/f", data=data)
    if scope == "tenant":
        tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": size + spare_bytes})
    else:
        set_directory_quota(tenant, bucket if scope == "bucket" else f"{bucket}/d", size + spare_bytes)
    return data


def all_uploads(key, **params):
    return key.native("GET", "uploads", params={"all": "true", **params}).json()


@pytest.mark.parametrize("scope", SCOPES)
def test_a_multipart_upload_replaces_an_object_that_fills_the_quota(tenant, s3, bucket, scope):
    old, new = fill(tenant, bucket, scope, LARGE), os.urandom(LARGE)
    copy = Upload(s3, bucket, "d/f")
    copied = s3.upload_part_copy(**copy.name, PartNumber=1, CopySource=f"{bucket}/d/f")
    copy.complete({"PartNumber": 1, "ETag": copied["CopyPartResult"]["ETag"]})

    upload = Upload(s3, bucket, "d/f")
    part = upload.part(1, new)
    with fails("QuotaExceeded"):
        upload.part(2, b"x")
    with fails("QuotaExceeded"):
        Upload(s3, bucket, "d/f").part(1, b"x")
    assert upload.read() == old
    upload.complete(part)
    assert upload.read() == new


@pytest.mark.parametrize("scope", ["tenant", "directory"])
def test_resumable_uploads_replace_a_file_that_fills_the_quota(tenant, bucket, scope):
    fill(tenant, bucket, scope, LARGE)
    path, new = f"{bucket}/d/f", os.urandom(LARGE)
    tenant.native("POST", "upload/init", json={"path": path, "total_size": LARGE + 1}, expect=413)
    upload = start_upload(tenant, path, [(0, new)], total_size=LARGE, chunk_size=16 * MIB)
    tenant.native("POST", f"upload/{upload}/complete")
    assert tenant.get(bucket, "d/f") == new

    for has_checksum in False, True:
        new = os.urandom(LARGE)
        tus = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
        start = {
            "Upload-Metadata": f"path {base64.b64encode(path.encode()).decode()}",
            "Upload-Length": str(LARGE),
        }
        location = tenant.native("POST", "../tus", headers=tus | start).headers["Location"]
        if has_checksum:
            tus["Upload-Checksum"] = f"sha256 {base64.b64encode(hashlib.sha256(new).digest()).decode()}"
        tenant.native("PATCH", f"../..{location}", headers=tus | {"Upload-Offset": "0"}, data=new)
        assert tenant.get(bucket, "d/f") == new


@pytest.mark.parametrize("scope", ["tenant", "bucket"])
def test_a_loan_leaves_the_free_quota_to_others_and_ends_with_the_old_file(tenant, s3, bucket, scope):
    fill(tenant, bucket, scope, SMALL, spare_bytes=1)
    upload = Upload(s3, bucket, "d/f")
    part = upload.part(1, bytes(SMALL))
    tenant.file("PUT", f"{bucket}/d/last", data=b"x")
    tenant.file("PUT", f"{bucket}/d/more", data=b"x", expect=413)

    rename(tenant, f"{bucket}/d/f", f"{bucket}/d/kept")
    with fails("QuotaExceeded"):
        Upload(s3, bucket, "d/kept").part(1, b"x")
    with fails("QuotaExceeded"):
        upload.complete(part)
    tenant.file("DELETE", f"{bucket}/d/kept")
    upload.complete(part)


def test_a_second_upload_to_a_path_is_refused_at_its_start(tenant, bucket):
    """`hay put` then aborts the earlier one."""
    fill(tenant, bucket, "directory", SMALL)
    request = {"path": f"{bucket}/d/f", "total_size": SMALL // 2}
    earlier = start_upload(tenant, request["path"], [(0, bytes(SMALL // 2))])
    tenant.native("POST", "upload/init", json=request, expect=413)
    tenant.native("DELETE", f"upload/{earlier}")
    tenant.native("POST", "upload/init", json=request, expect=201)


@pytest.mark.parametrize("scope", ["tenant", "directory"])
def test_hay_put_replaces_a_file_that_fills_the_quota(tenant, bucket, scope, tmp_path):
    new = os.urandom(len(fill(tenant, bucket, scope, 4 * LARGE)))
    (tmp_path / "f").write_bytes(new)
    hay(tenant, "put", str(tmp_path / "f"), f"/{bucket}/d/f")
    assert tenant.get(bucket, "d/f") == new


@pytest.mark.parametrize(
    ("scope", "keeper"), [("tenant", "trash"), ("tenant", "versions"), ("bucket", "versions")]
)
def test_a_kept_file_lends_nothing(tenant, s3, bucket, scope, keeper):
    old, path = fill(tenant, bucket, scope, SMALL), f"{bucket}/d/f"
    earlier = start_upload(tenant, path, [(0, bytes(SMALL))])
    if keeper == "trash":
        enable_trash(tenant)
    else:
        set_versioning(s3, bucket, "Enabled")
    tenant.native("POST", f"upload/{earlier}/complete", expect=413)
    assert tenant.get(bucket, "d/f") == old

    tenant.native("DELETE", f"upload/{earlier}")
    tenant.native("PUT", f"upload/{start_upload(tenant, path, [])}/chunk/0", data=b"x", expect=413)
    with fails("QuotaExceeded"):
        Upload(s3, bucket, "d/f").part(1, b"x")


def test_only_managers_list_and_abort_multipart_uploads(server, tenant, s3, bucket):
    start_upload(tenant, "resumable", [])
    first, _ = Upload(s3, bucket, "a/first"), Upload(s3, bucket, "second")
    first.part(1, bytes(SMALL))
    assert [upload["kind"] for upload in tenant.native("GET", "uploads").json()["uploads"]] == ["resumable"]
    listed = json.loads(hay(tenant, "upload", "list", "--all", "--json").stdout)["uploads"]
    assert [(upload["kind"], upload["path"], upload["received_bytes"]) for upload in listed] == [
        ("resumable", "resumable", 0),
        ("multipart", f"{bucket}/a/first", SMALL),
        ("multipart", f"{bucket}/second", 0),
    ]
    after = ""
    for upload in listed:
        page = all_uploads(tenant, limit=1, after=after)
        assert page["uploads"] == [upload]
        after = page["next"]
    assert after is None

    name, user, stranger = listed[1]["upload_id"], tenant.new_user(), Tenant(server)
    user.native("GET", "uploads", params={"all": "true", "after": name}, expect=403)
    user.native("DELETE", f"upload/{name}", expect=403)
    stranger.native("DELETE", f"upload/{name}", expect=404)
    tenant.native("GET", f"upload/{name}", expect=404)

    # An administrator's names include the tree.
    page = tenant.admin("GET", "uploads", params={"all": "true", "path": f"/tenant:{tenant.name}/"}).json()
    stranger.native("DELETE", f"upload/{page['uploads'][2]['upload_id']}", expect=404)
    tenant.admin("DELETE", f"upload/{page['uploads'][2]['upload_id']}")
    hay(tenant, "upload", "abort", name)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert tenant.native("GET", "usage").json()["uploading_bytes"] == 0


def test_an_aborted_put_stores_no_file(tenant):
    def body():
        yield os.urandom(LARGE)
        wait_for(lambda: [upload["kind"] for upload in all_uploads(tenant)["uploads"]], ["request"])
        tenant.native("DELETE", f"upload/{all_uploads(tenant)['uploads'][0]['upload_id']}")
        assert tenant.native("GET", "usage").json()["uploading_bytes"] == 0

    tenant.file("PUT", "f", data=b"old")
    url, headers = f"{tenant.server.native_url}/api/nfs/files/f", {"Authorization": f"Bearer {tenant.token}"}
    assert not requests.put(url, data=body(), headers=headers, verify=tenant.server.verify, timeout=60).ok
    assert tenant.file("GET", "f").content == b"old"
    wait_for(lambda: all_uploads(tenant)["uploads"], [])
