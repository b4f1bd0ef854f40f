"""Public links. They are managed through the first gateway, and used through the last."""

import json
import os
import subprocess
import time
from datetime import datetime

import pytest
import requests

from harness import MIB, Tenant, native, unique
from issuer import Issuer
from servers import hay_binary
from test_sts import RULE, bucket_of_group, manage

FILE = "docs/plan.txt"
DAY = 86_400


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    tenant.file("PUT", FILE, data=b"plan")
    return tenant


def create(key, path=FILE, expect=201, headers=None, **fields):
    body = {"path": path, **fields}
    return key.native("POST", "public-links", json=body, expect=expect, headers=headers).json()


def listed(key, field="id", **params):
    return [link[field] for link in key.native("GET", "public-links", params=params).json()["links"]]


def revoke(key, link, expect=204, **params):
    key.native("DELETE", f"public-links/{link['id']}", params=params, expect=expect)


def use(server, link, method="GET", **options):
    url = server.native_urls[-1] + link["url"]
    return requests.request(method, url, verify=server.verify, timeout=60, **options)


def grant(tenant, to, permission="viewer"):
    tenant.native("POST", "permissions", json={"path": "/docs", "to": to, "permission": permission})


def let_viewers_publish(tenant, path="/"):
    tenant.native("PUT", "public-link-policy", params={"path": path}, json={"creators": "viewers"})


def seconds_left(link):
    return datetime.fromisoformat(link["expires_at"]).timestamp() - time.time()


def audited(tenant, link):
    records = tenant.native("GET", "audit").json()["records"]
    detail = f"public {link['method']} link {link['id']}"
    return sorted(record["action"] for record in records if detail in record["detail"])


def test_revocation_ends_one_link_and_is_audited(server, tenant):
    first, second = create(tenant, label="Ann"), create(tenant)
    presigned = tenant.native("POST", "presign", json={"path": FILE}).json()
    assert use(server, first).content == b"plan"
    revoke(tenant, first)
    assert [use(server, link).status_code for link in (first, second, presigned)] == [401, 200, 200]
    assert listed(tenant) == [second["id"]]
    assert audited(tenant, first) == ["create_share", "read", "revoke_share"]
    revoke(tenant, first, 404)


def test_first_administrator_manages_links_with_the_cli(server, tenant):
    def hay(*arguments):
        environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}
        environment |= {"HAY_CA_FILE": server.verify} if server.ca_file else {}
        command = [hay_binary(), "public-link", *arguments]
        return subprocess.check_output(command, env=environment, text=True)

    link = json.loads(hay("create", f"/tenant:{tenant.name}/docs", "--label", "For Ann", "--json"))
    link["url"] = link["url"].removeprefix(server.native_url)
    assert "For Ann" in hay("list")
    assert hay("revoke", link["id"], "--dry-run").startswith("would revoke")
    assert use(server, link).content.startswith(b"PK")
    hay("revoke", link["id"])
    assert use(server, link).status_code == 401
    hay("revoke", create(tenant)["id"], f"/tenant:{tenant.name}")
    assert listed(tenant) == []


def test_creator_and_both_tenants_control_a_link_but_no_one_else(server, tenant):
    partner, outsider, user = Tenant(server), Tenant(server), tenant.new_user()
    path, reader = f"tenant:{tenant.name}/{FILE}", tenant.new_key(access="read")
    create(partner, path, 404)
    let_viewers_publish(tenant)
    for to in (f"tenant:{partner.name}", f"tenant:{outsider.name}", f"user:{user.user}"):
        grant(tenant, to)
    partner.native("POST", "symlinks", json={"source": f"/{path}", "target": "/alias"})
    for revoker, params in ((partner, {"path": "alias"}), (partner.new_user("manager"), {}), (tenant, {})):
        link = create(partner, "alias")
        assert listed(partner, "path") == listed(partner, "path", path="alias") == [path]
        assert listed(tenant, "path") == [FILE]
        assert listed(tenant, "creator")[0]["name"] is None
        for other in (outsider, user):
            assert listed(other) == listed(other, path=path) == []
            revoke(other, link, 404, path=path)
        revoke(reader, link, 403)
        revoke(revoker, link, **params)
        assert (use(server, link).status_code, listed(partner), listed(tenant)) == (401, [], [])
    for viewer in (reader, user):
        create(viewer, method="upload", expect=403)
        revoke(viewer, create(viewer))


def test_owner_of_a_namespace_revokes_the_link_of_a_member(server, tenant):
    member, name = Tenant(server), unique("lab")
    root = f"shared/{name}/"
    tenant.native("POST", "namespaces", json={"path": root, "members": [f"tenant:{member.name}"]})
    member.native("POST", f"namespaces/{name}/join")
    let_viewers_publish(tenant, root)
    link, own = create(member, root), create(tenant, root)
    assert (link["path"], link["state"], use(server, link).status_code) == (root, "active", 200)
    revoke(member, own, 404, path=root)
    revoke(tenant, link, path=root)
    assert (use(server, link).status_code, listed(tenant, path=root)) == (401, [own["id"]])


