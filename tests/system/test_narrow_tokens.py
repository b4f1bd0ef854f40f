"""Narrow tokens: what they allow, and that they reach nothing else on any route."""

import base64
import hashlib
import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from urllib.parse import quote

import pytest
import requests

from duplicates import hay
from grpc_calls import grpc_whoami
from harness import MIB, Tenant, unique
from test_access import grant, link
from test_rechunking import appended_bytes

PIECE = 256 << 10
TUS = {"Tus-Resumable": "1.0.0"}
READS = {"readFile", "statFile", "streamFile", "listDirectory"}
WRITES = {
    "writeFile",
    "beginUpload",
    "writeChunk",
    "getUpload",
    "listChunks",
    "completeUpload",
    "abortUpload",
}
WRITES |= {"tusOptions", "tusCreate", "tusOffset", "tusAppend", "tusOverride", "tusTerminate"}
ALLOWED = {"read": READS, "write": READS | WRITES, "create": WRITES}


def tus_metadata(path):
    return "path " + base64.b64encode(path.encode()).decode()


class Visitor:
    """The holder of a new narrow token."""

    def __init__(self, key, path, access, **fields):
        limit = {} if access == "read" else {"max_size": 20 * MIB}
        body = {"path": path, "access": access, **limit, **fields}
        self.server, self.made = key.server, key.native("POST", "narrow-tokens", json=body, expect=201).json()
        self.token = self.made["token"]

    def send(self, method, target, expect=None, headers=None, **options):
        headers = {"Authorization": f"Bearer {self.token}", **(headers or {})}
        url = self.server.native_url + target
        options |= {"verify": self.server.verify, "timeout": 60}
        response = requests.request(method, url, headers=headers, **options)
        assert expect in (None, response.status_code), (method, target, response.status_code, response.text)
        return response

    def native(self, method, path, expect, **options):
        return self.send(method, f"/api/nfs/{path}", expect, **options)

    def file(self, method, path, expect, **options):
        return self.native(method, f"files/{quote(path)}", expect, **options)

    def begin(self, path, expect=201, **fields):
        body = {"path": path, "chunk_size": PIECE, **fields}
        return self.native("POST", "upload/init", expect, json=body).json().get("upload_id")

    def tus_begin(self, path, size, expect=201):
        length = {"Upload-Defer-Length": "1"} if size is None else {"Upload-Length": str(size)}
        headers = TUS | length | {"Upload-Metadata": tus_metadata(path)}
        return self.send("POST", "/api/tus", expect, headers).headers.get("location")

    def tus_append(self, url, offset, data, expect=204, headers=None):
        required = {"Upload-Offset": str(offset), "Content-Type": "application/offset+octet-stream"}
        return self.send("PATCH", url, expect, TUS | required | (headers or {}), data=data)


def lifetime_s(visitor):
    return datetime.fromisoformat(visitor.made["expires_at"]).timestamp() - time.time()


def test_read_token_serves_ranges_and_listings(tenant):
    data = os.urandom(9 * MIB)
    tenant.file("PUT", "in/big", data=data)
    reader = Visitor(tenant, "/in/", "read")
    assert reader.file("GET", "in/big", 200).content == data
    assert reader.file("GET", "in/big", 206, headers={"Range": "bytes=-5"}).content == data[-5:]
    assert reader.file("HEAD", "in/big", 200).headers["content-length"] == str(len(data))
    for directory in "in", "in/":
        assert len(reader.native("GET", f"list/{directory}", 200).json()["entries"]) == 1
    reader.file("GET", "in/missing", 404)
    one_file = Visitor(tenant, "/in/big", "read")
    one_file.file("HEAD", "in/big", 200)
    one_file.native("GET", "list/in/", 403)


