"""Metered traffic under kills and at a clean stop, and the export of usage."""

import contextlib
import csv
import datetime
import io
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
import requests

from grpc_calls import grpc_whoami
from harness import Tenant, native
from observed import assert_fields, eventually
from servers import hay_binary
from test_access import put_policy, statement
from test_narrow_tokens import Visitor
from test_public_links import create, revoke, use

DATA = os.urandom(4096)
# A fixed first day, so that the totals hold across the end of a month.
SINCE = str(datetime.datetime.now(datetime.UTC).date() - datetime.timedelta(days=1))


@pytest.fixture(scope="module")
def server(new_server):
    with new_server(https=False) as server:
        yield server


def exported(server):
    """All tenants of the export, by their id."""
    tenants, params = {}, {"from": SINCE}
    while True:
        page = native(server, server.admin_token, "GET", "usage/export", params=params).json()
        tenants |= {tenant["tenant"]: tenant for tenant in page["tenants"]}
        if page["next"] is None:
            return tenants
        params["after"] = page["next"]


def total(tenant):
    return exported(tenant.server)[tenant.id]["total"]


def tenant_with_file(server):
    """An administrator stores the file, so the tenant has no traffic yet."""
    tenant = Tenant(server)
    tenant.admin("PUT", f"files/tenant:{tenant.name}/bucket/file", data=DATA)
    return tenant


def stop_and_restart(server):
    for process in server.group.processes:
        if process.name == "server" or process.name.startswith("gateway"):
            process.child.terminate()
            process.child.wait()
    server.kill()
    server.restart()


@dataclass
class Transfers:
    """Repeats one request that transfers `DATA`. `field` is the total that counts its bytes."""

    field: str
    send: object
    attempted: int = 0
    completed: int = 0

    def run_until_killed(self):
        with contextlib.suppress(requests.RequestException, AssertionError):
            while True:
                self.attempted += 1
                self.send().raise_for_status()
                self.completed += 1


def test_totals_lie_between_completed_and_attempted_transfers_under_kills(server):
    tenant = tenant_with_file(server)
    clients = [
        Transfers("received_bytes", lambda: tenant.request("PUT", "/bucket/upload", DATA)),
        Transfers("sent_bytes", lambda: tenant.file("GET", "bucket/file")),
    ]
    safe = [0, 0]
    for awaits_report in (True, False):
        before = [client.completed for client in clients]
        with ThreadPoolExecutor() as pool:
            try:
                runs = [pool.submit(client.run_until_killed) for client in clients]
                for client, count in zip(clients, before, strict=True):
                    eventually(lambda client=client, count=count: client.completed > count + 5)
                if awaits_report:
                    # A crash loses only what ended after the last report. The gateway may still be
                    # finishing each client's last request.
                    safe = [client.completed - 1 for client in clients]
                    witness = Tenant(server)
                    witness.native("GET", "whoami")
                    eventually(lambda witness=witness: total(witness)["requests"])
            finally:
                server.kill()
        for run in runs:
            run.result()
        server.restart()
        metered = total(tenant)
        assert sum(safe) <= metered["requests"] <= sum(client.attempted for client in clients)
        for client, count in zip(clients, safe, strict=True):
            assert count * len(DATA) <= metered[client.field] <= client.attempted * len(DATA)


