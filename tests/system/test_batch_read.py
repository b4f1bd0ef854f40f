"""The native batch read gives each path the result of a GET."""

import hashlib
import io
import json
import os
import re

import pytest
import requests
from bench.errors import BenchError

from duplicates import damage_start
from harness import MIB, Tenant, native, unique
from test_access import audited


def records(stream):
    """Yields each record with its `data`, which is verified against the chunk hashes."""
    while line := stream.readline():
        record = json.loads(line)
        data = record["data"] = stream.read(record["length"])
        if record["status"] == 200:
            chunks = record["file"]["chunks"]
            assert len(data) == record["file"]["size"] == sum(chunk["size"] for chunk in chunks)
            for chunk in chunks:
                assert hashlib.sha256(data[chunk["offset"] :][: chunk["size"]]).hexdigest() == chunk["hash"]
        else:
            assert data == b""
        yield record


def read_batch(key, paths, **fields):
    response = key.native("POST", "batch/read", json={"paths": paths, **fields})
    return list(records(io.BytesIO(response.content)))


def assert_like_get(key, statuses):
    for (path, status), record in zip(statuses.items(), read_batch(key, list(statuses)), strict=True):
        assert record["status"] == status, (path, record)
        single = key.file("GET", path.removeprefix("/"), expect=status)
        if single.ok:
            assert (record["data"], record["file"]["etag"]) == (single.content, single.headers["ETag"])
        else:
            assert record["error"]["code"] == single.json()["error"]["code"]


def metric(server, name):
    headers = {"Authorization": f"Bearer {server.admin_token}"}
    text = requests.get(
        f"{server.native_url}/metrics", headers=headers, verify=server.verify, timeout=60
    ).text
    return float(re.search(rf"^{name}\S* (\S+)", text, re.MULTILINE)[1])


@pytest.mark.parametrize("encryption", ["none", "tenant"])
def test_files_of_every_size_and_encoding(tenant, encryption):
    tenant.admin("PUT", "encryption", json={"path": f"/tenant:{tenant.name}/", "encryption": encryption})
    files = {str(size): os.urandom(size) for size in (1, MIB, 0, 4096, 65_536, 65_537, 300_000, 20_000)}
    files['a %41 "ü"\n'] = b"compressible\n" * 30_000
    for path, data in files.items():
        tenant.file("PUT", path, data=data)
    tenant.native("POST", "concat", json={"path": "joined", "parts": [{"path": "300000"}] * 3})
    assert_like_get(tenant, dict.fromkeys([*files, "/joined"], 200))


def test_a_failed_path_does_not_affect_the_others(tenant):
    tenant.file("PUT", "d/a", data=b"a")
    tenant.file("PUT", "large", data=bytes(MIB + 1))
    assert_like_get(tenant, {"none": 404, "d": 409, "d/": 409, "/": 409, "d//a": 400, "d/a": 200})
    large, dots, small = read_batch(tenant, ["large", "d/../d/a", "d/a"])
    assert (large["error"]["code"], dots["error"]["code"], small["data"]) == (
        "too_large",
        "invalid_path",
        b"a",
    )


def test_ciphertext_and_corrupt_data_are_not_returned(new_server):
    with new_server(https=True) as server:
        tenant, data = Tenant(server), os.urandom(20_000)
        bucket = tenant.new_bucket()
        tenant.s3.put_object(
            Bucket=bucket, Key="k", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32
        )
        tenant.file("PUT", "damaged", data=data)
        tenant.file("PUT", "intact", data=b"intact")
        assert damage_start(server, data) >= 1
        assert_like_get(tenant, {f"{bucket}/k": 409, "damaged": 500, "intact": 200})


def test_each_path_is_authorised_and_audited(server, tenant):
    other, user, tree = Tenant(server), tenant.new_user(), f"/tenant:{tenant.name}"
    for path in ("open/a", "open/b", "secret"):
        tenant.file("PUT", path, data=path)
    for grantee in (f"tenant:{other.name}", f"user:{user.user}"):
        tenant.native("POST", "permissions", json={"path": "/open", "permission": "viewer", "to": grantee})
    # Knowing a hash gives no access, and does not avoid the audit log.
    cached = [hashlib.sha256(data).hexdigest() for data in (b"open/b", b"secret")]
    found = read_batch(other, [f"{tree}/open/a", f"{tree}/open/b", f"{tree}/secret"], cached=cached)
    assert [record["status"] for record in found] == [200, 304, 404]
    assert found[1]["file"]["chunks"][0]["hash"] == cached[0]
    assert {("open/a", ""), ("open/b", "")} <= set(audited(tenant, "read"))
    hidden, absent = read_batch(other, [f"{tree}/secret", f"{tree}/absent"])
    assert hidden == absent
    assert_like_get(user, {"open/a": 200, "secret": 404})


def test_links_namespaces_and_snapshots(server, tenant):
    shared = f"shared/{unique('lab')}"
    tenant.native("POST", "namespaces", json={"path": f"/{shared}"})
    tenant.file("PUT", f"{shared}/a", data=b"shared")
    tenant.file("PUT", "d/a", data=b"old")
    tenant.native("POST", "snapshots", json={"path": "/d", "name": "before"})
    tenant.file("PUT", "d/a", data=b"new")
    other = Tenant(server)
    other.file("PUT", "a", data=b"linked")
    link = {"source": f"/tenant:{other.name}/a", "target": f"/tenant:{tenant.name}/link"}
    tenant.admin("POST", "symlinks", json=link)
    found = read_batch(tenant, [f"{shared}/a", "/tenant:/@before/d/a", "link"])
    assert [record["data"] for record in found] == [b"shared", b"old", b"linked"]


def test_a_full_batch_of_long_paths_is_ordered_and_metered(server, tenant):
    paths = ["/".join([str(n) * 250] * 4) for n in range(8)] * 64
    for path in set(paths):
        tenant.file("PUT", path, data=path)
    before = metric(server, "hay_http_sent_bytes_total")
    assert [record["data"].decode() for record in read_batch(tenant, paths)] == paths
    assert metric(server, "hay_http_sent_bytes_total") - before == sum(map(len, paths))


def test_bad_requests_are_refused(server, tenant):
    for status, body in [
        (400, {"paths": []}),
        (400, {"paths": ["a"], "cached": ["a"]}),
        (413, {"paths": ["a"] * 513}),
        (413, {"paths": ["a"], "cached": ["0" * 64] * 513}),
        (413, {"paths": ["a" * MIB]}),
    ]:
        tenant.native("POST", "batch/read", json=body, expect=status)
    native(server, "wrong", "POST", "batch/read", json={"paths": ["a"]}, expect=401)


def test_revocation_stops_a_stalled_batch(tenant):
    """This also shows that the gateway reads only a bounded amount ahead of the client."""
    key = tenant.new_key()
    tenant.file("PUT", "a", data=os.urandom(250_000))
    with key.native("POST", "batch/read", json={"paths": ["a"] * 512}, stream=True) as response:
        tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
        statuses = [record["status"] for record in records(io.BytesIO(response.content))]
    assert (statuses[0], statuses[256:]) == (200, [401] * 256)


def test_a_batch_holds_its_permits_until_the_client_disconnects(server, tenant):
    tenant.file("PUT", "a", data=os.urandom(MIB))
    with tenant.native("POST", "batch/read", json={"paths": ["a"] * 512}, stream=True):
        assert metric(server, "hay_http_requests_in_flight") >= 4

    def require_released():
        if metric(server, "hay_http_requests_in_flight") > 1:
            raise BenchError("the permits are still held")

    server.group.wait_for(require_released)
