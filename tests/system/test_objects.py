"""Writing, reading, copying and deleting single objects."""

import hashlib
import os
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from email.header import decode_header, make_header
from urllib.parse import quote, urlsplit

import pytest
from botocore.exceptions import ClientError

from harness import MIB, Tenant, error_code, fails

# Empty, staged, small, one chunk, one full chunk, and two chunks.
SIZES = [0, 4096, 20_000, 100_000, 8 * MIB, 8 * MIB + 1]


def etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


def first_response(tenant, target, headers):
    """Sends the head of a PUT without its body, and returns the first status."""
    url = urlsplit(tenant.server.s3_url)
    headers = {"Host": url.netloc, **tenant.sign("PUT", target), **headers}
    connection = socket.create_connection((url.hostname, url.port), timeout=30)
    if url.scheme == "https":
        context = ssl.create_default_context(cafile=tenant.server.verify)
        connection = context.wrap_socket(connection, server_hostname=url.hostname)
    with closing(connection):
        lines = [f"PUT {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        connection.sendall("\r\n".join(lines).encode())
        return int(connection.makefile("rb").readline().split()[1])


@pytest.mark.parametrize("size", SIZES)
def test_object_reads_through_both_apis(tenant, s3, bucket, size):
    data = os.urandom(size)
    put = s3.put_object(Bucket=bucket, Key="a/b c", Body=data, ContentType="text/x", Metadata={"k": "v"})
    got = s3.get_object(Bucket=bucket, Key="a/b c")
    assert put["ETag"] == got["ETag"] == etag(data)
    assert (got["Body"].read() == data, got["ContentType"], got["Metadata"]) == (True, "text/x", {"k": "v"})
    native = tenant.file("GET", f"{bucket}/a/b c")
    assert (native.content == data, native.headers["x-haystore-meta-k"]) == (True, "v")


@pytest.mark.parametrize("size", [4096, 20_000])
def test_small_put_without_expect(tenant, bucket, size):
    data = os.urandom(size)
    for key in ("first", "duplicate"):
        assert tenant.request("PUT", f"/{bucket}/{key}", data).headers["ETag"] == etag(data)
        assert tenant.get(bucket, key) == data
    assert (
        error_code(tenant.request("PUT", f"/{bucket}/first", data, {"If-None-Match": "*"}))
        == "PreconditionFailed"
    )
    assert error_code(tenant.request("PUT", "/missing/key", data)) == "NoSuchBucket"


def test_native_file_reads_through_s3(tenant, s3, bucket):
    tenant.file("PUT", f"{bucket}/file", data=b"native", headers={"x-haystore-meta-k": "v"})
    got = s3.get_object(Bucket=bucket, Key="file")
    assert (got["Body"].read(), got["Metadata"]) == (b"native", {"k": "v"})
    assert got["ETag"] == etag(b"native")
    s3.put_object(Bucket=bucket, Key="file", Body=b"new", IfMatch=got["ETag"])
    assert tenant.file("GET", f"{bucket}/file").content == b"new"


def test_headers_are_stored_and_can_be_overridden(tenant, s3, anonymous, bucket):
    stored = {"CacheControl": "max-age=1", "ContentDisposition": "inline", "ContentLanguage": "de"}
    options = {"ContentEncoding": "aws-chunked, gzip", "Tagging": "a=1&b=2", "ACL": "public-read"}
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", **stored, **options)
    got = s3.get_object(Bucket=bucket, Key="k", ResponseContentType="a/b")
    expected = stored | {"ContentEncoding": "gzip", "TagCount": 2, "ContentType": "a/b"}
    assert {name: got[name] for name in expected} == expected
    assert anonymous.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    with fails("InvalidRequest", 400):
        anonymous.get_object(Bucket=bucket, Key="k", ResponseContentType="text/html")
    with fails("InvalidArgument", 400):
        s3.get_object(Bucket=bucket, Key="k", ResponseContentType="a\r\nSet-Cookie: b")


def test_user_metadata_may_be_sent_as_utf8(s3, bucket):
    value = "a  b,\t=?é€"

    def add_header(params, **_):
        params["headers"]["x-amz-meta-K_1"] = value

    s3.meta.events.register("before-call.s3.PutObject", add_header)
    s3.put_object(Bucket=bucket, Key="k", Metadata={"empty": ""})
    got = s3.head_object(Bucket=bucket, Key="k")["Metadata"]
    assert (str(make_header(decode_header(got["k_1"]))), got["empty"]) == (value, "")


@pytest.mark.parametrize("value", ["Zoë", "a\r\nSet-Cookie: b\0", "€" * 2730 + "x"], ids=len)
def test_encoded_user_metadata_can_be_written_back(tenant, s3, bucket, value):
    request = {"path": f"{bucket}/a", "parts": [{"zeros": 1}], "metadata": {"k": value}}
    tenant.native("POST", "concat", json=request)
    read = s3.head_object(Bucket=bucket, Key="a")["Metadata"]
    assert decode_header(read["k"]) == [(value.encode(), "utf-8")]

    source = {"CopySource": f"{bucket}/a"}
    s3.put_object(Bucket=bucket, Key="put", Metadata=read)
    s3.copy_object(Bucket=bucket, Key="copy", Metadata=read, MetadataDirective="REPLACE", **source)
    upload = {"Bucket": bucket, "Key": "multipart"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, Metadata=read)["UploadId"]
    part = s3.upload_part_copy(**upload, **source, PartNumber=1)["CopyPartResult"]
    s3.complete_multipart_upload(
        **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    )

    entries = tenant.native("GET", f"list/{bucket}?metadata=true").json()["entries"]
    assert [entry["metadata"] for entry in entries] == [{"k": value}] * 4
    assert "set-cookie" not in tenant.file("GET", f"{bucket}/put").headers


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"Metadata": {"k": "v" * 8192}}, "MetadataTooLarge"),
        ({"StorageClass": "GLACIER"}, "NotImplemented"),
        ({"WebsiteRedirectLocation": "/other"}, "NotImplemented"),
        ({"WriteOffsetBytes": 0}, "NotImplemented"),
        ({"Key": "k" * 1025}, "KeyTooLongError"),
        ({"Key": "folder/"}, None),
    ],
)
def test_refused_put_stores_nothing(tenant, s3, bucket, options, code):
    with pytest.raises(ClientError) as caught:
        s3.put_object(**{"Bucket": bucket, "Key": "k", "Body": b"x"} | options)
    response = caught.value.response
    assert (
        response["Error"]["Code"] == code if code else response["ResponseMetadata"]["HTTPStatusCode"] == 400
    )
    assert tenant.keys(bucket) == []


