"""Requests that applications bring from MinIO either do what they ask or are refused."""

from urllib.parse import urlencode
from xml.etree import ElementTree

import pytest
import requests
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import REGION, error_code
from test_access import arn, grant, put_policy, statement

MINIO_CLIENT = {"User-Agent": "MinIO (linux; x64) minio-js/8.0.5"}


def send(server, method, target, **options):
    url = server.s3_url + target.removeprefix(server.s3_url)
    return requests.request(method, url, verify=server.verify, timeout=60, **options)


def presign_put(key, path, parameters, signed_headers):
    request = AWSRequest("PUT", key.server.s3_url + path, signed_headers, params=parameters)
    S3SigV4QueryAuth(Credentials(key.access_key_id, key.token), "s3", REGION).add_auth(request)
    return request.url


def test_read_of_an_object_ignores_parameters_that_s3_does_not_have(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="font", Body=b"font", ACL="public-read")
    for query in ["0123abcd", "download", "v=", "v=1&v=2", "a&b", "cors=1", "events", "%ff=%ff"]:
        assert send(server, "GET", f"/{bucket}/font?{query}").content == b"font", query
        assert send(server, "HEAD", f"/{bucket}/font?{query}").status_code == 200, query
    for query in ["torrent", "torrent=1", "lambdaArn=a", "policy", "website"]:
        assert send(server, "GET", f"/{bucket}/font?{query}").status_code == 501, query
    assert send(server, "GET", f"/{bucket}/font?partNumber=1&partNumber=2").status_code == 400
    assert send(server, "GET", f"/{bucket}/font?download&acl").status_code == 403
    for method in ["PUT", "DELETE"]:
        assert tenant.request(method, f"/{bucket}/font?download").status_code == 501
    signed = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "font"})
    assert error_code(send(server, "GET", f"{signed}&download")) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("is_listed", [False, True])
@pytest.mark.parametrize("is_sent", [False, True])
def test_presigned_upload_takes_headers_from_its_url(server, tenant, bucket, is_listed, is_sent):
    values = {"x-amz-meta-album": "7", "Cache-Control": "max-age=60", "Content-Type": "image/png"}
    url = presign_put(tenant, f"/{bucket}/a", values, values if is_listed else {})
    assert send(server, "PUT", url, data=b"x", headers=values if is_sent else {}).status_code == 200
    stored = tenant.request("HEAD", f"/{bucket}/a").headers
    assert {name: stored[name] for name in values} == values


def test_holder_of_a_presigned_url_cannot_change_what_was_signed(server, tenant, bucket):
    # The MD5 of b"x".
    values = {"x-amz-acl": "private", "Cache-Control": "no-store", "Content-MD5": "ndTkYSaMgDT1yFZOFVxnpg=="}
    url = presign_put(tenant, f"/{bucket}/a", values, values)
    for suffix, headers, body, code in [
        ("", {"x-amz-acl": "public-read"}, b"x", "InvalidArgument"),
        ("", {"Cache-Control": "public"}, b"x", "SignatureDoesNotMatch"),
        ("", {"x-amz-meta-a": "1"}, b"x", "AccessDenied"),
        ("&x-amz-meta-a=1", {"x-amz-meta-a": "1"}, b"x", "SignatureDoesNotMatch"),
        ("", {}, b"y", "BadDigest"),
    ]:
        assert error_code(send(server, "PUT", url + suffix, data=body, headers=headers)) == code
    assert tenant.keys(bucket) == []


def test_version_2_url_supplies_only_headers_that_it_could_not_have_signed(server, tenant, s3, bucket):
    target = {"Bucket": bucket, "Key": "a"}
    url = tenant.client(signature_version="s3").generate_presigned_url("put_object", target)
    assert send(server, "PUT", f"{url}&Cache-Control=no-store&Content-Type=text%2Fhtml", data=b"x").ok
    found = s3.head_object(**target)
    assert (found["CacheControl"], found["ContentType"]) == ("no-store", "binary/octet-stream")
    for headers, status in [({"If-None-Match": "*"}, 412), ({}, 501)]:
        assert (
            send(server, "PUT", f"{url}&If-None-Match=%2A", data=b"y", headers=headers).status_code == status
        )


def test_extensions_are_refused_and_change_nothing(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="dir/a.zip", Body=b"old")
    for method, target, headers in [
        ("PUT", "/a.tar", {"X-Amz-Meta-Snowball-Auto-Extract": "true"}),
        ("PUT", "/dir/a.zip", {"x-amz-write-offset-bytes": "3"}),
        ("PUT", "/dir/a.zip", {"X-Minio-Source-Mtime": "2020-01-01T00:00:00Z"}),
        ("POST", "/a?uploads", {"X-Minio-Source-Replication-Request": "true"}),
        ("DELETE", "/dir/", {"x-minio-force-delete": "true"}),
        ("GET", "?list-type=2&prefix=dir%2Fa.zip%2F", {"x-minio-extract": "true"}),
        ("GET", "?events=a", {}),
        ("GET", "?events=a&events=b&prefix=&suffix=", {}),
        ("GET", "?replication-metrics=2", {}),
    ]:
        assert tenant.request(method, f"/{bucket}{target}", headers=headers).status_code == 501, target
    assert tenant.request("GET", "/?events=a").status_code == 501
    fan_out = {"x-minio-fanout-list": '{"key": "b"}'}
    form = s3.generate_presigned_post(bucket, "a", dict(fan_out), [fan_out])
    assert send(server, "POST", form["url"], data=form["fields"], files={"file": b"x"}).status_code == 501
    assert (tenant.keys(bucket), tenant.get(bucket, "dir/a.zip")) == (["dir/a.zip"], b"old")


