"""Upgrades the previous release's public links, and resumes the suspended ones. Only `make test-upgrade` runs this."""

import json

from harness import Tenant
from test_link_binding import served
from test_public_links import create, grant, listed, use
from test_undo import hay
from test_webhooks import move, put
from upgrade_access import OldServer


def states(key):
    return dict(zip(listed(key, "label"), listed(key, "state"), strict=True))


def test_access_through_suspended_links_returns_when_they_are_resumed(tmp_path):
    with OldServer(tmp_path / "server", master_key=False) as server:
        owner = Tenant(server)
        owner.native("POST", "namespaces", json={"path": "/shared/lab", "members": []})
        names = ["kept", "overwritten", "replaced", "renamed over", "deleted"]
        put(owner, *(f"docs/{name}" for name in names), "docs/older", "shared/lab/notes")
        creator, stranger = owner.new_user(), owner.new_user()
        for user in creator, stranger:
            grant(owner, f"user:{user.user}", "editor")
        links = {name: create(creator, f"docs/{name}", label=name) for name in names}
        links["shared"] = create(owner, "shared/lab/notes", label="shared")
        links["upload"] = create(owner, "inbox/", label="upload", method="upload")
        for path in "docs/replaced", "docs/renamed over", "docs/deleted", "shared/lab/notes":
            owner.file("DELETE", path)
        for path in "docs/overwritten", "docs/replaced", "shared/lab/notes":
            owner.file("PUT", path, data=b"later")
        move(owner, "docs/older", "docs/renamed over")

        server.upgrade()

        suspended = ["replaced", "renamed over", "deleted", "shared"]
        assert states(owner) == dict.fromkeys(links, "active") | dict.fromkeys(suspended, "suspended")
        assert [served(server, links[name]) for name in suspended] == [404] * len(suspended)
        assert [served(server, links[name]) for name in ("kept", "overwritten")] == [b"data", b"later"]
        assert use(server, {"url": links["upload"]["url"] + "&entry=new"}, "PUT", data=b"new").ok
        assert b"hay public-link resume" in hay(owner, "public-link", "list").stderr

        route = f"public-links/{links['replaced']['id']}/resume"
        for key in stranger, Tenant(server):
            key.native("POST", route, expect=404)
        owner.native("POST", f"public-links/{links['deleted']['id']}/resume", expect=412)
        put(owner, "docs/deleted")
        assert [served(server, links[name]) for name in ("replaced", "deleted")] == [404, 404]

        for key, name, text in (
            (creator, "replaced", b"later"),
            (owner, "deleted", b"data"),
            (owner, "shared", b"later"),
        ):
            resumed = json.loads(hay(key, "--json", "public-link", "resume", links[name]["id"]).stdout)
            assert (resumed["link"]["state"], served(server, links[name])) == ("active", text)
        records = owner.native("GET", "audit").json()["records"]
        resumptions = [record["detail"] for record in records if record["detail"].endswith(": resumed")]
        assert [name for name in names if links[name]["id"] in str(resumptions)] == ["replaced", "deleted"]

        # Both a bound and a resumed link now end with their files.
        for name in "kept", "replaced":
            owner.file("DELETE", f"docs/{name}")
        server.kill()
        server.restart()
        after = states(owner)
        assert [after[name] for name in ("kept", "replaced", "renamed over", "shared")] == [
            "missing",
            "missing",
            "suspended",
            "active",
        ]
