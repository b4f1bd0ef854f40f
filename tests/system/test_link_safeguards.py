"""Public links that are bound to a folder, links that need acceptance, and deletes through links."""

import os

import pytest

from harness import Tenant
from mounts import gives
from test_access import link
from test_distinct_quota import set_quota
from test_entries import grant
from test_open_files import options, read, trash
from test_public_links import FILE, create, use
from test_undo import hay
from test_webhooks import move, put


@pytest.fixture
def partner(server):
    return Tenant(server)


@pytest.mark.parametrize(("path", "method"), [("docs", "GET"), (FILE, "GET"), (FILE, "PUT")])
def test_public_link_works_only_with_its_folder(server, tenant, path, method):
    put(tenant, FILE)
    public = create(tenant, path, method="upload" if method == "PUT" else "download")
    put(tenant, FILE)
    assert use(server, public, method).ok
    move(tenant, "docs/", "old/")
    put(tenant, FILE)
    assert use(server, public, method).status_code == (403 if method == "PUT" else 404)
    assert read(tenant, FILE) == b"data"


@pytest.mark.parametrize("keys", [["d/f"], ["d/", "d/f"]])
def test_public_link_survives_s3_emptying_its_folder(server, tenant, s3, bucket, keys):
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key)
    public = create(tenant, f"{bucket}/d")
    for key in reversed(keys):
        s3.delete_object(Bucket=bucket, Key=key)
    assert tenant.keys(bucket) == []
    s3.put_object(Bucket=bucket, Key="d/g", Body=b"new")
    assert use(server, public, params={"entry": "g"}).content == b"new"


def test_public_link_does_not_pass_to_a_snapshot_of_another_folder(server, tenant):
    put(tenant, FILE)
    hay(tenant, "snapshot", "create", "v1", "/docs")
    public = create(tenant, "tenant:/@v1/docs/")
    move(tenant, "docs/", "old/")
    assert use(server, public).ok
    tenant.native("DELETE", "snapshots/v1")
    put(tenant, FILE)
    hay(tenant, "snapshot", "create", "v1", "/docs")
    assert use(server, public).status_code == 404


@pytest.mark.parametrize("change", ["rename", "replace"])
def test_another_tenants_link_is_writable_only_as_accepted(tenant, partner, change):
    put(tenant, "inbox/")
    put(partner, FILE)
    grant(tenant, "inbox/", "editor", f"tenant:{partner.name}")
    inbox = f"tenant:{tenant.name}/inbox"
    hay(partner, "link", "/docs", f"/{inbox}/a", "--permission", "editor")
    assert "hay link --accept" in tenant.file("PUT", "inbox/a/f", expect=409).text
    assert tenant.request("PUT", "/inbox/a/f").status_code == 400
    read(partner, "docs/f", 404)
    hay(tenant, "link", "--accept", f"/tenant:{partner.name}/docs", "/inbox/a")
    put(tenant, "inbox/a/f")
    assert read(partner, "docs/f") == b"data"
    move(partner, f"{inbox}/a", f"{inbox}/b")
    if change == "replace":
        hay(partner, "link", "/docs", f"/{inbox}/a", "--permission", "editor")
    tenant.file("PUT", "inbox/a/f" if change == "replace" else "inbox/b/f", expect=409)


def test_s3_writes_through_another_tenants_link_need_acceptance(tenant, partner):
    put(partner, FILE)
    grant(tenant, "/", "editor", f"tenant:{partner.name}")
    hay(partner, "link", "/docs", f"/tenant:{tenant.name}/planted", "--permission", "editor")
    assert tenant.get("planted", "plan.txt") == b"data"
    refusal = tenant.request("PUT", "/planted/f")
    read(partner, "docs/f", 404)
    hay(tenant, "link", "--accept", f"/tenant:{partner.name}/docs", "/planted")
    tenant.s3.put_object(Bucket="planted", Key="f", Body=b"new")
    assert read(partner, "docs/f") == b"new"
    assert "hay link --accept" in refusal.text


