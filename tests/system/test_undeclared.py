"""The native API refuses the query parameters, bodies and JSON fields that a route does not declare."""

import re
from typing import NamedTuple

import pytest
import requests

from harness import Tenant

# Browsers, mail programs, sign-on services and monitors add their own parameters to these.
LENIENT = re.compile(
    r"(GET|HEAD) /api/nfs/(files|stream)/.*|\w+ /api/nfs/presigned/.*|GET /(ui/.*|healthz|readyz|metrics)"
)


class Operation(NamedTuple):
    method: str
    path: str
    spec: dict

    def __repr__(self):
        return f"{self.method} {self.path}"

    def send(self, server, token, **options):
        """Sends a request with a well-formed value for each path parameter."""
        url = server.native_url + re.sub(r"\{\w+\}", "1", self.path.replace("{setting}", "cors"))
        headers = {"Authorization": f"Bearer {token}"}
        return requests.request(
            self.method, url, headers=headers, verify=server.verify, timeout=60, **options
        )


@pytest.fixture(scope="module")
def document(server):
    return Tenant(server).native("GET", "openapi.json").json()


@pytest.fixture(scope="module")
def strict(document):
    paths = document["paths"].items()
    found = [Operation(method.upper(), path, spec) for path, item in paths for method, spec in item.items()]
    return [operation for operation in found if not LENIENT.fullmatch(repr(operation))]


def is_refused(response, reason):
    return response.status_code == 400 and (response.request.method == "HEAD" or reason in response.text)


def test_every_route_refuses_an_unknown_parameter_and_no_declared_one(server, tenant, strict):
    for operation in strict:
        declared = {item["name"]: "1" for item in operation.spec["parameters"] if item["in"] == "query"}
        # The error names the first unknown parameter.
        response = operation.send(server, tenant.token, params=declared | {"surprise": "1"})
        assert is_refused(response, r"unknown parameter \"surprise\""), (operation, response.text)


def test_every_route_without_a_body_refuses_one(server, tenant, strict):
    for operation in strict:
        if "requestBody" not in operation.spec:
            response = operation.send(server, tenant.token, json={"dry_run": True})
            assert is_refused(response, "takes no body"), (operation, response.text)


def test_every_json_body_refuses_an_unknown_field(server, strict):
    for operation in strict:
        if "application/json" in operation.spec.get("requestBody", {}).get("content", {}):
            has_path = any(
                item["in"] == "query" and item["name"] == "path" for item in operation.spec["parameters"]
            )
            params = {"path": "/a/" if "quota" in operation.path else "/"} if has_path else {}
            response = operation.send(server, server.admin_token, params=params, json={"surprise": 1})
            # Some routes look up the object in their URL first.
            is_missing = response.status_code == 404
            assert is_missing or is_refused(response, "unknown field `surprise`"), (operation, response.text)


def test_every_object_in_a_request_is_closed(document, strict):
    def open_objects(schema, name):
        if isinstance(schema, list):
            for item in schema:
                yield from open_objects(item, name)
        elif isinstance(schema, dict):
            if target := schema.get("$ref"):
                name = target.rsplit("/", 1)[1]
                schema = document["components"]["schemas"][name]
            if "properties" in schema and schema.get("additionalProperties") is not False:
                yield name
            yield from open_objects(list(schema.values()), name)

    bodies = [operation.spec.get("requestBody") for operation in strict]
    assert set(open_objects(bodies, "")) == set(), "add #[serde(deny_unknown_fields)]"


def test_delete_with_a_dry_run_deletes_nothing(tenant):
    tenant.file("PUT", "docs/a", data=b"x")
    refusal = tenant.native("DELETE", "files/docs/?recursive=true&dry_run=true", expect=400).json()["error"]
    assert refusal["code"] == "invalid_argument"
    assert '"dry_run"' in refusal["message"] and "only recursive" in refusal["message"]
    tenant.native("DELETE", "files/docs/?recursive=true", json={"dry_run": True}, expect=400)
    assert tenant.file("GET", "docs/a").content == b"x"


def test_request_for_a_narrow_token_gets_no_full_one(tenant):
    wish = {"access": "read", "path": "/docs/"}
    tenant.native("POST", "tokens", params=wish, expect=400)
    for body in [
        {"json": wish},
        {"data": wish},
        {"data": iter([b"{", b'"a":1}'])},
        {"data": b" " * 999 + b"1"},
    ]:
        tenant.native("POST", "tokens", expect=400, **body)


def test_blank_bodies_are_accepted(tenant):
    for body in [b"", b"{}", b"null", b"{ }\n", iter([])]:
        tenant.native("POST", "tokens?&ttl=60&", data=body)
        tenant.native("GET", "sso", data=body)


def test_invalid_token_learns_nothing_about_its_request(tenant):
    key = tenant.new_key()
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    key.native("POST", "tokens?surprise=1", expect=401)
    key.native("POST", "tokens", json={"surprise": 1}, expect=401)


def test_downloads_links_pages_and_probes_ignore_extra_parameters(server, tenant, bucket):
    # A forwarded link is tagged twice, and not always in UTF-8.
    extra, path = "utm_source=mail&utm_source=chat&utm_campaign=M%E4rz", f"{bucket}/a"

    def fetch(url, method="GET", **options):
        return requests.request(
            method, server.native_url + url, params=extra, verify=server.verify, timeout=60, **options
        )

    def url_from(route, **fields):
        return tenant.native("POST", route, json={"path": f"/{path}", **fields}).json()["url"]

    assert fetch(url_from("presign", method="upload"), "PUT", data=b"x").ok
    assert fetch(url_from("presign")).content == b"x"
    assert fetch(url_from("public-links"), headers={"Accept": "text/html"}).ok
    for method, route in [("GET", "files"), ("HEAD", "files"), ("GET", "stream")]:
        tenant.native(method, f"{route}/{path}", params=extra)
    tenant.admin("GET", "../../metrics", params=extra)
    for url in ["/ui", "/ui/", "/ui/console/lib/api.js", "/ui/upload", "/healthz", "/readyz"]:
        assert fetch(url).ok, url
    assert tenant.request("GET", f"/{path}?utm_source=mail").content == b"x"


def test_upload_link_for_one_file_refuses_another_name(server, tenant):
    tenant.file("PUT", "a", data=b"old")
    url = tenant.native("POST", "public-links", json={"path": "/a", "method": "upload"}).json()["url"]
    response = requests.put(f"{server.native_url}{url}&entry=b", b"new", verify=server.verify, timeout=60)
    assert is_refused(response, "`entry`"), response.text
    assert tenant.file("GET", "a").content == b"old"


@pytest.mark.parametrize(
    "method, route, reason",
    [
        ("GET", "permissions/check?path=/&permission=owner&principal=1", "needs `to`"),
        ("GET", "permissions?path=/&tenant=other", "does not apply"),
        ("POST", "volumes/1/repair?dry_run&give_up&without=a", "either"),
        ("POST", "volumes/adopt?dry_run&merge&delete_damaged", "either"),
        ("POST", "volumes/adopt?dry_run=false&dry_run=true", "more than once"),
    ],
)
def test_parameter_that_would_have_no_effect_is_refused(tenant, method, route, reason):
    assert reason in tenant.admin(method, route, expect=400).text
