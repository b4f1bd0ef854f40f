"""AssumeRole: temporary credentials that act as a key, within a session policy."""

import hashlib
import json
import os
import time
from urllib.parse import urlencode

import pytest
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from harness import REGION, SESSION, Tenant, error_code, fails, native, unique
from test_access import arn, grant, link, put_policy, statement
from test_imported_keys import OTHER_SECRET, SECRET, import_key, replace, signer
from test_matrix import call, documented_operations, next_step, operations
from test_rechunking import appended_bytes

DENIED = ("AccessDenied", "403")


def connect(server, credentials, signature="s3v4", service="s3", url=None):
    config = Config(
        retries={"total_max_attempts": 1}, signature_version=signature, parameter_validation=False
    )
    return SESSION.client(
        service,
        endpoint_url=url or server.s3_url,
        verify=server.verify,
        aws_access_key_id=credentials["AccessKeyId"],
        aws_secret_access_key=credentials["SecretAccessKey"],
        aws_session_token=credentials.get("SessionToken"),
        config=config,
    )


def sts_of(key, url=None):
    """Calls the last gateway. The tests use its credentials at the first."""
    credentials = {"AccessKeyId": key.access_key_id, "SecretAccessKey": key.token}
    return connect(key.server, credentials, "v4", "sts", url or key.server.s3_urls[-1])


def allow(action, *resources, **more):
    return {"Effect": "Allow", "Action": action, "Resource": [f"arn:aws:s3:::{r}" for r in resources], **more}


def deny(action, *resources, **more):
    return allow(action, *resources, Effect="Deny", **more)


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def issue(key, *statements, **options):
    options |= {"Policy": policy(*statements)} if statements else {}
    return sts_of(key).assume_role(**options)["Credentials"]


def session(key, *statements):
    return connect(key.server, issue(key, *statements))


def readable(s3, *paths):
    """Returns those of the existing objects BUCKET/KEY that the client may read."""
    allowed = []
    for path in paths:
        bucket, key = path.split("/", 1)
        response = call(None, s3, bucket, "GetObject", {"Key": key})
        if response != "AccessDenied":
            assert isinstance(response, dict), (path, response)
            response["Body"].close()
            allowed.append(path)
    return allowed


def listing(bucket, prefix):
    return allow("s3:ListBucket", bucket, Condition={"StringLike": {"s3:prefix": f"{prefix}/*"}})


def lakekeeper(bucket, prefix):
    actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    kms = {"Action": ["kms:Decrypt", "kms:GenerateDataKey"], "Resource": "arn:aws:kms:us-east-1:1:key/k"}
    return [
        allow(actions, f"{bucket}/{prefix}/*", Sid="TableAccess"),
        listing(bucket, prefix),
        allow("s3:GetBucketLocation", bucket),
        {"Effect": "Allow", **kms},
    ]


def polaris(bucket, prefix):
    return [
        allow(["s3:PutObject", "s3:DeleteObject"], f"{bucket}/{prefix}/*"),
        listing(bucket, prefix),
        allow("s3:GetBucketLocation", bucket),
        allow(["s3:GetObject", "s3:GetObjectVersion"], f"{bucket}/{prefix}/*"),
    ]


