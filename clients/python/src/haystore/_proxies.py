"""Chooses a forward proxy from the environment."""

import ssl
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import unquote
from urllib.request import getproxies_environment

from urllib3 import PoolManager, ProxyManager
from urllib3.util import Url, make_headers, parse_url

from .errors import ConfigError

IDLE_CONNECTIONS_MAX = 64


def proxy_for(server: str) -> Url | None:
    url = parse_url(server)
    host = (url.host or "").strip("[]")
    variables = getproxies_environment()
    # Other programs use a SOCKS proxy in this variable, which must not stop this one.
    if variables.get("all", "").startswith("socks"):
        del variables["all"]
    address = variables.get(url.scheme or "") or variables.get("all")
    exemptions = variables.get("no", "").lower().replace(",", " ").split()
    if (
        not address
        or _is_local(host)
        or any(_matches(host, rule) or rule == url.netloc for rule in exemptions)
    ):
        return None
    with suppress(ValueError):
        proxy = parse_url(address if "://" in address else f"http://{address}")
        if proxy.scheme in ("http", "https") and proxy.host:
            return proxy
    # The address is not quoted, because it can contain a password.
    raise ConfigError(
        f"the proxy for {server} is not an http:// or https:// address; "
        "correct HTTP_PROXY, HTTPS_PROXY or ALL_PROXY, or add the server to NO_PROXY"
    )


def new_pool(proxy: Url | None, context: ssl.SSLContext | None) -> PoolManager:
    if proxy is None:
        return PoolManager(maxsize=IDLE_CONNECTIONS_MAX, ssl_context=context)
    return ProxyManager(
        proxy._replace(auth=None).url,
        proxy_headers=make_headers(proxy_basic_auth=proxy.auth and unquote(proxy.auth, "latin-1")),
        proxy_ssl_context=context,
        maxsize=IDLE_CONNECTIONS_MAX,
        ssl_context=context,
    )


def _is_local(host: str) -> bool:
    return any(_matches(host, rule) for rule in ("localhost", "127.0.0.0/8", "::1", "0.0.0.0", "::"))


def _matches(host: str, rule: str) -> bool:
    with suppress(ValueError):
        return ip_address(host) in ip_network(rule.strip("[]"), strict=False)
    return rule == "*" or f".{host}".endswith("." + rule.lstrip("*."))
