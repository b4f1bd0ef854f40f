"""Every native write gives the file its MD5 as the S3 ETag, and no write leaves a wrong one."""

import base64
import hashlib
import os
import re

import pytest
import requests

from harness import MIB, Tenant


def md5(data):
    return hashlib.md5(data).hexdigest()


def etag(s3, bucket, key):
    """The ETag, on which HEAD and listings must agree."""
    (listed,) = s3.list_objects_v2(Bucket=bucket, Prefix=key, MaxKeys=1)["Contents"]
    assert listed["ETag"] == s3.head_object(Bucket=bucket, Key=key)["ETag"]
    return listed["ETag"].strip('"')


def send_in_reverse(tenant, path, data):
    """Sends the chunks of an upload, and returns its route."""
    start = {"path": path, "total_size": len(data), "chunk_size": 8 * MIB}
    route = "upload/" + tenant.native("POST", "upload/init", json=start).json()["upload_id"]
    for number, offset in reversed(list(enumerate(range(0, len(data), 8 * MIB)))):
        tenant.native("PUT", f"{route}/chunk/{number}", data=data[offset : offset + 8 * MIB])
    return route


@pytest.mark.parametrize("size", [0, 100, 200_000, 2 * MIB, 8 * MIB + 1])
def test_put(tenant, s3, bucket, size):
    data = os.urandom(size)
    # The second write finds its content already stored.
    for name in ("new", "known"):
        native_etag = tenant.file("PUT", f"{bucket}/{name}", data=data).headers["ETag"]
        assert etag(s3, bucket, name) == md5(data)
        assert size > 8 * MIB or native_etag == f'"{hashlib.sha256(data).hexdigest()}"'
    url = tenant.native("POST", "presign", json={"path": f"{bucket}/sent", "method": "upload"}).json()["url"]
    tenant.native("PUT", url.removeprefix("/api/nfs/"), data=data[::-1])
    assert etag(s3, bucket, "sent") == md5(data[::-1])


@pytest.mark.parametrize("chunking", ["fixed", "content"])
def test_upload_in_chunks(tenant, s3, bucket, chunking):
    policy = {"path": f"tenant:{tenant.name}/{bucket}/", "chunking": chunking}
    tenant.admin("PUT", "chunking", json=policy)
    data = os.urandom(8 * MIB + 5)
    tenant.native("POST", send_in_reverse(tenant, f"{bucket}/k", data) + "/complete")
    assert etag(s3, bucket, "k") == md5(data)


def test_chunk_that_is_replaced_after_it_was_hashed(tenant, s3, bucket):
    size = 256 << 10
    chunks = [os.urandom(size) for _ in range(3)]
    start = {"path": f"{bucket}/k", "chunk_size": size}
    route = "upload/" + tenant.native("POST", "upload/init", json=start).json()["upload_id"]
    for number, data in [(0, bytes(size)), (1, chunks[1]), (0, chunks[0]), (2, chunks[2])]:
        tenant.native("PUT", f"{route}/chunk/{number}", data=data)
    tenant.native("POST", f"{route}/complete")
    assert etag(s3, bucket, "k") == md5(b"".join(chunks))


def test_client_may_state_the_md5_of_an_upload(tenant, s3, bucket):
    route = send_in_reverse(tenant, f"{bucket}/k", b"data")
    assert tenant.native("GET", route).headers["x-haystore-want-md5"] == "?1"
    # Another value than the real one shows that the data is not read again.
    stated = {"etag": hashlib.sha256(b"data").hexdigest(), "md5": md5(b"stated")}
    for invalid in ({"md5": stated["md5"]}, stated | {"md5": "12"}):
        tenant.native("POST", f"{route}/complete", params=invalid, expect=400)
    tenant.native("POST", f"{route}/complete", params=stated)
    assert etag(s3, bucket, "k") == stated["md5"]


def test_tus_upload_and_concatenation(server, tenant, s3, bucket):
    def tus(method, route, headers, data=b""):
        headers = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream", **headers}
        headers["Authorization"] = f"Bearer {tenant.token}"
        url = server.native_url + route
        response = requests.request(method, url, headers=headers, data=data, verify=server.verify, timeout=60)
        assert response.ok, response.text
        return response.headers.get("Location")

    def upload(headers, *pieces):
        url, offset = tus("POST", "/api/tus", headers | {"Upload-Length": str(len(b"".join(pieces)))}), 0
        for piece in pieces:
            tus("PATCH", url, {"Upload-Offset": str(offset)}, piece)
            offset += len(piece)
        return url

    def to(key):
        return {"Upload-Metadata": "path " + base64.b64encode(f"{bucket}/{key}".encode()).decode()}

    upload(to("whole"), b"one", b"two")
    parts = [upload({"Upload-Concat": "partial"}, piece) for piece in (b"three", b"four")]
    tus("POST", "/api/tus", to("joined") | {"Upload-Concat": "final;" + " ".join(parts)})
    assert [etag(s3, bucket, key) for key in ("whole", "joined")] == [md5(b"onetwo"), md5(b"threefour")]


