"""Lists what each principal, link and share of the previous release's store can read, before and after the upgrade.

Every file has a text of its own, so a reader is described by the texts that it gets. Only `make test-upgrade` runs this.
"""

import io
import json
import secrets
import zipfile
from functools import partial
from urllib.parse import quote

import requests
from botocore.exceptions import ClientError

from harness import Key, Tenant, unique
from servers import ROOT, Server, hay_binary
from test_access import put_policy, statement
from test_sessions import allow, policy
from upgrade import OLD_BINARY, newest_version_activated

# For each step in the changelog, the texts that each reader loses. Any other difference fails the test.
LOSSES = {
    "A share offers only the files that were there": {
        "share of a folder": {"added after the share"},
        "share of an overwritten file": {"second offer"},
    },
    "Public links need `editor`": {
        "link of a viewer": {"plan"},
        "link of a read-only key": {"plan"},
        "link of another tenant's editor": {"plan"},
    },
    "A policy that only limits the lifetime": {
        "viewer's link in a tenant that limits lifetimes": {"limited"},
        "viewer's link in a namespace that limits lifetimes": {"limited"},
    },
    "existing presigned S3 URLs": {"S3 URL of another tenant's viewer": {"kept"}},
    "earlier membership": {"link of a partner who rejoined": {"lab notes"}},
    "suspends a link": {"link to a replaced file": {"later scan"}},
    "closes to that grant once the folder is deleted": {"viewer of a folder that was moved in": {"minutes"}},
    "no longer opens the snapshot buckets": {"user whom a policy admits": {"withdrawn catalog"}},
    "bind the native API": {
        "owner's key": {"denied"},
        "manager": {"denied"},
        "user under a denial": {"denied"},
    },
    "unknown address": {"outsider behind a proxy": {"intranet"}},
}


class OldServer(Server):
    binary = OLD_BINARY

    def upgrade(self):
        self.kill()
        self.binary = hay_binary()
        self.restart()
        self.group.wait_for(self._require_newest_version)

    def _require_newest_version(self):
        if newest_version_activated() not in self.logs():
            raise OSError("the newest version is not active")

    def _start(self, name, arguments, environment=None):
        self._commands[name] = (arguments, environment)
        self.group.start(name, [self.binary, *arguments], environment=environment)


def download(url, **headers):
    """Returns the text of a file, those of an archive's files, or none if the request is refused."""
    response = requests.get(url, headers=headers, timeout=60)
    if response.status_code in (401, 403, 404, 410):
        return set()
    assert response.status_code == 200, (url, response.text)
    if response.headers.get("content-type") != "application/zip":
        return {response.text}
    archive = zipfile.ZipFile(io.BytesIO(response.content))
    return {archive.read(entry).decode() for entry in archive.infolist() if not entry.is_dir()}


