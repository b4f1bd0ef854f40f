"""Single sign-on and its links, in situations that a real provider cannot be made to produce."""

import json
import time
from datetime import datetime
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests
from jwcrypto.common import base64url_decode, base64url_encode

from harness import native
from test_sso import GROUPS, claims_in_new_tenant, flags_with_groups, log_in, log_out, readable, redeem, start
from tools.provider_scripted import ScriptedProvider

DAY_SECONDS = 86_400
# The gateway's allowance for clock skew.
LEEWAY_SECONDS = 60


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with ScriptedProvider(tmp_path_factory.mktemp("issuer")) as provider:
        yield provider
        provider.shutdown()


@pytest.fixture(scope="module")
def new_store(new_server, issuer, tmp_path_factory):
    flags = flags_with_groups(issuer.url, tmp_path_factory.mktemp("sso"))

    def start_store(*more, trusts_issuer=True):
        trust = [f"--oidc-ca-file={issuer.certificate}"] if trusts_issuer else []
        return new_server(*flags, *trust, *more, https=False)

    return start_store


@pytest.fixture(scope="module")
def store(new_store):
    with new_store() as server:
        yield server
        assert "eyJ" not in server.logs() and "panicked" not in server.logs()


@pytest.fixture(autouse=True)
def new_user(store, issuer):
    issuer.reset(**claims_in_new_tenant(store))


def authorize(url):
    query = dict(parse_qsl(urlsplit(url).query))
    return {"code": query["nonce"], "state": query["state"], "console": query["redirect_uri"]}


def sign_in(store, expect=200):
    started = start(store)
    return redeem(store, started["ticket"], authorize(started["url"])["code"], expect)


def new_links(store, token, group="hr"):
    """Asks for a public link and a presigned URL that last a day."""
    body = {"path": f"{group}/file", "method": "download", "expires_in": DAY_SECONDS}
    return [native(store, token, "POST", route, json=body).json() for route in ("public-links", "presign")]


def statuses(store, links):
    return {requests.get(store.native_url + link["url"], timeout=60).status_code for link in links}


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.1)


def test_a_renewal_without_an_id_token_takes_the_groups_from_user_info(store, issuer):
    session = sign_in(store)
    issuer.sends_id_token = False
    for groups in GROUPS, ["sales"]:
        issuer.user_info["groups"] = groups
        session = redeem(store, session["ticket"])
        assert readable(store, session["token"]) == groups and session["expires_in"] <= 120
    del issuer.user_info["groups"]
    assert 'lacks the claim "groups"' in redeem(store, session["ticket"], expect=401)["error"]["message"]
    assert "no ID token" in sign_in(store, expect=401)["error"]["message"]


def test_transient_errors_keep_the_sign_in(store, issuer):
    ticket = sign_in(store)["ticket"]
    errors = [
        (400, {"error": name}) for name in ("temporarily_unavailable", "server_error", "invalid_client")
    ]
    for reply in *errors, (500, {"error": "invalid_grant"}), (429, ""), (403, "<html>"), (200, {}):
        issuer.replies["/token"] = reply
        redeem(store, ticket, expect=503)
    issuer.replies.clear()
    assert readable(store, redeem(store, ticket)["token"]) == GROUPS


@pytest.mark.parametrize("path", ["/userinfo", "/jwks"])
def test_an_outage_after_the_refresh_token_is_spent_keeps_the_sign_in(store, issuer, path):
    del issuer.claims["groups"]
    ticket = sign_in(store)["ticket"]
    if path == "/jwks":
        issuer.rotate_key()
    issuer.replies[path] = 503, ""
    redeem(store, ticket, expect=503)
    issuer.replies.clear()
    assert readable(store, redeem(store, ticket)["token"]) == GROUPS


@pytest.mark.parametrize("as_jwt", [False, True])
def test_user_info_adds_only_missing_claims_of_the_same_subject(store, issuer, as_jwt):
    del issuer.claims["groups"]
    encode = issuer.token if as_jwt else dict
    issuer.replies["/userinfo"] = 200, encode(sub="ann", tenant="other", groups=["sales"])
    assert readable(store, sign_in(store)["token"]) == ["sales"]
    issuer.replies["/userinfo"] = 200, encode(sub="bob", groups=["sales"])
    assert '"sub"' in sign_in(store, expect=401)["error"]["message"]


def test_entra_gets_no_consent_prompt(store, new_store, issuer):
    assert "prompt=consent" in start(store)["url"]
    issuer.discovery["cloud_instance_name"] = "entra.test"
    with new_store() as entra_store:
        url = start(entra_store)["url"]
    assert "offline_access" in url and "prompt" not in url


def test_a_key_without_kid_is_replaced(store, issuer):
    old = issuer.token()
    assert readable(store, old) == GROUPS
    issuer.rotate_key()
    assert readable(store, issuer.token()) == GROUPS
    assert "signature" in native(store, old, "GET", "whoami", expect=401).text


