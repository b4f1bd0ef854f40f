"""Signatures and request bodies. A refused write must leave nothing behind."""

import base64
import hashlib
import hmac
import http.client
import os
import re
import socket
import ssl
import time
import zlib
from contextlib import closing
from email.utils import formatdate
from urllib.parse import urlsplit

import pytest
import requests

from harness import MIB, REGION, Tenant, client, error_code, fails

SIGNED = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
SIGNED_TRAILER = SIGNED + "-TRAILER"
UNSIGNED_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
# A body that is committed in one call, one that is hashed by workers, and one that needs a manifest.
SMALL, LARGE, TWO_CHUNKS = b"small body", os.urandom(300_000), os.urandom(8 * MIB + 1000)
BODIES = pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])


@pytest.fixture(scope="module")
def tenant(server):
    return Tenant(server)


def b64(digest):
    return base64.b64encode(digest).decode()


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def crc32(data):
    return b64(zlib.crc32(data).to_bytes(4, "big"))


class Put:
    """A PUT of the key `k`, signed with version 4 without botocore, so that a test controls every part."""

    def __init__(self, key, bucket, payload_hash, headers=None, skew_s=0):
        self.server, self.path = key.server, f"/{bucket}/k"
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() + skew_s))
        self.scope = f"{self.time[:8]}/{REGION}/s3/aws4_request"
        self.key = b"AWS4" + key.token.encode()
        for part in self.scope.split("/"):
            self.key = hmac.digest(self.key, part.encode(), "sha256")
        host = urlsplit(self.server.s3_url).netloc
        self.headers = {
            "host": host,
            "x-amz-date": self.time,
            "x-amz-content-sha256": payload_hash,
            **(headers or {}),
        }
        names = sorted(self.headers)
        lines = [f"{name}:{self.headers[name]}" for name in names]
        canonical = "\n".join(["PUT", self.path, "", *lines, "", ";".join(names), payload_hash])
        fields = f"Credential={key.access_key_id}/{self.scope},SignedHeaders={';'.join(names)}"
        self.headers["authorization"] = (
            f"AWS4-HMAC-SHA256 {fields},Signature={self.sign('', sha256(canonical.encode()))}"
        )

    def sign(self, kind, *lines):
        text = "\n".join(["AWS4-HMAC-SHA256" + kind, self.time, self.scope, *lines])
        self.previous = hmac.digest(self.key, text.encode(), "sha256").hex()
        return self.previous

    def send(self, body):
        url = self.server.s3_url + self.path
        return requests.put(url, data=body, headers=self.headers, verify=self.server.verify, timeout=60)


def chunked(key, bucket, mode, data, chunk_bytes=65536, length=None, checksum=None, session_token=None):
    """Returns a request and the pieces of its aws-chunked body. The last piece is the trailer."""
    headers = {"content-encoding": "aws-chunked", "x-amz-decoded-content-length": str(length or len(data))}
    if mode != SIGNED:
        headers["x-amz-trailer"] = "x-amz-checksum-crc32"
    if session_token:
        headers["x-amz-security-token"] = session_token
    put, pieces = Put(key, bucket, mode, headers), []
    for chunk in [data[at : at + chunk_bytes] for at in range(0, len(data), chunk_bytes)] + [b""]:
        header = f"{len(chunk):x}"
        if mode != UNSIGNED_TRAILER:
            header += ";chunk-signature=" + put.sign("-PAYLOAD", put.previous, sha256(b""), sha256(chunk))
        pieces.append(f"{header}\r\n".encode() + (chunk and chunk + b"\r\n"))
    line = f"x-amz-checksum-crc32:{checksum or crc32(data)}"
    trailer = "" if mode == SIGNED else line + "\r\n"
    if mode == SIGNED_TRAILER:
        signature = put.sign("-TRAILER", put.previous, sha256(f"{line}\n".encode()))
        trailer += f"x-amz-trailer-signature:{signature}\r\n"
    return put, [*pieces, f"{trailer}\r\n".encode()]


@pytest.fixture
def refused(tenant, bucket):
    """Checks a response's error, and that the bucket is still empty."""

    def check(response, status, code):
        assert (response.status_code, error_code(response)) == (status, code), response.text
        assert tenant.keys(bucket) == []

    return check