class Store:
    """Fills a store, and remembers every address that has had a file, and every reader."""

    def __init__(self, server):
        self.server, self.readers = server, {}
        self.owner, self.partner, self.importer = Tenant(server), Tenant(server), Tenant(server)
        # The paths in the owner's tree, and complete addresses in other trees.
        self.paths, self.addresses = set(), set()
        # The owner's snapshots and trash items: the prefix of each one's addresses, and the path that it has saved.
        self.saved = set()
        self.owner.native("PUT", "trash", json={"period_s": "1d"})
        self.add_key("owner's key", self.owner)
        self.add_key("partner's key", self.partner)
        self.add_key("manager", self.owner.new_user("manager"))
        self.add_key("user without grants", self.owner.new_user())
        self.add_key("unrelated tenant", Tenant(server))

    def write(self, path, text):
        self.owner.file("PUT", path, data=text.encode())
        self.paths.add(path)

    def delete(self, path):
        self.owner.file("DELETE", path, params={"recursive": "true"} if path.endswith("/") else {})
        for item in self.owner.native("GET", "trash").json()["items"]:
            self.saved.add((f"tenant:/@trash={item['id']}", item["path"]))

    def move(self, source, target):
        self.owner.native("POST", "rename", json={"from": source, "to": target})
        self.paths |= {target + path.removeprefix(source) for path in self.paths if path.startswith(source)}

    def snapshot(self, name, path):
        self.owner.native("POST", "snapshots", json={"name": name, "path": path})
        self.saved.add((f"tenant:/@{name}", path))

    def grant(self, path, to, permission="viewer"):
        self.owner.native("POST", "permissions", json={"path": path, "to": to, "permission": permission})

    def add_key(self, name, key):
        self.readers[name] = partial(self.read_natively, key)
        return key

    def add_user(self, name, path, permission="viewer"):
        user = self.add_key(name, self.owner.new_user())
        self.grant(path, f"user:{user.user}", permission)
        return user

    def add_link(self, name, creator, path, route="public-links", **fields):
        url = creator.native("POST", route, json={"path": path, **fields}).json()["url"]
        self.readers[name] = partial(download, self.server.native_url + url)

    def add_s3_url(self, name, signer, bucket, key):
        """Version 2 has no signing time, so the link policy judges the hour that remains."""
        client = signer.client(signature_version="s3")
        url = client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key}, 3600)
        self.readers[name] = partial(download, url)

    def add_share(self, name, path):
        reference = self.owner.native("POST", "shares", json={"path": path}).json()["share_ref"]
        self.readers[name] = partial(self.import_share, reference, "/" if path.endswith("/") else "")
        return reference

    def read_natively(self, key):
        tree = f"tenant:{self.owner.name}"
        addresses = self.addresses | {f"{tree}/{path}" for path in self.paths}
        for prefix, root in self.saved:
            addresses |= {f"{prefix}/{tree}/{path}" for path in self.paths if path.startswith(root)}
        urls = (f"{self.server.native_url}/api/nfs/files/{quote(address)}" for address in addresses)
        return {text for url in urls for text in download(url, Authorization=f"Bearer {key.token}")}

    def read_through_s3(self, key, *buckets):
        texts = set()
        for bucket in buckets:
            for path in self.paths:
                try:
                    texts.add(key.get(bucket, path.split("/", 1)[1]).decode())
                except ClientError as error:
                    assert error.response["ResponseMetadata"]["HTTPStatusCode"] in (403, 404), error
        return texts

    def import_share(self, reference, slash):
        headers = {"Authorization": f"Bearer {self.importer.token}"}
        folder, url = unique("import"), f"{self.server.native_url}/api/nfs"
        self.importer.file("PUT", f"{folder}/")
        request = {"share_ref": reference, "target_path": f"/{folder}/copy{slash}"}
        response = requests.post(f"{url}/imports", json=request, headers=headers, timeout=60)
        assert response.status_code < 500, response.text
        archive = self.importer.native("POST", "presign", json={"path": f"/{folder}/"}).json()["url"]
        return download(self.server.native_url + archive)

    def readable(self):
        return {name: read() for name, read in self.readers.items()}


def add_grants(store):
    """Grants from before and after files have left their folder for a snapshot or the trash."""
    owner, partner = store.owner, store.partner
    for name in "kept", "moved", "deleted":
        store.write(f"team/{name}", name)
    store.write("private/diary", "diary")
    store.add_user("early viewer", "team/")
    store.snapshot("before", "team/")
    store.snapshot("private", "private/")
    store.move("team/moved", "private/moved")
    store.delete("team/deleted")
    store.add_user("late viewer", "team/")
    store.add_user("viewer of one file", "team/kept")
    member = store.add_key("late group member", owner.new_user())
    owner.admin("POST", "groups", json={"tenant": owner.name, "name": "staff"})
    store.grant("team/", "group:staff")
    membership = {"member": f"user:{member.user}"}
    owner.admin("POST", "groups/staff/members", params={"tenant": owner.name}, json=membership)
    store.grant("team/", f"tenant:{partner.name}")
    partner.native("POST", "symlinks", json={"source": f"/tenant:{owner.name}/team/", "target": "/linked"})
    store.addresses.add(f"tenant:{partner.name}/linked/kept")
    store.add_link("presigned URL of another tenant's viewer", partner, "linked/kept", route="presign")
    store.add_s3_url("S3 URL of another tenant's viewer", partner, "linked", "kept")
    store.add_s3_url("S3 URL of a read-only key", owner.new_key(access="read"), "team", "kept")
    former = store.add_user("former viewer", "team/")
    owner.native("DELETE", "permissions", params={"path": "team/", "to": f"user:{former.user}"})

    store.write("board/2026/minutes", "minutes")
    store.write("archive/index", "index")
    store.snapshot("board", "board/2026/")
    store.write("board/2026/minutes", "corrected minutes")
    store.move("board/2026/", "archive/2026/")
    store.add_user("viewer of a folder that was moved in", "archive/")
    store.delete("archive/2026/")