@pytest.mark.parametrize("count", ["logical", "distinct"])
def test_deletes_through_a_link_do_not_fill_the_quota(tenant, partner, count):
    put(tenant, "docs/")
    name = link(tenant, "/docs/", partner, "editor")
    set_quota(tenant, f"--bytes 1000 --count {count}")
    for _ in range(4):
        data = os.urandom(1000)
        tenant.file("PUT", "docs/f", data=data)
        tenant.file("PUT", "docs/g", data=b"x", expect=413)
        partner.file("DELETE", f"{name}/f", headers=options("edit"))
        assert read(tenant, trash(tenant)[0]["address"]) == data


@pytest.mark.parametrize("period", [None, "1h"])
def test_owner_restores_what_a_mount_deleted_through_a_link(tenant, partner, new_mount, period):
    if period:
        hay(tenant, "trash", "period", period)
    put(tenant, "docs/d/f")
    name = link(tenant, "/docs/", partner, "editor")
    mount = new_mount(partner)
    with gives("ENOTEMPTY"):
        (mount / name).rmdir()
    assert mount.shell(f"rm -r {name}; ls") == ""
    assert tenant.native("GET", "usage").json()["logical_bytes"] == 0
    hay(tenant, "trash", "restore", "/docs", "--since", "1h")
    assert read(tenant, "docs/d/f") == b"data"


def test_mount_can_refuse_deletes_through_links(tenant, partner, new_mount):
    put(tenant, FILE)
    name = link(tenant, "/docs/", partner, "editor")
    mount = new_mount(partner, "/", "--no-delete-through-links")
    with gives("EPERM"):
        (mount / name / "plan.txt").unlink()
    (mount / name).rmdir()
    read(partner, name, 404)
    assert read(tenant, FILE) == b"data"


def test_viewer_removes_its_link_in_a_mount(tenant, partner, new_mount):
    put(tenant, FILE)
    name = link(tenant, "/docs/", partner, "viewer")
    (new_mount(partner) / name).rmdir()
    read(partner, name, 404)
    assert read(tenant, FILE) == b"data"


def test_deletes_through_a_link_keep_a_bounded_amount(tenant, partner):
    put(tenant, "docs/")
    name = link(tenant, "/docs/", partner, "editor")
    set_quota(tenant, "--bytes 1000")
    for number in range(8):
        partner.file("PUT", f"{name}/{number}", data=os.urandom(1000))
        partner.file("DELETE", f"{name}/{number}", headers=options("edit"))
    assert [item["path"][-1] for item in trash(tenant)] == list("76543")


@pytest.mark.parametrize("moved", ["link", "parent"])
def test_editor_cannot_move_the_owners_link_to_where_it_writes(tenant, partner, moved):
    put(tenant, "inbox/a/")
    put(partner, FILE)
    grant(partner, "docs/", "editor", f"tenant:{tenant.name}")
    if moved == "parent":
        grant(tenant, "inbox/", "editor", f"tenant:{partner.name}")
    hay(tenant, "link", f"/tenant:{partner.name}/docs", "/inbox/a/out")
    grant(tenant, "inbox/", "editor", f"tenant:{partner.name}")
    put(tenant, "inbox/a/out/f")
    suffix = "out" if moved == "link" else ""
    move(partner, *(f"tenant:{tenant.name}/inbox/{name}/{suffix}" for name in "ab"))
    tenant.file("PUT", "inbox/b/out/secret", expect=409)


def test_s3_does_not_see_folders_that_stay_for_a_public_link(tenant, s3, bucket):
    def prefixes():
        return s3.list_objects_v2(Bucket=bucket, Delimiter="/").get("CommonPrefixes")

    s3.put_object(Bucket=bucket, Key="a/b/f")
    create(tenant, f"{bucket}/a/b/f")
    assert prefixes() == [{"Prefix": "a/"}]
    s3.delete_object(Bucket=bucket, Key="a/b/f")
    assert prefixes() is None
    assert tenant.request("HEAD", f"/{bucket}/a/b/").status_code == 404
    s3.delete_bucket(Bucket=bucket)


def test_upload_link_is_bound_to_the_folder_that_it_creates(server, tenant):
    public = create(tenant, "new/deep/f.txt", method="upload")
    assert use(server, public, "PUT").ok
    move(tenant, "new/", "old/")
    assert use(server, public, "PUT").status_code == 403