def test_clean_stop_loses_nothing_and_refused_requests_are_free(server):
    tenant, deleted = tenant_with_file(server), tenant_with_file(server)
    for key in (tenant, deleted):
        assert key.request("PUT", "/bucket/upload", DATA).ok
        key.file("GET", "bucket/file")
    tenant.file("GET", "bucket/file")
    forged = tenant.sign("PUT", "/bucket/another", DATA)
    assert requests.put(f"{server.s3_url}/bucket/upload", DATA, headers=forged, timeout=60).status_code == 403
    tenant.native("GET", "usage/export", params={"format": "csv"}, expect=403)
    tenant.admin("DELETE", f"tenants/{deleted.name}")
    # The gateway still remembers the tenant of this key.
    deleted.file("PUT", "bucket/refused", data=DATA, expect=401)
    stop_and_restart(server)

    assert_fields(
        total(tenant), requests=3, received_bytes=len(DATA), sent_bytes=2 * len(DATA), charging="full"
    )
    assert_fields(exported(server)[deleted.id], name=deleted.name, kind="tenant", deleted=True)
    assert_fields(total(deleted), requests=2, received_bytes=len(DATA), sent_bytes=len(DATA))
    assert eventually(lambda: total(tenant)["tier_bytes"])["hot"] >= len(DATA)
    own = tenant.native("GET", "usage/report", params={"from": SINCE}).json()["total"]
    assert_fields(own, requests=3, tier_bytes=None)


def test_every_api_counts_once_and_strangers_cost_nothing(server):
    caller, sharer, owner = Tenant(server), tenant_with_file(server), Tenant(server)
    bucket = owner.new_bucket()
    # Unsigned requests have a tenant only if a part of the bucket is public.
    put_policy(owner.s3, bucket, statement("Allow", "*", "s3:GetObject", f"{bucket}/open/*"))
    assert grpc_whoami(server, caller.token) == "ok"

    link, writer = create(sharer, "bucket/file"), Visitor(sharer, "/bucket/", "write")
    presigned = sharer.s3.generate_presigned_url("get_object", {"Bucket": "bucket", "Key": "file"})
    assert use(server, link).content == requests.get(presigned, timeout=60).content == DATA
    assert writer.file("GET", "bucket/file", 200).content == DATA
    writer.file("GET", "bucket/missing", 404)
    writer.tus_append(writer.tus_begin("/bucket/tus", len(DATA)), 0, DATA)
    revoke(sharer, link)
    assert grpc_whoami(server, writer.token) == "forbidden"
    assert [use(server, link, method).status_code for method in ("GET", "DELETE")] == [401, 405]

    invalid_item = b"<Delete><Object><Key>k</Key><VersionId>x</VersionId></Object></Delete>"
    for method, target, body in [
        ("GET", "/file", None),
        ("GET", "?list-type=7", None),
        ("PUT", "?tagging", DATA),
        ("POST", "?delete", invalid_item),
    ]:
        answer = requests.request(method, f"{server.s3_url}/{bucket}{target}", data=body, timeout=60)
        assert "<Error>" in answer.text, target
    stop_and_restart(server)

    assert_fields(total(caller), requests=1, received_bytes=5)
    metered = total(sharer)
    # The rest is the JSON of the calls that made the link and the token, and of the 404.
    assert (metered["requests"], metered["sent_bytes"] // len(DATA)) == (9, 3)
    assert metered["received_bytes"] // len(DATA) == 1
    assert total(owner)["requests"] == 2, "only the creation of its bucket and its policy"


def test_csv_and_json_cover_the_same_tenants_and_names_stay_text(server):
    name = '=1+1,"x"'
    made = native(server, server.admin_token, "POST", "tenants", json={"name": name}).json()
    native(server, server.admin_token, "POST", "namespaces", json={"path": "/shared/lab", "members": []})
    environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}

    def hay_export(*flags):
        command = [hay_binary(), "usage", "export", "--from", SINCE, *flags]
        return subprocess.check_output(command, env=environment, text=True)

    params = {"from": SINCE, "format": "csv"}
    streamed = native(server, server.admin_token, "GET", "usage/export", params=params).text
    ids = list(exported(server))
    for text in (streamed, hay_export("--csv")):
        totals = {row["tenant"]: row for row in csv.DictReader(io.StringIO(text)) if row["day"] == "total"}
        assert list(totals) == ids
        assert_fields(totals[made["tenant"]], name=f"tenant:{name}", deleted="false", requests="0")
        assert [row["name"] for row in totals.values() if row["kind"] == "namespace"] == ["/shared/lab"]
    assert [json.loads(line)["tenant"] for line in hay_export("--json").splitlines()] == ids
    assert name in hay_export()
