"""The client's address and scheme behind a real nginx. Each party has its own loopback address."""

import os
import shutil
import socket
import ssl
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPSConnection
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from bench.processes import Group, free_address

from harness import Tenant
from observed import Cluster, assert_fields, eventually
from test_access import put_policy, statement
from test_key_policies import limited
from test_sessions import allow, deny, session
from test_webhooks import Target

# As on Kubernetes, the proxy is in the internal network.
INTERNAL = {"aws:SourceIp": "127.0.0.0/24"}
PROXY, INSIDE, OUTSIDE = "127.0.0.2", "127.0.0.5", "127.9.9.9"
FORGED = [
    [],
    [("X-Forwarded-For", INSIDE)],
    [("X-Forwarded-For", f"{INSIDE}, {PROXY}")],
    [("X-Forwarded-For", INSIDE), ("X-Forwarded-For", INSIDE)],
    [("X-Forwarded-For", "\xff,,")],
    [("X-Real-IP", INSIDE), ("Forwarded", f"for={INSIDE};proto=https")],
]
FORWARDING = {
    "X-Forwarded-For": INSIDE,
    "X-Forwarded-Proto": "https",
    "X-Forwarded-Host": "store.test",
    "X-Real-IP": INSIDE,
    "Forwarded": f"for={INSIDE}",
    "Via": "1.1 proxy",
}
BLOCKED = {"aws:SourceIp": f"{OUTSIDE}/32"}
TRUE_INSIDE = [
    {"IpAddress": INTERNAL},
    {"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}},
    {"IpAddressIfExists": INTERNAL},
    {"NotIpAddress": BLOCKED},
    {"NotIpAddressIfExists": BLOCKED},
    {"StringNotEquals": {"aws:SourceIp": OUTSIDE}},
    {"Null": {"aws:SourceIp": "false"}},
]
FALSE_INSIDE = [
    {"IpAddress": BLOCKED},
    {"IpAddressIfExists": BLOCKED},
    {"NotIpAddress": INTERNAL},
    {"NotIpAddressIfExists": INTERNAL},
    {"StringEquals": {"aws:SourceIp": OUTSIDE}},
    {"Null": {"aws:SourceIp": "true"}},
]
CONFIGURATION = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    upstream native {{ server {native}; keepalive 1; }}
    upstream s3 {{ server {s3}; keepalive 1; }}
    server {{
        listen {plain}; listen {secure} ssl;
        ssl_certificate tls.crt; ssl_certificate_key tls.key;
        proxy_bind {proxy};
        proxy_http_version 1.1;
        proxy_set_header Connection "";
        proxy_set_header Host $http_host;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header X-Forwarded-Proto $scheme;
        location /api/ {{ proxy_pass http://native; }}
        location / {{ proxy_pass http://s3; }}
    }}
}}
"""


@contextmanager
def nginx(server, gateway, configuration=CONFIGURATION):
    """Serves both APIs of one gateway. By default, all clients share one upstream connection for each API."""
    program = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
    if not program:
        pytest.skip("nginx is not installed; run `scripts/setup.sh tests`")
    directory = server.directory / "nginx"
    group = Group(directory)
    try:
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy"
        group.run("openssl", f"{command} -keyout tls.key -out tls.crt".split())
        plain, secure = free_address(), free_address()
        native, s3 = (urlsplit(urls[gateway]).netloc for urls in (server.native_urls, server.s3_urls))
        text = configuration.format(native=native, s3=s3, plain=plain, secure=secure, proxy=PROXY)
        (directory / "nginx.conf").write_text(text)
        group.start("nginx", [program, "-p", directory, "-c", "nginx.conf", "-e", "error.log"])
        group.wait_for(lambda: socket.create_connection(tuple(secure.split(":"))).close())
        yield SimpleNamespace(http=f"http://{plain}", https=f"https://{secure}", directory=directory)
    finally:
        group.remove()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("proxies") / "cluster", "--trusted-proxies", PROXY) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def front(server):
    with nginx(server, 0) as urls:
        yield urls


def send(url, source, target, headers=(), method="GET", body=b""):
    """Sends a request from the address `source`. `headers` are pairs, so that a name can repeat."""
    options = {"source_address": (source, 0), "timeout": 60}
    if url.startswith("https"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = HTTPSConnection(urlsplit(url).netloc, context=context, **options)
    else:
        connection = HTTPConnection(urlsplit(url).netloc, **options)
    with closing(connection):
        connection.putrequest(method, target, skip_host="Host" in dict(headers))
        for name, value in [*headers, ("Content-Length", len(body))]:
            connection.putheader(name, value)
        connection.endheaders(body)
        response = connection.getresponse()
        return SimpleNamespace(status=response.status, headers=response.headers, body=response.read())


def signed(key, api, method, path, body=b""):
    """The target and the headers of a request for a file."""
    if api == "native":
        return f"/api/nfs/files/{path}", [("Authorization", f"Bearer {key.token}")]
    host = urlsplit(key.server.s3_url).netloc
    return f"/{path}", [("Host", host), *key.sign(method, f"/{path}", body).items()]


def restrict(tenant, bucket, effect, **condition):
    tenant.file("PUT", f"{bucket}/f", data=b"x")
    put_policy(tenant.s3, bucket, statement(effect, "*", "s3:GetObject", f"{bucket}/*", Condition=condition))


def proxy_warnings(tenant):
    warnings = tenant.admin("GET", "cluster/status").json()["warnings"]
    return [warning for warning in warnings if "--trusted-proxies" in warning]


def test_only_insiders_read_an_internal_bucket(server, front, tenant, bucket):
    restrict(tenant, bucket, "Allow", IpAddress=INTERNAL)
    for url in (front.https, server.s3_url):
        for forged in FORGED:
            statuses = [send(url, source, f"/{bucket}/f", forged).status for source in (INSIDE, OUTSIDE)]
            is_known = url == front.https or not forged
            assert statuses == [200 if is_known else 403, 403], (url, forged)
    assert not proxy_warnings(tenant)


def statuses_with_unknown_address(server, api, target, headers):
    """From a sender that is not trusted, with each kind of header, and from a proxy that names no client."""
    requests = [(INSIDE, [(name, value)]) for name, value in FORWARDING.items()] + [(PROXY, [])]
    url = getattr(server, f"{api}_url")
    return {send(url, source, target, [*headers, *more]).status for source, more in requests}


@pytest.mark.parametrize("api", ["native", "s3"])
def test_every_denial_matches_an_unknown_address(server, tenant, bucket, api):
    target, headers = signed(tenant, api, "GET", f"{bucket}/f")
    for condition in FALSE_INSIDE:
        restrict(tenant, bucket, "Deny", **condition)
        assert send(getattr(server, f"{api}_url"), INSIDE, target, headers).status == 200, condition
        assert statuses_with_unknown_address(server, api, target, headers) == {403}, condition
    # The statement's other conditions still count.
    restrict(tenant, bucket, "Deny", NotIpAddress=INTERNAL, Bool={"aws:SecureTransport": "true"})
    assert statuses_with_unknown_address(server, api, target, headers) == {200}


def test_no_allow_matches_an_unknown_address(server, tenant, bucket):
    for condition in TRUE_INSIDE:
        restrict(tenant, bucket, "Allow", **condition)
        assert send(server.s3_url, INSIDE, f"/{bucket}/f").status == 200, condition
        assert statuses_with_unknown_address(server, "s3", f"/{bucket}/f", []) == {403}, condition


@pytest.mark.parametrize("holder", ["key", "session"])
def test_policies_of_keys_and_sessions_refuse_an_unknown_address(server, tenant, bucket, holder):
    tenant.file("PUT", f"{bucket}/f", data=b"x")
    policies = [[allow("s3:*", "*", Condition=condition)] for condition in TRUE_INSIDE]
    policies += [[allow("s3:*", "*"), deny("s3:*", "*", Condition=condition)] for condition in FALSE_INSIDE]
    for statements in policies:
        s3 = limited(tenant, *statements).s3 if holder == "key" else session(tenant, *statements)
        url = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "f"}))
        target = f"{url.path}?{url.query}"
        assert send(server.s3_url, INSIDE, target).status == 200, statements
        assert statuses_with_unknown_address(server, "s3", target, []) == {403}, statements


@pytest.mark.parametrize("api", ["native", "s3"])
def test_an_unnamed_client_does_not_get_the_address_of_the_proxy(server, tenant, bucket, api):
    restrict(tenant, bucket, "Deny", NotIpAddress=INTERNAL)
    target, headers = signed(tenant, api, "GET", f"{bucket}/f")

    def status(*lines):
        forwarded = [("X-Forwarded-For", line) for line in lines]
        return send(getattr(server, f"{api}_url"), PROXY, target, headers + forwarded).status

    assert status(OUTSIDE, f"[::ffff:{INSIDE}]:4711", PROXY) == 200
    assert [status(), status(PROXY), status(INSIDE, "unknown"), status(INSIDE, OUTSIDE)] == [403] * 4


@pytest.mark.parametrize("api", ["native", "s3"])
def test_a_denial_of_plain_http_admits_https_clients(server, front, tenant, bucket, api):
    restrict(tenant, bucket, "Deny", Bool={"aws:SecureTransport": "false"})
    target, headers = signed(tenant, api, "GET", f"{bucket}/f")
    assert send(front.https, OUTSIDE, target, headers).status == 200
    for url in (front.http, getattr(server, f"{api}_url")):
        assert send(url, OUTSIDE, target, [*headers, ("X-Forwarded-Proto", "https")]).status == 403


@pytest.mark.parametrize("api", ["native", "s3"])
def test_records_and_events_name_the_client(server, front, tenant, bucket, api):
    with Target(tenant) as receiver:
        receiver.watch(f"/{bucket}")
        response = send(front.https, OUTSIDE, *signed(tenant, api, "PUT", f"{bucket}/f", b"x"), "PUT", b"x")
        (event,) = eventually(receiver.records)
    assert event["requestParameters"] == {"sourceIPAddress": OUTSIDE}
    assert_fields(server.record(response), client=OUTSIDE, scheme="https", peer=PROXY)


def test_a_returned_url_has_the_scheme_of_the_client(front, tenant, s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="f")["UploadId"]
    etag = s3.upload_part(Bucket=bucket, Key="f", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    request = signed(tenant, "s3", "POST", f"{bucket}/f?uploadId={upload}", body)
    assert b"<Location>https://" in send(front.https, OUTSIDE, *request, "POST", body).body


def test_the_status_warns_of_an_untrusted_proxy_at_another_gateway(tmp_path):
    with Cluster(tmp_path / "cluster") as server, nginx(server, 1) as front:
        tenant = Tenant(server)
        bucket = tenant.new_bucket()
        restrict(tenant, bucket, "Allow", IpAddress=INTERNAL)
        assert not proxy_warnings(tenant)
        assert send(front.https, OUTSIDE, f"/{bucket}/f").status == 403
        (warning,) = eventually(lambda: proxy_warnings(tenant))
        assert f"{tenant.name}:{bucket}" in warning
        tenant.s3.delete_bucket_policy(Bucket=bucket)
        assert not proxy_warnings(tenant)