def hadoop(bucket, prefix):
    actions = ["s3:Get*", "s3:PutObject", "s3:PutObjectAcl", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    return [
        allow(["s3:GetBucketLocation", "s3:ListBucket*"], bucket, Sid="1"),
        allow(actions, f"{bucket}/{prefix}/*", f"{bucket}/{prefix}", Sid="2"),
        {"Sid": "3", "Effect": "Allow", "Action": ["kms:*"], "Resource": ["*"]},
        {"Sid": "4", "Effect": "Allow", "Action": ["s3express:CreateSession"], "Resource": ["*"]},
    ]


def fill(key, bucket):
    for name in "in/a", "out/a":
        key.s3.put_object(Bucket=bucket, Key=name, Body=name.encode())
    return bucket


@pytest.fixture
def bucket(tenant):
    return fill(tenant, tenant.new_bucket())


@pytest.mark.parametrize("scope", ["no policy", "everything", "prefixes"])
def test_each_operation_stays_within_the_policy(server, tenant, scope):
    bucket = unique("bucket")
    statements, outsiders = {
        "no policy": ([], []),
        "everything": ([allow("s3:*", "*")], [[allow("s3:*", "*"), deny("s3:*", "*")]]),
        "prefixes": (
            [allow("s3:*", f"{bucket}/k*", f"{bucket}/c*", f"{bucket}/f*")],
            [[allow("s3:*", f"{bucket}/in/*", "other", "other/*")]],
        ),
    }[scope]
    inside = session(tenant, *statements)
    outsiders = [session(tenant, *others) for others in outsiders]
    steps, response, tested = operations(bucket), None, set()
    while step := next_step(steps, response):
        name, _, arguments = step
        tested.add(name)
        for outsider in outsiders:
            assert call(server, outsider, bucket, name, arguments) in DENIED, name
        response = call(server, inside, bucket, name, arguments)
        if scope == "prefixes" and not ("Key" in arguments or name in ("PostObject", "DeleteObjects")):
            assert response in DENIED, name
            response = call(server, tenant.s3, bucket, name, arguments)
        assert isinstance(response, dict), (name, response)
    assert tested == documented_operations()


@pytest.mark.parametrize("signature", ["s3v4", "s3"])
def test_largest_policy_binds_headers_urls_and_forms(server, tenant, bucket, signature):
    padding = "x" * (4096 - len(policy(allow("s3:*", f"{bucket}/in/*", ""))))
    s3 = connect(server, issue(tenant, allow("s3:*", f"{bucket}/in/*", padding)), signature)
    assert readable(s3, f"{bucket}/in/a", f"{bucket}/out/a") == [f"{bucket}/in/a"]
    for key, code in ("in/a", None), ("out/a", "AccessDenied"):
        form = s3.generate_presigned_post(bucket, key)
        responses = [requests.post(form["url"], form["fields"], files={"file": b"x"}, verify=server.verify)]
        for method in "put", "get", "delete":
            url = s3.generate_presigned_url(f"{method}_object", {"Bucket": bucket, "Key": key})
            responses.append(requests.request(method, url, verify=server.verify))
        assert [(response.ok, error_code(response)) for response in responses] == [(not code, code)] * 4
    assert (tenant.keys(bucket), tenant.get(bucket, "out/a")) == (["out/a"], b"out/a")


@pytest.mark.parametrize("shape", [lakekeeper, polaris, hadoop])
def test_policies_of_real_callers(server, tenant, bucket, shape):
    s3 = session(tenant, *shape(bucket, "in"))
    s3.get_bucket_location(Bucket=bucket)
    upload = {"Bucket": bucket, "Key": "in/parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert s3.get_object(Bucket=bucket, Key="in/parts")["Body"].read() == b"part"
    s3.delete_object(Bucket=bucket, Key="in/a")
    assert s3.list_objects_v2(Bucket=bucket, Prefix="in/")["KeyCount"] == 1
    assert call(server, s3, bucket, "HeadObject", {"Key": "in/a"}) == "404"
    for key in "out/a", "inner/a":
        for name in "PutObject", "DeleteObject", "CreateMultipartUpload":
            assert call(server, s3, bucket, name, {"Key": key}) == "AccessDenied", (name, key)
    assert readable(s3, f"{bucket}/out/a") == []
    # Only Hadoop's policy lists the whole bucket, and so may learn which keys exist.
    assert call(server, s3, bucket, "HeadObject", {"Key": "absent"}) == ("404" if shape == hadoop else "403")
    for arguments in {}, {"Prefix": "in"}, {"Prefix": "out/"}:
        assert (call(server, s3, bucket, "ListObjectsV2", arguments) in DENIED) == (shape != hadoop)


def test_copy_needs_its_source_and_its_target(server, tenant, bucket):
    named, unnamed = (fill(tenant, tenant.new_bucket()) for _ in range(2))
    s3 = session(tenant, allow("s3:*", f"{bucket}/in/*"), allow("s3:GetObject", f"{named}/in/*"))
    part = {"UploadId": s3.create_multipart_upload(Bucket=bucket, Key="in/b")["UploadId"], "PartNumber": 1}
    for name, target in ("CopyObject", {"Key": "in/b"}), ("UploadPartCopy", {"Key": "in/b", **part}):
        for source in f"{bucket}/in/a", f"{named}/in/a":
            assert isinstance(call(server, s3, bucket, name, target | {"CopySource": source}), dict)
        for source in f"{bucket}/out/a", f"{named}/out/a", f"{unnamed}/in/a":
            assert call(server, s3, bucket, name, target | {"CopySource": source}) == "AccessDenied"
    for target, key in (bucket, "out/b"), (named, "in/b"):
        with fails("AccessDenied"):
            s3.copy_object(Bucket=target, Key=key, CopySource=f"{bucket}/in/a")


def test_each_deleted_key_and_each_upload_is_checked(tenant, bucket):
    s3 = session(tenant, allow("s3:*", f"{bucket}/in/*"))
    result = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "in/a"}, {"Key": "out/a"}]})
    assert [(error["Key"], error["Code"]) for error in result["Errors"]] == [("out/a", "AccessDenied")]
    assert tenant.keys(bucket) == ["out/a"]
    outside = tenant.s3.create_multipart_upload(Bucket=bucket, Key="out/b")["UploadId"]
    with fails("NoSuchUpload"):
        s3.upload_part(Bucket=bucket, Key="in/b", UploadId=outside, PartNumber=1)
    with fails("NoSuchKey"):
        session(tenant, *lakekeeper(bucket, "in")).get_object(Bucket=bucket, Key="in/../out/a")