def add_shares(store):
    store.write("outbox/first", "offered")
    reference = store.add_share("share of a folder", "outbox/")
    store.write("outbox/second", "added after the share")
    store.partner.native("POST", "imports", json={"share_ref": reference, "target_path": "/imported/"})
    store.addresses |= {f"tenant:{store.partner.name}/imported/{name}" for name in ("first", "second")}
    store.write("offers/kept", "unchanged offer")
    store.add_share("share of a file", "offers/kept")
    store.write("offers/changed", "first offer")
    store.add_share("share of an overwritten file", "offers/changed")
    store.write("offers/changed", "second offer")


def add_links(store):
    owner, partner = store.owner, store.partner
    store.write("docs/plan", "plan")
    store.add_link("link to a file", owner, "docs/plan")
    store.add_link("presigned URL", owner, "docs/plan", route="presign")
    store.add_link("link to a snapshot", owner, "tenant:/@before/team/")
    viewer = store.add_user("viewer", "docs/")
    store.add_link("link of a viewer", viewer, "docs/plan")
    store.add_link("presigned URL of a viewer", viewer, "docs/plan", route="presign")
    store.add_link("link of a read-only key", owner.new_key(access="read"), "docs/plan")
    store.add_link("link of an editor", store.add_user("editor", "docs/", "editor"), "docs/plan")
    store.grant("docs/", f"tenant:{partner.name}", "editor")
    store.add_link("link of another tenant's editor", partner, f"/tenant:{owner.name}/docs/plan")

    store.write("scans/edited", "draft")
    store.write("scans/scan", "first scan")
    store.add_link("link to a folder", owner, "scans/")
    store.add_link("presigned URL of a folder", owner, "scans/", route="presign")
    store.add_link("link to an overwritten file", owner, "scans/edited")
    store.add_link("link to a replaced file", owner, "scans/scan")
    store.write("scans/edited", "final")
    store.delete("scans/scan")
    store.write("scans/scan", "later scan")

    store.write("latest/build", "old build")
    store.add_link("link to a replaced folder", owner, "latest/")
    store.add_link("link that follows its name", owner, "latest/", route="public-links?follow_name=true")
    store.move("latest/", "previous/")
    store.write("latest/build", "new build")


def add_namespace(store):
    owner, partner = store.owner, store.partner
    member = {"tenant": f"tenant:{partner.name}", "permission": "owner"}
    namespace = {"path": "/shared/lab", "members": [], "default_permission": "viewer"}
    owner.native("POST", "namespaces", json=namespace)
    owner.file("PUT", "shared/lab/notes", data=b"lab notes")
    owner.file("PUT", "shared/lab/draft", data=b"lab draft")
    owner.native("POST", "snapshots", json={"name": "lab", "path": "shared/lab/"})
    owner.file("DELETE", "shared/lab/draft")
    store.addresses |= {"shared/lab/notes", "tenant:/@lab/shared/lab/draft"}

    def join():
        owner.native("POST", "namespaces/lab/members", json=member)
        partner.native("POST", "namespaces/lab/join")

    join()
    store.add_link("link of a partner who rejoined", partner, "shared/lab/notes")
    owner.native("DELETE", "namespaces/lab/members", params={"member": member["tenant"]})
    join()
    store.add_link("link of a present partner", partner, "shared/lab/notes")


