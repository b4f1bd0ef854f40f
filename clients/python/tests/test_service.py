"""The calls of a product's back end. tests/system/test_example_service.py uses them in an application."""

import base64
import hmac
import time

import pytest

from haystore import Client, errors, events

SECRET = "whsec_" + base64.b64encode(b"k" * 32).decode()
BODY = b'{"Records": [{"eventName": "ObjectCreated:Put"}]}'


def signed(age_s=0, key=b"k" * 32):
    timestamp = int(time.time()) - age_s
    signature = base64.b64encode(hmac.digest(key, f"id.{timestamp}.".encode() + BODY, "sha256")).decode()
    return {
        "Webhook-Id": "id",
        "Webhook-Timestamp": str(timestamp),
        "Webhook-Signature": f"v2,x v1,{signature}",
    }


def test_only_a_signed_and_current_request_yields_events():
    assert events.verify(SECRET, signed(), BODY) == [{"eventName": "ObjectCreated:Put"}]
    changed = [signed() | {name: "é"} for name in signed()]
    for headers in [{}, signed(key=b"other"), signed(age_s=3600), signed(age_s=-3600), *changed]:
        with pytest.raises(errors.InvalidSignature):
            events.verify(SECRET, headers, BODY)
    with pytest.raises(errors.InvalidSignature):
        events.verify(SECRET, signed(), BODY + b" ")
    for secret in ["", "whsec_", "whsec_?"]:
        with pytest.raises(errors.ConfigError):
            events.verify(secret, signed(key=b""), BODY)


def test_a_tenant_from_creation_to_deletion(server, admin):
    tenant = admin.create_tenant("life")["tenant"]
    assert admin.set_quota(tenant, hard_bytes="1kB", hard_objects=5)["quota"]["hard_bytes"] == 1000
    assert admin.set_quota(tenant, hard_bytes=10)["quota"]["hard_objects"] is None
    own = Client(server.native_url, admin.create_key(tenant, "main", "write")["token"])
    own.write("/a", b"a")
    admin.revoke_key(tenant, "main")
    with pytest.raises(errors.Unauthenticated):
        own.read("/a")

    with pytest.raises(errors.InvalidArgument):
        admin.create_key("", "main", "write")
    with pytest.raises((errors.NotFound, errors.InvalidArgument)):
        admin.delete_tenant(f"{tenant}/quota")
    assert "life" in [listed["name"] for listed in admin.tenants()]
    admin.delete_tenant(tenant)
    assert "life" not in [listed["name"] for listed in admin.tenants()]
