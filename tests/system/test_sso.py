"""Single sign-on through the API and `hay login`, with a real provider and two gateways."""

import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
import requests

from harness import Tenant, native
from servers import ROOT, hay_binary

SECRET = "a secret+with/odd:characters~%41"
GROUPS = ["hr", "sales"]
PROFILE = ".config/hay/profiles/default.toml"


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture(scope="module")
def issuer():
    with running([sys.executable, ROOT / "tests/system/tools/provider.py"]) as provider:
        yield provider.stdout.readline().strip()


@pytest.fixture(scope="module")
def store(new_server, issuer, tmp_path_factory):
    """Knows ann by her identity, and bob by a rule."""
    files = tmp_path_factory.mktemp("sso")
    (files / "secret").write_text(SECRET + "\n")
    (files / "hay.yaml").write_text(f"""
        sso:
          issuer: {issuer}
          clientId: hay
          client_secret_file: {files}/secret
          rules:
            - {{role: staff, tenant: staff, claims: {{email: bob@example.com}}}}
    """)
    with new_server(f"--config={files}/hay.yaml", postgres=True, https=False) as server:
        client = {"client_id": "hay", "client_secret": SECRET, "redirect_uris": f"{server.native_url}/ui/"}
        requests.post(f"{issuer}/register", params=client, timeout=60).raise_for_status()
        tenant = Tenant(server)
        tenant.admin("POST", "tenants", json={"name": "staff"})
        tenant.admin("POST", "users", json={"tenant": tenant.name, "name": "ann"})
        identity = {"issuer": issuer, "subject": "id-ann"}
        tenant.admin("POST", f"users/ann/identities?tenant={tenant.name}", json=identity)
        yield server
        assert SECRET not in server.logs() and "eyJ" not in server.logs()


def authorize(url, user):
    """Signs in at the provider, and returns what the console hands on to `hay login`."""
    with requests.Session() as browser:
        console = urlsplit(browser.post(browser.get(url).url, data={"user": user}).url)
    return dict(parse_qsl(console.query), console=console._replace(query="").geturl())


def start(store):
    return native(
        store, "none", "POST", "sso/start", params={"redirect_uri": f"{store.native_url}/ui/"}
    ).json()


def redeem(store, ticket, code=None, expect=200):
    """In a cluster, calls the gateway that did not begin the sign-in."""
    url, headers = f"{store.native_urls[-1]}/api/nfs/sso/token", {"Authorization": f"Bearer {ticket}"}
    response = requests.post(url, params={"code": code}, headers=headers, timeout=60)
    assert response.status_code == expect, response.text
    return response.json()


