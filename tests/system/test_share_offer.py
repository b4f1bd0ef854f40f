"""A share offers nothing that arrived after it."""

import pytest

from harness import Tenant, unique
from test_access_review import items
from test_arrival import put_old
from test_encrypt_existing import apply, set_policy
from test_native import set_versioning
from test_open_files import options
from test_undo import hay
from test_versions import share
from test_webhooks import move


@pytest.fixture
def partner(server):
    return Tenant(server)


def imported(partner, made):
    """Imports a directory, and returns the paths in it and the number of files left out."""
    target = unique("import")
    body = {"share_ref": made["share_ref"], "target_path": target}
    left_out = partner.native("POST", "imports", json=body).json()["left_out"]
    listed = items(partner.native, f"list/{target}/", "entries", recursive="true")
    return [entry["path"].removeprefix(f"{target}/") for entry in listed], left_out


def test_later_writes_are_left_out(tenant, s3, bucket, partner):
    for key in ["appended", "edited", "kept", "overwritten", "relabelled", "sub/kept"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    partner.file("PUT", "gift", data=b"new")
    gift = partner.native("POST", "shares", json={"path": "gift", "on_revoke": "keep"}).json()
    made = share(tenant, f"{bucket}/")

    tenant.file("PATCH", f"{bucket}/appended", params={"append": "true"}, data=b"new")
    tenant.file("PUT", f"{bucket}/edited", headers=options("edit"), data=b"new")
    s3.put_object(Bucket=bucket, Key="overwritten", Body=b"new")
    tenant.native("PATCH", f"entries/{bucket}/relabelled", json={"set": {"note": "new"}})
    s3.copy_object(Bucket=bucket, Key="copied", CopySource=f"{bucket}/kept")
    tenant.native("POST", "imports", json={"share_ref": gift["share_ref"], "target_path": f"{bucket}/gift"})
    put_old(tenant, bucket, "sub/backdated")
    put_old(tenant, bucket, "backdated-folder/")
    tenant.file("PUT", f"{bucket}/empty/")
    tenant.file("PUT", f"{bucket}/parent/new", data=b"new")
    # Neither changes what is in the folder.
    s3.put_object(Bucket=bucket, Key="sub/")
    tenant.native("PATCH", f"entries/{bucket}/sub/", json={"set": {"mode": "040700"}})

    assert imported(partner, made) == (["kept", "sub/", "sub/kept"], 8)
    assert imported(partner, share(tenant, f"{bucket}/"))[1] == 0


def test_encrypting_tagging_and_granting_leave_a_file_offered(tenant, s3, bucket, partner):
    s3.put_object(Bucket=bucket, Key="d/f", Body=b"old")
    made = share(tenant, f"{bucket}/")
    set_policy(tenant, f"{bucket}/d/", "tenant")
    assert apply(tenant, f"{bucket}/d").unencrypted == 0
    s3.put_object_tagging(Bucket=bucket, Key="d/f", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    grant = {"path": f"{bucket}/d/f", "to": f"user:{tenant.new_user().user}", "permission": "viewer"}
    tenant.native("POST", "permissions", json=grant)
    assert imported(partner, made) == (["d/", "d/f"], 0)


def test_later_moves_and_restores_are_left_out(tenant, partner):
    hay(tenant, "trash", "period", "1d")
    for path in ["d/deleted", "d/kept", "d/saved-over", "file", "folder/deep/f", "draft"]:
        tenant.file("PUT", path, data=path)
    tenant.file("DELETE", "d/deleted")
    made = share(tenant, "d/")
    move(tenant, "file", "d/file")
    move(tenant, "folder/", "d/folder/")
    body = {"from": "draft", "to": "d/saved-over", "replace": True}
    tenant.native("POST", "rename", json=body, headers=options("edit"))
    hay(tenant, "trash", "restore", "/d/deleted")

    assert imported(partner, made) == (["kept"], 4)
    done = hay(partner, "import", made["share_ref"], "/again", expect=6)
    assert b"skipped 4 files" in done.stderr and b"folder" not in done.stdout + done.stderr
    for path, count in [("d/kept", 1), ("d/file", 0), ("d/folder/deep/f", 0)]:
        readers = items(tenant.native, "permissions/readers", path=path)
        assert [item["reason"] for item in readers].count("share") == count, path


def test_file_that_a_snapshot_puts_back_is_left_out(tenant, partner):
    tenant.file("PUT", "d/kept")
    for path in "d/redacted", "d/sub/removed":
        tenant.file("PUT", path, data=b"secret")
    hay(tenant, "snapshot", "create", "before", "/d")
    tenant.file("PUT", "d/redacted", data=b"redacted")
    tenant.file("DELETE", "d/sub/removed")
    made = share(tenant, "d/")
    for path, existing in ("d/redacted", "replace"), ("d/", "keep"):
        tenant.native("POST", "restore", json={"from": f"tenant:/@before/{path}", "existing": existing})
    assert tenant.file("GET", "d/redacted").content == b"secret"
    assert imported(partner, made) == (["kept", "sub/"], 2)


def test_uploads_that_finish_later_are_left_out(tenant, s3, bucket, partner):
    where = {"Bucket": bucket, "Key": "multipart"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**where, PartNumber=1, Body=b"new")["ETag"]}
    upload = tenant.native("POST", "upload/init", json={"path": f"{bucket}/chunked", "total_size": 3}).json()
    tenant.native("PUT", f"upload/{upload['upload_id']}/chunk/0", data=b"new")
    made = share(tenant, f"{bucket}/")
    s3.complete_multipart_upload(**where, MultipartUpload={"Parts": [part]})
    tenant.native("POST", f"upload/{upload['upload_id']}/complete")
    assert imported(partner, made) == ([], 2)


def test_large_folder_that_moves_in_is_left_out(tenant, partner):
    # With their directories, these are more entries than one command moves or imports.
    for number in range(40):
        tenant.file("PUT", f"large/{number}/{'x/' * 25}f")
    tenant.file("PUT", "d/z")
    made = share(tenant, "d/")
    move(tenant, "large/", "d/large/")
    assert imported(partner, made) == (["z"], 40)


def test_version_that_becomes_current_again_is_left_out(tenant, s3, bucket, partner):
    set_versioning(s3, bucket, "Enabled")
    s3.put_object(Bucket=bucket, Key="f", Body=b"secret")
    redacted = s3.put_object(Bucket=bucket, Key="f", Body=b"redacted")["VersionId"]
    made = share(tenant, f"{bucket}/")
    s3.delete_object(Bucket=bucket, Key="f", VersionId=redacted)
    assert imported(partner, made) == ([], 1)


@pytest.mark.parametrize("renamed", ["top/", "top/d/"])
def test_share_works_again_once_a_rename_is_undone(tenant, partner, renamed):
    tenant.file("PUT", "top/d/f")
    folder, file = share(tenant, "top/d/"), share(tenant, "top/d/f")
    move(tenant, renamed, "away/")
    tenant.file("PUT", "top/d/later".replace(renamed, "away/"))
    move(tenant, "away/", renamed)
    assert imported(partner, folder) == (["f"], 1)
    hay(partner, "import", file["share_ref"], "/file")


def test_shared_file_is_not_offered_once_it_is_overwritten(tenant, partner):
    tenant.file("PUT", "f", data=b"old")
    made = tenant.native("POST", "shares", json={"path": "f", "allowed_tenants": [partner.name]}).json()
    assert len(items(partner.native, "shared-with-me")) == 1
    tenant.file("PUT", "f", data=b"new")
    assert b"new reference" in hay(partner, "import", made["share_ref"], "/f", expect=3).stderr
    assert items(partner.native, "shared-with-me") == []


def test_shared_snapshot_outlasts_changes(tenant, partner):
    tenant.file("PUT", "d/sub/f", data=b"old")
    hay(tenant, "snapshot", "create", "sent", "/d")
    made = share(tenant, "tenant:/@sent/d/")
    tenant.file("PUT", "d/sub/f", data=b"new")
    assert imported(partner, made) == (["sub/", "sub/f"], 0)
