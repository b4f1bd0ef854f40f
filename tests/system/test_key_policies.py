"""Keys with a policy, which narrows their access and confines them to S3."""

import json
import os
import re
import secrets
from types import SimpleNamespace

import pytest
import requests

from harness import Key, Tenant, error_code, fails, unique
from test_access import grant, link, names, put_policy, statement
from test_matrix import call, next_step, operations
from test_rechunking import appended_bytes
from test_sessions import DENIED, allow, deny, fill, policy, readable, session, sts_of
from test_undo import hay


def create(tenant, text, expect=None, **fields):
    key = {"tenant": tenant.name, "name": unique("key"), "access": "write", **fields}
    return tenant.admin("POST", "policy-keys", json={"key": key, "policy": text}, expect=expect)


def limited(tenant, *statements, **fields):
    return Key(tenant.server, create(tenant, policy(*statements), **fields).json())


def rotate(tenant, key):
    made = tenant.admin("POST", f"keys/{key.name}/rotate", params={"tenant": tenant.name}, json={})
    return Key(tenant.server, made.json())


def reads(s3, bucket):
    return [path.split("/", 1)[1] for path in readable(s3, f"{bucket}/in/a", f"{bucket}/out/a")]


@pytest.fixture
def bucket(tenant):
    return fill(tenant, tenant.new_bucket())


@pytest.fixture
def key(tenant, bucket):
    return limited(tenant, allow("s3:*", f"{bucket}/in/*"))


def test_each_operation_stays_within_the_policy(server, tenant):
    bucket = unique("bucket")
    inside = limited(tenant, allow("s3:*", bucket, f"{bucket}/*"))
    outside = limited(tenant, allow("s3:*", f"{bucket}/in/*", "other", "other/*"))
    steps, response = operations(bucket), None
    while step := next_step(steps, response):
        name, _, arguments = step
        assert call(server, outside.s3, bucket, name, arguments) in DENIED, name
        response = call(server, inside.s3, bucket, name, arguments)
        assert isinstance(response, dict), (name, response)


def test_no_native_route_accepts_the_key(server, tenant, bucket):
    first = limited(tenant, allow("s3:*", "*"), user=tenant.new_user("manager").user)
    paths = tenant.native("GET", "openapi.json").json()["paths"]
    samples = {"{path}": f"{bucket}/in/a", "{bucket}": bucket, "{setting}": "versioning"}
    for key in first, rotate(tenant, first):
        assert key.get(bucket, "in/a") == b"in/a"
        for method in "GET", "PUT", "DELETE":
            assert "policy" in key.file(method, f"{bucket}/in/a", expect=403).text
    options = {"headers": {"Authorization": f"Bearer {key.token}"}, "verify": server.verify, "timeout": 60}
    accepted = []
    for path, methods in paths.items():
        url = server.native_url + re.sub(r"{\w+}", lambda name: samples.get(name[0], "1"), path)
        for method in methods.keys() - {"parameters"}:
            if requests.request(method, url, **options).ok:
                is_open = requests.request(method, url, verify=server.verify, timeout=60).ok
                accepted += [] if is_open else [f"{method} {path}"]
    assert len(paths) > 100
    assert accepted == []


@pytest.mark.parametrize("signature", ["s3v4", "s3"])
def test_policy_binds_urls_and_forms(server, tenant, bucket, key, signature):
    s3 = key.client(signature_version=signature)
    for name, code in ("in/a", None), ("out/a", "AccessDenied"):
        form = s3.generate_presigned_post(bucket, name)
        responses = [requests.post(form["url"], form["fields"], files={"file": b"x"}, verify=server.verify)]
        for method in "put", "get", "delete":
            url = s3.generate_presigned_url(f"{method}_object", {"Bucket": bucket, "Key": name})
            responses.append(requests.request(method, url, verify=server.verify))
        assert [(response.ok, error_code(response)) for response in responses] == [(not code, code)] * 4
    assert (tenant.keys(bucket), tenant.get(bucket, "out/a")) == (["out/a"], b"out/a")


def test_copies_and_batch_deletes_check_each_object(server, tenant, bucket, key):
    other = fill(tenant, tenant.new_bucket())
    upload = key.s3.create_multipart_upload(Bucket=bucket, Key="in/b")["UploadId"]
    for name, fields in ("CopyObject", {}), ("UploadPartCopy", {"UploadId": upload, "PartNumber": 1}):
        for source in f"{bucket}/in/a", f"{bucket}/out/a", f"{other}/in/a":
            result = call(server, key.s3, bucket, name, {"Key": "in/b", "CopySource": source, **fields})
            assert isinstance(result, dict) if source == f"{bucket}/in/a" else result == "AccessDenied"
    result = key.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "in/a"}, {"Key": "out/a"}]})
    assert [(error["Key"], error["Code"]) for error in result["Errors"]] == [("out/a", "AccessDenied")]
    assert tenant.keys(bucket) == ["in/b", "out/a"]


