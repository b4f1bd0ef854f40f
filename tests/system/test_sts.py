"""AssumeRoleWithWebIdentity, session tokens, and the rules that map claims to a tenant and groups."""

import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from types import SimpleNamespace
from urllib.parse import quote

import pytest
import requests
from botocore.config import Config

from harness import SESSION, Tenant, error_code, fails, native
from issuer import Issuer
from servers import hay_binary
from test_access import put_policy, statement
from test_sessions import allow, audit_record, connect, fill, policy, readable
from test_signatures import LARGE, SIGNED_TRAILER, chunked
from test_undo import hay

RULE = """
[[rule]]
role = "pod"
issuer = "ISSUER"
claims = { "/kubernetes.io/serviceaccount/name" = ["train*", "web"] }
tenant = "{/kubernetes.io/namespace}"
groups = ["pods", "idp-{groups}"]
"""
ROLE = "arn:aws:iam::000000000000:role/pod"
NO_RETRIES = {"total_max_attempts": 1}


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with Issuer(tmp_path_factory.mktemp("issuer")) as issuer:
        yield issuer
        issuer.shutdown()


@pytest.fixture(scope="module")
def server(new_server, issuer):
    rules = issuer.directory / "rules.toml"
    without_groups = RULE.replace('"pod"', '"idle"').replace("groups =", "#")
    longer = RULE.replace('"pod"', '"job"') + 'max_duration = "2h"'
    rules.write_text((RULE + without_groups + longer).replace("ISSUER", issuer.url))
    with new_server(*issuer.flags, f"--oidc-rules-file={rules}", anonymous=False) as server:
        yield server
        assert not [text for text in ("panicked", "hayt_", "eyJ") if text in server.logs()]


@pytest.fixture(scope="module")
def assume(server):
    """Gets credentials from the last gateway. The tests use them at the first."""
    config = Config(retries=NO_RETRIES, parameter_validation=False)
    sts = SESSION.client("sts", endpoint_url=server.s3_urls[-1], verify=server.verify, config=config)

    def call(token, role=ROLE, **options):
        options |= {"RoleArn": role, "RoleSessionName": "test", "WebIdentityToken": token}
        return sts.assume_role_with_web_identity(**options)["Credentials"]

    return call


@pytest.fixture
def bucket(tenant):
    return bucket_of_group(tenant, "pods")


@pytest.fixture
def token(issuer, tenant, bucket):
    return issuer.token(tenant.name)


def bucket_of_group(tenant, group):
    name = tenant.new_bucket()
    tenant.admin("POST", "groups", json={"tenant": tenant.name, "name": group})
    tenant.native(
        "POST", "permissions", json={"path": f"/{name}", "to": f"group:{group}", "permission": "editor"}
    )
    return name


def manage(tenant, method, path, **options):
    return tenant.admin(method, path, params={"tenant": tenant.name}, **options)


def user_of(server, token):
    return native(server, token, "GET", "whoami").json()["user"]


def test_boto3_needs_only_a_token_file_a_role_and_an_endpoint(server, tenant, bucket, token, tmp_path):
    (tmp_path / "token").write_text(token + "\n")
    environment = os.environ | ({"AWS_CA_BUNDLE": server.verify} if server.ca_file else {})
    environment |= {"AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"), "AWS_ROLE_ARN": ROLE}
    environment |= {"AWS_ENDPOINT_URL": server.s3_url}
    code = f"import boto3, io; boto3.client('s3').upload_fileobj(io.BytesIO(bytes(9 << 20)), '{bucket}', 'k')"
    subprocess.run([sys.executable, "-c", code], env=environment, check=True)
    assert native(server, token, "GET", f"files/{bucket}/k").content == bytes(9 << 20)


@pytest.mark.interop
def test_object_store_also_needs_an_sts_endpoint_with_https(new_server, issuer, tmp_path):
    (tmp_path / "rules").write_text(RULE.replace("ISSUER", issuer.url))
    with new_server(*issuer.flags, f"--oidc-rules-file={tmp_path}/rules", https=True) as server:
        tenant = Tenant(server)
        bucket = bucket_of_group(tenant, "pods")
        (tmp_path / "token").write_text(issuer.token(tenant.name))
        environment = {
            "AWS_WEB_IDENTITY_TOKEN_FILE": tmp_path / "token",
            "AWS_ROLE_ARN": f"arn:aws:iam::{tenant.name}:role/pod",
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": server.s3_url,
            # Without this, object_store sends the token to AWS.
            "AWS_ENDPOINT_URL_STS": server.s3_url,
            # Keeps the fallback to instance credentials on loopback.
            "AWS_METADATA_ENDPOINT": server.s3_url,
            "SSL_CERT_FILE": server.ca_file,
        }
        code = f"import obstore; s = obstore.store.S3Store('{bucket}'); s.put('b', s.get('a').bytes())"
        tenant.s3.put_object(Bucket=bucket, Key="a", Body=b"data")
        subprocess.run([sys.executable, "-c", code], env=environment, check=True, timeout=60)
        assert tenant.get(bucket, "b") == b"data"


