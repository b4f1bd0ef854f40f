"""Users as `hay migrate` creates them: with a grant on a whole bucket, which only their keys' policies narrow."""

import json
import secrets
from types import SimpleNamespace

import pytest

from harness import Key, unique
from issuer import Issuer
from test_key_policies import limited, reads, rotate
from test_sessions import allow, fill, policy, session
from test_undo import hay


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with Issuer(tmp_path_factory.mktemp("issuer")) as issuer:
        yield issuer
        issuer.shutdown()


@pytest.fixture(scope="module")
def server(new_server, issuer):
    with new_server(*issuer.flags) as server:
        yield server


class Accounts:
    def __init__(self, tenant, bucket, directory, issuer):
        self.issuer = issuer
        self.tenant, self.bucket, self.directory = tenant, bucket, directory
        self.admin = SimpleNamespace(server=tenant.server, token=tenant.server.admin_token)
        self.home, self.keys = allow("s3:*", f"{bucket}/in/*"), {}

    def add(self, name, **fields):
        """Adds a key of the user `ann` to the document."""
        made = {"name": name, "access_key_id": unique("id"), "token": secrets.token_hex(20)}
        (self.directory / name).write_text(made["token"])
        self.keys[name] = {"user": "ann", "id": made["access_key_id"], "secret_file": name, **fields}
        return Key(self.tenant.server, made)

    def apply(self, expect=0):
        buckets = {self.bucket: {"grants": {"user:ann": "editor"}}}
        tenant = {"users": {"ann": {}}, "keys": self.keys, "buckets": buckets}
        path = self.directory / "accounts.yaml"
        path.write_text(json.dumps({"tenants": {self.tenant.name: tenant}}))
        return hay(self.admin, "apply", path, expect=expect)

    def create_key(self, expect):
        key = {"tenant": self.tenant.name, "name": unique("key"), "user": "ann", "access": "read"}
        return self.tenant.admin("POST", "keys", json=key, expect=expect)

    def add_identity(self, expect):
        identity = {"issuer": self.issuer.url, "subject": unique("subject")}
        tenant = {"tenant": self.tenant.name}
        return self.tenant.admin("POST", "users/ann/identities", params=tenant, json=identity, expect=expect)

    def require_confined(self):
        assert "--policy" in self.create_key(expect=412).text
        assert "--policy" in self.add_identity(expect=412).text


@pytest.fixture
def accounts(tenant, tmp_path, issuer):
    return Accounts(tenant, fill(tenant, tenant.new_bucket()), tmp_path, issuer)


@pytest.fixture
def key(accounts):
    key = accounts.add("first", policy=policy(accounts.home))
    accounts.apply()
    return key


def test_no_further_credential_reads_more(tenant, accounts, key):
    accounts.require_confined()
    accounts.add("second")
    assert b"--policy" in accounts.apply(expect=1).stderr
    for s3 in key.s3, session(key), session(key, allow("s3:*", "*")):
        assert reads(s3, accounts.bucket) == ["in/a"]
    rotated = rotate(tenant, key)
    rotated.native("POST", "tokens", json={}, expect=403)
    assert reads(rotated.s3, accounts.bucket) == ["in/a"]
    assert reads(limited(tenant, accounts.home, user="ann").s3, accounts.bucket) == ["in/a"]
    accounts.require_confined()


def test_the_limit_outlasts_the_key(tenant, accounts, key):
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    accounts.require_confined()
    for action in "disable", "enable":
        hay(accounts.admin, "user", action, tenant.name, "ann")
        accounts.require_confined()


def test_a_document_can_give_a_new_user_both_kinds_of_key(accounts):
    narrow, wide = accounts.add("a", policy=policy(accounts.home)), accounts.add("b")
    accounts.apply()
    assert [reads(key.s3, accounts.bucket) for key in (narrow, wide)] == [["in/a"], ["in/a", "out/a"]]
    accounts.create_key(expect=201)


def test_a_user_without_an_imported_key_is_not_limited(tenant, accounts):
    accounts.apply()
    limited(tenant, accounts.home, user="ann")
    accounts.create_key(expect=201)
    accounts.add_identity(expect=None)
