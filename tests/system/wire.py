"""Runs `hay` through a proxy on loopback, which counts its requests and bytes and can interrupt them."""

import json
import re
import ssl
import subprocess
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import urlsplit

from servers import hay_binary


def connect(server):
    """A connection to the native API."""
    address = urlsplit(server.native_url).netloc
    if server.ca_file:
        return HTTPSConnection(address, timeout=60, context=ssl.create_default_context(cafile=server.ca_file))
    return HTTPConnection(address, timeout=60)


class Exchange(NamedTuple):
    request: str
    status: int
    size_bytes: int


class Wire(ThreadingHTTPServer):
    """The counts are those of the last command. Patterns are matched against "METHOD ROUTE RANGE".

    `before` and `after` map patterns to functions that run before and after the server gets the request. If one
    returns a status, or a status and a body, the client gets that as a gateway's, instead of the server's response.
    """

    request_queue_size = 128

    def __init__(self, key, directory):
        super().__init__(("127.0.0.1", 0), Handler)
        self.key, self.directory = key, directory
        self.before, self.after, self.exchanges = {}, {}, []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def run(self, *words, key=None, code=0, variables=()):
        """Runs a command, checks its exit code, and returns its output."""
        env = {"HAY_SERVER": f"http://127.0.0.1:{self.server_port}", "HAY_TOKEN": (key or self.key).token}
        env.update(variables)
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.exchanges = []
        self.child = subprocess.Popen(
            [hay_binary(), *words], cwd=self.directory, env=env, text=True, **streams
        )
        try:
            stdout, self.stderr = self.child.communicate(timeout=240)
        finally:
            self.kill_client()
        assert self.child.returncode == code, (words, stdout, self.stderr, self.exchanges[-10:])
        return stdout

    def hay(self, *words, **options):
        """Returns the command's summary."""
        return json.loads(self.run("--json", *words, **options))

    def kill_client(self):
        """As a hook, this also drops the request."""
        self.child.kill()
        self.child.wait()
        return 502

    def statuses(self, pattern):
        return [exchange.status for exchange in self.exchanges if re.match(pattern, exchange.request)]

    @property
    def moved_bytes(self):
        """Headers and bodies, in both directions."""
        return sum(exchange.size_bytes for exchange in self.exchanges)


def run_hook(hooks, request):
    for pattern, hook in list(hooks.items()):
        if re.match(pattern, request) and isinstance(result := hook(), int | tuple):
            status, body = result if isinstance(result, tuple) else (result, b"")
            return status, [("x-haystore-gateway", "?1;protocol=1")], body
    return None


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with closing(connect(self.server.key.server)) as self.upstream, suppress(ConnectionError):
            super().handle()

    def forward(self):
        wire, exchanges = self.server, self.server.exchanges
        request = f"{self.command} {self.path.removeprefix('/api/nfs/')} {self.headers.get('Range', '')}"
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionAbortedError
        response = run_hook(wire.before, request) or self.ask_server(body)
        status, headers, data = run_hook(wire.after, request) or response
        headers = {"content-length": len(data)} | dict(headers)
        headers.pop("transfer-encoding", None)
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"HTTP/1.1 {status} \r\n{lines}\r\n".encode("latin-1")
        size_bytes = sum(map(len, [self.raw_requestline, str(self.headers), body, head, data]))
        exchanges.append(Exchange(request, status, size_bytes))
        self.wfile.write(head)
        self.wfile.write(data)

    def ask_server(self, body):
        del self.headers["Expect"]
        self.upstream.request(self.command, self.path, body or None, dict(self.headers))
        response = self.upstream.getresponse()
        return response.status, response.getheaders(), response.read()

    do_GET = do_HEAD = do_PUT = do_POST = do_PATCH = do_DELETE = forward