@pytest.mark.parametrize("signature", ["s3v4", "s3"])
def test_session_signs_headers_urls_and_forms(server, tenant, bucket, token, assume, signature):
    s3 = connect(server, assume(token), signature)
    form = s3.generate_presigned_post(bucket, "k")
    requests.post(
        form["url"], form["fields"], files={"file": b"form"}, verify=server.verify
    ).raise_for_status()
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"})
    assert requests.get(url, verify=server.verify).content == b"form"
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"form"
    rule = {"AllowedOrigins": ["https://app.test"], "AllowedMethods": ["GET"]}
    tenant.s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    headers = {"Origin": "https://app.test", "Access-Control-Request-Method": "GET"}
    for target, status in (url, 200), (url.replace("hayt_01", "hayt_02"), 403):
        assert requests.options(target, headers=headers, verify=server.verify).status_code == status


def test_session_signs_chunks(server, tenant, bucket, token, assume):
    issued = assume(token)
    key = SimpleNamespace(server=server, access_key_id=issued["AccessKeyId"], token=issued["SecretAccessKey"])
    put, pieces = chunked(key, bucket, SIGNED_TRAILER, LARGE, session_token=issued["SessionToken"])
    assert error_code(put.send(b"".join([pieces[1], pieces[0], *pieces[2:]]))) == "SignatureDoesNotMatch"
    assert put.send(b"".join(pieces)).status_code == 200
    assert tenant.get(bucket, "k") == LARGE


def test_parts_of_credentials_work_only_together(server, tenant, token, assume):
    issued, other = assume(token), assume(token)
    bearer = tenant.native("POST", "tokens", json={}).json()["token"]
    for change, code in [
        ({"SecretAccessKey": other["SecretAccessKey"]}, "SignatureDoesNotMatch"),
        ({"SessionToken": other["SessionToken"]}, "InvalidToken"),
        ({"SessionToken": bearer}, "InvalidToken"),
        ({"SessionToken": None}, "InvalidAccessKeyId"),
        ({"AccessKeyId": tenant.access_key_id, "SecretAccessKey": tenant.token}, "InvalidToken"),
    ]:
        with fails(code):
            connect(server, issued | change).list_buckets()
    for part in "SessionToken", "SecretAccessKey":
        native(server, issued[part], "GET", "whoami", expect=401)


def test_nothing_outlives_the_identity_token(server, issuer, tenant, token, assume):
    end = int(time.time()) + 600
    issued = assume(issuer.token(tenant.name, exp=end), DurationSeconds=43200)
    assert issued["Expiration"].timestamp() == end
    assert assume(token, DurationSeconds=900)["Expiration"].timestamp() <= time.time() + 900
    with fails("InvalidIdentityToken"):
        assume(issued["SessionToken"])
    user = user_of(server, token)
    manage(tenant, "PUT", f"users/{user}", json={"role": "manager"})
    native(server, token, "GET", "users")
    native(server, token, "POST", "tokens", json={}, expect=403)
    key = {"tenant": tenant.name, "name": "k", "user": user, "access": "write"}
    native(server, token, "POST", "keys", json=key, expect=403)


def test_max_duration_lets_credentials_outlive_the_token(issuer, tenant, bucket, assume):
    start = int(time.time())
    token = issuer.token(tenant.name, exp=start + 300)
    for options, seconds in ({}, 3600), ({"DurationSeconds": 900}, 900), ({"DurationSeconds": 43200}, 7200):
        end = assume(token, "arn:aws:iam:::role/job", **options)["Expiration"]
        assert start <= end.timestamp() - seconds <= time.time()


