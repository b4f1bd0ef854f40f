"""Every client behind a real nginx that has its default limits, or answers in place of the gateway."""

import json
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from harness import MIB, Tenant, unique
from migration import Migration, Proxy
from mounts import gives
from observed import eventually
from servers import ROOT, Server, hay_binary
from test_proxies import nginx

# The first segment of a path selects a behaviour. The other paths have an outage while the file `away` exists.
CONFIGURATION = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log access.log;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    root .; default_type text/html; proxy_http_version 1.1;
    add_header X-Request-Id $request_id always; add_header Cache-Control no-store always;
    server {{
        listen {plain};
        location /missing/ {{ return 404 "404 page not found"; }}
        location /page/ {{ return 200 "<html>Down for maintenance"; }}
        location /denied/ {{ return 403; }}
        location /sign-in/ {{ return 302 /start?state=secret; }}
        location /secure/ {{ return 308 https://$http_host$request_uri; }}
        location /older/ {{ proxy_pass http://{native}/; proxy_hide_header X-Haystore-Gateway; }}
        location /unnumbered/ {{
            proxy_pass http://{native}/; proxy_hide_header X-Haystore-Gateway;
            add_header X-Haystore-Gateway ?1 always;
        }}
        location /own-id/ {{ proxy_pass http://{native}/; proxy_hide_header X-Request-Id; }}
        location /error-pages/ {{
            proxy_pass http://{native}/; proxy_intercept_errors on; error_page 404 /missing/;
        }}
        location /tiny/ {{ proxy_pass http://{native}/; client_max_body_size 100k; }}
        location /slow-408/ {{
            client_max_body_size 0;
            if ($content_length ~ "^[0-9]{{7}}") {{ return 408 "too slow"; }}
            proxy_pass http://{native}/;
        }}
        location /slow-504/ {{
            client_max_body_size 0;
            if ($content_length ~ "^[0-9]{{7}}") {{ return 504 "too slow"; }}
            proxy_pass http://{native}/;
        }}
        location /reset/ {{
            client_max_body_size 0;
            if ($content_length ~ "^[2-9][0-9]{{6}}") {{ return 444; }}
            proxy_pass http://{native}/;
        }}
        location / {{
            if (-f $document_root/away) {{ return 404 "404 page not found"; }}
            proxy_pass http://{native};
        }}
    }}
    server {{
        listen {secure};
        proxy_set_header Host $http_host;
        location / {{
            set $fault "";
            if (-f $document_root/away) {{ set $fault $uri; }}
            if ($fault ~ ^/data/) {{ return 404; }}
            proxy_pass http://{s3};
            proxy_hide_header X-Amz-Request-Id;
        }}
    }}
}}
"""
OUTAGES = {"missing": "route", "page": "maintenance", "denied": "sign-in", "sign-in": "redirects"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("answers") / "server") as server:
        yield server


@pytest.fixture(scope="module")
def front(server):
    with nginx(server, 0, CONFIGURATION) as front:
        yield front


@contextmanager
def outage(front):
    (front.directory / "away").touch()
    try:
        yield
    finally:
        (front.directory / "away").unlink()


@pytest.fixture
def run(front, tenant, tmp_path):
    def run(behaviour, *command, code=0, data=b""):
        variables = {
            "HAY_SERVER": f"{front.http}/{behaviour}",
            "HAY_TOKEN": tenant.token,
            "HOME": str(tmp_path),
            "PYTHONPATH": str(ROOT / "clients/python/src"),
        }
        done = subprocess.run(
            command, cwd=tmp_path, env=variables, input=data, capture_output=True, check=False
        )
        assert done.returncode == code, (behaviour, command, done.stderr)
        return SimpleNamespace(stdout=done.stdout, stderr=done.stderr.decode())

    return run


@pytest.fixture
def hay(run):
    return lambda behaviour, line, **options: run(behaviour, hay_binary(), *line.split(), **options)


def concurrently(function, cases):
    """Each command spends some seconds waiting between its retries."""
    with ThreadPoolExecutor(len(cases)) as pool:
        list(pool.map(lambda case: function(*case), cases))


def test_the_cli_reports_an_outage(hay, tenant, tmp_path):
    tenant.file("PUT", "f", data=b"data")
    (tmp_path / "mnt").mkdir()

    def check(behaviour, line, advice):
        done = hay(behaviour, line, code=5)
        assert advice in done.stderr and "secret" not in done.stderr and not done.stdout
        assert ("0.5.0 or later" in done.stderr) == (behaviour in ("older", "unnumbered"))

    lines = ["stat /f", "cat /f", "rm /f", "mkdir /d", "put - /g", "mount / mnt", "wait --timeout 0s"]
    cases = [(behaviour, line, advice) for behaviour, advice in OUTAGES.items() for line in lines]
    cases += [("error-pages", "stat /absent", "proxy_intercept_errors"), ("secure", "ls /", "use https://")]
    # Release 0.4.0 marks its responses without a protocol number, and earlier ones do not mark them.
    cases += [("unnumbered", line, "runs release 0.4.0") for line in ("stat /f", "cat /f", "mount / mnt")]
    cases += [("older", "stat /f", "a proxy removes the header")]
    concurrently(check, cases)


def test_gateways_are_recognised_whatever_the_proxy_does_to_request_ids(hay, tenant):
    hay("own-id", "put - /f", data=b"data")
    assert hay("own-id", "cat /f").stdout == b"data"
    hay("own-id", "stat /absent", code=3)


def test_the_mount_reports_an_outage(front, tenant, new_mount):
    tenant.file("PUT", "d/f", data=b"data")
    mount = new_mount(tenant, "/", "--io-timeout", "1s", proxy=SimpleNamespace(url=front.http))
    with outage(front), gives("EIO"):
        (mount / "d/f").unlink()

    def is_readable():
        try:
            return (mount / "d/f").read_bytes() == b"data"
        except OSError as error:
            assert not isinstance(error, FileNotFoundError)

    eventually(is_readable)


PYTHON_CLIENT = """
import os, pytest
from haystore import errors
from haystore.filesystem import HayFileSystem

def behind(behaviour):
    return HayFileSystem(server=os.environ["HAY_SERVER"] + behaviour, token=os.environ["HAY_TOKEN"], retries=0)

# Behind "older", the writes reach the server, so they must not name the file.
for behaviour in ("missing", "page", "denied", "sign-in", "older"):
    fs = behind(behaviour)
    for call in (fs.exists, fs.isfile, fs.glob, fs.cat_file, fs.rm_file, fs.touch, lambda p: list(fs.walk(p))):
        with pytest.raises(errors.ProxyError):
            call("other")
assert behind("own-id").cat_file("f") == b"data" and not behind("own-id").exists("absent")
with pytest.raises(errors.ApiError, match="use https://"):
    behind("secure").exists("f")
for behaviour, setting in [("", "client_max_body_size"), ("reset", "client_max_body_size"), ("slow-408", "readTimeout")]:
    with pytest.raises(errors.HaystoreError, match=setting):
        behind(behaviour).pipe_file("large", bytes(3_000_000))
"""


def test_python_reports_outages_and_limits(run, tenant):
    tenant.file("PUT", "f", data=b"data")
    run("", sys.executable, "-Bc", PYTHON_CLIENT)


def test_uploads_pass_the_limits_in_smaller_requests(hay, tenant, tmp_path):
    def check(behaviour, size, is_stream):
        name, data = unique("f"), random.randbytes(size)
        (tmp_path / name).write_bytes(data)
        hay(behaviour, f"put {'-' if is_stream else name} /{name}", data=data if is_stream else b"")
        assert tenant.file("GET", name).content == data

    cases = [
        ("", size, is_stream) for size in (3_000_000, 8 * MIB, 17 * MIB + 5) for is_stream in (False, True)
    ]
    concurrently(
        check, [*cases, ("slow-408", MIB, False), ("slow-504", MIB, True), ("reset", 3_000_000, False)]
    )
    assert tenant.native("GET", "uploads").json()["uploads"] == []


def test_compressed_chunks_do_not_hide_the_limit(hay, tenant, tmp_path):
    data = bytes(8 * MIB) + random.randbytes(2 * MIB)
    (tmp_path / "f").write_bytes(data)
    for source, stdin in [("f", b""), ("-", data)]:
        hay("", f"put --force --bandwidth 100MiB {source} /f", data=stdin)
        assert tenant.file("GET", "f").content == data
    assert tenant.native("GET", "uploads").json()["uploads"] == []


def test_a_stream_is_compressed_after_its_first_block(hay, tenant):
    data = bytes(10 * MIB)
    summary = json.loads(hay("", "--json put --bandwidth 50MiB - /f", data=data).stdout)
    assert 8 * MIB <= summary["sent_bytes"] < 10 * MIB
    assert tenant.file("GET", "f").content == data


def test_an_upload_in_smaller_chunks_resumes_although_it_fills_the_quota(hay, tenant, tmp_path):
    data = random.randbytes(9 * MIB)
    (tmp_path / "f").write_bytes(data)
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 12 * MIB})
    request = {"path": "f", "total_size": len(data), "chunk_size": MIB}
    upload = tenant.native("POST", "upload/init", json=request).json()["upload_id"]
    for number in range(8):
        tenant.native("PUT", f"upload/{upload}/chunk/{number}", data=data[number * MIB :][:MIB])
    hay("", "put f /f")
    assert tenant.file("GET", "f").content == data
    assert tenant.native("GET", "uploads").json()["uploads"] == []


def test_sync_learns_the_limit_and_then_finds_nothing_changed(hay, front, tmp_path):
    (tmp_path / "d").mkdir()
    for name in "abc":
        (tmp_path / "d" / name).write_bytes(random.randbytes(MIB + 1))
    assert hay("", "sync --jobs 1 d hay:/learnt").stderr.count("client_max_body_size") == 1
    assert (front.directory / "access.log").read_text().count("PUT /api/nfs/files/learnt/") <= 2
    assert json.loads(hay("", "--json sync d hay:/learnt").stdout)["changes"] == []


def test_an_upload_that_cannot_pass_names_the_setting(hay, tenant, tmp_path):
    (tmp_path / "f").write_bytes(random.randbytes(2 * MIB))
    tenant.file("PUT", "log", data=b"data")
    for behaviour, line in [("tiny", "put f /f"), ("", "put --append f /log")]:
        assert "client_max_body_size" in hay(behaviour, line, code=1).stderr.splitlines()[-1]
    assert tenant.native("GET", "uploads").json()["uploads"] == []


def test_migration_waits_for_a_source_behind_a_proxy(front, server, tenant, tmp_path):
    """The proxy also hides the store's request IDs, which some stores do not send."""
    old = Tenant(server)
    old.s3.create_bucket(Bucket="data")
    old.s3.put_object(Bucket="data", Key="page", Body=b"<html>", ContentType="text/html")
    source = front.https.replace("https", "http")
    log = front.directory / "access.log"
    with Migration(Proxy(server.s3_url, None), old, tenant, tmp_path) as migration:
        with outage(front):
            process = migration.start(source=source)
            eventually(lambda: log.read_text().count('"HEAD /data/page HTTP/1.1" 404') > 1)
        output = process.communicate(timeout=240)
        assert process.returncode == 0, output
    assert tenant.s3.get_object(Bucket="data", Key="page")["Body"].read() == b"<html>"


def test_the_pages_report_outages_and_pass_the_limit(front, tenant, browser):
    def evaluate(script):
        return browser("execute/sync", script=f"return (async () => {{ {script} }})()", args=[tenant.token])

    browser("url", url=f"{front.http}/ui/upload")
    evaluate("""
        const { call } = await import('/ui/console/lib/api.js');
        const { Transport } = await import('/ui/console/lib/upload-transport.js');
        const token = arguments[0], owner = { token, me: await call('GET whoami', { token }) };
        window.remove = () => call('DELETE files/{path}', { params: { path: 'large' }, token });
        window.upload = () => new Transport(new File([new Uint8Array(3e6)], 'large'), '/large', {})
            .attempt(owner, new AbortController().signal, () => {});
        await upload();""")
    assert tenant.file("GET", "large").content == bytes(3_000_000)
    with outage(front):
        codes = evaluate("return Promise.all([remove(), upload()].map((done) => done.catch((e) => e.code)))")
    assert codes == ["unreachable"] * 2

    link = tenant.native("POST", "presign", json={"path": "linked", "method": "upload"}).json()["url"]
    browser("url", url=front.http + link)
    evaluate("upload(new File([new Uint8Array(3e6)], 'large'))")
    eventually(lambda: "client_max_body_size" in evaluate("return statusText.textContent"))
