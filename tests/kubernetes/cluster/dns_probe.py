"""A program that succeeds if the DNS server at the given address resolves the API server's name."""

import socket
import struct
import sys


def resolves(server: str) -> bool:
    labels = ["kubernetes", "default", "svc", "cluster", "local", ""]
    name = b"".join(bytes([len(label)]) + label.encode() for label in labels)
    # One question, of type A and class IN.
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + name + struct.pack("!2H", 1, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.settimeout(1)
        connection.sendto(query, (server, 53))
        (answers,) = struct.unpack_from("!H", connection.recv(512), 6)
    return answers > 0


if __name__ == "__main__":
    sys.exit(0 if resolves(sys.argv[1]) else "the DNS server returned no address")
