"""The first off-site copy of an existing store reads small files in their stored order."""

import json
import os

import pytest

from duplicates import damage, wait_until_packed
from harness import Tenant
from observed import eventually, metric
from test_duplicate_uploads import EMBEDDED, as_administrator, move_all, wait_until_reported

COUNT, SIZE = 300, 3000


def write_batch(tenant, contents):
    records = (
        json.dumps({"path": f"old/{number}", "length": len(data)}).encode() + b"\n" + data
        for number, data in enumerate(contents)
    )
    tenant.native("POST", "batch/write", data=b"".join(records))
    wait_until_packed(tenant)


def places_in_bucket(bucket, data):
    objects = {path: path.read_bytes() for path in bucket.rglob("*") if path.is_file()}
    return [(path, stored.index(data)) for path, stored in objects.items() if data in stored]


def data_objects(bucket):
    return [path for path in bucket.glob("**/data/**/*") if path.is_file()]


@pytest.mark.parametrize("damaged", [0, 1])
def test_first_copy_reads_cold_files_in_runs(new_server, damaged):
    contents = [os.urandom(SIZE) for _ in range(COUNT)]
    with new_server("--cold-url", "file://./bucket", **EMBEDDED) as server:
        write_batch(Tenant(server), contents)
        wait_until_reported(server, COUNT)
        move_all(server, "cold")
        server.kill()
        for data in contents[:damaged]:
            assert damage(places_in_bucket(server.directory / "bucket", data)) == 1
        (server.directory / "offsite").mkdir()
        server.restart("--offsite-url", "file://./offsite")

        def status():
            return as_administrator(server, "cluster", "status")["offsite"]

        eventually(lambda: (status() or {}).get("point_ms"))
        assert status()["unreadable"] == damaged
        # Each content is uploaded once.
        uploaded_bytes = sum(path.stat().st_size for path in data_objects(server.directory / "offsite"))
        assert (COUNT - damaged) * SIZE <= uploaded_bytes < 1.2 * COUNT * SIZE
        assert metric(server, "hay_bucket_requests_total", operation="get") < COUNT / 2
