"""What a public link to a file, or a folder's presigned URL, serves after the tree has changed."""

import io
import json
import time
import zipfile

import pytest

from harness import Tenant
from test_access import link as link_into
from test_open_files import options
from test_public_links import FILE, create, listed, revoke, use
from test_undo import hay
from test_webhooks import move, put

GRACE_S = 5


def served(server, link):
    response = use(server, link)
    return response.content if response.ok else response.status_code


def versioned_bucket(tenant):
    bucket = tenant.new_bucket()
    tenant.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return bucket


def replace(tenant, source, to, **request):
    tenant.native("POST", "rename", json={"from": source, "to": to, "replace": True}, **request)


def test_link_ends_with_its_file(server, tenant, s3, bucket):
    """One test has all cases, so that they share the wait."""
    hay(tenant, "trash", "period", "1h")
    versioned = versioned_bucket(tenant)
    names = ["deleted", "moved", "returned", "restored", "parent/sub", bucket, versioned]
    links = {}
    for name in names:
        put(tenant, f"{name}/scan.pdf", f"{name}/scan.pdf.bak")
        links[name] = create(tenant, f"{name}/scan.pdf")
    for name in "emptied", "swapped", "covered":
        put(tenant, f"{name}/scan.pdf", f"{name}/kept")
        links[name] = create(tenant, f"{name}/scan.pdf")
    kept = create(tenant, "emptied/kept")
    neighbour = create(tenant, "deleted/scan.pdf.bak")
    upload = create(tenant, "deleted/scan.pdf", method="upload")
    by_name = tenant.native("POST", "public-links?follow_name=true", json={"path": "deleted/scan.pdf"}).json()

    tenant.file("DELETE", "restored/scan.pdf")
    tenant.file("DELETE", "deleted/scan.pdf")
    move(tenant, "moved/scan.pdf", "moved/alice.pdf")
    move(tenant, "returned/scan.pdf", "returned/alice.pdf")
    move(tenant, "parent/", "away/")
    s3.delete_object(Bucket=bucket, Key="scan.pdf")
    s3.delete_object(Bucket=versioned, Key="scan.pdf")
    # This folder returns in time, but without the file.
    move(tenant, "emptied/", "elsewhere/")
    tenant.file("DELETE", "elsewhere/scan.pdf")
    move(tenant, "elsewhere/", "emptied/")
    # This name returns in time, but in another folder.
    move(tenant, "swapped/", "original/")
    put(tenant, "swapped/scan.pdf")
    # This name stays in use, but not by a file.
    partner = Tenant(server)
    put(partner, "file")
    replace(tenant, link_into(partner, "/file", tenant), "covered/scan.pdf")
    time.sleep(GRACE_S + 0.5)
    move(tenant, "swapped/", "substitute/")
    move(tenant, "original/", "swapped/")
    tenant.file("DELETE", "covered/scan.pdf")
    hay(tenant, "trash", "restore", "/restored/scan.pdf")
    move(tenant, "returned/alice.pdf", "returned/scan.pdf")
    move(tenant, "away/", "parent/")
    for name in "deleted", "moved", "parent/sub", "emptied", "covered", bucket, versioned:
        tenant.file("PUT", f"{name}/scan.pdf", data=b"bob")

    assert {name: served(server, link) for name, link in links.items()} == dict.fromkeys(links, 404)
    assert listed(tenant, "state").count("missing") == len(links)
    assert [served(server, link) for link in (kept, neighbour, by_name)] == [b"data", b"data", b"bob"]
    assert served(server, create(tenant, "deleted/scan.pdf")) == b"bob"
    assert use(server, upload, "PUT", data=b"upload").ok

    # Neither a quick save of the next file nor a resumption revives the link.
    tenant.file("DELETE", "deleted/scan.pdf")
    put(tenant, "deleted/scan.pdf")
    tenant.native("POST", f"public-links/{links['deleted']['id']}/resume", expect=412)
    assert served(server, links["deleted"]) == 404
    revoke(tenant, links["deleted"])