def test_put_is_checked_before_its_body(tenant, bucket):
    waits = {"Expect": "100-continue", "Content-Length": "10"}
    assert first_response(tenant, f"/{bucket}/k", waits) == 100
    assert first_response(tenant, "/missing/k", waits) == 404
    assert first_response(tenant.new_user(), f"/{bucket}/k", waits) == 403
    assert first_response(tenant, "/missing/k", {"Content-Length": "10"}) == 404
    assert first_response(tenant, f"/{bucket}/k", waits | {"Content-Length": str((5 << 30) + 1)}) == 400
    assert first_response(tenant, f"/{bucket}/k", {}) == 411
    assert tenant.keys(bucket) == []


def test_empty_put_with_expect_leaves_the_client_usable(tenant, s3, bucket):
    def expect(params, **_):
        params["headers"]["Expect"] = "100-continue"

    s3.meta.events.register_last("before-call.s3.PutObject", expect)
    s3.put_object(Bucket=bucket, Key="folder/", Body=b"", Metadata={"mode": "493"})
    with fails("NoSuchKey", 404):
        tenant.get(bucket, "missing")
    assert s3.head_object(Bucket=bucket, Key="folder/")["Metadata"] == {"mode": "493"}


def test_ranges_and_conditions(tenant, s3, bucket):
    data = os.urandom(100_000)
    put = s3.put_object(Bucket=bucket, Key="k", Body=data, ChecksumAlgorithm="SHA1")
    for asked, first, last in [
        ("0-0", 0, 0),
        ("9-80000", 9, 80_000),
        ("-5", 99_995, 99_999),
        ("7-999999", 7, 99_999),
    ]:
        got = s3.get_object(Bucket=bucket, Key="k", Range=f"bytes={asked}", ChecksumMode="ENABLED")
        assert (got["ContentRange"], got["Body"].read()) == (
            f"bytes {first}-{last}/100000",
            data[first : last + 1],
        )
        assert "ChecksumSHA1" not in got
    assert (
        s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")["ChecksumSHA1"] == put["ChecksumSHA1"]
    )
    assert s3.head_object(Bucket=bucket, Key="k", Range="bytes=1-2")["ContentLength"] == 2
    assert tenant.get(bucket, "k", Range="bytes=0-1,5000-5001") == data
    assert tenant.get(bucket, "k", PartNumber=1, IfMatch=put["ETag"]) == data
    assert (
        tenant.request("GET", f"/{bucket}/k", headers={"Range": "bytes=0-0", "If-Range": '"x"'}).content
        == data
    )
    for options, code in [
        ({"Range": "bytes=100000-"}, "InvalidRange"),
        ({"PartNumber": 2}, "InvalidPartNumber"),
        ({"PartNumber": 1, "Range": "bytes=0-0"}, "InvalidRequest"),
        ({"IfMatch": etag(b"")}, "PreconditionFailed"),
        ({"IfNoneMatch": put["ETag"]}, "304"),
    ]:
        with fails(code):
            tenant.get(bucket, "k", **options)


