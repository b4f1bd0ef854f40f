"""The permission matrix: every operation, for every kind of caller. All other operations get 501."""

import json
import re
from datetime import UTC, datetime

import pytest
import requests
from botocore import xform_name
from botocore.exceptions import ClientError

from harness import Tenant, client, error_code, unique
from servers import ROOT

# What an operation needs.
NOTHING, READ, WRITE, INSPECT, CONFIGURE = "nothing", "read", "write", "inspect", "configure"
READ_ACL = "read an object's ACL"
ALL = {NOTHING, READ, WRITE, READ_ACL, INSPECT, CONFIGURE}
RIGHTS = {
    "tenant key": ALL,
    "manager": ALL,
    "owner": ALL,
    "editor": {NOTHING, READ, WRITE, READ_ACL},
    "viewer": {NOTHING, READ},
    "read-only key": {NOTHING, READ, READ_ACL, INSPECT},
    "user without grants": {NOTHING},
    "other tenant": {NOTHING},
    "revoked key": set(),
    "anonymous": {NOTHING},
}
KEY = {"Key": "key"}
TAGS = {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}


def operations(bucket):
    """Yields (name, need, arguments) in an order in which each succeeds, and receives each response."""

    def setting(name, arguments, deletion=None):
        yield f"Put{name}", CONFIGURE, arguments
        yield f"Get{name}", READ if name == "BucketVersioning" else INSPECT, {}
        if name == "BucketPolicy":
            yield "GetBucketPolicyStatus", INSPECT, {}
        if deletion is not False:
            yield deletion or f"Delete{name}", CONFIGURE, {}

    yield "CreateBucket", WRITE, {}
    yield "ListBuckets", NOTHING, {}
    put = yield "PutObject", WRITE, KEY | {"Body": b"data"}
    yield "PostObject", WRITE, {}
    source = {"CopySource": f"{bucket}/key"}
    yield "CopyObject", WRITE, {"Key": "copy"} | source
    for name in "HeadBucket", "GetBucketLocation", "ListObjects", "ListObjectsV2", "ListObjectVersions":
        yield name, READ, {}
    yield "PutObjectTagging", WRITE, KEY | TAGS
    for name in "GetObject", "HeadObject", "GetObjectTagging":
        yield name, READ, KEY
    yield "GetObjectAttributes", READ, KEY | {"ObjectAttributes": ["ETag"]}
    yield "DeleteObjectTagging", WRITE, KEY
    yield "PutObjectAcl", WRITE, KEY | {"ACL": "private"}
    for acl in "authenticated-read", "private":
        yield "PutObjectAcl", CONFIGURE, KEY | {"ACL": acl}
    yield "GetObjectAcl", READ_ACL, KEY
    for last in "AbortMultipartUpload", "CompleteMultipartUpload":
        created = yield "CreateMultipartUpload", WRITE, KEY
        upload = KEY | {"UploadId": created["UploadId"]}
        yield "UploadPartCopy", WRITE, upload | {"PartNumber": 1} | source
        yield "UploadPart", WRITE, upload | {"PartNumber": 1, "Body": b"data"}
        yield "ListParts", READ, upload
        yield "ListMultipartUploads", READ, {}
        parts = {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": put["ETag"]}]}}
        yield last, WRITE, upload | (parts if last == "CompleteMultipartUpload" else {})
    yield "DeleteObjects", WRITE, {"Delete": {"Objects": [{"Key": "copy"}, {"Key": "form"}]}}

    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/x",
    }
    cors = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
    rules = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "x"}, "Expiration": {"Days": 1}}]}
    encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    ownership = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    yield from setting("BucketTagging", TAGS)
    yield from setting("BucketNotificationConfiguration", {"NotificationConfiguration": {}}, False)
    yield from setting("BucketAcl", {"ACL": "private"}, False)
    yield from setting("BucketPolicy", {"Policy": json.dumps({"Version": "2012-10-17", "Statement": [deny]})})
    yield from setting("BucketCors", {"CORSConfiguration": cors})
    yield from setting(
        "BucketLifecycleConfiguration", {"LifecycleConfiguration": rules}, "DeleteBucketLifecycle"
    )
    yield from setting("BucketEncryption", {"ServerSideEncryptionConfiguration": encryption})
    yield from setting("BucketOwnershipControls", {"OwnershipControls": ownership})
    yield from setting("PublicAccessBlock", {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}})
    yield from setting("BucketVersioning", {"VersioningConfiguration": {"Status": "Enabled"}}, False)
    lock = {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}
    yield from setting("ObjectLockConfiguration", lock, False)

    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2100, 1, 1, tzinfo=UTC)}
    yield "PutObjectLegalHold", CONFIGURE, KEY | {"LegalHold": {"Status": "OFF"}}
    yield "GetObjectLegalHold", READ, KEY
    yield "PutObjectRetention", CONFIGURE, KEY | {"Retention": retention}
    yield "GetObjectRetention", READ, KEY
    marker = yield "DeleteObject", WRITE, KEY
    yield "GetObject", READ, KEY | {"VersionId": "null"}
    yield "DeleteObject", WRITE, KEY | {"VersionId": marker["VersionId"]}
    yield "DeleteObject", CONFIGURE, KEY | {"VersionId": "null", "BypassGovernanceRetention": True}
    yield "DeleteBucket", WRITE, {}


