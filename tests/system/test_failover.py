"""A request that a gateway sends to two filers in turn."""

import contextlib
import re
import socket
import threading

import requests
from bench.processes import free_address

from servers import Server


class Relay:
    """Forwards a loopback port to another while `is_open` is set."""

    def __init__(self, port):
        self.is_open = threading.Event()
        self.is_open.set()
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept, args=(port,), daemon=True).start()

    def _accept(self, port):
        with contextlib.suppress(OSError):
            while True:
                ends = self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for pair in ends, ends[::-1]:
                    threading.Thread(target=self._copy, args=pair, daemon=True).start()

    def _copy(self, source, target):
        with contextlib.suppress(OSError), source:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                self.is_open.wait()
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class RelayedCluster(Server):
    """Each filer reaches the database through a relay. A third gateway uses both filers."""

    def _start_cluster(self, gateways, filer_flags):
        self.relays = []
        super()._start_cluster(gateways, filer_flags)
        first, second = (self._commands[f"gateway-{n}"][0] for n in range(2))
        address, master = free_address(), first[first.index("--masters") + 1]
        flags = ["--http", address, "--masters", master, "--filers", f"{first[-1]},{second[-1]}"]
        self._start("gateway-2", ["gateway", "--cluster-key", "cluster.key", *flags])
        self.native_urls.append(f"http://{address}")

    def _start(self, name, arguments, environment=None):
        if environment:
            before, port, after = re.split(r"(?<=[:=])(\d{4,5})\b", environment["HAY_POSTGRES_URL"])
            self.relays.append(Relay(int(port)))
            environment = {"HAY_POSTGRES_URL": f"{before}{self.relays[-1].listener.getsockname()[1]}{after}"}
        super()._start(name, arguments, environment)


def test_refused_delete_is_not_applied_later_by_a_stalled_filer(server):
    directory = server.directory.with_name("relayed")
    with RelayedCluster(directory, postgres=True, distributed=True) as cluster:

        def send(gateway, method, path, data=None):
            url = f"{cluster.native_urls[gateway]}/api/nfs/files/{path}"
            headers = {"Authorization": f"Bearer {cluster.admin_token}"}
            return requests.request(method, url, data=data, headers=headers, timeout=120).status_code

        assert send(2, "PUT", "opens-the-session", b"x") == 201
        # One of the two is the tenant's first choice.
        for filer, relay in enumerate(cluster.relays):
            relay.is_open.clear()
            assert send(2, "DELETE", f"file-{filer}") == 404
            assert send(1 - filer, "PUT", f"file-{filer}", b"x") == 201
            relay.is_open.set()
            # A filer applies a tenant's commands in order.
            assert send(filer, "PUT", f"after-{filer}", b"x") == 201
            assert send(filer, "GET", f"file-{filer}") == 200