def add_link_policies(store):
    """The previous release stores `viewers` both where they were chosen and where only the lifetime was."""
    lifetime = {"max_lifetime": "30d"}
    for text, description, changes in (
        ("limited", "limits lifetimes", [lifetime]),
        ("chosen", "chose viewers", [{"creators": "viewers"}, lifetime]),
    ):
        tenant = Tenant(store.server)
        tenant.native("POST", "namespaces", json={"path": f"/shared/{text}"})
        reader = tenant.new_key(access="read")
        for kind, root in ("tenant", "/"), ("namespace", f"/shared/{text}/"):
            tenant.file("PUT", f"{root[1:]}file", data=text.encode())
            for change in changes:
                tenant.native("PUT", "public-link-policy", params={"path": root}, json=change)
            store.add_link(f"viewer's link in a {kind} that {description}", reader, f"{root}file")


def add_policies(store):
    owner = store.owner
    store.write("vault/open", "not denied")
    store.write("vault/closed", "denied")
    store.add_user("user under a denial", "vault/")
    put_policy(owner.s3, "vault", statement("Deny", "*", "s3:GetObject", "vault/closed"))
    owner.admin("PUT", "s3/settings", json={"native_denials": False})

    store.write("intranet/page", "intranet")
    office = {"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}
    put_policy(owner.s3, "intranet", statement("Allow", "*", "s3:GetObject", "intranet/*", Condition=office))
    page = partial(download, f"{store.server.s3_url}/intranet/page")
    store.readers["insider"] = page
    store.readers["outsider behind a proxy"] = partial(page, **{"X-Forwarded-For": "192.0.2.1"})

    store.write("shop/current", "catalog")
    store.write("shop/old", "withdrawn catalog")
    store.snapshot("spring", "shop/")
    store.delete("shop/old")
    user = owner.new_user()
    principal = f"arn:aws:iam::{owner.name}:user/{user.user}"
    put_policy(owner.s3, "shop", statement("Allow", principal, "s3:GetObject", "shop/*"))
    store.readers["user whom a policy admits"] = partial(store.read_through_s3, user, "shop", "shop_spring")


def add_migrated_user(store):
    """Returns a request for a second key."""
    owner = store.owner
    store.write("homes/ann/letter", "ann's letter")
    store.write("homes/bob/letter", "bob's letter")
    owner.admin("POST", "users", json={"tenant": owner.name, "name": "ann"})
    store.grant("homes/", "user:ann", "editor")
    key = {"tenant": owner.name, "name": "ann", "user": "ann", "access": "write"}
    secret = secrets.token_hex(20)
    imported = key | {"access_key_id": "ann", "secret_access_key": secret}
    owner.admin(
        "POST", "policy-keys/import", json={"key": imported, "policy": policy(allow("s3:*", "homes/ann/*"))}
    )
    migrated = Key(store.server, imported | {"token": secret})
    store.readers["migrated user"] = partial(store.read_through_s3, migrated, "homes")
    return key | {"name": "second"}


def differences(more, fewer):
    return {name: more[name] - fewer[name] for name in more if more[name] - fewer[name]}


def test_access_after_the_upgrade(tmp_path):
    with OldServer(tmp_path / "server", master_key=False) as server:
        store = Store(server)
        for add in add_grants, add_shares, add_links, add_namespace, add_link_policies, add_policies:
            add(store)
        second_key = add_migrated_user(store)
        before = store.readable()
        server.upgrade()
        after = store.readable()
        store.owner.admin("POST", "keys", json=second_key, expect=412)
    for name, texts in before.items():
        print(
            f"{name}: keeps {json.dumps(sorted(after[name]))}, loses {json.dumps(sorted(texts - after[name]))}"
        )

    closed = {"user without grants", "unrelated tenant", "former viewer", "link to a replaced folder"}
    assert {name for name, texts in before.items() if not texts} == closed
    # The readers reach snapshots and the trash, so a change of access there would show.
    assert {"minutes", "corrected minutes", "first scan"} <= after["owner's key"]
    assert {"moved", "deleted", "lab draft"} <= after["partner's key"]
    assert after["late viewer"] == after["late group member"] == {"kept", "moved", "deleted"}
    assert differences(after, before) == {}
    assert differences(before, after) == {
        name: texts for step in LOSSES.values() for name, texts in step.items()
    }


def test_the_changelog_names_each_loss_of_access():
    newest_release = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert [step for step in LOSSES if step not in " ".join(newest_release.split())] == []
