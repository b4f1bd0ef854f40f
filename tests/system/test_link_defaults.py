"""Who may publish without a link policy, links to shared namespaces, and what an upload link's path names."""

from datetime import UTC, datetime, timedelta

import pytest
import requests

from harness import Tenant, unique
from test_access import link as symlink
from test_access_review import items
from test_link_terms import may_create, presign, set_policy
from test_public_links import DAY, FILE, create, grant, listed, revoke, seconds_left, use
from test_undo import hay
from test_upload_links import files, send

LEVELS = ["viewer", "editor", "owner"]


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    tenant.file("PUT", FILE, data=b"plan")
    return tenant


@pytest.fixture
def partner(server):
    return Tenant(server)


def admit(tenant, partner, name, permission):
    hay(tenant, "namespace", "add-member", name, partner.name, "--permission", permission)
    partner.native("POST", f"namespaces/{name}/join")


@pytest.fixture
def namespace(tenant):
    name = unique("lab")
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}"})
    tenant.file("PUT", f"shared/{name}/f", data=b"joint")
    return name


@pytest.mark.parametrize("permission", LEVELS)
def test_own_tenant_needs_editor_and_keeps_its_presigned_lifetimes(server, tenant, permission):
    user = tenant.new_user()
    grant(tenant, f"user:{user.user}", permission)
    for key, is_allowed in (user, permission != "viewer"), (tenant.new_key(access="read"), False):
        assert may_create(key, FILE) == is_allowed
        create(key, expect=201 if is_allowed else 403)
        url = presign(key, FILE)
        assert seconds_left(url) > 6 * DAY and use(server, url).ok


@pytest.mark.parametrize("permission", LEVELS)
def test_link_to_a_snapshot_needs_editor(server, tenant, permission):
    user = tenant.new_user()
    grant(tenant, f"user:{user.user}", permission)
    tenant.native("POST", "snapshots", json={"name": "v1", "path": "docs/"})
    link = create(user, f"tenant:/@v1/{FILE}", 403 if permission == "viewer" else 201)
    assert permission == "viewer" or use(server, link).content == b"plan"


@pytest.mark.parametrize("permission", LEVELS)
def test_another_tenant_needs_owner_for_links_and_long_urls(server, tenant, partner, namespace, permission):
    alias = symlink(tenant, "/docs/", partner, permission)
    admit(tenant, partner, namespace, permission)
    is_owner = permission == "owner"
    for path in f"tenant:{tenant.name}/docs", alias, f"shared/{namespace}":
        for method in "download", "upload":
            create(partner, path, 201 if is_owner else 403, method=method)
        url = presign(partner, path)
        assert use(server, url).ok and (seconds_left(url) > 900) == is_owner


def test_only_a_choice_of_creators_replaces_the_default(server, tenant, partner):
    path = symlink(tenant, "/docs/", partner)
    assert set_policy(tenant, max_lifetime="30d")["creators"] == "default"
    assert "owners from other tenants" in create(partner, path, 403)["error"]["message"]
    set_policy(tenant, creators="viewers")
    link = create(partner, path)
    assert set_policy(tenant, max_lifetime="60d")["creators"] == "viewers" and use(server, link).ok
    assert b"creators: default" in hay(tenant, "public-link", "policy", "--creators", "default").stdout
    assert (use(server, link).status_code, listed(tenant, "state")) == (401, ["no_access"])


@pytest.mark.parametrize("signature", ["s3", "s3v4"])
def test_another_tenants_s3_url_lasts_15_minutes(server, tenant, partner, monkeypatch, signature):
    def get(key, bucket, age_s, lifetime_s):
        signed_at = (datetime.now(UTC) - timedelta(seconds=age_s)).replace(tzinfo=None)
        with monkeypatch.context() as patch:
            patch.setattr("botocore.auth.get_current_datetime", lambda: signed_at)
            place = {"Bucket": bucket, "Key": "plan.txt"}
            url = key.client(signature_version=signature).generate_presigned_url(
                "get_object", place, lifetime_s
            )
        return requests.get(url, verify=server.verify, timeout=60)

    alias = symlink(tenant, "/docs/", partner)
    assert get(partner, alias, 0, 600).ok
    refused = get(partner, alias, 3600, DAY)
    assert refused.status_code == 403 and "15 minutes" in refused.text
    assert get(tenant.new_key(access="read"), "docs", 3600, DAY).ok
    set_policy(tenant, creators="viewers")
    assert get(partner, alias, 3600, DAY).ok
    set_policy(tenant, creators="default")
    grant(tenant, f"tenant:{partner.name}", "owner")
    assert get(partner, alias, 3600, DAY).ok


def test_editor_of_a_namespaces_owner_publishes(server, tenant, namespace):
    user, path = tenant.new_user(), f"/shared/{namespace}"
    for permission, status in ("viewer", 403), ("editor", 201):
        hay(tenant, "permission", "grant", path, "--to", f"user:{user.user}", "--permission", permission)
        create(user, path, status)


