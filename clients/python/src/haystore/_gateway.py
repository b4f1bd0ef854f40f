"""Distinguishes a gateway's responses from a proxy's own, which say nothing about stored files."""

from urllib.parse import urljoin, urlsplit

from urllib3 import BaseHTTPResponse

from . import errors

SIZE_SETTINGS = "nginx: client_max_body_size; Traefik: maxRequestBodyBytes"
TIME_SETTINGS = "nginx: client_body_timeout, proxy_read_timeout; Traefik: respondingTimeouts.readTimeout"
LIMITS_ADVICE = f"a proxy may limit the size ({SIZE_SETTINGS}) or duration ({TIME_SETTINGS}) of requests"


def is_from_gateway(response: BaseHTTPResponse) -> bool:
    return "X-Haystore-Gateway" in response.headers


def foreign_error(method: str, url: str, response: BaseHTTPResponse, is_upload: bool) -> errors.HaystoreError:
    """The error for a response that no gateway sent. It is a `ProxyError` if a retry may succeed."""
    status, kind = response.status, errors.ApiError
    if 300 <= status < 400 and "Location" in response.headers:
        try:
            target = urlsplit(urljoin(url, response.headers["Location"]))
        except ValueError:
            target = urlsplit("")
        # The query of a sign-in page may have secrets.
        shown = f"{target.scheme}://{target.netloc.rpartition('@')[2]}{target.path}"
        if url.startswith("http:") and (target.scheme, target.path) == ("https", urlsplit(url).path):
            advice = f"it redirects to {shown!r:.200}; use https:// in the server's address"
        else:
            kind, advice = errors.ProxyError, f"it redirects to {shown!r:.200}; check the proxy's sign-in"
    elif status == 413:
        advice = f"raise the proxy's limit on request bodies ({SIZE_SETTINGS})"
    elif status in (408, 499) and is_upload:
        advice = f"raise the proxy's timeouts ({TIME_SETTINGS})"
    elif status in (400, 414, 431):
        advice = "check the address's scheme and port, and the proxy's limit on headers"
    else:
        kind, advice = errors.ProxyError, _outage_advice(status, is_upload)
    error = kind(f"{method} {url}: status {status} came from a proxy or another server; {advice}")
    error.status = status
    return error


def _outage_advice(status: int, is_upload: bool) -> str:
    if status < 300:
        return (
            "check the server's address, that the proxy passes the header X-Haystore-Gateway, and for a sign-in "
            "or maintenance page"
        )
    if status in (401, 403, 407):
        return "check the proxy's own sign-in and access rules"
    if status == 404:
        return (
            "check the server's address and the proxy's route, and that the proxy passes errors on unchanged "
            "(nginx: proxy_intercept_errors off)"
        )
    if status in (408, 499, 504) or (status == 502 and is_upload):
        return f"check that a gateway is running, and the proxy's timeouts ({TIME_SETTINGS})"
    return "check the server's address, and that a gateway is running behind the proxy"