@pytest.mark.parametrize("size", [100, 8 * MIB + 100])
def test_copies_and_edits(tenant, s3, bucket, size):
    data, source = os.urandom(size), {"x-haystore-copy-source": f"{bucket}/k"}
    tenant.file("PUT", f"{bucket}/k", data=data)
    tenant.file("PUT", f"{bucket}/copy", headers=source)
    tenant.file("PUT", f"{bucket}/range", headers=source | {"x-haystore-copy-source-range": "bytes=1-"})
    parts = [{"path": f"{bucket}/k", "range": "bytes=0-9"}, {"path": f"{bucket}/k"}]
    tenant.native("POST", "concat", json={"path": f"{bucket}/joined", "parts": parts})
    result = s3.copy_object(Bucket=bucket, Key="s3-copy", CopySource=f"{bucket}/k")["CopyObjectResult"]
    assert result["ETag"] == f'"{md5(data)}"'
    tenant.file("PATCH", f"{bucket}/k", data=b"xy", headers={"Content-Range": "bytes 5-6/*"})
    patched = data[:5] + b"xy" + data[7:]
    expected = {"copy": data, "range": data[1:], "joined": data[:10] + data, "s3-copy": data, "k": patched}
    for key, content in expected.items():
        assert etag(s3, bucket, key) == md5(content), key
    tenant.file("PATCH", f"{bucket}/k", data=b"end", params={"append": "true"})
    # A large file is not read again for each append.
    assert re.fullmatch("[0-9a-f]{32}-1" if size > 8 * MIB else md5(patched + b"end"), etag(s3, bucket, "k"))


def test_appends_continue_the_md5(tenant, s3, bucket):
    path, data = f"{bucket}/log", os.urandom(2 * MIB)
    tenant.file("PUT", path, data=data)
    # New last chunks are staged, merged, stored in a volume, and taken from a temporary upload.
    for size in [1, 63, 2_000, 20_000, 100_000, MIB, 5]:
        if size == 20_000:
            tenant.file("PUT", f"{bucket}/copy", headers={"x-haystore-copy-source": path})
            copied = data
        elif size == 5:
            tenant.file("PATCH", path, data=b"edit", headers={"Content-Range": "bytes 0-3/*"})
            data = b"edit" + data[4:]
        added = os.urandom(size)
        tenant.file("PATCH", path, data=added, params={"append": "true"})
        data += added
        assert etag(s3, bucket, "log") == md5(data), size
    assert tenant.file("GET", path).content == data
    assert tenant.file("GET", f"{bucket}/copy").content == copied


def test_import_keeps_the_md5(server, tenant, bucket):
    tenant.file("PUT", f"{bucket}/k", data=b"shared")
    reference = tenant.native("POST", "shares", json={"path": f"{bucket}/"}).json()["share_ref"]
    other = Tenant(server)
    other.native("POST", "imports", json={"share_ref": reference, "target_path": "copy/"})
    assert etag(other.s3, "copy", "k") == md5(b"shared")


def test_edit_drops_the_md5_that_a_client_noted(tenant, s3, bucket):
    noted = {"md5chksum": "b2xk", "s3cmd-attrs": f"gid:0/md5:{md5(b'old')}/mode:33188", "own": "kept"}
    s3.put_object(Bucket=bucket, Key="k", Body=b"old", Metadata=noted)
    source = {"x-haystore-copy-source": f"{bucket}/k"}
    tenant.file("PUT", f"{bucket}/copy", headers=source)
    tenant.file("PUT", f"{bucket}/range", headers=source | {"x-haystore-copy-source-range": "bytes=1-"})
    tenant.file("PATCH", f"{bucket}/k", data=b"new", headers={"Content-Range": "bytes 0-2/*"})
    rest = {"s3cmd-attrs": "gid:0/mode:33188", "own": "kept"}
    for key, expected in {"copy": noted, "range": rest, "k": rest}.items():
        assert s3.head_object(Bucket=bucket, Key=key)["Metadata"] == expected


def test_native_page_with_an_md5_runs_no_scripts(tenant, s3, bucket):
    tenant.file("PUT", f"{bucket}/native", data=b"<p>", headers={"Content-Type": "text/html"})
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/native")
    s3.put_object(Bucket=bucket, Key="s3", Body=b"<p>", ContentType="text/html")
    for key, policy in {"native": "sandbox", "copy": "sandbox", "s3": None}.items():
        headers = tenant.request("GET", f"/{bucket}/{key}").headers
        assert (headers["ETag"], headers.get("Content-Security-Policy")) == (f'"{md5(b"<p>")}"', policy)
