"""Single HTTP requests, for setting servers up and verifying their contents."""

import hashlib
import hmac
import time
from contextlib import closing
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection, HTTPException, HTTPResponse

from .errors import BenchError, NotFoundError

TIMEOUT_SECONDS = 30


@dataclass(frozen=True)
class Endpoint:
    address: str
    # The URL path under which files are stored.
    prefix: str
    authorization: str = field(default="", repr=False)
    # Appended to a measured PUT, for a system that syncs only on request.
    sync_query: str = ""
    # The access key id and secret with which S3 requests are signed.
    s3_key: tuple[str, str] | None = field(default=None, repr=False)
    # Further machines that serve the same files. A timed run spreads its requests over all.
    other_addresses: tuple[str, ...] = ()

    @property
    def machines(self) -> list[Endpoint]:
        addresses = self.address, *self.other_addresses
        return [replace(self, address=address, other_addresses=()) for address in addresses]

    def headers(self, method: str, target: str, body: bytes | None) -> dict[str, str]:
        """Without `body`, an S3 signature leaves the payload unsigned."""
        if self.s3_key:
            return _sign(self.address, method, target, body, *self.s3_key)
        return {"Authorization": self.authorization} if self.authorization else {}

    def send(self, method: str, path: str, body: bytes | None = None) -> bytes:
        target = self.prefix + path
        return send(self.address, method, target, body, self.headers(method, target, body or b""))


def send(
    address: str, method: str, target: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> bytes:
    """Returns the body of a 2xx response."""
    with closing(HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
        return exchange(connection, method, target, body, headers or {})


def exchange(
    connection: HTTPConnection, method: str, target: str, body: bytes | None, headers: dict[str, str]
) -> bytes:
    """Like `send`, on a connection that stays open."""
    answer, _ = respond(connection, method, target, body, headers)
    return answer


def respond(
    connection: HTTPConnection,
    method: str,
    target: str,
    body: bytes | memoryview | None,
    headers: dict[str, str],
) -> tuple[bytes, HTTPResponse]:
    """Like `exchange`, for a caller that also needs the response's headers."""
    request = f"{method} {target} on {connection.host}:{connection.port}"
    try:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        answer = response.read()
    except (OSError, HTTPException) as error:
        raise BenchError(f"{request} failed: {error}") from error
    if response.status // 100 != 2:
        kind = NotFoundError if response.status == 404 else BenchError
        raise kind(f"{request} returned {response.status}: {answer[:300]!r}")
    return answer, response


def _sign(
    address: str, method: str, target: str, body: bytes | None, access_key: str, secret_key: str
) -> dict[str, str]:
    """Returns the headers of an AWS version 4 signature. The query must be in canonical form."""
    path, _, query = target.partition("?")
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = [now[:8], "us-east-1", "s3", "aws4_request"]
    digest = "UNSIGNED-PAYLOAD" if body is None else hashlib.sha256(body).hexdigest()
    headers = {"host": address, "x-amz-content-sha256": digest, "x-amz-date": now}
    names = ";".join(headers)
    lines = [f"{name}:{value}" for name, value in headers.items()]
    request = "\n".join([method, path, query, *lines, "", names, digest])
    text = "\n".join(["AWS4-HMAC-SHA256", now, "/".join(scope), hashlib.sha256(request.encode()).hexdigest()])
    signature = f"AWS4{secret_key}".encode()
    for part in [*scope, text]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    credential = "/".join([access_key, *scope])
    headers["authorization"] = (
        f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature.hex()}"
    )
    return headers