@pytest.fixture
def send(server):
    return lambda method, url, **options: requests.request(
        method, url, verify=server.verify, timeout=60, **options
    )


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_header_signatures_cover_unusual_keys_and_values(tenant, bucket, version):
    s3, key = tenant.client(signature_version=version, region_name="any-region-7"), "a b/+%&=?~é*"
    s3.put_object(Bucket=bucket, Key=key, Body=SMALL, Metadata={"note": "two  spaces"})
    found = s3.get_object(Bucket=bucket, Key=key, ResponseContentType="a/b; c=d")
    assert (found["Body"].read(), found["Metadata"]) == (SMALL, {"note": "two  spaces"})
    for listing in [s3.list_objects, s3.list_objects_v2]:
        assert [item["Key"] for item in listing(Bucket=bucket, Prefix="a b/+")["Contents"]] == [key]
    assert s3.get_bucket_acl(Bucket=bucket)["Owner"]["ID"] == tenant.name


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_wrong_secret_or_key_is_refused(server, tenant, bucket, version):
    key = tenant.new_key()
    key.s3.head_bucket(Bucket=bucket)
    key.token += "0"
    with fails("SignatureDoesNotMatch", 403):
        client(server, key, signature_version=version).put_object(Bucket=bucket, Key="k", Body=SMALL)
    key.access_key_id = "0" * 32
    with fails("InvalidAccessKeyId", 403):
        client(server, key, signature_version=version).put_object(Bucket=bucket, Key="k", Body=SMALL)
    assert tenant.keys(bucket) == []


def test_revoked_key_stops_working_although_its_secret_is_cached(tenant, bucket, send, refused):
    key = tenant.new_key()
    url = key.s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    key.s3.head_bucket(Bucket=bucket)
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    refused(send("PUT", url, data=SMALL), 403, "InvalidAccessKeyId")


def test_request_time_must_be_within_15_minutes(server, tenant, bucket, send, refused):
    def put_v2(skew_s):
        date = formatdate(time.time() + skew_s, usegmt=True)
        signature = b64(hmac.digest(tenant.token.encode(), f"PUT\n\n\n{date}\n/{bucket}/k".encode(), "sha1"))
        headers = {"Date": date, "Authorization": f"AWS {tenant.access_key_id}:{signature}"}
        return send("PUT", f"{server.s3_url}/{bucket}/k", data=SMALL, headers=headers)

    puts = [put_v2, lambda skew_s: Put(tenant, bucket, sha256(SMALL), skew_s=skew_s).send(SMALL)]
    for put in puts:
        refused(put(-1200), 403, "RequestTimeTooSkewed")
        refused(put(1200), 403, "RequestTimeTooSkewed")
    assert [put(skew_s).status_code for put in puts for skew_s in (-600, 600)] == [200] * 4


def test_header_signature_serves_no_other_request(server, tenant, bucket, send, refused):
    url, headers = (
        f"{server.s3_url}/{bucket}/k",
        Put(tenant, bucket, sha256(SMALL), {"x-amz-meta-a": "1"}).headers,
    )
    for method, suffix, changed in [
        ("DELETE", "", {}),
        ("PUT", "2", {}),
        ("PUT", "?tagging", {}),
        ("PUT", "", {"x-amz-meta-a": "2"}),
        ("PUT", "", {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}),
    ]:
        refused(
            send(method, url + suffix, data=SMALL, headers=headers | changed), 403, "SignatureDoesNotMatch"
        )
    refused(send("PUT", url, data=SMALL, headers=headers | {"x-amz-acl": "public-read"}), 403, "AccessDenied")
    truncated = {"authorization": headers["authorization"].split(",")[0]}
    refused(send("PUT", url, data=SMALL, headers=headers | truncated), 400, "AuthorizationHeaderMalformed")
    refused(
        send("PUT", url, data=SMALL, headers={"authorization": f"Bearer {tenant.token}"}),
        400,
        "InvalidArgument",
    )
    assert send("PUT", url, data=SMALL, headers=headers).status_code == 200


