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

from harness import Tenant, native
from observed import assert_fields, eventually
from servers import hay_binary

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
