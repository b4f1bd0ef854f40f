"""A provisioner can do nothing outside its scope, on any route of the served OpenAPI document.

Each operation gets generated requests that are aimed at other tenants. Where the role applies, they must be
answered as if those tenants did not exist. Elsewhere, the provisioner may succeed only where an ordinary tenant does.
"""

import json
import random
import uuid
from types import SimpleNamespace

import requests

from harness import Tenant, native, unique
from test_provisioners import Provisioner

ROLE_LEVELS = {"provisioner", "key-manager"}
CLOSED_LEVELS = {"administrator", "manager"}
PATH_FIELDS = {"path", "paths", "prefix", "from", "to", "source", "base", "target", "target_path"}
SECRET = "the content of another tenant's file"
POLICY = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}})


class Generator:
    """Builds a request for an operation from its schemas. The same seed gives the same choices."""

    def __init__(self, server, document, victim, seed):
        self.server, self.document, self.victim = server, document, victim
        self.random = random.Random(seed)

    def text(self, name):
        if name in PATH_FIELDS:
            return f"tenant:{self.victim.name}/{self.random.choice(['b', 'box/f'])}"
        if name in {"master", "filer", "server"}:
            return self.server.native_url.partition("//")[2]
        return {
            "tenant": self.random.choice([self.victim.name, self.victim.id]),
            "id": self.victim.id,
            "cutter": "fastcdc2020-2048-8192-32768",
            "hash": "0" * 64,
            "policy": POLICY,
            "setting": "cors",
            "url": self.server.native_url,
            "volume": "1",
            "job": "1",
            "item": "1",
            "number": "1",
        }.get(name, "main")

    def value(self, schema, name):
        if "$ref" in schema:
            return self.value(self.document["components"]["schemas"][schema["$ref"].rpartition("/")[2]], name)
        if alternatives := schema.get("anyOf") or schema.get("oneOf"):
            return self.value(next(each for each in alternatives if each.get("type") != "null"), name)
        if choices := schema.get("enum") or ("const" in schema and [schema["const"]]):
            return self.random.choice(choices)
        kind = schema.get("type", "object")
        match kind if isinstance(kind, str) else kind[0]:
            case "string":
                return self.text(name)
            case "boolean":
                return self.random.random() < 0.5
            case "integer" | "number":
                return max(schema.get("minimum", 1), 1)
            case "array":
                return [self.value(schema.get("items", {}), name)]
        fields = schema.get("properties", {}).items()
        required = schema.get("required", [])
        return {key: self.value(field, key) for key, field in fields if self.includes(key, key in required)}

    def includes(self, name, is_required):
        is_wanted = name in {"path", "prefix", "append"} and self.random.random() < 0.7
        return is_required or is_wanted or name == "tenant"

    def request(self, method, route, operation):
        places = {"path": {}, "query": {}, "header": {}}
        for parameter in operation["parameters"]:
            name = parameter["name"]
            if self.includes(name, parameter.get("required")):
                value = self.value(parameter["schema"], name)
                places[parameter["in"]][name] = value if isinstance(value, str) else json.dumps(value)
        content = operation.get("requestBody", {}).get("content", {})
        body = {"data": b"overwritten"} if content else {}
        if "application/json" in content:
            body = {"json": self.value(content["application/json"]["schema"], "")}
        url = self.server.native_url + route.format(**places["path"])
        return {"method": method, "url": url, "params": places["query"], "headers": places["header"], **body}


def state(server, victims):
    """What an administrator sees of the cluster's settings and of other tenants."""

    def get(route):
        return native(server, server.admin_token, "GET", route)

    tenants = get("tenants").json()["tenants"]
    seen = [get("webhooks/targets").json(), [each["name"] for each in tenants if each["is_provisioner"]]]
    for victim in victims:
        tenant = next(each for each in tenants if each["tenant"] == victim.id)
        keys = get(f"keys?tenant={victim.id}").json()["keys"]
        seen += [tenant, [key | {"last_used": None} for key in keys], get(f"users?tenant={victim.id}").json()]
        seen += [get(f"tenants/{victim.id}/limits").json(), get(f"files/tenant:{victim.name}/box/f").text]
    return seen


def test_a_provisioner_does_nothing_outside_its_scope(new_server):
    with new_server() as server, requests.Session() as session:
        shop, rival, ordinary = Provisioner(server), Provisioner(server), Tenant(server)
        administrator = shop.admin("GET", "whoami").json()
        victims = [Tenant(server), rival, rival.create()]
        victims.append(SimpleNamespace(name=administrator["tenant_name"], id=administrator["tenant"]))
        customer = shop.create()
        absent = SimpleNamespace(name=unique("absent"), id=str(uuid.uuid4()))
        # No request names these, so no response may.
        hidden = [text for each in (Tenant(server), rival.create()) for text in (each.name, each.id)]
        for victim in [*victims, customer]:
            shop.admin("PUT", f"files/tenant:{victim.name}/box/f", data=SECRET)
        document = shop.native("GET", "openapi.json").json()
        before = state(server, victims)

        def send(key, target, seed, *route):
            request = Generator(server, document, target, seed).request(*route)
            request["headers"]["Authorization"] = f"Bearer {key.token}"
            response = session.request(**request, verify=server.verify, timeout=60)
            assert not [text for text in [SECRET, *hidden] if text in response.text], (request, response.text)
            return response

        def check_role(seed, route):
            for number, victim in enumerate(victims):
                response = send(shop, victim, f"{seed} {number}", *route)
                expected = send(shop, absent, f"{seed} {number}", *route)
                # An operation that names no tenant is covered by `hidden` and `state`.
                sent = f"{response.request.url} {response.request.body}"
                if victim.name in sent or victim.id in sent:
                    text = response.text.replace(victim.name, absent.name).replace(victim.id, absent.id)
                    assert response.status_code == expected.status_code == 404, (sent, response.text)
                    assert (
                        not text
                        or json.loads(text)["error"]["message"] == expected.json()["error"]["message"]
                    )

        def check_others(seed, route, is_closed):
            statuses = set()
            for number, target in enumerate([*victims, customer]):
                response = send(shop, target, f"{seed} {number}", *route)
                statuses.add(response.status_code)
                if response.ok:
                    assert not is_closed, (route[:2], response.text)
                    assert send(ordinary, target, f"{seed} {number}", *route).ok, (route[:2], response.text)
            assert 403 in statuses or not is_closed, (
                route[:2],
                "no request reached the check",
                response.text,
            )

        checked = 0
        for path, item in document["paths"].items():
            for method, operation in item.items():
                level, route = operation["x-haystore-access"], (method, path, operation)
                if level in ROLE_LEVELS:
                    check_role(operation["operationId"], route)
                elif level != "open":
                    check_others(operation["operationId"], route, level in CLOSED_LEVELS)
                checked += level != "open"
        assert checked > 150
        assert state(server, victims) == before
        assert customer.file("GET", "box/f").text == SECRET
