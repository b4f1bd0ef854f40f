"""A bucket in memory with the quirks of other providers, and a token service. Neither checks signatures."""

import http.server
import threading
import time
from dataclasses import dataclass
from email.message import Message
from urllib.parse import parse_qsl, unquote, urlsplit

PAGE_OBJECTS = 1000


@dataclass
class Request:
    method: str
    # Without the bucket's name. Empty for a listing.
    key: str
    query: dict
    headers: Message
    body: bytes


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def serve(self):
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = unquote(url.path)[1:].partition("/")[2]
        request = Request(self.command, key, dict(parse_qsl(url.query)), self.headers, body)
        with self.server.lock:
            self.server.requests.append(request)
            status, body, *headers = self.server.quirk(request) or self.server.answer(request)
        if isinstance(body, str):
            body = f"<Error><Code>{body}</Code></Error>".encode()
        self.send_response(status)
        for header in [("Content-Length", len(body)), ("ETag", '"1"'), *headers]:
            self.send_header(*header)
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def log_message(self, *_):
        pass


class Service(http.server.ThreadingHTTPServer):
    """`quirk(request)` may return a status and an error code, in place of the usual answer."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.lock, self.requests, self.quirk = threading.Lock(), [], lambda _: None
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """The tests kill their clients."""


class Bucket(Service):
    def __init__(self):
        self.objects, self.checks_conditions = {}, True
        self.modified = "2020-01-01T00:00:00Z"
        super().__init__()

    def answer(self, request):
        key, headers = request.key, request.headers
        if request.method == "PUT":
            is_conditional = "If-None-Match" in headers or "x-goog-if-generation-match" in headers
            if is_conditional and self.checks_conditions and key in self.objects:
                return 412, "PreconditionFailed"
            self.objects[key] = request.body
            return 200, b""
        if request.method == "DELETE":
            self.objects.pop(key, None)
            return 204, b""
        if not key:
            return 200, f"<ListBucketResult>{self._list(request.query)}</ListBucketResult>".encode()
        if (data := self.objects.get(key)) is None:
            return 404, "NoSuchKey"
        if "Range" not in headers:
            return 200, data
        first, last = map(int, headers["Range"].removeprefix("bytes=").split("-"))
        last = min(last, len(data) - 1)
        return 206, data[first : last + 1], ("Content-Range", f"bytes {first}-{last}/{len(data)}")

    def _list(self, query):
        prefix, after = query.get("prefix", ""), query.get("continuation-token", query.get("start-after", ""))
        names = sorted(name for name in self.objects if name.startswith(prefix) and name > after)
        if "delimiter" in query:
            folders = sorted({name.removeprefix(prefix).partition("/")[0] for name in names})
            return "".join(f"<CommonPrefixes><Prefix>{prefix}{f}/</Prefix></CommonPrefixes>" for f in folders)
        modified = f"<LastModified>{self.modified}</LastModified>"
        page = "".join(
            f"<Contents><Key>{name}</Key><Size>{len(self.objects[name])}</Size>{modified}</Contents>"
            for name in names[:PAGE_OBJECTS]
        )
        if len(names) > PAGE_OBJECTS:
            page += f"<NextContinuationToken>{names[PAGE_OBJECTS - 1]}</NextContinuationToken>"
        return page


class TokenService(Service):
    """Exchanges a web identity token for a key of the same name. It is valid, but already due for a refresh."""

    def answer(self, request):
        expires = time.strftime("%FT%TZ", time.gmtime(time.time() + 280))
        credentials = (
            f"<Credentials><AccessKeyId>{request.query['WebIdentityToken']}</AccessKeyId><SessionToken>t</SessionToken>"
            f"<SecretAccessKey>s</SecretAccessKey><Expiration>{expires}</Expiration></Credentials>"
        )
        action = "AssumeRoleWithWebIdentity"
        return (
            200,
            f"<{action}Response><{action}Result>{credentials}</{action}Result></{action}Response>".encode(),
        )
