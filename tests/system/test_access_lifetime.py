"""Credentials keep the groups of their own token, and end with their user's access."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest
import requests
from botocore.config import Config

from harness import SESSION, Tenant, native
from issuer import Issuer
from test_access import denied, grant
from test_sts import NO_RETRIES, ROLE, connect, manage, user_of
from test_undo import hay

RULE = """
[[rule]]
role = "pod"
issuer = "ISSUER"
claims = { "/kubernetes.io/serviceaccount/name" = ["trainer", "web"] }
tenant = "{/kubernetes.io/namespace}"
groups = ["idp-{groups}"]
"""
LINKS = ("presign", "public-links")
TEAMS = ("review", "production")


@contextmanager
def server_with_issuer(new_server, directory):
    with Issuer(directory) as issuer:
        (directory / "rules").write_text(RULE.replace("ISSUER", issuer.url))
        sso = f"--sso-issuer={issuer.url}", "--sso-client-id=console"
        try:
            with new_server(*issuer.flags, *sso, f"--oidc-rules-file={directory}/rules") as server:
                server.issuer = issuer
                yield server
                assert "panicked" not in server.logs()
        finally:
            issuer.shutdown()


@pytest.fixture(scope="module")
def server(new_server, tmp_path_factory):
    with server_with_issuer(new_server, tmp_path_factory.mktemp("issuer")) as server:
        yield server


@pytest.fixture
def tenant(server):
    """Each team has a bucket with the file `f`, which its group can read."""
    tenant = Tenant(server)
    tenant.native("PUT", "public-link-policy", json={"creators": "viewers"})
    for team in TEAMS:
        tenant.file("PUT", f"{team}/f", data=team)
        tenant.admin("POST", "groups", json={"tenant": tenant.name, "name": f"idp-{team}"})
        body = {"path": team, "to": f"group:idp-{team}", "permission": "viewer"}
        tenant.native("POST", "permissions", json=body)
    return tenant


def issue(tenant, *groups, **claims):
    # The server orders tokens and group removals by the millisecond.
    time.sleep(0.002)
    return tenant.server.issuer.token(tenant.name, **{"groups": groups, "iat": time.time(), **claims})


def new_session(server, token, access_key_id=None, **options):
    """Returns temporary credentials for an issuer's token, or for a key."""
    key = {"aws_access_key_id": access_key_id, "aws_secret_access_key": token} if access_key_id else {}
    config = Config(retries=NO_RETRIES)
    sts = SESSION.client("sts", endpoint_url=server.s3_urls[-1], verify=server.verify, config=config, **key)
    call = sts.assume_role if key else partial(sts.assume_role_with_web_identity, WebIdentityToken=token)
    return call(RoleArn=ROLE, RoleSessionName="test", **options)["Credentials"]


def reader(server, url, token=None):
    """Returns a function that requests the URL. A native path goes to the last gateway."""
    url = server.native_urls[-1] + url if url.startswith("/") else url
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return partial(requests.get, url, headers=headers, verify=server.verify, timeout=60)


def bearer(server, token, team):
    return reader(server, f"/api/nfs/files/{team}/f", token)


def s3_url(server, s3, team):
    return reader(server, s3.generate_presigned_url("get_object", {"Bucket": team, "Key": "f"}))


def links(server, token, team):
    create = partial(native, server, token, "POST", json={"path": f"{team}/f"})
    return {route: reader(server, create(route).json()["url"]) for route in LINKS}


def derived(server, token, team, access_key_id=None):
    session = connect(server, new_session(server, token, access_key_id))
    return links(server, token, team) | {"session": s3_url(server, session, team)}


def of_token(server, token, team):
    return derived(server, token, team) | {"bearer": bearer(server, token, team)}


def of_key(key, team):
    temporary = key.native("POST", "tokens", json={}).json()["token"]
    return derived(key.server, key.token, team, key.access_key_id) | {
        "bearer": bearer(key.server, key.token, team),
        "temporary token": bearer(key.server, temporary, team),
        "S3 header": partial(key.request, "GET", f"/{team}/f"),
        "S3 URL": s3_url(key.server, key.s3, team),
    }


