"""Requests to the gateways: connection pools, retries, failover and pagination."""

import json
import logging
import os
import random
import secrets
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any
from urllib.parse import quote, urlencode

import urllib3
from urllib3 import BaseHTTPResponse

from . import errors
from ._config import Target
from ._gateway import LIMITS_ADVICE, foreign_error, is_from_gateway
from ._proxies import new_pool, proxy_for
from ._tokens import SavedToken

Fields = Mapping[str, Any]

CONNECT_TIMEOUT_S = 5
# How long a host may acknowledge nothing. Its kernel answers even for a busy gateway.
SILENCE_TIMEOUT_MS = 10_000
# A body of this size fits into the initial receive window.
SMALL_BODY_BYTES_MAX = 32 << 10
# A proxy's limits are not suspected for a smaller body.
UPLOAD_BYTES_MIN = 256 << 10
ERROR_BYTES_MAX = 64 << 10
BACKOFF_FIRST_S = 0.1
BACKOFF_S_MAX = 5
# The server forgets an idempotency key after ten minutes, so a later retry could repeat a change.
RETRY_S_MAX = 8 * 60

log = logging.getLogger("haystore")


def encode_path(path: str) -> str:
    if not isinstance(path, str):
        raise TypeError(f"a stored path must be a str, not {path!r}; check the order of the arguments")
    # urllib3 would resolve dot segments, and so address another file or even another route.
    if not {".", ".."}.isdisjoint(path.split("/")):
        raise errors.InvalidPath(f"{path!r} has a . or .. segment; give the path from the root")
    return quote(path.removeprefix("/"), errors="surrogatepass")


def file_route(path: str) -> str:
    return f"files/{encode_path(path)}"


def is_transient(error: errors.HaystoreError) -> bool:
    if isinstance(error, errors.ApiError) and not isinstance(error, errors.ProxyError):
        return error.status in (502, 503, 504) and not isinstance(error, errors.KeyUnavailable)
    return isinstance(error, errors.ConnectionFailed)


def header(response: BaseHTTPResponse, name: str) -> str:
    if name not in response.headers:
        raise errors.InvalidResponse(f"the response lacks {name}; check the server's address and any proxy")
    return response.headers[name]


class _Change:
    """Keeps a change's retries on one key, because the server recognises a repetition only by one principal."""

    token: str | None = None


