"""Random changes of identities, grants and the tree. Every credential must have exactly the model's access.

The model is a graph of objects: a saved file points to its directories, and no path decides a grant. A grant
opens a saved file only if it, and any membership that it needs, already did when the file was saved.
"""

import itertools
import json
import math
import os
import random
import re
from collections import Counter
from dataclasses import dataclass, field, replace

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import REGION, Tenant
from test_access import denied
from test_access_lifetime import issue, new_session, server_with_issuer
from test_sts import manage

GROUPS = ["red", "green", "blue"]
# There are few names, so that a path often passes to another directory.
NAMES = ["one", "two", "six"]
ACTIONS = {"GET": "s3:GetObject", "PUT": "s3:PutObject"}
WEIGHTS = {"create": 4, "rename": 6, "delete": 2, "snapshot": 2, "restore": 2, "grant": 6, "revoke": 2}
WEIGHTS |= {"sign_in": 4, "assume": 5, "join": 1, "leave": 2, "disable": 2}
CHECKS_PER_STEP = 12


@dataclass(eq=False)
class Directory:
    """Holds the file `f`. A deleted directory loses its grants, and keeps its last parent."""

    parent: Directory | None
    name: str
    content: str
    grants: dict = field(default_factory=dict)
    granted_at: dict = field(default_factory=dict)
    was_shared: bool = False
    renamed_at: int = -1

    def lineage(self):
        return [self, *(self.parent.lineage() if self.parent else [])]

    @property
    def path(self):
        return path_in(self.parent, self.name)


def path_in(parent, name):
    return f"{parent.path if parent else ''}{name}/"


@dataclass(eq=False)
class Saved:
    root: Directory
    path: str
    # For each original path, its directory and that directory's parents up to `root`.
    origins: dict
    # For each of those directories, its lineage when it was saved.
    holders: dict
    saved_at: int
    prefix: str
    snapshot: str | None


@dataclass
class User:
    account: str
    name: str
    # When the user was added to each group.
    added: dict = field(default_factory=dict)
    # The groups and the number of the newest token that the server has seen.
    claimed: set = field(default_factory=set)
    newest: int = -1
    is_disabled: bool = False


@dataclass
class Credential:
    """An issuer's token, a key, or a session of either. A session shares the `groups` of its source."""

    kind: str
    user: User
    number: int
    groups: set
    token: str | None = field(default=None, repr=False)
    signer: Credentials | None = field(default=None, repr=False)
    # Statements, as (effect, method, path prefix).
    policy: list | None = None

    def may(self, method, directories, resource=None, saved=None):
        if self.policy is not None:
            # A denial for a bucket also covers its snapshots.
            names = {"Allow": resource, "Deny": re.sub(r"_v\d+", "", resource)}
            effects = {
                effect
                for effect, to, start in self.policy
                if to == method and names[effect].startswith(start)
            }
            if effects != {"Allow"}:
                return False
        time = saved.saved_at if saved else math.inf
        # A key has the user's stored memberships, and a later token does not change their starts.
        claimed = self.groups - self.user.added.keys() if self.kind.startswith("key") else self.groups
        groups = claimed | {name for name, added_at in self.user.added.items() if added_at < time}
        subjects = [f"user:{self.user.name}", *(f"group:idp-{name}" for name in groups)]
        above = {at for start in directories for at in start.lineage()}
        if saved:
            above &= set(saved.holders[directories[0]])
        held = {
            at.grants[to] for at in above for to in subjects if to in at.grants and at.granted_at[to] < time
        }
        return not self.user.is_disabled and ("editor" in held or (method == "GET" and "viewer" in held))

    def note_use(self):
        if self.kind == "token" and not self.user.is_disabled and self.number > self.user.newest:
            self.user.newest = self.number
            self.user.claimed.clear()
            self.user.claimed.update(self.groups)


