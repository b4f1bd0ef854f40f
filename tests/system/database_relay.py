"""A loopback relay in front of PostgreSQL, which shows each statement to a test and lets it change the text."""

import socket
import struct
import threading
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

# The protocol's messages Query and Parse.
STATEMENTS = b"QP"


class Relay(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128


def copy_answers(database, client):
    with suppress(OSError):
        while data := database.recv(1 << 16):
            client.sendall(data)
        client.shutdown(socket.SHUT_RDWR)


def copy_requests(client, database, rewrite):
    # Only the first message has no type.
    header_bytes = 4
    with client.makefile("rb") as stream:
        while len(header := stream.read(header_bytes)) == header_bytes:
            kind, (length,) = header[:-4], struct.unpack("!I", header[-4:])
            body = stream.read(length - 4)
            if kind and kind in STATEMENTS:
                body = rewrite(body)
            database.sendall(kind + struct.pack("!I", len(body) + 4) + body)
            header_bytes = 5


@contextmanager
def relayed(url, rewrite):
    """Yields the URL of a relay to `url`, which must not use TLS. `rewrite` may block, to delay a statement."""
    port = urlsplit(url).port

    class Handler(BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as database:
                for end in (database, self.request):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=copy_answers, args=(database, self.request), daemon=True).start()
                try:
                    copy_requests(self.request, database, rewrite)
                finally:
                    database.shutdown(socket.SHUT_RDWR)

    with Relay(("127.0.0.1", 0), Handler) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield url.replace(f":{port}/", f":{relay.server_address[1]}/")
        finally:
            relay.shutdown()
