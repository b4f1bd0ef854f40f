"""Every request header of botocore's S3 model is obeyed, harmless to ignore, or refused with 501.

A newer botocore fails these tests until its new headers are classified here.
"""

import base64
import json
from urllib.parse import urlencode

import pytest
import requests
from botocore import xform_name
from botocore.exceptions import ClientError

from harness import Tenant, error_code, fails

PAST, FUTURE = "Mon, 01 Jan 1990 00:00:00 GMT", "Fri, 01 Jan 2100 00:00:00 GMT"
OTHER_ETAG = f'"{"0" * 32}"'
CUSTOMER_KEY = ["server-side-encryption-customer-" + part for part in ("algorithm", "key", "key-md5")]
GRANTS = ["full-control", "read", "read-acp", "write", "write-acp"]


def zeros(count):
    return base64.b64encode(bytes(count)).decode()


# Obeyed: a value that stops the request, and the statuses that it can get.
CHECKED = {
    "content-md5": (zeros(16), 400),
    "if-match": (OTHER_ETAG, 412),
    "if-modified-since": (FUTURE, 304),
    "if-none-match": ("*", 304, 412),
    "if-unmodified-since": (PAST, 412),
    "range": ("bytes=99-", 416),
    "x-amz-acl": ("unknown", 400),
    "x-amz-bucket-object-lock-enabled": ("unknown", 400),
    "x-amz-checksum-algorithm": ("unknown", 400),
    "x-amz-checksum-crc32": (zeros(4), 400),
    "x-amz-checksum-crc32c": (zeros(4), 400),
    "x-amz-checksum-crc64nvme": (zeros(8), 400),
    "x-amz-checksum-sha1": (zeros(20), 400),
    "x-amz-checksum-sha256": (zeros(32), 400),
    "x-amz-checksum-type": ("unknown", 400),
    "x-amz-copy-source": ("missing/k", 404),
    "x-amz-copy-source-if-match": (OTHER_ETAG, 412),
    "x-amz-copy-source-if-modified-since": (FUTURE, 412),
    "x-amz-copy-source-if-none-match": ("*", 412),
    "x-amz-copy-source-if-unmodified-since": (PAST, 412),
    "x-amz-copy-source-range": ("bytes=0-99", 416),
    "x-amz-expected-bucket-owner": ("other", 403),
    "x-amz-if-match-last-modified-time": (PAST, 412),
    "x-amz-if-match-size": ("99", 412),
    "x-amz-max-parts": ("unknown", 400),
    "x-amz-metadata-directive": ("unknown", 400),
    "x-amz-mp-object-size": ("99", 400),
    "x-amz-object-attributes": ("unknown", 400),
    "x-amz-object-lock-mode": ("COMPLIANCE", 400),
    "x-amz-object-lock-retain-until-date": ("2100-01-01T00:00:00Z", 400),
    "x-amz-object-ownership": ("unknown", 400),
    "x-amz-part-number-marker": ("unknown", 400),
    "x-amz-sdk-checksum-algorithm": ("unknown", 400),
    # Only valid with SSE-KMS, which gets 501.
    "x-amz-server-side-encryption-aws-kms-key-id": ("key", 400),
    "x-amz-server-side-encryption-context": ("e30=", 400),
    "x-amz-source-expected-bucket-owner": ("other", 403),
    "x-amz-tagging-directive": ("unknown", 400),
    "x-amz-transition-default-minimum-object-size": ("unknown", 400),
    **{f"x-amz-grant-{grant}": ("unknown", 400) for grant in GRANTS},
    **{f"x-amz-{side}{name}": ("unknown", 400) for side in ("", "copy-source-") for name in CUSTOMER_KEY},
}
# Obeyed: a value that a read of the new object returns.
STORED = {
    "cache-control": "no-store",
    "content-disposition": "inline",
    "content-encoding": "br",
    "content-language": "de",
    "content-type": "a/b",
    "expires": FUTURE,
    "x-amz-meta-a": "b",
    "x-amz-object-lock-legal-hold": "ON",
    "x-amz-server-side-encryption": "AES256",
    "x-amz-storage-class": "STANDARD_IA",
}
# Obeyed, as `test_remaining_headers_are_obeyed` shows.
REMAINING = {"content-length", "x-amz-bypass-governance-retention", "x-amz-checksum-mode", "x-amz-tagging"}
HARMLESS = {
    # A bucket's name always belongs to its tenant.
    "x-amz-bucket-namespace": "account-regional",
    # Enabling object lock needs no token.
    "x-amz-bucket-object-lock-token": "token",
    # No object has annotations.
    "x-amz-object-annotation-directive": "EXCLUDE",
    # No object is archived.
    "x-amz-optional-object-attributes": "RestoreStatus",
    # No bucket charges its readers.
    "x-amz-request-payer": "requester",
    # It affects only the cost of SSE-KMS.
    "x-amz-server-side-encryption-bucket-key-enabled": "true",
    # No test event is sent anyway.
    "x-amz-skip-destination-validation": "true",
}
REFUSED = {
    "x-amz-checksum-md5": zeros(16),
    "x-amz-checksum-sha512": zeros(64),
    "x-amz-checksum-xxhash128": zeros(16),
    "x-amz-checksum-xxhash3": zeros(8),
    "x-amz-checksum-xxhash64": zeros(8),
    "x-amz-confirm-remove-self-bucket-access": "true",
    "x-amz-if-match-initiated-time": PAST,
    "x-amz-mfa": "serial 123456",
    "x-amz-object-lock-event-hold": "ON",
    "x-amz-object-lock-event-hold-duration-days": "1",
    "x-amz-object-lock-event-hold-duration-years": "1",
    "x-amz-website-redirect-location": "/other",
    "x-amz-write-offset-bytes": "1",
}
# Operations that get 501 as a whole, and have headers that no other has.
REFUSED_OPERATIONS = {
    "CreateSession": "GET /{bucket}?session",
    "DeleteObjectAnnotation": "DELETE /{bucket}/k?annotation&annotationName=a",
    "PutObjectAnnotation": "PUT /{bucket}/k?annotation&annotationName=a",
    "RenameObject": "PUT /{bucket}/k?renameObject",
}
# A Lambda function sends it to an endpoint of its own.
FOREIGN_OPERATION = "WriteGetObjectResponse"

