"""The record of each request, in the access log and in the server's log."""

import json
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime
from http.client import HTTPConnection, IncompleteRead
from urllib.parse import parse_qs, quote, urlsplit

import pytest
import requests

from harness import MIB, Tenant, error_code
from observed import Cluster, assert_fields, eventually, json_lines, metric

PHASES = ["client", "admission", "metadata", "volumes", "memory", "gateway"]
PAUSE_MS = 600
SMALL = os.urandom(100_000)
# More than the socket buffers hold.
LARGE = os.urandom(8 * MIB)

both_apis = pytest.mark.parametrize("api", ["native", "s3"])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("records") / "cluster", "--slow-request", "400ms") as cluster:
        yield cluster
        cluster.group.require_running()
        assert "panicked" not in cluster.logs()


def target_of(api, path):
    return f"/{path}" if api == "s3" else f"/api/nfs/files/{path}"


def send(key, api, method, path, body=b"", sent_bytes=None):
    """Sends a request, or its beginning, on a connection with a small receive buffer. Use it in a `with`."""
    target = quote(target_of(api, path))
    headers = key.sign(method, target, body) if api == "s3" else {"Authorization": f"Bearer {key.token}"}
    url = key.server.s3_url if api == "s3" else key.server.native_url
    connection = HTTPConnection(urlsplit(url).netloc, timeout=60)
    connection.connect()
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    connection.request(method, target, body[:sent_bytes], {**headers, "Content-Length": len(body)})
    return closing(connection)


def finish(server, connection):
    response = connection.getresponse()
    response.read()
    return server.record(response)


def record_of(key, *request):
    with send(key, *request) as connection:
        return finish(key.server, connection)


def pause(server):
    # The round trip lets a busy gateway begin the request first.
    requests.get(f"{server.native_url}/healthz", timeout=60).raise_for_status()
    time.sleep(PAUSE_MS / 1000)


def assert_waited_for(server, record, phase):
    """Uses only a lower bound, because on a busy machine another phase can be longer than the pause."""
    times = {name: record[f"{name}_ms"] for name in PHASES}
    assert record["status"] in (200, 201) and record["error"] is None, record
    assert times[phase] >= PAUSE_MS / 2, times
    assert times[record["slowest"]] == max(times.values()), record
    assert sum(times.values()) == pytest.approx(record["took_ms"], abs=0.1)
    assert f"slowest={record['slowest']}" in server.log_line("request slow", record).replace('"', "")


@pytest.mark.parametrize(
    ("api", "write", "read"), [("native", "writeFile", "readFile"), ("s3", "PutObject", "GetObject")]
)
def test_record_describes_the_request(server, tenant, bucket, api, write, read):
    path, user = f"{bucket}/a file", tenant.new_user("manager")
    put = record_of(tenant, api, "PUT", path, SMALL)
    get = record_of(user, api, "GET", path)
    head = record_of(user, api, "HEAD", path)
    assert_fields(put, method="PUT", operation=write, caller="key:main", received_bytes=len(SMALL))
    assert_fields(get, status=200, operation=read, caller=f"user:{user.user}", sent_bytes=len(SMALL))
    assert_fields(head, status=200, received_bytes=0, sent_bytes=0)
    for record in (put, get, head):
        assert_fields(record, tenant=tenant.name, tenant_id=tenant.id, peer="127.0.0.1", api=api)
        assert_fields(record, path=target_of(api, path), error=None, reason=None, trace_id=None)
        assert datetime.fromisoformat(record["time"]).tzname() == "UTC"


@pytest.mark.parametrize(
    ("api", "missing", "denied"), [("native", "not_found", "forbidden"), ("s3", "NoSuchKey", "AccessDenied")]
)
def test_client_errors_are_recorded_but_not_logged(server, tenant, bucket, api, missing, denied):
    reader, path = tenant.new_key(access="read"), f"{bucket}/f"
    sender = {"tenant": tenant.name, "caller": f"key:{reader.name}"}
    assert_fields(record_of(reader, api, "GET", path), status=404, error=missing, reason=None, **sender)
    assert_fields(record_of(reader, api, "PUT", path), status=403, error=denied, reason=None, **sender)
    reader.token = reader.token[:-8] + "a" * 8
    assert_fields(
        record_of(reader, api, "GET", path), status=403 if api == "s3" else 401, tenant=None, caller=None
    )
    assert not [line for line in server.logs().split("\n") if "request failed" in line and bucket in line]


