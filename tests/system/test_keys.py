"""Keys that are no valid native paths, through both APIs."""

import io
import random
import tarfile
import zipfile

import pytest

from harness import MIB, Tenant, fails
from test_access import arn, denied, grant, link, put_policy, statement
from test_lifecycle import set_rules, wait_for
from test_listing import hay, names, pages, put

ODD, LITERAL = "\U0010fffd", "\U0010fffc"
ESCAPED = ["/a", "dir//schema.sql", ".", "..", "../up", "a/./b", "a/../../../b", "//c/.", f".{ODD}/x"]
LONG = ["s" * 1000, "é" * 512, "/".join(["p" * 204] * 5), "d/" * 511 + "ee", "/" * 100 + "l" * 924]


@pytest.mark.parametrize("key", ESCAPED + LONG, ids=lambda key: ascii(key[:16]))
def test_key_works_in_every_operation(tenant, s3, bucket, key):
    at = {"Bucket": bucket, "Key": key}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    first = s3.put_object(**at, Body=b"first")["VersionId"]
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    assert [item["Key"] for item in s3.list_multipart_uploads(Bucket=bucket, Prefix=key)["Uploads"]] == [key]
    part = s3.upload_part_copy(**upload, PartNumber=1, CopySource=at)["CopyPartResult"]
    s3.complete_multipart_upload(
        **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    )
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=at)
    assert tenant.get(bucket, "copy") == b"first"
    s3.put_object(**at, Body=bytes(MIB))
    assert (tenant.get(bucket, key), tenant.keys(bucket)) == (bytes(MIB), sorted([key, "copy"]))
    s3.delete_object(**at)
    assert (tenant.keys(bucket), tenant.get(bucket, key, VersionId=first)) == (["copy"], b"first")
    listing = s3.list_object_versions(Bucket=bucket)
    for item in listing["DeleteMarkers"] + listing["Versions"]:
        batch = {"Objects": [{"Key": item["Key"], "VersionId": item["VersionId"]}]}
        assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete=batch)
    assert tenant.native("GET", f"list/{bucket}/").json()["entries"] == []
    s3.delete_bucket(Bucket=bucket)


def test_remaining_limits_are_refused(tenant, s3, bucket):
    for key, code in [
        ("k" * 1025, "KeyTooLongError"),
        ("/" * 500, "KeyTooLongError"),
        ("a\0b", "InvalidArgument"),
        ("a//", "InvalidArgument"),
    ]:
        with fails(code, 400):
            s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    for path in ["s" * 256, "d/" * 128 + "f"]:
        tenant.file("PUT", f"{bucket}/{path}", data=b"x", expect=400)
    assert tenant.keys(bucket) == []


def model(keys, prefix, delimiter, after):
    """What S3 lists. Python orders strings as their UTF-8 bytes."""
    found = set()
    for key in filter(lambda key: key.startswith(prefix), keys):
        end = key.find(delimiter, len(prefix)) if delimiter else -1
        found.add(key if end < 0 else key[: end + len(delimiter)])
    return sorted(name for name in found if name > after)


def test_listings_of_random_keys_match_a_model(tenant, s3, bucket):
    rng = random.Random(1)

    def text(shortest, longest):
        pieces = [*"///...--,0a+", ODD, LITERAL, "\U0010ffff", "x" * 300]
        return "".join(rng.choices(pieces, k=rng.randint(shortest, longest)))

    keys = sorted({text(1, 6)[:900] for _ in range(120)} | {".", "..", "-", ".-", "/", "./", "../"})
    files = [key for key in keys if not key.endswith("/")]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put(s3, bucket, *keys)
    hidden = rng.sample(files, 20)
    for key in hidden:
        s3.delete_object(Bucket=bucket, Key=key)
    started = rng.sample(files, 30)
    for key in started:
        s3.create_multipart_upload(Bucket=bucket, Key=key)
    # Native names that no key is stored under.
    for name in [f".{ODD}x/f", f"-{ODD}/f", f"..{LITERAL}a"]:
        tenant.file("PUT", f"{bucket}/0/{name}", data=b"x")
    put(s3, bucket, "0/a")
    keys = sorted({*keys, "0/a"})
    current = [key for key in keys if key not in hidden]

    for _ in range(40):
        prefix, after = rng.choice(keys)[: rng.randint(0, 3)], rng.choice(["", text(1, 3)])
        delimiter, size = rng.choice(["", "/", "/", ".", "-", "//", "./", ODD]), rng.randint(2, 15)
        for operation, marker, listed in [
            ("list_objects", "Marker", current),
            ("list_objects_v2", "StartAfter", current),
            ("list_object_versions", "KeyMarker", keys),
            ("list_multipart_uploads", "KeyMarker", started),
        ]:
            options = {"Prefix": prefix, "Delimiter": delimiter, marker: after}
            found = []
            for page in pages(s3, operation, size, Bucket=bucket, **options):
                items = [item for kind in ["Contents", "Versions", "Uploads"] for item in page.get(kind, [])]
                assert [item["Key"] for item in items] == sorted(item["Key"] for item in items)
                found += names(page | {"Contents": items})
            assert found == model(listed, prefix, delimiter, after), (operation, options, size)


