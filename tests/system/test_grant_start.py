"""A grant or membership opens only the snapshots and trash items that are saved from then on."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest
import requests

from harness import Tenant, unique
from test_access import arn, denied, grant, put_policy, statement
from test_undo import hay
from test_webhooks import move, put


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    put(tenant, "project/plan", "open/readme")
    return tenant


def save(tenant, name, root="project/"):
    """Puts a new file in the snapshot `name` and in the trash, and returns both addresses."""
    path = f"{root}{name}"
    put(tenant, path)
    tenant.native("POST", "snapshots", json={"name": name, "path": root})
    tenant.file("DELETE", path)
    [item] = tenant.native("GET", "trash", params={"path": path}).json()["items"]
    return [f"tenant:/@{name}/{path}", item["address"]]


def fetch(key, route, **headers):
    server = key.server
    return requests.get(
        server.native_url + route, headers=headers, verify=server.verify, timeout=60
    ).status_code


def reads(key, addresses):
    [status] = {
        fetch(key, f"/api/nfs/files/{address}", Authorization=f"Bearer {key.token}") for address in addresses
    }
    assert status in (200, 404)
    return status == 200


def give(owner, to, path="project/", permission="viewer", expect=None, **more):
    owner.native(
        "POST", "permissions", json={"path": path, "to": to, "permission": permission, **more}, expect=expect
    )


def group(tenant, name, *members):
    tenant.admin("POST", "groups", json={"tenant": tenant.name, "name": name})
    for member in members:
        join(tenant, name, member)


def join(tenant, name, member):
    return tenant.admin("POST", f"groups/{name}/members?tenant={tenant.name}", json={"member": member})


def named(user):
    return f"user:{user.user}"


def abroad(tenant, addresses):
    return [address.replace("/project/", f"/tenant:{tenant.name}/project/") for address in addresses]


def test_every_route_hides_earlier_sets_from_a_new_owner(tenant):
    earlier, user = save(tenant, "old"), tenant.new_user()
    grant(tenant, "/", user, "owner")
    later = save(tenant, "new")
    assert reads(user, later)
    assert [item["name"] for item in user.native("GET", "snapshots").json()["snapshots"]] == ["new"]
    assert [item["path"] for item in user.native("GET", "trash").json()["items"]] == ["project/new"]
    for address in earlier:
        folder = address.removesuffix("old")
        user.file("GET", address, expect=404)
        user.file("HEAD", address, expect=404)
        for route in (
            f"list/{folder}",
            f"list/{folder}?recursive=true",
            f"list/{folder.removesuffix('project/')}",
        ):
            user.native("GET", route, expect=404)
        user.native("POST", "restore", json={"from": address, "to": "project/taken"}, expect=404)
        user.native(
            "POST", "concat", json={"path": "project/taken", "parts": [{"path": address}]}, expect=404
        )
    user.native("DELETE", "snapshots/old", expect=404)
    assert user.get("project_new", "new") == b"data"
    with denied():
        user.get("project_old", "old")
    with denied():
        user.keys("project_old")
    with denied():
        user.s3.copy_object(Bucket="project", Key="taken", CopySource="project_old/old")
    assert reads(tenant, earlier)


def test_routes_that_take_an_address_read_only_later_sets(tenant):
    earlier, user = save(tenant, "old"), tenant.new_user()
    grant(tenant, "/", user, "owner")
    later = save(tenant, "new")
    for addresses, expect in (earlier, 404), (later, None):
        for address in addresses:
            folder = address.rpartition("/")[0] + "/"
            for route in (
                f"entries/{address}",
                f"chunks/{address}",
                f"stream/{address}",
                f"search/{folder}?name=e",
            ):
                user.native("GET", route, expect=expect)
            for route, body in (
                ("archive", {"path": folder}),
                ("ranges", {"path": address, "ranges": [{"offset": 0, "length": 1}]}),
                ("presign", {"path": address, "method": "download"}),
                ("public-links", {"path": address}),
            ):
                user.native("POST", route, json=body, expect=expect)
            batch = user.native("POST", "batch/read", json={"paths": [address]})
            assert (b"data" in batch.content) == (addresses is later)
        user.native("GET", "permissions/former", params={"path": addresses[1]}, expect=expect)


def test_errors_reveal_no_name_in_an_earlier_set(tenant):
    put(tenant, "project/layoffs/list")
    hay(tenant, "rm", "-r", "--yes", "/project/layoffs")
    [item] = tenant.native("GET", "trash").json()["items"]
    user = tenant.new_user()
    grant(tenant, "project/", user, "viewer")
    folder = item["address"].removesuffix("layoffs/")
    for route in "files", "entries":
        errors = [user.native("GET", f"{route}/{folder}{name}", expect=404) for name in ("layoffs", "other")]
        assert len({error.json()["error"]["message"] for error in errors}) == 1


def test_a_mount_shows_only_a_later_snapshot(tenant, new_mount):
    save(tenant, "old")
    user = tenant.new_user()
    grant(tenant, "project/", user, "viewer")
    save(tenant, "new")
    mount = new_mount(user, "/tenant:/@new/project")
    assert (mount / "new").read_bytes() == b"data"
    with pytest.raises(Exception, match="not found"):
        new_mount(user, "/tenant:/@old/project")


@pytest.mark.parametrize(
    "command",
    [
        "ls --recursive --snapshot {name} /project",
        "find /tenant:/@{name}/project",
        "cat /tenant:/@{name}/project/plan",
        "diff -r /tenant:/@{name}/project /tenant:/@{name}/project",
        "archive --snapshot {name} /project -o {out}.zip",
        "get -r --snapshot {name} /project {out}",
        "cp -r /tenant:/@{name}/project /open/{name}",
        "snapshot restore {name} --to /open/{name}",
        "trash restore /project/{name}",
    ],
)
def test_commands_read_only_later_sets(tenant, tmp_path, command):
    save(tenant, "old")
    user = tenant.new_user()
    grant(tenant, "/", user, "editor")
    save(tenant, "new")
    for name, code in ("old", 3), ("new", 0):
        hay(user, *command.format(name=name, out=tmp_path / name).split(), expect=code)


def test_a_policy_or_acl_opens_no_snapshot(tenant, s3):
    save(tenant, "old")
    user = tenant.new_user()
    put_policy(
        s3, "project", *[statement("Allow", arn(tenant, user), "s3:*", on) for on in ("project", "project/*")]
    )
    s3.put_bucket_acl(Bucket="project", ACL="authenticated-read")
    assert user.keys("project") == ["plan"]
    with denied():
        user.get("project_old", "old")
    with denied():
        user.keys("project_old")


def test_versions_have_no_start(tenant, s3):
    s3.put_bucket_versioning(Bucket="project", VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket="project", Key="f", Body=b"first")["VersionId"]
    s3.delete_object(Bucket="project", Key="f")
    user = tenant.new_user()
    grant(tenant, "project/", user, "viewer")
    assert user.get("project", "f", VersionId=version) == b"first"


def test_a_changed_grant_keeps_its_start_and_a_revoked_one_does_not(tenant):
    earlier, user = save(tenant, "old"), tenant.new_user()
    give(tenant, named(user), expires_at="2099-01-01")
    later = save(tenant, "new")
    url = user.native("POST", "presign", json={"path": later[0], "method": "download"}).json()["url"]
    move(tenant, "project/", "renamed/")
    give(tenant, named(user), "renamed/")
    give(tenant, named(user), "renamed/", "editor")
    revoke = {"path": "renamed/", "to": named(user)}
    tenant.native("DELETE", "permissions", params={**revoke, "permission": "viewer"})
    assert reads(user, later) and not reads(user, earlier)
    assert fetch(user, url) == 200
    tenant.native("DELETE", "permissions", params=revoke)
    give(tenant, named(user), "renamed/")
    assert not reads(user, later)
    assert fetch(user, url) != 200


def test_a_permission_that_a_document_changes_keeps_its_start(tenant, tmp_path):
    earlier, user = save(tenant, "old"), tenant.new_user()
    give(tenant, named(user), permission="editor")
    later = save(tenant, "new")
    for permission in "viewer", "owner":
        buckets = {"project": {"grants": {named(user): permission}}}
        (tmp_path / "store.yaml").write_text(json.dumps({"tenants": {tenant.name: {"buckets": buckets}}}))
        hay(tenant, "apply", tmp_path / "store.yaml")
        [held] = tenant.native("GET", "permissions", params={"path": "project/"}).json()["permissions"]
        assert held["permission"] == permission
        assert reads(user, later) and not reads(user, earlier)


def test_an_expired_grant_starts_again(tenant):
    user, end = tenant.new_user(), datetime.now(UTC) + timedelta(seconds=2)
    give(tenant, named(user), expires_at=end.isoformat(timespec="milliseconds"), include_earlier=True)
    saved = save(tenant, "old")
    while reads(user, ["project/plan"]):
        time.sleep(0.1)
    give(tenant, named(user))
    assert not reads(user, saved)


def test_the_latest_membership_of_a_chain_counts(tenant):
    veteran, newcomer, nested = (tenant.new_user() for _ in range(3))
    group(tenant, "staff", named(veteran))
    group(tenant, "interns", named(nested))
    give(tenant, "group:staff")
    earlier = save(tenant, "old")
    for member in named(veteran), named(newcomer), "group:interns":
        join(tenant, "staff", member)
    later = save(tenant, "new")
    join(tenant, "interns", named(veteran))
    assert [reads(user, earlier) for user in (veteran, newcomer, nested)] == [True, False, False]
    assert all(reads(user, later) for user in (veteran, newcomer, nested))


def test_a_group_of_another_tenant_counts_from_the_join(server, tenant):
    partner = Tenant(server)
    veteran, newcomer = partner.new_user(), partner.new_user()
    group(partner, "staff", named(veteran))
    [staff] = partner.admin("GET", f"groups?tenant={partner.name}").json()["groups"]
    give(tenant, f"tenant:{partner.name}", principal=staff["id"])
    earlier = abroad(tenant, save(tenant, "old"))
    join(partner, "staff", named(newcomer))
    later = abroad(tenant, save(tenant, "new"))
    assert reads(veteran, earlier) and reads(newcomer, later) and not reads(newcomer, earlier)


def test_including_earlier_sets_covers_a_groups_present_members(tenant):
    saved, member, newcomer = save(tenant, "old"), tenant.new_user(), tenant.new_user()
    group(tenant, "staff", named(member))
    give(tenant, "group:staff")
    assert not reads(member, saved)
    hay(tenant, "permission", "grant", "/project", "--to", "group:staff", "--include-earlier")
    give(tenant, "group:staff")
    join(tenant, "staff", named(newcomer))
    assert reads(member, saved) and not reads(newcomer, saved)
    assert any(
        "with earlier" in record["detail"] for record in tenant.native("GET", "audit").json()["records"]
    )


def test_an_owner_includes_only_what_it_can_read(tenant):
    owner, friend = tenant.new_user(), tenant.new_user()
    group(tenant, "staff")
    give(tenant, "group:staff")
    earlier = save(tenant, "old")
    give(tenant, named(owner), permission="owner")
    later = save(tenant, "new")
    join(tenant, "staff", named(owner))
    for to in named(owner), named(friend), "group:staff", "everybody":
        give(owner, to, include_earlier=True)
        assert not reads(owner, earlier) and not reads(friend, earlier)
    assert reads(friend, later)


def test_moving_a_folder_under_a_grant_opens_none_of_its_past(tenant):
    user = tenant.new_user()
    give(tenant, named(user), "open/", "owner", include_earlier=True)
    saved = save(tenant, "old")
    move(tenant, "project/", "open/project/")
    for path in "open/", "open/project/":
        give(user, named(user), path, include_earlier=True)
        assert not reads(user, saved)
    later = save(tenant, "new", "open/project/")
    move(tenant, "open/project/", "open/renamed/")
    assert reads(user, later)
    give(tenant, named(user), "open/", include_earlier=True)
    assert reads(user, saved)


def test_an_owner_of_the_root_includes_the_past_of_a_moved_folder(tenant):
    owner, friend = tenant.new_user(), tenant.new_user()
    give(tenant, named(owner), "/", "owner")
    saved = save(tenant, "old")
    move(tenant, "project/", "open/project/")
    give(owner, named(friend), "open/", include_earlier=True)
    assert reads(friend, saved)


def test_a_shared_namespace_counts_from_the_tenants_and_the_users_admission(server, tenant):
    name, partner = unique("lab"), Tenant(server)
    root, user = f"shared/{name}/", partner.new_user()
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}"})
    early_user = partner.new_user()
    grant(partner, "/", early_user, "viewer")
    earlier = save(tenant, "old", root)
    member = {"tenant": partner.name, "permission": "viewer"}
    tenant.native("POST", f"namespaces/{name}/members", json=member)
    partner.native("POST", f"namespaces/{name}/join")
    later = save(tenant, "new", root)
    tenant.native("POST", f"namespaces/{name}/members", json={**member, "permission": "owner"})
    grant(partner, root, user, "viewer")
    assert [reads(key, later) for key in (partner, early_user, user)] == [True, True, False]
    give(partner, f"tenant:{partner.name}", root, "owner", include_earlier=True)
    give(partner, named(user), root, include_earlier=True)
    assert reads(user, later) and not any(reads(key, earlier) for key in (partner, early_user, user))
    hay(partner, "trash", "empty", f"/{root}", "--yes")
    assert reads(tenant, earlier) and not reads(tenant, later[1:])
    give(tenant, f"tenant:{partner.name}", root, "editor", expect=400, include_earlier=True)
    give(tenant, f"tenant:{partner.name}", root.rstrip("/"), "owner", include_earlier=True)
    assert reads(partner, earlier) and reads(user, earlier)
    partner.native("POST", f"namespaces/{name}/leave")
    tenant.native("POST", f"namespaces/{name}/members", json=member)
    partner.native("POST", f"namespaces/{name}/join")
    assert not reads(partner, later)