def test_forced_deletion_removes_only_an_empty_bucket(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a")
    force = {"x-minio-force-delete": "true"}
    assert error_code(tenant.request("DELETE", f"/{bucket}", headers=force)) == "BucketNotEmpty"
    assert tenant.request("DELETE", f"/{bucket}/a", headers={"x-minio-force-delete": "false"}).ok
    assert tenant.request("DELETE", f"/{bucket}", headers=force).status_code == 204


def test_health_checks_and_admin_calls_leave_a_bucket_named_minio_usable(server, tenant, s3):
    assert "hay apply" in tenant.request("GET", "/minio/admin/v3/info").text
    s3.create_bucket(Bucket="minio")
    for key in ["health/live", "admin/v3/info"]:
        s3.put_object(Bucket="minio", Key=key, Body=b"mine")
        url = s3.generate_presigned_url("get_object", {"Bucket": "minio", "Key": key})
        assert tenant.get("minio", key) == send(server, "GET", url).content == b"mine"
    refusal = tenant.request("PUT", "/minio/admin/v3/config", b"x", {"User-Agent": "MinIO madmin-go/3.0"})
    assert refusal.status_code == 501 and "hay apply" in refusal.text
    for name in ["live", "ready", "cluster", "cluster/read"]:
        for method in ["GET", "HEAD"]:
            response = send(server, method, f"/minio/health/{name}")
            assert response.status_code == 200 and response.content != b"mine"
    assert send(server, "GET", "/minio/health/cluster?maintenance=true").status_code == 501


def listed_metadata(key, bucket, selector, element):
    """The key, the metadata and the tags of each item."""
    response = key.request("GET", f"/{bucket}?{selector}&metadata=true")
    return [
        (
            item.findtext("{*}Key"),
            {field.tag.split("}")[1]: field.text for field in item.findall("{*}UserMetadata/*")},
            item.findtext("{*}UserTags"),
        )
        for item in ElementTree.fromstring(response.content).findall("{*}" + element)
    ]


def test_listing_has_the_metadata_that_the_caller_may_read(tenant, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    options = {"Bucket": bucket, "ContentType": "a/b", "Tagging": "t=1"}
    for key, value in [("a", "old"), ("a", "<new>"), ("denied", "secret")]:
        s3.put_object(Key=key, Metadata={"my-note": value, "no$xml": "1"}, **options)
    customer_key = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    s3.put_object(Bucket=bucket, Key="encrypted", Metadata={"my-note": "secret"}, **customer_key)
    user = tenant.new_user()
    grant(tenant, f"/{bucket}", user, "viewer")
    put_policy(s3, bucket, statement("Deny", arn(tenant, user), "s3:GetObject*", f"{bucket}/denied"))
    new, old = [
        ("a", {"content-type": "a/b", "X-Amz-Meta-My-Note": note}, "t=1") for note in ["<new>", "old"]
    ]
    hidden = [("denied", {}, None), ("encrypted", {}, None)]
    assert listed_metadata(user, bucket, "list-type=2", "Contents") == [new, *hidden]
    assert listed_metadata(user, bucket, "versions", "Version") == [new, old, *hidden]


def test_holder_of_a_version_2_url_cannot_ask_for_metadata(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Metadata={"note": "secret"})
    url = tenant.client(signature_version="s3").generate_presigned_url("list_objects", {"Bucket": bucket})
    listing = send(server, "GET", f"{url}&list-type=2&metadata=true").text
    assert "<Key>a</Key>" in listing and "secret" not in listing


def test_listing_with_metadata_has_short_pages(tenant, s3, bucket):
    for number in range(101):
        s3.put_object(Bucket=bucket, Key=f"{number:03}")
    first = ElementTree.fromstring(tenant.request("GET", f"/{bucket}?list-type=2&metadata=true").content)
    query = urlencode({"list-type": 2, "continuation-token": first.findtext("{*}NextContinuationToken")})
    assert [key for key, *_ in listed_metadata(tenant, bucket, query, "Contents")] == ["100"]


def test_lifecycle_rules_that_minio_exports_are_accepted(tenant, s3, bucket):
    document = (
        "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><NoncurrentVersionExpiration>"
        "<NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule>"
        "<ExpiryUpdatedAt>2025-01-01T00:00:00Z</ExpiryUpdatedAt></LifecycleConfiguration>"
    )
    target = f"/{bucket}?lifecycle"
    misspelt = document.replace("<ID>", "<Filters><Prefix>a</Prefix></Filters><ID>")
    assert error_code(tenant.request("PUT", target, misspelt.encode(), MINIO_CLIENT)) == "MalformedXML"
    assert tenant.request("PUT", target, document.encode(), MINIO_CLIENT).status_code == 200
    [rule] = s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert rule["NoncurrentVersionExpiration"] == {"NewerNoncurrentVersions": 3}
    assert "Filter" not in rule


def test_bucket_tags_are_set_with_the_status_that_the_sdk_expects(tenant, bucket):
    document = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    for headers, status in [(MINIO_CLIENT, 200), ({}, 204)]:
        assert tenant.request("PUT", f"/{bucket}?tagging", document, headers).status_code == status
