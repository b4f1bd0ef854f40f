"""Runs `hay mount` for tests."""

import errno
import json
import os
import random
import re
import select
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from socketserver import ThreadingTCPServer
from urllib.parse import urlsplit

import pytest
from bench import fuse
from bench.processes import Group

from harness import unique
from servers import hay_binary

LONG_POLL = rb"GET /api/nfs/changes\S*[?&]wait=[1-9]"
REQUEST_LINE = re.compile(rb"[A-Z]+ /\S* HTTP/1\.1")

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can set up this mount")


def environment(key):
    variables = {"HAY_SERVER": key.server.native_url, "HAY_TOKEN": key.token}
    return variables | ({"HAY_CA_FILE": str(key.server.ca_file)} if key.server.ca_file else {})


def traffic(tenant, direction):
    """The body bytes that the gateway has "sent" or "received"."""
    lines = tenant.admin("GET", "../../metrics").text.splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"hay_http_{direction}_bytes_total"))


@contextmanager
def gives(*names):
    """Expects one of these errnos."""
    with pytest.raises(OSError) as caught:
        yield
    assert caught.value.errno in [getattr(errno, name) for name in names], caught.value


def difference(found, expected):
    """Describes how two byte strings differ, if they do. Pytest's own comparison of large ones is slow."""
    if found == expected:
        return None
    offset = len(os.path.commonprefix([found, expected]))
    return f"found {len(found)} bytes, expected {len(expected)}; offset {offset} has {found[offset:][:16]}"


@dataclass
class Usage:
    """The request lines, except long polls of the change feed, and all bytes in both directions."""

    requests: list = field(default_factory=list)
    size_bytes: int = 0


class Proxy(ThreadingTCPServer):
    """A loopback proxy for the native API, which gives one mount an outage while `is_down` is set.

    The next request that starts with one of `loses_response_to` is applied. An outage then replaces its response.
    Each request and each response waits for half of `round_trip_ms` on average, so some overtake others.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, server, round_trip_ms=0):
        super().__init__(("127.0.0.1", 0), None)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.upstream_port = urlsplit(server.native_url).port
        self.tls = server.ca_file and ssl.create_default_context(cafile=server.ca_file)
        self.holds = {}
        self.delay_seconds = round_trip_ms / 2000
        self.usage = None
        self.usage_lock = threading.Lock()
        self.restore()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.is_down = True
        self.shutdown()
        self.server_close()

    def restore(self):
        self.loses_response_to = ()
        self.is_down = False

    @contextmanager
    def holding(self, pattern):
        """Delays the requests that match until the block ends. Yields an event that the first one sets."""
        arrived = threading.Event()
        released = threading.Event()
        self.holds[pattern] = arrived, released
        try:
            yield arrived
        finally:
            released.set()

    @contextmanager
    def counting(self):
        """Yields the `Usage` of the block."""
        self.usage = Usage()
        try:
            yield self.usage
        finally:
            with self.usage_lock:
                self.usage = None

    def count(self, data):
        with self.usage_lock:
            if self.usage:
                self.usage.size_bytes += len(data)
                if (line := REQUEST_LINE.match(data)) and not re.match(LONG_POLL, data):
                    self.usage.requests.append(line[0].decode())

    def wait_if_held(self, request):
        for pattern, (arrived, released) in self.holds.copy().items():
            if re.match(pattern, request):
                arrived.set()
                released.wait()

    def connect(self):
        upstream = socket.create_connection(("127.0.0.1", self.upstream_port))
        return self.tls.wrap_socket(upstream, server_hostname="127.0.0.1") if self.tls else upstream

    def finish_request(self, client, _):
        with suppress(OSError), self.connect() as upstream:
            peers = {client: upstream, upstream: client}
            for peer in peers:
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            loses_response = False
            previous_source = None
            while not self.is_down:
                for source in select.select(list(peers), [], [], 0.05)[0]:
                    if (data := receive(source)) is None:
                        continue
                    if source is client:
                        self.wait_if_held(data)
                        loses_response |= data.startswith(self.loses_response_to)
                    elif loses_response and self.loses_response_to and not data.startswith(b"HTTP/1.1 100"):
                        self.is_down = True
                    if self.is_down or not data:
                        return
                    if self.delay_seconds and source is not previous_source:
                        time.sleep(self.delay_seconds * random.uniform(0.5, 1.5))
                    previous_source = source
                    self.count(data)
                    peers[source].sendall(data)


def receive(readable):
    """Returns `None` if only a message of TLS itself has arrived."""
    readable.setblocking(False)
    try:
        return readable.recv(1 << 16)
    except ssl.SSLWantReadError:
        return None
    finally:
        readable.setblocking(True)


class Mount:
    """`mount / NAME` is a path in the mount.

    No signal interrupts a call into a stuck mount, so another process kills the mount after `seconds`.
    """

    def __init__(self, key, path="/", *flags, cache=None, proxy=None, seconds=240):
        self.group = Group(key.server.directory.parent.resolve() / unique("mount"))
        self.root, self.cache = self.group.directory / "files", cache or self.group.directory / "cache"
        self.root.mkdir()
        self.seconds = seconds
        command = [hay_binary(), "mount", path, self.root, "--cache-dir", self.cache, *flags]
        variables = {"HAY_SERVER": proxy.url, "HAY_TOKEN": key.token} if proxy else environment(key)
        self.group.start("mount", ["timeout", "-sKILL", seconds, *command], environment=variables)
        self.process = self.group.processes[0].child
        try:
            self.group.wait_for(lambda: fuse.require_mounted(self.root))
        except BaseException:
            self.close()
            raise

    def __truediv__(self, name):
        return self.root / name

    def log(self):
        return (self.group.directory / "mount.log").read_text()

    def pending(self):
        """The pending writes in the cache directory. The command gets neither a server nor a key."""
        command = [hay_binary(), "--json", "mount", "pending", "--cache-dir", self.cache]
        output = subprocess.check_output(command, env={"HOME": str(self.group.directory)}, timeout=60)
        return json.loads(output)["pending"]

    def shell(self, script, *arguments):
        """Runs a script in the mount, and returns its output."""
        done = subprocess.run(
            ["sh", "-ec", script, "sh", *map(str, arguments)],
            cwd=self.root,
            env={"PATH": os.environ["PATH"], "HOME": str(self.group.directory)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=self.seconds,
            check=False,
        )
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
        return done.stdout

    def kill(self):
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def close(self):
        self.kill()
        fuse.unmount(self.root)
        log = self.log()
        print(log)
        self.group.remove()
        assert "panicked" not in log