def test_put_without_a_checksum_gets_crc64nvme(tenant, s3, bucket):
    # The check value of the algorithm's specification, 0xae8b14860a799888.
    expected = "rosUhgp5mIg="
    assert tenant.request("PUT", f"/{bucket}/k", b"123456789").headers["x-amz-checksum-crc64nvme"] == expected
    got = s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert (got["ChecksumCRC64NVME"], got["ChecksumType"]) == (expected, "FULL_OBJECT")


def test_empty_version_id_selects_the_latest_version(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"abc")
    tenant.request("PUT", f"/{bucket}/copy", headers={"x-amz-copy-source": f"{bucket}/k?versionId="})
    assert tenant.get(bucket, "copy", VersionId="") == b"abc"
    s3.delete_object(Bucket=bucket, Key="k", VersionId="")
    assert tenant.keys(bucket) == ["copy"]


def test_batch_delete_accepts_the_audit_header_of_hadoop(tenant, s3, bucket):
    key = "語" * 80
    s3.put_object(Bucket=bucket, Key=key)
    path = quote(f"s3a://{bucket}/" + "語" * 341)
    headers = {"Referer": f"https://audit.example.org/hadoop/1/op_rename/1/?p1={path}&p2={path}"}
    body = f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode()
    assert tenant.request("POST", f"/{bucket}?delete", body, headers).status_code == 200
    assert tenant.keys(bucket) == []