@pytest.mark.parametrize("access, chunking", [("create", "fixed"), ("create", "content"), ("write", "fixed")])
def test_renewed_token_resumes_uploads(tenant, access, chunking):
    tenant.file("PUT", "in/")
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/in", "chunking": chunking})
    data = os.urandom(9 * MIB + 10)
    first = Visitor(tenant, "/in/", access)
    url = first.tus_begin("/in/tus", len(data))
    first.tus_append(url, 0, data[:1000])
    fields = {"total_size": len(data), "chunk_size": 9 * MIB, "sha256": hashlib.sha256(data).hexdigest()}
    upload = first.begin("/in/chunks", **fields)
    first.native("PUT", f"upload/{upload}/chunk/1", 204, data=data[9 * MIB :])

    renewed = Visitor(tenant, "/in/", access)
    assert renewed.send("HEAD", url, 200, TUS).headers["upload-offset"] == "1000"
    renewed.tus_append(url, 1000, data[1000:])
    renewed.native("PUT", f"upload/{upload}/chunk/0", 204, data=data[: 9 * MIB])
    renewed.native("POST", f"upload/{upload}/complete", 201)
    assert tenant.file("GET", "in/tus").content == tenant.file("GET", "in/chunks").content == data


def test_create_never_replaces_or_tests_a_file(tenant):
    etag = tenant.file("PUT", "in/old", data=b"old").headers["etag"]
    visitor = Visitor(tenant, "/in/", "create")
    for data in b"", b"old", b"new", os.urandom(20_000), os.urandom(MIB):
        for headers in {}, {"Idempotency-Key": unique("key")}:
            assert etag.strip('"') not in visitor.file("PUT", "in/old", 412, data=data, headers=headers).text
    for headers in {"If-Match": etag}, {"If-Match": "*"}, {"If-None-Match": etag}:
        visitor.file("PUT", "in/old", 403, data=b"new", headers=headers)
    visitor.begin("/in/old", 412)
    visitor.tus_begin("/in/old", 3, 412)
    late = visitor.tus_begin("/in/late", 3)
    tenant.file("PUT", "in/late", data=b"old")
    visitor.tus_append(late, 0, b"new", 412)
    assert tenant.file("GET", "in/old").content == tenant.file("GET", "in/late").content == b"old"
    Visitor(tenant, "/in/", "write").file("PUT", "in/old", 200, data=b"new", headers={"If-Match": etag})


@pytest.mark.parametrize("size", [100, MIB])
def test_one_create_wins_a_race(tenant, size):
    visitor, bodies = Visitor(tenant, "/in/", "create"), [os.urandom(size) for _ in range(6)]
    uploads = {data: visitor.begin("/in/a", chunk_size=MIB) for data in bodies[::2]}
    for data, upload in uploads.items():
        visitor.native("PUT", f"upload/{upload}/chunk/0", 204, data=data)

    def create(data):
        if data in uploads:
            return visitor.native("POST", f"upload/{uploads[data]}/complete", None).status_code
        return visitor.file("PUT", "in/a", None, data=data).status_code

    with ThreadPoolExecutor(len(bodies)) as pool:
        statuses = list(pool.map(create, bodies))
    assert sorted(statuses) == [201] + [412] * 5
    assert tenant.file("GET", "in/a").content == bodies[statuses.index(201)]


def test_size_limit_applies_to_each_file(tenant):
    visitor = Visitor(tenant, "/in/", "write", max_size=PIECE)
    fits, too_long = os.urandom(PIECE), os.urandom(PIECE + 1)
    for name in "a", "b":
        visitor.file("PUT", f"in/{name}", 201, data=fits)
    for data in too_long, iter([too_long]):
        visitor.file("PUT", "in/c", 413, data=data)
    Visitor(tenant, "/in/", "write", max_size=2).file("PUT", "in/c", 413, data=b"abc")
    visitor.begin("/in/c", 413, total_size=PIECE + 1)
    visitor.native("PUT", f"upload/{visitor.begin('/in/c')}/chunk/1", 413, data=b"x")
    visitor.tus_begin("/in/c", PIECE + 1, 413)
    url = visitor.tus_begin("/in/c", None)
    visitor.tus_append(url, 0, too_long, 413)
    visitor.tus_append(url, 0, b"x", 413, {"Upload-Length": str(PIECE + 1)})
    larger = Visitor(tenant, "/in/", "write")
    upload = larger.begin("/in/c", chunk_size=MIB)
    larger.native("PUT", f"upload/{upload}/chunk/0", 204, data=too_long)
    visitor.native("POST", f"upload/{upload}/complete", 413)
    tenant.file("HEAD", "in/c", expect=404)
    assert visitor.send("OPTIONS", "/api/tus", 204).headers["tus-max-size"] == str(PIECE)


