"""A delta needs quota only for its new chunks, and one that appends leaves nothing in the trash."""

import hashlib
import os
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests

from harness import Tenant
from sites import SIDES
from test_access import link, put_policy, statement
from test_delta import CHUNK, NEW, OLD, holds, overwrite, put, uploads
from test_delta_faults import quota, refusal
from test_distinct_quota import set_quota, usage
from test_lifecycle import versions
from test_mirror_contents import PIECE, append, assert_no_uploads, put_in_pieces, start_upload
from test_native import set_versioning
from test_open_files import enable_trash, make_encrypted, trash, user_with
from test_signatures import sha256
from test_undo import hay

A, B, C, D = (os.urandom(PIECE) for _ in range(4))


def native_etag(key, path):
    return key.file("HEAD", path).headers["ETag"].strip('"')


def delta(key, path, reused, sent, base=None):
    """Uploads the pieces `sent`, and returns the request that puts them behind `reused`, the start of the base."""
    scratch = Tenant(key.server)
    put_in_pieces(scratch, "f", b"".join([reused, *sent]))
    upload = start_upload(key, path, enumerate(sent), sha256="0" * 64)
    request = {"path": path, "upload": upload, "etag": native_etag(scratch, "f")}
    request["parts"] = [{"source": "chunks", "offset": 0, "length": sum(map(len, sent))}]
    if reused:
        request |= {"base": base or path, "base_etag": native_etag(key, base or path)}
        request["parts"].insert(0, {"source": "base", "offset": 0, "length": len(reused)})
    return request


def open_uploads(key):
    return key.native("GET", "uploads").json()["uploads"]


@pytest.mark.parametrize("count", ["logical", "distinct"])
def test_put_needs_quota_only_for_the_changed_bytes(tenant, wire, count):
    tenant.file("PUT", "f", data=OLD)
    set_quota(tenant, f"--bytes {len(OLD) + len(NEW) - CHUNK} --count {count}")
    put(wire, NEW, "/f")
    assert holds(tenant, "f", NEW)
    assert uploads(wire) == []


@pytest.mark.parametrize("kind", ["logical", "distinct", "directory", "encrypted", "grantee", "link"])
def test_an_edit_can_fill_the_quota(server, tenant, kind):
    tenant.file("PUT", "d/")
    if kind == "encrypted":
        make_encrypted(tenant, "d")
    put_in_pieces(tenant, "d/f", A + B)
    key, path = tenant, "d/f"
    if kind == "grantee":
        key = user_with(tenant, "editor")
    elif kind == "link":
        key = Tenant(server)
        path = f"{link(tenant, '/d/', key, 'editor')}/f"
    if kind == "directory":
        tenant.native("PUT", "directory-quota?path=/d", json={"limit_bytes": 3 * PIECE})
    else:
        set_quota(tenant, f"--bytes {3 * PIECE} --count {'distinct' if kind == 'distinct' else 'logical'}")
    key.native("POST", "delta", json=delta(key, path, A + B, [C]))
    assert holds(tenant, "d/f", A + B + C)
    # As distinct bytes, the upload's chunk and the file's are one.
    assert len(open_uploads(tenant)) == (kind == "distinct")
    tenant.file("PUT", "d/more", data=b"x", expect=413)
    # The credit leaves nothing behind in the counters.
    quota(tenant, hard_bytes=3 * PIECE + 1)
    tenant.file("PUT", "more", data=b"x")


def test_the_upload_stays_open_while_it_fits(tenant):
    put_in_pieces(tenant, "f", A + B)
    quota(tenant, hard_bytes=4 * PIECE)
    tenant.native("POST", "delta", json=delta(tenant, "f", A + B, [C]))
    assert len(open_uploads(tenant)) == 1


