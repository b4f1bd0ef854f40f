"""Migrates the accounts of a real MinIO, and sends the same requests to both stores with each key."""

import base64
import hashlib
import json
import os
import random
import re
import secrets
import subprocess
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest
from bench.processes import Group
from bench.servers import minio_s3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import REGION, client, error_code, native
from issuer import Issuer
from servers import ROOT, hay_binary
from test_sessions import allow, deny, listing, policy

pytestmark = pytest.mark.interop

BUCKETS = ["photos", "logs"]
FOLDERS = ["photos/ann", "photos/secret", "logs/ann"]
HEX_ID = "0123456789abcdef0123456789abcdef"
EXPIRY = (datetime.now(UTC) + timedelta(days=30)).strftime("%Y-%m-%dT%H:%M:%SZ")
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
POLICIES = {
    "home": [
        allow(["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "photos/${aws:username}/*"),
        listing("photos", "${aws:username}"),
    ],
    # For MinIO, this resource includes the bucket itself.
    "photos": [allow("s3:*", "photos/*")],
    "logs": [allow(["s3:GetObjectVersion", "s3:List*"], "lo*")],
    "guard": [
        deny("s3:GetObject", "*/secret/*"),
        deny("s3:DeleteObjectVersion", "*"),
        deny("s3:ListBucket", "logs/*"),
    ],
    "local": [
        allow("s3:GetObject", "*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}),
        deny("s3:*", "logs/*", Condition={"Bool": {"aws:SecureTransport": "false"}}),
    ],
    "except": [{"Effect": "Allow", "Action": "s3:Get*", "NotResource": "arn:aws:s3:::photos/*"}],
    "agent": [deny("s3:*", "*", Condition={"StringLike": {"aws:UserAgent": "curl*"}})],
    "claim": [allow("s3:*", "photos/${jwt:preferred_username}/*")],
}
USERS = {
    "ann": "home",
    "shop": "photos",
    "guarded": "readwrite guard",
    "reader": "readonly",
    "writer": "writeonly",
    "admin": "consoleAdmin",
    "local@example.com": "local",
    HEX_ID: "except",
    "member": "",
    "idle": "",
    "off": "readwrite",
    "former": "readwrite",
    "weak": "readonly",
    "no:colon": "readonly",
    "agent": "readwrite agent",
    "claim": "claim",
}
GROUPS = {"staff": ("logs", ["ann", "member"]), "closed": ("readonly", ["former"])}
# The parent, which is None for the root user, and the account's own policy.
SERVICE_ACCOUNTS = {
    "ann-all": ("ann", []),
    "ann-wide": ("ann", [allow("s3:*Object", "photos/*"), listing("photos", "*")]),
    "guarded-photos": ("guarded", [allow("s3:*", "photos", "photos/*"), deny("s3:PutObject", "*/ann/*")]),
    "ann-versions": ("ann", [allow("s3:ListBucketVersions", "*")]),
    "root-all": (None, []),
    "root-logs": (None, [allow("s3:Get*", "logs/*")]),
    "weak-child": ("weak", []),
    "expiring": ("shop", []),
    "shop-off": ("shop", []),
    "shop-overlap": ("shop", [allow("s3:GetObject", "*/ann/*")]),
    "off-child": ("off", []),
    "agent-child": ("agent", [allow("s3:GetObject", "*")]),
}
LEFT_OUT = {
    "idle": "allow no S3 request",
    "off": "disabled",
    "former": 'group "closed" is disabled',
    "weak": "secret is weak",
    "no:colon": "access key id",
    "agent": "aws:UserAgent",
    "claim": "variable",
    "shop-off": "disabled",
    "shop-overlap": "overlap",
    "off-child": "disabled",
    "agent-child": "aws:UserAgent",
}
# Each migrated key takes about 200 requests, so only the soak test has them all.
MAIN_KEYS = {"ann", "shop", "guarded", "member", "off", "former", "agent", "ann-wide", "expiring", "shop-off"}
ALL_KEYS = {*USERS, *SERVICE_ACCOUNTS}
# For a request that only MinIO allows, the report must have this text about the key or about all keys.
REPORTED_LOSSES = {
    "put with tags": "s3:PutObjectTagging",
    "put with ACL": "sets an ACL",
    "get missing": "403 instead of 404",
    "delete version": "s3:DeleteObjectVersion",
    "list versions": "s3:ListBucketVersions",
    "delete bucket": "s3:DeleteBucket",
    "create bucket": "is not migrated",
    "see bucket": "ListBuckets",
}


class Store:
    def __init__(self, url, owner):
        self.url, self.owner = url, owner

    def send(self, key, method, target, body="", headers=None):
        digest = base64.b64encode(hashlib.md5(body.encode()).digest()).decode()
        request = AWSRequest(
            method, f"{self.url}/{target}", {"Content-MD5": digest, **(headers or {})}, body.encode()
        )
        if key:
            S3SigV4Auth(Credentials(*key), "s3", REGION).add_auth(request)
        # MinIO sometimes resets a connection that is used again.
        with closing(HTTPConnection(self.url.removeprefix("http://"), timeout=60)) as connection:
            connection.request(method, f"/{target}", body, dict(request.headers))
            response = connection.getresponse()
            status, text = response.status, response.read().decode()
        return SimpleNamespace(status_code=status, ok=status < 300, text=text, headers=response.headers)

    def prepare(self, *request):
        response = self.send(self.owner, *request)
        assert response.ok, response.text
        return response

    def folder_requests(self, folder):
        bucket, prefix = folder.split("/")
        old, new = f"{folder}/old", f"{folder}/new"
        version = f"{new}?versionId=" + self.prepare("PUT", new).headers["x-amz-version-id"]
        upload = (
            f"{new}?uploadId=" + re.search("<UploadId>(.*?)<", self.prepare("POST", f"{new}?uploads").text)[1]
        )
        return {
            "get": ("GET", old),
            "get missing": ("GET", f"{folder}/missing"),
            "get version": ("GET", version),
            "get attributes": ("GET", f"{old}?attributes", "", {"x-amz-object-attributes": "ETag"}),
            "get ACL": ("GET", f"{old}?acl"),
            "get tags": ("GET", f"{version}&tagging"),
            "put tags": ("PUT", f"{version}&tagging", TAGS),
            "delete tags": ("DELETE", f"{new}?tagging"),
            "put": ("PUT", new),
            "put with tags": ("PUT", new, "", {"x-amz-tagging": "a=b"}),
            "put with ACL": ("PUT", f"{folder}/public", "", {"x-amz-acl": "public-read"}),
            "copy": ("PUT", new, "", {"x-amz-copy-source": "photos/secret/old"}),
            "put part": ("PUT", f"{upload}&partNumber=1", "part"),
            "list parts": ("GET", upload),
            "abort upload": ("DELETE", upload),
            "delete version": ("DELETE", version),
            "delete": ("DELETE", new),
            "delete batch": (
                "POST",
                f"{bucket}?delete",
                f"<Delete><Object><Key>{prefix}/new</Key></Object></Delete>",
            ),
            "list": ("GET", f"{bucket}?list-type=2&max-keys=1&prefix={prefix}%2F"),
            "list versions": ("GET", f"{bucket}?versions&max-keys=1&prefix={prefix}%2F"),
        }

    def decisions(self, key):
        """Returns whether the key may make each request, by its name and place."""
        table = {folder: self.folder_requests(folder) for folder in FOLDERS}
        table |= {bucket: bucket_requests(bucket) for bucket in BUCKETS}
        table["fresh"] = {"create bucket": ("PUT", "fresh")}
        allowed = {}
        for place, named in table.items():
            for name, request in named.items():
                response = self.send(key, *request)
                assert response.status_code in (200, 204, 403, 404, 409), (self.url, request, response.text)
                allowed[name, place] = response.status_code != 403 and "AccessDenied" not in response.text
        for folder in FOLDERS:
            # A key that may only list gets 404 here and 403 from MinIO. The listing tells it the same.
            allowed["get missing", folder] |= allowed["list", folder]
        self.send(self.owner, "DELETE", "fresh")
        listed = self.send(key, "GET", "").text
        allowed |= {("see bucket", bucket): f"<Name>{bucket}<" in listed for bucket in BUCKETS}
        return allowed | {
            ("publish", folder): self.send(None, "GET", f"{folder}/public").ok for folder in FOLDERS
        }


def bucket_requests(bucket):
    settings = ["location", "versioning", "policy", "acl", "tagging", "lifecycle", "object-lock", "uploads"]
    return {f"get {name}": ("GET", f"{bucket}?{name}") for name in settings} | {
        "head": ("HEAD", bucket),
        "list": ("GET", f"{bucket}?max-keys=1"),
        "put versioning": ("PUT", f"{bucket}?versioning", VERSIONING),
        "put tagging": ("PUT", f"{bucket}?tagging", TAGS),
        "delete lifecycle": ("DELETE", f"{bucket}?lifecycle"),
        "delete bucket": ("DELETE", bucket),
    }


class Move:
    """A MinIO with two buckets, and the server to which it moves."""

    def __init__(self, server, minio, directory):
        self.server, self.directory, self.secrets = server, directory, {}
        self.old = Store(f"http://{minio.address}", minio.s3_key)
        root, secret = minio.s3_key
        self.environment = {
            "HOME": str(directory),
            "PATH": os.environ["PATH"],
            "MC_HOST_old": f"http://{root}:{secret}@{minio.address}",
            "HAY_SERVER": server.native_url,
            "HAY_TOKEN": server.admin_token,
            "HAY_SOURCE_ACCESS_KEY_ID": root,
            "HAY_SOURCE_SECRET_ACCESS_KEY": secret,
        }
        for bucket in BUCKETS:
            self.old.prepare("PUT", bucket)
            self.old.prepare("PUT", f"{bucket}?versioning", VERSIONING)
        for folder in FOLDERS:
            self.old.prepare("PUT", f"{folder}/old", folder)

    def run(self, *command, code=0):
        done = subprocess.run(
            command, cwd=self.directory, env=self.environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def mc(self, command, *arguments):
        self.run(ROOT / ".cache/mc/bin/mc", "admin", *command.split(), "old", *arguments)

    def policy_file(self, statements):
        (self.directory / "policy.json").write_text(policy(*statements))
        return "policy.json"

    def add_user(self, name, *policies):
        self.secrets[name] = "weak-1234" if name == "weak" else secrets.token_hex(16) + "/+$"
        self.mc("user add", name, self.secrets[name])
        if policies:
            self.mc("policy attach", *policies, "--user", name)

    def add_account(self, name, parent, statements):
        self.secrets[name] = secrets.token_hex(20)
        flags = ["--access-key", name, "--secret-key", self.secrets[name]]
        flags += ["--policy", self.policy_file(statements)] if statements else []
        flags += ["--expiry", EXPIRY] if name == "expiring" else []
        self.mc("user svcacct add", parent or self.old.owner[0], *flags)

    def admin(self, method, path, **options):
        return native(self.server, self.server.admin_token, method, path, **options)

    def migrate(self, *flags, code=0):
        target = ["--to", self.server.s3_url, "--tenant", "acme"]
        done = self.run(hay_binary(), "migrate", self.old.url, *target, "--json", *flags, code=code)
        assert not [secret for secret in self.secrets.values() if secret in done.stdout + done.stderr]
        return done

    def finish_and_compare(self):
        """Returns the report about each key that was left out."""
        finished = json.loads(self.migrate("--finish", "--allow-incomplete").stdout)
        notes = finished["differences"]
        causes = {note["subject"]: note["text"] for note in finished["left_out"]}
        made = self.admin("POST", "keys", json={"tenant": "acme", "name": "owner", "access": "write"}).json()
        new = Store(self.server.s3_url, (made["access_key_id"], made["token"]))
        for user in self.admin("GET", "users", params={"tenant": "acme"}).json()["users"]:
            second = {"tenant": "acme", "name": "second", "access": "read", "user": user["name"]}
            self.admin("POST", "keys", json=second, expect=412)
        left_out, unreported, outcomes = {}, [], set()
        for key in [*self.secrets.items(), None]:
            name = key and key[0]
            report = "\n".join(
                note["text"] for note in notes if note["subject"] in (f"key {name}", "all keys")
            )
            if f"key {name}" in causes:
                left_out[name] = causes[f"key {name}"]
                assert error_code(new.send(key, "GET", "photos/ann/old")) == "InvalidAccessKeyId"
                continue
            before, after = self.old.decisions(key), new.decisions(key)
            outcomes |= {(request, is_allowed) for (request, _), is_allowed in after.items()}
            for request in before:
                is_reported = request[0] in REPORTED_LOSSES and REPORTED_LOSSES[request[0]] in report
                if after[request] != before[request] and (after[request] or not is_reported):
                    unreported.append(f"{name} {'gains' if after[request] else 'loses'} {request}")
        assert not unreported, "\n".join(unreported)
        never_allowed = {request for request, _ in outcomes if (request, True) not in outcomes}
        assert never_allowed <= {"publish", "put with ACL"}
        return left_out


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with Issuer(tmp_path_factory.mktemp("issuer")) as issuer:
        yield issuer
        issuer.shutdown()


@pytest.fixture
def move(new_server, issuer, tmp_path):
    group = Group(tmp_path / "minio")
    try:
        with new_server(*issuer.flags, https=False) as server:
            yield Move(server, minio_s3(group, ROOT / ".cache/minio/bin/minio"), tmp_path)
    finally:
        group.remove()


@pytest.mark.parametrize(
    "names", [MAIN_KEYS, pytest.param(ALL_KEYS, marks=pytest.mark.soak)], ids=["main", "all"]
)
def test_no_key_gains_access_or_loses_any_unreported(move, names):
    for name, statements in POLICIES.items():
        move.mc("policy create", name, move.policy_file(statements))
    for name, policies in USERS.items():
        if name in names:
            move.add_user(name, *policies.split())
    for name, (attached, members) in GROUPS.items():
        move.mc("group add", name, *members)
        move.mc("policy attach", attached, "--group", name)
    for name, (parent, statements) in SERVICE_ACCOUNTS.items():
        if name in names:
            move.add_account(name, parent, statements)
    move.mc("user disable", "off")
    move.mc("group disable", "closed")
    move.mc("user svcacct disable", "shop-off")
    # MinIO applies neither statement to a signed request.
    public = [
        allow("s3:GetObject", "logs/ann/old", Principal="*"),
        deny("s3:PutObject", "logs/*", Principal="*"),
    ]
    move.old.prepare("PUT", "logs?policy", policy(*public))

    left_out = move.finish_and_compare()
    assert left_out.keys() == LEFT_OUT.keys() & names
    for name, report in left_out.items():
        assert LEFT_OUT[name] in report
        if "disabled" in LEFT_OUT[name]:
            assert move.old.send((name, move.secrets[name]), "GET", "photos/ann/old").status_code == 403
    keys = move.admin("GET", "keys", params={"tenant": "acme"}).json()["keys"]
    assert {key["name"]: key["expires_at"] for key in keys if key["expires_at"]} == {
        "expiring": EXPIRY.replace("Z", ".000Z")
    }
    key = {"tenant": "acme", "name": "later", "user": "shop", "access": "write"}
    later = move.admin("POST", "policy-keys", json={"key": key, "policy": policy(allow("s3:*", "*"))})
    buckets = client(move.server, SimpleNamespace(**later.json())).list_buckets()["Buckets"]
    assert [bucket["Name"] for bucket in buckets] == ["photos"]


def test_existing_user_of_the_same_name_gains_nothing(move, issuer):
    move.add_user("ann", "readwrite")
    move.admin("POST", "tenants", json={"name": "acme"})
    move.admin("POST", "users", json={"tenant": "acme", "name": "ann"})
    key = move.admin(
        "POST", "keys", json={"tenant": "acme", "name": "desk", "user": "ann", "access": "write"}
    )
    identity = {"issuer": issuer.url, "subject": "7"}
    move.admin("POST", "users/ann/identities?tenant=acme", json=identity)
    refused = move.migrate("--finish", code=1)
    for credential in ("desk", "OpenID Connect identity"):
        assert f"{credential} would gain access" in refused.stdout + refused.stderr
    assert client(move.server, SimpleNamespace(**key.json())).list_buckets()["Buckets"] == []


def test_the_successor_of_a_revoked_key_gains_nothing(move):
    move.add_user("ann", "readwrite")
    move.admin("POST", "tenants", json={"name": "acme"})
    move.admin("POST", "users", json={"tenant": "acme", "name": "ann"})
    owner = {"tenant": "acme", "user": "ann", "access": "write"}
    imported = {"name": "ann", "access_key_id": "ann", "secret_access_key": move.secrets["ann"]}
    move.admin("POST", "imported-keys", json=owner | imported)
    move.admin("DELETE", "keys/ann?tenant=acme")
    move.admin("POST", "keys", json=owner | {"name": "desk"})
    assert "desk would gain access" in move.migrate("--dry-run", code=6).stdout
    refused = move.migrate("--finish", code=1)
    assert "desk would gain access" in refused.stdout + refused.stderr


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(3))
def test_random_policies(move, seed):
    rng = random.Random(seed)
    actions = [
        "*",
        "*",
        "Get*",
        "Put*",
        "List*",
        "Delete*",
        "*Object",
        "*Version*",
        "*Tagging",
        "*Bucket*",
        "GetObjectVersion",
        "DeleteObjectVersion",
        "ListBucket",
        "ListBucketVersions",
        "GetBucketPolicy",
    ]
    resources = [
        "*",
        "*/*",
        "photos",
        "photos/",
        "photos/*",
        "pho*",
        "*s",
        "photos/ann/*",
        "logs/*",
        "logs/ann/old",
        "*/old",
        "fresh",
    ]

    def statement(effect):
        element = rng.choice(["Resource"] * 5 + ["NotResource"])
        arns = [f"arn:aws:s3:::{name}" for name in rng.sample(resources, rng.randint(1, 2))]
        return {"Effect": effect, "Action": [f"s3:{name}" for name in rng.sample(actions, 2)], element: arns}

    def statements():
        return [statement(effect) for effect in ["Allow", "Allow", "Deny"][: rng.randint(1, 3)]]

    move.add_user("all", "readwrite")
    for number in range(20):
        name = f"user-{number}"
        move.mc("policy create", name, move.policy_file(statements()))
        move.add_user(name, name)
        move.add_account(f"account-{number}", name, statements())
    assert len(move.finish_and_compare()) < 20
