"""The provisioner role, and gateways that refuse privileged credentials."""

import json

import pytest
import requests

from grpc_calls import grpc_whoami
from harness import SESSION, Key, Tenant, error_code, fails, native, unique
from observed import eventually
from test_undo import hay

REFUSAL = "--refuse-privileged"


class Provisioner(Tenant):
    def __init__(self, server):
        self.server, self.name = server, unique("shop")
        name = self.name
        self.id = self.admin("POST", "provisioners", json={"name": name}).json()["tenant"]
        made = self.admin("POST", "keys", json={"tenant": name, "name": "main", "access": "write"})
        Key.__init__(self, server, made.json())
        self.name = name

    def create(self):
        """Returns a key of a new tenant. Its `name` and `id` are the tenant's."""
        name = unique("customer")
        created = self.native("POST", "tenants", json={"name": name}).json()
        made = self.native("POST", "keys", json={"tenant": name, "name": "main", "access": "write"})
        key = Key(self.server, made.json())
        key.name, key.id = name, created["tenant"]
        return key

    def assign(self, tenant, **options):
        return self.admin("PUT", f"tenants/{tenant}/provisioner", json={"provisioner": self.name}, **options)


@pytest.fixture
def shop(server):
    return Provisioner(server)


def names(key, **params):
    return [listed["name"] for listed in key.native("GET", "tenants", params=params).json()["tenants"]]


def exported(key):
    return {listed["tenant"]: listed for listed in key.native("GET", "usage/export").json()["tenants"]}


def test_it_manages_its_tenants_with_the_cli(shop):
    name = unique("customer")
    assert json.loads(hay(shop, "--json", "whoami").stdout)["role"] == "provisioner"
    hay(shop, "tenant", "create", name)
    hay(shop, "tenant", "quota", name, "--bytes", "10")
    token = json.loads(hay(shop, "--json", "key", "create", name, "app").stdout)["token"]
    assert not native(shop.server, token, "GET", "whoami").json()["provisioner"]
    native(shop.server, token, "PUT", "files/f", data=b"x")
    assert "quota_exceeded" in native(shop.server, token, "PUT", "files/g", data=b"x" * 10, expect=413).text
    shop.file("GET", f"tenant:{name}/f", expect=404)
    assert json.loads(hay(shop, "--json", "tenant", "show", name).stdout)["provisioner"] == shop.id

    hay(shop, "key", "revoke", name, "app", "--yes")
    native(shop.server, token, "GET", "whoami", expect=401)
    records = shop.admin("GET", "audit", params={"tenant": name}).json()["records"]
    assert {"create_tenant", "set_quota", "create_key", "revoke_key"} <= {r["action"] for r in records}

    shop.admin("POST", f"tenants/{name}/rename", json={"name": f"{name}-2"})
    assert names(shop) == [f"{name}-2"]
    hay(shop, "tenant", "delete", f"{name}-2", "--yes", "--no-wait")
    assert names(shop) == []


def test_suspensions_and_rate_limits_hold_against_it(shop):
    customer = shop.create()
    route = f"tenants/{customer.name}"
    shop.admin("PUT", f"{route}/limits", json={"requests_per_s": 500})
    shop.native("PUT", f"{route}/limits", json={}, expect=403)
    assert shop.native("GET", f"{route}/limits").json()["requests_per_s"] == 500
    shop.native("POST", f"{route}/rename", json={"name": unique("customer")}, expect=403)
    shop.native("POST", f"{route}/suspend", expect=403)

    shop.admin("POST", f"{route}/suspend")
    shop.native("POST", f"{route}/resume", expect=403)
    for dry_run in "true", "false":
        shop.native("DELETE", route, params={"dry_run": dry_run}, expect=403)
    made = shop.native("POST", "keys", json={"tenant": customer.name, "name": "new", "access": "write"})
    native(shop.server, made.json()["token"], "GET", "whoami", expect=403)
    shop.admin("POST", f"{route}/resume")
    shop.native("DELETE", route)


def test_it_cannot_create_a_user_along_with_a_key(shop):
    for tenant in shop.create().name, shop.name:
        key = {"tenant": tenant, "name": "laptop", "access": "write", "user": "ann", "create_user": True}
        shop.native("POST", "keys", json=key, expect=403)
        # Both names are still free.
        shop.admin("POST", "keys", json=key)


def test_it_outlives_its_keys_and_only_they_have_the_role(shop):
    first, second = sorted(shop.create().name for _ in range(2))
    shop.admin("DELETE", "keys/main", params={"tenant": shop.name})
    shop.native("GET", "tenants", expect=401)
    successor = shop.new_key()
    rotated = shop.admin("POST", f"keys/{successor.name}/rotate", params={"tenant": shop.name}, json={})
    successor.token = rotated.json()["token"]
    assert [names(successor, limit=1), names(successor, after=first)] == [[first], [second]]
    successor.native("POST", "keys", json={"name": "twin", "access": "write"}, expect=403)

    reader = shop.new_key(access="read")
    assert names(reader) == [first, second]
    reader.native("POST", "tenants", json={"name": unique("customer")}, expect=403)
    reader.native("POST", "keys", json={"tenant": first, "name": "k", "access": "read"}, expect=403)
    shop.new_user("manager").native("GET", "tenants", expect=403)


