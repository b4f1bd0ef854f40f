"""Our clients leave a host that has gone silent, but wait for a gateway that is only busy."""

import ctypes
import os
import socket
import struct
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from servers import ROOT, hay_binary

pytestmark = [pytest.mark.soak, pytest.mark.parametrize("client", ["hay", "python"])]

SO_ATTACH_FILTER = 26
# A packet filter whose only instruction is "return 0".
DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))


@contextmanager
def uploading(client, file, size):
    """Starts an upload, and yields the listener that it is sent to."""
    file.write_bytes(bytes(size))
    script = "import haystore, sys; haystore.Client().write('/a', open(sys.argv[1], 'rb').read())"
    command = {"hay": [hay_binary(), "put", file, "/a"], "python": [sys.executable, "-Bc", script, file]}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        # Less than the clients' timeouts for a response.
        listener.settimeout(45)
        environment = {
            "HAY_SERVER": f"http://localhost:{listener.getsockname()[1]}",
            "HAY_TOKEN": "hay_test",
            "HOME": os.fspath(file.parent),
            "PYTHONPATH": os.fspath(ROOT / "clients/python/src"),
        }
        with subprocess.Popen(command[client], env=environment) as process:
            try:
                yield listener
            finally:
                process.kill()


def accept_put(listener):
    """Answers other requests with 404."""
    while not (connection := listener.accept()[0]).recv(4096).startswith(b"PUT"):
        with connection:
            headers = b"x-haystore-gateway: ?1;protocol=1\r\nconnection: close\r\ncontent-length: 0"
            connection.sendall(b"HTTP/1.1 404 Not Found\r\n%s\r\n\r\n" % headers)
    return connection


def test_request_is_repeated_when_its_host_goes_silent(client, tmp_path):
    with uploading(client, tmp_path / "file", 100) as listener, accept_put(listener) as connection:
        program = struct.pack("HP", 1, ctypes.addressof(DROP_ALL))
        connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
        accept_put(listener).close()


def test_upload_outlasts_a_gateway_that_does_not_read(client, tmp_path):
    size = 900_000
    with uploading(client, tmp_path / "file", size) as listener, accept_put(listener) as connection:
        time.sleep(15)
        assert len(connection.recv(size - 4096, socket.MSG_WAITALL)) == size - 4096