def test_policy_only_narrows_the_access_of_a_token(server, tenant, bucket, token, assume):
    private = fill(tenant, tenant.new_bucket())
    fill(tenant, bucket)
    s3 = connect(server, assume(token, Policy=policy(allow("s3:GetObject", "*/in/*"))))
    assert readable(s3, f"{bucket}/in/a", f"{bucket}/out/a", f"{private}/in/a") == [f"{bucket}/in/a"]
    with fails("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="in/a")


def test_session_is_audited_and_identified_but_yields_no_other(server, tenant, token, assume):
    issued, user = assume(token), user_of(server, token)
    assert user in audit_record(tenant, issued)["principal_name"]
    sts = connect(server, issued, "v4", "sts")
    identity = sts.get_caller_identity()
    assert (identity["Account"], identity["Arn"]) == (tenant.name, f"arn:aws:iam::{tenant.name}:user/{user}")
    with fails("AccessDenied"):
        sts.assume_role(RoleArn=ROLE)


def test_minio_sdks_may_omit_the_role_and_ask_for_any_duration(server, tenant, bucket, token):
    base = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "WebIdentityToken": token}
    for place, more, seconds_max in [
        ("params", {}, 3600),
        ("data", {"DurationSeconds": 300, "WebIdentityAccessToken": "opaque"}, 300),
        ("params", {"DurationSeconds": 604800, "RoleArn": "arn:minio:iam:::role/pod"}, 7200),
    ]:
        response = requests.post(server.s3_url, verify=server.verify, **{place: base | more})
        assert response.ok, response.text
        issued = dict(re.findall(r"<(\w+)>([^<]+)</", response.text))
        assert datetime.fromisoformat(issued["Expiration"]).timestamp() <= time.time() + seconds_max
        connect(server, issued).put_object(Bucket=bucket, Key="k")


def test_bucket_policy_denies_a_role_by_its_arn(server, tenant, bucket, token, assume):
    def deny_reads(operator, arn):
        condition = {operator: {"aws:PrincipalArn": arn}}
        put_policy(tenant.s3, bucket, statement("Deny", "*", "s3:GetObject", path, Condition=condition))

    path = f"{fill(tenant, bucket)}/in/a"
    sessions = [connect(server, assume(token, f"arn:aws:iam:::role/{role}")) for role in ("pod", "job")]
    for operator, expected, status in ("ArnEquals", [[], [path]], 403), ("ArnNotEquals", [[path], []], 200):
        deny_reads(operator, f"arn:aws:iam::{tenant.name}:role/pod")
        assert [readable(s3, path) for s3 in sessions] == expected
        native(server, token, "GET", f"files/{path}", expect=status)
    for spelling in [
        ROLE,
        "arn:aws:iam:::role/pod",
        f"arn:minio:iam::{tenant.name}:role/pod",
        f"arn:aws:iam::{tenant.name}:role/path/pod",
        f"arn:aws:sts::{tenant.name}:assumed-role/pod/*",
    ]:
        with fails("MalformedPolicy") as caught:
            deny_reads("ArnLike", spelling)
        assert "arn:aws:iam::TENANT:role/NAME" in str(caught.value)


def test_credentials_end_with_their_user_or_tenant(server, tenant, bucket, token, assume):
    old = connect(server, assume(token))
    old.put_object(Bucket=bucket, Key="k")
    link = native(server, token, "POST", "presign", json={"path": f"/{bucket}/k"}).json()["url"]
    manage(tenant, "DELETE", f"users/{user_of(server, token)}")
    with fails("InvalidAccessKeyId"):
        old.get_object(Bucket=bucket, Key="k")
    new = connect(server, assume(token))
    new.get_object(Bucket=bucket, Key="k")
    with fails("InvalidAccessKeyId"):
        old.get_object(Bucket=bucket, Key="k")
    assert requests.get(server.native_url + link, verify=server.verify).status_code in (401, 403)
    tenant.admin("POST", f"tenants/{tenant.name}/suspend")
    for call in lambda: new.get_object(Bucket=bucket, Key="k"), lambda: assume(token):
        with fails("AccessDenied"):
            call()
    native(server, token, "GET", "whoami", expect=403)
    tenant.admin("POST", f"tenants/{tenant.name}/resume")
    new.get_object(Bucket=bucket, Key="k")
    tenant.admin("DELETE", f"tenants/{tenant.name}")
    with fails("InvalidAccessKeyId"):
        new.list_buckets()


def test_mapped_identity_assumes_its_user_until_it_is_removed(server, issuer, tenant, assume):
    user, token = tenant.new_user("manager").user, issuer.token(tenant.name, "ann", sub=tenant.name)
    role, identity = f"arn:aws:iam::{tenant.name}:role/{user}", {"issuer": issuer.url, "subject": tenant.name}
    manage(tenant, "POST", f"users/{user}/identities", json=identity)
    assert user_of(server, token) == user
    with fails("AccessDenied"):
        assume(token, role + "x")
    old = connect(server, assume(token, role))
    old.create_bucket(Bucket="mine")
    tenant.admin("DELETE", f"users/{user}/identities", params={"tenant": tenant.name, **identity})
    with fails("AccessDenied"):
        assume(token, role)
    manage(tenant, "POST", f"users/{user}/identities", json=identity)
    connect(server, assume(token, role)).list_buckets()
    with fails("InvalidAccessKeyId"):
        old.list_buckets()


