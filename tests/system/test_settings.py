"""Buckets, the documents of their settings and of their objects' settings, and CORS."""

import json
from datetime import UTC, datetime

import pytest
import requests

from harness import error_code, fails
from servers import DOMAIN

ALL_USERS = "http://acs.amazonaws.com/groups/global/AllUsers"
TAGS = [{"Key": "a <&>", "Value": ""}, {"Key": "é", "Value": "1+1"}]
LIFECYCLE = [
    {"ID": "bare", "Prefix": "", "Status": "Disabled", "Expiration": {"ExpiredObjectDeleteMarker": True}},
    {
        "ID": "all",
        "Filter": {},
        "Status": "Enabled",
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 7},
    },
    {"ID": "tag", "Filter": {"Tag": TAGS[1]}, "Status": "Enabled", "Expiration": {"Days": 30}},
    {
        "ID": "and",
        "Filter": {
            "And": {"Prefix": "a/", "Tags": TAGS, "ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 9}
        },
        "Status": "Enabled",
        "Expiration": {"Date": datetime(2100, 1, 1, tzinfo=UTC)},
        "NoncurrentVersionExpiration": {"NoncurrentDays": 2, "NewerNoncurrentVersions": 3},
    },
]
CORS = [
    {
        "ID": "app",
        "AllowedOrigins": ["https://*.example.com"],
        "AllowedMethods": ["GET", "PUT"],
        "AllowedHeaders": ["X-Amz-*"],
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": 60,
    },
    {"AllowedOrigins": ["*"], "AllowedMethods": ["HEAD"]},
]
BLOCK = {
    "BlockPublicAcls": True,
    "IgnorePublicAcls": False,
    "BlockPublicPolicy": False,
    "RestrictPublicBuckets": True,
}
ENCRYPTION = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": False}


