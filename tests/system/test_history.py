"""Who changed or deleted a file, and what became of its space."""

import json
import os

import pytest

from harness import MIB, Tenant, unique
from test_access import arn, grant, link, put_policy, statement
from test_lifecycle import wait_for
from test_native import set_versioning
from test_open_files import rename
from test_saved_access import delete, user_with
from test_undo import hay
from test_webhooks import move, put


def page(key, path, expect=None, **params):
    return key.native("GET", "history", params={"path": path, **params}, expect=expect).json()


def changes(key, path, **params):
    """The changes on all pages, oldest first."""
    found = page(key, path, **params)
    assert len(found["changes"]) <= params.get("limit", 100)
    older = changes(key, path, **params | {"after": found["next"]}) if found["next"] else []
    return older + found["changes"][::-1]


def history(key, path, **params):
    return [" ".join(filter(None, [c["change"], c["from"], c["path"]])) for c in changes(key, path, **params)]


def actor(item):
    """The actor's tenant and name, and whether its id is shown."""
    return item["actor"]["tenant"], item["actor"]["name"], item["actor"]["principal"] is not None


@pytest.fixture
def ann(tenant):
    put(tenant, "team/")
    return user_with(tenant, "team/", "editor")


def test_changes_through_both_apis_have_actors(tenant, s3, ann):
    put(ann, "team/a", "team/ab")
    s3.put_object(Bucket="team", Key="a", Body=b"longer")
    move(tenant, "team/a", "team/b")
    ann.s3.delete_object(Bucket="team", Key="b")
    assert [(c["change"], c["size"], c["actor"]["name"]) for c in changes(tenant, "/team/b")] == [
        ("created", 4, f"user:{ann.user}"),
        ("replaced", 6, "key:main"),
        ("renamed", 6, "key:main"),
        ("removed", None, f"user:{ann.user}"),
    ]
    assert history(tenant, "team/a") == ["created team/a", "replaced team/a", "renamed team/a team/b"]
    assert history(tenant, "team/never") == []


@pytest.mark.parametrize("limit", [1, 100])
def test_renames_are_followed_across_pages(tenant, limit):
    # The files that have the same name before and after it are unrelated.
    put(tenant, "old/a")
    delete(tenant, "old/a")
    put(tenant, "old/a", "old/other")
    move(tenant, "old/a", "old/b")
    put(tenant, "old/a")
    move(tenant, "old/", "new/")
    put(tenant, "old/b", "new/b")
    expected = ["created old/a", "renamed old/a old/b", "renamed old/ new/", "replaced new/b"]
    assert history(tenant, "new/b", limit=limit) == expected
    of_directory = history(tenant, "new/", limit=limit)
    assert of_directory == history(tenant, "new")
    assert {"created old/", "created old/other", *expected} <= set(of_directory)
    assert "created old/b" not in of_directory


@pytest.mark.parametrize("versioned", [False, True])
def test_save_by_rename_keeps_the_earlier_history(tenant, s3, versioned):
    put(tenant, "docs/a")
    move(tenant, "docs/a", "docs/b")
    if versioned:
        set_versioning(s3, "docs", "Enabled")
    for _ in range(2):
        put(tenant, "docs/tmp")
        rename(tenant, "docs/tmp", "docs/b", "edit")
    save = ["created docs/tmp", "renamed docs/tmp docs/b"]
    assert history(tenant, "docs/b") == ["created docs/a", "renamed docs/a docs/b", *save, *save]


def test_deletion_of_a_parent_is_in_the_history(tenant, ann):
    put(tenant, "team/d/e/f", "team/d/other")
    delete(ann, "team/d/")
    for key in tenant, ann:
        assert history(key, "team/d/e/f") == ["created team/d/e/f", "removed team/d/"]
        assert changes(key, "team/d/e/f")[-1]["actor"]["name"] == f"user:{ann.user}"