def test_bytes_over_the_limit_are_not_stored(server, tenant):
    visitor, data = Visitor(tenant, "/in/", "create", max_size=PIECE - 1), os.urandom(PIECE)
    checksum = {"Upload-Checksum": "sha256 " + base64.b64encode(hashlib.sha256(data).digest()).decode()}
    upload, url, before = visitor.begin("/in/a"), visitor.tus_begin("/in/b", None), appended_bytes(server)
    for body in data, iter([data]):
        visitor.file("PUT", "in/c", 413, data=body)
    visitor.native("PUT", f"upload/{upload}/chunk/0", 413, data=data)
    for headers in {}, checksum:
        visitor.tus_append(url, 0, data, 413, headers)
    assert appended_bytes(server) == before


def test_create_borrows_no_quota_from_the_winner_of_a_race(tenant):
    visitor = Visitor(tenant, "/in/", "create")
    loser = visitor.begin("/in/a", total_size=600)
    visitor.file("PUT", "in/a", 201, data=bytes(600))
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 600})
    visitor.native("PUT", f"upload/{loser}/chunk/0", 413, data=os.urandom(600))

    writer = Visitor(tenant, "/in/", "write")
    writer.tus_append(writer.tus_begin("/in/a", 600), 0, os.urandom(600))


def test_visitor_leaves_loans_to_the_tenant(tenant):
    loans_max = 64
    tenant.file("PUT", "in/a", data=b"x")
    tenant.file("PUT", "own", data=bytes(600))
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 601 + loans_max})
    visitor = Visitor(tenant, "/in/", "write")
    for _ in range(loans_max):
        visitor.native("PUT", f"upload/{visitor.begin('/in/a', total_size=1)}/chunk/0", 204, data=b"y")
    upload = tenant.native("POST", "upload/init", json={"path": "/own", "total_size": 600}).json()
    tenant.native("PUT", f"upload/{upload['upload_id']}/chunk/0", data=os.urandom(600), expect=204)


def test_upload_is_reached_only_by_tokens_like_its_own(tenant):
    ann = Visitor(tenant, "/in/ann/", "write")
    upload = ann.begin("/in/ann/a")
    others = [
        (tenant, "/in/bob/", "write"),
        (tenant, "/in/ann/", "create"),
        (tenant.new_key(), "/in/ann/", "write"),
    ]
    for other in others:
        for method in "GET", "DELETE":
            Visitor(*other).native(method, f"upload/{upload}", 404)
    of_key = tenant.native("POST", "upload/init", json={"path": "/in/ann/b"}).json()["upload_id"]
    ann.native("GET", f"upload/{of_key}", 404)
    assert [found["upload_id"] for found in tenant.native("GET", "uploads").json()["uploads"]] == [of_key]
    # The tenant can still free its quota.
    listed = tenant.native("GET", "uploads?all=true").json()["uploads"]
    tenant.native("DELETE", "upload/" + next(u["upload_id"] for u in listed if u["path"].endswith("ann/a")))
    ann.native("GET", f"upload/{upload}", 404)


def test_token_gets_no_stored_reply_of_another(tenant):
    headers = {"Idempotency-Key": "1"}
    tenant.file("PUT", "in/a", data=b"x", headers=headers)
    first, second = Visitor(tenant, "/in/", "create"), Visitor(tenant, "/in/", "create")
    first.file("PUT", "in/a", 412, data=b"x", headers=headers)
    for visitor, status in (first, 201), (first, 201), (second, 412):
        visitor.file("PUT", "in/b", status, data=b"x", headers=headers)