def expect(readers, *statuses):
    found = {name: read().status_code for name, read in readers.items()}
    assert set(found.values()) <= set(statuses), found


def expect_disabled(readers):
    """A link does not tell its holder why it has stopped working."""
    for name, read in readers.items():
        assert read().status_code == (404 if name in LINKS else 403), name


def teams_of(server, token):
    statuses = {team: bearer(server, token, team)().status_code for team in TEAMS}
    assert set(statuses.values()) <= {200, 404}, statuses
    return [team for team in TEAMS if statuses[team] == 200]


def audited(tenant, action):
    return [
        record for record in manage(tenant, "GET", "audit").json()["records"] if record["action"] == action
    ]


def test_two_jobs_with_one_subject_keep_their_own_groups(server, tenant):
    jobs = {}
    for team in TEAMS:
        token = issue(tenant, team)
        jobs[team] = token, connect(server, new_session(server, token)), of_token(server, token, team)
    assert len({user_of(server, token) for token, _, _ in jobs.values()}) == 1
    # From the second turn on, the other job's decision is in the cache.
    for own, other in [TEAMS, TEAMS[::-1]] * 2:
        token, session, readers = jobs[own]
        with denied():
            session.get_object(Bucket=other, Key="f")
        assert s3_url(server, session, other)().status_code == 403
        assert teams_of(server, token) == [own]
        native(server, token, "POST", "presign", json={"path": f"{other}/f"}, expect=404)
        expect(readers, 200)


def test_keys_have_the_groups_of_the_newest_token(server, tenant):
    now = int(time.time())
    key = tenant.new_key(user=user_of(server, issue(tenant, iat=now - 40)))
    for age_s, claimed, stored in [
        (30, ["production"], ["production"]),
        (10, ["review"], ["review"]),
        (20, ["production"], ["review"]),
        (10, ["production"], []),
    ]:
        assert teams_of(server, issue(tenant, *claimed, iat=now - age_s)) == claimed
        assert teams_of(server, key.token) == stored
        members = {team: manage(tenant, "GET", f"groups/idp-{team}/members").json() for team in TEAMS}
        assert [team for team in TEAMS if members[team]["members"]] == stored


def test_link_of_a_sign_in_loses_a_group_that_the_newest_token_lacks(server, tenant):
    old = issue(tenant, *TEAMS, aud="console")
    kept, lost = (links(server, old, team) for team in TEAMS)
    expect(lost, 200)
    user_of(server, issue(tenant, "review", aud="console"))
    assert teams_of(server, old) == list(TEAMS)
    expect(kept, 200)
    expect(lost, 404)


def test_manager_removes_a_group_from_all_tokens_issued_so_far(server, tenant):
    manager, token, unused = tenant.new_user("manager"), issue(tenant, *TEAMS), issue(tenant, "production")
    kept, lost = (of_token(server, token, team) for team in TEAMS)
    membership = tenant.name, "idp-production", f"user:{user_of(server, token)}"
    expect(lost, 200)
    hay(manager, "group", "remove", *membership)
    assert teams_of(server, unused) == []
    assert teams_of(server, issue(tenant, *TEAMS)) == list(TEAMS)
    expect(kept, 200)
    expect(lost, 403, 404)
    hay(manager, "group", "add", *membership)
    assert teams_of(server, issue(tenant)) == ["production"]
    expect(lost, 200)