def test_links_and_snapshots_have_their_own_names(server, tenant, bucket, key):
    owner = Tenant(server)
    linked = link(owner, "/" + fill(owner, owner.new_bucket()), tenant)
    tenant.native("POST", "snapshots", json={"path": f"/{bucket}", "name": "v1"})
    for name in linked, f"{bucket}_v1":
        assert reads(key.s3, name) == []
        assert reads(limited(tenant, allow("s3:*", f"{name}/in/*")).s3, name) == ["in/a"]
    wide = limited(tenant, allow("s3:*", "*"), deny("s3:GetObject", f"{bucket}/out/*"))
    assert reads(wide.s3, f"{bucket}_v1") == ["in/a"]


def test_policy_grants_nothing_and_nothing_widens_it(tenant, bucket):
    user = tenant.new_user()
    key = limited(tenant, allow("s3:*", bucket, f"{bucket}/in/*"), user=user.user)
    assert reads(key.s3, bucket) == []
    grant(tenant, f"/{bucket}", user, "owner")
    assert (reads(key.s3, bucket), reads(user.s3, bucket)) == (["in/a"], ["in/a", "out/a"])
    put_policy(key.s3, bucket, statement("Allow", "*", "s3:GetObject", f"{bucket}/*"))
    assert reads(key.s3, bucket) == ["in/a"]


def test_bucket_list_shows_what_the_policy_opens(tenant, bucket, key):
    other = tenant.new_bucket()
    assert names(limited(tenant, allow("s3:ListBucket", bucket))) == [bucket]
    assert names(limited(tenant, allow("s3:ListAllMyBuckets", "*"))) == sorted([bucket, other])
    assert key.s3.list_buckets(Prefix="none")["Buckets"] == []
    with fails("AccessDenied"):
        key.s3.list_buckets()


def test_rotations_and_sessions_keep_the_policy(tenant, bucket, key):
    for secret in key, rotate(tenant, key):
        assert sts_of(secret).get_caller_identity()["Account"] == tenant.name
        for s3 in secret.s3, session(secret), session(secret, allow("s3:*", "*")):
            assert reads(s3, bucket) == ["in/a"]
        assert reads(session(secret, allow("s3:*", f"{bucket}/out/*")), bucket) == []
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    assert reads(tenant.new_key(name=key.name).s3, bucket) == ["in/a", "out/a"]


def test_large_object_and_known_content(server, tenant, bucket, key):
    large = os.urandom(20 << 20)
    key.s3.put_object(Bucket=bucket, Key="in/large", Body=large)
    assert key.get(bucket, "in/large") == large
    # A faster upload would reveal what the tenant stores outside the policy.
    known = os.urandom(20_000)
    tenant.s3.put_object(Bucket=bucket, Key="out/known", Body=known)
    before = appended_bytes(server)
    key.s3.put_object(Bucket=bucket, Key="in/guess", Body=known)
    assert appended_bytes(server) - before == len(known)


def test_unusable_policy_creates_no_key(tenant):
    for text, cause in [
        ("", "not JSON"),
        (policy(deny("s3:*", "*")), "allows no S3 action"),
        (policy(allow("s3:GetObjekt", "*")), "spelling"),
        (policy(allow("s3:*", "${jwt:sub}/*")), "variable"),
        (policy(allow("s3:*", "*", Principal="*")), "Principal"),
        (policy(allow("s3:*", "x" * 20_480)), "longer"),
    ]:
        assert cause in create(tenant, text, expect=400).text
    assert len(tenant.admin("GET", "keys", params={"tenant": tenant.name}).json()["keys"]) == 1


def test_commands_create_import_and_list(server, tenant, bucket, tmp_path):
    admin = SimpleNamespace(server=server, token=server.admin_token)
    actions = ["s3:GetObject", "s3:ListenBucketNotification"]
    statements = [allow(actions, f"{bucket}/in/*", "x" * 19_000), {"Effect": "Allow", "Action": ["admin:*"]}]
    written = {"ID": "from-minio", "Version": "", "Statement": statements}
    file, pair = tmp_path / "policy.json", tmp_path / "key"
    file.write_text(json.dumps(written, indent=1), encoding="utf-8-sig", newline="\r\n")
    made = json.loads(hay(admin, "key", "create", tenant.name, "made", "--policy", file, "--json").stdout)
    assert reads(Key(server, made).s3, bucket) == ["in/a"]
    for flags in ["--policy", file], ["--replace"]:
        imported = Key(server, {"name": "old", "access_key_id": bucket, "token": secrets.token_hex(20)})
        pair.write_text(f"{bucket}:{imported.token}")
        hay(admin, "key", "import", tenant.name, "old", "--file", pair, *flags)
        assert reads(imported.s3, bucket) == ["in/a"]
    rotate(tenant, imported).native("GET", "whoami", expect=403)
    keys = json.loads(hay(admin, "key", "list", tenant.name, "--json").stdout)["keys"]
    assert {key["name"]: json.loads(key["policy"]) for key in keys if key["has_policy"]} == {
        "made": written,
        "old": written,
    }
    lines = hay(admin, "key", "list", tenant.name).stdout.decode().splitlines()
    assert [line.split()[-1] for line in lines] == ["POLICY", "yes", "-", "yes"]
    assert b"not JSON" in hay(admin, "key", "create", tenant.name, "bad", "--policy", pair, expect=2).stderr