@pytest.mark.parametrize("size", [20_000, MIB])
def test_known_content_is_stored_again(server, tenant, size):
    data = os.urandom(size)
    tenant.file("PUT", "known", data=data)
    visitor, before = Visitor(tenant, "/in/", "create"), appended_bytes(server)
    visitor.file("PUT", "in/put", 201, data=data)
    visitor.tus_append(visitor.tus_begin("/in/tus", size), 0, data)
    assert appended_bytes(server) - before == 2 * size


def test_no_link_mount_or_header_leads_out(server, tenant):
    owner, team = Tenant(server), unique("team")
    owner.file("PUT", "theirs/a", data=b"secret")
    name = link(owner, "/theirs", tenant, "editor")
    tenant.native("POST", "namespaces", json={"path": f"/shared/{team}"})
    tenant.file("PUT", f"shared/{team}/a", data=b"secret")
    tenant.file("PUT", "own", data=b"own")
    visitor = Visitor(tenant, "/", "write")
    for directory in name, f"shared/{team}":
        visitor.file("GET", f"{directory}/a", 409)
        visitor.file("PUT", f"{directory}/a", 409, data=b"x")
        visitor.native("GET", f"list/{directory}/", 409)
        visitor.tus_begin(f"/{directory}/b", 1, 409)
    assert "theirs" not in visitor.native("GET", "list/?recursive=true", 200).text
    tenant.native("POST", "narrow-tokens", json={"path": f"/{name}/", "access": "read"}, expect=409)
    for header, value in [
        ("X-Haystore-Copy-Source", "own"),
        ("X-Haystore-Meta-Mode", "41471"),
        ("X-Haystore-Write", "edit"),
        ("Upload-Complete", "?0"),
    ]:
        visitor.file("PUT", "new", 403, headers={header: value})
    visitor.begin("/new", 403, metadata={"mode": "41471"})
    visitor.send("POST", "/api/tus", 403, TUS | {"Upload-Length": "1", "Upload-Concat": "partial"})


def test_token_for_another_tree_is_used_with_its_prefix(server, tenant):
    owner, team = Tenant(server), unique("team")
    owner.file("PUT", "theirs/in/")
    link(owner, "/theirs", tenant, "editor")
    tenant.native("POST", "namespaces", json={"path": f"/shared/{team}"})
    for prefix in f"shared/{team}/", f"tenant:{owner.name}/theirs/":
        visitor = Visitor(tenant, f"/{prefix}in/", "write")
        assert visitor.made["path"] == f"/{prefix}in/"
        visitor.tus_append(visitor.tus_begin(f"/{prefix}in/a", 1), 0, b"x")
        assert visitor.file("GET", f"{prefix}in/a", 200).content == b"x"
        assert tenant.file("GET", f"{prefix}in/a").content == b"x"
        for path in "in/a", "theirs/in/a", f"{prefix}a":
            visitor.file("PUT", path, 403, data=b"x")


def test_token_has_at_most_the_access_of_its_key(tenant):
    tenant.file("PUT", "in/a", data=b"x")
    wish = {"path": "/in/", "access": "create", "max_size": 1}
    tenant.new_key(access="read").native("POST", "narrow-tokens", json=wish, expect=403)
    user = tenant.new_user()
    user.native("POST", "narrow-tokens", json=wish, expect=404)
    tenant.file("PUT", "other/")
    for path in "/in", "/other":
        grant(tenant, path, user, "editor")
    visitor = Visitor(user, "/in/", "write")
    url = visitor.tus_begin("/in/b", 2)
    tenant.native("DELETE", "permissions", params={"path": "/in", "to": f"user:{user.user}"})
    visitor.tus_append(url, 0, b"x", 404)
    visitor.file("GET", "in/a", 404)

    key = tenant.new_key()
    visitor = Visitor(key, "/in/", "read")
    visitor.file("GET", "in/a", 200)
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    visitor.file("GET", "in/a", 401)
    visitor.native("GET", "whoami", 401)