@pytest.mark.parametrize(
    "name", ["REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"]
)
def test_storage_class_is_returned_wherever_the_object_is_described(s3, bucket, name):
    def classes(items):
        return [item["StorageClass"] for item in items]

    target = {"Bucket": bucket, "Key": "a"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(**target, StorageClass="STANDARD", CacheControl="no-cache")
    assert "StorageClass" not in s3.head_object(**target)
    s3.copy_object(**target, CopySource=target, StorageClass=name)
    attributes = s3.get_object_attributes(**target, ObjectAttributes=["StorageClass"])
    assert classes([s3.head_object(**target), s3.get_object(**target), attributes]) == [name] * 3
    assert s3.head_object(**target)["CacheControl"] == "no-cache"
    # A copy does not inherit the class.
    s3.copy_object(Bucket=bucket, Key="b", CopySource=target)
    upload = target | {"UploadId": s3.create_multipart_upload(**target, StorageClass=name)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    assert (
        classes([s3.list_parts(**upload), *s3.list_multipart_uploads(Bucket=bucket)["Uploads"]]) == [name] * 2
    )
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert classes(s3.list_objects_v2(Bucket=bucket)["Contents"]) == [name, "STANDARD"]
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    assert classes(pages.search("Versions || `[]`")) == [name, name, "STANDARD", "STANDARD"]


def test_attributes(s3, bucket):
    put = s3.put_object(Bucket=bucket, Key="k", Body=b"abc", ChecksumAlgorithm="SHA256")
    got = s3.get_object_attributes(
        Bucket=bucket, Key="k", ObjectAttributes=["ETag", "Checksum", "ObjectParts"]
    )
    assert (f'"{got["ETag"]}"', got["Checksum"]["ChecksumSHA256"]) == (put["ETag"], put["ChecksumSHA256"])
    assert not {"ObjectSize", "ObjectParts"} & got.keys()
    with fails("InvalidArgument", 400):
        s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["Colour"])


@pytest.mark.parametrize("size", [10, 100_000])
def test_one_of_racing_conditional_puts_wins(server, tenant, bucket, size):
    clients = [tenant.client(url) for url in server.s3_urls]

    def race(**condition):
        def put(n):
            data = os.urandom(size)
            try:
                clients[n % len(clients)].put_object(Bucket=bucket, Key="k", Body=data, **condition)
                return data
            except ClientError as error:
                assert error.response["Error"]["Code"] == "PreconditionFailed"

        with ThreadPoolExecutor(8) as pool:
            (winner,) = filter(None, pool.map(put, range(8)))
        assert tenant.get(bucket, "k") == winner
        return etag(winner)

    race(IfMatch=race(IfNoneMatch="*"))


def test_copy_directives(tenant, s3, bucket):
    data, other = os.urandom(100_000), tenant.new_bucket()
    s3.put_object(
        Bucket=bucket, Key="a?é +", Body=data, ContentType="a/b", Metadata={"k": "old"}, Tagging="t=old"
    )
    source = {"Bucket": bucket, "Key": "a?é +"}

    def copy(**options):
        options = {"Bucket": other, "Key": "copy", "Metadata": {"k": "new"}, "Tagging": "t=new"} | options
        result = s3.copy_object(CopySource=source, **options)["CopyObjectResult"]
        name = {"Bucket": options["Bucket"], "Key": options["Key"]}
        got = s3.get_object(**name)
        assert (result["ETag"], got["Body"].read() == data) == (etag(data), True)
        return got["ContentType"], got["Metadata"]["k"], s3.get_object_tagging(**name)["TagSet"][0]["Value"]

    assert copy() == ("a/b", "old", "old")
    assert copy(TaggingDirective="REPLACE", CopySourceIfMatch=etag(data)) == ("a/b", "old", "new")
    assert copy(ChecksumAlgorithm="SHA256") == ("a/b", "old", "old")
    assert "ChecksumSHA256" in s3.head_object(Bucket=other, Key="copy", ChecksumMode="ENABLED")
    for options, code in [
        (source, "InvalidRequest"),
        ({"MetadataDirective": "MERGE"}, "InvalidArgument"),
        ({"CopySourceIfNoneMatch": etag(data)}, "PreconditionFailed"),
        ({"IfNoneMatch": "*"}, "PreconditionFailed"),
    ]:
        with fails(code):
            copy(**options)
    assert copy(**source, MetadataDirective="REPLACE", ContentType="c/d") == ("c/d", "new", "old")
    s3.delete_object(**source)
    assert tenant.get(other, "copy") == data


def test_copy_needs_the_right_to_read_its_source(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="secret", Body=b"x")
    writable, user = tenant.new_bucket(ACL="public-read-write"), tenant.new_user()
    user.s3.put_object(Bucket=writable, Key="own", Body=os.urandom(100_000))
    with fails("AccessDenied", 403):
        user.s3.copy_object(Bucket=writable, Key="copy", CopySource=f"{bucket}/secret")
    stranger = Tenant(server)
    with fails("NoSuchBucket", 404):
        stranger.s3.copy_object(Bucket=stranger.new_bucket(), Key="copy", CopySource=f"{bucket}/secret")
    assert tenant.keys(writable) == ["own"]


def test_batch_delete_reports_each_key(tenant, s3, bucket):
    for key in ("<a>&", "b", "c"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")

    def delete(client, items, **options):
        result = client.delete_objects(Bucket=bucket, Delete={"Objects": items, **options})
        errors = [(error["Key"], error["Code"]) for error in result.get("Errors", [])]
        return [item["Key"] for item in result.get("Deleted", [])], errors

    assert delete(tenant.new_user().s3, [{"Key": "b"}]) == ([], [("b", "AccessDenied")])
    items = [{"Key": "<a>&"}, {"Key": "b", "Size": 2}, {"Key": "missing"}, {"Key": "c", "VersionId": "bad"}]
    errors = [("b", "PreconditionFailed"), ("c", "NoSuchVersion")]
    assert delete(s3, items) == (["<a>&", "missing"], errors)
    assert delete(s3, items, Quiet=True) == ([], errors)
    with fails("MalformedXML", 400):
        delete(s3, [{"Key": "b"}] * 1001)
    with fails("NoSuchBucket", 404):
        s3.delete_objects(Bucket="missing", Delete={"Objects": items})
    assert tenant.keys(bucket) == ["b", "c"]
    keys = ["b", "c", *map(str, range(998))]
    assert delete(s3, [{"Key": key} for key in keys]) == (keys, [])
    assert tenant.keys(bucket) == []


def test_conditional_delete_and_delete_markers(tenant, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    with fails("PreconditionFailed", 412):
        s3.delete_object(Bucket=bucket, Key="k", IfMatch=etag(b"y"))
    marker = s3.delete_object(Bucket=bucket, Key="k", IfMatch=etag(b"x"))["VersionId"]
    for query, status in [("", 404), (f"?versionId={marker}", 405)]:
        got = tenant.request("GET", f"/{bucket}/k{query}")
        assert (got.status_code, got.headers["x-amz-delete-marker"]) == (status, "true")
        assert got.headers["x-amz-version-id"] == marker
    with fails("NoSuchKey", 404):
        s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
