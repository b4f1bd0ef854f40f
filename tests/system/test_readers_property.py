"""After random changes, the listed readers of a file must be exactly those whose real read succeeds."""

import os
import random
from collections import Counter

import pytest
import requests

from harness import Tenant, unique
from test_access import arn, put_policy, statement
from test_access_review import items
from test_sts import manage

WEIGHTS = {"create": 3, "rename": 3, "delete": 1, "grant": 6, "revoke": 2, "membership": 2, "disable": 2}
WEIGHTS |= {"link": 2, "publish": 3, "share": 1, "policy": 3, "acl": 2}
REASONS = {"role", "grant", "group", "link", "share", "namespace", "policy"}


class History:
    """The server may refuse a step. The real reads decide what is correct, so there is no model."""

    def __init__(self, server, http, choices, counts):
        self.server, self.http, self.choices, self.counts = server, http, choices, counts
        self.pick = choices.choice
        self.owner, self.partner = owner, partner = Tenant(server), Tenant(server)
        self.users = [owner.new_user() for _ in range(2)]
        self.foreign_user = partner.new_user()
        self.homes = dict.fromkeys([owner, owner.new_key(access="read"), *self.users], owner)
        self.homes |= dict.fromkeys([partner, self.foreign_user], partner)
        self.ids = {key: key.native("GET", "whoami").json()["principal"] for key in self.homes}
        self.disabled, self.conditional = set(), set()
        self.denied_path, self.denied_user = None, None
        self.grants, self.public_links, self.links, self.shared = [], [], [], []
        for name in "inner", "outer":
            owner.admin("POST", "groups", json={"tenant": owner.name, "name": name})
        for group, member in ("outer", "group:inner"), ("inner", f"user:{self.users[0].user}"):
            manage(owner, "POST", f"groups/{group}/members", json={"member": member})
        space = unique("space")
        owner.native(
            "POST", "namespaces", json={"path": f"/shared/{space}", "members": [f"tenant:{partner.name}"]}
        )
        partner.native("POST", f"namespaces/{space}/join")
        self.bucket = owner.new_bucket()
        # There are few names, so that a path often passes to another directory.
        self.directories = [f"{self.bucket}/{name}/" for name in ("a", "b", "a/b")] + [f"shared/{space}/a/"]
        for directory in self.directories:
            owner.file("PUT", f"{directory}f", data="data")
        self.grants.append({"path": self.directories[0], "permission": "viewer", "to": "group:outer"})
        owner.native("POST", "permissions", json=self.grants[0])

    def send(self, token, method, route, **options):
        url = f"{self.server.native_urls[-1]}/api/nfs/{route}"
        response = self.http.request(
            method, url, headers={"Authorization": f"Bearer {token}"}, timeout=60, **options
        )
        assert response.status_code < 500, response.text
        return response

    def change(self, method, route, key=None, **options):
        response = self.send((key or self.owner).token, method, route, **options)
        print(method, route, options, response.status_code)
        return response

    def path(self):
        return self.pick(self.directories) + self.pick(["", "", "f"])

    def address(self, path):
        return path if path.startswith("shared/") else f"tenant:{self.owner.name}/{path}"

    def create(self):
        return self.change("PUT", f"files/{self.pick(self.directories)}f", data="data")

    def rename(self):
        source, target = self.choices.sample(self.directories[:-1], 2)
        self.change("DELETE", f"files/{target}?recursive=true")
        renamed = self.change("POST", "rename", json={"from": source, "to": target})
        self.change("PUT", f"files/{source}f", data="data")
        return renamed

    def delete(self):
        return self.change("DELETE", f"files/{self.path()}?recursive=true")

    def grant(self):
        partner = f"tenant:{self.partner.name}"
        names = [f"user:{self.pick(self.users).user}", "group:inner", "group:outer", partner, "everybody"]
        grantees = [{"to": to} for to in names] + [{"to": partner, "principal": self.ids[self.foreign_user]}]
        self.grants.append({"path": self.path(), "permission": "viewer", **self.pick(grantees)})
        expiry = self.pick([{}, {"expires_at": "2099-01-01T00:00:00Z"}])
        return self.change("POST", "permissions", json=self.grants[-1] | expiry)

    def revoke(self):
        return self.grants and self.change("DELETE", "permissions", params=self.grants.pop())

    def membership(self):
        member = {"member": f"user:{self.pick(self.users).user}"}
        route = f"groups/{self.pick(['inner', 'outer'])}/members?tenant={self.owner.name}"
        token = self.server.admin_token
        return self.send(token, "DELETE", route, params=member) or self.send(
            token, "POST", route, json=member
        )

    def disable(self):
        key = self.pick([key for key, home in self.homes.items() if key is not home])
        self.disabled ^= {key}
        route = f"users/{key.user}" if key.user else f"keys/{key.name}"
        return manage(self.homes[key], "POST", f"{route}/{'disable' if key in self.disabled else 'enable'}")

    def link(self):
        source, name = self.pick(self.directories), unique("link")
        self.links.append(name)
        body = {"source": self.address(source), "target": f"tenant:{self.partner.name}/{name}"}
        return self.send(self.server.admin_token, "POST", "symlinks", json=body)

    def publish(self):
        path, key = self.path(), self.pick([self.owner, self.pick(list(self.homes))])
        route = f"public-links?follow_name={self.pick(['true', 'false'])}"
        if made := self.change("POST", route, key, json={"path": self.address(path)}):
            self.public_links.append((path, made.json()))
        return made

    def share(self):
        self.shared.append(self.path())
        return self.change("POST", "shares", json={"path": self.shared[-1]})

    def policy(self):
        user = self.pick(self.users)
        rules, self.conditional = [], set()
        for effect in "Allow", "Deny":
            path = self.pick(self.directories[:-1])
            named = self.pick([None, user, user])
            principal = arn(self.owner, named) if named else "*"
            rules.append(statement(effect, principal, "s3:GetObject", f"{path}*"))
            if effect == "Deny":
                self.denied_path, self.denied_user = path, named
            if operator := self.pick([None, None, "IpAddress", "NotIpAddress"]):
                rules[-1]["Condition"] = {operator: {"aws:SourceIp": "127.0.0.0/8"}}
                self.conditional.add(path)
        print(rules)
        put_policy(self.owner.s3, self.bucket, *rules)
        return True

    def acl(self):
        user = {"x-amz-grant-read": f"id={self.owner.name}/{self.pick(self.users).user}"}
        headers = self.pick([user, {"x-amz-acl": "public-read"}, {"x-amz-acl": "authenticated-read"}])
        return self.owner.request("PUT", f"/{self.pick(self.directories[:-1])}f?acl", headers=headers)

    def destination(self, link):
        """A link follows its renamed directory, unless another has the old path."""
        address = self.send(self.partner.token, "HEAD", f"files/{link}/").headers.get("x-haystore-link", "")
        return address.removeprefix(f"tenant:{self.owner.name}").removeprefix("/")

    def real_readers(self, path):
        def fetch(url, **options):
            return self.http.get(url, timeout=60, **options).text == "data"

        s3_url = f"{self.server.s3_url}/{path}"
        ends = {name: self.destination(name) for name in self.links}
        linked = [
            f"{name}/{path.removeprefix(to)}" for name, to in ends.items() if to and path.startswith(to)
        ]
        found = {"anonymous": fetch(s3_url)}
        for key, principal in self.ids.items():
            addresses = [self.address(path), *(linked if key is self.partner else [])]
            reads = any(self.send(key.token, "GET", f"files/{address}") for address in addresses)
            found[principal] = reads or fetch(s3_url, headers=key.sign("GET", f"/{path}"))
        for root, link in self.public_links:
            if path.startswith(root):
                params = {"entry": path.removeprefix(root) or None}
                found[f"public link {link['id']}"] = fetch(
                    self.server.native_url + link["url"], params=params
                )
        return {reader for reader, reads in found.items() if reads}

    def readers_in(self, item):
        if item["who"] == "everybody":
            return {principal for key, principal in self.ids.items() if key not in self.disabled}
        return {item["principal"] or item["via"] or item["who"]} - {"administrator"}

    def check(self, path):
        real = self.real_readers(path)
        if self.send(self.owner.token, "HEAD", f"files/{path}").status_code == 404:
            assert not real, path
            return
        listed = items(self.owner.admin, "permissions/readers", path=f"tenant:{self.owner.name}/{path}")
        certain, possible = set(), set()
        for item in listed:
            self.counts[item["reason"]] += 1
            if item["reason"] == "share":
                assert item["condition"] and path.startswith(tuple(self.shared)), item
            elif not item["condition"]:
                certain |= self.readers_in(item)
            else:
                # `everybody` also has a condition if a rule denies one of its principals, even a disabled one.
                denies_disabled = self.denied_user in self.disabled and path.startswith(self.denied_path)
                is_partial = item["who"] == "everybody" and (denies_disabled or self.readers_in(item) - real)
                assert is_partial or path.startswith(tuple(self.conditional)), (path, item)
                self.counts["condition"] += 1
                possible |= self.readers_in(item)
        assert not certain - real, f"{path} lists too many: {listed}"
        assert not real - certain - possible, f"{path} lists too few: {listed}"
        if path.startswith(self.bucket):
            self.check_owners_view(path, listed)

    def check_owners_view(self, path, listed):
        def own(found):
            return [(item["who"], item["reason"]) for item in found if item["tenant"] == self.owner.name]

        seen = items(self.owner.native, "permissions/readers", path=path)
        assert own(seen) == own(listed)
        assert self.foreign_user.user not in str(seen)
        user = f"user:{self.pick(self.users).user}"
        if {(user, "grant"), (user, "group")} & set(own(seen)):
            reachable = items(self.owner.native, "permissions/reachable", principal=user)
            assert any(path.startswith(item["path"]) for item in reachable), (path, reachable)

    def run(self, steps):
        for name in self.choices.choices(list(WEIGHTS), list(WEIGHTS.values()), k=steps):
            if getattr(self, name)():
                print("done:", name)
                self.counts[f"step {name}"] += 1
                for directory in self.choices.sample(self.directories, 2):
                    self.check(f"{directory}f")


@pytest.mark.parametrize(
    "histories",
    [
        pytest.param(2, id="short"),
        pytest.param(50, id="long", marks=[pytest.mark.soak, pytest.mark.timeout(1800)]),
    ],
)
def test_listed_readers_are_those_whose_read_succeeds(server, request, histories):
    is_soak = request.node.get_closest_marker("soak")
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32) if is_soak else 1))
    print(f"To repeat: HAY_SEED={seed}")
    choices, counts = random.Random(seed), Counter()
    with requests.Session() as http:
        http.verify, http.trust_env = server.verify, False
        for _ in range(histories):
            History(server, http, choices, counts).run(steps=50)
    assert set(counts) == {*REASONS, "condition", *(f"step {name}" for name in WEIGHTS)}, (
        "the run missed a case"
    )
