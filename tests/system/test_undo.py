"""The trash, snapshots and versions, where S3 meets the native API and the `hay` command."""

import json
import os
import subprocess

from harness import MIB, fails
from servers import hay_binary
from test_access import denied, put_policy, statement
from test_native import set_versioning


def hay(key, *arguments, expect=0):
    env = {"HAY_SERVER": key.server.native_url, "HAY_TOKEN": key.token}
    if isinstance(key.server.verify, str):
        env["HAY_CA_FILE"] = key.server.verify
    done = subprocess.run([hay_binary(), *arguments], env=env, capture_output=True, check=False)
    assert done.returncode == expect, done
    return done


def test_one_command_undoes_many_deletes_and_overwrites(tenant, s3, bucket):
    hay(tenant, "trash", "period", "1d")
    keys = ["a", "deep//odd", "deep/er/b", "z"]
    put = {"Bucket": bucket, "Metadata": {"kind": "first"}, "Tagging": "team=lab"}
    etags = [s3.put_object(Key=key, Body=key.encode(), **put)["ETag"] for key in keys]
    for body in (b"second", b"third"):
        s3.put_object(Bucket=bucket, Key="z", Body=body)
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    assert tenant.keys(bucket) == []

    hay(tenant, "trash", "restore", bucket, "--since", "2h", "--until-id", "0", expect=3)
    hay(tenant, "trash", "restore", bucket, "--since", "1h")
    assert (tenant.keys(bucket), tenant.get(bucket, "z")) == (keys, b"third")
    replace = ("trash", "restore", bucket, "--since", "1h", "--replace")
    assert b"--until-id 2 " in hay(tenant, *replace, expect=2).stderr
    for code in (0, 3):
        hay(tenant, *replace, "--until-id", "2", expect=code)
    for key, etag in zip(keys, etags, strict=True):
        got = s3.get_object(Bucket=bucket, Key=key)
        assert (got["Body"].read(), got["ETag"]) == (key.encode(), etag)
        assert (got["Metadata"], got["TagCount"]) == (put["Metadata"], 1)


def test_a_snapshot_is_a_read_only_bucket(tenant, s3, bucket, anonymous):
    large, pinned = os.urandom(9 * MIB), f"{bucket}_v1"
    s3.put_object(Bucket=bucket, Key="d/large", Body=large, ServerSideEncryption="AES256")
    s3.put_object(Bucket=bucket, Key="small", Body=b"old")
    hay(tenant, "snapshot", "create", "v1", bucket)
    s3.delete_object(Bucket=bucket, Key="d/large")
    for key in ("small", "later"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"new")

    assert tenant.keys(pinned) == ["d/large", "small"]
    assert s3.list_objects_v2(Bucket=pinned, Delimiter="/")["CommonPrefixes"] == [{"Prefix": "d/"}]
    assert tenant.get(pinned, "d/large") == large
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{pinned}/small")
    assert tenant.get(bucket, "copy") == b"old"
    for change in (s3.put_object, s3.delete_object):
        with denied():
            change(Bucket=pinned, Key="small")
    with denied():
        anonymous.get_object(Bucket=pinned, Key="small")
    with fails("NoSuchBucket"):
        tenant.keys(f"{bucket}_v2")


def test_a_later_denial_binds_snapshots_and_the_trash(tenant, s3, bucket):
    hay(tenant, "trash", "period", "1d")
    s3.put_object(Bucket=bucket, Key="secret", Body=b"x")
    hay(tenant, "snapshot", "create", "v1", bucket)
    s3.delete_object(Bucket=bucket, Key="secret")
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/secret"))
    with denied():
        tenant.get(f"{bucket}_v1", "secret")
    [item] = tenant.native("GET", "trash").json()["items"]
    for address in (item["address"], f"tenant:/@v1/{bucket}/secret"):
        tenant.file("GET", address, expect=403)
    hay(tenant, "snapshot", "restore", "v1", "--to", "/elsewhere", expect=6)
    tenant.file("GET", "elsewhere/secret", expect=404)


def test_hay_lists_downloads_and_restores_versions(tenant, s3, bucket, tmp_path):
    set_versioning(s3, bucket, "Enabled")
    large, path = os.urandom(9 * MIB), f"/{bucket}/report"
    first, second = (
        s3.put_object(Bucket=bucket, Key="report", Body=body)["VersionId"] for body in (large, b"2")
    )
    assert f"hay versions restore {path}".encode() in hay(tenant, "rm", path).stderr
    marker, *earlier = json.loads(hay(tenant, "versions", "list", path, "--json").stdout)["versions"]
    assert (marker["latest"], marker["address"]) == (True, None)
    assert [version["id"] for version in earlier] == [second, first]

    hay(tenant, "versions", "get", path, tmp_path, "--id", first)
    assert (tmp_path / "report").read_bytes() == large
    hay(tenant, "versions", "restore", path, "--id", marker["id"], expect=3)
    hay(tenant, "versions", "restore", path)
    assert tenant.get(bucket, "report") == b"2"
    hay(tenant, "versions", "restore", path, "--id", first)
    assert tenant.get(bucket, "report") == large
    assert len(s3.list_object_versions(Bucket=bucket)["Versions"]) == 4

    set_versioning(s3, bucket, "Suspended")
    s3.put_object(Bucket=bucket, Key="report", Body=b"kept nowhere else")
    assert b"--replace" in hay(tenant, "versions", "restore", path, expect=1).stderr