def test_a_refused_delta_keeps_its_upload(tenant):
    quota(tenant, hard_bytes=8 * PIECE)
    tenant.file("PUT", "d/f", data=b"old")
    request = delta(tenant, "d/f", b"", [A, B])
    tenant.native("POST", "delta?last_use=true", json=request, headers={"If-None-Match": "*"}, expect=412)
    tenant.native("POST", "delta?last_use=true", json=request | {"path": "d"}, expect=409)
    tenant.native("POST", "delta?last_use=true", json=request)
    assert holds(tenant, "d/f", A + B)
    assert open_uploads(tenant) == []


def test_the_last_object_of_a_quota_can_be_a_delta(tenant):
    quota(tenant, hard_objects=1)
    tenant.native("POST", "delta", json=delta(tenant, "f", b"", [A, B]))
    assert holds(tenant, "f", A + B)


@pytest.mark.parametrize("keeper", ["trash", "versions", "another name"])
def test_an_old_version_that_stays_gives_no_credit(tenant, s3, bucket, keeper):
    base = f"{bucket}/f"
    if keeper == "trash":
        enable_trash(tenant)
    elif keeper == "versions":
        set_versioning(s3, bucket, "Enabled")
    put_in_pieces(tenant, base, A + B)
    path = "other" if keeper == "another name" else base
    quota(tenant, hard_bytes=4 * PIECE - 1)
    request = delta(tenant, path, A, [C], base)
    for is_dry_run in (True, False):
        assert refusal(tenant, 413, "delta", json=request | {"dry_run": is_dry_run}) == "quota_exceeded"
    quota(tenant, hard_bytes=4 * PIECE)
    tenant.native("POST", "delta", json=request | {"dry_run": True}, expect=204)
    assert holds(tenant, base, A + B)
    tenant.native("POST", "delta", json=request)
    assert holds(tenant, path, A + C)
    assert usage(tenant)["logical_bytes"] == 4 * PIECE


@pytest.mark.parametrize("count", ["logical", "distinct"])
def test_a_repeated_range_counts_again(tenant, count):
    put_in_pieces(tenant, "twice", A + A)
    etag = native_etag(tenant, "twice")
    tenant.file("DELETE", "twice")
    tenant.file("PUT", "f", data=A)
    set_quota(tenant, f"--bytes {2 * PIECE - 1} --count {count}")
    parts = [{"source": "base", "offset": 0, "length": PIECE}] * 2
    request = {"path": "f", "base": "f", "base_etag": sha256(A), "parts": parts, "etag": etag}
    assert refusal(tenant, 413, "delta", json=request) == "quota_exceeded"
    quota(tenant, hard_bytes=2 * PIECE)
    tenant.native("POST", "delta", json=request)


def test_concurrent_deltas_stay_within_the_quota(tenant):
    enable_trash(tenant)
    paths = [f"f{number}" for number in range(4)]
    for path in paths:
        put_in_pieces(tenant, path, A + B)
    bodies = [delta(tenant, path, A, [C]) for path in paths]
    # The files and uploads take twelve pieces, and each edit needs one more.
    quota(tenant, hard_bytes=14 * PIECE)
    url, headers = f"{tenant.server.native_url}/api/nfs/delta", {"Authorization": f"Bearer {tenant.token}"}

    def send(body):
        return requests.post(url, json=body, headers=headers, verify=tenant.server.verify, timeout=60).ok

    with ThreadPoolExecutor(len(paths)) as pool:
        stored = list(pool.map(send, bodies))
    assert any(stored)
    assert usage(tenant)["logical_bytes"] + usage(tenant)["uploading_bytes"] <= 14 * PIECE
    for path, is_stored in zip(paths, stored, strict=True):
        assert holds(tenant, path, A + C if is_stored else A + B)


@pytest.mark.parametrize(
    "reused, sent, is_kept",
    [
        pytest.param(A, [B, C], False, id="append"),
        pytest.param(b"", [A, B, C], False, id="append without a base"),
        pytest.param(A, [overwrite(B, 999), C], True, id="edit and append"),
        pytest.param(b"", [D, B, C], True, id="other start"),
        pytest.param(A, [B[:100]], True, id="truncation"),
    ],
)
def test_only_an_append_skips_the_trash(tenant, reused, sent, is_kept):
    enable_trash(tenant)
    put_in_pieces(tenant, "f", A + B[:1000])
    tenant.native("POST", "delta", json=delta(tenant, "f", reused, sent))
    assert len(trash(tenant)) == is_kept