@pytest.mark.parametrize(
    "version, unsigned_code", [("s3v4", "AccessDenied"), ("s3", "SignatureDoesNotMatch")]
)
def test_presigned_url_serves_only_its_request_and_time(
    tenant, bucket, send, refused, version, unsigned_code
):
    s3, params = tenant.client(signature_version=version), {"Bucket": bucket, "Key": "k"}
    for expires_s in [-5, 8 * 86400]:
        refused(
            send("PUT", s3.generate_presigned_url("put_object", params, expires_s), data=SMALL),
            403,
            "AccessDenied",
        )
    url = s3.generate_presigned_url("put_object", params, 7 * 86400)
    shortened = re.sub(r"Expires=(\d+)", lambda found: f"Expires={int(found[1]) - 1}", url)
    for changed in [
        url.replace("/k?", "/other?"),
        url + "&legal-hold",
        url + "&x-amz-acl=public-read",
        shortened,
    ]:
        refused(send("PUT", changed, data=SMALL), 403, "SignatureDoesNotMatch")
    refused(send("DELETE", url), 403, "SignatureDoesNotMatch")
    refused(send("PUT", url, headers={"x-amz-copy-source": f"{bucket}/other"}), 403, unsigned_code)
    assert send("PUT", url, data=SMALL).status_code == 200
    assert send("GET", s3.generate_presigned_url("get_object", params)).content == SMALL


def test_signed_parameters_of_a_url_act_as_headers(tenant, bucket, send):
    params = {"Bucket": bucket, "Key": "k", "Metadata": {"colour": "red"}}
    url = tenant.client(signature_version="s3").generate_presigned_url("put_object", params)
    assert send("PUT", url, data=SMALL).status_code == 200
    assert tenant.s3.head_object(Bucket=bucket, Key="k")["Metadata"] == {"colour": "red"}


@BODIES
def test_wrong_digest_is_refused(tenant, bucket, refused, data):
    refused(Put(tenant, bucket, sha256(b"other")).send(data), 400, "XAmzContentSHA256Mismatch")
    for name, size in [("content-md5", 16), ("x-amz-checksum-crc64nvme", 8), ("x-amz-checksum-sha256", 32)]:
        refused(
            Put(tenant, bucket, "UNSIGNED-PAYLOAD", {name: b64(bytes(size))}).send(data), 400, "BadDigest"
        )


@BODIES
def test_all_digests_are_computed_together(tenant, bucket, data):
    md5, sha1 = hashlib.md5(data), b64(hashlib.sha1(data).digest())
    response = Put(
        tenant, bucket, sha256(data), {"content-md5": b64(md5.digest()), "x-amz-checksum-sha1": sha1}
    ).send(data)
    assert (response.headers["etag"], response.headers["x-amz-checksum-sha1"]) == (
        f'"{md5.hexdigest()}"',
        sha1,
    )


def test_malformed_digest_headers_are_refused(tenant, bucket, refused):
    refused(Put(tenant, bucket, "abc").send(SMALL), 400, "InvalidArgument")
    for headers, status, code in [
        ({"content-md5": "AAAA"}, 400, "InvalidDigest"),
        ({"x-amz-checksum-crc32": crc32(SMALL), "x-amz-checksum-crc32c": "AAAAAA=="}, 400, "InvalidRequest"),
        ({"x-amz-trailer": "x-amz-checksum-crc32"}, 400, "InvalidRequest"),
        ({"x-amz-checksum-sha512": b64(bytes(64))}, 501, "NotImplemented"),
    ]:
        refused(Put(tenant, bucket, sha256(SMALL), headers).send(SMALL), status, code)
    refused(Put(tenant, bucket, UNSIGNED_TRAILER).send(b"0\r\n\r\n"), 411, "MissingContentLength")


def test_document_is_verified_and_bounded(tenant, bucket):
    document = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    for body, headers, code in [
        (document, {"Content-MD5": b64(bytes(16))}, "BadDigest"),
        (document + b" " * MIB, {}, "MaxMessageLengthExceeded"),
    ]:
        assert error_code(tenant.request("PUT", f"/{bucket}?tagging", body, headers)) == code
    with fails("NoSuchTagSet"):
        tenant.s3.get_bucket_tagging(Bucket=bucket)