def test_listing_and_creating_buckets_need_their_own_allow(tenant, bucket):
    s3 = session(tenant, allow("s3:ListAllMyBuckets", "*"), allow("s3:CreateBucket", "job-*"))
    s3.create_bucket(Bucket="job-1")
    for refused in [
        lambda: s3.create_bucket(Bucket="other"),
        lambda: s3.create_bucket(Bucket="job-2", ACL="public-read"),
        lambda: s3.create_bucket(Bucket="job-3", ObjectLockEnabledForBucket=True),
        lambda: s3.put_object(Bucket="job-1", Key="k"),
        session(tenant, allow("s3:*", bucket, f"{bucket}/*")).list_buckets,
        session(tenant, {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}).list_buckets,
    ]:
        with fails("AccessDenied"):
            refused()
    assert [item["Name"] for item in s3.list_buckets()["Buckets"]] == [bucket, "job-1"]


def test_policy_sees_links_namespaces_and_snapshots_by_their_own_names(server, tenant, bucket):
    owner, team = Tenant(server), unique("team")
    owner.s3.create_bucket(Bucket=bucket)
    for key in "sub/in/a", "sub/out/a":
        owner.s3.put_object(Bucket=bucket, Key=key)
    owner.native("POST", "namespaces", json={"path": f"/shared/{team}", "members": [f"tenant:{tenant.name}"]})
    tenant.native("POST", f"namespaces/{team}/join")
    tenant.native("POST", "snapshots", json={"path": f"/{bucket}", "name": "v1"})
    names = [bucket, link(owner, f"/{bucket}/sub", tenant), fill(owner, f"shared--{team}"), f"{bucket}_v1"]
    paths = [f"{name}/{key}" for name in names for key in ("in/a", "out/a")]
    for name in names:
        s3 = session(tenant, *lakekeeper(name, "in"))
        assert readable(s3, *paths) == [f"{name}/in/a"]
        assert s3.list_objects_v2(Bucket=name, Prefix="in/")["KeyCount"] == 1
        with fails("AccessDenied"):
            s3.list_objects_v2(Bucket=name, Prefix="out/")
    assert readable(session(tenant, allow("s3:*", f"{bucket}/*", "shared/*")), *paths) == paths[:2]
    s3 = session(tenant, allow("s3:*", "*"), deny("s3:GetObject", f"{bucket}/out/*"))
    assert set(paths) - set(readable(s3, *paths)) == {f"{bucket}/out/a", f"{bucket}_v1/out/a"}