def test_request_for_a_token_is_validated_and_obeys_the_link_policy(tenant):
    tenant.file("PUT", "in/")
    for fields, status in [
        ({"expires_in": 43_201}, 400),
        ({"max_size": 1}, 400),
        ({"access": "create"}, 400),
        ({"path": "/tenant:/@old/in/"}, 400),
        ({"path": "/in"}, 409),
        ({"path": ""}, 409),
    ]:
        tenant.native(
            "POST", "narrow-tokens", json={"path": "/in/", "access": "read"} | fields, expect=status
        )
    assert lifetime_s(Visitor(tenant, "/in/", "read", expires_in=43_200)) > 40_000
    tenant.native("PUT", "public-link-policy", json={"max_lifetime": 600})
    assert lifetime_s(Visitor(tenant, "/in/", "read", expires_in=43_200)) <= 600


def test_creation_and_uses_are_audited(tenant):
    visitor = Visitor(tenant, "/in/", "write")
    for name in "a", "b":
        visitor.file("PUT", f"in/{name}", 201, data=b"x")
        visitor.file("GET", f"in/{name}", 200)
    records = tenant.native("GET", "audit").json()["records"]
    actions = {record["action"] for record in records if visitor.made["id"] in record["detail"]}
    assert actions == {"create_share", "read", "write"}
    assert visitor.token not in json.dumps(records) + tenant.server.logs()


def test_command_prints_a_token(tenant):
    made = json.loads(hay(tenant, "presign", "/in/", "--access", "create", "--max-size", "1KiB", "--json"))
    assert (made["path"], made["access"], made["max_size"]) == ("/in/", "create", 1024)
    assert made["token"].startswith("hayn_")


def test_page_of_another_origin_can_upload(new_server):
    page = {"Origin": "https://app.example"}
    with new_server("--cors-origins", page["Origin"]) as server:
        visitor = Visitor(Tenant(server), "/in/", "create", max_size=1)
        asked = {"Access-Control-Request-Method": "PATCH", "Access-Control-Request-Headers": "authorization"}
        preflight = visitor.send("OPTIONS", "/api/tus/1", 204, page | asked | {"Authorization": None})
        assert "Authorization" in preflight.headers["access-control-allow-headers"]
        appended = visitor.tus_append(visitor.tus_begin("/in/a", 1), 0, b"x", headers=page)
        for response in appended, visitor.file("PUT", "out", 403, data=b"x", headers=page):
            assert response.headers["access-control-allow-origin"] == page["Origin"]
            assert response.headers["access-control-expose-headers"] == "*"


def aimed_at(method, template, spec, path, upload):
    """Returns the arguments of `Visitor.send` for a well-formed request that names a path or an upload."""
    target = template.replace("{path}", quote(path)).replace("{id}", upload).replace("{number}", "0")
    headers, body = {}, {}
    if template.startswith("/api/tus"):
        headers = TUS | {"Upload-Metadata": tus_metadata(path), "Upload-Length": "1", "Upload-Offset": "0"}
        headers["Content-Type"] = "application/offset+octet-stream"
        headers["X-HTTP-Method-Override"] = "PATCH" if spec["operationId"] == "tusOverride" else None
    if "application/json" in spec.get("requestBody", {}).get("content", {}):
        body = {"json": {"path": f"/{path}"}}
    elif "requestBody" in spec:
        body = {"data": b"" if path.endswith("/") else b"x"}
    return {"method": method.upper(), "target": re.sub(r"\{\w+\}", "1", target), "headers": headers, **body}


