"""`hay sync` between two stores keeps each file's chunks, attributes and MD5, and sends only the missing chunks."""

import shutil

import pytest
import requests

from harness import MIB
from observed import eventually
from sites import SIDES, Sites
from test_delta import CHUNK, DATA, NEW, OLD, holds, overwrite
from test_delta_faults import quota, refusal
from test_md5 import etag, md5
from test_multipart import Upload
from test_native import set_versioning
from test_open_files import make_encrypted, user_with
from test_signatures import sha256

PIECE = 256 << 10
READS = "GET files/.* bytes=|POST ranges"


def start_upload(key, path, pieces, **fields):
    upload = key.native("POST", "upload/init", json={"path": path, **fields}).json()["upload_id"]
    for number, piece in pieces:
        key.native("PUT", f"upload/{upload}/chunk/{number}", data=piece)
    return upload


def put_in_pieces(key, path, data):
    pieces = enumerate(data[start : start + PIECE] for start in range(0, len(data), PIECE))
    key.native("POST", f"upload/{start_upload(key, path, pieces, chunk_size=PIECE)}/complete")


def append(key, path, data):
    key.file("PATCH", path, params={"append": "true"}, data=data)


def attributes(key, directory):
    entries = key.native("GET", f"list/{directory}/", params={"metadata": "true"}).json()["entries"]
    return {entry["name"]: (entry.get("content_type"), entry["metadata"]) for entry in entries}


def assert_no_uploads(sites):
    assert sites.target.native("GET", "uploads").json()["uploads"] == []


def assert_sends(sites, size_bytes):
    """The size is that before compression."""
    report = sites.sync()
    assert report["bytes"] - report["reused_bytes"] == size_bytes
    sites.assert_equal()
    assert_no_uploads(sites)


@pytest.mark.parametrize("kind", ["grantee", "encrypted", "chunked by content", "versioned"])
def test_irregular_chunks_and_md5_are_kept(sites, kind):
    source, target = sites.source, sites.target
    target.s3.create_bucket(Bucket="copy")
    chunking = {"path": f"/tenant:{target.name}/copy", "chunking": "content"}
    {
        "grantee": lambda: sites.save_profile("target", user_with(target, "editor", "/copy")),
        "encrypted": lambda: make_encrypted(target, "copy"),
        "chunked by content": lambda: target.admin("PUT", "chunking", json=chunking),
        "versioned": lambda: set_versioning(target.s3, "copy", "Enabled"),
    }[kind]()
    files = {"empty": b"", "small": b"x", "large": OLD, "log": b"text" * PIECE}
    for name, data in files.items():
        source.s3.put_object(Bucket="data", Key=name, Body=data)
    append(source, "data/log", b"end")
    files["log"] += b"end"
    files["pieces"] = DATA[: 2 * PIECE + 1]
    put_in_pieces(source, "data/pieces", files["pieces"])
    assert_sends(sites, sum(map(len, files.values())))
    for name, data in files.items():
        assert holds(target, f"copy/{name}", data), name
        assert etag(target.s3, "copy", name) == etag(source.s3, "data", name) == md5(data)
    append(source, "data/log", b"more")
    assert_sends(sites, len(b"endmore"))


def test_a_multipart_object_keeps_its_native_etag(sites):
    upload = Upload(sites.source.s3, "data")
    upload.complete(upload.part(1, OLD[: 5 * MIB]), upload.part(2, OLD[5 * MIB :]))
    assert_sends(sites, len(OLD))
    assert holds(sites.target, "copy/object", OLD)


def test_scattered_edits_send_their_chunks(sites):
    data = DATA[: 8 * PIECE]
    put_in_pieces(sites.source, "data/f", data)
    assert_sends(sites, len(data))
    edited = overwrite(overwrite(data, 2 * PIECE), 5 * PIECE)[PIECE:]
    put_in_pieces(sites.source, "data/f", edited)
    sites.wire("target").before["GET blocks"] = lambda: 404
    assert_sends(sites, 2 * PIECE)
    assert holds(sites.target, "copy/f", edited)


@pytest.mark.parametrize("size", [0, 1, MIB + 1])
def test_attributes_arrive_as_they_are_listed(sites, size):
    source = sites.source
    headers = {"ContentType": "text/x", "CacheControl": "no-cache", "Metadata": {"a": "=?UTF-8?B?w6Q=?="}}
    source.s3.put_object(Bucket="data", Key="s3", Body=DATA[:size], **headers)
    for name, metadata in {"text": {"a": "ä €", "b": ""}, "no header": {"ä b": " two\nlines "}}.items():
        request = {"path": f"data/{name}", "parts": [{"zeros": size}], "metadata": metadata}
        source.native("POST", "concat", json=request)
    assert_sends(sites, 3 * size)
    assert attributes(sites.target, "copy") == attributes(source, "data")
    assert sites.sync()["files"] == 0