def test_groups_follow_the_claims_and_keep_what_a_manager_added(
    server, issuer, tenant, bucket, token, assume
):
    buckets = [bucket, bucket_of_group(tenant, "idp-ml"), bucket_of_group(tenant, "extra")]

    def visible(token, role=ROLE):
        listed = [item["Name"] for item in connect(server, assume(token, role)).list_buckets()["Buckets"]]
        return [name in listed for name in buckets]

    assert visible(issuer.token(tenant.name, groups=["ml", "extra", "a\0/"])) == [True, True, False]
    manage(tenant, "POST", "groups/extra/members", json={"member": f"user:{user_of(server, token)}"})
    assert visible(token) == [True, False, True]
    assert visible(token, "arn:aws:iam:::role/idle") == [False, False, False]
    manage(tenant, "DELETE", "groups/pods")
    assert "pods" in native(server, token, "GET", "whoami", expect=403).text


def test_groups_of_a_token_open_snapshots_from_the_groups_grant(server, issuer, tenant, bucket, assume):
    name = fill(tenant, bucket_of_group(tenant, "idp-ml"))
    grant = {"path": f"/{name}", "to": "group:idp-ml", "permission": "editor"}
    tenant.native("DELETE", "permissions", params=grant)
    tenant.native("POST", "snapshots", json={"name": "old", "path": "/"})
    tenant.native("POST", "permissions", json=grant)
    tenant.native("POST", "snapshots", json={"name": "new", "path": "/"})
    token = issuer.token(tenant.name, groups=["ml"])
    old, new = f"{name}_old/in/a", f"{name}_new/in/a"
    assert readable(connect(server, assume(token)), old, new) == [new]
    native(server, token, "GET", f"files/tenant:/@old/{name}/in/a", expect=404)
    native(server, token, "GET", f"files/tenant:/@new/{name}/in/a")


def test_removing_a_group_of_only_an_older_token_ends_cached_access(server, issuer, tenant, bucket, assume):
    path, now = f"{fill(tenant, bucket_of_group(tenant, 'idp-ml'))}/in/a", int(time.time())
    manager = tenant.new_user("manager")
    user = user_of(server, issuer.token(tenant.name, iat=now))
    older = issuer.token(tenant.name, iat=now - 60, groups=["ml"])
    s3 = connect(server, assume(older))
    url = (
        server.native_url + native(server, older, "POST", "presign", json={"path": f"/{path}"}).json()["url"]
    )

    def read():
        # Only native reads use the cache of decisions.
        return readable(s3, path), requests.get(url, verify=server.verify).status_code

    assert read() == read() == ([path], 200)
    hay(manager, "group", "remove", "idp-ml", f"user:{user}")
    assert read() == ([], 404)


def test_many_groups_and_keycloak_paths(server, issuer, tenant, bucket, assume):
    staff, berlin = (bucket_of_group(tenant, group) for group in ("idp-staff", "idp-staff%2Fberlin"))
    for groups, expected in [
        ([f"{n:036}" for n in range(299)] + ["staff"], {staff}),
        (["/staff"], {staff}),
        (["/staff/berlin"], {berlin}),
        (["/other/staff", "/staff%2Fberlin"], set()),
        ("/staff", set()),
    ]:
        token = issuer.token(tenant.name, groups=groups)
        listed = connect(server, assume(token)).list_buckets()["Buckets"]
        assert {item["Name"] for item in listed} == {bucket} | expected
        assert user_of(server, token).startswith("pod:")


def test_refusal_names_the_claim_and_the_rule(server, issuer, tenant, bucket, assume):
    account = 'claim "/kubernetes.io/serviceaccount/name"'
    for changes, status, reason in [
        ({"account": "other"}, 401, f"{account} does not match"),
        ({"kubernetes.io": {}}, 401, f"lacks the {account}"),
        # Entra sends one of these in place of too many groups.
        ({"_claim_names": {"groups": "src1"}}, 403, 'claim "groups" (group overage)'),
        ({"hasgroups": True}, 403, 'claim "groups" (group overage)'),
    ]:
        token = issuer.token(tenant.name, **changes)
        messages = [str(native(server, token, "GET", "whoami", expect=status).json())]
        for role in ROLE, "":
            with fails("AccessDenied") as caught:
                assume(token, role)
            messages.append(str(caught.value))
        for message in messages:
            assert 'role "pod"' in message and reason in message
    assert assume(issuer.token(tenant.name, hasgroups=True), "arn:aws:iam:::role/idle")["SessionToken"]