def test_other_bytes_with_the_same_etag_do_not_skip_the_trash(tenant):
    enable_trash(tenant)
    for _ in range(2):
        put_in_pieces(tenant, "f", A + B)
    assert trash(tenant) == []
    etag = native_etag(tenant, "f")
    children = b"".join(hashlib.sha256(chunk).digest() + struct.pack("<Q", PIECE) for chunk in (A, B))
    tenant.file("PUT", "f", data=b"HYMF\x01\x00" + struct.pack("<HQ", 2, 2 * PIECE) + children)
    assert native_etag(tenant, "f") == etag
    assert len(trash(tenant)) == 1


def test_an_unreadable_file_gives_away_nothing(tenant, s3, bucket):
    enable_trash(tenant)
    path = f"{bucket}/f"
    tenant.file("PUT", path, data=A)
    request = delta(tenant, path, b"", [A, B])
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/*"))
    quota(tenant, hard_bytes=3 * PIECE)
    tenant.native("POST", "delta", json=request)
    s3.delete_bucket_policy(Bucket=bucket)
    assert len(trash(tenant)) == 1


@pytest.mark.parametrize("status", ["Enabled", "Suspended"])
def test_versions_and_snapshots_survive_an_append(tenant, s3, bucket, status):
    enable_trash(tenant)
    path = f"{bucket}/f"
    set_versioning(s3, bucket, "Enabled")
    old = s3.put_object(Bucket=bucket, Key="f", Body=A)["VersionId"]
    set_versioning(s3, bucket, status)
    hay(tenant, "snapshot", "create", "before", f"/{bucket}")
    tenant.native("POST", "delta", json=delta(tenant, path, A, [B]))
    assert len(versions(s3, bucket)) == 2
    is_old = s3.get_object(Bucket=bucket, Key="f", VersionId=old)["Body"].read() == A
    assert is_old
    assert holds(tenant, f"tenant:/@before/{path}", A)


@pytest.mark.parametrize("count", ["logical", "distinct"])
def test_a_mirror_needs_quota_only_for_the_missing_chunks(sites, count):
    put_in_pieces(sites.source, "data/f", A + B + C)
    set_quota(sites.target, f"--bytes {3 * PIECE} --count {count}")
    sites.sync()
    put_in_pieces(sites.source, "data/f", A + D + C)
    wire = sites.wire("target")
    assert "quota" in "".join(sites.hay("sync", *SIDES, code=1))
    assert wire.statuses("PUT upload") == []
    quota(sites.target, hard_bytes=4 * PIECE)
    sites.sync()
    sites.assert_equal()
    assert_no_uploads(sites)


@pytest.mark.parametrize("size", [10, 2000, 5 * PIECE])
def test_a_mirrored_log_leaves_nothing_in_the_trash(sites, size):
    enable_trash(sites.target)
    log = os.urandom(size)
    sites.source.file("PUT", "data/log", data=log)
    sites.sync()
    log += b"rewritten\n"
    sites.source.file("PUT", "data/log", data=log)
    sites.sync()
    mirror = sites.mirror()
    for line in (b"first\n", b"second\n" * 1000):
        log += line
        append(sites.source, "data/log", line)
        mirror.settle()
    assert holds(sites.target, "copy/log", log)
    assert trash(sites.target) == []
    sites.source.file("PUT", "data/log", data=bytes(len(log) + 1))
    mirror.settle()
    assert len(trash(sites.target)) == 1


def test_files_that_are_copied_together_can_fill_the_quota(sites):
    for number in range(24):
        put_in_pieces(sites.source, f"data/{number}", A + b"%02d" % number)
    quota(sites.target, hard_bytes=24 * (PIECE + 2))
    sites.sync()
    sites.assert_equal()