def hay(home, *arguments):
    options = {"env": {"HOME": str(home)}, "cwd": home, "stdin": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return running([hay_binary(), *arguments], **options)


def result(process):
    output = process.stdout.read()
    return process.wait(), output


def whoami(home):
    with hay(home, "whoami") as process:
        return result(process)


def printed_url(login):
    return next(line for line in login.stdout if line.startswith("http")).strip()


def expire(home):
    profile = home / PROFILE
    text = re.sub(r"_ms = \d+", "_ms = 0", profile.read_text())
    profile.write_text(re.sub("token = .*", 'token = "expired"', text))


def log_in(store, home, answer_to):
    """Runs `hay login`, pastes the answer to its URL, and returns the saved ticket."""
    with hay(home, "login", "--sso", store.native_url) as login:
        print(urlencode(answer_to(printed_url(login))), file=login.stdin, flush=True)
        status, output = result(login)
    assert status == 0, output
    return re.search('ticket = "(.*)"', (home / PROFILE).read_text())[1]


def log_out(home):
    with hay(home, "logout") as logout:
        status, output = result(logout)
    assert status == 0 and not (home / PROFILE).exists(), output
    return output


def flags_with_groups(issuer, directory):
    """Flags for a public client, and a rule that reads the claims `tenant` and `groups`."""
    rule = 'role = "staff", claims.sub = "*", tenant = "{tenant}", groups = ["{groups}"]'
    (directory / "rules").write_text(f'rule = [{{issuer = "{issuer}", {rule}}}]')
    return [f"--sso-issuer={issuer}", "--sso-client-id=hay", f"--oidc-rules-file={directory}/rules"]


def claims_in_new_tenant(store):
    """Returns ann's claims in a tenant where each of her groups may read `GROUP/file`."""
    tenant = Tenant(store)
    tenant.native("PUT", "public-link-policy", json={"creators": "viewers"})
    for group in GROUPS:
        tenant.admin("POST", "groups", json={"tenant": tenant.name, "name": group})
        tenant.file("PUT", f"{group}/file", data=b"text")
        grant = {"path": f"/{group}", "to": f"group:{group}", "permission": "viewer"}
        tenant.native("POST", "permissions", json=grant)
    return {"sub": "ann", "tenant": tenant.name, "groups": GROUPS}


def readable(store, token):
    """Returns the groups whose file the token reads."""
    url, headers = f"{store.native_url}/api/nfs/files", {"Authorization": f"Bearer {token}"}
    return [group for group in GROUPS if requests.get(f"{url}/{group}/file", headers=headers, timeout=60).ok]


def test_another_gateway_completes_and_renews_a_sign_in(store):
    started = start(store)
    first = redeem(store, started["ticket"], authorize(started["url"], "bob")["code"])
    second = redeem(store, first["ticket"])
    assert second["subject"] == "id-bob" and second["token"] != first["token"]
    assert 0 < second["expires_in"] <= 3600
    assert native(store, second["token"], "GET", "whoami").json()["tenant_name"] == "staff"
    native(store, second["ticket"], "GET", "whoami", expect=401)


def test_a_code_needs_its_own_ticket_and_nonce(store):
    started = start(store)
    code = authorize(started["url"], "ann")["code"]
    for ticket in start(store)["ticket"], started["ticket"][:-4], store.admin_token:
        redeem(store, ticket, code, expect=401)
    redeem(store, started["ticket"], expect=400)
    code = authorize(started["url"].replace("nonce=", "nonce=0"), "ann")["code"]
    assert "another sign-in" in redeem(store, started["ticket"], code, expect=401)["error"]["message"]


def test_commands_share_one_renewal_until_the_issuer_ends_the_session(store, issuer, tmp_path):
    with hay(tmp_path, "login", "--sso", store.native_url) as login:
        answer = authorize(printed_url(login), "ann")
        url = f"http://127.0.0.1:{answer['state'].split('.')[1]}/"
        for change in {"state": "other"}, {"console": f"{store.native_urls[1]}/ui/"}:
            assert requests.get(url, params=answer | change, timeout=60).status_code == 404
        requests.get(url, params=answer, timeout=60).raise_for_status()
        assert result(login)[0] == 0
    for _ in range(2):
        expire(tmp_path)
        with ThreadPoolExecutor(4) as pool:
            for status, output in pool.map(whoami, [tmp_path] * 4):
                assert status == 0 and "ann" in output, output
    requests.post(f"{issuer}/revoke", timeout=60).raise_for_status()
    expire(tmp_path)
    status, output = whoami(tmp_path)
    assert status == 4 and "run `hay login --sso --profile default`" in output, output


def test_logout_warns_if_the_issuer_lists_no_revocation_endpoint(store, tmp_path):
    log_in(store, tmp_path, lambda url: authorize(url, "ann"))
    assert "the issuer offers no revocation" in log_out(tmp_path)


def test_a_pasted_code_of_an_unknown_user_names_the_subject(store, tmp_path):
    with hay(tmp_path, "login", "--sso", store.native_url) as login:
        print(
            "half a code",
            urlencode(authorize(printed_url(login), "eve")),
            sep="\n",
            file=login.stdin,
            flush=True,
        )
        status, output = result(login)
    assert status == 4 and "copy all of it" in output and "subject id-eve" in output, output
    assert not (tmp_path / ".config").exists()


def test_login_reports_a_server_without_single_sign_on(server, tmp_path):
    trust = ["--ca-file", server.ca_file] if server.ca_file else []
    with hay(tmp_path, "login", "--sso", server.native_url, *trust) as login:
        assert "offers no single sign-on" in result(login)[1]
