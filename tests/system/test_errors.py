"""The elements of error documents that SDKs act on."""

from datetime import UTC, datetime
from xml.etree import ElementTree

import requests

from harness import fails


def fields(response):
    found = {child.tag: child.text for child in ElementTree.fromstring(response.content)}
    assert found.pop("Message").isprintable()
    found.pop("Detail", None)
    assert found.pop("RequestId") == response.headers["x-amz-request-id"]
    return found


def test_errors_name_what_the_request_got_wrong(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"abc")
    version, source = "0" * 31 + "1", "x-amz-copy-source"
    for request, headers, code, expected in [
        ("GET /missing/k", {}, "NoSuchBucket", {"BucketName": "missing"}),
        (f"DELETE /{bucket}", {}, "BucketNotEmpty", {"BucketName": bucket}),
        (f"GET /{bucket}?policy", {}, "NoSuchBucketPolicy", {"BucketName": bucket}),
        (f"GET /{bucket}/a%3C%3D%26", {}, "NoSuchKey", {"Key": "a<=&"}),
        # XML cannot hold this key.
        (f"GET /{bucket}/a%1FCode%3DX", {}, "NoSuchKey", {}),
        (f"PUT /{bucket}/k", {source: f"{bucket}/gone"}, "NoSuchKey", {"Key": "gone"}),
        (f"PUT /{bucket}/k", {source: "missing/k"}, "NoSuchBucket", {"BucketName": "missing"}),
        (f"GET /{bucket}/k?versionId={version}", {}, "NoSuchVersion", {"Key": "k", "VersionId": version}),
        (f"GET /{bucket}/k?uploadId=u", {}, "NoSuchUpload", {"UploadId": "u"}),
        (f"GET /{bucket}/k", {"If-Match": '"x"'}, "PreconditionFailed", {"Condition": "If-Match"}),
        (f"PUT /{bucket}/k", {"If-None-Match": "*"}, "PreconditionFailed", {"Condition": "If-None-Match"}),
        (
            f"GET /{bucket}/k",
            {"Range": "bytes=3-"},
            "InvalidRange",
            {"RangeRequested": "bytes=3-", "ActualObjectSize": "3"},
        ),
        (
            f"GET /{bucket}/k?partNumber=2",
            {},
            "InvalidPartNumber",
            {"PartNumberRequested": "2", "ActualPartCount": "1"},
        ),
        (
            f"GET /{bucket}?max-keys=x",
            {},
            "InvalidArgument",
            {"ArgumentName": "max-keys", "ArgumentValue": "x"},
        ),
        (
            f"PUT /{bucket}/k",
            {"x-amz-storage-class": "X"},
            "InvalidStorageClass",
            {"StorageClassRequested": "X"},
        ),
        (f"PATCH /{bucket}/k", {}, "MethodNotAllowed", {"Method": "PATCH", "ResourceType": "OBJECT"}),
    ]:
        assert fields(tenant.request(*request.split(), headers=headers)) == {"Code": code, **expected}, (
            request
        )


def test_messages_that_programs_compare_are_those_of_aws(tenant, bucket):
    for name, message in [
        (bucket, "The specified key does not exist."),
        ("nil", "The specified bucket does not exist"),
    ]:
        with fails("NoSuchKey" if name == bucket else "NoSuchBucket") as caught:
            tenant.get(name, "nil")
        error = caught.value.response["Error"]
        assert (error["Message"], '"nil"' in error["Detail"]) == (message, True)


def test_time_errors_have_the_servers_time(server, tenant, s3, bucket):
    def get(url, **headers):
        found = fields(requests.get(url, headers=headers, verify=server.verify, timeout=60))
        return found, datetime.strptime(found.pop("ServerTime"), "%Y-%m-%dT%H:%M:%S%z")

    past = datetime(2020, 1, 1, tzinfo=UTC)
    headers = tenant.sign("GET", f"/{bucket}") | {"X-Amz-Date": f"{past:%Y%m%dT%H%M%SZ}"}
    found, now = get(f"{server.s3_url}/{bucket}", **headers)
    assert now > past
    assert found == {
        "Code": "RequestTimeTooSkewed",
        "RequestTime": "2020-01-01T00:00:00Z",
        "MaxAllowedSkewMilliseconds": "900000",
    }
    query = f"AWSAccessKeyId={tenant.access_key_id}&Signature=x&Expires={past.timestamp():.0f}"
    found, now = get(f"{server.s3_url}/{bucket}?{query}")
    assert (now > past, found) == (True, {"Code": "AccessDenied", "Expires": "2020-01-01T00:00:00Z"})


def test_refused_head_of_a_bucket_names_the_region(anonymous, bucket):
    with fails("403") as caught:
        anonymous.head_bucket(Bucket=bucket)
    assert caught.value.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-bucket-region"] == "us-east-1"


def test_name_that_no_bucket_can_have_is_invalid_and_not_missing(tenant, bucket):
    for name in "a%20b", "ab", "Upper", "10.0.0.1", f"{bucket}_-":
        copy = {"x-amz-copy-source": f"{name}/k"}
        for response in [
            tenant.request("GET", f"/{name}?location="),
            tenant.request("PUT", f"/{name}/k", b"x"),
            tenant.request("POST", f"/{name}?delete=", b"<Delete><Object><Key>k</Key></Object></Delete>"),
            tenant.request("PUT", f"/{bucket}/k", headers=copy),
        ]:
            assert (response.status_code, "<Code>InvalidBucketName<" in response.text) == (400, True), name
    for name in "missing", "missing_snapshot", f"{bucket}_snapshot":
        assert tenant.request("GET", f"/{name}?location=").status_code == 404
