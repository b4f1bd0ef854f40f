"""Gateways send each tenant's requests to one of the filers that share a database."""

import hashlib
import re
import tempfile
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests
from bench.errors import BenchError
from bench.processes import Group
from bench.servers import start_postgres
from bench.shared_database import Cluster

from harness import Tenant, native, unique
from servers import hay_binary
from test_access import link

FILERS = range(3)


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with tempfile.TemporaryDirectory(prefix="hay-s3-") as parent:
        Path(parent).chmod(0o755)
        group = Group(Path(parent, "cluster"))
        try:
            mode = "postgres" if pytestconfig.option.backend == "postgres" else "distributed"
            cluster = Cluster(group, hay_binary(), start_postgres(group), mode)
            for number in FILERS:
                cluster.start_filer(number)
            yield cluster
        finally:
            group.remove()


@pytest.fixture(scope="module")
def gateways(cluster):
    token = cluster.start_gateways().authorization.removeprefix("Bearer ")
    return [
        SimpleNamespace(native_url=f"http://{http}", s3_url=f"http://{s3}", verify=True, admin_token=token)
        for http, s3 in cluster.gateways
    ]


def ranking(cluster, tenant):
    """Gateways of different releases must agree on this order."""
    prefix = uuid.UUID(tenant.id).bytes
    return sorted(FILERS, key=lambda n: hashlib.sha256(prefix + cluster.filers[n][0].encode()).digest())


def tenant_on(cluster, gateways, filer):
    tenants = iter(lambda: Tenant(gateways[0]), None)
    return next(tenant for tenant in tenants if ranking(cluster, tenant)[0] == filer)


def serving(cluster, gateways, key, bucket, methods="commit_batch|begin|resolve_batch", among=FILERS):
    """Uses both APIs of both gateways, and returns the filers that received one of the methods."""
    series = [rf'hay_rpc_calls_total\S*"(?:{methods})"']
    before = {n: cluster.counters(n, series) for n in among}
    for gateway in gateways:
        name, s3 = unique("file"), key.client(gateway.s3_url)
        native(gateway, key.token, "PUT", f"files/{bucket}/{name}", data=name)
        assert s3.get_object(Bucket=bucket, Key=name)["Body"].read().decode() == name
        s3.put_object(Bucket=bucket, Key=name, Body=b"new")
        assert native(gateway, key.token, "GET", f"files/{bucket}/{name}").text == "new"
    return [n for n in among if cluster.counters(n, series) != before[n]]


def calls_of_listing(gateway, key, bucket):
    """The internal calls that one request makes. Unlike a filer's counters, this omits periodic calls."""

    def total():
        headers = {"Authorization": f"Bearer {gateway.admin_token}"}
        text = requests.get(f"{gateway.native_url}/metrics", headers=headers, timeout=60).text
        return int(re.search(r'^hay_http_inner_calls_total{route="list"} (\d+)$', text, re.MULTILINE)[1])

    before = total()
    native(gateway, key.token, "GET", f"list/{bucket}/")
    return total() - before


@pytest.mark.parametrize("filer", FILERS)
def test_all_keys_of_a_tenant_reach_its_filer(cluster, gateways, filer):
    tenant = tenant_on(cluster, gateways, filer)
    bucket = tenant.new_bucket()
    for key in (tenant, tenant.new_key(), tenant.new_user("manager")):
        assert serving(cluster, gateways, key, bucket) == [filer]
    # The gateways now know the key's secret and its routes.
    assert serving(cluster, gateways, key, bucket, "query_s3") == [filer]
    # A request is then one call. Only the expiry of the cached route, tenant or name adds a query.
    calls = [calls_of_listing(gateways[0], key, bucket) for _ in range(40)]
    assert calls.count(1) >= 36, calls


def test_writes_to_a_shared_directory_reach_the_owners_filer(cluster, gateways):
    owner, guest = tenant_on(cluster, gateways, 1), tenant_on(cluster, gateways, 2)
    name = link(owner, f"/{owner.new_bucket()}", guest, "editor")
    assert serving(cluster, gateways, guest, name, "commit_batch") == [1]


def test_tenant_moves_to_its_second_filer_and_returns(cluster, gateways):
    tenant, other = tenant_on(cluster, gateways, 2), tenant_on(cluster, gateways, 1)
    bucket = tenant.new_bucket()
    first, *rest = ranking(cluster, tenant)
    cluster.group.kill([f"filer-{first}"])
    assert serving(cluster, gateways, tenant, bucket, among=rest) == rest[:1]
    assert serving(cluster, gateways, other, other.new_bucket(), among=rest) == [1]
    cluster.start_filer(first)

    def require_return():
        if (found := serving(cluster, gateways, tenant, bucket)) != [first]:
            raise BenchError(f"filers {found} serve the tenant")

    cluster.group.wait_for(require_return)