def test_history_follows_the_current_version(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    put(tenant, f"{bucket}/f", f"{bucket}/f")
    marker = s3.delete_object(Bucket=bucket, Key="f")["VersionId"]
    s3.delete_object(Bucket=bucket, Key="f", VersionId=marker)
    kinds = [change["change"] for change in changes(tenant, f"{bucket}/f")]
    assert kinds == ["created", "replaced", "removed", "created"]


def test_bad_parameters_are_refused(server, tenant):
    put(tenant, "a", "a", "b")
    cursor = page(tenant, "a", limit=1)["next"]
    for after in "!", "AAAA", cursor[:-4], cursor[::-1]:
        page(tenant, "a", 400, after=after)
    page(tenant, "b", 400, after=cursor)
    for params in {"limit": 0}, {"limit": "many"}, {"since_ms": -1}:
        page(tenant, "a", 400, **params)
    for path in "a/../b", "tenant:/@v1/a":
        page(tenant, path, 400)
    assert history(Tenant(server), "a", after=cursor) == []


def test_grantees_see_no_hidden_name(server, tenant, ann):
    other = Tenant(server)
    link(tenant, "/team/", other)
    put(tenant, "secret/a", "secret/d/f")
    move(tenant, "secret/a", "team/a")
    move(tenant, "team/a", "secret/b")
    move(tenant, "secret/d/", "team/d/")
    for key, top in (ann, ""), (other, f"tenant:{tenant.name}/"):
        assert history(key, f"{top}team/a", limit=1) == [f"created {top}team/a", f"removed {top}team/a"]
        for path in "team/", "team", "team/d/f":
            assert "secret" not in str(changes(key, top + path))
        for path in "secret/b", "secret/absent":
            page(key, top + path, 404)
    assert "secret" not in str(changes(ann, "/"))
    page(Tenant(server), f"tenant:{tenant.name}/team/", 404)


def test_a_grant_does_not_open_the_past(tenant, ann):
    put(tenant, "hr/secret", "hr/gone")
    move(tenant, "hr/secret", "hr/note")
    delete(tenant, "hr/gone")
    grant(tenant, "hr/", ann, "viewer")
    assert history(ann, "hr/") == ["created hr/", "created hr/note"]


def test_bucket_denials_hide_changes(tenant, s3, ann):
    put(tenant, "team/hr/pay", "team/a.key")
    move(tenant, "team/hr/pay", "team/public")
    below_hr = {"StringLike": {"s3:prefix": "hr/*"}}
    no_listing = statement("Deny", arn(tenant, ann), "s3:ListBucket", "team", Condition=below_hr)
    put_policy(s3, "team", no_listing, statement("Deny", arn(tenant, ann), "s3:GetObject", "team/*.key"))
    assert history(ann, "team/public") == ["created team/public"]
    assert history(ann, "team/hr/pay") == history(ann, "team/a.key") == []


def test_members_of_a_namespace_see_its_history(server, tenant):
    name, other = unique("space"), Tenant(server)
    path = f"shared/{name}/a"
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": [f"tenant:{other.name}"]})
    other.native("POST", f"namespaces/{name}/join")
    put(tenant, path)
    [change] = changes(other, path)
    assert (change["path"], actor(change)) == (path, (tenant.name, None, False))
    other.native("POST", f"namespaces/{name}/leave")
    assert history(other, path) == [f"removed shared/{name}"]


def test_hay_history(tenant, ann):
    def listed(*flags):
        found = json.loads(hay(tenant, "--json", "history", "/team/b", *flags).stdout)
        return len(found["changes"]), found["more"]

    put(tenant, "team/a")
    move(ann, "team/a", "team/b")
    newest = hay(ann, "history", "/team").stdout.decode().splitlines()[1]
    assert f"user:{ann.user}" in newest and newest.endswith("/team/a → /team/b")
    assert listed("--since", "1d") == listed("--since", "yesterday") == listed("--limit", "2") == (2, False)
    assert listed("--since", "2999-01-01") == (0, False)
    assert listed("--limit", "1") == (1, True)
    assert b"yesterday" in hay(tenant, "history", "/", "--since", "soon", expect=2).stderr


def test_trash_names_who_deleted_or_overwrote(tenant, s3, ann):
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    put(tenant, "team/a", "team/d/f")
    ann.file("PUT", "team/a", data=b"new")
    s3.delete_object(Bucket="team", Key="a")
    delete(ann, "team/d/")
    expected = [f"user:{ann.user}", "key:main", f"user:{ann.user}"]
    assert [item["actor"]["name"] for item in ann.native("GET", "trash").json()["items"]] == expected
    header, *rows, _ = hay(tenant, "trash", "list").stdout.decode().splitlines()
    assert [row[header.index("BY") :].split()[0] for row in rows] == expected
    hay(tenant, "trash", "restore", "team", "--since", "yesterday")
    assert tenant.get("team", "d/f") == b"data"


def test_actors_are_named_only_to_their_own_tenant(server, tenant, ann):
    def deleter(key):
        item = key.native("GET", "trash", params={"path": team}).json()["items"][0]
        assert item["actor"] == changes(key, team)[-1]["actor"]
        return actor(item)

    partner, rival, team = Tenant(server), Tenant(server), f"tenant:{tenant.name}/team/"
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    for other in partner, rival:
        link(tenant, "/team/", other, "editor")
    put(tenant, "team/a", "team/b")
    delete(ann, "team/a")
    assert deleter(partner) == (tenant.name, None, False)
    delete(partner, f"{team}b")
    assert deleter(partner) == (partner.name, "key:main", True)
    assert deleter(tenant) == (partner.name, None, True)
    assert deleter(rival) == deleter(ann) == (None, None, False)


def test_space_in_use_follows_a_large_file_among_small_ones(new_server):
    def space_mib():
        space = tenant.admin("GET", "cluster/status").json()["space"] or {}
        return [round(space.get(name, 0) / MIB) for name in ("in_use_bytes", "awaiting_collection_bytes")]

    with new_server() as server:
        tenant, large = Tenant(server), os.urandom(12 * MIB)
        for number in range(32):
            tenant.file("PUT", f"small/{number}", data=os.urandom(MIB // 32))
        # The tenant no longer references the chunks, so the second upload stores them again.
        for earlier_mib in (0, 12):
            tenant.file("PUT", "large", data=large)
            wait_for(space_mib, [13, earlier_mib])
            delete(tenant, "large")
            wait_for(space_mib, [1, earlier_mib + 12])
        tenant.token = server.admin_token
        assert b"deleted files are collected in" in hay(tenant, "cluster", "status").stdout