def test_appends_do_not_interrupt_a_copy(sites):
    sites.source.file("PUT", "data/f", data=OLD)
    sites.wire("source").before[READS] = lambda: append(sites.source, "data/f", b"x")
    sites.sync()
    assert holds(sites.target, "copy/f", OLD)


def test_versions_are_never_mixed(sites):
    sites.source.file("PUT", "data/f", data=OLD)
    wire = sites.wire("source")
    wire.before["POST (ranges|handles)"] = lambda: 404
    wire.before[f"GET files/.* bytes={CHUNK}"] = lambda: sites.source.file("PUT", "data/f", data=NEW)
    assert "changed" in str(sites.sync(code=1)["failures"])
    assert sites.copied() == {}
    sites.sync()
    assert holds(sites.target, "copy/f", NEW)
    assert_no_uploads(sites)


def test_a_base_that_disappears_is_replaced_by_data(sites):
    sites.source.file("PUT", "data/f", data=NEW)
    sites.target.file("PUT", "copy/f", data=OLD)
    wire = sites.wire("target")
    wire.before["POST delta"] = lambda: wire.before.clear() or sites.target.file("DELETE", "copy/f")
    assert_sends(sites, len(NEW))
    assert wire.statuses("POST delta") == [404, 201]


def test_a_killed_copy_is_resumed_although_the_file_has_changed(sites):
    sites.source.file("PUT", "data/f", data=OLD)
    wire = sites.wire("target")
    wire.before["POST delta"] = wire.kill_client
    wire.child = sites.spawn("sync", *SIDES)
    wire.child.wait(60)
    wire.before.clear()
    sites.source.file("PUT", "data/f", data=NEW)
    assert_sends(sites, len(NEW) - CHUNK)


@pytest.mark.parametrize("is_fixed", [True, False])
def test_a_copy_is_refused_before_its_data_unless_the_file_fits(sites, is_fixed):
    data = OLD if is_fixed else DATA[: 8 * PIECE]
    if is_fixed:
        sites.source.s3.put_object(
            Bucket="data", Key="f", Body=data, ContentType="text/x", Metadata={"a": "b"}
        )
    else:
        put_in_pieces(sites.source, "data/f", data)
    quota(sites.target, hard_bytes=len(data) - 1)
    wire = sites.wire("target")
    assert sites.sync(code=1)["failures"][0]["code"] == "quota_exceeded"
    assert wire.statuses("PUT upload") == []
    assert_no_uploads(sites)
    quota(sites.target, hard_bytes=len(data))
    assert_sends(sites, len(data))
    assert attributes(sites.target, "copy") == attributes(sites.source, "data")
    assert etag(sites.target.s3, "copy", "f") == md5(data)


def test_an_upload_of_a_stream_to_the_same_path_is_left_alone(sites):
    sites.source.file("PUT", "data/f", data=OLD)
    upload = start_upload(sites.target, "copy/f", [(0, b"stream")])
    sites.sync()
    sites.target.native("POST", f"upload/{upload}/complete")
    assert holds(sites.target, "copy/f", b"stream")


def test_short_chunks_are_only_used_by_number(tenant):
    upload = start_upload(tenant, "f", [(0, b"a"), (1, b"bc")], sha256="0" * 64)
    part = {"source": "chunks", "offset": 1, "length": 2}
    request = {"path": "f", "upload": upload, "etag": sha256(b"bc")}
    for status, fields in [
        (400, {"offset": 0}),
        (400, {"offset": 2**32 + 1}),
        (400, {"source": "base"}),
        (409, {"offset": 2}),
        (409, {"length": 3}),
        (409, {"source": "upload"}),
        (416, {"length": 4}),
    ]:
        refusal(tenant, status, "delta", json=request | {"parts": [part | fields]})
    assert refusal(tenant, 409, f"upload/{upload}/complete") == "upload_incomplete"
    tenant.native("POST", "delta", json=request | {"parts": [part]}, expect=201)
    assert holds(tenant, "f", b"bc")


def test_an_expired_cursor_of_a_grantee_still_shows_a_restore(new_server, server, tmp_path):
    def reply():
        headers = {"Authorization": f"Bearer {user.token}"}
        url = f"{source.native_url}/api/nfs/changes?after={cursor}"
        return requests.get(url, headers=headers, verify=source.verify, timeout=60).text

    with (
        new_server(postgres=False, filer_flags=["--changes-retention", "1s"]) as source,
        Sites(source, server, tmp_path) as sites,
    ):
        user = user_with(sites.source, "viewer", "/data")
        cursor = user.native("GET", "changes").json()["next"]
        sites.hay("--token", source.admin_token, "filer", "backup", "--to", "backup")
        eventually(lambda: "have expired" in reply())
        source.kill()
        shutil.rmtree(source.directory / "data/filer")
        sites.hay("filer", "restore", "--from", "backup", "--dir", source.directory / "data")
        source.restart()
        assert "does not belong" in reply()
