"""The routes that transfer parts of chunks: block lists, reads of many ranges, and recipes."""

import hashlib
import random
import struct
from concurrent.futures import ThreadPoolExecutor, wait
from urllib.parse import quote

import pytest

from harness import MIB, Tenant
from test_access import link, put_policy, statement
from test_audited_directories import records, setting
from test_delta_faults import import_from, quota
from test_fairness import limit
from test_open_files import make_encrypted, read, user_with

CUTTER = "fastcdc2020-2048-8192-32768"
FRAME = 64 << 10
CHUNK = 8 * MIB
ZSTD_MAGIC = bytes.fromhex("28b52ffd")
# The first half is stored compressed.
DATA = random.Random(0).randbytes(150_000).hex().encode() + random.Random(1).randbytes(300_000)


def code(response):
    return response.json()["error"]["code"]


def store(key, path, data=DATA):
    return key.file("PUT", path, data=data).headers["ETag"].strip('"')


def list_blocks(key, path, expect=None, **params):
    params = {"cutter": CUTTER, "length": 1, **params}
    return key.native("GET", f"blocks/{quote(path)}", params=params, expect=expect)


def read_ranges(key, path, ranges=((0, 1),), expect=None, **fields):
    ranges = [{"offset": offset, "length": length} for offset, length in ranges]
    return key.native("POST", "ranges", json={"path": path, "ranges": ranges, **fields}, expect=expect)


def frames(data):
    parts = (data[start : start + FRAME] for start in range(0, len(data), FRAME))
    return b"".join(struct.pack(">I", len(part)) + part for part in parts)


def zstd_frame_of_zeros(count):
    frame = (
        ZSTD_MAGIC + b"\x60" + struct.pack("<H", count - 256) + (count << 3 | 3).to_bytes(3, "little") + b"\0"
    )
    return struct.pack(">I", len(frame)) + frame


def recipe(*steps, new_frames=None):
    """A step is either new bytes, or the offset and length of a range of the base."""
    head = b"HAYR\x01" + struct.pack(">H", len(steps))
    for step in steps:
        fields = (0, len(step), 0) if isinstance(step, bytes) else (1, step[1], step[0])
        head += struct.pack(">BIQ", *fields)
    return head + (new_frames or frames(b"".join(step for step in steps if isinstance(step, bytes))))


class Upload:
    """An upload of one chunk."""

    def __init__(self, key, path="new"):
        self.key = key
        self.route = "upload/" + key.native("POST", "upload/init", json={"path": path}).json()["upload_id"]

    def send(self, body, chunk, expect=None, **params):
        headers = {"X-Haystore-Sha256": hashlib.sha256(chunk).hexdigest()}
        route = f"{self.route}/recipe/0"
        return self.key.native("PUT", route, data=body, headers=headers, params=params, expect=expect)

    def is_empty(self):
        return self.key.native("GET", self.route).json()["received_bytes"] == 0

    def complete(self):
        self.key.native("POST", f"{self.route}/complete")


def use_as_base(key, path, etag, expect=None):
    return Upload(key).send(recipe((0, 1)), DATA[:1], expect, base=path, base_etag=etag)


READS = {
    "blocks": lambda key, path, etag, expect=None: list_blocks(key, path, expect, etag=etag),
    "ranges": lambda key, path, etag, expect=None: read_ranges(key, path, expect=expect, etag=etag),
    "recipe": use_as_base,
}