@pytest.mark.parametrize("exclusion", ["NotResource", "Deny"])
def test_snapshot_avoids_no_exclusion_of_its_bucket(tenant, bucket, exclusion):
    tenant.native("POST", "snapshots", json={"path": f"/{bucket}", "name": "v1"})
    statements = {
        "NotResource": [{"Effect": "Allow", "Action": "s3:*", "NotResource": f"arn:aws:s3:::{bucket}/out/*"}],
        "Deny": [allow("s3:*", "*"), deny("s3:GetObject", f"{bucket}/out/*")],
    }[exclusion]
    paths = [f"{name}/{key}" for key in ("in/a", "out/a") for name in (bucket, f"{bucket}_v1")]
    assert readable(session(tenant, *statements), *paths) == paths[:2]


def test_deny_with_not_resource_must_exempt_a_snapshot_and_its_bucket(tenant, bucket):
    tenant.native("POST", "snapshots", json={"path": f"/{bucket}", "name": "v1"})
    paths = [f"{bucket}_v1/in/a", f"{bucket}_v1/out/a"]
    for exempt, expected in ([f"{bucket}/in/*", f"{bucket}_v1/*"], paths[:1]), ([f"{bucket}/*"], []):
        resources = [f"arn:aws:s3:::{name}" for name in exempt]
        others = {"Effect": "Deny", "Action": "s3:*", "NotResource": resources}
        assert readable(session(tenant, allow("s3:*", "*"), others), *paths) == expected


def test_bucket_policy_denies_a_session_but_does_not_widen_it(tenant, bucket):
    user, paths = tenant.new_user(), [f"{bucket}/in/a", f"{bucket}/out/a"]
    sessions = [session(key, allow("s3:*", f"{bucket}/in/*")) for key in (tenant, user)]
    for effect, principal, expected in [
        ("Allow", "*", [paths[:1], paths[:1]]),
        ("Allow", arn(tenant, user), [paths[:1], paths[:1]]),
        ("Deny", "*", [[], []]),
    ]:
        put_policy(tenant.s3, bucket, statement(effect, principal, "s3:GetObject", f"{bucket}/*"))
        assert [readable(s3, *paths) for s3 in sessions] == expected


def test_session_has_no_more_than_its_key(tenant, bucket):
    user, paths = tenant.new_user(), [f"{bucket}/in/a", f"{bucket}/out/a"]
    member, reader = (session(key, allow("s3:*", "*")) for key in (user, tenant.new_key(access="read")))
    assert readable(member, *paths) == []
    grant(tenant, f"/{bucket}/in", user, "viewer")
    assert (readable(member, *paths), readable(reader, *paths)) == (paths[:1], paths)
    for s3 in member, reader:
        with fails("AccessDenied"):
            s3.put_object(Bucket=bucket, Key="in/a")


def test_limited_session_stores_known_content_again(server, tenant, bucket):
    data = os.urandom(20_000)
    tenant.s3.put_object(Bucket=bucket, Key="out/known", Body=data)
    for statements, expected in ([], 0), (lakekeeper(bucket, "in"), len(data)):
        s3 = session(tenant, *statements)
        before = appended_bytes(server)
        s3.put_object(Bucket=bucket, Key=unique("in/new"), Body=data)
        assert appended_bytes(server) - before == expected


def test_policy_variables(tenant, bucket):
    user = tenant.new_user("manager")
    s3 = session(user, allow("s3:PutObject", bucket + "/${aws:username}/${*}${$}"))
    s3.put_object(Bucket=bucket, Key=f"{user.user}/*$")
    for key in f"{user.user}/a$", "other/*$":
        with fails("AccessDenied"):
            s3.put_object(Bucket=bucket, Key=key)


