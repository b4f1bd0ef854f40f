"""An administrator's event rule for all tenants, and the events of quotas."""

import json
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from harness import Tenant, fails, unique
from test_lifecycle import wait_for
from test_undo import hay
from test_webhooks import Target, configure, put


@pytest.fixture
def target(tenant):
    with Target(tenant) as target:
        yield target


def watch_all(target, path, expect=None, **fields):
    rule = {"name": target.name, "path": path, "target": target.name, "all_tenants": True, **fields}
    target.tenant.admin("PUT", "webhooks/rules", json=rule, expect=expect)


def received(target, tenant):
    """Other tests' tenants may share the server."""
    return [record for record in target.records() if record["haystore"]["tenantId"] == tenant.id]


def paths(target, tenant):
    return [record["haystore"]["path"] for record in received(target, tenant)]


def test_rule_covers_present_and_future_tenants_in_order_despite_failures(server, tenant, target):
    admin, directory = SimpleNamespace(server=server, token=server.admin_token), unique("inbox")
    rule = ["all", f"/{directory}", "--all-tenants"]
    put(tenant, f"{directory}/before")
    hay(admin, "webhook", "rule", "set", *rule, "--target", target.name)
    listed = json.loads(hay(admin, "webhook", "rule", "list", *rule[1:], "--json").stdout)
    assert [found["target"] for found in listed["rules"]] == [target.name]
    target.answer = lambda: 503
    tenants, written = [tenant, Tenant(server), Tenant(server)], [f"/{directory}/{n}" for n in range(3)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda each: put(each, "elsewhere", *(path[1:] for path in written)), tenants))
    wait_for(lambda: "503" in target.warnings(), True)
    hay(admin, "webhook", "rule", "delete", *rule)
    put(tenant, f"{directory}/after")
    target.answer = lambda: 200
    target.watch("/", name="witness")
    put(tenant, "end")
    wait_for(lambda: [paths(target, each) for each in tenants], [[*written, "/end"], written, written])
    assert {record["haystore"]["tenant"] for record in received(target, tenants[1])} == {tenants[1].name}


def test_only_administrators_see_and_change_rules_for_all(tenant, target):
    directory = f"/{unique('inbox')}"
    watch_all(target, f"/tenant:{tenant.name}/", expect=400)
    watch_all(target, directory, expect=400, events=["s3:Quota:Unknown"])
    watch_all(target, directory)
    target.watch(directory, expect=403, all_tenants=True)
    query = {"name": target.name, "path": directory}
    tenant.native("DELETE", "webhooks/rules", params={**query, "all_tenants": "true"}, expect=403)
    tenant.native("GET", "webhooks/rules", params={"all_tenants": "true"}, expect=403)
    tenant.native("DELETE", "webhooks/rules", params=query)
    assert tenant.native("GET", "webhooks/rules").json()["rules"] == []
    assert target.state()["has_rule_for_all_tenants"]
    tenant.admin("DELETE", f"webhooks/targets/{target.name}")
    found = tenant.admin("GET", "webhooks/rules", params={"all_tenants": "true", "path": directory})
    assert found.json()["rules"] == []


def test_quota_events_name_the_limit_and_are_not_repeated(tenant, s3, bucket, target):
    with fails("InvalidArgument", 400):
        configure(s3, bucket, {"QueueArn": target.arn, "Events": ["s3:Quota:*"]})
    watch_all(target, f"/{unique('unused')}")
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"soft_bytes": 6, "hard_bytes": 16})
    put(tenant, "a", "b", "c", "d")
    tenant.file("PUT", "e", data=b"data", expect=413)
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"soft_bytes": 6})
    expected = [
        ("Quota:SoftLimitExceeded", {"resource": "bytes", "limit": 6, "usage": 8}),
        ("Quota:HardLimitNear", {"resource": "bytes", "limit": 16, "usage": 16}),
        ("Quota:HardLimitCleared", {"resource": "bytes", "limit": None, "usage": 16}),
    ]
    wait_for(lambda: [(r["eventName"], r["haystore"]["quota"]) for r in received(target, tenant)], expected)
    changes = tenant.native("GET", "changes", params={"after": "oldest"}).json()["changes"]
    assert [change["path"] for change in changes] == [f"{bucket}/", "a", "b", "c", "d"]
