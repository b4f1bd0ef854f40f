"""Slow clients, a tenant's rate limits and its suspension, for every way to transfer a file."""

import os
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest
import requests

from harness import MIB, Tenant, error_code, native

TEXT = b"".join(b"line %d\n" % n for n in range(400_000))


def limit(tenant, **limits):
    """Sets the limits. Returns a new key, for whose first request the gateway reads them."""
    tenant.admin("PUT", f"tenants/{tenant.name}/limits", json=limits)
    key = tenant.new_key()
    key.native("GET", "whoami")
    return key


def downloads(tenant, data):
    """Stores `data` in several forms, and returns the URL and headers of each way to read it."""
    server, bucket = tenant.server, tenant.new_bucket()
    tenant.s3.put_object(Bucket=bucket, Key="public", Body=data, ACL="public-read")
    tenant.s3.put_object(Bucket=bucket, Key="encrypted", Body=data, ServerSideEncryption="AES256")
    link = tenant.native("POST", "public-links", json={"path": f"/{bucket}/public"}).json()["url"]
    presigned = tenant.s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "encrypted"})
    return {
        "native": (
            f"{server.native_url}/api/nfs/files/{bucket}/public",
            {"Authorization": f"Bearer {tenant.token}"},
        ),
        "signed": (f"{server.s3_url}/{bucket}/encrypted", tenant.sign("GET", f"/{bucket}/encrypted")),
        "presigned": (presigned, {}),
        "unsigned": (f"{server.s3_url}/{bucket}/public", {}),
        "public link": (server.native_url + link, {}),
    }


def start_download(server, url, headers):
    """Returns a connection with a small receive buffer, on which the response has begun."""
    target, connection = urlsplit(url), socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    connection.settimeout(60)
    connection.connect(("127.0.0.1", target.port))
    if target.scheme == "https":
        context = ssl.create_default_context(cafile=server.ca_file)
        connection = context.wrap_socket(connection, server_hostname=target.hostname)
    fields = {"Host": target.netloc, "Connection": "close", **headers}
    lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    query = f"?{target.query}" if target.query else ""
    connection.sendall(f"GET {target.path}{query} HTTP/1.1\r\n{lines}\r\n".encode())
    assert connection.recv(12) == b"HTTP/1.1 200"
    return connection


def rest_of(connection):
    parts = []
    try:
        while part := connection.recv(MIB):
            parts.append(part)
    except ConnectionResetError, ssl.SSLEOFError:
        pass
    return b"".join(parts)


def test_slow_clients_get_every_byte(server, tenant):
    data = TEXT[: 3 * MIB] + os.urandom(MIB)
    with ExitStack() as stack:
        ways = downloads(tenant, data)
        slow = {way: stack.enter_context(start_download(server, *ways[way])) for way in ways}
        received = dict.fromkeys(ways, b"")
        for _ in range(10):
            time.sleep(0.1)
            for way, connection in slow.items():
                received[way] += connection.recv(20_000)
        for way, connection in slow.items():
            assert (received[way] + rest_of(connection)).split(b"\r\n\r\n", 1)[1] == data, way


def test_bandwidth_limits_hold_back_every_kind_of_transfer_until_they_are_lifted(server, tenant):
    data, bucket, other = os.urandom(500_000), tenant.new_bucket(), Tenant(server)
    ways, options = downloads(tenant, data), {"verify": server.verify, "timeout": 60}
    limit(tenant, read_bytes_per_s=1024, write_bytes_per_s=1024)
    put_url = tenant.s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "presigned"})
    form = tenant.s3.generate_presigned_post(bucket, "form")
    uploads = {
        "native": lambda: tenant.file("PUT", f"{bucket}/native", data=iter([data])),
        "signed": lambda: tenant.s3.put_object(Bucket=bucket, Key="signed", Body=data),
        "presigned": lambda: requests.put(put_url, data=data, **options),
        "form": lambda: requests.post(form["url"], data=form["fields"], files={"file": data}, **options),
    }
    with ThreadPoolExecutor(16) as pool:
        try:
            reads = {
                way: pool.submit(requests.get, url, headers=headers, **options)
                for way, (url, headers) in ways.items()
            }
            writes = {way: pool.submit(upload) for way, upload in uploads.items()}
            # At the limit, each of them needs eight minutes.
            wait([*reads.values(), *writes.values()], timeout=2)
            other.file("PUT", "f", data=data)
            assert other.file("GET", "f").content == data
            assert [way for way, work in [*reads.items(), *writes.items()] if work.done()] == []
        finally:
            limit(tenant)
    for way, read in reads.items():
        assert read.result().content == data, way
    for way, write in writes.items():
        write.result()
        assert tenant.get(bucket, way) == data, way


def test_request_limit_is_a_refusal_that_clients_retry(server, tenant, bucket):
    key = limit(tenant, requests_per_s=2)
    with ThreadPoolExecutor(32) as pool:
        responses = list(pool.map(lambda _: key.request("GET", f"/{bucket}"), range(32)))
    refusal = next(response for response in responses if not response.ok)
    assert (refusal.status_code, error_code(refusal), refusal.headers["Retry-After"]) == (
        503,
        "SlowDown",
        "1",
    )
    assert "2 requests a second" in refusal.text
    patient = key.client(retries={"mode": "standard", "total_max_attempts": 20})
    assert patient.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    metrics = requests.get(
        f"{server.native_url}/metrics",
        headers={"Authorization": f"Bearer {server.admin_token}"},
        verify=server.verify,
        timeout=60,
    )
    assert 'hay_gateway_refusals_total{limit="tenant_requests"}' in metrics.text


@pytest.mark.parametrize("action", ["suspend", "delete"])
def test_suspension_or_deletion_ends_running_downloads(server, tenant, action):
    data, other = TEXT[: 4 * MIB], Tenant(server)
    other.file("PUT", "f", data=data)
    other_url = f"{server.native_url}/api/nfs/files/f"
    ways = downloads(tenant, data)
    # At this rate, a download that is not ended outlasts the test.
    limit(tenant, read_bytes_per_s=10_000)
    with ExitStack() as stack:
        running = {way: stack.enter_context(start_download(server, *ways[way])) for way in ways}
        bystander = start_download(server, other_url, {"Authorization": f"Bearer {other.token}"})
        stack.enter_context(bystander)
        if action == "suspend":
            tenant.admin("POST", f"tenants/{tenant.name}/suspend")
        else:
            tenant.admin("DELETE", f"tenants/{tenant.name}")
        for way, connection in running.items():
            assert len(rest_of(connection)) < len(data), way
        assert rest_of(bystander).endswith(data)
    if action == "suspend":
        native(server, tenant.token, "GET", "whoami", expect=403)
        tenant.admin("POST", f"tenants/{tenant.name}/resume")
        limit(tenant)
        url, headers = ways["native"]
        assert requests.get(url, headers=headers, verify=server.verify, timeout=60).content == data
