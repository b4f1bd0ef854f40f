"""Multipart uploads."""

import base64
import hashlib
import os
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import pytest
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import BotoCoreError, ClientError

from harness import MIB, Tenant, error_code, fails
from test_access import audited

# The smallest part that another may follow.
FULL = os.urandom(5 * MIB)
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


class Upload:
    def __init__(self, s3, bucket, key="object", **options):
        self.s3 = s3
        self.created = s3.create_multipart_upload(Bucket=bucket, Key=key, **options)
        self.object = {"Bucket": bucket, "Key": key}
        self.name = {**self.object, "UploadId": self.created["UploadId"]}

    def part(self, number, body, **options):
        reply = self.s3.upload_part(**self.name, PartNumber=number, Body=body, **options)
        return {"PartNumber": number, "ETag": reply["ETag"]}

    def complete(self, *parts, **options):
        return self.s3.complete_multipart_upload(**self.name, MultipartUpload={"Parts": parts}, **options)

    def abort(self):
        self.s3.abort_multipart_upload(**self.name)

    def parts(self, **options):
        return self.s3.list_parts(**self.name, **options).get("Parts", [])

    def read(self, **options):
        return self.s3.get_object(**self.object, **options)["Body"].read()


def etag_of(*bodies):
    digests = b"".join(hashlib.md5(body).digest() for body in bodies)
    return f'"{hashlib.md5(digests).hexdigest()}-{len(bodies)}"'


def crc32(data):
    return zlib.crc32(data).to_bytes(4, "big")


def encoded(digest):
    return base64.b64encode(digest).decode()


