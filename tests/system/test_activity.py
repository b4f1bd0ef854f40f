"""The busiest tenants and callers: in the API, in `hay top` and in the metrics."""

import json
import os
import subprocess
import termios

import pytest

from harness import Tenant, fails, native
from observed import Cluster, assert_fields, eventually, matching, metric
from servers import hay_binary

DATA = os.urandom(10_240)


@pytest.fixture(scope="module")
def server(pytestconfig, new_server, tmp_path_factory):
    """Two gateways. On PostgreSQL, each has a filer of its own."""
    is_embedded = pytestconfig.option.backend == "embedded"
    with (
        Cluster(tmp_path_factory.mktemp("activity") / "cluster")
        if is_embedded
        else new_server(https=False) as server
    ):
        yield server


def activity(server, token=None, **params):
    return native(server, token or server.admin_token, "GET", "activity", params=params).json()


def read_on_both_gateways(tenant):
    """Makes 42 requests with the key `reader`, and returns its row when all of them are counted."""
    bucket, reader = tenant.new_bucket(), tenant.new_key(name="reader")
    tenant.s3.put_object(Bucket=bucket, Key="f", Body=DATA)
    for s3 in map(reader.client, tenant.server.s3_urls):
        for _ in range(20):
            assert s3.get_object(Bucket=bucket, Key="f")["Body"].read() == DATA
        with fails("404"):
            s3.head_object(Bucket=bucket, Key="missing")
    fields = {"tenant": tenant.id, "caller": "key:reader", "requests": 42}
    return eventually(lambda: matching(activity(tenant.server)["callers"], **fields))[0]


def check_top(server, tenant, row):
    """`hay top` prints once in a pipe, and refreshes on a terminal."""
    command = [hay_binary(), "top"]
    options = {"env": {"HAY_SERVER": server.native_url, "HAY_TOKEN": tenant.token}, "text": True}
    assert json.loads(subprocess.check_output([*command, "--json"], **options))["callers"][0] == row
    table = " ".join(subprocess.check_output(command, **options).split())
    assert "on 2 gateways" in table and f"{tenant.name}/key:reader 42 0 B 400.0 KiB 2 0" in table
    controller, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, 80))
    with open(controller) as screen, subprocess.Popen(command, stdout=terminal, **options) as top:
        os.close(terminal)
        try:
            lines = (line.rstrip() for line in screen if "key:reader" in line)
            assert all(len(next(lines)) <= 80 for _ in range(2))
        finally:
            top.terminate()


def test_totals_and_top_cover_both_gateways_and_metrics_cover_one(server, tenant):
    row = read_on_both_gateways(tenant)
    assert_fields(row, tenant_name=tenant.name, client_errors=2, server_errors=0, sent_bytes=40 * len(DATA))
    assert 0 < row["latency_mean_us"] <= row["latency_max_us"]
    own = activity(server, tenant.token)
    assert_fields(own, window_s=30, gateways=2)
    assert_fields(own["tenants"][0], requests=44, received_bytes=len(DATA), caller=None)
    assert [row["caller"] for row in own["callers"]] == ["key:reader", "key:main"]
    assert len(activity(server, limit=1)["callers"]) == 1
    labels = {"tenant": tenant.name, "tenant_id": tenant.id}
    # The request for the activity may have been counted by now.
    assert metric(server, "hay_tenant_requests_total", **labels) in (23, 24)
    assert metric(server, "hay_tenant_bytes_total", direction="received", **labels) == len(DATA)
    assert metric(server, "hay_tenant_errors_total", side="client", **labels) == 1
    check_top(server, tenant, row)


def test_tenant_sees_only_itself_and_members_see_nothing(server, tenant):
    other = Tenant(server)
    native(server, "wrong", "GET", "activity", expect=401)
    tenant.new_user().native("GET", "activity", expect=403)
    other.native("GET", "whoami")
    eventually(lambda: {tenant.id, other.id, None} <= {row["tenant"] for row in activity(server)["tenants"]})
    for key, owner in [(tenant, tenant), (tenant.new_user("manager"), tenant), (other, other)]:
        seen = activity(server, key.token)
        assert {row["tenant"] for row in seen["tenants"] + seen["callers"]} == {owner.id}
        assert seen["gateways"] == 1


def test_pool_metrics_follow_an_upload(server, tenant):
    def used():
        return metric(server, "hay_pool_used", pool="upload_memory_bytes")

    def body():
        yield DATA
        assert eventually(used) <= metric(server, "hay_pool_capacity", pool="upload_memory_bytes")
        assert metric(server, "hay_pool_waiters", pool="upload_memory_bytes") == 0

    tenant.file("PUT", "f", data=body())
    eventually(lambda: used() == 0)
