"""The change feed as grantees see it, and the actors of changes."""

import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from harness import Tenant, unique
from servers import hay_binary
from test_access import arn, grant, link, put_policy, statement
from test_lifecycle import wait_for
from test_undo import hay


def page(key, expect=None, **params):
    return key.native("GET", "changes", params=params, expect=expect).json()


def seen(key, after="oldest", **params):
    changes = page(key, after=after, **params)["changes"]
    return [" ".join(filter(None, [c["change"], c["from"], c["path"]])) for c in changes]


def put(key, *paths):
    for path in paths:
        key.file("PUT", path, data=unique("data"))


def move(key, source, target, **options):
    key.native("POST", "rename", json={"from": source, "to": target, **options})


def last_actor(key, prefix=""):
    """The tenant and name of the last change's actor, and whether its id is shown."""
    actor = page(key, after="oldest", prefix=prefix)["changes"][-1]["actor"]
    return actor["tenant"], actor["name"], actor["principal"] is not None


@pytest.fixture
def deep(pytestconfig):
    """A path that creates 51 entries. That is slow on PostgreSQL, which gets it only in a soak run."""
    return "d/" * 50 + "f" if pytestconfig.option.backend == "embedded" or os.getenv("HAY_SOAK") else "f"


@pytest.fixture
def ann(tenant):
    """An ordinary user who may edit `team/`."""
    user = tenant.new_user()
    put(tenant, "team/first")
    grant(tenant, "/team/", user, "editor")
    return user


def test_renames_across_the_boundary_are_creations_and_removals(server, tenant, ann):
    other = Tenant(server)
    link(tenant, "/team/", other)
    top = f"tenant:{tenant.name}/"
    readers = [(ann, "", ""), (ann, "team", ""), (other, f"{top}team/", top)]
    starts = [page(key, prefix=prefix)["next"] for key, prefix, _ in readers]
    put(tenant, "team2/a", "team2/d/e/f", "team/b")
    for names in [("team2/a", "team/a"), ("team/a", "team/c"), ("team/b", "b"), ("team2/d/", "team/d/")]:
        move(tenant, *names)
    move(tenant, "team2/", "team3/")
    tenant.file("DELETE", "team/d/", params={"recursive": "true"})
    expected = ["created @b", "created @a", "renamed @a @c", "removed @b", "created @d/", "removed @d/"]
    for (key, prefix, tree), start in zip(readers, starts, strict=True):
        assert seen(key, start, prefix=prefix) == [line.replace("@", f"{tree}team/") for line in expected]
    assert seen(ann, prefix="team/d/e/") == ["created team/d/", "removed team/d/"]
    for key, prefix in [(ann, "team3/"), (other, f"{top}team3/"), (other, top), (tenant.new_user(), "")]:
        page(key, prefix=prefix, expect=404)


def test_a_grant_does_not_open_the_past_of_its_path(tenant, ann):
    start = page(ann)["next"]
    put(tenant, "hr/pay", "hr/gone", "hr/note", "hr/note")
    move(tenant, "hr/pay", "pay")
    tenant.file("DELETE", "hr/gone")
    put(tenant, "hr/last")
    grant(tenant, "/hr/", ann, "viewer")
    assert seen(ann, start) == ["created hr/", "replaced hr/note", "created hr/last"]

    # A granted directory takes over a path, by its own rename and then by its parent's.
    for source, target, path in [("team/", "a/x/", "a/x/"), ("a/", "b/", "b/x/")]:
        put(tenant, f"{path}secret")
        move(tenant, target, unique("old") + "/")
        move(tenant, source, target)
        assert "secret" not in str(seen(ann))
        put(tenant, f"{path}new")
        tenant.file("DELETE", f"{path}new")
        assert seen(ann)[-2:] == [f"created {path}new", f"removed {path}new"]


@pytest.mark.parametrize("order", [1, -1], ids=["group-joins-last", "user-joins-last"])
def test_joining_a_group_does_not_open_its_past(server, tenant, order):
    def group(verb, *arguments):
        hay(SimpleNamespace(server=server, token=server.admin_token), "group", verb, tenant.name, *arguments)

    user = tenant.new_user()
    first, last = [("inner", f"user:{user.user}"), ("outer", "group:inner")][::order]
    group("create", "inner")
    group("create", "outer")
    group("add", *first)
    put(tenant, "hr/kept")
    hay(tenant, "permission", "grant", "/hr", "--to", "group:outer")
    put(tenant, "hr/secret")
    move(tenant, "hr/secret", "secret")
    group("add", *last)
    assert seen(user) == ["created hr/", "created hr/kept"]
    tenant.file("DELETE", "hr/kept")
    # Neither a repeated addition nor a newer membership hides changes from a reader that is behind.
    group("add", *last)
    group("add", "outer", f"user:{user.user}")
    assert seen(user)[-1] == "removed hr/kept"
    group("remove", "outer", f"user:{user.user}")
    group("remove", *last)
    page(user, expect=404)


def test_current_grants_decide(tenant, ann):
    start = page(ann)["next"]
    put(tenant, "docs/one")
    tenant.native(
        "POST", "permissions", json={"path": "/docs/one", "to": "everybody", "permission": "viewer"}
    )
    put(tenant, "docs/one", "docs/two")
    tenant.file("DELETE", "team/first")
    # A renewal hides nothing from a reader that is behind.
    grant(tenant, "/team/", ann, "editor", expires_at="2999-01-01T00:00:00Z")
    assert seen(ann, start)[-2:] == ["replaced docs/one", "removed team/first"]
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(page, ann, prefix="team/", wait=50, expect=404)
        tenant.native("DELETE", "permissions", params={"path": "/team/", "to": f"user:{ann.user}"})
        put(tenant, "team/later")
        waiting.result()
    assert "team" not in str(seen(ann, start))