class Workload:
    """Each step changes the server and the model, and returns what it did, or None if it is impossible."""

    def __init__(self, server, http, choices, counts):
        self.server, self.http, self.choices, self.counts = server, http, choices, counts
        self.tenant, self.numbers = Tenant(server), itertools.count()
        self.live, self.saved, self.users, self.credentials = [], [], [], []
        self.tenant.native("PUT", "trash", json={"period_s": "1d"})
        for group in GROUPS:
            self.tenant.admin("POST", "groups", json={"tenant": self.tenant.name, "name": f"idp-{group}"})
        for account in "trainer", "web":
            name = self.native(issue(self.tenant, account=account), "GET", "whoami").json()["user"]
            user, key = User(account, name), self.tenant.new_key(user=name)
            signer = Credentials(key.access_key_id, key.token)
            self.users.append(user)
            self.credentials.append(Credential("key", user, -1, user.claimed, key.token, signer))

    def run(self, steps):
        for name in ["create"] * 5 + self.choices.choices(list(WEIGHTS), list(WEIGHTS.values()), k=steps):
            if done := getattr(self, name)():
                print(name, done)
                self.counts[name] += 1
                for _ in range(CHECKS_PER_STEP):
                    self.check(self.choices.choice(self.credentials))

    def native(self, token, method, path, **options):
        url = f"{self.server.native_urls[-1]}/api/nfs/{path}"
        return self.http.request(
            method, url, headers={"Authorization": f"Bearer {token}"}, timeout=60, **options
        )

    def s3(self, signer, method, resource, data):
        request = AWSRequest(method, f"{self.server.s3_url}/{resource}", data=data)
        S3SigV4Auth(signer, "s3", REGION).add_auth(request)
        return self.http.request(method, request.url, headers=dict(request.headers), data=data, timeout=60)

    def pick(self, items):
        return self.choices.choice(items) if items else None

    def find(self, path):
        return next((directory for directory in self.live if directory.path == path), None)

    def below(self, root):
        return [directory for directory in self.live if root in directory.lineage()]

    def free_places(self, moving=None):
        parents = [None, *(at for at in self.live if moving not in at.lineage())]
        return [place for place in itertools.product(parents, NAMES) if not self.find(path_in(*place))]

    def free_place(self, moving=None):
        """Prefers short paths."""
        places = self.free_places(moving)
        return places and self.choices.choices(places, [len(path_in(*place)) ** -3 for place in places])[0]

    def create(self):
        directory = Directory(*self.free_place(), f"content {next(self.numbers)}")
        self.tenant.file("PUT", directory.path)
        self.tenant.file("PUT", f"{directory.path}f", data=directory.content)
        self.live.append(directory)
        return directory.path

    def rename(self):
        directory = self.pick(self.live)
        if not (place := self.free_place(directory)):
            return None
        body = {"from": directory.path, "to": path_in(*place)}
        self.tenant.native("POST", "rename", json=body)
        directory.parent, directory.name = place
        directory.renamed_at = next(self.numbers)
        return body

    def save(self, root, prefix, snapshot=None):
        inside = self.below(root)
        origins = {start.path: [at for at in start.lineage() if at in inside] for start in inside}
        holders = {start: start.lineage() for start in inside}
        self.saved.append(Saved(root, root.path, origins, holders, next(self.numbers), prefix, snapshot))
        return prefix + root.path

    def snapshot(self):
        root, name = self.pick(self.live), f"v{next(self.numbers)}"
        self.tenant.native("POST", "snapshots", json={"name": name, "path": root.path})
        return self.save(root, f"tenant:/@{name}/", name)

    def delete(self):
        if not (root := self.pick([at for at in self.live if self.below(at) != self.live])):
            return None
        self.tenant.file("DELETE", root.path, params={"recursive": "true"})
        items = self.tenant.native("GET", "trash", params={"path": root.path, "limit": 1000}).json()["items"]
        newest = max(items, key=lambda item: int(item["id"]))
        address = self.save(root, newest["address"].removesuffix(root.path))
        for directory in self.below(root):
            directory.grants.clear()
            self.live.remove(directory)
        return address

    def restore(self):
        if len(self.live) > 20 or not (saved := self.pick(self.saved)):
            return None
        original = [place for place in self.free_places() if path_in(*place) == saved.path]
        parent, name = self.pick([*original, self.free_place()])
        body = {"from": saved.prefix + saved.path, "to": path_in(parent, name)}
        above = parent.lineage() if parent else []
        statuses = {200}
        # The server treats the path to which a snapshot's directory was last renamed like its original path.
        if body["to"] == saved.path or (saved.snapshot and body["to"] == saved.root.path):
            strangers = [at for at in above if at not in saved.root.lineage()]
            if any(at.grants and at.renamed_at > saved.saved_at for at in strangers):
                statuses = {412}
            elif any(at.was_shared for at in strangers):
                # The server may also refuse a recreated directory, or one whose grants were revoked.
                statuses = {200, 412}
        caller = self.pick([credential for credential in self.credentials if credential.token])
        caller.note_use()
        response = self.native(caller.token, "POST", "restore", json=body)
        may_take = caller.may("GET" if saved.snapshot else "PUT", [saved.root], saved=saved)
        if not (may_take and caller.may("PUT", above)):
            assert response.status_code in (403, 404), (caller, body, response.text)
            response = self.native(self.tenant.token, "POST", "restore", json=body)
        assert response.status_code in statuses, (caller, body, response.text)
        if response.ok:
            for path, origins in sorted(saved.origins.items()):
                outer, _, name = (body["to"] + path.removeprefix(saved.path))[:-1].rpartition("/")
                self.live.append(Directory(self.find(f"{outer}/"), name, origins[0].content))
            if not saved.snapshot:
                self.saved.remove(saved)
        return body, response.status_code

    def grant(self):
        directory = self.pick(self.live)
        subjects = [f"group:idp-{name}" for name in GROUPS * 2] + [f"user:{user.name}" for user in self.users]
        if not (to := self.pick([to for to in subjects if to not in directory.grants])):
            return None
        directory.was_shared, directory.granted_at[to] = True, next(self.numbers)
        directory.grants[to] = self.pick(["viewer", "editor"])
        body = {"path": directory.path, "to": to, "permission": directory.grants[to]}
        self.tenant.native("POST", "permissions", json=body)
        return body

    def revoke(self):
        if not (directory := self.pick([at for at in self.live if at.grants])):
            return None
        to, _ = directory.grants.popitem()
        self.tenant.native("DELETE", "permissions", params={"path": directory.path, "to": to})
        return directory.path, to

    def sign_in(self):
        """The server sees the token at its first use, which may follow that of a newer one."""
        user, groups = self.pick(self.users), self.choices.sample(GROUPS, self.choices.randint(0, 3))
        token = issue(self.tenant, *groups, account=user.account)
        self.credentials.append(Credential("token", user, next(self.numbers), set(groups), token))
        return self.credentials[-1]

    def assume(self):
        kind = self.pick(["key", "token"])
        if not (source := self.pick([known for known in self.credentials if known.kind == kind])):
            return None
        arguments = self.server, source.token, source.signer and source.signer.access_key
        if source.user.is_disabled:
            with denied():
                new_session(*arguments)
            return "refused", source
        prefixes = ["", *NAMES, self.pick(self.live).path]
        allowed = [("Allow", method, self.pick(prefixes)) for method in ("GET", "GET", "PUT")]
        policy = self.pick([None, allowed, [*allowed, ("Deny", "GET", self.pick(self.live).path)]])
        statements = [
            {"Effect": effect, "Action": ACTIONS[method], "Resource": f"arn:aws:s3:::{prefix}*"}
            for effect, method, prefix in policy or []
        ]
        options = {"Policy": json.dumps({"Version": "2012-10-17", "Statement": statements})} if policy else {}
        source.note_use()
        made = new_session(*arguments, **options)
        signer = Credentials(made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
        self.credentials.append(
            replace(source, kind=f"{kind} session", token=None, signer=signer, policy=policy)
        )
        return self.credentials[-1]

    def join(self):
        user, group = self.pick(self.users), self.pick(GROUPS)
        manage(self.tenant, "POST", f"groups/idp-{group}/members", json={"member": f"user:{user.name}"})
        now = next(self.numbers)
        # A membership keeps its start, and one that came from a token has none.
        user.added.setdefault(group, -1 if group in user.claimed else now)
        return user.account, group

    def leave(self):
        user = self.pick(self.users)
        if not (group := self.pick(sorted({*user.added, *user.claimed}))):
            return None
        params = {"tenant": self.tenant.name, "member": f"user:{user.name}"}
        self.tenant.admin("DELETE", f"groups/idp-{group}/members", params=params)
        user.added.pop(group, None)
        for groups in [known.groups for known in self.credentials if known.user is user]:
            groups.discard(group)
        return user.account, group

    def disable(self):
        user = self.pick([user for user in self.users if user.is_disabled] or self.users)
        user.is_disabled = not user.is_disabled
        manage(self.tenant, "POST", f"users/{user.name}/{'disable' if user.is_disabled else 'enable'}")
        return user.account, user.is_disabled

    def check(self, credential):
        is_s3 = not credential.token or (credential.signer and self.choices.random() < 0.5)
        saved = self.pick([None, self.pick([item for item in self.saved if item.snapshot or not is_s3])])
        if saved:
            path, origins = self.pick(list(saved.origins.items()))
            method = "GET"
            resource = (path.replace("/", f"_{saved.snapshot}/", 1) if is_s3 else saved.prefix + path) + "f"
        else:
            origins = [self.pick(self.live)]
            method, resource = self.pick(["GET", "GET", "PUT"]), f"{origins[0].path}f"
        data = origins[0].content.encode() if method == "PUT" else b""
        credential.note_use()
        if is_s3:
            response = self.s3(credential.signer, method, resource, data)
        else:
            response = self.native(credential.token, method, f"files/{resource}", data=data)
        is_allowed = credential.may(method, origins, resource, saved)
        context = f"{method} {resource} by {credential}: {response.status_code} {response.text}"
        if is_allowed:
            assert response.ok, f"too little access: {context}"
            assert method == "PUT" or response.text == origins[0].content, context
        else:
            assert response.status_code in (403, 404), f"too much access: {context}"
        place = "tree" if not saved else "snapshot" if saved.snapshot else "trash"
        self.counts.update(
            [("policy" if credential.policy else credential.kind, is_allowed), (place, is_allowed)]
        )


@pytest.mark.parametrize(
    "tenants",
    [
        pytest.param(2, id="short"),
        pytest.param(30, id="long", marks=[pytest.mark.soak, pytest.mark.timeout(1800)]),
    ],
)
def test_credentials_have_the_access_of_their_token_and_the_present_grants(
    new_server, tmp_path, request, tenants
):
    is_soak = request.node.get_closest_marker("soak")
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32) if is_soak else 1))
    flags = f"--backend {request.config.option.backend}{' -m soak' if is_soak else ''}"
    print(f"To repeat: HAY_SEED={seed} .cache/python/bin/pytest 'tests/system/{request.node.nodeid}' {flags}")
    choices, counts = random.Random(seed), Counter()
    with server_with_issuer(new_server, tmp_path) as server, requests.Session() as http:
        http.verify, http.trust_env = server.verify, False
        for number in range(tenants):
            print("tenant", number)
            Workload(server, http, choices, counts).run(steps=100)
    kinds = ["key", "token", "key session", "token session", "policy", "tree", "snapshot", "trash"]
    assert set(counts) == {*WEIGHTS, *itertools.product(kinds, [False, True])}, "the run missed a case"
