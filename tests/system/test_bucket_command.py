"""`hay bucket`, and the routes that list buckets."""

import json
import re
from types import SimpleNamespace

import pytest

from harness import Tenant
from test_access import grant
from test_lifecycle import wait_for
from test_native import set_versioning
from test_open_files import enable_trash
from test_undo import hay


def run(key, line):
    return json.loads(hay(key, "--json", "bucket", *line.split()).stdout)


def refusal(key, line, expect=1):
    return hay(key, "bucket", *line.split(), expect=expect).stderr.decode()


def names(key, tenant=""):
    return [bucket["name"] for bucket in run(key, f"list {tenant}")["buckets"]]


def test_the_list_shows_size_quota_versioning_and_public_access(tenant, s3, bucket):
    run(tenant, "create s3://private")
    tenant.file("PUT", "Not a bucket/")
    set_versioning(s3, bucket, "Enabled")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": [statement | {"Resource": f"arn:aws:s3:::{bucket}/*"}]}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    for size in 100, 200:
        s3.put_object(Bucket=bucket, Key="a/b", Body=bytes(size))
    assert run(tenant, f"quota {bucket} --bytes 1GB")["quota"] == {"limit_bytes": 10**9, "used_bytes": 300}
    wait_for(lambda: (run(tenant, f"show {bucket}")["size"] or {}).get("bytes"), 300)

    _, first, second = hay(tenant, "bucket", "list").stdout.decode().splitlines()
    assert re.search(rf"{bucket} +300 B +1 +\d+ \w+ ago +300 B of 1 GB +enabled +yes", first)
    assert re.search(r"private .* - +off +no", second)
    page = tenant.native("GET", "buckets?limit=1").json()
    rest = tenant.native("GET", "buckets", params={"after": page["next"]}).json()
    assert [found["name"] for found in page["buckets"] + rest["buckets"]] == [bucket, "private"]
    assert b"above its quota" in hay(tenant, "bucket", "quota", bucket, "--bytes", "299").stderr
    assert run(tenant, f"quota {bucket} --bytes none")["quota"] is None


def test_only_an_administrator_manages_the_buckets_of_other_tenants(server, tenant):
    administrator = SimpleNamespace(server=server, token=server.admin_token)
    name = f"{tenant.name}:photos"
    run(administrator, f"create {name}")
    assert "already exists" in refusal(tenant, "create photos")
    run(administrator, f"quota {name} --bytes 5")
    other = Tenant(server)
    for line in f"list {tenant.name}", f"show {name}", f"delete {name}":
        refusal(other, line, expect=4)
    refusal(other, f"quota {name} --bytes 9", expect=3)
    assert names(administrator, tenant.name) == ["photos"]
    assert run(tenant, "show photos")["quota"]["limit_bytes"] == 5
    run(administrator, f"delete {name}")
    assert "photos" in refusal(tenant, "show photos", expect=3)


def test_a_user_sees_sizes_only_with_access_to_the_whole_bucket(tenant):
    user = tenant.new_user()
    for name in "hidden", "partial", "visible":
        tenant.file("PUT", f"{name}/d/file", data=b"x")
        run(tenant, f"quota {name} --bytes 5")
    grant(tenant, "/partial/d", user, "viewer")
    grant(tenant, "/visible", user, "viewer")
    assert names(user) == ["visible"]
    for line in "show hidden", "quota hidden", "quota partial":
        refusal(user, line, expect=3)


def test_deleting_files_needs_force_and_confirmation(tenant, bucket):
    enable_trash(tenant)
    tenant.file("PUT", f"{bucket}/a/b", data=b"content")
    for flags in "", "--yes", "--dry-run":
        assert "--force" in refusal(tenant, f"delete {bucket} {flags}")
    assert "--yes" in refusal(tenant, f"delete {bucket} --force", expect=2)
    expected = {"name": bucket, "files": 1, "bytes": 7}
    assert run(tenant, f"delete {bucket} --force --yes --dry-run") == expected | {"dry_run": True}
    assert run(tenant, f"delete {bucket} --force --yes") == expected | {"dry_run": False}
    assert names(tenant) == []
    hay(tenant, "trash", "restore", f"/{bucket}/")
    assert tenant.get(bucket, "a/b") == b"content"


def test_versions_keep_a_bucket(tenant, s3, bucket):
    set_versioning(s3, bucket, "Enabled")
    versions = []
    for write in s3.put_object, s3.delete_object:
        versions.append(write(Bucket=bucket, Key="a/b")["VersionId"])
        for flag in "--yes", "--dry-run":
            assert "mc rm" in refusal(tenant, f"delete {bucket} --force {flag}")
    for version in versions:
        s3.delete_object(Bucket=bucket, Key="a/b", VersionId=version)
    run(tenant, f"delete {bucket}")
    assert names(tenant) == []


@pytest.mark.parametrize("name", ["Photos", "ab", "photos/2026", "acme/sub:photos", ":photos", "shared--lab"])
def test_an_invalid_name_is_a_usage_error(tenant, name):
    assert "invalid value" in refusal(tenant, f"create {name}", expect=2)