def test_a_denial_is_a_boundary_too(tenant, s3, ann):
    start = page(ann)["next"]
    listing = {"Condition": {"StringLike": {"s3:prefix": "hr/*"}}}
    put_policy(
        s3,
        "team",
        statement("Deny", arn(tenant, ann), "s3:ListBucket", "team", **listing),
        statement("Deny", arn(tenant, ann), "s3:GetObject", "team/*.key"),
    )
    put(tenant, "team/hr/pay", "team/a.key")
    move(tenant, "team/hr/pay", "team/public")
    move(tenant, "team/first", "team/hr/first")
    assert seen(ann, start) == ["created team/hr/", "created team/public", "removed team/first"]


def test_pages_and_cursors_reveal_no_hidden_changes(server, tenant, ann, deep):
    def shapes(after):
        pages = [page(ann, after=after, limit=limit) for limit in (1, 2, 3)]
        return [(len(found["changes"]), found["more"], len(found["next"])) for found in pages]

    start = page(ann)["next"]
    assert page(ann, after=start)["next"] != start
    put(tenant, "team/a", "team/b")
    quiet, start = shapes(start), page(ann)["next"]
    # More entries than the filer examines in one call.
    put(tenant, "team/a", *[f"{n}/{deep}" for n in range(45)], "team/b", "hidden")
    assert shapes(start) == quiet
    first = page(ann, after=start, limit=1)
    for cursor in (first["next"], first["changes"][0]["cursor"]):
        assert seen(ann, cursor) == ["replaced team/b"]

    page(ann, after=start[:-1] + ("1" if start[-1] == "0" else "0"), expect=410)
    page(ann, after=start[:-2], expect=400)
    page(Tenant(server), after=start, expect=410)


def test_hidden_changes_do_not_end_a_wait(tenant, ann):
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(seen, ann, page(ann)["next"], wait=50)
        put(tenant, *["hidden"] * 20, "team/shown")
        assert waiting.result() == ["created team/shown"]


def test_a_grantees_cursor_expires_even_if_nothing_changed(new_server):
    with new_server(postgres=False, https=False, filer_flags=["--changes-retention", "1s"]) as server:
        tenant = Tenant(server)
        user = tenant.new_user()
        grant(tenant, "/", user, "viewer")
        own, private = page(tenant)["next"], page(user)["next"]
        time.sleep(1.1)
        page(tenant, after=own)
        assert "expired" in page(user, after=private, expect=410)["error"]["message"]


def test_actors_are_named_only_to_their_own_tenant(server, tenant, ann):
    partner, rival, team = Tenant(server), Tenant(server), f"tenant:{tenant.name}/team/"
    for other in (partner, rival):
        link(tenant, "/team/", other, "editor")
    put(ann, "team/a")
    assert last_actor(tenant) == last_actor(ann) == (tenant.name, f"user:{ann.user}", True)
    assert last_actor(partner, team) == (tenant.name, None, False)
    put(partner, f"{team}b")
    assert last_actor(partner, team) == (partner.name, "key:main", True)
    assert last_actor(tenant) == (partner.name, None, True)
    assert last_actor(rival, team) == last_actor(ann) == (None, None, False)
    changes = tenant.admin("GET", "changes", params={"after": "oldest", "prefix": team}).json()["changes"]
    assert changes[-1]["actor"]["name"] == "key:main"


def test_members_of_a_namespace_see_each_others_tenants(server, tenant):
    name, other = unique("space"), Tenant(server)
    tenant.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": [f"tenant:{other.name}"]})
    other.native("POST", f"namespaces/{name}/join")
    put(tenant, f"shared/{name}/a")
    assert last_actor(other, f"shared/{name}/") == (tenant.name, None, False)


def test_long_deletes_restores_and_s3_writes_have_actors(tenant, s3, bucket, anonymous, ann, deep):
    def actors(action, *arguments, **options):
        start = page(tenant)["next"]
        action(*arguments, **options)
        changes = page(tenant, after=start, limit=5000)["changes"]
        return {change["actor"]["name"] or change["actor"]["type"] for change in changes}

    hay(tenant, "trash", "period", "1d")
    # More entries than one command removes.
    put(tenant, *[f"team/big/{n}/{deep}" for n in range(21)])
    assert actors(hay, ann, "rm", "-r", "--yes", "/team/big/") == {f"user:{ann.user}"}
    assert actors(hay, tenant, "trash", "restore", "team", "--since", "1h") == {"key:main"}
    put_policy(s3, bucket, statement("Allow", "*", "s3:PutObject", f"{bucket}/*"))
    assert actors(anonymous.put_object, Bucket=bucket, Key="a") == {"anonymous"}
    assert actors(s3.delete_object, Bucket=bucket, Key="a") == {"key:main"}


@pytest.mark.parametrize("flags", [[], ["--actors"]])
def test_hay_watch_shows_actors_on_request(server, tenant, ann, tmp_path, flags):
    env = {"HAY_SERVER": server.native_urls[-1], "HAY_TOKEN": ann.token}
    env |= {"HAY_CA_FILE": str(server.ca_file)} if server.ca_file else {}
    cursor, output = tmp_path / "cursor", tmp_path / "output"
    cursor.write_text(page(ann)["next"])
    command = [hay_binary(), "watch", "--resume", cursor, *flags]
    by = f"  (by key:main of {tenant.name})" if flags else ""
    with output.open("w") as file, subprocess.Popen(command, env=env, stdout=file) as watch:
        try:
            move(tenant, "team/first", "private")
            wait_for(lambda: output.read_text()[26:], f"removed   /team/first{by}\n")
        finally:
            watch.kill()
