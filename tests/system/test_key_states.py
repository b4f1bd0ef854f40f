"""Disabled keys, the time of a key's last use, and the key and link in request records."""

import json
from types import SimpleNamespace

import requests

from harness import Tenant, client, fails, native
from observed import Cluster, assert_fields, eventually
from test_undo import hay


def state(tenant, key):
    keys = tenant.admin("GET", "keys", params={"tenant": tenant.name}).json()["keys"]
    return next(listed for listed in keys if listed["name"] == key.name)


def post(tenant, path, **options):
    return tenant.admin("POST", path, params={"tenant": tenant.name}, **options)


def fetch(server, url):
    return requests.get(url, verify=server.verify, timeout=60)


def use_another_key(tenant):
    """Returns once the gateway has reported all earlier uses."""
    key = tenant.new_key()
    key.native("GET", "whoami")
    eventually(lambda: state(tenant, key)["last_used"])


def test_only_verified_uses_count(server, tenant, bucket):
    tenant.file("PUT", f"{bucket}/f", data=b"x")
    signer, mistyped, disabled = (tenant.new_key() for _ in range(3))
    with fails("SignatureDoesNotMatch"):
        client(server, SimpleNamespace(access_key_id=mistyped.access_key_id, token="wrong")).list_buckets()
    assert fetch(server, signer.s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "f"})).ok
    post(tenant, f"keys/{disabled.name}/disable")
    disabled.native("GET", "whoami", expect=403)
    use_another_key(tenant)
    assert state(tenant, signer)["last_used"]
    assert [state(tenant, key)["last_used"] for key in (mistyped, disabled)] == [None, None]


def test_last_use_survives_a_restart_and_ends_with_its_key(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        key = tenant.new_user()
        sibling = tenant.new_key(user=key.user)
        key.native("GET", "whoami")
        first_use = eventually(lambda: state(tenant, key)["last_used"])
        server.kill()
        server.restart()
        key.native("GET", "whoami")
        use_another_key(tenant)
        assert state(tenant, key)["last_used"] == first_use, "a use within the hour writes nothing"
        assert state(tenant, sibling)["last_used"] is None
        tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
        assert state(tenant, tenant.new_key(name=key.name))["last_used"] is None


def test_a_key_stays_disabled_until_it_is_enabled(server, tenant):
    key = tenant.new_user()
    tokens = [key.token, key.native("POST", "tokens").json()["token"]]
    post(tenant, f"keys/{key.name}/disable")
    post(tenant, f"users/{key.user}/disable")
    post(tenant, f"users/{key.user}/enable")
    tokens.append(post(tenant, f"keys/{key.name}/rotate", json={}).json()["token"])
    assert state(tenant, key)["disabled"]
    for token in tokens:
        assert "hay key enable" in native(server, token, "GET", "whoami", expect=403).text
    assert key.request("GET", "/").status_code == 403
    tenant.new_key(user=key.user).native("GET", "whoami")

    post(tenant, f"users/{key.user}/disable")
    post(tenant, f"keys/{key.name}/enable")
    key.native("GET", "whoami", expect=403)
    post(tenant, f"users/{key.user}/enable")
    for token in tokens:
        native(server, token, "GET", "whoami")


def test_a_manager_disables_only_other_keys_of_users(tenant):
    manager, member = tenant.new_user("manager"), tenant.new_user()
    member.native("POST", f"keys/{manager.name}/disable", expect=403)
    for name, status in [(manager.name, 412), ("main", 403), ("missing", 404)]:
        manager.native("POST", f"keys/{name}/disable", expect=status)
    hay(manager, "key", "disable", member.name)
    keys = json.loads(hay(manager, "key", "list", "--json").stdout)["keys"]
    assert [key["name"] for key in keys if key["disabled"]] == [member.name]
    assert b"disabled" in hay(manager, "key", "list").stdout
    hay(manager, "key", "enable", member.name)
    member.native("GET", "whoami")


def test_records_name_the_key_and_the_link(tmp_path):
    with Cluster(tmp_path / "cluster") as server:
        key = Tenant(server).new_user("manager")
        token = key.native("POST", "tokens").json()["token"]
        written = key.file("PUT", "f", data=b"x")
        link = key.native("POST", "public-links", json={"path": "f"}).json()
        for response in (written, key.request("GET", "/"), native(server, token, "GET", "whoami")):
            assert_fields(server.record(response), caller=f"user:{key.user}", key=key.name, link=None)
        visit = fetch(server, server.native_url + link["url"])
        assert_fields(server.record(visit), key=key.name, link=link["id"])
