"""How each system of the aged table is configured, appends to a log and expires old versions."""

import base64
import hashlib
import json
import re
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import quote

from . import servers
from .client import TIMEOUT_SECONDS, Endpoint, exchange, send
from .errors import BenchError
from .processes import Group
from .rows import HAYSTORE_S3, KIB, System

CONNECTIONS = 4
# S3's limit for a page of a listing, and for DeleteObjects.
KEYS_PER_REQUEST = 1_000
# Replaces each shortened period, such as the day of a lifecycle rule.
PERIOD_SECONDS = 4
HAYSTORE_PERIOD_FLAGS = "--s3-lifecycle-day", "--gc-grace", "--changes-retention"
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
LIFECYCLE = (
    b"<LifecycleConfiguration><Rule><ID>aged</ID><Status>Enabled</Status><Filter></Filter>"
    b"<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
    b"<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
    b"</Rule></LifecycleConfiguration>"
)
# The bucket that the launchers create, and a second one.
VERSIONED = "/bench"
UNVERSIONED = "/plain"


Job = Callable[[HTTPConnection], None]


@dataclass(frozen=True)
class Version:
    # XML elements, as a listing has them and as DeleteObjects takes them.
    key_and_id: bytes
    is_current: bool


class AgedStore:
    """A peer. It cannot append, and its lifecycle rules would need real days."""

    settle_seconds_min = PERIOD_SECONDS

    def __init__(self, group: Group, endpoint: Endpoint) -> None:
        self.group = group
        self.s3 = replace(endpoint, prefix="")
        self.s3.send("PUT", UNVERSIONED, b"")
        for bucket in VERSIONED, UNVERSIONED:
            # SeaweedFS creates a bucket's volumes on first use, and concurrent writes fail meanwhile.
            self._write_first_object(bucket)
        self._send_xml("PUT", "versioning", VERSIONING)

    def request(self, connection: HTTPConnection, method: str, target: str, body: bytes | None) -> bytes:
        """The payload is unsigned, so that the client does not hash it."""
        return exchange(connection, method, target, body, self.s3.headers(method, target, None))

    def run(self, jobs: Sequence[Job]) -> None:
        """Spreads the jobs over several connections."""

        def run_share(first: int) -> None:
            with closing(HTTPConnection(self.s3.address, timeout=TIMEOUT_SECONDS)) as connection:
                for job in jobs[first::CONNECTIONS]:
                    job(connection)

        with ThreadPoolExecutor(CONNECTIONS) as threads:
            list(threads.map(run_share, range(CONNECTIONS)))

    def append(self, connection: HTTPConnection, target: str, log: bytes, old_bytes: int) -> None:
        """Extends the object from `old_bytes` to all of `log`."""
        self.request(connection, "PUT", target, log)

    def expire(self) -> None:
        """Deletes a current delete marker last, so that the version below it never becomes current."""
        versions = list(self._old_versions())
        noncurrent = [version for version in versions if not version.is_current]
        markers = [version for version in versions if version.is_current]
        for batch in noncurrent, markers:
            for start in range(0, len(batch), KEYS_PER_REQUEST):
                part = batch[start : start + KEYS_PER_REQUEST]
                objects = b"".join(b"<Object>%s</Object>" % version.key_and_id for version in part)
                reply = self._send_xml("POST", "delete", b"<Delete><Quiet>true</Quiet>%s</Delete>" % objects)
                if b"<Error>" in reply:
                    raise BenchError(f"deleting old versions failed: {reply[:300]!r}")

    def has_expired_all(self) -> bool:
        return not any(self._old_versions())

    def _old_versions(self) -> Iterator[Version]:
        """The noncurrent versions and all delete markers."""
        markers = ""
        while True:
            page = self.s3.send("GET", f"{VERSIONED}?{markers}versions=")
            for kind, entry in re.findall(rb"<(Version|DeleteMarker)>(.*?)</\1>", page, re.DOTALL):
                is_current = b"<IsLatest>true<" in entry
                if kind == b"DeleteMarker" or not is_current:
                    names = _element(entry, b"Key"), _element(entry, b"VersionId")
                    yield Version(b"<Key>%s</Key><VersionId>%s</VersionId>" % names, is_current)
            if b"<IsTruncated>true<" not in page:
                return
            key = quote(_element(page, b"NextKeyMarker"), safe="")
            version = quote(_element(page, b"NextVersionIdMarker"), safe="")
            markers = f"key-marker={key}&version-id-marker={version}&"

    def _write_first_object(self, bucket: str) -> None:
        self.group.wait_for(lambda: self.s3.send("PUT", f"{bucket}/ready", bytes(64 * KIB)))

    def _send_xml(self, method: str, resource: str, body: bytes) -> bytes:
        target = f"{VERSIONED}?{resource}="
        headers = self.s3.headers(method, target, body)
        headers["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        return send(self.s3.address, method, target, body, headers)


class AgedHaystore(AgedStore):
    # Expiry and collection take a few periods. A volume server then looks for due compactions within a minute.
    settle_seconds_min = 75

    def __init__(self, group: Group, endpoint: Endpoint) -> None:
        super().__init__(group, endpoint)
        self.native = servers.haystore_endpoint(group, group.addresses["hay"])
        self.headers = {"Authorization": self.native.authorization}
        self._send_xml("PUT", "lifecycle", LIFECYCLE)
        trash = json.dumps({"period_s": PERIOD_SECONDS}).encode()
        json_headers = self.headers | {"Content-Type": "application/json"}
        send(self.native.address, "PUT", "/api/nfs/trash", trash, json_headers)

    def append(self, connection: HTTPConnection, target: str, log: bytes, old_bytes: int) -> None:
        self.native.send("PATCH", f"{target}?append=true", log[old_bytes:])

    def expire(self) -> None:
        """The lifecycle rule does this."""

    def has_expired_all(self) -> bool:
        trash = json.loads(send(self.native.address, "GET", "/api/nfs/trash", headers=self.headers))
        return not trash["items"] and super().has_expired_all()


def _element(xml: bytes, name: bytes) -> bytes:
    if match := re.search(rb"<%s>([^<]*)<" % name, xml):
        return match[1]
    raise BenchError(f"a listing of versions has no {name.decode()}: {xml[:300]!r}")


def start(group: Group, system: System, program: Path) -> AgedStore:
    if system.launcher != HAYSTORE_S3.launcher:
        return AgedStore(group, servers.LAUNCHERS[system.launcher](group, program))
    flags = [f"{flag}={PERIOD_SECONDS}s" for flag in HAYSTORE_PERIOD_FLAGS]
    return AgedHaystore(group, servers.haystore_s3(group, program, flags))