def test_policies_and_grants_see_the_real_key(server, tenant, s3, bucket):
    put(s3, bucket, "a//secret", "a/open", "a/../b", "b", "a/" + "d/" * 300 + "f", "x//y/secret", "x//y/open")
    user = tenant.new_user()
    # The search for the second grant passes through all directories above the key.
    grant(tenant, f"/{bucket}/x", user, "owner")
    grant(tenant, f"/{bucket}/a", user, "editor")
    deny = [statement("Deny", "*", "s3:GetObject", f"{bucket}/{key}") for key in ["a//*", "x//y/secret"]]
    put_policy(s3, bucket, *deny, statement("Allow", arn(tenant, user), "s3:PutObject", f"{bucket}/../*"))
    for key in ["a/open", "a/../b", "a/" + "d/" * 300 + "f"]:
        assert user.get(bucket, key) == key.encode()
    assert user.keys(bucket, Prefix="a/../") == ["a/../b"]
    user.s3.put_object(Bucket=bucket, Key="../new")
    for key in ["a//secret", "b", "/a/open"]:
        with denied():
            user.get(bucket, key)
    with fails("NoSuchKey"):
        user.get(bucket, f"a/.{ODD}/secret")
    other = Tenant(server)
    name = link(tenant, f"/{bucket}/x/.{ODD}/y", other)
    assert other.get(name, "open") == b"x//y/open"
    with denied():
        other.get(name, "secret")


def test_lifecycle_prefixes_match_the_real_key(new_server):
    with new_server(filer_flags=["--s3-lifecycle-day", "100ms"]) as server:
        tenant = Tenant(server)
        s3, bucket, kept = tenant.s3, tenant.new_bucket(), ["a/-", "a/b", "b//c"]
        put(s3, bucket, *kept, "a//b", "b/.", "b/../c")
        s3.create_multipart_upload(Bucket=bucket, Key="a//u")
        actions = {"Expiration": {"Days": 1}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
        set_rules(s3, bucket, *({"Filter": {"Prefix": prefix}, **actions} for prefix in ["a//", "b/."]))
        wait_for(
            lambda: (tenant.keys(bucket), s3.list_multipart_uploads(Bucket=bucket).get("Uploads")),
            (kept, None),
        )


def test_native_names_stay_inside_their_directory(tenant, s3, bucket, tmp_path):
    put(s3, bucket, *ESCAPED)
    contents = sorted(key.encode() for key in ESCAPED)
    for command in [("get", "-r"), ("sync",)]:
        target = tmp_path / command[0] / "a/b/c/target"
        target.parent.mkdir(parents=True)
        source = f"/{bucket}" if command[0] == "get" else f"hay:/{bucket}"
        assert hay(tenant, *command, source, target)[0] == 0
        found = [path for path in (tmp_path / command[0]).rglob("*") if path.is_file()]
        assert sorted(path.read_bytes() for path in found if target in path.parents) == contents
    assert hay(tenant, "put", "-r", target, "/copy")[0] == 0
    assert tenant.keys("copy") == sorted(ESCAPED)

    def archive(kind):
        return io.BytesIO(
            tenant.native("POST", "archive", json={"path": f"/{bucket}/", "format": kind}).content
        )

    with tarfile.open(fileobj=archive("tar")) as tar, zipfile.ZipFile(archive("zip")) as zipped:
        assert sorted(tar.extractfile(member).read() for member in tar if member.isfile()) == contents
        for name in tar.getnames() + zipped.namelist():
            assert not {"", ".", ".."} & set(name.removesuffix("/").split("/")), name


def test_long_paths_can_be_read_moved_and_deleted_natively(tenant, s3, bucket, tmp_path):
    put(s3, bucket, *LONG, "z")
    status, summary = hay(tenant, "get", "-r", f"/{bucket}", tmp_path / "target")
    # No local file system has names of more than 255 bytes.
    assert (status != 0, summary["files"], summary["failed"]) == (True, 3, 3), summary
    tenant.native("POST", "rename", json={"from": f"{bucket}/", "to": "moved/"})
    assert tenant.keys("moved") == sorted([*LONG, "z"])
    for key in LONG[:4]:
        assert tenant.file("GET", f"moved/{key}").content == key.encode()
    tenant.native("POST", "rename", json={"from": f"moved/{LONG[0]}", "to": "short"})
    tenant.file("DELETE", f"moved/{LONG[1]}")
    assert tenant.keys("moved") == sorted([*LONG[2:], "z"])
    assert hay(tenant, "rm", "-r", "--yes", "/moved")[0] == 0


@pytest.mark.parametrize("sibling", ["a/b.", "a/b0", "a/b0/k"])
def test_removal_of_empty_parents_stops_at_an_adjacent_key(tenant, s3, bucket, sibling):
    for key in [sibling, "a/b/c/k"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    s3.delete_object(Bucket=bucket, Key="a/b/c/k")
    assert tenant.keys(bucket) == [sibling]
    assert len(tenant.native("GET", f"list/{bucket}/a/").json()["entries"]) == 1