def call(server, s3, bucket, name, arguments):
    """Returns the response, or the code of the error."""
    if name == "PostObject":
        form = s3.generate_presigned_post(bucket, "form")
        response = requests.post(
            form["url"], form["fields"], files={"file": b"x"}, verify=server.verify, timeout=60
        )
        return {} if response.ok else error_code(response)
    try:
        response = getattr(s3, xform_name(name))(
            **arguments, **({} if name == "ListBuckets" else {"Bucket": bucket})
        )
    except ClientError as error:
        return error.response["Error"]["Code"]
    return response["Errors"][0]["Code"] if "Errors" in response else response


def new_caller(server, tenant, kind):
    if kind == "anonymous":
        return client(server)
    if kind == "other tenant":
        return Tenant(server).s3
    if kind.endswith("key"):
        key = tenant.new_key(access="read" if kind == "read-only key" else "write")
        if kind == "revoked key":
            # The gateway has the secret in its cache from now on.
            key.s3.list_buckets()
            tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
        return key.s3
    key = tenant.new_user("manager" if kind == "manager" else "member")
    if kind in ("owner", "editor", "viewer"):
        tenant.native("POST", "permissions", json={"path": "/", "permission": kind, "to": f"user:{key.user}"})
    return key.s3


def documented_operations():
    table = (ROOT / "docs/reference/s3.md").read_text().partition("## Operations")[2].partition("\n## ")[0]
    return set(
        re.findall(r"`([A-Z]\w+)`", "".join(line for line in table.splitlines() if line.startswith("|")))
    )


@pytest.mark.parametrize("kind", RIGHTS)
def test_each_operation_needs_its_right(server, tenant, kind):
    caller, bucket = new_caller(server, tenant, kind), unique("bucket")
    denials = {"revoked key": {"InvalidAccessKeyId", "403"}, "other tenant": {"NoSuchBucket", "404"}}
    steps, response, tested = operations(bucket), None, set()
    while step := next_step(steps, response):
        name, need, arguments = step
        tested.add(name)
        # Another tenant would create a bucket of its own.
        response = (
            "404"
            if (kind, name) == ("other tenant", "CreateBucket")
            else call(server, caller, bucket, name, arguments)
        )
        if need not in RIGHTS[kind]:
            assert isinstance(response, str), f"{name} was allowed"
            assert response in denials.get(kind, {"AccessDenied", "403"}), name
            response = call(server, tenant.s3, bucket, name, arguments)
        assert isinstance(response, dict), (name, response)
    assert tested == documented_operations()


def next_step(steps, response):
    try:
        return steps.send(response)
    except StopIteration:
        return None


def test_every_other_operation_of_s3_gets_501(tenant, bucket):
    model = tenant.s3.meta.service_model
    # The first four are older names of supported requests. The others differ from one only by their host.
    same_request = {
        "GetBucketLifecycle",
        "PutBucketLifecycle",
        "GetBucketNotification",
        "PutBucketNotification",
        "ListDirectoryBuckets",
        "WriteGetObjectResponse",
    }
    others = set(model.operation_names) - documented_operations() - same_request
    assert len(others) > 40
    for name in sorted(others):
        http = model.operation_model(name).http
        target = http["requestUri"].replace("{Bucket}", bucket).replace("{Key+}", "key")
        response = tenant.request(http["method"], target)
        assert (response.status_code, error_code(response)) == (501, "NotImplemented"), name
    assert tenant.keys(bucket) == []
