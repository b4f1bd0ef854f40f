"""Long subjects, and the rotation of the gateway's credentials for a token issuer."""

import hashlib
import shutil

import pytest
from botocore.config import Config

from harness import SESSION, Tenant, native
from issuer import Issuer
from test_sso import GROUPS, claims_in_new_tenant, flags_with_groups, readable, redeem
from test_sso_scripted import sign_in, wait_until
from tools.provider_scripted import ScriptedProvider

LONG_SUBJECT = "repo:org/shop:ref:refs/heads/feature/".ljust(255, "x")


class Provider(ScriptedProvider):
    """Accepts one client secret."""

    secret = "secret-1"

    def reset(self, **claims):
        super().reset(**claims)
        self.discovery["token_endpoint_auth_methods_supported"] = ["client_secret_post"]

    def answer(self, path, form):
        if path == "/token" and form["client_secret"] != self.secret:
            return 400, {"error": "invalid_client"}
        return super().answer(path, form)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return tmp_path_factory.mktemp("sso")


@pytest.fixture(scope="module")
def provider(files):
    with Provider(files) as provider:
        yield provider
        provider.shutdown()


@pytest.fixture(scope="module")
def store(new_server, provider, files):
    (files / "secret").write_text(provider.secret)
    shutil.copy(provider.certificate, files / "ca")
    flags = f"--oidc-ca-file={files}/ca", f"--sso-client-secret-file={files}/secret"
    with new_server(*flags_with_groups(provider.url, files), *flags, https=False) as server:
        yield server


def user_of(store, token):
    return native(store, token, "GET", "whoami").json()["user"]


def test_a_long_subject_has_one_user_in_every_flow(store, provider):
    provider.reset(**claims_in_new_tenant(store) | {"sub": LONG_SUBJECT})
    session = redeem(store, sign_in(store)["ticket"])
    assert session["subject"] == LONG_SUBJECT and readable(store, session["token"]) == GROUPS
    start = f"staff:{LONG_SUBJECT.replace('/', '%2F')}"[:190]
    name = f"{start}~{hashlib.sha256(LONG_SUBJECT.encode()).hexdigest()}"
    assert user_of(store, session["token"]) == user_of(store, provider.token()) == name

    options = {"endpoint_url": store.s3_url, "config": Config(retries={"total_max_attempts": 1})}
    reply = SESSION.client("sts", **options).assume_role_with_web_identity(
        RoleArn="arn:aws:iam::000000000000:role/staff",
        RoleSessionName="job",
        WebIdentityToken=provider.token(),
    )
    assert reply["SubjectFromWebIdentityToken"] == LONG_SUBJECT
    keys = reply["Credentials"]
    options |= {"aws_access_key_id": keys["AccessKeyId"], "aws_secret_access_key": keys["SecretAccessKey"]}
    sts = SESSION.client("sts", aws_session_token=keys["SessionToken"], **options)
    assert name in sts.get_caller_identity()["Arn"]


def test_subjects_never_share_a_user(store, provider):
    provider.reset(**claims_in_new_tenant(store))
    subjects = [LONG_SUBJECT, LONG_SUBJECT[:-1] + "y", "/" * 255, "é" * 255, "x" * 249]
    names = [user_of(store, provider.token(sub=subject)) for subject in subjects]
    assert len(set(names)) == len(subjects) and names[-1] == "staff:" + "x" * 249
    shortened = names[0].removeprefix("staff:").replace("%2F", "/")
    native(store, provider.token(sub=shortened), "GET", "whoami", expect=403)
    native(store, provider.token(sub="x" * 256), "GET", "whoami", expect=400)


def test_the_client_secret_rotates_and_survives_bad_files(store, provider, files):
    provider.reset(**claims_in_new_tenant(store))
    ticket = sign_in(store)["ticket"]
    provider.secret = "secret-2"
    for text in "secret-2\n", "", "secret-wrong":
        (files / "secret").write_text(text)
        ticket = redeem(store, ticket)["ticket"]
    (files / "secret").unlink()
    sign_in(store)
    assert "cannot use the new secret" in store.logs() and "secret-" not in store.logs()


def test_the_ca_and_the_token_rotate_and_survive_bad_files(new_server, provider, tmp_path):
    with Issuer(tmp_path) as issuer:
        ca = (tmp_path / "ca.crt").read_text()
        shutil.copy(provider.certificate, tmp_path / "ca.crt")
        (tmp_path / "token").write_text("expired")
        rule = f'issuer = "{issuer.url}", role = "pod", claims.sub = "*", tenant = "{{/kubernetes.io/namespace}}"'
        (tmp_path / "rules").write_text(f"rule = [{{{rule}}}]")
        with new_server(*issuer.flags, f"--oidc-rules-file={tmp_path}/rules", postgres=False) as server:
            token = issuer.token(Tenant(server).name)
            # With the key under another ID, each request fetches the keys.
            (key,) = issuer.documents["/jwks"]["keys"]
            key["kid"] = "other"
            wait_until(lambda: "cannot load the keys" in server.logs())
            (tmp_path / "ca.crt").write_text(ca)
            (tmp_path / "token").write_text("discovery")
            assert "no usable key" in native(server, token, "GET", "whoami", expect=401).text
            (tmp_path / "ca.crt").write_text(ca[:200])
            (tmp_path / "token").write_text("disc")
            key["kid"] = "k"
            native(server, token, "GET", "whoami")
            assert "cannot reload CA certificates" in server.logs()
        issuer.shutdown()
