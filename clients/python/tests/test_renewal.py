"""Renewal of a sign-in, against a mock gateway that accepts each ticket once."""

import json
import os
import pickle
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from servers import hay_binary

from haystore import Client, errors


class Gateway(BaseHTTPRequestHandler):
    def do_GET(self):
        self.reply(200, self.headers["Authorization"].split()[1])

    def do_POST(self):
        self.server.renewals += 1
        self.server.during_renewal()
        number = self.server.renewals
        if self.headers["Authorization"] == f"Bearer ticket{number - 1}":
            self.reply(
                200,
                {
                    "token": f"token{number}",
                    "ticket": f"ticket{number}",
                    "subject": "ann",
                    "expires_in": 3600,
                },
            )
        else:
            self.reply(401, {"error": {"code": "unauthenticated", "message": "the ticket is used up"}})

    def reply(self, status, body):
        self.send_response(status)
        self.send_header("X-Haystore-Gateway", "?1;protocol=1")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture
def gateway():
    with HTTPServer(("127.0.0.1", 0), Gateway) as server:
        server.renewals = 0
        server.during_renewal = lambda: None
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def profile(gateway):
    path = Path(os.environ["XDG_CONFIG_HOME"], "hay/profiles/work.toml")
    path.parent.mkdir(parents=True)
    path.touch(0o600)
    path.write_text(
        f'server = "http://127.0.0.1:{gateway.server_port}"\ntoken = "token0"\n'
        '[sso]\nsubject = "ann"\nticket = "ticket0"\ndue_ms = 0\nexpires_ms = 0\n'
    )
    return path


def change(profile, name, value):
    profile.write_text(re.sub(f"{name} = .*", f"{name} = {json.dumps(value)}", profile.read_text()))


def token_of(client):
    return client.request("GET", "whoami")


def test_clients_and_hay_use_each_ticket_once(gateway, profile):
    client = Client(profile="work")
    idle = Client(profile="work")
    clients = [client, pickle.loads(pickle.dumps(client))] * 2
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(token_of, clients)) == {"token1"}
    change(profile, "due_ms", 0)
    # The command renews, and then fails on the mock's reply.
    subprocess.run([hay_binary(), "whoami", "--profile=work"], check=False, capture_output=True)
    assert gateway.renewals == 2
    assert token_of(idle) == "token2"


def test_failure_raises_only_after_expiry(profile):
    change(profile, "ticket", "used")
    with pytest.raises(errors.Unauthenticated, match="hay login --sso --profile work"):
        Client(profile="work").exists("f")
    change(profile, "expires_ms", 2**60)
    assert token_of(Client(profile="work")) == "token0"


@pytest.mark.parametrize(("name", "value"), [("subject", "bob"), ("server", "http://127.0.0.1:1")])
def test_another_sign_in_is_not_adopted(profile, name, value):
    client = Client(profile="work")
    change(profile, name, value)
    with pytest.raises(errors.Unauthenticated, match="another user or server"):
        token_of(client)


def test_signing_out_is_not_undone(gateway, profile):
    gateway.during_renewal = profile.unlink
    assert token_of(Client(profile="work")) == "token1"
    assert not profile.exists()
