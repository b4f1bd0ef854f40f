"""The HTTP side: the page, its JSON calls and the webhook. File data never passes through it."""

import json
import logging
from dataclasses import dataclass
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, override

import haystore
from accounts import SESSION_S
from haystore import errors
from service import Refused, Service

BODY_MAX = 1 << 20
STATIC = {"/": ("index.html", "text/html"), "/page.js": ("page.js", "text/javascript")}


@dataclass(frozen=True)
class Site:
    """`origin` and `gateway` are the addresses at which browsers reach the page and Haystore."""

    service: Service
    origin: str
    gateway: str
    webhook_secret: str


class Handler(BaseHTTPRequestHandler):
    timeout = 30

    def __init__(self, site: Site, *arguments: Any) -> None:
        self.site = site
        self.cookie: str | None = None
        super().__init__(*arguments)

    def do_GET(self) -> None:
        if self.path not in STATIC:
            return self.reply(404, {"error": "There is no such page."})
        name, content_type = STATIC[self.path]
        self.send(200, content_type, Path(__file__).with_name(name).read_bytes())

    def do_POST(self) -> None:
        try:
            length = int(self.headers.get("Content-Length", "0"))
            if not 0 <= length <= BODY_MAX:
                raise Refused("The request is too large.")
            self.reply(*self.route(self.rfile.read(length)))
        except errors.InvalidSignature as error:
            self.reply(401, {"error": str(error)})
        except Refused as error:
            self.reply(400, {"error": str(error)})
        except errors.AlreadyExists, errors.QuotaExceeded:
            self.reply(409, {"error": "You have a file of this name, or no space for it."})
        except errors.NotFound, errors.ShareEnded:
            self.reply(404, {"error": "The file is no longer there."})
        except ValueError:
            self.reply(400, {"error": "The request is malformed."})
        except Exception:
            # The cause can name internal addresses, so only the log gets it.
            logging.getLogger(__name__).exception("%r failed", self.path)
            self.reply(500, {"error": "The service failed. Try again later."})

    def route(self, body: bytes) -> tuple[int, object]:
        service = self.site.service
        if self.path == "/events":
            for event in haystore.events.verify(self.site.webhook_secret, self.headers, body):
                service.record(event)
            return 200, {}
        # Another site must not act with the customer's cookie.
        if self.headers.get("Origin") != self.site.origin:
            return 403, {"error": f"Open the page at {self.site.origin}."}
        match self.path, json.loads(body):
            case "/sign-up" | "/sign-in", {"name": str(name), "password": str(password)}:
                if self.path == "/sign-up":
                    service.sign_up(name, password)
                if not (session := service.database.start_session(name, password)):
                    raise Refused("The name or the password is wrong.")
                self.set_session(session, SESSION_S)
                return 200, {}
            case _, fields:
                return self.route_signed_in(fields)

    def route_signed_in(self, fields: object) -> tuple[int, object]:
        service, cookie = self.site.service, SimpleCookie(self.headers.get("Cookie", "")).get("session")
        if not cookie or not (account := service.database.signed_in(cookie.value)):
            return 401, {"error": "Sign in first."}
        match self.path, fields:
            case "/overview", _:
                return 200, service.overview(account)
            case "/upload-token", {"file": str(file)}:
                return 200, service.upload_token(account, file) | {"gateway": self.site.gateway}
            case "/download", {"file": str(file)}:
                return 200, {"url": self.site.gateway + service.download_path(account, file)}
            case "/share", {"file": str(file), "to": str(to)}:
                service.share(account, file, to)
            case "/answer", {"offer": str(offer), "accept": bool(accept)}:
                service.answer_offer(account, offer, accept=accept)
            case "/sign-out", _:
                service.database.end_session(cookie.value)
                self.set_session("", 0)
            case _:
                raise Refused("There is no such call, or a field is missing.")
        return 200, {}

    def set_session(self, session: str, seconds: int) -> None:
        secure = "; Secure" if self.site.origin.startswith("https:") else ""
        self.cookie = f"session={session}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}"

    def reply(self, status: int, value: object) -> None:
        self.send(status, "application/json", json.dumps(value).encode())

    def send(self, status: int, content_type: str, body: bytes) -> None:
        policy = f"default-src 'self'; connect-src 'self' {self.site.gateway}; frame-ancestors 'none'"
        self.send_response(status)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Content-Security-Policy", policy)
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "no-store")
        if self.cookie:
            self.send_header("Set-Cookie", self.cookie)
        self.end_headers()
        self.wfile.write(body)

    @override
    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """The page polls, which would fill the log."""
