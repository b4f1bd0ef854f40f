"""A token issuer like that of Kubernetes: it has a private CA, and demands a token for its keys."""

import base64
import json
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Discovery(BaseHTTPRequestHandler):
    def do_GET(self):
        is_allowed = self.headers["Authorization"] == "Bearer discovery"
        body = json.dumps(self.server.documents[self.path] if is_allowed else {}).encode()
        self.send_response(200 if is_allowed else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Issuer(ThreadingHTTPServer):
    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), Discovery)
        self.directory, self.url = directory, f"https://127.0.0.1:{self.server_port}"
        request = "req -x509 -newkey rsa:2048 -nodes -days 2"
        self._openssl(f"{request} -subj /CN=ca -keyout ca.key -out ca.crt")
        self._openssl(
            f"{request} -subj /CN=issuer -keyout key -out crt -CA ca.crt -CAkey ca.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        )
        modulus = bytes.fromhex(self._openssl("rsa -in key -noout -modulus").decode().split("=")[1])
        self.documents = {
            "/.well-known/openid-configuration": {"issuer": self.url, "jwks_uri": f"{self.url}/jwks"},
            "/jwks": {"keys": [{"kty": "RSA", "kid": "k", "n": encoded(modulus), "e": "AQAB"}]},
        }
        (directory / "token").write_text("discovery\n")
        self.flags = ["--oidc-issuer", self.url, "--oidc-audience", "haystore"]
        self.flags += [f"--oidc-ca-file={directory}/ca.crt", f"--oidc-token-file={directory}/token"]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "crt", directory / "key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def token(self, namespace, account="trainer", key="key", **changes):
        """Returns the token of a service account, valid for two hours."""
        claims = {
            "iss": self.url,
            "aud": ["haystore"],
            "sub": f"system:serviceaccount:{namespace}:{account}",
            "exp": int(time.time()) + 7200,
            "kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": account}},
        }
        parts = {"alg": "RS256", "kid": "k"}, claims | changes
        message = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return f"{message}.{encoded(self._openssl(f'dgst -sha256 -sign {key}', message.encode()))}"

    def _openssl(self, arguments, data=b""):
        command = ["openssl", *arguments.split()]
        return subprocess.run(command, input=data, cwd=self.directory, capture_output=True, check=True).stdout
