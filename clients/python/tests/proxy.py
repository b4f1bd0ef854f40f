"""A reverse proxy on loopback that records requests, counts their bytes and damages the real server's responses."""

import math
import re
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from haystore.filesystem import HayFileSystem


class Proxy(ThreadingHTTPServer):
    # A connection beyond the backlog would wait for a second.
    request_queue_size = 32

    def __init__(self, upstream, token):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = upstream.removeprefix("http://")
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.fs = HayFileSystem(server=self.url, token=token, retries=1)
        self.client = self.fs.client
        self.inject(None)
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def inject(self, fault, pattern="", times=math.inf):
        """Applies a fault to requests whose "METHOD PATH RANGE" matches, and clears the record of requests."""
        self.fault, self.pattern, self.times, self.requests = fault, pattern, times, []
        # The sizes of the bodies, in both directions.
        self.sizes = []
        # The body of the last POST to each path.
        self.posted = {}

    def count(self, pattern):
        return sum(bool(re.search(pattern, request)) for request in self.requests)


class Handler(BaseHTTPRequestHandler):
    def forward(self):
        proxy, fault = self.server, None
        request = f"{self.command} {self.path} {self.headers['Range']}"
        proxy.requests.append(request)
        if proxy.times and re.search(proxy.pattern, request):
            fault, proxy.times = proxy.fault, proxy.times - 1
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "POST":
            proxy.posted[self.path] = body
        if callable(fault):
            fault()
        if fault == "refuse":
            self.send_error(502)
            return
        with closing(HTTPConnection(proxy.upstream)) as upstream:
            body = flip(body) if fault == "corrupt request" else body
            path = "/api/nfs/unknown" if fault == "unknown route" else self.path
            upstream.request(self.command, path, body, dict(self.headers))
            response = upstream.getresponse()
            data = response.read()
        proxy.sizes.append(len(body) + len(data))
        if fault == "lose response":
            return
        # Without a length, the end of the connection looks like the end of the body.
        dropped = {"transfer-encoding", "content-length" if fault == "truncate silently" else ""}
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in dropped:
                self.send_header(name, value)
        if fault in ("truncate", "truncate silently"):
            data = data[: len(data) * 2 // 3]
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(flip(data) if fault == "corrupt" else data)

    do_GET = do_HEAD = do_PUT = do_POST = do_PATCH = do_DELETE = forward


def flip(data):
    return data[:-1] + bytes([data[-1] ^ 1])
