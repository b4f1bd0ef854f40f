"""After random changes, no one reads a file that left a folder before they had access to it, or that a share or
link never offered.

Every write has its own size, so a size identifies a content. The other property tests check access to the
tree. This one notes what each reader could read there, and holds every other way to a file against that.
"""

import itertools
import os
import random
import re
from collections import Counter
from dataclasses import dataclass
from posixpath import dirname

import pytest
import requests

from harness import Tenant, unique
from test_access_review import items

WEIGHTS = {
    "write": 6,
    "overwrite": 2,
    "move_file": 3,
    "move_folder": 4,
    "delete": 4,
    "snapshot": 3,
    "restore": 2,
}
WEIGHTS |= {"grant": 4, "revoke": 2, "membership": 2, "share": 2, "publish": 2}
# There are few names, so that a path often passes to another folder.
FOLDERS = ["one/", "two/", "six/", "one/in/", "two/in/"]
SAVED_CHECKS_PER_STEP = 2


@dataclass
class Offer:
    """A share or a public link of a folder or file."""

    path: str
    entry: str
    made: dict
    # For a share: the sizes, by relative path, of the files that have been there ever since its creation.
    files: dict


class History:
    """The server may refuse a step."""

    def __init__(self, server, http, choices, counts):
        self.server, self.http, self.choices, self.counts = server, http, choices, counts
        self.pick, self.sizes = choices.choice, itertools.count(1)
        self.owner, self.partner = Tenant(server), Tenant(server)
        self.user, self.member = self.owner.new_user(), self.owner.new_user()
        self.seen = {reader: set() for reader in (self.user, self.member, self.partner)}
        # Sizes by path, and the path of each entry by its id.
        self.files, self.paths = {}, {}
        # The address and size of each file in a snapshot or the trash, and the addresses of those sets.
        self.saved, self.sets = {}, []
        self.grants, self.shares, self.links = [], [], []
        self.owner.native("PUT", "trash", json={"period_s": "1d"})
        self.owner.admin("POST", "groups", json={"tenant": self.owner.name, "name": "team"})
        for folder in FOLDERS:
            self.owner.file("PUT", f"{folder}first", data=bytes(next(self.sizes)))
        self.observe()

    def send(self, token, method, route, **options):
        url = f"{self.server.native_urls[-1]}/api/nfs/{route}"
        headers = {"Authorization": f"Bearer {token}"}
        response = self.http.request(method, url, headers=headers, timeout=60, **options)
        assert response.status_code < 500, response.text
        return response

    def change(self, method, route, **options):
        response = self.send(self.owner.token, method, route, **options)
        print(method, route, options.get("json", options.get("params", "")), response.status_code)
        return response

    def entries(self, key, folder):
        listed = self.send(key.token, "GET", f"list/{folder}", params={"recursive": "true", "limit": 1000})
        return listed.json()["entries"] if listed else []

    def files_in(self, key, folder):
        found = [entry for entry in self.entries(key, folder) if entry["type"] == "file"]
        return {entry["path"].removeprefix(folder): entry["size"] for entry in found}

    def read(self, reader, address):
        """Returns the size of the file, or None."""
        source, path = re.fullmatch("(tenant:/@.*?/)?(.*)", address).groups("")
        response = self.send(reader.token, "GET", f"files/{source}tenant:{self.owner.name}/{path}")
        return len(response.content) if response else None

    def file(self):
        return self.pick(list(self.files) or ["none"])

    def write(self):
        size = next(self.sizes)
        return self.change("PUT", f"files/{self.pick(FOLDERS)}f{size}", data=bytes(size))

    def overwrite(self):
        return self.change("PUT", f"files/{self.file()}", data=bytes(next(self.sizes)))

    def move_file(self):
        body = {"from": self.file(), "to": f"{self.pick(FOLDERS)}m{next(self.sizes)}"}
        return self.change("POST", "rename", json=body)

    def move_folder(self):
        source = self.pick(FOLDERS)
        target = self.pick([self.pick(FOLDERS), f"{self.pick(FOLDERS)}d{next(self.sizes)}/"])
        return self.change("POST", "rename", json={"from": source, "to": target})

    def delete(self):
        path = self.pick([self.file(), self.file(), self.pick(FOLDERS)])
        return self.change("DELETE", f"files/{path}?recursive=true")

    def snapshot(self):
        name, path = f"v{next(self.sizes)}", self.pick(FOLDERS)
        if made := self.change("POST", "snapshots", json={"name": name, "path": path}):
            self.note_saved(f"tenant:/@{name}/{path}")
        return made

    def restore(self):
        body = {"from": self.pick(self.sets or ["none"]), "to": f"{self.pick(FOLDERS)}r{next(self.sizes)}"}
        body["to"] += "/" if body["from"].endswith("/") else ""
        return self.change("POST", "restore", json=body)

    def grant(self):
        to = self.pick([f"user:{self.user.user}", "group:team", f"tenant:{self.partner.name}"])
        self.grants.append({"path": self.pick(FOLDERS), "to": to, "permission": "editor"})
        return self.change("POST", "permissions", json=self.grants[-1])

    def revoke(self):
        return self.grants and self.change("DELETE", "permissions", params=self.grants.pop(0))

    def membership(self):
        member, token = {"member": f"user:{self.member.user}"}, self.server.admin_token
        route = f"groups/team/members?tenant={self.owner.name}"
        return self.send(token, "DELETE", route, params=member) or self.send(
            token, "POST", route, json=member
        )

    def offer(self, route, path, offers):
        if made := self.change("POST", route, json={"path": path}):
            entry = next(entry for entry, at in self.paths.items() if at == path)
            offers.append(Offer(path, entry, made.json(), self.below(path)))
        return made

    def share(self):
        return self.offer("shares", self.pick(FOLDERS), self.shares)

    def publish(self):
        return self.offer("public-links", self.pick([self.file(), self.pick(FOLDERS)]), self.links)

    def below(self, root):
        is_folder = root.endswith("/")
        inside = [path for path in self.files if path == root or (is_folder and path.startswith(root))]
        return {path.removeprefix(root): self.files[path] for path in inside}

    def note_saved(self, address):
        self.sets.append(address)
        if address.endswith("/"):
            self.saved |= {address + path: size for path, size in self.files_in(self.owner, address).items()}
        else:
            self.saved[address] = self.read(self.owner, address)

    def observe(self):
        entries = self.entries(self.owner, "")
        self.files = {entry["path"]: entry["size"] for entry in entries if entry["type"] == "file"}
        self.paths = {entry["id"]: entry["path"] for entry in entries}
        for item in items(self.owner.native, "trash"):
            if item["address"] not in self.sets:
                self.note_saved(item["address"])
        for reader, seen in self.seen.items():
            # Only folders have grants, so one file stands for its folder.
            unseen = {dirname(path): path for path, size in self.files.items() if size not in seen}
            readable = {folder for folder, path in unseen.items() if self.read(reader, path)}
            seen |= {size for path, size in self.files.items() if dirname(path) in readable}
        for share in self.shares:
            present = self.below(self.paths.get(share.entry, "none"))
            share.files = dict(share.files.items() & present.items())

    def check_saved(self, address):
        for reader, seen in self.seen.items():
            size = self.read(reader, address)
            assert size is None or size in seen, f"{reader.user or 'the partner'} reads {address}"
            self.counts["snapshot" if "/@v" in address else "trash", size is not None] += 1

    def check_share(self, share):
        target = f"{unique('import')}/"
        body = {"share_ref": share.made["share_ref"], "target_path": target}
        response = self.send(self.partner.token, "POST", "imports", json=body)
        assert response.ok == (self.paths.get(share.entry) == share.path), (share, response.text)
        if response:
            assert self.files_in(self.partner, target) == share.files, share
            left_out = response.json()["left_out"]
            assert left_out == len(self.below(share.path)) - len(share.files), share
            self.counts["share", left_out == 0] += 1
        for path in list(self.below(share.path))[:1]:
            listed = items(self.owner.native, "permissions/readers", path=share.path + path)
            is_listed = f"share {share.made['id']}" in [item["via"] for item in listed]
            assert is_listed == (response.ok and path in share.files), (share, path)

    def check_link(self, link):
        for path in self.below(link.path).keys() | link.files.keys():
            url = self.server.native_url + link.made["url"]
            response = self.http.get(url, params={"entry": path or None}, timeout=60)
            if response:
                assert len(response.content) == self.files.get(link.path + path), (link, path)
                # The name of a file may return within seconds, as when an editor saves.
                assert not path or self.paths.get(link.entry) == link.path, (link, path)
            self.counts["link", response.ok] += 1

    def run(self, steps):
        for name in self.choices.choices(list(WEIGHTS), list(WEIGHTS.values()), k=steps):
            if getattr(self, name)():
                self.counts[name] += 1
                self.observe()
                for address in self.choices.sample(
                    list(self.saved), min(len(self.saved), SAVED_CHECKS_PER_STEP)
                ):
                    self.check_saved(address)
                if self.shares:
                    self.check_share(self.pick(self.shares))
                if self.links:
                    self.check_link(self.pick(self.links))
        for address in self.saved:
            self.check_saved(address)


@pytest.mark.parametrize(
    "histories",
    [
        pytest.param(2, id="short"),
        pytest.param(50, id="long", marks=[pytest.mark.soak, pytest.mark.timeout(1800)]),
    ],
)
def test_no_one_reads_a_file_that_was_never_open_to_them(server, request, histories):
    is_soak = request.node.get_closest_marker("soak")
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32) if is_soak else 1))
    print(f"To repeat: HAY_SEED={seed}")
    choices, counts = random.Random(seed), Counter()
    with requests.Session() as http:
        http.verify, http.trust_env = server.verify, False
        for _ in range(histories):
            History(server, http, choices, counts).run(steps=50)
    ways = itertools.product(["snapshot", "trash", "share", "link"], [False, True])
    assert set(counts) == {*WEIGHTS, *ways}, "the run missed a case"