def test_a_self_signed_issuer_must_be_in_the_ca_file(store, new_store, issuer):
    native(store, issuer.token(), "GET", "whoami")
    with new_store(trusts_issuer=False) as other:
        native(other, issuer.token(), "GET", "whoami", expect=503)
        assert "certificate" in other.logs()


def test_an_altered_token_of_the_gateway_is_refused(store, issuer):
    del issuer.claims["groups"]
    issuer.user_info["groups"] = ["sales"]
    token = sign_in(store)["token"]
    assert readable(store, token) == ["sales"]
    head, claims, signature = token.split(".")
    assert json.loads(base64url_decode(head))["kid"] == "haystore"
    wider = base64url_encode(base64url_decode(claims).replace(b"sales", b"hr"))
    unsigned = base64url_encode('{"alg":"none","kid":"haystore"}')
    for parts in (
        (head, wider, signature),
        (head, claims, signature[:20]),
        (head, claims, ""),
        (unsigned, claims, ""),
    ):
        native(store, ".".join(parts), "GET", "whoami", expect=401)


def test_links_of_another_client_end_with_its_token(store, issuer):
    expiry = int(time.time()) + 300
    for claims, outlives_token in [
        ({}, True),
        ({"aud": ["hay", "wiki"], "azp": "hay"}, True),
        ({"aud": ["hay", "wiki"]}, False),
        ({"azp": "wiki"}, False),
        ({"client_id": "wiki"}, False),
    ]:
        for link in new_links(store, issuer.token(exp=expiry, **claims)):
            end = datetime.fromisoformat(link["expires_at"]).timestamp()
            assert (end > expiry + LEEWAY_SECONDS) == outlives_token, claims


def test_links_survive_logout_and_expiry_but_not_disabling(store, issuer):
    session = sign_in(store)
    token = issuer.token(exp=time.time() - LEEWAY_SECONDS + 4)
    links = new_links(store, token) + new_links(store, session["token"])
    assert native(store, session["ticket"], "POST", "sso/logout").json()["revoked"]
    redeem(store, session["ticket"], expect=401)
    wait_until(lambda: not readable(store, token))
    assert statuses(store, links) == {200}
    for action, link_status, token_status in ("disable", 404, 403), ("enable", 200, 200):
        native(store, store.admin_token, "POST", f"users/staff:ann/{action}?tenant={issuer.claims['tenant']}")
        native(store, sign_in(store)["token"], "GET", "whoami", expect=token_status)
        assert statuses(store, links) == {link_status}


def test_links_of_an_idle_user_stop_until_the_next_renewal(new_store, issuer):
    with new_store("--sso-link-max-idle=4s") as store:
        issuer.reset(**claims_in_new_tenant(store))
        session = sign_in(store)
        links = new_links(store, session["token"])
        wait_until(lambda: statuses(store, links) == {401})
        listed = native(store, session["token"], "GET", "public-links").json()["links"]
        assert [link["state"] for link in listed] == ["no_access"]
        assert statuses(store, links) == {401}, "using the old token is not a sign-in"
        redeem(store, session["ticket"])
        assert statuses(store, links) == {200}


def test_links_lose_a_group_that_the_newest_token_lacks(store, issuer):
    old = sign_in(store)
    hr, sales = (new_links(store, old["token"], group) for group in GROUPS)
    assert statuses(store, hr + sales) == {200}
    issuer.claims["groups"] = ["sales"]
    redeem(store, old["ticket"])
    assert statuses(store, hr) == {404}
    assert readable(store, old["token"]) == GROUPS
    sales += new_links(store, old["token"], "sales")
    assert (statuses(store, hr), statuses(store, sales)) == ({404}, {200})


def test_logout_removes_the_profile_while_the_server_is_down(new_store, issuer, tmp_path):
    with new_store() as store:
        issuer.reset(**claims_in_new_tenant(store))
        log_in(store, tmp_path, authorize)
    assert "the sign-in was not revoked" in log_out(tmp_path)


@pytest.mark.parametrize("change", ["no rule matches", "no claim", "issuer's clock is ahead"])
def test_links_lose_their_groups_in_an_unusual_renewal(store, issuer, change):
    issuer.claims["iat"] = int(time.time()) + 30
    session = sign_in(store)
    links = new_links(store, session["token"])
    assert statuses(store, links) == {200}
    issuer.sends_id_token = change == "no rule matches"
    issuer.user_info["groups"] = ["sales"]
    if change == "no rule matches":
        del issuer.claims["tenant"], issuer.user_info["tenant"]
    elif change == "no claim":
        del issuer.user_info["groups"]
    redeem(store, session["ticket"], expect=401 if change == "no claim" else 200)
    assert statuses(store, links) == {404}


def test_a_renewal_that_no_rule_admits_recreates_no_user(store, issuer):
    ticket = sign_in(store)["ticket"]
    tenant = issuer.claims.pop("tenant")
    del issuer.user_info["tenant"]
    native(store, store.admin_token, "DELETE", f"users/staff:ann?tenant={tenant}")
    redeem(store, ticket)
    assert native(store, store.admin_token, "GET", f"users?tenant={tenant}").json()["users"] == []
