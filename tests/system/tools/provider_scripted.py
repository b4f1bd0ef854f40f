"""An OpenID Connect provider whose replies a test sets. It has a self-signed certificate, and one key without `kid`.

It serves one user at a time, and accepts each refresh token once.
"""

import itertools
import json
import secrets
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

from jwcrypto.jwk import JWK
from jwcrypto.jwt import JWT


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()))
        status, reply = self.server.replies.get(self.path) or self.server.answer(self.path, form)
        body = (reply if isinstance(reply, str) else json.dumps(reply)).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class ScriptedProvider(ThreadingHTTPServer):
    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"https://127.0.0.1:{self.server_port}"
        self.certificate = directory / "crt"
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        command += " -subj /CN=issuer -keyout key -out crt -addext subjectAltName=IP:127.0.0.1"
        subprocess.run(command.split(), cwd=directory, capture_output=True, check=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, directory / "key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        # Each token is a second newer than the last, so that tests need not wait.
        self._issue_times = itertools.count(int(time.time()) - 3600)
        self._refresh_tokens = set()
        self.rotate_key()
        self.reset()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reset(self, **claims):
        self.claims = claims
        self.user_info = dict(claims)
        self.sends_id_token = True
        # A status and a body for each path whose usual reply is replaced.
        self.replies = {}
        self.discovery = {
            "issuer": self.url,
            "jwks_uri": f"{self.url}/jwks",
            "scopes_supported": ["openid", "offline_access"],
        }
        for name in "authorization", "token", "userinfo", "revocation":
            self.discovery[f"{name}_endpoint"] = f"{self.url}/{name}"

    def rotate_key(self):
        self._key = JWK.generate(kty="EC", crv="P-256")

    def token(self, **changes):
        claims = {
            "iss": self.url,
            "aud": "hay",
            "iat": next(self._issue_times),
            "exp": int(time.time()) + 300,
        }
        token = JWT(header={"alg": "ES256"}, claims=claims | self.claims | changes)
        token.make_signed_token(self._key)
        return token.serialize()

    def answer(self, path, form):
        if path == "/token":
            return self._issue(form)
        if path == "/revocation":
            self._refresh_tokens.discard(form["token"])
            return 200, ""
        documents = {
            "/.well-known/openid-configuration": self.discovery,
            "/jwks": {"keys": [self._key.export_public(as_dict=True)]},
            "/userinfo": self.user_info,
        }
        return 200, documents[path]

    def _issue(self, form):
        """There is no sign-in page: the code is the nonce."""
        if form["grant_type"] == "refresh_token":
            if form["refresh_token"] not in self._refresh_tokens:
                return 400, {"error": "invalid_grant"}
            self._refresh_tokens.remove(form["refresh_token"])
        reply = {"access_token": "opaque", "expires_in": 120, "refresh_token": secrets.token_hex()}
        self._refresh_tokens.add(reply["refresh_token"])
        if self.sends_id_token:
            reply["id_token"] = self.token(nonce=form.get("code"))
        return 200, reply
