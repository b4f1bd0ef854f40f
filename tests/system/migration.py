"""Runs `hay migrate`, disturbs its requests, and reads both stores independently of it."""

import hashlib
import http.client
import json
import os
import ssl
import subprocess
import threading
from collections import defaultdict
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from urllib.parse import urlsplit

from servers import hay_binary

# MinIO can send more headers than Python's default limit of 100.
http.client._MAXHEADERS = 1000

ATTRIBUTES = ["ETag", "Metadata", "ContentType", "ContentEncoding", "ContentLanguage", "ContentDisposition"]
ATTRIBUTES += ["CacheControl", "ExpiresString", "StorageClass", "ObjectLockMode", "ObjectLockRetainUntilDate"]


class Proxy(ThreadingHTTPServer):
    """Forwards requests unchanged. `hook` sees each exchange after the store has answered.

    It may change the `status`, `headers` or `body` of the response, or set `status` to None to lose it.
    """

    request_queue_size = 128

    def __init__(self, url, ca_file=None):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.upstream = urlsplit(url)
        self.tls = ssl.create_default_context(cafile=ca_file) if ca_file else None
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.methods = set()
        self.hook = None
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        address, tls = self.server.upstream.netloc, self.server.tls
        self.store = (
            http.client.HTTPSConnection(address, context=tls) if tls else http.client.HTTPConnection(address)
        )
        # The tests kill both ends.
        with suppress(OSError, http.client.HTTPException):
            super().handle()
        self.store.close()

    def forward(self):
        self.server.methods.add(self.command)
        length = int(self.headers.get("content-length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionAbortedError
        self.store.request(self.command, self.path, body or None, dict(self.headers))
        response = self.store.getresponse()
        exchange = SimpleNamespace(method=self.command, path=self.path, status=response.status)
        exchange.request_headers = self.headers
        exchange.headers = {name.lower(): value for name, value in response.getheaders()}
        exchange.body = response.read()
        if hook := self.server.hook:
            hook(exchange)
        if exchange.status is None:
            raise ConnectionAbortedError
        exchange.headers.pop("transfer-encoding", None)
        if self.command != "HEAD":
            exchange.headers["content-length"] = len(exchange.body)
        self.send_response_only(exchange.status)
        for name, value in exchange.headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(exchange.body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


class Migration:
    """A migration into `tenant`, with a `Proxy` in front of each store."""

    def __init__(self, source, source_key, tenant, directory):
        server = tenant.server
        self.source, self.target = source, Proxy(server.s3_url, server.ca_file)
        self.tenant, self.directory = tenant, directory
        self.state = directory / f"hay-migrate-{tenant.name}"
        self.environment = {
            "HAY_SERVER": server.native_url,
            "HAY_TOKEN": server.admin_token,
            "HAY_SOURCE_ACCESS_KEY_ID": source_key.access_key_id,
            "HAY_SOURCE_SECRET_ACCESS_KEY": source_key.token,
        } | ({"HAY_CA_FILE": str(server.ca_file)} if server.ca_file else {})
        self.processes = []

    def start(self, *flags, source=None, to=None, tenant=None):
        command = [hay_binary(), "migrate", source or self.source.url, "--to", to or self.target.url]
        command += ["--tenant", tenant or self.tenant.name, "--json", *flags]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        self.processes.append(subprocess.Popen(command, cwd=self.directory, env=self.environment, **pipes))
        return self.processes[-1]

    def run(self, *flags, code=0, **options):
        process = self.start(*flags, **options)
        output, errors = process.communicate(timeout=240)
        assert process.returncode == code, errors + output
        for secret in ("HAY_TOKEN", "HAY_SOURCE_SECRET_ACCESS_KEY"):
            assert self.environment[secret] not in output + errors
        return json.loads(output)

    def refusal(self, *flags, code=1, **options):
        return self.run(*flags, code=code, **options)["error"]["message"]

    def kill_at(self, is_due, *flags):
        """Kills a run after the target has applied a request, and before the run learns of that."""

        def hook(exchange):
            if is_due(exchange):
                self.processes[-1].kill()
                exchange.status = None

        self.target.hook = hook
        process = self.start(*flags)
        output = process.communicate(timeout=240)
        self.target.hook = None
        assert process.returncode == -9, output

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        self.source.__exit__()
        self.target.__exit__()
        assert self.source.methods <= {"GET", "HEAD"}


def notes(report, kind="differences"):
    return "\n".join(f"{note['subject']}: {note['text']}" for note in report[kind])


def set_versioning(s3, bucket, status="Enabled"):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put_parts(s3, bucket, key, sizes, **options):
    """`sizes` maps each part's number to its size."""
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **options)["UploadId"]
    parts = [
        {
            "PartNumber": number,
            "ETag": s3.upload_part(**upload, PartNumber=number, Body=os.urandom(size))["ETag"],
        }
        for number, size in sizes.items()
    ]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def contents(s3, bucket):
    """The bytes and attributes of each key's versions, and then its delete markers, without their ids."""
    found = defaultdict(list)
    pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
    for kind in ("Versions", "DeleteMarkers"):
        for item in (item for page in pages for item in page.get(kind, [])):
            version = {"LastModified": item["LastModified"], "IsLatest": item["IsLatest"]}
            if kind == "Versions":
                name = {"Bucket": bucket, "Key": item["Key"], "VersionId": item["VersionId"]}
                response = s3.get_object(**name)
                version |= {attribute: response.get(attribute) for attribute in ATTRIBUTES}
                version["sha256"] = hashlib.sha256(response["Body"].read()).hexdigest()
                version["is_held"] = response.get("ObjectLockLegalHoldStatus") == "ON"
                version["is_encrypted"] = "ServerSideEncryption" in response
                version["tags"] = {
                    tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**name)["TagSet"]
                }
            found[item["Key"]].append(version)
    return dict(found)