def test_link_needs_its_file_and_the_access_of_its_creator(server, tenant):
    user, key = tenant.new_user(), tenant.new_key()
    grant(tenant, f"user:{user.user}")
    let_viewers_publish(tenant)
    link = create(user)
    assert use(server, link).ok
    tenant.native("DELETE", "permissions", params={"path": "/docs", "to": f"user:{user.user}"})
    assert (use(server, link).status_code, listed(user, "state")) == (404, ["no_access"])
    revoke(user, link)

    link = create(key)
    tenant.file("DELETE", FILE)
    assert (use(server, link).status_code, listed(tenant, "state")) == (404, ["missing"])
    manage(tenant, "DELETE", f"keys/{key.name}")
    assert (use(server, link).status_code, listed(tenant, "state")) == (401, ["no_access"])


def test_link_outlives_a_sign_in_but_not_its_user(new_server, tmp_path):
    with Issuer(tmp_path) as issuer:
        (tmp_path / "rules").write_text(RULE.replace("ISSUER", issuer.url))
        sso = f"--sso-issuer={issuer.url}", "--sso-client-id=console"
        with new_server(*issuer.flags, *sso, f"--oidc-rules-file={tmp_path}/rules") as server:
            tenant = Tenant(server)
            let_viewers_publish(tenant)
            bucket, identity = bucket_of_group(tenant, "pods"), {"issuer": issuer.url, "subject": "ann"}
            ann, manager = tenant.new_user().user, tenant.new_user("manager").user
            body = {"path": bucket, "to": f"user:{ann}", "permission": "viewer"}
            tenant.native("POST", "permissions", json=body)
            manage(tenant, "POST", f"users/{ann}/identities", json=identity)
            person = issuer.token(tenant.name, "person", sub="ann", aud="console")
            workload, request = issuer.token(tenant.name), {"path": bucket, "expires_in": 2 * DAY}
            for route in "presign", "public-links":
                short, full = (native(server, t, "POST", route, json=request) for t in (workload, person))
                assert seconds_left(short.json()) < DAY < seconds_left(full.json())
            both = ["haystore", "console"]
            for claims in {"aud": both}, {"aud": both, "azp": "other"}:
                of_other_client = issuer.token(tenant.name, **claims)
                link = native(server, of_other_client, "POST", "public-links", json=request).json()
                assert seconds_left(link) < DAY
            tokens = issuer.token(tenant.name, aud=both, azp="console"), person
            links = [native(server, t, "POST", "public-links", json={"path": bucket}).json() for t in tokens]
            for link in links:
                assert seconds_left(link) > 6 * DAY and use(server, link).ok
                manage(tenant, "DELETE", f"users/{link['creator']['name'].removeprefix('user:')}")
            # Both identities return as other users, who can read the bucket too.
            manage(tenant, "POST", f"users/{manager}/identities", json=identity)
            for token, link in zip(tokens, links, strict=True):
                native(server, token, "GET", f"list/{bucket}")
                assert use(server, link).status_code == 401
        issuer.shutdown()


def test_link_ends_with_a_temporary_token(server, tenant):
    token = tenant.native("POST", "tokens", json={}).json()["token"]
    assert seconds_left(native(server, token, "POST", "public-links", json={"path": FILE}).json()) < DAY


@pytest.mark.parametrize("size", [10, 100_000, 9 * MIB])
def test_upload_that_began_before_the_revocation_stores_nothing(server, tenant, size):
    link = create(tenant, method="upload")
    assert use(server, link, "PUT", data=b"first").status_code == 204

    def body():
        yield os.urandom(size)
        deadline = time.monotonic() + 60
        while audited(tenant, link).count("write") < 2:
            assert time.monotonic() < deadline
        revoke(tenant, link)
        yield b"end"

    assert use(server, link, "PUT", data=body()).status_code == 401
    assert tenant.file("GET", FILE).content == b"first"


def test_revocation_cuts_off_an_archive(server, tenant):
    # The first file fills all buffers, and the others are not read before it has been sent.
    tenant.native("POST", "concat", json={"path": "docs/a", "parts": [{"zeros": 64 * MIB}]})
    for number in range(5):
        tenant.file("PUT", f"docs/b{number}", data=b"x")
    link = create(tenant, "docs")
    with use(server, link, stream=True) as response:
        revoke(tenant, link)
        with pytest.raises(requests.RequestException):
            all(response.iter_content(MIB))


def test_repeated_request_returns_the_same_link_and_never_revives_it(server, tenant):
    headers = {"Idempotency-Key": "once"}
    link = create(tenant, headers=headers)
    assert create(tenant, headers=headers) == link
    assert create(tenant, "docs", 422, headers)["error"]["code"] == "idempotency_conflict"
    revoke(tenant, link)
    create(tenant, headers=headers, expect=404)
    assert use(server, link).status_code == 401


def test_path_selects_whole_names_and_snapshots(server, tenant):
    tenant.native("POST", "snapshots", json={"name": "old", "path": "/docs"})
    saved = f"tenant:/@old/{FILE}"
    assert use(server, create(tenant, saved)).content == b"plan"
    create(tenant, "docs")
    create(tenant, "docs2.txt", method="upload")
    for path in ("docs", FILE):
        assert sorted(listed(tenant, "path", path=path)) == ["docs/", saved]
    assert listed(tenant, "state", path="/") == ["active"] * 3


def test_bad_requests_store_nothing(tenant):
    for fields in ({"expires_in": 0}, {"expires_in": 366 * DAY}, {"label": "x" * 101}, {"label": "a\nb"}):
        create(tenant, expect=400, **fields)
    create(tenant, "absent", 404)
    create(tenant, f"{FILE}/", 409, method="upload")
    tenant.native("GET", "public-links?after=x", expect=400)
    revoke(tenant, {"id": "x"}, 404)
    assert listed(tenant) == []
