"""After random changes, no one reads a file that left a folder before they had access to it, or that a share or
link never offered.

Every write has its own size, so a size identifies a content. The other property tests check access to the
tree. This one notes what each reader could read there, and holds every other way to a file against that.
"""

import itertools
import os
import random
import re
import time
from collections import Counter
from dataclasses import dataclass
from io import BytesIO
from posixpath import dirname
from zipfile import ZipFile

import pytest
import requests

from harness import Tenant, unique
from test_access_review import items
from test_link_binding import GRACE_S

WEIGHTS = {"write": 4, "backdate": 2, "overwrite": 2, "move_file": 3, "move_folder": 4, "delete": 4}
WEIGHTS |= {"snapshot": 3, "restore": 2, "grant": 4, "revoke": 2, "membership": 2}
WEIGHTS |= {"share_folder": 2, "share_file": 1, "share_snapshot": 1}
WEIGHTS |= {"link_folder": 1, "link_file": 2, "presign_folder": 1}
# A run must see each of these both give and withhold a file.
WAYS = ["snapshot", "trash", "share", "folder link", "file link"]
# There are few names, so that a path often passes to another folder.
FOLDERS = ["one/", "two/", "six/", "one/in/", "two/in/"]
SAVED_CHECKS_PER_STEP = 2


def is_snapshot(address):
    return address.startswith("tenant:/@v")


@dataclass
class Offer:
    """A share or a public link of a folder or file."""

    path: str
    # None for a snapshot, which never changes.
    entry: str | None
    made: dict
    # For a share: the sizes, by relative path, of the files that have been there ever since its creation.
    files: dict
    # For a file's link: whether its path has ever been vacant.
    has_left: bool = False