def test_owner_lists_and_revokes_a_partners_link_without_its_path(server, tenant, partner, namespace):
    root, other = f"shared/{namespace}/", Tenant(server)
    for member in partner, other:
        admit(tenant, member, namespace, "editor")
    set_policy(tenant, root, creators="editors")
    link, own = create(partner, root), create(tenant, root)
    for params in {}, {"path": "/"}, {"path": root}:
        assert sorted(listed(tenant, **params)) == sorted([link["id"], own["id"]])
    assert listed(tenant, "path") == [root, root] and listed(tenant, path="docs") == []
    assert partner.name.encode() in hay(tenant, "public-link", "list").stdout
    for outsider in other, tenant.new_user():
        assert listed(outsider) == []
        revoke(outsider, link, 404)
    revoke(tenant.new_key(access="read"), link, 403)
    hay(tenant, "public-link", "revoke", link["id"])
    assert (use(server, link).status_code, listed(tenant), listed(partner)) == (401, [own["id"]], [])


@pytest.mark.parametrize("departure", ["removal", "leave"])
def test_partners_link_ends_with_its_membership(server, tenant, partner, namespace, departure):
    root = f"shared/{namespace}/"
    admit(tenant, partner, namespace, "owner")
    link, own = create(partner, root), create(tenant, root)
    for permission in "viewer", "owner":
        hay(tenant, "namespace", "add-member", namespace, partner.name, "--permission", permission)
        assert use(server, link).ok == (permission == "owner")
    if departure == "removal":
        hay(tenant, "namespace", "remove-member", namespace, partner.name)
    else:
        hay(partner, "namespace", "leave", namespace)
    admit(tenant, partner, namespace, "owner")
    assert use(server, link).status_code == 401 and listed(tenant) == listed(partner) == [own["id"]]
    assert use(server, own).ok and use(server, create(partner, root)).ok


@pytest.mark.parametrize("name", ["docs", "inbox", "v1.0", "new/inbox"])
def test_folders_name_needs_no_slash(server, tenant, name):
    tenant.file("PUT", "v1.0/old", data=b"old")
    link = create(tenant, name, method="upload")
    assert link["path"] == f"{name}/"
    for data in b"first", b"second":
        assert send(server, link, "a", data).status_code == 204
    assert {"a": b"first", "a (2)": b"second"}.items() <= files(tenant, f"{name}/").items()


def test_folders_name_needs_no_slash_in_another_tree(server, tenant, partner, namespace):
    tenant.file("PUT", "v1.0/old", data=b"old")
    tenant.file("PUT", f"shared/{namespace}/v1.0/old", data=b"old")
    alias, shared = symlink(tenant, "/v1.0/", partner, "owner"), f"shared/{namespace}"
    admit(tenant, partner, namespace, "owner")
    for path, folder in (
        (alias, "v1.0/"),
        (f"{alias}/inbox", "v1.0/inbox/"),
        (f"tenant:{tenant.name}/v1.0", "v1.0/"),
        (shared, f"{shared}/"),
        (f"{shared}/v1.0", f"{shared}/v1.0/"),
    ):
        name = unique("scan")
        assert send(server, create(partner, path, method="upload"), name, b"sent").status_code == 204
        assert tenant.file("GET", folder + name).content == b"sent"


def test_command_warns_that_a_files_link_replaces(tenant):
    for path, is_file in ("/inbox", False), ("/inbox.2026", True), ("/", False):
        result = hay(tenant, "public-link", "create", path, "--upload")
        assert (b"Each upload replaces" in result.stderr) == is_file


@pytest.mark.parametrize("name", ["README", "new.pdf"])
def test_files_name_stays_a_file(server, tenant, name):
    tenant.file("PUT", "README", data=b"old")
    assert use(server, create(tenant, name, method="upload"), "PUT", data=b"new").status_code == 204
    assert tenant.file("GET", name).content == b"new"


def test_review_lists_upload_links(tenant):
    def links(path):
        found = items(tenant.native, "permissions/readers", path=path)
        return sorted((item["via"], item["permission"]) for item in found if item["reason"] == "link")

    tenant.file("PUT", "docs/sub/f", data=b"x")
    folder, file = (f"public link {create(tenant, path, method='upload')['id']}" for path in ("docs", FILE))
    assert links("docs") == [(folder, "upload")]
    assert links(FILE) == sorted([(folder, "upload"), (file, "upload")])
    assert links("docs/sub/f") == []
    assert folder.encode() in hay(tenant, "permission", "who", "/docs").stdout


def test_review_warns_that_members_admit_their_users(tenant, partner, namespace):
    admit(tenant, partner, namespace, "viewer")
    for path, is_shared in (f"/shared/{namespace}/f", True), (FILE, False):
        assert (b"can admit its own users" in hay(tenant, "permission", "who", path).stdout) == is_shared