@both_apis
def test_disconnects_are_recorded(server, tenant, bucket, api):
    tenant.file("PUT", f"{bucket}/down", data=LARGE)
    with send(tenant, api, "GET", f"{bucket}/down") as connection:
        response = connection.getresponse()
        response.read(1)
    download = server.record(response)
    assert_fields(download, status=200, error="connection_closed", reason=None)
    assert 0 < download["sent_bytes"] < len(LARGE)
    with send(tenant, api, "PUT", f"{bucket}/up", SMALL, sent_bytes=1000):
        pass
    upload = server.record(path=target_of(api, f"{bucket}/up"))
    assert upload["status"] in (400, 499) and upload["error"] and upload["reason"] is None, upload


def test_lost_volume_server_is_logged_with_the_request_id(tmp_path):
    with Cluster(tmp_path / "cluster") as cluster, ThreadPoolExecutor() as pool:
        tenant = Tenant(cluster)
        path = f"{tenant.new_bucket()}/f"
        # More than the gateway reads ahead.
        tenant.file("PUT", path, data=os.urandom(48 * MIB))
        with send(tenant, "s3", "GET", path) as connection:
            response = connection.getresponse()
            cluster.group.kill(["volumes"])
            failures = [pool.submit(record_of, tenant, api, "GET", path) for api in ("native", "s3")]
            with pytest.raises((IncompleteRead, ConnectionResetError)):
                response.read()
        records = [cluster.record(response), *(failure.result() for failure in failures)]
        outcomes = [(record["status"], record["error"]) for record in records]
        assert outcomes == [(200, "response_aborted"), (503, "unavailable"), (503, "ServiceUnavailable")]
        for record in records:
            assert record["reason"]
            assert tenant.name in cluster.log_line("request failed", record)
        eventually(lambda: metric(cluster, "hay_tenant_errors_total", tenant=tenant.name, side="server") == 3)


@pytest.mark.parametrize(("process", "phase"), [("volumes", "volumes"), ("filer", "metadata")])
def test_paused_server_is_named(server, tenant, bucket, process, phase):
    tenant.file("PUT", f"{bucket}/down", data=SMALL)
    started = []
    with server.paused(process):
        for api in ("native", "s3"):
            started.append(send(tenant, api, "GET", f"{bucket}/down"))
            started.append(send(tenant, api, "PUT", f"{bucket}/{api}", os.urandom(len(SMALL))))
        pause(server)
    for request in started:
        with request as connection:
            assert_waited_for(server, finish(server, connection), phase)


@both_apis
def test_slow_client_is_named(server, tenant, bucket, api):
    tenant.file("PUT", f"{bucket}/down", data=LARGE)
    with (
        send(tenant, api, "PUT", f"{bucket}/up", SMALL, sent_bytes=1000) as upload,
        send(tenant, api, "GET", f"{bucket}/down") as download,
    ):
        response = download.getresponse()
        pause(server)
        upload.send(SMALL[1000:])
        assert response.read() == LARGE
        assert_waited_for(server, finish(server, upload), "client")
        assert_waited_for(server, server.record(response), "client")


@both_apis
def test_bandwidth_limit_is_named(server, tenant, bucket, api):
    tenant.file("PUT", f"{bucket}/down", data=SMALL)
    limits = f"tenants/{tenant.name}/limits"
    tenant.admin("PUT", limits, json={"read_bytes_per_s": 1024, "write_bytes_per_s": 1024})
    # The gateway reads the limits for the first request of a key.
    tenant.new_key().native("GET", "whoami")
    with (
        send(tenant, api, "PUT", f"{bucket}/up", SMALL) as upload,
        send(tenant, api, "GET", f"{bucket}/down") as download,
    ):
        pause(server)
        tenant.admin("PUT", limits, json={})
        tenant.new_key().native("GET", "whoami")
        for connection in (upload, download):
            assert_waited_for(server, finish(server, connection), "admission")


