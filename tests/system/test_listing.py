"""Listings of objects, versions and uploads, and native clients on trees that only S3 can create."""

import io
import json
import os
import subprocess
import tarfile

import pytest

from harness import Tenant, error_code, fails
from servers import hay_binary
from test_access import grant


def put(s3, bucket, *keys):
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"" if key.endswith("/") else key.encode())


def names(page):
    """The keys and common prefixes of a page, in byte order."""
    items = [item["Key"] for item in page.get("Contents", [])]
    return sorted(items + [item["Prefix"] for item in page.get("CommonPrefixes", [])], key=str.encode)


def pages(s3, operation, size, **options):
    return list(s3.get_paginator(operation).paginate(PaginationConfig={"PageSize": size}, **options))


def hay(key, *arguments):
    """Runs the CLI with JSON output, and returns its exit status and that output."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(key.server.directory), "HAY_TOKEN": key.token}
    environment |= {"HAY_SERVER": key.server.native_url}
    environment |= {"HAY_CA_FILE": str(key.server.ca_file)} if key.server.ca_file else {}
    command = [hay_binary(), "--json", *arguments]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


@pytest.mark.parametrize("operation", ["list_objects", "list_objects_v2"])
def test_pages_are_in_byte_order_with_any_delimiter(s3, bucket, operation):
    keys = ["a", "a b+c%41", "a--1", "a--2", "a/b/c", "a/d", "a0", "e/", 'x<&>"\r\n\x01', "é"]
    put(s3, bucket, *reversed(keys))

    def listed(**options):
        return [name for page in pages(s3, operation, 2, Bucket=bucket, **options) for name in names(page)]

    assert listed() == keys
    assert listed(Delimiter="/") == [*keys[:4], "a/", *keys[6:]]
    assert listed(Delimiter="--", Prefix="a") == ["a", "a b+c%41", "a--", "a/b/c", "a/d", "a0"]
    assert listed(Delimiter="/", Prefix="a/") == ["a/b/", "a/d"]
    assert listed(Prefix="e/") == ["e/"]
    assert listed(Prefix="missing/") == listed(Prefix="/") == listed(Prefix="a/../") == []


def test_keys_are_escaped_without_url_encoding(tenant, s3, bucket):
    put(s3, bucket, "<a>&b +")
    assert "<Key>&lt;a&gt;&amp;b +</Key>" in tenant.request("GET", f"/{bucket}").text
    assert "<Key>%3Ca%3E%26b%20%2B</Key>" in tenant.request("GET", f"/{bucket}?encoding-type=url").text


def test_invalid_parameters_are_refused(tenant, bucket):
    for query in [
        "max-keys=-1",
        "max-keys=many",
        "encoding-type=hex",
        "list-type=3",
        "continuation-token=%21&list-type=2",
        "version-id-marker=null&versions=",
        "key-marker=a&version-id-marker=x&versions=",
        "key-marker=a&upload-id-marker=x&uploads=",
    ]:
        response = tenant.request("GET", f"/{bucket}?{query}")
        assert (response.status_code, error_code(response)) == (400, "InvalidArgument"), query


def test_native_entries_are_listed_like_their_heads(tenant, s3, bucket):
    tenant.file("PUT", f"{bucket}/native/file", data=b"data")
    tenant.file("PUT", f"{bucket}/native/empty/")
    put(s3, bucket, "implicit/file", "marker/", "marker/file")
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"]
    assert [item["Key"] for item in listed] == [
        "implicit/file",
        "marker/",
        "marker/file",
        "native/empty/",
        "native/file",
    ]
    assert [item["Key"] for item in s3.list_object_versions(Bucket=bucket, Prefix="native/")["Versions"]] == [
        "native/empty/",
        "native/file",
    ]
    with fails("404"):
        s3.head_object(Bucket=bucket, Key="native/")
    for item in listed:
        head = s3.head_object(Bucket=bucket, Key=item["Key"])
        assert (item["ETag"], item["Size"]) == (head["ETag"], head["ContentLength"])


def test_native_folders_go_with_their_last_object_and_do_not_keep_a_bucket(tenant, s3, bucket):
    keys = [f"{name}/x/file" for name in ["gone", "granted", "marker", "shared"]]
    for key in keys:
        tenant.file("PUT", f"{bucket}/{key}", data=b"x")
    s3.put_object(Bucket=bucket, Key="marker/", IfNoneMatch="*")
    grant(tenant, f"/{bucket}/granted/", tenant.new_user(), "viewer")
    tenant.native("POST", "shares", json={"path": f"{bucket}/shared/"})
    assert tenant.keys(bucket) == sorted([*keys, "marker/"])
    for key in keys:
        with fails("BucketNotEmpty"):
            s3.delete_bucket(Bucket=bucket)
        s3.delete_object(Bucket=bucket, Key=key)
    # A folder below a grant stays, because the grantee may have a link to it.
    assert tenant.keys(bucket) == ["granted/x/", "marker/", "shared/"]
    tenant.file("PUT", f"{bucket}/empty/")
    for key in ["granted/x/", "granted/", "marker/", "shared/"]:
        with fails("BucketNotEmpty"):
            s3.delete_bucket(Bucket=bucket)
        s3.delete_object(Bucket=bucket, Key=key)
    assert tenant.keys(bucket) == ["empty/"]
    s3.delete_bucket(Bucket=bucket)
    tenant.file("GET", f"{bucket}/", expect=404)


def test_versions_are_paged_and_can_be_deleted_page_by_page(s3, bucket):
    put(s3, bucket, "a")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    written = [("a", "null")]
    for key, is_delete in [("a", False), ("a", False), ("d/x", False), ("d/x", True), ("e", True)]:
        write = s3.delete_object if is_delete else s3.put_object
        written.insert(0, (key, write(Bucket=bucket, Key=key)["VersionId"]))
    expected = sorted(written, key=lambda version: version[0])

    def items(page):
        return page.get("Versions", []) + page.get("DeleteMarkers", [])

    listed = [item for page in pages(s3, "list_object_versions", 1, Bucket=bucket) for item in items(page)]
    assert [(item["Key"], item["VersionId"]) for item in listed] == expected
    assert [item["IsLatest"] for item in listed] == [True, False, False, True, False, True]
    assert s3.list_object_versions(Bucket=bucket, Delimiter="/")["CommonPrefixes"] == [{"Prefix": "d/"}]
    assert names(s3.list_objects_v2(Bucket=bucket, Delimiter="/")) == ["a"]

    deleted = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, MaxKeys=1):
        for item in items(page):
            s3.delete_object(Bucket=bucket, Key=item["Key"], VersionId=item["VersionId"])
            deleted.append((item["Key"], item["VersionId"]))
    assert deleted == expected


def test_uploads_are_paged_within_a_key(s3, bucket):
    keys = ["a", "a", "a", "a/b", "b"]
    started = [(key, s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]) for key in keys]
    listed = [
        item for page in pages(s3, "list_multipart_uploads", 2, Bucket=bucket) for item in page["Uploads"]
    ]
    assert [(item["Key"], item["UploadId"]) for item in listed] == sorted(started)
    page = s3.list_multipart_uploads(Bucket=bucket, Delimiter="/", KeyMarker="a")
    assert (page["CommonPrefixes"], [item["Key"] for item in page["Uploads"]]) == ([{"Prefix": "a/"}], ["b"])


def test_grant_on_a_subdirectory_allows_listing_only_inside_it(tenant, s3, bucket):
    put(s3, bucket, "team/a", "team/sub/b", "team2/secret", "teamwork")
    user = tenant.new_user()
    assert hay(tenant, "permission", "grant", f"/{bucket}/team/", "--to", f"user:{user.user}")[0] == 0
    assert user.keys(bucket, Prefix="team/") == ["team/a", "team/sub/b"]
    assert user.keys(bucket, Prefix="team/s") == ["team/sub/b"]
    assert user.keys(bucket, Prefix="team/missing/") == []
    for prefix in ["", "team", "team2/", "../team/"]:
        for operation in [user.s3.list_objects, user.s3.list_object_versions]:
            with fails("AccessDenied", 403):
                operation(Bucket=bucket, Prefix=prefix)


def test_links_are_not_listed_and_revoked_imports_have_no_etag(server, tenant, s3, bucket):
    owner = Tenant(server)
    owner.file("PUT", "offer/file", data=b"data")
    assert hay(owner, "permission", "grant", "/offer", "--to", f"tenant:{tenant.name}")[0] == 0
    for link in [f"/{bucket}/link", "/linked"]:
        assert hay(tenant, "link", f"/tenant:{owner.name}/offer", link)[0] == 0
    share = hay(owner, "share", "create", "/offer/file", "--to", tenant.name)[1]
    assert hay(tenant, "import", share["share_ref"], f"/{bucket}/imported")[0] == 0

    def listed(key, bucket):
        return [
            (item["Key"], item["Size"], item["ETag"])
            for item in key.s3.list_objects(Bucket=bucket)["Contents"]
        ]

    etag = s3.head_object(Bucket=bucket, Key="imported")["ETag"]
    assert listed(tenant, bucket) == [("imported", 4, etag)]
    assert listed(tenant, "linked") == [("file", 4, etag)]
    assert hay(tenant, "permission", "grant", f"/{bucket}", "--to", f"tenant:{owner.name}")[0] == 0
    assert hay(owner, "link", f"/tenant:{tenant.name}/{bucket}", "/back")[0] == 0
    assert listed(owner, "back") == [("imported", 0, '""')]
    assert hay(owner, "share", "revoke", "--yes", share["id"])[0] == 0
    assert listed(tenant, bucket) == [("imported", 4, '""')]


def test_native_clients_report_a_file_beside_a_directory_and_continue(tenant, s3, bucket, tmp_path):
    put(s3, bucket, "a", "a.txt", "a/b", "z")
    response = tenant.native("POST", "archive", json={"path": f"/{bucket}/", "format": "tar"})
    with tarfile.open(fileobj=io.BytesIO(response.content)) as archive:
        *members, report = archive.getmembers()
        assert [(m.name, m.isdir()) for m in members] == [
            ("a.txt", False),
            ("a", True),
            ("a/b", False),
            ("z", False),
        ]
        assert b"\na: is_directory: " in archive.extractfile(report).read()

    for command in [("get", "-r", f"/{bucket}", tmp_path), ("cp", "-r", f"/{bucket}", "/copy")]:
        status, summary = hay(tenant, *command)
        assert (status != 0, summary["files"], summary["failed"]) == (True, 3, 1), summary
        assert summary["failures"][0]["path"].endswith(f"{bucket}/a")
    assert (tmp_path / "a/b").read_bytes() == tenant.file("GET", "copy/a/b").content == b"a/b"
    differences = hay(tenant, "diff", "-r", tmp_path, f"/{bucket}")[1]["differences"]
    assert differences == [{"path": f"/{bucket}/a", "difference": "kind"}]
    assert hay(tenant, "rm", "-r", "--yes", f"/{bucket}/a/")[0] == 0
    assert tenant.keys(bucket) == ["a", "a.txt", "z"]
