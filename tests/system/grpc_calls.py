"""A call of the gRPC API.

The gateway may refuse a call before it has read the body, and then resets the stream, as RFC 9113 allows.
curl 7.88 discards such an answer.
"""

import socket
import ssl
from urllib.parse import urlsplit

from h2.connection import H2Connection
from h2.events import ResponseReceived, TrailersReceived

EMPTY_MESSAGE = bytes(5)


def connect(server, url):
    plain = socket.create_connection((url.hostname, url.port), timeout=60)
    if url.scheme == "http":
        return plain
    context = ssl.create_default_context(cafile=server.verify)
    context.set_alpn_protocols(["h2"])
    return context.wrap_socket(plain, server_hostname=url.hostname)


def grpc_whoami(server, token):
    """Returns "ok", or the code of the error."""
    url = urlsplit(server.native_url)
    headers = {
        ":method": "POST",
        ":scheme": url.scheme,
        ":authority": url.netloc,
        ":path": "/haystore.api.v1.Accounts/Whoami",
        "content-type": "application/grpc",
        "authorization": f"Bearer {token}",
    }
    client, answer = H2Connection(), {}
    client.initiate_connection()
    client.send_headers(1, list(headers.items()))
    client.send_data(1, EMPTY_MESSAGE, end_stream=True)
    with connect(server, url) as connection:
        while b"grpc-status" not in answer:
            connection.sendall(client.data_to_send())
            received = connection.recv(65536)
            assert received, f"the connection ended after {answer}"
            for event in client.receive_data(received):
                if isinstance(event, ResponseReceived | TrailersReceived):
                    answer.update(event.headers)
    return "ok" if answer[b"grpc-status"] == b"0" else answer[b"hay-code"].decode()
