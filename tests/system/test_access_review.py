"""What an owner can see and end of other principals' access."""

import pytest

from harness import Tenant
from test_access import link
from test_entries import grant
from test_open_files import hold, lock, read, set_quota, span, user_with
from test_sts import manage
from test_undo import hay
from test_webhooks import move, put


def items(call, route, field="items", **params):
    page = call("GET", route, params=params).json()
    rest = items(call, route, field, **params | {"after": page["next"]}) if page["next"] else []
    return page[field] + rest


@pytest.fixture(autouse=True)
def file(tenant):
    return {"path": "/d/f", "id": tenant.file("PUT", "d/f", data=bytes(1000)).json()["id"]}


def test_cli_names_the_access_that_remains(tenant):
    user = f"user:{user_with(tenant, 'editor').user}"
    assert b"editor remains" in hay(tenant, "permission", "grant", "/d/f", "--to", user).stderr
    assert b"a grant remains" in hay(tenant, "permission", "revoke", "/d/f", "--to", user).stderr
    assert user.encode() in hay(tenant, "permission", "who", "/d/f").stdout
    assert b"/d/" in hay(tenant, "permission", "what", user).stdout


def test_list_has_present_paths_and_no_ended_grants(tenant):
    put(tenant, "gone")
    for path in "d/", "d/f", "gone":
        grant(tenant, path, "viewer", "everybody")
    move(tenant, "d/f", "d/g")
    move(tenant, "d/", "e/")
    tenant.file("DELETE", "gone")
    put(tenant, "d/f", "gone")
    assert sorted(row["path"] for row in items(tenant.native, "permissions", "permissions")) == ["e/", "e/g"]


@pytest.mark.parametrize("cause", ["revocation", "group", "owner"])
def test_a_viewers_leases_end(tenant, file, cause):
    user = tenant.new_user()
    member = {"member": f"user:{user.user}"}
    tenant.admin("POST", "groups", json={"tenant": tenant.name, "name": "staff"})
    manage(tenant, "POST", "groups/staff/members", json=member)
    grant(tenant, "d/", "viewer", "group:staff")
    address = hold(user, "/d/f")
    lock(user, file, 1, span(exclusive=False))
    assert lock(tenant, file, 2, span())
    assert {row["kind"] for row in items(tenant.native, "open-files", path="/")} == {"handle", "shared_lock"}
    if cause == "revocation":
        hay(tenant, "permission", "revoke", "/d", "--to", "group:staff")
    elif cause == "group":
        tenant.admin("DELETE", "groups/staff/members", params=member | {"tenant": tenant.name})
    else:
        hay(tenant, "permission", "open-files", "--holder", member["member"], "--end")
    assert lock(tenant, file, 3, span()) is None
    read(tenant, address, 404)


@pytest.mark.parametrize(("quota_bytes", "status"), [(4000, 200), (3999, 413)])
def test_a_viewer_holds_at_most_a_quarter_of_the_quota(tenant, quota_bytes, status):
    set_quota(tenant, quota_bytes)
    user = user_with(tenant, "viewer")
    address = hold(user, "/d/f")
    tenant.file("DELETE", "d/f")
    hold(user, address, expect=status)


def test_editors_cannot_review_or_end_access(server, tenant):
    partner, user = Tenant(server), user_with(tenant, "editor")
    link(tenant, "/d/", partner, "editor")
    path = f"/tenant:{tenant.name}/d"
    for key, status in (user, 403), (partner, 404):
        for route in "permissions/readers", "open-files":
            key.native("GET", route, params={"path": path}, expect=status)
        key.native("GET", f"permissions/reachable?principal=key:main&tenant={tenant.name}", expect=403)
    for key, status in (user, 403), (partner, 404), (tenant.new_key(access="read"), 403):
        key.native("POST", "open-files/end", json={"path": path, "ids": []}, expect=status)
        key.native("POST", "symlinks/accept", json={"source": "/x", "target": path}, expect=status)


def test_audited_directories_have_chains_of_their_own(server, tenant):
    partner = Tenant(server)
    hay(tenant, "audit", "enable", "/d")
    read(partner, f"{link(tenant, '/d/', partner)}/f")
    read(tenant, "d/f")
    records = items(tenant.native, "audit", "records")
    assert items(tenant.native, "audit", "records", limit=1) == records
    assert [row["number"] for row in records if row["action"] == "read"] == [1, 10**12 + 1]
    hay(tenant, "audit", "verify")


def test_viewers_of_another_tenant_share_one_allowance(server, tenant):
    partner = Tenant(server)
    link(tenant, "/d/", partner, "viewer")
    set_quota(tenant, 4000)
    for key, status in (partner, 200), (partner.new_key(), 413):
        tenant.file("PUT", "d/g", data=b"x" * 600)
        address = hold(key, f"/tenant:{tenant.name}/d/g")
        tenant.file("DELETE", "d/g")
        hold(key, address, expect=status)


def test_revoking_a_tenant_names_the_grants_of_its_users(server, tenant):
    partner = Tenant(server)
    principal = partner.new_user().native("GET", "whoami").json()["principal"]
    to = ["/d", "--to", f"tenant:{partner.name}"]
    hay(tenant, "permission", "grant", *to)
    hay(tenant, "permission", "grant", *to, "--key", principal)
    assert principal.encode() in hay(tenant, "permission", "revoke", *to).stderr