@pytest.mark.parametrize(
    "mode, data, chunk_bytes",
    [
        (SIGNED, b"", 1),
        (SIGNED, LARGE, 65536),
        (SIGNED_TRAILER, SMALL, 3),
        (UNSIGNED_TRAILER, TWO_CHUNKS, 9 * MIB),
    ],
    ids=["empty", "signed", "signed-trailer", "one-chunk"],
)
def test_chunked_body_is_stored_without_its_framing(tenant, bucket, mode, data, chunk_bytes):
    put, pieces = chunked(tenant, bucket, mode, data, chunk_bytes)
    assert put.send(b"".join(pieces)).status_code == 200
    found = tenant.s3.get_object(Bucket=bucket, Key="k")
    assert found["Body"].read() == data and "ContentEncoding" not in found
    assert found["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    assert found.get("ChecksumCRC32") == (None if mode == SIGNED else crc32(data))


@BODIES
def test_altered_signed_chunks_are_refused(tenant, bucket, refused, data):
    put, (first, second, last, trailer) = chunked(tenant, bucket, SIGNED_TRAILER, data, len(data) // 2)
    altered = second[:-3] + bytes([second[-3] ^ 1]) + second[-2:]
    for pieces in [
        (first, altered, last, trailer),
        (second, first, last, trailer),
        (first, second, b"0\r\n", trailer),
    ]:
        refused(put.send(b"".join(pieces)), 403, "SignatureDoesNotMatch")
    other_trailer = trailer.replace(crc32(data).encode(), b"AAAAAA==")
    refused(put.send(first + second + last + other_trailer), 403, "SignatureDoesNotMatch")
    refused(put.send(first + second), 400, "IncompleteBody")


def test_wrong_trailer_after_stored_chunks_keeps_the_old_object(tenant, bucket):
    tenant.s3.put_object(Bucket=bucket, Key="k", Body=SMALL)
    put, pieces = chunked(tenant, bucket, SIGNED_TRAILER, TWO_CHUNKS, checksum="AAAAAA==")
    assert error_code(put.send(b"".join(pieces))) == "BadDigest"
    assert tenant.get(bucket, "k") == SMALL


@BODIES
def test_wrong_trailer_or_decoded_length_is_refused(tenant, bucket, refused, data):
    for options, code in [
        ({"checksum": "AAAAAA=="}, "BadDigest"),
        ({"length": len(data) + 1}, "IncompleteBody"),
        ({"length": len(data) - 1}, "IncompleteBody"),
    ]:
        put, pieces = chunked(tenant, bucket, UNSIGNED_TRAILER, data, **options)
        refused(put.send(b"".join(pieces)), 400, code)


def test_client_that_is_still_sending_gets_the_error(server, tenant, bucket):
    # The first chunk exceeds the declared length, and the rest is more than the sockets can buffer.
    put, pieces = chunked(tenant, bucket, UNSIGNED_TRAILER, bytes(16 * MIB), length=1)
    with connect(server) as connection:
        connection.request("PUT", put.path, b"".join(pieces), put.headers)
        assert b"<Code>IncompleteBody</Code>" in connection.getresponse().read()


def test_broken_or_oversized_framing_is_refused(tenant, bucket, refused):
    put, (chunk, last, trailer) = chunked(tenant, bucket, UNSIGNED_TRAILER, SMALL)
    for body, code in [
        (b"7fffffffffffffff\r\n" + SMALL, "IncompleteBody"),
        (b"0" * 10_000 + chunk + last + trailer, "InvalidRequest"),
        (chunk + last + b"\r\n", "MalformedTrailerError"),
        (chunk + last + trailer + b"x" * 10_000, "MalformedTrailerError"),
    ]:
        refused(put.send(body), 400, code)


def connect(server):
    url = urlsplit(server.s3_url)
    if url.scheme == "http":
        return closing(http.client.HTTPConnection(url.netloc, timeout=60))
    context = ssl.create_default_context(cafile=server.verify)
    return closing(http.client.HTTPSConnection(url.netloc, timeout=60, context=context))


@BODIES
def test_body_shorter_than_its_content_length_is_refused(server, tenant, bucket, data):
    put = Put(tenant, bucket, "UNSIGNED-PAYLOAD", {"content-length": str(len(data) + 1)})
    with connect(server) as connection:
        connection.request("PUT", put.path, data, put.headers)
        # The base class's method keeps TLS usable for the response.
        socket.socket.shutdown(connection.sock, socket.SHUT_WR)
        response = connection.getresponse()
        assert response.status == 400 and b"<Code>IncompleteBody</Code>" in response.read()
    assert tenant.keys(bucket) == []


def test_empty_put_that_expects_continue_does_not_disturb_the_next_request(tenant, bucket):
    s3 = tenant.client(read_timeout=60)
    s3.meta.events.register(
        "before-send.s3.PutObject", lambda request, **_: request.headers.update(Expect=b"100-continue")
    )
    for data in [b"", SMALL, b"", b""]:
        assert (
            s3.put_object(Bucket=bucket, Key="k", Body=data)["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
        )
    with fails("NoSuchKey", 404):
        s3.get_object(Bucket=bucket, Key="missing")
