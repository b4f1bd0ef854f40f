"""An archive reads the small files of the cold tier in runs."""

import io
import os
import zipfile

from harness import Tenant
from observed import metric
from test_duplicate_uploads import EMBEDDED, move_all, wait_until_reported
from test_offsite_reads import COUNT, SIZE, write_batch


def test_zip_of_cold_files_takes_few_bucket_requests(new_server):
    # Every other file is stored compressed. The order of their names is not their stored order.
    contents = [os.urandom(SIZE // 2).hex().encode() if n % 2 else os.urandom(SIZE) for n in range(COUNT)]
    with new_server("--cold-url", "file://./bucket", **EMBEDDED) as server:
        tenant = Tenant(server)
        write_batch(tenant, contents)
        wait_until_reported(server, COUNT)
        move_all(server, "cold")
        before = metric(server, "hay_bucket_requests_total", operation="get")
        response = tenant.native("POST", "archive", json={"path": "old", "format": "zip"})
        with zipfile.ZipFile(io.BytesIO(response.content)) as archive:
            files = {name: archive.read(name) for name in archive.namelist()}
        assert files == {str(number): data for number, data in enumerate(contents)}
        assert 0 < metric(server, "hay_bucket_requests_total", operation="get") - before < COUNT / 3
