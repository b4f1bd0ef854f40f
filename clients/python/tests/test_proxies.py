"""Forward proxies from the environment."""

import os
import select
import socket
from base64 import b64encode

import pytest
from proxy import Handler, Proxy
from servers import Server

from haystore import Client, _proxies, errors


@pytest.fixture(autouse=True)
def no_inherited_proxy(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


class ForwardHandler(Handler):
    def parse_request(self):
        is_valid = super().parse_request()
        self.server.seen = (self.path, self.headers["Proxy-Authorization"])
        return is_valid

    def do_CONNECT(self):
        with socket.create_connection(("127.0.0.1", int(self.path.rpartition(":")[2]))) as upstream:
            self.send_response(200)
            self.end_headers()
            peers = {upstream: self.connection, self.connection: upstream}
            while True:
                sender = select.select(list(peers), [], [])[0][0]
                if not (data := sender.recv(65536)):
                    return
                peers[sender].sendall(data)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_requests_use_the_proxy(scheme, monkeypatch, tmp_path):
    monkeypatch.setattr(_proxies, "_is_local", lambda host: False)
    is_https = scheme == "https"
    with (
        Server(tmp_path / "server", https=is_https, master_key=False) as server,
        Proxy(server.native_url, server.admin_token) as proxy,
    ):
        proxy.RequestHandlerClass = ForwardHandler
        monkeypatch.setenv(f"{scheme.upper()}_PROXY", proxy.url.replace("//", "//ann:p%40ss@"))
        with Client(
            server.native_url, server.admin_token, ca_file=server.ca_file if is_https else None
        ) as client:
            client.write("f", b"data")
            assert client.read("f") == b"data"
        target, authorization = proxy.seen
        assert target.startswith(server.native_url.removeprefix("https://"))
        assert authorization == "Basic " + b64encode(b"ann:p@ss").decode()


def test_choice_of_proxy(monkeypatch):
    monkeypatch.setenv("ALL_PROXY", "127.0.0.1:1")
    monkeypatch.setenv("no_proxy", ".corp.test, 192.0.2.0/24")
    for host in ("localhost", "127.0.0.2", "[::1]", "corp.test", "a.corp.test", "192.0.2.7"):
        assert _proxies.proxy_for(f"https://{host}:8") is None
    assert _proxies.proxy_for("https://othercorp.test").port == 1
    monkeypatch.setenv("HTTPS_PROXY", "socks5://ann:secret@127.0.0.1")
    with pytest.raises(errors.ConfigError, match="NO_PROXY") as caught:
        _proxies.proxy_for("https://othercorp.test")
    assert "secret" not in str(caught.value)
    monkeypatch.delenv("HTTPS_PROXY")
    monkeypatch.setenv("ALL_PROXY", "socks5://127.0.0.1")
    assert _proxies.proxy_for("https://othercorp.test") is None