@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("save", ["overwrite", "rename over", "edit", "rename away", "delete", "S3"])
def test_link_survives_saving(server, tenant, save, is_versioned):
    bucket = versioned_bucket(tenant) if is_versioned else tenant.new_bucket()
    path = f"{bucket}/d/plan.txt"
    tenant.s3.put_object(Bucket=bucket, Key="d/plan.txt")
    link = create(tenant, path)
    for text in b"second", b"third":
        if save in ("rename over", "edit"):
            tenant.file("PUT", f"{path}.tmp", data=text)
            replace(tenant, f"{path}.tmp", path, headers=options("edit") if save == "edit" else None)
        elif save == "S3":
            tenant.s3.delete_object(Bucket=bucket, Key="d/plan.txt")
            tenant.s3.put_object(Bucket=bucket, Key="d/plan.txt", Body=text)
        else:
            if save == "rename away":
                replace(tenant, path, f"{path}~")
            elif save == "delete":
                tenant.file("DELETE", path)
            tenant.file("PUT", path, data=text)
        assert served(server, link) == text


def test_link_survives_saving_in_a_mount(server, tenant, mount):
    (mount / "plan.txt").write_text("first")
    mount.shell("sync plan.txt")
    link = create(tenant, "plan.txt")
    saves = {
        "second": "sed -i s/first/second/ plan.txt",
        "third": "mv plan.txt plan.txt~; printf third >plan.txt; rm plan.txt~",
        "fourth": "rm plan.txt; printf fourth >plan.txt",
    }
    for text, script in saves.items():
        mount.shell(f"{script}; sync plan.txt")
        assert served(server, link) == text.encode()


@pytest.mark.parametrize("versioning", ["Enabled", "Suspended"])
def test_link_does_not_serve_a_version_from_before_its_file(server, tenant, s3, versioning):
    bucket = versioned_bucket(tenant)

    def write(body, status="Enabled"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
        return s3.put_object(Bucket=bucket, Key="scan.pdf", Body=body).get("VersionId", "null")

    write(b"bob")
    linked = write(b"alice", versioning)
    link = create(tenant, f"{bucket}/scan.pdf")
    for version, expected in (write(b"mistake"), b"alice"), (linked, 404):
        s3.delete_object(Bucket=bucket, Key="scan.pdf", VersionId=version)
        assert served(server, link) == expected


def test_resuming_needs_the_right_to_revoke_and_changes_no_working_link(server, tenant):
    put(tenant, FILE)
    link = create(tenant)
    hay(tenant, "public-link", "create", "/docs", "--follow-name")
    for key in Tenant(server), tenant.new_user():
        key.native("POST", f"public-links/{link['id']}/resume", expect=404)
    for link_id in listed(tenant):
        resumed = json.loads(hay(tenant, "--json", "public-link", "resume", link_id).stdout)
        assert resumed["link"]["state"] == "active"
    assert sorted(listed(tenant, "binding")) == ["file", "name"]


def test_links_work_at_the_top_of_a_tree_and_in_other_trees(server, tenant):
    partner = Tenant(server)
    tenant.native("POST", "namespaces", json={"path": "/shared/lab", "members": []})
    put(tenant, "top", "docs/plan", "shared/lab/top")
    tenant.native("POST", "snapshots", json={"name": "before", "path": "/"})
    linked = link_into(tenant, "/docs/", partner, "owner")
    for key, folder, name in (
        (tenant, "", "top"),
        (tenant, "shared/lab/", "top"),
        (tenant, "tenant:/@before/", "top"),
        (tenant, "tenant:/@before/docs/", "plan"),
        (partner, f"{linked}/", "plan"),
    ):
        url = key.native("POST", "presign", json={"path": f"/{folder}"}).json()
        assert name in zipfile.ZipFile(io.BytesIO(served(server, url))).namelist(), folder
        link = create(key, f"/{folder}{name}")
        assert served(server, link) == b"data", folder
        if key is tenant and "@" not in folder:
            key.file("DELETE", folder + name)
            key.file("PUT", folder + name, data=b"saved")
            assert served(server, link) == b"saved", folder


@pytest.mark.parametrize("change", ["move", "move parent", "delete"])
def test_presigned_url_does_not_serve_a_later_folder(server, tenant, change):
    put(tenant, "jobs/out/alice")
    url, root = (tenant.native("POST", "presign", json={"path": path}).json() for path in ("jobs/out", "/"))
    put(tenant, "jobs/out/more")
    assert zipfile.ZipFile(io.BytesIO(served(server, url))).namelist() == ["alice", "more"]
    if change == "delete":
        hay(tenant, "rm", "-r", "--yes", "/jobs/out")
    else:
        move(tenant, "jobs/out/" if change == "move" else "jobs/", "done/")
    put(tenant, "jobs/out/bob")
    assert served(server, url) == 404
    assert use(server, root).ok