@pytest.mark.parametrize("access", ALLOWED)
@pytest.mark.parametrize("issuer", ["tenant", "administrator"])
def test_token_does_nothing_outside_its_scope_on_any_route(server, tenant, access, issuer):
    """The routes come from the served document, so a new one must refuse tokens or be added to `ALLOWED`."""
    other = Tenant(server)
    for key in tenant, other:
        for path in "in/ann/a", "in/anne/a", "in/bob/a", "in/a":
            key.file("PUT", path, data=b"secret")
    link(other, "/in", tenant, "editor")
    tenant.native("POST", "snapshots", json={"path": "/in", "name": "old"})
    bob = Visitor(tenant, "/in/bob/", "write")
    uploads = [bob.begin("/in/bob/b"), bob.tus_begin("/in/bob/c", 1).rsplit("/", 1)[1]]
    uploads.append(tenant.native("POST", "upload/init", json={"path": "/in/ann/b"}).json()["upload_id"])
    uploads += [found["upload_id"] for found in tenant.native("GET", "uploads?all=true").json()["uploads"]]

    prefix = f"tenant:{tenant.name}/" if issuer == "administrator" else ""
    key = tenant.new_key()
    key.token = server.admin_token if issuer == "administrator" else key.token
    visitor = Visitor(key, f"/{prefix}in/ann/", access)
    outside = [prefix + path for path in ("", "in/", "in/a", "in/new", "in/anne/a", "in/bob/a", "shared/x/a")]
    outside += [f"tenant:{name}/in/ann/a" for name in (other.name, "missing")]
    outside.append(f"tenant:/@old/{prefix}in/ann/a")

    def state():
        routes = ["list/?recursive=true", "uploads?all=true", "public-links", "permissions?path=/in"]
        return [owner.native("GET", route).json() for owner in (tenant, other) for route in routes]

    before, seen = state(), set()
    for template, item in tenant.native("GET", "openapi.json").json()["paths"].items():
        for method, spec in item.items():
            name = spec["operationId"]
            seen.add(name)
            assert (access in spec.get("x-haystore-narrow-access", [])) == (name in ALLOWED[access]), name
            if spec["x-haystore-access"] == "open" or (name == "tusOptions" and name in ALLOWED[access]):
                continue
            if name not in ALLOWED[access]:
                # Even a request for the token's own path is refused.
                refusal = 401 if spec["x-haystore-access"] == "presigned" else 403
                aims, statuses = [(f"{prefix}in/ann/a", uploads[0])], {refusal}
            elif "{id}" in template:
                aims, statuses = [("a", upload) for upload in uploads], {403, 404}
            else:
                # A directory is an invalid destination of an upload, whatever the token.
                is_upload = name in ("beginUpload", "tusCreate")
                paths = [path for path in outside if not (is_upload and (path == "" or path.endswith("/")))]
                aims, statuses = [(path, "") for path in paths], {403}
            for path, upload in aims:
                response = visitor.send(**aimed_at(method, template, spec, path, upload))
                assert response.status_code in statuses, (name, path, upload, response.text)
    assert seen > READS | WRITES | {"presign", "createNarrowToken", "issueToken", "removeFile"}
    assert state() == before


def test_other_protocols_refuse_the_token(server, tenant, bucket):
    tenant.file("PUT", f"{bucket}/a", data=b"secret")
    visitor = Visitor(tenant, f"/{bucket}/", "write")
    assert grpc_whoami(server, visitor.token) == "forbidden"
    path, signature = visitor.token.removeprefix("hayn_").split(".")
    assert base64.urlsafe_b64decode(path + "==").decode() == f"{bucket}/"
    visitor.native("PUT", f"presigned/{bucket}/?signature={signature}&entry=b", 401, data=b"x")
    headers = {"Authorization": f"Bearer {visitor.token}"}
    response = requests.get(f"{server.s3_url}/{bucket}/a", headers=headers, verify=server.verify, timeout=60)
    assert response.status_code in (400, 403)
    signer = tenant.new_key()
    signer.token = visitor.token
    assert signer.request("GET", f"/{bucket}/a").status_code == 403
