"""Requests that must neither avoid a policy nor cost more than their size."""

import json
from datetime import UTC, datetime

import pytest
import requests

from harness import Tenant, error_code, fails


@pytest.fixture(scope="module")
def tenant(server):
    return Tenant(server)


def outcome(response):
    return response.status_code, error_code(response)


def put_policy(s3, bucket, effect, action, condition):
    statement = {"Effect": effect, "Principal": "*", "Action": action, "Condition": condition}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/*"
    s3.put_bucket_policy(
        Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )


def post_form(server, s3, bucket, fields):
    form = s3.generate_presigned_post(bucket, "k", dict(fields), [{name: fields[name]} for name in fields])
    return requests.post(form["url"], form["fields"], files={"file": b"x"}, verify=server.verify, timeout=60)


def test_batch_delete_bounds_what_it_repeats(tenant, s3, bucket):
    with fails("KeyTooLongError"):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k" * 1025}]})
    with fails("MalformedXML"):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "VersionId": '"' * 129}]})
    body, too_large = b"<Delete><Object><Key>k</Key></Object></Delete>", (400, "RequestHeaderSectionTooLarge")
    assert outcome(tenant.request("POST", f"/{bucket}?delete", body, {"Referer": "r" * 20_000})) == too_large
    assert outcome(tenant.request("PUT", f"/{bucket}/k", b"x", {"Referer": "r" * 20_000})) == too_large


def test_large_documents_release_their_memory(s3, bucket, tenant):
    # Together, they exceed a key's share of the budget.
    body = b"<Delete><Object><Key>k</Key></Object></Delete>".ljust(4_000_000)
    for _ in range(11):
        assert tenant.request("POST", f"/{bucket}?delete", body).status_code == 200


def test_batch_delete_ends_if_no_key_can_be_deleted(tenant, bucket, anonymous):
    batch = {"Objects": [{"Key": f"k{n}"} for n in range(200)]}
    for s3 in (anonymous, tenant.new_key(access="read").s3):
        with fails("AccessDenied", 403):
            s3.delete_objects(Bucket=bucket, Delete=batch)


def test_white_space_does_not_avoid_a_deny(server, s3, bucket):
    put_policy(s3, bucket, "Deny", "s3:PutObject", {"StringEquals": {"s3:x-amz-acl": "public-read"}})
    assert outcome(post_form(server, s3, bucket, {"acl": " public-read"})) == (403, "AccessDenied")
    assert post_form(server, s3, bucket, {"acl": " private"}).status_code == 204


def test_policy_sees_the_tags_that_a_copy_stores(s3, bucket):
    s3.put_object(Bucket=bucket, Key="source", Body=b"x", Tagging="level=secret")
    put_policy(s3, bucket, "Deny", "s3:PutObject", {"StringEquals": {"s3:RequestObjectTag/level": "secret"}})
    copy = {"Bucket": bucket, "Key": "copy", "CopySource": f"{bucket}/source", "Tagging": "level=open"}
    with fails("AccessDenied"):
        s3.copy_object(**copy)
    s3.copy_object(**copy, TaggingDirective="REPLACE")


@pytest.mark.parametrize("name, value", [("x-amz-copy-source", "a/b"), ("x-amz-metadata-directive", "COPY")])
def test_form_cannot_pose_as_a_copy(server, s3, bucket, name, value):
    assert outcome(post_form(server, s3, bucket, {name: value})) == (400, "InvalidArgument")


def test_policy_sees_a_version_id_in_any_spelling(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["VersionId"]
    actions, item = (
        ["s3:GetObjectVersion", "s3:DeleteObjectVersion"],
        {"Key": "k", "VersionId": version.upper()},
    )
    copy = {"Bucket": bucket, "Key": "copy", "CopySource": {"Bucket": bucket, **item}}
    put_policy(s3, bucket, "Deny", actions, {"StringEquals": {"s3:VersionId": version}})
    with fails("AccessDenied"):
        s3.get_object(Bucket=bucket, **item)
    with fails("AccessDenied"):
        s3.copy_object(**copy)
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": [item]})["Errors"][0]["Code"] == "AccessDenied"
    put_policy(s3, bucket, "Deny", actions, {"StringNotEquals": {"s3:VersionId": version}})
    s3.copy_object(**copy)


def test_parameters_of_a_version_2_url_cannot_be_merged(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    params = {"Bucket": bucket, "Key": "k", "ResponseContentDisposition": "a&b", "VersionId": "null"}
    url = tenant.client(signature_version="s3").generate_presigned_url("get_object", params)
    merged = url.replace("versionId=null&", "").replace("a%26b", "a%26b%26versionId%3Dnull")
    responses = [requests.get(each, verify=server.verify, timeout=60) for each in (url, merged)]
    assert [outcome(response) for response in responses] == [(200, None), (400, "InvalidArgument")]


def test_chunk_framing_is_not_stored_as_data(tenant, bucket):
    headers = {"x-amz-decoded-content-length": "1"}
    response = tenant.request("PUT", f"/{bucket}/k", b"1\r\nx\r\n0\r\n\r\n", headers)
    assert (outcome(response), tenant.keys(bucket)) == ((400, "InvalidRequest"), [])
    assert tenant.request("PUT", f"/{bucket}/k", b"x", headers).status_code == 200


def test_dates_in_the_year_9999_are_returned_as_they_were_set(tenant, s3):
    bucket, date = tenant.new_bucket(ObjectLockEnabledForBucket=True), datetime(9999, 12, 31, tzinfo=UTC)
    rules = [{"ID": "late", "Status": "Enabled", "Filter": {"Prefix": "k"}, "Expiration": {"Date": date}}]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    s3.put_object(Bucket=bucket, Key="k", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=date)
    assert s3.get_object_retention(Bucket=bucket, Key="k")["Retention"]["RetainUntilDate"] == date
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules


def test_document_with_a_nul_is_refused(s3, bucket):
    rules = [{"ID": "a\0", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]
    with fails("MalformedXML"):
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