def test_disabling_refuses_everything_of_a_user_until_it_is_enabled(server, tenant):
    manager, ann = tenant.new_user("manager"), tenant.new_user()
    grant(tenant, "/review", ann, "viewer")
    readers = of_key(ann, "review")
    expect(readers, 200)
    hay(manager, "user", "disable", ann.user)
    readers["later key"] = bearer(server, tenant.new_key(user=ann.user).token, "review")
    manage(
        tenant, "POST", f"users/{ann.user}/identities", json={"issuer": server.issuer.url, "subject": "ann"}
    )
    readers["later identity"] = bearer(server, issue(tenant, account="person", sub="ann"), "review")
    expect_disabled(readers)
    with denied():
        new_session(server, ann.token, ann.access_key_id)
    users = json.loads(hay(manager, "user", "list", "--json").stdout)["users"]
    assert {user["name"]: user["disabled"] for user in users} == {ann.user: True, manager.user: False}
    manage(tenant, "PUT", f"users/{ann.user}", json={"role": "manager"})
    assert "disabled" in ann.native("POST", f"users/{ann.user}/enable", expect=403).text
    hay(manager, "user", "enable", ann.user)
    expect(readers, 200)
    assert sorted(record["detail"] for record in audited(tenant, "set_role")) == [
        "disabled",
        "enabled",
        "manager",
    ]
    assert sum("temporary S3" in record["detail"] for record in audited(tenant, "create_key")) == 1


def test_only_another_manager_of_the_tenant_can_disable(server, tenant):
    manager = tenant.new_user("manager")
    for caller, status in (tenant.new_user(), 403), (Tenant(server).new_user("manager"), 404), (manager, 412):
        caller.native("POST", f"users/{manager.user}/disable", expect=status)
    assert teams_of(server, manager.token) == list(TEAMS)


@pytest.mark.parametrize("audience", ["haystore", "console"])
def test_rule_does_not_admit_a_disabled_user_again(server, tenant, audience):
    token = issue(tenant, "review", aud=audience)
    user, readers = user_of(server, token), of_token(server, token, "review")
    expect(readers, 200)
    manage(tenant, "POST", f"users/{user}/disable")
    later = issue(tenant, *TEAMS, aud=audience)
    with denied():
        new_session(server, later)
    readers = {"later token": bearer(server, later, "production"), **readers}
    expect_disabled(readers)
    assert teams_of(server, issue(tenant, "review", account="web")) == ["review"]
    manage(tenant, "POST", f"users/{user}/enable")
    expect(readers, 200)


def test_disabling_ends_a_long_poll(server, tenant):
    token = issue(tenant, "review")
    changes = partial(native, server, token, "GET", "changes")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(changes, params={"after": changes().json()["next"], "wait": 50}, expect=403)
        manage(tenant, "POST", f"users/{user_of(server, token)}/disable")
        tenant.file("PUT", "review/later")
        assert "disabled" in waiting.result().text


def test_successor_of_a_deleted_user_shares_nothing_with_it(server, tenant):
    ann = tenant.new_user()
    grant(tenant, "/review", ann, "viewer")
    manage(tenant, "POST", "groups/idp-production/members", json={"member": f"user:{ann.user}"})
    token = issue(tenant, account="person", sub=ann.user)
    identity = {"issuer": server.issuer.url, "subject": ann.user}
    manage(tenant, "POST", f"users/{ann.user}/identities", json=identity)
    old = of_key(ann, "review"), links(server, token, "review")
    manage(tenant, "DELETE", f"users/{ann.user}")
    tenant.admin("POST", "users", json={"tenant": tenant.name, "name": ann.user, "role": "member"})
    manage(tenant, "POST", f"users/{ann.user}/identities", json=identity)
    successor = tenant.new_key(user=ann.user, name=ann.name)
    assert teams_of(server, successor.token) == teams_of(server, token) == []
    grant(tenant, "/review", successor, "viewer")
    expect(links(server, token, "review"), 200)
    for readers in old:
        expect(readers, 401, 403)


def test_user_that_a_rule_creates_again_shares_nothing_with_the_deleted_one(server, tenant):
    token = issue(tenant, "review")
    user, old = user_of(server, token), derived(server, token, "review")
    manage(tenant, "POST", "groups/idp-production/members", json={"member": f"user:{user}"})
    assert teams_of(server, token) == list(TEAMS)
    manage(tenant, "DELETE", f"users/{user}")
    assert teams_of(server, token) == ["review"]
    expect(derived(server, token, "review"), 200)
    expect(old, 401, 403)