def test_refusals_are_throttling_and_each_is_logged_or_counted(server, tenant, bucket):
    tenant.admin("PUT", f"tenants/{tenant.name}/limits", json={"requests_per_s": 1})
    key = tenant.new_key()
    key.native("GET", "whoami")
    with ThreadPoolExecutor(40) as pool:
        responses = list(pool.map(lambda _: key.request("GET", f"/{bucket}"), range(40)))
    refusals = [server.record(response) for response in responses if error_code(response) == "SlowDown"]
    log = server.logs()
    logged = [record for record in refusals if record["request_id"] in log]
    assert tenant.name in server.log_line("request throttled", logged[0])
    assert (
        metric(server, "hay_gateway_records_dropped_total", log="server") >= len(refusals) - len(logged) > 0
    )
    eventually(
        lambda: (metric(server, "hay_tenant_throttled_total", tenant=tenant.name) or 0) >= len(refusals)
    )
    assert metric(server, "hay_tenant_errors_total", tenant=tenant.name) == 0


@both_apis
def test_names_stay_text_on_one_line(server, tenant, bucket, api):
    path = f'{bucket}/é"}}\r\n{{"status":1}}\x1b[2J\\ end-of-name'
    assert record_of(tenant, api, "GET", path)["path"] == target_of(api, path)
    assert len(record_of(tenant, api, "GET", f"{bucket}/{'é' * 1500}")["path"].encode()) <= 2048
    # A new key has to wait for the filer, even if the name is invalid.
    key = tenant.new_key()
    with server.paused("filer"):
        request = send(key, api, "GET", path)
        pause(server)
    with request as connection:
        line = server.log_line("request slow", finish(server, connection))
    assert "end-of-name" in line and line.isprintable()


def test_links_are_named_and_no_secret_is_recorded(server, tenant, bucket):
    tenant.s3.put_object(Bucket=bucket, Key="f", Body=b"x", ACL="public-read")
    link = tenant.native("POST", "public-links", json={"path": f"/{bucket}/f"}).json()["url"]
    presigned = tenant.s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "f"})
    unsigned, query = presigned.split("?")
    for url, caller in [
        (server.native_url + link, "link of key:main"),
        (presigned, "link of key:main"),
        (unsigned, "anonymous"),
    ]:
        assert_fields(
            server.record(requests.get(url, timeout=60)), status=200, tenant=tenant.name, caller=caller
        )
    for mistake in (unsigned + quote(f"?{query}"), server.native_url + quote(link), f"{presigned}0"):
        assert server.record(requests.get(mistake, timeout=60))["error"]
    written = server.access_log.read_text() + server.logs()
    for secret in (tenant.token, server.admin_token, link[-20:], *parse_qs(query)["X-Amz-Signature"]):
        assert secret not in written


def test_rotation_starts_a_new_file(server, tenant):
    before = server.record(tenant.native("GET", "whoami"))
    rotated = server.access_log.rename(server.directory / "rotated.jsonl")
    after = server.record(tenant.native("GET", "whoami"))
    assert before in json_lines(rotated) and after not in json_lines(rotated)
    assert server.access_log.stat().st_mode & 0o007 == 0


def test_blocked_log_drops_records_and_blocks_no_request(new_server, tmp_path):
    fifo, count = tmp_path / "fifo", 500
    os.mkfifo(fifo)
    options = {"postgres": False, "https": False}
    # Opening it only for reading would wait for a writer.
    with (
        open(os.open(fifo, os.O_RDWR), "rb") as reader,
        new_server("--access-log", fifo, **options) as server,
    ):

        def overflow():
            head = b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\n"
            with socket.create_connection(("127.0.0.1", urlsplit(server.native_url).port), 60) as connection:
                connection.sendall((head + b"\r\n") * (count - 1) + head + b"Connection: close\r\n\r\n")
                assert connection.makefile("rb").read().count(b"HTTP/1.1 200") == count
            return metric(server, "hay_gateway_records_dropped_total", log="access")

        eventually(overflow)
        tenant = Tenant(server)
        tenant.file("PUT", "f", data=SMALL)
        assert tenant.file("GET", "f").content == SMALL
        assert len({json.loads(reader.readline())["request_id"] for _ in range(count)}) == count
        (process,) = server.group.processes
        process.child.terminate()
        assert process.child.wait(60) == 0
        assert "the access log is blocked" in server.logs()
