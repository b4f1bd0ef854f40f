"""A copy is served as its original is, from `hay cp` and from a mirror. What it lacks is reported."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from harness import MIB, Tenant
from sites import SIDES
from test_access import link, put_policy, statement
from test_batch_write import record, statuses
from test_delta import DATA
from test_delta_faults import quota
from test_feed import page, seen
from test_multipart import Upload
from test_open_files import make_encrypted, user_with

LABELS = {
    "ContentEncoding": "gzip",
    "CacheControl": "no-store",
    "ContentDisposition": 'attachment; filename="a b"',
    "ContentLanguage": "de",
    "Expires": "2099-01-01T00:00:00Z",
    "StorageClass": "STANDARD_IA",
    "Tagging": "keep=yes&a%20b=%C3%A4",
}
SERVED = ("content-", "cache-control", "expires", "x-amz-storage-class", "x-amz-meta-")


def served(key, bucket):
    objects = {}
    for name in key.keys(bucket):
        headers = key.s3.head_object(Bucket=bucket, Key=name)["ResponseMetadata"]["HTTPHeaders"]
        objects[name] = {header: value for header, value in headers.items() if header.startswith(SERVED)}
        objects[name]["tags"] = key.s3.get_object_tagging(Bucket=bucket, Key=name)["TagSet"]
    objects.pop("marker", None)
    return objects


def fill(key, bucket):
    for size in (0, 1, 100_000, MIB + 1):
        key.s3.put_object(Bucket=bucket, Key=f"s{size}", Body=DATA[:size], ContentType="a/b", **LABELS)
    key.s3.put_object(Bucket=bucket, Key="page", Body=b"<p>", ContentType="text/html")
    key.file("PUT", f"{bucket}/sandboxed", data=b"<p>", headers={"Content-Type": "text/html"})
    upload = Upload(key.s3, bucket, ContentType="text/html")
    upload.complete(upload.part(1, b"<p>"))


def labels(key, *paths):
    return key.native("POST", "batch/labels", json={"paths": paths}).json()["files"]


def tag(key, bucket, name, **tags):
    tags = [{"Key": name, "Value": value} for name, value in tags.items()]
    key.s3.put_object_tagging(Bucket=bucket, Key=name, Tagging={"TagSet": tags})


def gaps(report):
    return {gap: count["files"] for gap, count in report.get("not_copied", {}).items()}


@pytest.mark.parametrize("way", ["batched", "singly", "from another tree"])
def test_cp_keeps_labels(server, tenant, bucket, wire, way):
    fill(tenant, bucket)
    copier, source = tenant, f"/{bucket}"
    if way == "singly":
        wire.before["POST batch/copy"] = lambda: 404
    if way == "from another tree":
        copier = Tenant(server)
        source = "/" + link(tenant, f"/{bucket}/", copier)
    assert gaps(wire.hay("cp", "-r", source, "/copy", key=copier)) == {}
    assert served(copier, "copy") == served(tenant, bucket)
    assert wire.stderr == ""


def test_a_range_or_another_type_does_not_become_a_trusted_page(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="page", Body=b"<p>", ContentType="text/html", ContentEncoding="gzip")
    source = {"X-Haystore-Copy-Source": f"/{bucket}/page"}
    tenant.file("PUT", "range", headers=source | {"X-Haystore-Copy-Source-Range": "bytes=0-1"})
    tenant.file("PUT", "typed", headers=source | {"Content-Type": "image/svg+xml"})
    found = [(file["headers"], file["runs_scripts"]) for file in labels(tenant, "range", "typed")]
    assert found == [({}, False), ({"content-encoding": "gzip"}, False)]


def test_a_mirror_keeps_labels_also_when_only_they_change(sites):
    source, target = sites.source, sites.target
    fill(source, "data")
    wire = sites.wire("target")
    assert gaps(sites.sync()) == {}
    assert served(target, "copy") == served(source, "data")
    assert len(wire.statuses("POST delta")) == 1

    for name in ("s1", f"s{MIB + 1}"):
        # Other metadata with the same data would keep the old labels, unless the write states none.
        replace = {"MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE", "Metadata": {"a": "b"}}
        source.s3.copy_object(
            Bucket="data", Key=name, CopySource=f"data/{name}", ContentType="a/b", **replace
        )
    tag(source, "data", "s0", other="tag")
    source.file("PUT", "data/page", data=b"<p>", headers={"Content-Type": "text/html"})
    sites.sync()
    assert served(target, "copy") == served(source, "data")
    wire.exchanges.clear()
    sites.sync()
    assert wire.statuses("POST (delta|batch/write)") == []


def test_a_following_mirror_sees_new_tags_and_acls(sites):
    source = sites.source
    source.s3.put_object(Bucket="data", Key="f", Body=b"f", ContentType="a/b")
    mirror = sites.mirror()
    tag(source, "data", "f", keep="yes")
    mirror.settle()
    assert served(sites.target, "copy") == served(source, "data")
    source.s3.put_object_acl(Bucket="data", Key="f", ACL="authenticated-read")
    mirror.settle()
    assert "ACLs are not copied" in mirror.output()


def test_only_an_update_that_changes_a_file_enters_the_feed(tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="f", Body=b"f")
    cursor = page(tenant)["next"]
    for _ in range(2):
        tag(tenant, bucket, "f", keep="yes")
    assert seen(tenant, cursor) == [f"replaced {bucket}/f"]


def test_protection_is_reported_and_not_copied(sites):
    source, target = sites.source, sites.target
    bucket = source.new_bucket(ObjectLockEnabledForBucket=True)
    make_encrypted(source, f"{bucket}/secret")
    until = datetime.now(UTC) + timedelta(days=1)
    for name, settings in {
        "acl": {"ACL": "authenticated-read"},
        "hold": {"ObjectLockLegalHoldStatus": "ON"},
        "retained": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until},
        "sse": {"ServerSideEncryption": "AES256"},
        "secret/f": {},
    }.items():
        source.s3.put_object(Bucket=bucket, Key=name, Body=name.encode(), **settings)
    sides = (f"source:/{bucket}", SIDES[1])
    target.file("PUT", "copy/")
    target.admin("PUT", "encryption", json={"path": f"/tenant:{target.name}/copy/", "encryption": "none"})
    # The second run copies nothing, and must report the same.
    for command in [("sync", *sides), ("sync", *sides), ("cp", "-r", f"/{bucket}", "/copy")]:
        stdout, stderr = sites.hay("--json", *command)
        assert gaps(json.loads(stdout)) == {"acl": 1, "lock": 2, "encryption": 2}
        assert "locks are not copied" in stderr
    for key in (source, target):
        assert not any(file["has_acl"] or file["locked"] for file in labels(key, "copy/acl", "copy/hold"))
    assert "less encryption" in sites.hay("cp", f"/{bucket}/sse", "/single")[1]
    make_encrypted(target, "safe")
    assert "encryption" not in gaps(sites.sync(sides=(sides[0], "target:/safe")))


@pytest.mark.parametrize(("side", "action"), [("source", "GetObjectTagging"), ("target", "PutObjectTagging")])
def test_tags_need_the_rights_of_s3(sites, side, action):
    source, target = sites.source, sites.target
    for size in (1, MIB + 1):
        source.s3.put_object(Bucket="data", Key=f"s{size}", Body=DATA[:size], **LABELS)
    for key in (source, target):
        key.s3.create_bucket(Bucket="copy")
    # Under a quota, the gateway ends the upload before its commit.
    quota(target, hard_bytes=10 * MIB)
    for key, bucket in {"source": [(source, "data")], "target": [(source, "copy"), (target, "copy")]}[side]:
        put_policy(key.s3, bucket, statement("Deny", "*", f"s3:{action}", f"{bucket}/*"))
    assert gaps(sites.sync()) == {"tags": 2}
    assert gaps(json.loads(sites.hay("--json", "cp", "-r", "/data", "/copy")[0])) == {"tags": 2}
    for key in (source, target):
        for file in labels(key, "copy/s1", f"copy/s{MIB + 1}"):
            assert (file["tags"], file["headers"]["content-encoding"]) == ({}, "gzip")
    assert (labels(source, "data/s1")[0]["tags"] is None) == (side == "source")


def test_a_policy_sees_the_tags_of_a_native_write(tenant, s3, bucket):
    condition = {"StringEquals": {"s3:RequestObjectTag/public": "yes"}}
    put_policy(s3, bucket, statement("Deny", "*", "s3:PutObject", f"{bucket}/*", Condition=condition))
    records = [record(f"{bucket}/{value}", labels={"tags": {"public": value}}) for value in ("yes", "no")]
    assert statuses(tenant, *records) == [403, 201]


def test_labels_need_read_access_to_each_file(server, tenant, s3, bucket):
    for name in ("d/f", "d/denied", "other"):
        s3.put_object(Bucket=bucket, Key=name, Body=b"f", **LABELS)
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/d/denied"))
    paths = [
        f"tenant:{tenant.name}/{bucket}/{name}" for name in ("other", "d/f", "d/denied", "d/", "d/no", "a//b")
    ]
    viewer = user_with(tenant, "viewer", f"/{bucket}/d")
    assert [file is not None for file in labels(viewer, *paths)] == [False, True, False, False, False, False]
    assert labels(Tenant(server), *paths) == [None] * 6
    tenant.native("POST", "batch/labels", json={"paths": ["a"] * 129}, expect=413)


def test_invalid_labels_are_refused(tenant):
    cases = [
        ({"headers": {"set-cookie": "a"}}, 400),
        ({"headers": {"x-amz-acl": "public-read"}}, 400),
        ({"headers": {"expires": "a\r\nb: c"}}, 400),
        ({"headers": {"expires": "a" * 9000}}, 413),
        ({"tags": {"": "a"}}, 400),
        ({"tags": {str(number): "" for number in range(11)}}, 400),
    ]
    records = [record(f"f{index}", labels=labels) for index, (labels, _) in enumerate(cases)]
    assert statuses(tenant, *records) == [status for _, status in cases]


def test_a_copy_that_fills_the_quota_gets_its_labels(sites):
    sites.source.s3.put_object(Bucket="data", Key="f", Body=DATA[: MIB + 1], ContentType="a/b", **LABELS)
    quota(sites.target, hard_bytes=MIB + 1)
    assert gaps(sites.sync()) == {}
    assert served(sites.target, "copy") == served(sites.source, "data")