@pytest.mark.parametrize("storage", ["plain", "encrypted", "many chunks"])
def test_routes_return_and_store_the_right_bytes(tenant, storage):
    if storage == "encrypted":
        make_encrypted(tenant, "d")
    etag = store(tenant, "d/a b+c")
    if storage == "many chunks":
        etag = store_in_short_chunks(tenant, "d/a b+c")

    listed = list_blocks(tenant, "d/a b+c", offset=7, length=len(DATA) - 9, etag=etag).content
    position = 7
    for length, digest in struct.iter_unpack(">I16s", listed):
        assert digest == hashlib.sha256(DATA[position : position + length]).digest()[:16]
        position += length
    assert position == len(DATA) - 2
    assert len(listed) < len(DATA) / 300

    ranges = [(len(DATA) - 5, 5), (3, 2 * FRAME), (290_000, 20_000), (3, 1)]
    joined = b"".join(DATA[offset : offset + length] for offset, length in ranges)
    assert read_ranges(tenant, "/d/a b+c", ranges, etag=etag).content == frames(joined)
    compressed = read_ranges(tenant, "d/a b+c", ranges, compress=True)
    assert compressed.content[4:8] == ZSTD_MAGIC and len(compressed.content) < 0.7 * len(joined)
    assert (
        0
        < int(compressed.headers["X-Haystore-Compression-Us"])
        <= int(compressed.headers["X-Haystore-Work-Us"])
    )

    upload, new = Upload(tenant, "d/new"), DATA[::-7]
    chunk = new + joined + b"end"
    upload.send(recipe(new, *ranges, b"end"), chunk, base="/d/a b+c", base_etag=etag)
    upload.complete()
    tenant.file("DELETE", "d/a b+c")
    assert read(tenant, "d/new") == chunk


def store_in_short_chunks(tenant, path):
    """The chunks need two pages of the filer's list."""
    pieces = [DATA[start : start + 9_000] for start in range(0, len(DATA), 9_000)]
    upload = tenant.native("POST", "upload/init", json={"path": path, "sha256": "0" * 64}).json()["upload_id"]
    for number, piece in enumerate(pieces):
        tenant.native("PUT", f"upload/{upload}/chunk/{number}", data=piece)
    manifest = b"HYMF\1\0" + struct.pack("<HQ", len(pieces), len(DATA))
    manifest += b"".join(hashlib.sha256(piece).digest() + struct.pack("<Q", len(piece)) for piece in pieces)
    etag = hashlib.sha256(manifest).hexdigest()
    parts = [{"source": "chunks", "offset": 0, "length": len(DATA)}]
    tenant.native("POST", "delta", json={"path": path, "upload": upload, "parts": parts, "etag": etag})
    return etag