def test_an_administrator_assigns_tenants(server, shop, tenant):
    rival, manager = Provisioner(server), tenant.new_user("manager")
    shop.native("GET", f"tenants/{tenant.name}", expect=404)
    assert shop.assign(tenant.name).json()["provisioner"] == shop.id
    assert names(shop) == [tenant.name]
    shop.native("POST", f"keys/{manager.name}/rotate", params={"tenant": tenant.name}, json={}, expect=403)
    shop.native("POST", f"keys/{manager.name}/disable", params={"tenant": tenant.name})

    shop.assign("default", expect=412)
    shop.assign(rival.name, expect=412)
    shop.admin("PUT", f"tenants/{tenant.name}/provisioner", json={"provisioner": "default"}, expect=412)
    shop.admin("DELETE", f"tenants/{shop.name}", expect=412)
    assert names(shop) == [tenant.name], "a refused change keeps the assignment"

    rival.assign(tenant.name)
    assert [names(shop), names(rival)] == [[], [tenant.name]]
    assert [set(exported(shop)), set(exported(rival))] == [set(), {tenant.id}]
    shop.admin("DELETE", f"tenants/{shop.name}")
    rival.admin("PUT", f"tenants/{tenant.name}/provisioner", json={"provisioner": None})
    rival.native("GET", "keys", params={"tenant": tenant.id}, expect=404)
    tenant.native("GET", "whoami")


def test_its_export_has_only_its_tenants_and_keeps_deleted_ones(server, shop):
    kept, deleted = shop.create(), shop.create()
    Provisioner(server).create()
    deleted.file("PUT", "f", data=b"x")
    shop.native("DELETE", f"tenants/{deleted.name}")
    eventually(lambda: not names(shop, deleted="true"))
    found = exported(shop)
    assert {id: listed["name"] for id, listed in found.items()} == {
        kept.id: kept.name,
        deleted.id: deleted.name,
    }
    assert not any(listed["total"].get("tier_bytes") for listed in found.values())


def derived_requests(server, token):
    """Returns the URL and headers of a read of `box/f` with a key, and with each credential that it can make."""

    def made(route, **options):
        return native(server, token, "POST", route, **options).json()

    native(server, token, "PUT", "files/box/f", data=b"x")
    narrow = made("narrow-tokens", json={"path": "/box/", "access": "read"})["token"]
    url = f"{server.native_url}/api/nfs/files/box/f"
    reads = [(url, {"Authorization": f"Bearer {each}"}) for each in (token, made("tokens")["token"], narrow)]
    links = [made(route, json={"path": "/box/f"})["url"] for route in ("presign", "public-links")]
    return reads + [(requests.compat.urljoin(server.native_url, link), {}) for link in links]


def aws(server, service, key_id, secret, session=None):
    credentials = {"aws_access_key_id": key_id, "aws_secret_access_key": secret, "aws_session_token": session}
    return SESSION.client(service, endpoint_url=server.s3_url, **credentials)


def assume_role(key):
    sts = aws(key.server, "sts", key.access_key_id, key.token)
    issued = sts.assume_role(RoleArn=f"arn:aws:iam::{key.name}:role/any", RoleSessionName="test")[
        "Credentials"
    ]
    return aws(key.server, "s3", issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])


def test_a_gateway_refuses_privileged_credentials_on_every_port(new_server):
    with new_server(postgres=False, distributed=False, https=False) as server:
        shop = Provisioner(server)
        customer = shop.create()
        allowed = derived_requests(server, customer.token)
        refused = derived_requests(server, shop.token) + derived_requests(server, server.admin_token)
        refused.append((shop.s3.generate_presigned_url("get_object", {"Bucket": "box", "Key": "f"}), {}))
        session = assume_role(shop)
        for url, headers in refused:
            assert requests.get(url, headers=headers, timeout=60).content == b"x"
        server.kill()
        server.restart(REFUSAL)

        for url, headers in allowed:
            assert requests.get(url, headers=headers, timeout=60).content == b"x"
        for url, headers in refused:
            response = requests.get(url, headers=headers, timeout=60)
            assert (response.status_code, REFUSAL in response.text) == (403, True), url
        native(server, "hay_unknown", "GET", "whoami", expect=401)

        assert grpc_whoami(server, customer.token) == "ok"
        for token in shop.token, server.admin_token:
            assert grpc_whoami(server, token) == "forbidden"

        assert assume_role(customer).get_object(Bucket="box", Key="f")["Body"].read() == b"x"
        for attempt in shop.s3.list_buckets, session.list_buckets, lambda: assume_role(shop):
            with fails("AccessDenied"):
                attempt()
        form = shop.s3.generate_presigned_post("box", "form")
        posted = requests.post(form["url"], data=form["fields"], files={"file": b"x"}, timeout=60)
        assert REFUSAL in posted.text
        dated = {"x-hay-original-time": "1000", "x-hay-administrator-token": server.admin_token}
        response = customer.request("PUT", "/box/dated", b"x", dated)
        assert (error_code(response), REFUSAL in response.text) == ("AccessDenied", True)
