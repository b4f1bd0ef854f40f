"""Single sign-on with a second real provider, which follows OpenID Connect Core strictly."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests

from servers import ROOT
from test_sso import (
    GROUPS,
    authorize,
    claims_in_new_tenant,
    expire,
    flags_with_groups,
    log_in,
    log_out,
    readable,
    redeem,
    running,
    start,
    whoami,
)

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def provider():
    command = [ROOT / ".cache/javascript/bin/node", ROOT / "tests/system/tools/node-provider/provider.cjs"]
    environment = {"NODE_PATH": ROOT / ".cache/node-provider/node_modules"}
    with running(command, env=environment, stdin=subprocess.PIPE) as process:
        yield process


@pytest.fixture(scope="module")
def issuer(provider):
    return provider.stdout.readline().strip()


@pytest.fixture(scope="module")
def store(new_server, provider, issuer, tmp_path_factory):
    with new_server(
        *flags_with_groups(issuer, tmp_path_factory.mktemp("sso")), postgres=False, https=False
    ) as server:
        print(f"{server.native_url}/ui/", file=provider.stdin, flush=True)
        yield server


@pytest.fixture(autouse=True)
def claims(store, issuer):
    claims = claims_in_new_tenant(store)
    requests.put(f"{issuer}/claims/ann", json=claims, timeout=60).raise_for_status()
    return claims


def sign_in(store, without=""):
    started = start(store)
    return redeem(store, started["ticket"], authorize(started["url"].replace(without, ""), "ann")["code"])


def test_the_consent_prompt_obtains_a_refresh_token(store):
    assert redeem(store, sign_in(store)["ticket"])["subject"] == "ann"
    assert not sign_in(store, without="&prompt=consent").get("ticket")


def test_groups_from_user_info_reach_the_rule_at_each_renewal(store, issuer, claims):
    first = sign_in(store)
    assert readable(store, first["token"]) == GROUPS
    requests.put(f"{issuer}/claims/ann", json=claims | {"groups": ["sales"]}, timeout=60).raise_for_status()
    assert readable(store, redeem(store, first["ticket"])["token"]) == ["sales"]


def test_a_ticket_can_be_repeated_after_a_lost_reply(store):
    ticket = sign_in(store)["ticket"]
    redeem(store, ticket)
    repeated = redeem(store, ticket)
    assert readable(store, redeem(store, repeated["ticket"])["token"]) == GROUPS


def test_two_tabs_keep_renewing_one_sign_in(store):
    tabs = [sign_in(store)] * 2
    with ThreadPoolExecutor(2) as pool:
        for _ in range(3):
            tabs = list(pool.map(lambda tab: redeem(store, tab["ticket"]), tabs))
    assert [readable(store, tab["token"]) for tab in tabs] == [GROUPS] * 2


def test_logout_revokes_its_own_sign_in(store, tmp_path):
    other = sign_in(store)
    ticket = log_in(store, tmp_path, lambda url: authorize(url, "ann"))
    expire(tmp_path)
    assert whoami(tmp_path)[0] == 0
    latest = redeem(store, ticket)["ticket"]
    assert "warning" not in log_out(tmp_path)
    assert "invalid_grant" in redeem(store, latest, expect=401)["error"]["message"]
    redeem(store, other["ticket"])