def test_concurrent_sign_ins_create_and_audit_one_user(server, issuer, tenant, bucket, assume):
    token = issuer.token(tenant.name, sub="repo:acme/app")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda call: call(token), [assume, lambda token: user_of(server, token)] * 4))
    (user,) = manage(tenant, "GET", "users").json()["users"]
    assert user["name"] == "pod:repo:acme%2Fapp"
    assert tenant.native("GET", "audit").text.count("by a rule") == 1
    manage(tenant, "DELETE", f"users/{quote(user['name'])}")


def test_rule_and_other_users_stay_apart(server, issuer, tenant, token):
    user, other = user_of(server, token), Tenant(server)
    subject = user.removeprefix("pod:")
    native(server, issuer.token(tenant.name, "other", sub=subject), "GET", "whoami", expect=401)
    identity = {"issuer": issuer.url, "subject": subject}
    manage(other, "POST", f"users/{other.new_user().user}/identities", json=identity)
    assert user_of(server, token) == user
    manage(tenant, "DELETE", f"users/{user}")
    tenant.admin("POST", "users", json={"tenant": tenant.name, "name": user})
    assert "does not belong to the rule" in native(server, token, "GET", "whoami", expect=403).text


def test_bad_tokens_are_refused_with_the_reason(issuer, tenant, token, assume):
    name, invalid = tenant.name, "InvalidIdentityToken"
    altered = issuer.token(name, "web").rpartition(".")[0] + "." + token.rpartition(".")[2]
    for bad, code, reason in [
        (issuer.token(name, exp=1), "ExpiredTokenException", "expired"),
        (issuer.token(name, exp=time.time() - 1), "ExpiredTokenException", "expired"),
        (issuer.token(name, aud="other"), invalid, "another audience"),
        (issuer.token(name, iss=issuer.url + "/other"), invalid, "issuer is not configured"),
        (issuer.token(name, key="ca.key"), invalid, "signature"),
        (altered, invalid, "signature"),
        (tenant.token, invalid, "not a JWT"),
        ("x" * 100_000, "MaxMessageLengthExceeded", "limit"),
        (issuer.token(name, "website"), "AccessDenied", "serviceaccount/name"),
        (issuer.token("absent"), "AccessDenied", "does not exist"),
        (issuer.token(tenant.id), "AccessDenied", "exactly one tenant"),
        (issuer.token([name, "default"]), "AccessDenied", "exactly one tenant"),
        (issuer.token(name, groups=list(range(2001))), "AccessDenied", "more than 2000 groups"),
    ]:
        with fails(code) as caught:
            assume(bad)
        assert reason in str(caught.value)
    assert manage(tenant, "GET", "users").json()["users"] == []


def test_unsupported_parameters_are_refused(server, token, assume):
    for options in [
        {"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}]},
        {"ProviderId": "provider"},
        {"DurationSeconds": 899},
        {"DurationSeconds": 43201},
        {"role": "pod"},
    ]:
        with fails("ValidationError", 400):
            assume(token, **options)
    for role in ROLE + "x", "arn:aws:iam::default:role/pod":
        with fails("AccessDenied", 403):
            assume(token, role)
    valid = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": ROLE, "WebIdentityToken": token}
    for query, form, expected in [
        (valid, {}, "<SessionToken>"),
        ({"Policy": "{}"}, valid, "MalformedPolicyDocument"),
        ({}, valid | {"Action": "GetSessionToken"}, "InvalidAction"),
    ]:
        assert expected in requests.post(server.s3_url, form, params=query, verify=server.verify).text


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("groups =", "group =", "unknown field"),
        ("ISSUER", "ISSUER/other", "not one of --oidc-issuer"),
        ("train*", "*train", "only at their end"),
        ("claims =", "claims = {} #", "tests no claim"),
        ("claims =", "claims.a.b = 'c' #", "nested claim"),
        ("groups =", "max_duration = '13h' #", "from 15m to 12h"),
        ("idp-", "{a}", "at most one"),
        ('"pod"', '"a:b"', "a role has"),
        ("[[rule]]", RULE + "[[rule]]", "same role"),
    ],
    ids=lambda text: text.strip()[:8],
)
def test_invalid_rule_stops_the_start(issuer, tmp_path, old, new, reason):
    (tmp_path / "rules").write_text(RULE.replace(old, new).replace("ISSUER", issuer.url))
    command = [hay_binary(), "server", "--http=127.0.0.1:0", *issuer.flags, "--oidc-rules-file=rules"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode and reason in result.stderr
