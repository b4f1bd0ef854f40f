"""OpenTelemetry traces, as a real collector decodes them."""

import os
import re
import secrets
import socket

import pytest
from bench.processes import Group, free_port

from harness import MIB, Tenant
from observed import Cluster, assert_fields, eventually, metric, request_id
from servers import ROOT

pytestmark = pytest.mark.interop

SERVICES = {"hay-gateway", "hay-filer", "hay-volume-server"}
# Too large to be stored in the metadata.
SMALL_BYTES = 20_000
CLIENT_SPAN = "00f067aa0ba902b7"


class Collector:
    """Rotel, which prints each span and sends it nowhere."""

    def __init__(self, group):
        self.port, self.log = free_port(), group.directory / "rotel.log"
        flags = f"--otlp-http-endpoint 127.0.0.1:{self.port} --otlp-grpc-endpoint 127.0.0.1:0"
        flags += " --exporter blackhole --debug-log traces --debug-log-verbosity detailed"
        libraries = ROOT / ".cache/rotel/lib"
        agent = libraries / "python3.13/site-packages/rotel/rotel-agent"
        group.start("rotel", ["env", f"LD_LIBRARY_PATH={libraries}", agent, "start", *flags.split()])
        group.wait_for(lambda: socket.create_connection(("127.0.0.1", self.port)).close())

    def spans(self):
        """Yields the fields and attributes of each span, with those of its process."""
        for batch in self.log.read_text().split("ResourceSpans #"):
            resource, *spans = batch.split("\nSpan #")
            for span in spans:
                fields = re.findall(r"^    (\w[\w ]*?) *: (.*)$", span, re.MULTILINE)
                yield dict(fields + re.findall(r"-> (\S+): \w+\((.*)\)", resource + span))

    def root(self, trace):
        """Waits until the trace is one tree across the three services, and returns its root."""

        def find():
            spans = [span for span in self.spans() if span.get("Trace ID") == trace and "Kind" in span]
            ids = {span["ID"] for span in spans}
            roots = [span for span in spans if span["Parent ID"] not in ids]
            return {span["service.name"] for span in spans} >= SERVICES and len(roots) == 1 and roots[0]

        return eventually(find)


def traced_cluster(directory, port, ratio):
    environment = {"HAY_OTLP_ENDPOINT": f"http://127.0.0.1:{port}", "OTEL_BSP_SCHEDULE_DELAY": "50"}
    return Cluster(directory / "cluster", "--trace-sample", ratio, environment=environment)


def traceparent(trace, flags="01"):
    return {"traceparent": f"00-{trace}-{CLIENT_SPAN}-{flags}"}


@pytest.fixture(scope="module")
def collector(tmp_path_factory):
    group = Group(tmp_path_factory.mktemp("traces") / "collector")
    try:
        yield Collector(group)
    finally:
        group.remove()


@pytest.fixture(scope="module")
def server(collector, tmp_path_factory):
    with traced_cluster(tmp_path_factory.mktemp("traces"), collector.port, 1) as cluster:
        yield cluster
        assert metric(cluster, "hay_trace_export_failures_total") == 0


@pytest.mark.parametrize("size", [SMALL_BYTES, 12 * MIB])
@pytest.mark.parametrize("api", ["native", "s3"])
def test_trace_of_a_client_continues_through_three_processes(server, collector, tenant, bucket, api, size):
    for method, body in [("PUT", os.urandom(size)), ("GET", b"")]:
        trace = secrets.token_hex(16)
        if api == "s3":
            response = tenant.request(method, f"/{bucket}/f", body, traceparent(trace))
        else:
            response = tenant.file(method, f"{bucket}/f", data=body, headers=traceparent(trace))
        assert_fields(server.record(response), trace_id=trace, error=None)
        expected = {
            "Name": f"{method} {method.title()}Object"
            if api == "s3"
            else f"{method} /api/nfs/files/{{*path}}",
            "Parent ID": CLIENT_SPAN,
            "service.name": "hay-gateway",
            "hay.request_id": request_id(response),
            "hay.tenant": tenant.name,
            "http.response.status_code": str(response.status_code),
        }
        assert_fields(collector.root(trace), **expected)
    assert tenant.token not in collector.log.read_text()


def test_unsampled_parent_makes_no_span_and_an_invalid_one_is_ignored(server, collector, tenant):
    unsampled = secrets.token_hex(16)
    put = server.record(
        tenant.file("PUT", "f", data=os.urandom(SMALL_BYTES), headers=traceparent(unsampled, "00"))
    )
    assert put["trace_id"] is None
    for headers in ({}, traceparent("invalid")):
        get = server.record(tenant.file("GET", "f", headers=headers))
        assert collector.root(get["trace_id"])["Parent ID"] == ""
    # Each process has exported later spans by now.
    exported = collector.log.read_text()
    assert unsampled not in exported and put["request_id"] not in exported


@pytest.mark.parametrize("state", ["refusing", "silent"])
def test_dead_collector_harms_no_request_and_no_shutdown(tmp_path, state):
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        if state == "silent":
            dead.listen()
        with traced_cluster(tmp_path, dead.getsockname()[1], 0) as cluster:
            tenant, data = Tenant(cluster), os.urandom(SMALL_BYTES)
            assert cluster.record(tenant.file("PUT", "f", data=data))["trace_id"] is None
            for _ in range(10):
                response = tenant.file("GET", "f", headers=traceparent(secrets.token_hex(16)))
                assert response.content == data and cluster.record(response)["trace_id"]
            if state == "refusing":
                eventually(lambda: metric(cluster, "hay_trace_export_failures_total"))
            cluster.group.require_running()
            cluster.child("gateway-0").terminate()
            assert cluster.child("gateway-0").wait(60) == 0
            if state == "refusing":
                assert (cluster.directory / "gateway-0.log").read_text().count("cannot send traces") == 1
            assert "panicked" not in cluster.logs()