@pytest.mark.parametrize("kind", ["created", "imported"])
def test_revoking_a_key_ends_its_sessions_for_good(server, tenant, bucket, kind):
    def new_key():
        if kind == "created":
            return tenant.new_key(name="catalog")
        key_id = unique("id")
        import_key(tenant, key_id, name="catalog")
        return signer(server, key_id)

    key = new_key()
    s3 = session(key, *lakekeeper(bucket, "in"))
    assert readable(s3, f"{bucket}/in/a", f"{bucket}/out/a") == [f"{bucket}/in/a"]
    tenant.admin("DELETE", "keys/catalog", params={"tenant": tenant.name})
    assert call(server, s3, bucket, "GetObject", {"Key": "in/a"}) == "InvalidAccessKeyId"
    with fails("InvalidAccessKeyId"):
        issue(key)
    assert readable(session(new_key()), f"{bucket}/in/a")
    assert call(server, s3, bucket, "GetObject", {"Key": "in/a"}) == "InvalidAccessKeyId"


def test_replacing_a_secret_ends_its_sessions_and_urls_for_good(server, tenant, bucket):
    def presigned(key):
        clients = [key.client(url) for url in server.s3_urls]
        clients += [connect(server, issue(key), url=url) for url in server.s3_urls]
        return [s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "in/a"}) for s3 in clients]

    def statuses(urls):
        return {requests.get(url, verify=server.verify, timeout=60).status_code for url in urls}

    key_id = unique("id")
    import_key(tenant, key_id, name="app")
    old_urls = presigned(signer(server, key_id))
    assert statuses(old_urls) == {200}
    for _ in range(2):
        replace(tenant, key_id, OTHER_SECRET, headers={"Idempotency-Key": key_id})
    # Every gateway still has the old secret in its cache.
    assert statuses(old_urls) == {403}
    assert "had this secret before" in replace(tenant, key_id, SECRET, 409).text
    assert statuses(presigned(signer(server, key_id, OTHER_SECRET))) == {200}
    assert statuses(old_urls) == {403}


def test_session_yields_no_other_credentials(server, tenant):
    for issued in issue(tenant), issue(tenant, {"Effect": "Allow", "Action": "*", "Resource": "*"}):
        with fails("AccessDenied") as caught:
            connect(server, issued, "v4", "sts").assume_role()
        assert "permanent key" in str(caught.value)
        for part in "SessionToken", "SecretAccessKey":
            native(server, issued[part], "POST", "tokens", json={}, expect=401)