def test_full_compressed_chunk_needs_no_base_and_its_plain_size_in_quota(tenant):
    chunk = bytes(CHUNK)
    body = recipe(chunk, new_frames=zstd_frame_of_zeros(FRAME) * (CHUNK // FRAME))
    upload = Upload(tenant)
    quota(tenant, hard_bytes=CHUNK - 1)
    assert code(upload.send(body, chunk, expect=413)) == "quota_exceeded"
    quota(tenant, hard_bytes=CHUNK)
    upload.send(body, chunk)
    upload.complete()
    assert tenant.file("HEAD", "new").headers["ETag"].strip('"') == hashlib.sha256(chunk).hexdigest()


def test_refused_recipe_stores_nothing(tenant):
    base = {"base": "f", "base_etag": store(tenant, "f")}
    upload, chunk, good = Upload(tenant), DATA[:9] + b"new", recipe((0, 9), b"new")
    for body, params, status, expected in [
        (recipe((1, 9), b"new"), base, 400, "digest_mismatch"),
        (recipe((len(DATA) - 8, 9), b"new"), base, 416, "range_not_satisfiable"),
        (good, {}, 400, "invalid_argument"),
        (good, {"base": "f"}, 400, "invalid_argument"),
        (good[:-1], base, 400, "invalid_argument"),
        (good + b"x", base, 400, "invalid_argument"),
        (iter([good, b"x"]), base, 400, "invalid_argument"),
        (b"", base, 400, "invalid_argument"),
        (recipe(*[(0, 1)] * 257), base, 400, "invalid_argument"),
        (recipe(*[(0, len(DATA))] * 14), base, 400, "invalid_argument"),
        (recipe(bytes(300), new_frames=zstd_frame_of_zeros(FRAME)), {}, 400, "invalid_argument"),
    ]:
        assert code(upload.send(body, chunk, status, **params)) == expected
    tenant.native("PUT", f"{upload.route}/recipe/0", data=good, params=base, expect=400)
    assert upload.is_empty()
    upload.send(good, chunk, **base)
    assert not upload.is_empty()


def test_reads_are_bounded(tenant):
    store(tenant, "d/f")
    for params in {"cutter": "other"}, {"length": 0}, {"length": CHUNK + 1}:
        assert code(list_blocks(tenant, "d/f", 400, **params)) == "invalid_argument"
    list_blocks(tenant, "d/f", 416, offset=len(DATA))
    assert code(list_blocks(tenant, "d", 409)) == "is_directory"
    for ranges, status in [
        ([], 400),
        ([(0, 0)], 400),
        ([(2**64 - 1, 1)], 400),
        ([(0, 1)] * 257, 413),
        ([(0, len(DATA))] * 4, 413),
        ([(0, 1), (len(DATA), 1)], 416),
    ]:
        read_ranges(tenant, "d/f", ranges, status)


@pytest.mark.parametrize("route", READS)
def test_each_route_is_an_audited_read_of_one_version(server, tenant, route):
    attempt, etag = READS[route], store(tenant, "dir/f")
    assert code(attempt(tenant, "dir/f", "0" * 64, 412)) == "precondition_failed"

    other = Tenant(server)
    attempt(other, f"tenant:{tenant.name}/dir/f", etag, 404)
    attempt(other, f"{link(tenant, '/dir/', other)}/f", etag)
    assert [path for path, _ in records(tenant, "read")] == ["dir/f"]

    setting(tenant, "PUT", "dir")
    editor = user_with(tenant, "editor", "/")
    attempt(editor, "dir/f", etag)
    assert ("dir/f", f"user:{editor.user}") in records(tenant, "read")

    put_policy(tenant.s3, "dir", statement("Deny", "*", "s3:GetObject", "dir/f"))
    attempt(editor, "dir/f", etag, 403)


def test_import_and_ciphertext_are_no_base(server, tenant, bucket):
    owner = Tenant(server)
    etag = store(owner, "d/f")
    revoke = import_from(owner, "d/", tenant)
    tenant.s3.put_object(
        Bucket=bucket, Key="f", Body=DATA, SSECustomerAlgorithm="AES256", SSECustomerKey=bytes(32)
    )
    secret_etag = tenant.file("HEAD", f"{bucket}/f", params={"ciphertext": "true"}).headers["ETag"]
    for route in "blocks", "recipe":
        assert "cannot be a base" in READS[route](tenant, "d/f", etag, 412).text
        assert "cannot be a base" in READS[route](tenant, f"{bucket}/f", secret_etag, 412).text
    assert code(read_ranges(tenant, f"{bucket}/f", expect=409)) == "customer_key_required"
    assert read_ranges(tenant, "d/f").content == frames(DATA[:1])
    revoke()
    read_ranges(tenant, "d/f", expect=410)


def test_rate_limits_count_the_stored_bytes(tenant):
    etag = store(tenant, "f")
    key = limit(tenant, read_bytes_per_s=10_000, write_bytes_per_s=10_000)
    zeros = recipe(bytes(FRAME), new_frames=zstd_frame_of_zeros(FRAME))
    for response in [
        list_blocks(key, "f", 413, length=len(DATA)),
        read_ranges(key, "f", [(0, FRAME)], 413, compress=True),
        Upload(key).send(recipe(*[(0, 1)] * 7), DATA[:1] * 7, 413, base="f", base_etag=etag),
        Upload(key).send(zeros, bytes(FRAME), 413),
    ]:
        assert "tenant's limit" in response.text


def test_small_requests_wait_for_the_rate_limit(server):
    def copy_range(key, etag):
        Upload(key).send(recipe((0, 450_000)), DATA[:450_000], base="f", base_etag=etag)

    attempts = [
        ("read_bytes_per_s", lambda key, _: list_blocks(key, "f", length=450_000)),
        ("read_bytes_per_s", lambda key, _: read_ranges(key, "f", [(0, 1)] * 55)),
        ("read_bytes_per_s", copy_range),
        ("write_bytes_per_s", copy_range),
    ]
    tenants = [Tenant(server) for _ in attempts]
    with ThreadPoolExecutor(len(attempts)) as pool:
        requests = []
        for tenant, (name, attempt) in zip(tenants, attempts, strict=True):
            etag = store(tenant, "f")
            requests.append(pool.submit(attempt, limit(tenant, **{name: 100_000}), etag))
        # At the limit, each of them needs over four seconds.
        assert not wait(requests, timeout=0.5).done
        for tenant in tenants:
            limit(tenant)
    for request in requests:
        request.result()