class Transport:
    def __init__(self, target: Target, timeout_s: float, retries: int) -> None:
        self.target, self._timeout_s, self._retries = target, timeout_s, retries
        self._server = target.servers[0]
        self._saved_token = SavedToken(target, target.origin) if target.origin else None
        # Keyed by process id and server. A forked child must not touch its parent's sockets or locks.
        self._pools: dict[tuple[int, str], urllib3.PoolManager] = {}

    def __getstate__(self) -> dict[str, Any]:
        return self.__dict__ | {"_pools": {}}

    def close(self) -> None:
        for server in self.target.servers:
            if pool := self._pools.pop((os.getpid(), server), None):
                pool.clear()

    @contextmanager
    def open(
        self,
        method: str,
        route: str,
        headers: Fields | None = None,
        body: bytes | None = None,
        extra_time_s: float = 0,
        change: _Change | None = None,
    ) -> Iterator[BaseHTTPResponse]:
        """Makes one attempt, and yields a successful response whose body is unread."""
        saved = self._saved_token
        change = change or _Change()
        if change.token and not (saved and saved.is_sign_in):
            saved = None
        token = saved.get(self._redeem) if saved else change.token or self.target.token
        change.token = token
        request = (method, route, headers, body, extra_time_s)
        with ExitStack() as stack:
            try:
                response = stack.enter_context(self._send(token, *request))
            except errors.ProxyError:
                raise
            except errors.ApiError as error:
                replacement = saved.replacement_for(token) if saved and error.status == 401 else None
                if replacement is None:
                    raise
                change.token = replacement
                response = stack.enter_context(self._send(replacement, *request))
            yield response

    def _redeem(self, ticket: str) -> bytes:
        with self._send(ticket, "POST", "sso/token", None, None, 0) as response:
            return response.read()

    @contextmanager
    def _send(
        self,
        token: str,
        method: str,
        route: str,
        headers: Fields | None,
        body: bytes | None,
        extra_time_s: float,
    ) -> Iterator[BaseHTTPResponse]:
        server, response = self._server, None
        url = f"{server}/api/nfs/{route}"
        headers = {"Authorization": f"Bearer {token}", **_present(headers)}
        is_upload = len(body or b"") >= UPLOAD_BYTES_MIN
        try:
            pool = self._pool(server).connection_from_url(server, {"socket_options": _socket_options(body)})
            is_forwarded = pool.proxy is not None and server.startswith("http:")
            response = pool.urlopen(
                method,
                url if is_forwarded else urllib3.util.parse_url(url).request_uri,
                headers={name: value.encode() for name, value in headers.items()},
                body=body,
                # urllib3 applies the connect timeout to sending the body too.
                timeout=urllib3.Timeout(
                    connect=self._timeout_s if body else min(self._timeout_s, CONNECT_TIMEOUT_S),
                    read=self._timeout_s + extra_time_s,
                ),
                retries=False,
                redirect=False,
                assert_same_host=False,
                preload_content=False,
            )
            if failure := _failure(method, url, response, is_upload):
                if response.status in (502, 503, 504) or isinstance(failure, errors.ProxyError):
                    self._fail_over(server)
                raise failure
            yield response
        except urllib3.exceptions.HTTPError as error:
            self._fail_over(server)
            if any(isinstance(cause, ssl.SSLCertVerificationError) for cause in error.args):
                raise errors.ConfigError(f"{server}: {error}; pass ca_file or set HAY_CA_FILE") from None
            message = f"{method} {url} failed: {error}; check that the server is running and reachable"
            # A proxy that refuses a body may close the connection before its response can be read.
            if is_upload and not isinstance(error, urllib3.exceptions.ConnectTimeoutError):
                message += f"; {LIMITS_ADVICE}"
            raise errors.ConnectionFailed(message) from error
        finally:
            # Reading the whole body has returned the connection to the pool. Any other must not be reused.
            if response is not None:
                response.close()
                response.release_conn()

    def back_off(self, error: errors.HaystoreError, failures: int) -> None:
        """Waits before the next attempt, or raises `error` if there is to be none."""
        if failures > self._retries or not is_transient(error):
            raise error
        log.info("retrying: %s", error)
        # The global generator is left alone, because training runs seed it.
        jitter = random.SystemRandom().uniform(0.5, 1)
        time.sleep(min(BACKOFF_FIRST_S * 2 ** min(failures - 1, 16), BACKOFF_S_MAX) * jitter)

    def retry[T](self, attempt: Callable[[], T]) -> T:
        deadline, failures = time.monotonic() + RETRY_S_MAX, 0
        while True:
            try:
                return attempt()
            except errors.HaystoreError as error:
                if time.monotonic() > deadline:
                    raise
                failures += 1
                self.back_off(error, failures)

    def call(
        self,
        method: str,
        route: str,
        body: Fields | bytes | None = None,
        *,
        query: Fields | None = None,
        headers: Fields | None = None,
        extra_time_s: float = 0,
    ) -> Any:
        """Sends a request with retries, and returns its JSON response. Fields that are None are omitted."""
        headers = dict(headers or {})
        if method != "GET" and not headers.get("Idempotency-Key"):
            headers["Idempotency-Key"] = secrets.token_hex(16)
        if isinstance(body, Mapping):
            headers["Content-Type"] = "application/json"
            body = json.dumps(_present(body)).encode()
        if query := _present(query):
            pairs = {k: str(v).lower() if isinstance(v, bool) else v for k, v in query.items()}
            route += "?" + urlencode(pairs, quote_via=quote)

        change = None if method == "GET" else _Change()

        def attempt() -> bytes:
            with self.open(method, route, headers, body, extra_time_s, change) as response:
                return response.read()

        text = self.retry(attempt)
        try:
            return json.loads(text) if text else None
        except ValueError:
            message = f"the response to {method} {route} is not JSON; check the server's address"
            raise errors.InvalidResponse(message) from None

    def pages(self, route: str, **query: Any) -> Iterator[Any]:
        while True:
            page = self.call("GET", route, query=query)
            yield page
            if page["next"] is None:
                return
            query["after"] = page["next"]

    def items(self, route: str, field: str, **query: Any) -> Iterator[Any]:
        return (item for page in self.pages(route, **query) for item in page[field])

    def _fail_over(self, failed: str) -> None:
        servers = self.target.servers
        self._server = servers[(servers.index(failed) + 1) % len(servers)]

    def _pool(self, server: str) -> urllib3.PoolManager:
        if pool := self._pools.get((os.getpid(), server)):
            return pool
        context = None
        proxy = proxy_for(server)
        if server.startswith("https:") or (proxy and proxy.scheme == "https"):
            context = ssl.create_default_context()
            if ca_file := self.target.ca_file:
                try:
                    context.load_verify_locations(ca_file)
                except OSError as error:
                    raise errors.ConfigError(f"cannot read PEM certificates in {ca_file}: {error}") from None
            if certificates := self.target.ca_certificates:
                try:
                    context.load_verify_locations(cadata=certificates)
                except (OSError, TypeError) as error:
                    raise errors.ConfigError(
                        f"ca_certificates in the credentials file is corrupt ({error}); copy it again"
                    ) from None
        return self._pools.setdefault((os.getpid(), server), new_pool(proxy, context))


def _socket_options(body: bytes | None) -> list[tuple[int, int, int]]:
    """Options that soon reveal a gateway whose host is off. Each set of options has its own connections."""
    tcp = {socket.TCP_NODELAY: 1}
    if sys.platform == "linux":
        # A connection attempt ends after 3 to 7 s, depending on the kernel.
        tcp |= {socket.TCP_SYNCNT: 1, socket.TCP_KEEPIDLE: 4, socket.TCP_KEEPINTVL: 2}
        # A closed receive window counts as silence, and a busy gateway may leave a large body unread.
        if len(body or b"") <= SMALL_BODY_BYTES_MAX:
            tcp[socket.TCP_USER_TIMEOUT] = SILENCE_TIMEOUT_MS
    options = [(socket.IPPROTO_TCP, name, value) for name, value in tcp.items()]
    return [*options, (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)]


def _present(fields: Fields | None) -> dict[str, Any]:
    return {name: value for name, value in (fields or {}).items() if value is not None}


def _failure(
    method: str, url: str, response: BaseHTTPResponse, is_upload: bool
) -> errors.HaystoreError | None:
    """Returns None only for a gateway's successful response."""
    if not is_from_gateway(response):
        return foreign_error(method, url, response, is_upload)
    if response.status < 300:
        return None
    body = response.read(ERROR_BYTES_MAX)
    try:
        error = json.loads(body)["error"]
        code, message = error["code"], error["message"]
    except ValueError, KeyError, TypeError:
        if body and response.status == 404:
            return foreign_error(method, url, response, is_upload)
        code, message = None, f"{method} {url} returned {response.status} {response.reason}"
    return errors.ApiError.from_code(code, message, response.status, response.headers.get("X-Request-Id"))