def test_altered_token_is_refused(server, tenant, bucket):
    issued, unlimited = issue(tenant, *lakekeeper(bucket, "in")), issue(tenant)["SessionToken"]
    token = issued["SessionToken"]

    def read_with(token):
        # With the old id, the gateway would refuse the token without checking its signature.
        key_id = "ASIA" + hashlib.sha256(token.encode()).hexdigest()[:16].upper()
        s3 = connect(server, issued | {"AccessKeyId": key_id, "SessionToken": token})
        return call(server, s3, bucket, "GetObject", {"Key": "out/a"})

    assert (read_with(token), read_with(unlimited)) == ("AccessDenied", "SignatureDoesNotMatch")
    changed = [token[:n] + "01"[token[n] == "0"] + token[n + 1 :] for n in (6, 20, len(token) // 2, -5)]
    for altered in *changed, token[: len(unlimited)], token + "0000":
        assert read_with(altered) == "InvalidToken"


def test_signature_covers_the_body_and_the_service(server, tenant):
    # MinIO's SDKs send this form, without a role or a session name, and the body's hash in a header.
    plain = "Action=AssumeRole&Version=2011-06-15&DurationSeconds=3600"
    limited = f"{plain}&{urlencode({'Policy': policy(allow('s3:*', 'b/*'))})}"
    hashed = {"X-Amz-Content-SHA256": hashlib.sha256(limited.encode()).hexdigest()}
    for service, headers, sent, expected in [
        ("sts", {}, limited, "SessionToken"),
        ("sts", hashed, limited, "SessionToken"),
        ("sts", {}, plain, "SignatureDoesNotMatch"),
        ("sts", hashed, plain, "XAmzContentSHA256Mismatch"),
        ("sts", {"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"}, plain, "SignatureDoesNotMatch"),
        ("s3", hashed, limited, "AuthorizationHeaderMalformed"),
    ]:
        request = AWSRequest("POST", server.s3_url, headers, limited)
        SigV4Auth(Credentials(tenant.access_key_id, tenant.token), service, REGION).add_auth(request)
        response = requests.post(server.s3_url, sent, headers=dict(request.headers), verify=server.verify)
        assert expected in response.text
    assert "AccessDenied" in requests.post(server.s3_url, plain, verify=server.verify).text


def test_policy_that_would_not_be_honoured_is_refused_with_the_reason(tenant):
    sts, valid = sts_of(tenant), allow("s3:GetObject", "b/*")
    changes = [
        ({"Principal": "*"}, "Principal"),
        ({"Effect": "deny"}, "Effect"),
        ({"Action": "s3:GetObjekt"}, "s3:GetObjekt"),
        ({"Action": "s4:GetObject"}, "s4:GetObject"),
        ({"Resource": "b/*"}, "arn:aws:s3:::BUCKET/KEY"),
        ({"Resource": "arn:aws:s3:::b/${jwt:sub}"}, "variable"),
        ({"Condition": {"StringEquals": {"aws:SourceVpc": "v"}}}, "aws:SourceVpc"),
        ({"Condition": {"StringSounds": {"s3:prefix": "v"}}}, "StringSounds"),
    ]
    texts = [("", "JSON"), ("{", "JSON"), (policy(), "Statement"), (policy(valid).ljust(4097), "4096")]
    for text, reason in texts + [(policy(valid | change), reason) for change, reason in changes]:
        with fails("MalformedPolicyDocument", 400) as caught:
            sts.assume_role(Policy=text)
        assert reason in str(caught.value)


def test_parameters(tenant):
    sts = sts_of(tenant)
    for account, seconds in (tenant.name, 900), ("123456789012", 43200):
        start = int(time.time())
        options = {"RoleArn": f"arn:aws:iam::{account}:role/any", "ExternalId": "id", "PolicyArns": []}
        end = sts.assume_role(**options, DurationSeconds=seconds)["Credentials"]["Expiration"]
        assert start <= end.timestamp() - seconds <= time.time()
    with fails("AccessDenied", 403):
        sts.assume_role(RoleArn="arn:aws:iam::default:role/any")
    for options in [
        {"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}]},
        {"Tags": [{"Key": "a", "Value": "b"}]},
        {"DurationSeconds": 899},
        {"DurationSeconds": 43201},
        {"RoleSessionName": "two\nlines"},
    ]:
        with fails("ValidationError", 400):
            sts.assume_role(**options)


def test_session_has_the_caller_identity_of_its_key(server, tenant):
    user = tenant.new_user()
    for key, expected in (tenant, f"arn:aws:iam::{tenant.name}:root"), (user, arn(tenant, user)):
        for sts in sts_of(key), connect(server, issue(key, deny("s3:*", "*")), "v4", "sts"):
            identity = sts.get_caller_identity()
            assert (identity["Account"], identity["Arn"]) == (tenant.name, expected)
    with fails("SignatureDoesNotMatch"):
        sts_of(signer(server, tenant.access_key_id)).get_caller_identity()


def audit_record(tenant, issued):
    audit = tenant.native("GET", "audit")
    assert issued["SessionToken"] not in audit.text and issued["SecretAccessKey"] not in audit.text
    (record,) = (record for record in audit.json()["records"] if record["object"] == issued["AccessKeyId"])
    assert (record["action"], record["stream"]) == ("create_key", "guests")
    return record


def test_issuing_is_audited(tenant):
    key = tenant.new_key()
    for statements in [], [allow("s3:*", "*")]:
        record = audit_record(tenant, issue(key, *statements, RoleSessionName="job-7"))
        assert key.name in record["principal_name"] and "job-7" in record["detail"]
        assert ("session policy" in record["detail"]) == bool(statements)