def policy(bucket, **changes):
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": f"arn:aws:s3:::{bucket}/*",
    }
    return json.dumps({"Version": "2012-10-17", "Statement": statement | changes})


def test_buckets_are_created_listed_in_pages_and_deleted(s3):
    for name in ["logs-b", "data", "logs-a"]:
        s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    pages = s3.get_paginator("list_buckets").paginate(Prefix="logs", PaginationConfig={"PageSize": 1})
    assert [[item["Name"] for item in page["Buckets"]] for page in pages] == [["logs-a"], ["logs-b"]]
    assert s3.head_bucket(Bucket="data")["BucketRegion"] == "us-east-1"
    assert s3.get_bucket_location(Bucket="data")["LocationConstraint"] is None
    s3.delete_bucket(Bucket="data")
    with fails("404"):
        s3.head_bucket(Bucket="data")
    with fails("InvalidBucketName", 400):
        s3.create_bucket(Bucket="a..b")
    with fails("NotImplemented", 501):
        s3.create_bucket(Bucket="data", ObjectOwnership="ObjectWriter")
    assert [item["Name"] for item in s3.list_buckets()["Buckets"]] == ["logs-a", "logs-b"]


def test_settings_are_returned_as_stored_until_they_are_deleted(s3, bucket):
    def check(name, parameter, value, code):
        getattr(s3, f"put_{name}")(Bucket=bucket, **{parameter: value})
        stored = getattr(s3, f"get_{name}")(Bucket=bucket)
        assert (stored.get(parameter) or {field: stored[field] for field in value}) == value
        getattr(s3, f"delete_{name.removesuffix('_configuration')}")(Bucket=bucket)
        with fails(code, 404):
            getattr(s3, f"get_{name}")(Bucket=bucket)

    check("bucket_tagging", "Tagging", {"TagSet": TAGS}, "NoSuchTagSet")
    check("bucket_policy", "Policy", policy(bucket), "NoSuchBucketPolicy")
    check("bucket_cors", "CORSConfiguration", {"CORSRules": CORS}, "NoSuchCORSConfiguration")
    rules = {"Rules": LIFECYCLE}
    check("bucket_lifecycle_configuration", "LifecycleConfiguration", rules, "NoSuchLifecycleConfiguration")
    check(
        "public_access_block", "PublicAccessBlockConfiguration", BLOCK, "NoSuchPublicAccessBlockConfiguration"
    )
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    check("bucket_ownership_controls", "OwnershipControls", rules, "OwnershipControlsNotFoundError")
    name = "ServerSideEncryptionConfiguration"
    check("bucket_encryption", name, {"Rules": [ENCRYPTION]}, f"{name}NotFoundError")


def test_lifecycle_is_returned_as_terraform_wrote_it(s3, bucket):
    # The provider waits until the header and the rules that it reads equal those that it sent.
    field, default = "TransitionDefaultMinimumObjectSize", "all_storage_classes_128K"
    filters = [{}, {"Prefix": ""}, {"And": {"Tags": TAGS[:1]}}, {"And": {"Prefix": "", "Tags": TAGS}}]
    rules = [
        {"ID": f"{n}" + "語" * 254, "Status": "Enabled", "Filter": selector, "Expiration": {"Days": 1}}
        for n, selector in enumerate(filters)
    ]
    for sent, size in [(rules, default), (rules[:1], "varies_by_storage_class"), (rules[:1], None)]:
        options = {"LifecycleConfiguration": {"Rules": sent}, **({field: size} if size else {})}
        put = s3.put_bucket_lifecycle_configuration(Bucket=bucket, **options)
        got = s3.get_bucket_lifecycle_configuration(Bucket=bucket)
        assert (put[field], got[field], got["Rules"]) == (size or default, size or default, sent)
    with fails("InvalidArgument", 400):
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, **options, **{field: "other"})


def test_health_paths_need_no_signature_and_hide_no_object(server, s3, bucket):
    def get(path, **headers):
        return requests.get(server.s3_url + path, headers=headers, verify=server.verify, timeout=60)

    assert (get("/_healthz").text, get("/_readyz").json()["ready"]) == ("ok\n", True)
    s3.put_object(Bucket=bucket, Key="_healthz", Body=b"object", ACL="public-read")
    assert get("/_healthz", Host=f"{bucket}.{DOMAIN}").text == "object"


def nested(path, content):
    for name in reversed(path.split("/")):
        content = f"<{name}>{content}</{name}>"
    return content


def test_invalid_or_unsupported_documents_store_nothing(tenant, bucket):
    def lifecycle(content, selector="<Filter/>"):
        return nested("LifecycleConfiguration/Rule", f"<Status>Enabled</Status>{selector}{content}")

    def cors(origin, method):
        return nested(
            "CORSConfiguration/CORSRule", nested("AllowedOrigin", origin) + nested("AllowedMethod", method)
        )

    def tags(names):
        return nested("Tagging/TagSet", "".join(nested("Tag/Key", name) for name in names))

    def grant(grantee, permission="READ"):
        content = nested("Grantee", grantee) + nested("Permission", permission)
        return nested("AccessControlPolicy/AccessControlList/Grant", content)

    expiry = nested("Expiration/Days", 1)
    algorithm = "ServerSideEncryptionConfiguration/Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm"
    for setting, document, code in [
        ("tagging", '<!DOCTYPE a [<!ENTITY e "x">]>' + tags(["&e;"]), "MalformedXML"),
        ("tagging", tags("aba"), "InvalidTag"),
        ("tagging", tags(range(51)), "InvalidTag"),
        ("tagging", tags(["a" * 129]), "InvalidTag"),
        ("cors", cors("*a*", "GET"), "InvalidRequest"),
        ("cors", cors("*", "PATCH"), "InvalidRequest"),
        ("cors", cors("a" * 70_000, "GET"), "MaxMessageLengthExceeded"),
        ("lifecycle", lifecycle(nested("Transition/Days", 1)), "NotImplemented"),
        ("lifecycle", lifecycle(""), "InvalidRequest"),
        ("lifecycle", lifecycle(nested("Expiration/Days", 0)), "InvalidArgument"),
        ("lifecycle", lifecycle(nested("Expiration/Date", "2100-01-01T01:00:00Z")), "InvalidArgument"),
        ("lifecycle", lifecycle(expiry, selector=""), "MalformedXML"),
        ("lifecycle", lifecycle(expiry, selector="<Prefix/><Filter/>"), "MalformedXML"),
        ("lifecycle", lifecycle("<NoncurrentVersionExpiration/>"), "MalformedXML"),
        ("lifecycle", lifecycle(nested("DelMarkerExpiration/Days", 1)), "NotImplemented"),
        ("lifecycle", lifecycle(nested("Expiration/ExpiredObjectAllVersions", "true")), "NotImplemented"),
        ("versioning", nested("VersioningConfiguration/ExcludedPrefixes/Prefix", "a"), "NotImplemented"),
        ("lifecycle", lifecycle(expiry, nested("Filter/prefix", "a")), "MalformedXML"),
        ("lifecycle", lifecycle(expiry, nested("Filter", "logs/")), "MalformedXML"),
        ("lifecycle", lifecycle(expiry, nested("Filter/Prefix/Name", "a")), "MalformedXML"),
        ("versioning", nested("VersioningConfiguration/MfaDelete", "Enabled"), "NotImplemented"),
        ("versioning", nested("VersioningConfiguration/Status", "Off"), "MalformedXML"),
        ("encryption", nested(algorithm, "aws:kms"), "NotImplemented"),
        (
            "ownershipControls",
            nested("OwnershipControls/Rule/ObjectOwnership", "ObjectWriter"),
            "NotImplemented",
        ),
        (
            "publicAccessBlock",
            nested("PublicAccessBlockConfiguration/BlockPublicAcls", "yes"),
            "MalformedXML",
        ),
        ("acl", grant(nested("URI", ALL_USERS), "ALL"), "MalformedACLError"),
        ("acl", grant(nested("EmailAddress", "a@example.com")), "UnresolvableGrantByEmailAddress"),
        ("acl", "", "InvalidRequest"),
        ("policy", policy("another"), "MalformedPolicy"),
        ("policy", policy(bucket, Condition={"StringEquals": {"aws:SourceVpc": "a"}}), "MalformedPolicy"),
    ]:
        response = tenant.request("PUT", f"/{bucket}?{setting}", document.encode())
        assert error_code(response) == code, document[:200]
    for setting in [
        "tagging",
        "cors",
        "lifecycle",
        "encryption",
        "ownershipControls",
        "publicAccessBlock",
        "policy",
    ]:
        assert tenant.request("GET", f"/{bucket}?{setting}").status_code == 404
    assert "Status" not in tenant.s3.get_bucket_versioning(Bucket=bucket)
    assert [item["Grantee"]["ID"] for item in tenant.s3.get_bucket_acl(Bucket=bucket)["Grants"]] == [
        tenant.name
    ]


def test_acls_are_set_by_name_by_grant_headers_and_by_document(tenant, s3, bucket):
    def grants():
        listed = s3.get_object_acl(**target)["Grants"]
        return [
            (grant["Grantee"].get("ID") or grant["Grantee"]["URI"], grant["Permission"]) for grant in listed
        ]

    target, user = {"Bucket": bucket, "Key": "k"}, f"{tenant.name}/{tenant.new_user().user}"
    s3.put_object(**target, ACL="public-read")
    assert grants() == [(ALL_USERS, "READ"), (tenant.name, "FULL_CONTROL")]
    document = s3.get_object_acl(**target)
    s3.put_object_acl(**target, GrantReadACP=f'id="{user}", uri={ALL_USERS}')
    assert grants() == [(ALL_USERS, "READ_ACP"), (user, "READ_ACP")]
    with fails("InvalidRequest", 400):
        s3.put_object_acl(**target, ACL="private", GrantRead=f"id={user}")
    s3.put_object_acl(
        **target, AccessControlPolicy={"Owner": document["Owner"], "Grants": document["Grants"]}
    )
    assert grants() == [(ALL_USERS, "READ"), (tenant.name, "FULL_CONTROL")]


def test_policy_sees_the_tags_that_are_stored_and_not_those_of_a_header(tenant, s3, bucket):
    user, target = tenant.new_user(), {"Bucket": bucket, "Key": "k"}
    s3.put_object(**target, Tagging="%C3%A9=1%2B1&a+%3C%26%3E")
    s3.put_bucket_policy(
        Bucket=bucket, Policy=policy(bucket, Condition={"StringEquals": {"s3:RequestObjectTag/a": "1"}})
    )
    document = nested("Tagging/TagSet/Tag", "<Key>a</Key><Value>2</Value>").encode()
    assert user.request("PUT", f"/{bucket}/k?tagging", document, {"x-amz-tagging": "a=1"}).status_code == 403
    assert s3.get_object_tagging(**target)["TagSet"] == TAGS
    user.s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    assert s3.get_object_tagging(**target)["TagSet"] == [{"Key": "a", "Value": "1"}]
    s3.delete_object_tagging(**target)
    assert s3.get_object_tagging(**target)["TagSet"] == []


def test_policy_variable_gives_each_user_a_directory(tenant, s3, bucket, anonymous):
    user = tenant.new_user()
    document = policy(bucket, Resource=f"arn:aws:s3:::{bucket}/${{aws:username}}/*")
    assert tenant.request("PUT", f"/{bucket}?policy", document.encode("utf-8-sig")).status_code == 204
    assert s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    user.s3.put_object(Bucket=bucket, Key=f"{user.user}/a", Body=b"mine")
    for caller, key in [(user.s3, "other/a"), (anonymous, f"{user.user}/b")]:
        with fails("AccessDenied", 403):
            caller.put_object(Bucket=bucket, Key=key)


def test_deny_on_a_copy_source_covers_every_spelling(tenant, s3, bucket):
    for key in ["secret", "open"]:
        s3.put_object(Bucket=bucket, Key=key)
    condition = {"StringEquals": {"s3:x-amz-copy-source": f"{bucket}/secret"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, Effect="Deny", Condition=condition))
    sources = [f"{bucket}/open", f"/{bucket}/secret", f"{bucket}/%73ecret", f"{bucket}/secret?versionId=null"]
    copies = [
        tenant.request("PUT", f"/{bucket}/copy", headers={"x-amz-copy-source": name}) for name in sources
    ]
    assert [copy.status_code for copy in copies] == [200, 403, 403, 403]


def test_lock_documents_round_trip(tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
    target = {"Bucket": bucket, "Key": "k"}
    s3.put_object(**target)
    with fails("NoSuchObjectLockConfiguration", 404):
        s3.get_object_retention(**target)
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2100, 1, 1, tzinfo=UTC)}
    s3.put_object_retention(**target, Retention=retention)
    assert s3.get_object_retention(**target)["Retention"] == retention
    s3.put_object_legal_hold(**target, LegalHold={"Status": "ON"})
    assert s3.get_object_legal_hold(**target)["LegalHold"] == {"Status": "ON"}
    settings = {
        "ObjectLockEnabled": "Enabled",
        "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 100}},
    }
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=settings)
    assert s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"] == settings
    settings["Rule"]["DefaultRetention"]["Years"] = 101
    with fails("InvalidRetentionPeriod", 400):
        s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=settings)


@pytest.fixture
def cors_bucket(s3, bucket):
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": CORS})
    return bucket


def cors_headers(response):
    prefix = "access-control-"
    return {
        name.removeprefix(prefix): value
        for name, value in response.headers.items()
        if name.startswith(prefix)
    }


def test_preflight_needs_a_rule_for_the_origin_method_and_headers(server, cors_bucket):
    def preflight(
        origin="https://a.example.com", method="PUT", names="x-amz-date,x-amz-acl", bucket=cors_bucket
    ):
        headers = {
            "Origin": origin,
            "Access-Control-Request-Method": method,
            "Access-Control-Request-Headers": names,
        }
        return requests.options(
            f"{server.s3_url}/{bucket}/k", headers=headers, verify=server.verify, timeout=60
        )

    assert cors_headers(preflight()) == {
        "allow-origin": "https://a.example.com",
        "allow-credentials": "true",
        "allow-methods": "GET, PUT",
        "allow-headers": "x-amz-date, x-amz-acl",
        "expose-headers": "ETag",
        "max-age": "60",
    }
    assert cors_headers(preflight(method="HEAD", names=None)) == {
        "allow-origin": "*",
        "allow-methods": "HEAD",
    }
    for change in [
        {"origin": "https://a.example.com.test"},
        {"method": "DELETE"},
        {"names": "range"},
        {"bucket": "nil"},
    ]:
        response = preflight(**change)
        assert (error_code(response), cors_headers(response)) == ("AccessForbidden", {}), change
    assert preflight(method=None).status_code == 400


def test_cors_headers_are_on_errors_too_and_grant_no_access(server, tenant, cors_bucket):
    target, headers = f"/{cors_bucket}/k", {"Origin": "https://a.example.com"}
    responses = [tenant.request(method, target, headers=headers) for method in ["GET", "PUT"]]
    responses.append(requests.get(server.s3_url + target, headers=headers, verify=server.verify, timeout=60))
    assert [response.status_code for response in responses] == [404, 200, 403]
    for response in responses:
        assert cors_headers(response)["allow-origin"] == headers["Origin"]
        assert "Origin" in response.headers["vary"]
    assert cors_headers(tenant.request("DELETE", target, headers=headers)) == {}
