"""What a tus client can do with an upload that has finished."""

import base64

import pytest
import requests

from harness import MIB

TARGET = {"Upload-Metadata": "path " + base64.b64encode(b"note").decode()}


def tus(key, method, route, headers=None, data=b""):
    headers = {
        "Authorization": f"Bearer {key.token}",
        "Tus-Resumable": "1.0.0",
        "Content-Type": "application/offset+octet-stream",
        **(headers or {}),
    }
    url = key.server.native_url + route
    return requests.request(method, url, headers=headers, data=data, verify=key.server.verify, timeout=60)


def upload(key, headers, data):
    return tus(key, "POST", "/api/tus", headers | {"Upload-Length": str(len(data))}, data).headers["Location"]


def concatenate(key, *parts):
    headers = TARGET | {"Upload-Concat": "final;" + " ".join(parts)}
    return tus(key, "POST", "/api/tus", headers).headers["Location"]


@pytest.mark.parametrize("size", [0, 5, 8 * MIB + 1])
def test_terminating_a_finished_upload_keeps_its_file(tenant, size):
    data = b"x" * size
    url = upload(tenant, TARGET, data)
    assert tus(tenant.new_key(), "DELETE", url).status_code == 404
    assert tus(tenant, "HEAD", url).status_code == 200
    assert tus(tenant, "DELETE", url).status_code == 204
    for method in ["HEAD", "PATCH", "DELETE"]:
        assert tus(tenant, method, url, {"Upload-Offset": str(size)}).status_code == 404, method
    assert tenant.file("GET", "note").content == data


def test_concatenated_upload_cannot_be_patched_but_terminated(tenant):
    parts = [upload(tenant, {"Upload-Concat": "partial"}, data) for data in (b"ab", b"cd")]
    final = concatenate(tenant, *parts)
    for offset, data in [("4", b"e"), ("4", b""), ("0", b"e")]:
        assert tus(tenant, "PATCH", final, {"Upload-Offset": offset}, data).status_code == 403
    for url in [*parts, final]:
        assert tus(tenant, "POST", url, {"X-HTTP-Method-Override": "DELETE"}).status_code == 204
        assert tus(tenant, "HEAD", url).status_code == 404
    assert tenant.file("GET", "note").content == b"abcd"


def test_repeated_last_request_learns_that_the_upload_has_finished(tenant):
    url = upload(tenant, TARGET, b"hello")
    assert tus(tenant, "PATCH", url, {"Upload-Offset": "0"}, b"hello").status_code == 409
    assert tus(tenant, "HEAD", url).headers["Upload-Offset"] == "5"
    assert tus(tenant, "PATCH", url, {"Upload-Offset": "5"}).status_code == 204
