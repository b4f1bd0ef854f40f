"""A folder's upload link, which takes many files and replaces none."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import MIB, Tenant, unique
from test_access import link as symlink
from test_public_links import create, grant, listed, revoke, use
from test_public_pages import visit
from test_webhooks import put


@pytest.fixture
def tenant(server):
    return Tenant(server)


def inbox(key, path="docs/", **fields):
    return create(key, path, method="upload", **fields)


def send(server, link, name, data=b"new", **options):
    return use(server, link, "PUT", params={"entry": name}, data=data, **options)


def files(tenant, folder="docs/"):
    entries = tenant.native("GET", f"list/{folder}").json()["entries"]
    names = [entry["name"] for entry in entries if entry["type"] == "file"]
    return {name: tenant.file("GET", folder + name).content for name in names}


def test_taken_name_gets_a_number_and_the_same_response(server, tenant):
    other = Tenant(server)
    put(other, "theirs/a")
    linked = symlink(other, "/theirs", tenant, "editor")
    put(tenant, "scan.pdf", "folder/")
    link = inbox(tenant, "/")
    replies = [send(server, link, name) for name in ("free", "scan.pdf", "folder", linked)]
    assert len({(reply.status_code, reply.content, *reply.headers) for reply in replies}) == 1
    added = dict.fromkeys(["free", "scan (2).pdf", "folder (2)", f"{linked} (2)"], b"new")
    assert files(tenant, "") == {"scan.pdf": b"data", **added}
    assert files(other, "theirs/") == {"a": b"data"}
    records = tenant.native("GET", "audit").json()["records"]
    written = [one["object"] for one in records if one["action"] == "write" and link["id"] in one["detail"]]
    assert sorted(written) == sorted(added)


@pytest.mark.parametrize(
    ("size", "count"), [(0, 4), (100, 20), (300_000, 4), (2 * MIB, 4), (9 * MIB, 3)], ids=str
)
def test_concurrent_uploads_of_one_name_are_all_kept(server, tenant, size, count):
    link, contents = inbox(tenant), [os.urandom(size) for _ in range(count)]
    with ThreadPoolExecutor(count) as pool:
        replies = list(pool.map(lambda data: send(server, link, "a.bin", data), contents))
    assert [reply.status_code for reply in replies] == [204] * count
    assert sorted(files(tenant).values()) == sorted(contents)


def test_name_is_one_segment_and_a_number_always_fits(server, tenant):
    link, longest = inbox(tenant), "ä" * 125 + "a.pdf"
    for name in None, "", ".", "..", "../a", "a/b", "a/", "tenant:a", "a\0", "a\n", longest + "x":
        assert send(server, link, name).json()["error"]["code"] == "invalid_argument", name
    for _ in range(17):
        assert send(server, link, longest).status_code == 204
    assert [name[-4:] for name in files(tenant)] == [".pdf"] * 17


def test_link_grants_no_read(server, tenant):
    put(tenant, "docs/secret-name")
    link = inbox(tenant)
    page = visit(server, link).text
    assert "Drop files here" in page and "secret-name" not in page
    assert use(server, link, params="entry=secret-name&download").text == page
    assert send(server, link, "secret-name", headers={"If-Match": "*"}).status_code == 403
    tenant.native("POST", "presign", json={"path": "docs/", "method": "upload"}, expect=409)


def test_password_binding_policy_and_revocation_apply(server, tenant):
    link, auth = inbox(tenant, password="sesame"), ("", "sesame")
    assert [send(server, link, "a", auth=given).status_code for given in (None, auth)] == [401, 204]
    tenant.native("POST", "rename", json={"from": "docs/", "to": "moved/"})
    put(tenant, "docs/")
    assert (send(server, link, "b", auth=auth).status_code, listed(tenant, "state")) == (403, ["missing"])
    revoke(tenant, link)
    link = inbox(tenant)
    tenant.native("PUT", "public-link-policy", json={"creators": "nobody"})
    assert send(server, link, "c").status_code == 401
    inbox(tenant, expect=403)
    tenant.native("PUT", "public-link-policy", json={"creators": "editors"})
    revoke(tenant, link)
    assert send(server, link, "d").status_code == 401
    assert (files(tenant), files(tenant, "moved/")) == ({}, {"a": b"new"})


def test_creator_needs_write_access_and_a_folder(server, tenant):
    put(tenant, "docs/a")
    user = tenant.new_user()
    grant(tenant, f"user:{user.user}")
    inbox(user, expect=403)
    grant(tenant, f"user:{user.user}", "editor")
    assert send(server, inbox(user), "a").status_code == 204
    inbox(tenant, "docs/a/", expect=409)


def test_folder_can_be_in_another_tree(server, tenant):
    other, mount = Tenant(server), f"shared/{unique('team')}/"
    put(other, "theirs/a")
    linked = symlink(other, "/theirs", tenant, "owner")
    tenant.native("POST", "namespaces", json={"path": mount.rstrip("/")})
    put(tenant, f"{mount}a")
    for path, owner, folder in (f"{linked}/", other, "theirs/"), (mount, tenant, mount):
        assert send(server, inbox(tenant, path), "a").status_code == 204
        assert files(owner, folder) == {"a": b"data", "a (2)": b"new"}


def test_encryption_versioning_and_quota_apply(server, tenant):
    bucket = tenant.new_bucket()
    tenant.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
    tenant.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": rules})
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 6})
    link = inbox(tenant, f"{bucket}/")
    assert [send(server, link, "a").status_code for _ in range(3)] == [204, 204, 413]
    versions = tenant.s3.list_object_versions(Bucket=bucket)["Versions"]
    assert [version["Key"] for version in versions] == ["a", "a (2)"]
    assert tenant.s3.head_object(Bucket=bucket, Key="a (2)")["ServerSideEncryption"] == "AES256"