def outcome(call, *arguments):
    """Returns the S3 error code of a call, or None if it succeeds."""
    try:
        call(*arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def test_listed_parts_become_one_object_in_both_apis(tenant, s3, bucket):
    upload = Upload(s3, bucket, "dir/a <b>", ContentType="text/x", Metadata={"m": "1"}, Tagging="t=2")
    bodies = [FULL, FULL + FULL[::-1], b"end"]
    upload.part(7, b"replaced")
    upload.part(8, b"not listed")
    parts = [upload.part(number, body) for number, body in zip([2, 7, 10_000], bodies, strict=True)]
    assert tenant.keys(bucket) == []

    reply = upload.complete(*parts)
    assert (reply["ETag"], reply["Key"]) == (etag_of(*bodies), "dir/a <b>")
    assert reply["Location"] == f"{tenant.server.s3_url}/{bucket}/dir/a%20%3Cb%3E"
    head = s3.head_object(**upload.object)
    assert (head["ETag"], head["ContentType"], head["Metadata"]) == (reply["ETag"], "text/x", {"m": "1"})
    assert s3.get_object_tagging(**upload.object)["TagSet"] == [{"Key": "t", "Value": "2"}]
    assert tenant.file("GET", f"{bucket}/dir/a <b>").content == b"".join(bodies)
    assert upload.read(Range=f"bytes={len(FULL) - 2}-{len(FULL) + 1}") == FULL[-2:] + FULL[:2]
    assert upload.read(PartNumber=3) == b"end"


@pytest.mark.parametrize("body", [b"", b"x"])
def test_retry_gets_the_same_answer_and_writes_nothing(s3, bucket, body):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    upload = Upload(s3, bucket)
    part, other = upload.part(1, body), upload.part(2, b"other")
    first = upload.complete(part, IfNoneMatch="*")
    assert upload.read() == body
    s3.put_object(**upload.object, Body=b"newer")

    again = upload.complete(part, IfNoneMatch="*")
    assert (again["ETag"], again["VersionId"]) == (first["ETag"], first["VersionId"])
    assert upload.read() == b"newer"
    for call in [lambda: upload.complete(other), upload.abort, upload.parts, lambda: upload.part(1, b"")]:
        assert outcome(call) == "NoSuchUpload"


def test_refused_completion_leaves_the_upload_usable(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="object", Body=b"old")
    upload = Upload(s3, bucket)
    one, two = upload.part(1, b"one"), upload.part(2, b"two")
    for code, parts, options in [
        ("MalformedXML", [], {}),
        ("InvalidPartOrder", [two, one], {}),
        ("InvalidPartOrder", [one, one], {}),
        ("InvalidArgument", [{**one, "PartNumber": 10_001}], {}),
        ("InvalidPart", [{**one, "PartNumber": 3}], {}),
        ("InvalidPart", [{**one, "ETag": two["ETag"]}], {}),
        ("InvalidPart", [{**one, "ChecksumCRC32": encoded(crc32(b"two"))}], {}),
        ("EntityTooSmall", [one, two], {}),
        ("InvalidRequest", [one], {"MpuObjectSize": 4}),
        ("BadDigest", [one], {"ChecksumCRC32": encoded(crc32(b"two"))}),
        ("PreconditionFailed", [one], {"IfNoneMatch": "*"}),
        ("PreconditionFailed", [one], {"IfMatch": one["ETag"]}),
    ]:
        with fails(code):
            upload.complete(*parts, **options)
    target = f"/{bucket}/object?uploadId={upload.name['UploadId']}"
    for number in ["0", "10001", "x"]:
        assert error_code(tenant.request("PUT", f"{target}&partNumber={number}", b"x")) == "InvalidArgument"
    with fails("BadDigest"):
        upload.part(1, b"damaged", ContentMD5=encoded(hashlib.md5(b"one").digest()))
    assert upload.read() == b"old"
    upload.complete(one, MpuObjectSize=3, IfMatch=hashlib.md5(b"old").hexdigest())
    assert upload.read() == b"one"


def test_parts_are_listed_in_pages(tenant, s3, bucket):
    upload = Upload(s3, bucket)
    for number in [300, 1, 20]:
        upload.part(number, b"x" * number)
    page = s3.list_parts(**upload.name, MaxParts=2)
    assert [(part["PartNumber"], part["Size"]) for part in page["Parts"]] == [(1, 1), (20, 20)]
    assert (page["IsTruncated"], page["Initiator"]["ID"]) == (True, tenant.name)
    page = s3.list_parts(**upload.name, MaxParts=1, PartNumberMarker=page["NextPartNumberMarker"])
    assert ([part["PartNumber"] for part in page["Parts"]], page["IsTruncated"]) == ([300], False)
    assert upload.parts(PartNumberMarker=70_000) == []


def test_upload_is_reachable_only_by_its_bucket_and_key(tenant, s3, bucket):
    upload = Upload(s3, bucket)
    upload.part(1, b"x")
    for other in [{"Key": "other"}, {"Bucket": tenant.new_bucket()}, {"UploadId": "junk"}]:
        with fails("NoSuchUpload", 404):
            s3.abort_multipart_upload(**upload.name | other)
    with fails("InvalidArgument"):
        Upload(s3, bucket, "folder/")
    s3.delete_bucket(Bucket=bucket)
    assert outcome(upload.parts) == "NoSuchBucket"
    s3.create_bucket(Bucket=bucket)
    assert outcome(upload.parts) == "NoSuchUpload"
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def test_each_step_is_authorised_with_the_headers_that_started_the_upload(tenant, s3, bucket):
    user = tenant.new_user()
    upload = Upload(s3, bucket)
    part = upload.part(1, b"x")
    upload.s3 = user.s3
    for call in [lambda: upload.part(1, b"y"), lambda: upload.complete(part), upload.parts, upload.abort]:
        assert outcome(call) == "AccessDenied"

    s3.put_bucket_policy(
        Bucket=bucket,
        Policy=f"""{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Action": "s3:PutObject",
        "Principal": {{"AWS": "arn:aws:iam::{tenant.name}:user/{user.user}"}},
        "Resource": "arn:aws:s3:::{bucket}/*",
        "Condition": {{"StringEquals": {{"s3:x-amz-server-side-encryption": "AES256"}}}}}}}}""",
    )
    assert outcome(Upload, user.s3, bucket) == outcome(upload.part, 1, b"y") == "AccessDenied"
    upload = Upload(user.s3, bucket, ServerSideEncryption="AES256")
    part = upload.part(1, b"secret")
    assert upload.complete(part)["ServerSideEncryption"] == "AES256"
    assert tenant.get(bucket, "object") == b"secret"
    s3.delete_bucket_policy(Bucket=bucket)
    assert outcome(upload.complete, part) == "AccessDenied"


def test_checksums_are_derived_from_the_parts(s3, bucket):
    for kind, expected in [
        ("COMPOSITE", encoded(crc32(crc32(FULL) + crc32(b"end"))) + "-2"),
        ("FULL_OBJECT", encoded(crc32(FULL + b"end"))),
    ]:
        upload = Upload(s3, bucket, ChecksumAlgorithm="CRC32", ChecksumType=kind)
        with fails("InvalidRequest"):
            upload.part(1, b"x", ChecksumAlgorithm="SHA1")
        parts = upload.part(1, FULL), upload.part(2, b"end")
        if kind == "COMPOSITE":
            for part, body in zip(parts, [FULL, b"end"], strict=True):
                with fails("InvalidRequest", 400):
                    upload.complete(*parts)
                part["ChecksumCRC32"] = encoded(crc32(body))
        assert upload.parts()[1]["ChecksumCRC32"] == encoded(crc32(b"end"))
        with fails("BadDigest"):
            upload.complete(*parts, ChecksumCRC32=encoded(crc32(b"")))
        head = (
            upload.complete(*parts, ChecksumCRC32=expected),
            s3.head_object(**upload.object, ChecksumMode="ENABLED"),
        )
        assert [(reply["ChecksumCRC32"], reply["ChecksumType"]) for reply in head] == [(expected, kind)] * 2
    for algorithm, kind in [("SHA256", "FULL_OBJECT"), ("CRC64NVME", "COMPOSITE")]:
        with fails("InvalidRequest"):
            Upload(s3, bucket, ChecksumAlgorithm=algorithm, ChecksumType=kind)


def test_copied_and_uploaded_parts_are_encrypted_with_the_customers_key(s3, bucket):
    s3.put_object(Bucket=bucket, Key="source", Body=b"0123456789")
    upload = Upload(s3, bucket, **CUSTOMER_KEY)
    for wrong in [{}, CUSTOMER_KEY | {"SSECustomerKey": "x" * 32}]:
        with pytest.raises(ClientError, match="Invalid"):
            upload.part(1, b"x", **wrong)
    copy = {**upload.name, "PartNumber": 2, "CopySource": f"{bucket}/source", **CUSTOMER_KEY}
    with fails("InvalidRange"):
        s3.upload_part_copy(**copy, CopySourceRange="bytes=2-10")
    copied = s3.upload_part_copy(**copy, CopySourceRange="bytes=2-5")["CopyPartResult"]
    s3.delete_object(Bucket=bucket, Key="source")
    parts = upload.part(1, FULL, **CUSTOMER_KEY), {"PartNumber": 2, "ETag": copied["ETag"]}
    assert upload.part(1, FULL, **CUSTOMER_KEY) == parts[0], "a repeated part must keep its ETag"
    upload.complete(*parts, **CUSTOMER_KEY)
    assert upload.read(**CUSTOMER_KEY) == FULL + b"2345"


def encoded_key(key):
    """boto3 does not encode a customer's key for ListParts."""
    return CUSTOMER_KEY | {
        "SSECustomerKey": encoded(key),
        "SSECustomerKeyMD5": encoded(hashlib.md5(key).digest()),
    }


def test_completion_needs_the_customers_key_only_for_a_checksum(s3, bucket):
    upload = Upload(s3, bucket, **CUSTOMER_KEY)
    part = upload.part(1, b"secret", **CUSTOMER_KEY)
    with fails("InvalidArgument"):
        upload.complete(part, **CUSTOMER_KEY | {"SSECustomerKey": "x" * 32})
    with fails("InvalidRequest"):
        upload.complete(part, ChecksumCRC32=encoded(crc32(b"secret")))
    for _ in ["first", "retry"]:
        assert not [name for name in upload.complete(part) if name.startswith("Checksum")]
    assert upload.read(**CUSTOMER_KEY) == b"secret"

    upload = Upload(s3, bucket, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT", **CUSTOMER_KEY)
    part = upload.part(1, b"secret", **CUSTOMER_KEY)
    assert "ChecksumCRC32" not in upload.parts()[0]
    assert upload.parts(**encoded_key(b"k" * 32))[0]["ChecksumCRC32"] == encoded(crc32(b"secret"))
    with fails("InvalidArgument"):
        upload.parts(**encoded_key(b"x" * 32))
    for _ in ["first", "retry"]:
        assert outcome(upload.complete, part) == "InvalidRequest"
        assert upload.complete(part, **CUSTOMER_KEY)["ChecksumCRC32"] == encoded(crc32(b"secret"))


def test_page_of_uploads_has_both_markers_after_a_common_prefix(s3, bucket):
    ids = [Upload(s3, bucket, key).name["UploadId"] for key in ["a", "b/1", "b/2", "c"]]
    pages, markers = [], {}
    for _ in range(2):
        page = s3.list_multipart_uploads(Bucket=bucket, Delimiter="/", MaxUploads=1, **markers)
        markers = {"KeyMarker": page["NextKeyMarker"], "UploadIdMarker": page["NextUploadIdMarker"]}
        pages.append(tuple(markers.values()))
    assert pages == [("a", ids[0]), ("b/", "")]
    page = s3.list_multipart_uploads(Bucket=bucket, Delimiter="/", **markers)
    assert ([upload["Key"] for upload in page["Uploads"]], page.get("CommonPrefixes")) == (["c"], None)


def link(owner, bucket, other):
    """Gives the tenant `other` the writable bucket `linked`."""
    grant = {"path": f"/{bucket}", "to": f"tenant:{other.name}", "permission": "editor"}
    owner.native("POST", "permissions", json=grant)
    other.native("POST", "symlinks", json={"source": f"/tenant:{owner.name}/{bucket}", "target": "/linked"})


def test_link_reaches_only_the_callers_own_uploads(tenant, s3, bucket):
    other = Tenant(tenant.server)
    link(tenant, bucket, other)
    upload = Upload(s3, bucket, "owners")
    part = upload.part(1, b"x")
    name = upload.name | {"Bucket": "linked"}
    with fails("AccessDenied", 403):
        other.s3.abort_multipart_upload(**name)
    with fails("AccessDenied", 403):
        other.s3.upload_part(**name, PartNumber=1, Body=b"y")
    with fails("AccessDenied", 403):
        other.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": [part]})
    upload.complete(part)

    Upload(other.s3, "linked", "aborted").abort()
    assert (f"{bucket}/aborted", "multipart upload aborted") in audited(tenant, "write")
    upload = Upload(other.s3, "linked", "completed")
    upload.complete(upload.part(1, FULL), upload.part(2, b"end"))
    assert tenant.get(bucket, "completed") == FULL + b"end"
    s3.abort_multipart_upload(**Upload(other.s3, "linked").name | {"Bucket": bucket})


def test_parts_copied_from_an_import_stay_bound_to_its_share(tenant, s3, bucket):
    owner, data = Tenant(tenant.server), FULL + FULL[::-1]
    source, shares = owner.new_bucket(), []
    for name, body in [("large", data), ("other", b"other")]:
        owner.s3.put_object(Bucket=source, Key=name, Body=body)
        share = owner.native("POST", "shares", json={"path": f"/{source}/{name}"}).json()
        tenant.native(
            "POST", "imports", json={"share_ref": share["share_ref"], "target_path": f"/{bucket}/{name}"}
        )
        shares.append(share["id"])

    def copy_part(upload, number, key, **options):
        reply = s3.upload_part_copy(**upload.name, PartNumber=number, CopySource=f"{bucket}/{key}", **options)
        return {"PartNumber": number, "ETag": reply["CopyPartResult"]["ETag"]}

    for part_mib in [5, 8]:
        config = TransferConfig(multipart_chunksize=part_mib * MIB)
        s3.copy({"Bucket": bucket, "Key": "large"}, bucket, f"by-{part_mib}", Config=config)
        assert tenant.get(bucket, f"by-{part_mib}") == data
    piece, unfinished = Upload(s3, bucket, "piece"), Upload(s3, bucket, "unfinished")
    piece.complete(copy_part(piece, 1, "large", CopySourceRange="bytes=0-9"))
    part = copy_part(unfinished, 1, "large")
    assert outcome(copy_part, unfinished, 2, "other") == "AccessDenied"
    link(owner, source, tenant)
    assert outcome(copy_part, Upload(s3, "linked"), 1, "large") == "AccessDenied"

    owner.native("DELETE", f"shares/{shares[0]}")
    for key in ["large", "by-5", "by-8", "piece"]:
        assert outcome(tenant.get, bucket, key) == "AccessDenied", key
    assert outcome(unfinished.complete, part) == "AccessDenied"
    unfinished.abort()


def test_slow_requests_send_their_result_or_error_after_status_200(new_server):
    with new_server("--s3-keep-alive-after", "0s") as server:
        tenant = Tenant(server)
        s3, bucket = tenant.s3, tenant.new_bucket()
        etag = s3.put_object(Bucket=bucket, Key="source", Body=b"data")["ETag"]
        upload = Upload(s3, bucket)
        copied = s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/source")
        part = s3.upload_part_copy(**upload.name, PartNumber=1, CopySource=f"{bucket}/source")
        assert copied["CopyObjectResult"]["ETag"] == part["CopyPartResult"]["ETag"] == etag
        with fails("InvalidPart"):
            upload.complete({"PartNumber": 2, "ETag": etag})
        completed = upload.complete({"PartNumber": 1, "ETag": etag})
        assert completed["ETag"] == etag_of(b"data")
        for reply in [copied, part, completed]:
            assert reply["ResponseMetadata"]["HTTPHeaders"]["transfer-encoding"] == "chunked"

        failed = tenant.request("PUT", f"/{bucket}/copy", headers={"x-amz-copy-source": f"{bucket}/missing"})
        error = ElementTree.fromstring(failed.content)
        assert (failed.status_code, error.findtext("Code")) == (200, "NoSuchKey")
        assert error.findtext("RequestId") == failed.headers["x-amz-request-id"]


def test_part_from_before_an_encryption_default_must_be_sent_again(s3, bucket):
    upload = Upload(s3, bucket)
    part = upload.part(1, b"plain")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    with fails("InvalidPart"):
        upload.complete(part)
    assert upload.complete(upload.part(1, b"plain"))["ServerSideEncryption"] == "AES256"
    assert upload.read() == b"plain"


def test_racing_completions_abort_and_replacement_have_one_outcome(tenant, s3, bucket):
    other_gateway = tenant.client(url=tenant.server.s3_urls[-1])
    with ThreadPoolExecutor(4) as pool:
        for n in range(12):
            upload = Upload(s3, bucket, f"key-{n}")
            part = upload.part(1, b"first %d" % n)
            calls = [
                (upload.complete, part),
                (upload.complete, part),
                (upload.part, 1, b"second"),
                (lambda name: other_gateway.abort_multipart_upload(**name), upload.name),
            ]
            # Each call gets its turn to start first.
            started = {i % 4: pool.submit(outcome, *calls[i % 4]) for i in range(n, n + 4)}
            one, two, replaced, aborted = (started[i].result() for i in range(4))
            if aborted is None:
                assert {one, two} <= {"NoSuchUpload", "InvalidPart"}
                assert outcome(upload.read) == "NoSuchKey"
            else:
                assert (one, two, replaced, aborted) == (None, None, "NoSuchUpload", "NoSuchUpload")
                assert upload.read() == b"first %d" % n


def test_acknowledged_parts_survive_sigkill(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        upload = Upload(tenant.s3, tenant.new_bucket())
        acknowledged, enough = {}, threading.Event()

        def body(number):
            return b"%08d" % number + FULL

        def send(first):
            for number in range(first, 200, 3):
                try:
                    acknowledged[number] = upload.part(number, body(number))
                except BotoCoreError, ClientError:
                    break
                if len(acknowledged) >= 5:
                    enough.set()
            enough.set()

        with ThreadPoolExecutor(3) as pool:
            senders = [pool.submit(send, first) for first in (1, 2, 3)]
            assert enough.wait(120)
            server.kill()
        for sender in senders:
            sender.result()
        assert len(acknowledged) >= 5
        server.restart()

        upload.s3 = tenant.client()
        stored = {part["PartNumber"]: part["ETag"] for part in upload.parts()}
        assert {number: part["ETag"] for number, part in acknowledged.items()}.items() <= stored.items()
        # A part that was stored but not acknowledged must be intact too.
        upload.complete(*({"PartNumber": number, "ETag": etag} for number, etag in stored.items()))
        assert upload.read() == b"".join(map(body, stored))
        assert upload.read(PartNumber=5) == body(list(stored)[4])