class History:
    """The server may refuse a step."""

    def __init__(self, server, http, choices, counts):
        self.server, self.http, self.choices, self.counts = server, http, choices, counts
        self.pick, self.sizes = choices.choice, itertools.count(1)
        self.owner, self.partner = Tenant(server), Tenant(server)
        self.user, self.member = self.owner.new_user(), self.owner.new_user()
        self.grantees = [f"user:{self.user.user}", "group:team", f"tenant:{self.partner.name}"]
        self.seen = {reader: set() for reader in (self.user, self.member, self.partner)}
        # Sizes by path, and the path of each entry by its id.
        self.files, self.paths = {}, {}
        # The address and size of each file in a snapshot or the trash, and the addresses of those sets.
        self.saved, self.sets = {}, []
        self.grants, self.shares, self.folder_links, self.file_links = [], [], [], []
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

    def backdate(self):
        """Writes as a migration does."""
        size = next(self.sizes)
        headers = {
            "x-hay-original-time": "1000000000000",
            "x-hay-administrator-token": self.server.admin_token,
        }
        path = f"/{self.pick(FOLDERS)}b{size}"
        print("PUT", path, "backdated")
        return self.owner.request("PUT", path, bytes(size), headers)

    def overwrite(self):
        return self.change("PUT", f"files/{self.file()}", data=bytes(next(self.sizes)))

    def move_file(self):
        body = {"from": self.file(), "to": f"{self.pick(FOLDERS)}m{next(self.sizes)}"}
        return self.change("POST", "rename", json=body)

    def move_folder(self):
        folders = [path for path in self.paths.values() if path.endswith("/")]
        source = self.pick(folders or ["none/"])
        targets = [path for path in FOLDERS if path not in folders]
        targets += [f"{self.pick(FOLDERS)}d{next(self.sizes)}/", f"away{next(self.sizes)}/"]
        target = self.pick([path for path in targets if not path.startswith(source)])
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
        to = self.pick(self.grantees)
        self.grants.append({"path": self.pick(FOLDERS), "to": to, "permission": "editor"})
        return self.change("POST", "permissions", json=self.grants[-1])

    def revoke(self):
        return self.grants and self.change("DELETE", "permissions", params=self.grants.pop(0))

    def membership(self):
        member, token = {"member": f"user:{self.member.user}"}, self.server.admin_token
        route = f"groups/team/members?tenant={self.owner.name}"
        left = self.send(token, "DELETE", route, params=member)
        print("the member", "leaves" if left else "joins")
        return left or self.send(token, "POST", route, json=member)

    def offer(self, route, path, offers):
        if made := self.change("POST", route, json={"path": path}):
            entry = next(entry for entry, at in self.paths.items() if at == path)
            offers.append(Offer(path, entry, made.json(), self.below(path)))
        return made

    def share_folder(self):
        return self.offer("shares", self.pick(FOLDERS), self.shares)

    def share_file(self):
        return self.offer("shares", self.file(), self.shares)

    def share_snapshot(self):
        address = self.pick([address for address in self.sets if is_snapshot(address)] or ["none"])
        if made := self.change("POST", "shares", json={"path": address}):
            self.shares.append(Offer(address, None, made.json(), self.files_in(self.owner, address)))
        return made

    def link_folder(self):
        return self.offer("public-links", self.pick(FOLDERS), self.folder_links)

    def presign_folder(self):
        return self.offer("presign", self.pick(FOLDERS), self.folder_links)

    def link_file(self):
        return self.offer("public-links", self.file(), self.file_links)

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
        for share in (share for share in self.shares if share.entry):
            present = self.below(self.paths.get(share.entry, "none"))
            share.files = dict(share.files.items() & present.items())
        for link in self.file_links:
            link.has_left |= link.path not in self.files

    def check_saved(self, address):
        for reader, seen in self.seen.items():
            size = self.read(reader, address)
            assert size is None or size in seen, f"{reader.user or 'the partner'} reads {address}"
            self.counts["snapshot" if is_snapshot(address) else "trash", size is not None] += 1

    def is_in_place(self, offer):
        return offer.entry is None or self.paths.get(offer.entry) == offer.path

    def check_share(self, share):
        is_folder = share.path.endswith("/")
        target = unique("import") + ("/" if is_folder else "")
        body = {"share_ref": share.made["share_ref"], "target_path": target}
        response = self.send(self.partner.token, "POST", "imports", json=body)
        assert response.ok == (self.is_in_place(share) and (is_folder or bool(share.files))), share
        present = self.below(share.path) if share.entry else share.files
        if response:
            if is_folder:
                assert self.files_in(self.partner, target) == share.files, share
            else:
                assert len(self.send(self.partner.token, "GET", f"files/{target}").content) == share.files[""]
            left_out = response.json()["left_out"]
            assert left_out == len(present) - len(share.files), share
            self.counts["share", left_out == 0] += 1
        if present and share.entry:
            path = self.pick(list(present))
            listed = items(self.owner.native, "permissions/readers", path=share.path + path)
            is_listed = f"share {share.made['id']}" in [item["via"] for item in listed]
            assert is_listed == (response.ok and path in share.files), (share, path)

    def follow(self, link, **params):
        response = self.http.get(self.server.native_urls[-1] + link.made["url"], params=params, timeout=60)
        assert response.ok or response.status_code == 404, response.text
        return response

    def check_folder_link(self, link):
        response, present = self.follow(link), self.below(link.path)
        assert response.ok == self.is_in_place(link), link
        if response:
            members = ZipFile(BytesIO(response.content)).infolist()
            assert {at.filename: at.file_size for at in members if not at.is_dir()} == present, link
        if present:
            assert self.follow(link, entry=self.pick(list(present))).ok == response.ok, link
            self.counts["folder link", response.ok] += 1

    def check_file_link(self, link):
        # The link survives if the name returns within seconds, so either answer is right once it has left.
        if response := self.follow(link):
            assert len(response.content) == self.files.get(link.path), link
        else:
            assert link.has_left, link
        if not link.has_left:
            self.counts["file link", True] += 1

    def run(self, steps):
        checks = [
            (self.check_share, self.shares),
            (self.check_folder_link, self.folder_links),
            (self.check_file_link, self.file_links),
        ]
        # Without early access, nearly every check would be a refusal.
        opening = ["snapshot", "membership", "grant", "grant", "grant", "snapshot"]
        for name in opening + self.choices.choices(list(WEIGHTS), list(WEIGHTS.values()), k=steps):
            if getattr(self, name)():
                self.counts[name] += 1
                self.observe()
                sample_size = min(len(self.saved), SAVED_CHECKS_PER_STEP)
                for address in self.choices.sample(list(self.saved), sample_size):
                    self.check_saved(address)
                for check, offers in checks:
                    if offers:
                        check(self.pick(offers))
        self.provoke_leaks()
        for address in self.saved:
            self.check_saved(address)
        for check, offers in checks:
            for offer in offers:
                check(offer)

    def provoke_leaks(self):
        """Chance alone rarely deletes a linked file, or grants the folder of a deleted one."""
        for link in self.file_links[::2]:
            self.change("DELETE", f"files/{link.path}")
        self.ended_at = time.monotonic()
        self.observe()
        for folder, to in itertools.product(FOLDERS, self.grantees):
            self.change("POST", "permissions", json={"path": folder, "to": to, "permission": "editor"})
        self.observe()

    def reuse_linked_names(self):
        """No link serves a file that takes its name after the grace period, or a later folder."""
        time.sleep(max(0, self.ended_at + GRACE_S + 0.5 - time.monotonic()))
        for link in (link for link in self.file_links if link.path not in self.files):
            self.owner.file("PUT", link.path, data=bytes(next(self.sizes)))
            assert not self.follow(link), link
            self.counts["file link", False] += 1
        for link in self.folder_links:
            self.change("POST", "rename", json={"from": link.path, "to": f"away{next(self.sizes)}/"})
            self.owner.file("PUT", f"{link.path}later", data=bytes(next(self.sizes)))
            assert not self.follow(link), link
            self.counts["folder link", False] += 1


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
        runs = [History(server, http, choices, counts) for _ in range(histories)]
        for history in runs:
            history.run(steps=50)
        # This comes last, so that the histories share one wait.
        for history in runs:
            history.reuse_linked_names()
    missed = {*WEIGHTS, *itertools.product(WAYS, [False, True])} - set(counts)
    assert not missed, f"the run missed a case: {counts}"
