"""The passwords and the policy of public links."""

import json
import subprocess
import time

import pytest

from harness import Tenant, unique
from servers import hay_binary
from test_public_links import DAY, FILE, create, grant, listed, revoke, seconds_left, use

PASSWORD = "Zoë: sesame"
RIGHT = ("visitor", PASSWORD.encode())
POLICY = "public-link-policy"


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    tenant.file("PUT", FILE, data=b"plan")
    return tenant


def set_policy(key, path="/", expect=200, **fields):
    return key.native("PUT", POLICY, params={"path": path}, json=fields, expect=expect).json()


def may_create(key, path):
    return key.native("GET", POLICY, params={"path": path}).json()["may_create"]


def presign(key, path):
    return key.native("POST", "presign", json={"path": path, "expires_in": 7 * DAY}).json()


def test_password_guards_every_request_and_its_cookie_opens_one_link(server, tenant):
    link = create(tenant, "docs", password=PASSWORD)
    upload = create(tenant, method="upload", password=PASSWORD)
    create(tenant)
    assert sorted(listed(tenant, "password")) == [False, True, True]
    assert use(server, link).headers["WWW-Authenticate"].startswith("Basic ")
    wrong = use(server, link, auth=("", "wrong"))
    assert (wrong.status_code, list(wrong.cookies)) == (403, [])
    cookies = use(server, link, auth=RIGHT).cookies.get_dict()
    for params in ({}, {"entry": "plan.txt"}, {"entry": "plan.txt", "preview": ""}):
        assert use(server, link, params=params).status_code == 401
        assert b"plan" in use(server, link, params=params, cookies=cookies).content

    renamed = {name.replace(link["id"], upload["id"]): proof for name, proof in cookies.items()}
    assert use(server, upload, "PUT", data=b"new", cookies=renamed).status_code == 401
    for spelling in (PASSWORD.encode("latin-1"), PASSWORD.replace("ë", "e\u0308").encode()):
        assert use(server, upload, "PUT", data=b"new", auth=("", spelling)).status_code == 204
    revoke(tenant, link)
    assert use(server, link, cookies=cookies, auth=RIGHT).status_code == 401
    assert "sesame" not in tenant.native("GET", "audit").text


def test_repeated_request_needs_the_same_password(tenant):
    headers = {"Idempotency-Key": "once"}
    link = create(tenant, headers=headers, password=PASSWORD)
    assert create(tenant, headers=headers, password=PASSWORD) == link
    for password, status in (("other", 422), (None, 422), ("", 400), ("x" * 1025, 400)):
        create(tenant, expect=status, headers=headers, password=password)
    assert listed(tenant) == [link["id"]]


def test_policy_selects_the_creators_of_new_and_existing_links(server, tenant):
    users = [tenant.new_user() for _ in range(3)]
    for user, permission in zip(users, ("viewer", "editor", "owner"), strict=True):
        grant(tenant, f"user:{user.user}", permission)
    manager, reader = tenant.new_user("manager"), tenant.new_key(access="read")
    set_policy(manager, creators="viewers")
    links = [(rank, key, create(key)) for rank, key in [(0, reader), *enumerate([*users, manager])]]
    for required, creators in reversed(
        list(enumerate(["viewers", "editors", "owners", "managers", "nobody"]))
    ):
        set_policy(manager, creators=creators)
        for rank, key, link in links:
            is_allowed = rank >= required
            assert may_create(key, FILE) == use(server, link).ok == is_allowed, (creators, rank)
            create(key, expect=201 if is_allowed else 403)
            url = presign(key, "docs")
            assert use(server, url).ok and (seconds_left(url) > 900) == is_allowed
    for key in (users[2], reader):
        set_policy(key, creators="nobody", expect=403)
    assert not may_create(users[0], "/")
    assert tenant.native("GET", "audit").text.count("link policy: creators nobody") == 1


def test_policy_limits_the_lifetime_of_new_and_existing_links(server, tenant):
    old = create(tenant)
    set_policy(tenant, max_lifetime="1d")
    assert set_policy(tenant, creators="editors")["max_lifetime"] == DAY
    create(tenant, expires_in=2 * DAY, expect=403)
    for link in (create(tenant), create(tenant, expires_in=DAY), presign(tenant, FILE)):
        assert DAY / 2 < seconds_left(link) <= DAY and use(server, link).ok
    assert use(server, old).ok and old["expires_at"] not in listed(tenant, "expires_at")
    set_policy(tenant, max_lifetime=1)
    time.sleep(1)
    assert (use(server, old).status_code, listed(tenant, "state")[-1]) == (401, "no_access")
    for fields in ({"max_lifetime": 0}, {"max_lifetime": "366d"}, {"creators": "all"}, {"path": "docs"}):
        set_policy(tenant, expect=400, **fields)


def test_policy_of_the_tree_with_the_file_applies(server, tenant):
    partner, name = Tenant(server), unique("lab")
    tree, shared = f"/tenant:{tenant.name}", f"/shared/{name}"
    partner.native("GET", POLICY, params={"path": tree}, expect=404)
    tenant.native(
        "POST", "permissions", json={"path": "/", "to": f"tenant:{partner.name}", "permission": "owner"}
    )
    partner.native("POST", "symlinks", json={"source": f"{tree}/docs/", "target": "/alias"})
    tenant.native("POST", "namespaces", json={"path": shared, "members": [f"tenant:{partner.name}"]})
    partner.native("POST", f"namespaces/{name}/join")
    set_policy(partner, creators="nobody")
    for root, path, method in ((tree, "alias/new.txt", "upload"), (shared, shared, "download")):
        set_policy(tenant, root, creators="viewers", max_lifetime=DAY)
        link = create(partner, path, method=method)
        assert seconds_left(link) <= DAY and may_create(partner, path)
        assert set_policy(tenant, root, creators="managers")["may_create"]
        set_policy(partner, root, 403, creators="viewers")
        create(partner, path, 403, method=method)
        assert (use(server, link).status_code, may_create(partner, path)) == (401, False)


def test_cli_sets_the_policy_and_a_password(server, tenant):
    def hay(*arguments):
        environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}
        environment |= {"HAY_CA_FILE": server.verify} if server.ca_file else {}
        command = [hay_binary(), "public-link", *arguments, f"/tenant:{tenant.name}"]
        return subprocess.check_output(command, env=environment, input=f"{PASSWORD}\n", encoding="utf-8")

    hay("policy", "--creators=owners", "--max-lifetime=2d")
    assert hay("policy") == "creators: owners\nmaximum lifetime: 2 d\n"
    link = json.loads(hay("create", "--password-file=-", "--json"))
    link["url"] = link["url"].removeprefix(server.native_url)
    assert link["password"] and " yes " in hay("list")
    assert use(server, link, auth=RIGHT).ok