TAGS = {"Tagging": {"TagSet": []}}
# What the supported operations need besides a bucket, a key, an upload and a source.
ARGUMENTS = {
    "GetObjectAttributes": {"ObjectAttributes": ["ETag"]},
    "DeleteObjects": {"Delete": {"Objects": [{"Key": "k"}]}},
    "PutObject": {"Body": b"new"},
    "UploadPart": {"Body": b"new"},
    "PutBucketAcl": {"ACL": "private"},
    "PutBucketCors": {
        "CORSConfiguration": {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
    },
    "PutBucketEncryption": {
        "ServerSideEncryptionConfiguration": {
            "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
        }
    },
    "PutBucketLifecycleConfiguration": {
        "LifecycleConfiguration": {"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}]}
    },
    "PutBucketNotificationConfiguration": {"NotificationConfiguration": {}},
    "PutBucketOwnershipControls": {
        "OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    },
    "PutBucketPolicy": {},
    "PutBucketTagging": TAGS,
    "PutBucketVersioning": {"VersioningConfiguration": {"Status": "Enabled"}},
    "PutObjectAcl": {"ACL": "private"},
    "PutObjectLegalHold": {"LegalHold": {"Status": "OFF"}},
    "PutObjectLockConfiguration": {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}},
    "PutObjectRetention": {"Retention": {}},
    "PutObjectTagging": TAGS,
    "PutPublicAccessBlock": {"PublicAccessBlockConfiguration": {}},
}
SETTINGS = ["BucketCors", "BucketEncryption", "BucketOwnershipControls", "BucketPolicy", "BucketTagging"]
SUPPORTED = {
    *ARGUMENTS,
    *(name.replace("Put", "Get") for name in ARGUMENTS if name.startswith("Put")),
    *(f"Delete{name}" for name in [*SETTINGS, "BucketLifecycle", "ObjectTagging", "PublicAccessBlock"]),
    *(f"{verb}Bucket" for verb in ("Create", "Delete", "Head")),
    *(f"{verb}Object" for verb in ("Copy", "Delete", "Head")),
    *(f"{verb}MultipartUpload" for verb in ("Abort", "Complete", "Create")),
    *(f"List{what}" for what in ("MultipartUploads", "Objects", "ObjectsV2", "ObjectVersions", "Parts")),
    *("GetBucketLocation", "GetBucketPolicyStatus", "UploadPartCopy"),
}


def headers_of(model, operation):
    shape = model.operation_model(operation).input_shape
    places = [member.serialization for member in shape.members.values()] if shape else []
    names = {place["name"].lower() for place in places if place.get("location") in ("header", "headers")}
    return {"x-amz-meta-a" if name == "x-amz-meta-" else name for name in names}


class Caller:
    """Calls any supported operation on the object `k`, with extra headers."""

    def __init__(self, tenant):
        self.s3 = tenant.client(request_checksum_calculation="when_required")
        self.model = self.s3.meta.service_model
        self.bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
        self.at = {"Bucket": self.bucket, "Key": "k"}
        self.s3.put_object(Bucket=self.bucket, Key="source", Body=b"source")
        self._headers = {}
        self.s3.meta.events.register("before-sign.s3", self._add_headers)

    def _add_headers(self, request, **_):
        for name, value in self._headers.items():
            del request.headers[name]
            request.headers[name] = value

    def uses(self, names):
        """The pairs of a supported operation and one of these headers that it has."""
        operations = sorted(SUPPORTED)
        return [
            (one, name) for one in operations for name in sorted(headers_of(self.model, one) & set(names))
        ]

    def arguments(self, operation):
        members = self.model.operation_model(operation).input_shape.members
        statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObjectTorrent"}
        policy = {
            "Version": "2012-10-17",
            "Statement": statement | {"Resource": f"arn:aws:s3:::{self.bucket}/*"},
        }
        known = {**self.at, "CopySource": f"{self.bucket}/source", "MetadataDirective": "REPLACE"}
        known["Policy"] = json.dumps(policy)
        if "Key" in members:
            self.s3.put_object(**self.at, Body=b"old")
        if "UploadId" in members:
            known |= self.upload()
        return {name: known[name] for name in known if name in members} | ARGUMENTS.get(operation, {})

    def upload(self, upload_id=None):
        upload = {"UploadId": upload_id or self.s3.create_multipart_upload(**self.at)["UploadId"]}
        etag = self.s3.upload_part(**self.at, **upload, PartNumber=1, Body=b"part")["ETag"]
        return upload | {"PartNumber": 1, "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}

    def call(self, operation, headers):
        """Returns the response, also of a failure."""
        arguments = self.arguments(operation)
        self._headers = headers
        try:
            return getattr(self.s3, xform_name(operation))(**arguments)
        except ClientError as error:
            return error.response
        finally:
            self._headers = {}

    def status(self, operation, headers):
        return self.call(operation, headers)["ResponseMetadata"]["HTTPStatusCode"]


@pytest.fixture
def caller(server):
    return Caller(Tenant(server))


def test_every_header_is_classified_once(caller):
    classified = [*CHECKED, *STORED, *REMAINING, *HARMLESS, *REFUSED]
    assert len(classified) == len(set(classified))
    assert {name for operation in SUPPORTED for name in headers_of(caller.model, operation)} == set(
        classified
    )
    for operation in set(caller.model.operation_names) - {*REFUSED_OPERATIONS, FOREIGN_OPERATION}:
        assert headers_of(caller.model, operation) <= set(classified), operation


def test_checked_headers_stop_each_operation_that_has_them(caller):
    for operation in SUPPORTED - {"DeleteBucket"}:
        # A setting that is not set gets 404.
        assert caller.status(operation, {}) in (200, 204, 404 if operation.startswith("Get") else 200), (
            operation
        )
    ignored = []
    for operation, name in caller.uses(CHECKED):
        value, *statuses = CHECKED[name]
        if (status := caller.status(operation, {name: value})) not in statuses:
            ignored.append((operation, name, status))
    # A listing uses the key only to show the checksums of encrypted parts, and this upload has none.
    assert ignored == [("ListParts", f"x-amz-{name}", 200) for name in CUSTOMER_KEY]


def test_stored_headers_are_kept_by_each_operation_that_has_them(caller):
    for operation in {operation for operation, _ in caller.uses(STORED)}:
        response = caller.call(operation, STORED)
        if operation == "CreateMultipartUpload":
            upload = caller.upload(response["UploadId"])
            del upload["PartNumber"]
            caller.s3.complete_multipart_upload(**caller.at, **upload)
        found = caller.s3.head_object(**caller.at)["ResponseMetadata"]["HTTPHeaders"]
        assert {name: found.get(name) for name in STORED} == STORED, operation


def test_remaining_headers_are_obeyed(caller):
    s3, lock = caller.s3, {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": FUTURE}
    version = s3.put_object(**caller.at, **lock, Body=b"abc", Tagging="a=b")["VersionId"]
    found = s3.get_object(**caller.at, ChecksumMode="ENABLED")
    assert (found["ContentLength"], found["TagCount"], "ChecksumCRC64NVME" in found) == (3, 1, True)
    with fails("AccessDenied"):
        s3.delete_object(**caller.at, VersionId=version)
    s3.delete_object(**caller.at, VersionId=version, BypassGovernanceRetention=True)


def test_harmless_headers_change_no_status(caller):
    for operation, name in caller.uses(HARMLESS):
        assert caller.status(operation, {name: HARMLESS[name]}) == caller.status(operation, {}), (
            operation,
            name,
        )


def test_refused_headers_get_501_from_each_operation_that_has_them(caller):
    uses = caller.uses(REFUSED)
    assert [use for use in uses if caller.status(use[0], {use[1]: REFUSED[use[1]]}) != 501] == []


def test_operations_with_other_headers_get_501(tenant, bucket):
    for request in REFUSED_OPERATIONS.values():
        assert tenant.request(*request.format(bucket=bucket).split()).status_code == 501, request


def test_lock_that_is_not_understood_is_refused_wherever_it_is_sent(server, tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
    at, options = {"Bucket": bucket, "Key": "k"}, {"verify": server.verify, "timeout": 60}
    for lock in {"x-amz-object-lock-event-hold": "ON"}, {"x-amz-object-lock-future": "1"}:
        form = s3.generate_presigned_post(bucket, "k", dict(lock), [lock])
        responses = [
            tenant.request("PUT", f"/{bucket}/k", headers=lock),
            tenant.request("PUT", f"/{bucket}/k?{urlencode(lock)}"),
            requests.put(f"{server.s3_url}/{bucket}/k?{urlencode(lock)}", **options),
            requests.post(form["url"], form["fields"], files={"file": b"x"}, **options),
        ]
        assert [error_code(response) for response in responses] == ["NotImplemented"] * 4
    # Version 2 moves the header into the URL.
    signer = tenant.client(signature_version="s3")
    url = signer.generate_presigned_url("put_object", at | {"ObjectLockEventHold": "ON"})
    assert error_code(requests.put(url, **options)) == "NotImplemented"
    assert tenant.keys(bucket) == []

    s3.put_object(**at, ObjectLockEventHold="OFF")
    with fails("NotImplemented", 501):
        s3.put_object_retention(**at, Retention={"Mode": "COMPLIANCE", "EventHold": "ON"})
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1, "DefaultEventHold": {"Days": 1}}}
    with fails("NotImplemented", 501):
        s3.put_object_lock_configuration(
            Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )


def test_write_obeys_the_headers_in_its_url_if_they_are_signed(tenant, s3):
    bucket = tenant.new_bucket(ObjectLockEnabledForBucket=True)
    hold = "x-amz-object-lock-legal-hold=ON"
    assert tenant.request("PUT", f"/{bucket}/k?{hold}").ok
    assert s3.get_object_legal_hold(Bucket=bucket, Key="k")["LegalHold"] == {"Status": "ON"}

    def add_to_signed_url(request, **_):
        request.url += f"?{hold}"

    version_2 = tenant.client(signature_version="s3")
    version_2.meta.events.register("before-send.s3", add_to_signed_url)
    with fails("SignatureDoesNotMatch"):
        version_2.put_object(Bucket=bucket, Key="k")


def test_precondition_never_lets_a_write_through(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    for method in "PUT", "DELETE":
        assert (
            tenant.request(method, f"/{bucket}/k", headers={"If-Unmodified-Since": PAST}).status_code == 501
        )
    for condition in {"If-None-Match": "*"}, {"If-Match": OTHER_ETAG}:
        form = s3.generate_presigned_post(bucket, "k", dict(condition), [condition])
        options = {"files": {"file": b"new"}, "verify": server.verify, "timeout": 60}
        assert requests.post(form["url"], form["fields"], **options).status_code == 412
    assert tenant.get(bucket, "k") == b"old"
