"""Verifies and parses the requests that a webhook target receives."""

import base64
import hmac
import json
import time
from collections.abc import Iterable
from typing import Any, Literal, NotRequired, Protocol, TypedDict, cast

from .errors import ConfigError, InvalidSignature

# How far a request's timestamp may be from this machine's clock.
TOLERANCE_S = 5 * 60


class Headers(Protocol):
    """A dictionary, or the request headers of a web framework."""

    def items(self) -> Iterable[tuple[str, str]]: ...


class QuotaDetails(TypedDict):
    resource: Literal["bytes", "objects"]
    limit: int | None
    usage: int


class Details(TypedDict):
    """`eventId` is the same in every delivery of an event."""

    eventId: str
    tenant: str
    tenantId: str
    path: str
    quota: NotRequired[QuotaDetails]


class Event(TypedDict):
    """A record of S3's event message."""

    eventName: str
    eventTime: str
    userIdentity: dict[str, str]
    s3: dict[str, Any]
    haystore: Details


def verify(secret: str, headers: Headers, body: bytes) -> list[Event]:
    """Returns a request's events, or raises `InvalidSignature`. `body` must be the bytes as they arrived."""
    fields = {name.lower(): value for name, value in headers.items()}
    message_id, timestamp = fields.get("webhook-id", ""), fields.get("webhook-timestamp", "")
    signed = f"{message_id}.{timestamp}.".encode(errors="replace") + body
    expected = b"v1," + base64.b64encode(hmac.digest(_key(secret), signed, "sha256"))
    signatures = fields.get("webhook-signature", "").encode(errors="replace").split()
    if not any(hmac.compare_digest(expected, signature) for signature in signatures):
        raise InvalidSignature("the request has no valid signature; check the target's secret")
    if abs(time.time() - int(timestamp)) > TOLERANCE_S:
        raise InvalidSignature("the request's timestamp is not current; it is a replay, or a clock is wrong")
    return cast(list[Event], json.loads(body)["Records"])


def _key(secret: str) -> bytes:
    try:
        key = base64.b64decode(secret.strip().removeprefix("whsec_"), validate=True)
    except ValueError:
        key = b""
    # Anybody could sign with an empty key.
    if not key:
        raise ConfigError("the webhook secret is empty or malformed; see `hay webhook target secret`")
    return key
