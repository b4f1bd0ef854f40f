"""PyIceberg with the credentials that a catalog hands out for one table."""

import pytest

from harness import REGION, Tenant
from test_sessions import issue, lakekeeper

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def server(new_server):
    # PyIceberg has no setting for a private CA.
    with new_server(https=False) as server:
        yield server


def test_session_writes_and_reads_its_table_and_nothing_else(server, tmp_path):
    # These imports are slow, and most runs deselect this test.
    import pyarrow
    from pyiceberg.catalog.sql import SqlCatalog

    tenant = Tenant(server)
    bucket, other_bucket = tenant.new_bucket(), tenant.new_bucket()
    rows = pyarrow.table({"n": range(1000)})

    def catalog_for(table):
        issued = issue(tenant, *lakekeeper(bucket, f"db/{table}"))
        properties = {
            "py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO",
            "s3.endpoint": server.s3_url,
            # Without a region, PyIceberg asks AWS for that of the bucket.
            "s3.region": REGION,
            "s3.access-key-id": issued["AccessKeyId"],
            "s3.secret-access-key": issued["SecretAccessKey"],
            "s3.session-token": issued["SessionToken"],
        }
        return SqlCatalog("lake", uri=f"sqlite:///{tmp_path}/db", warehouse=f"s3://{bucket}", **properties)

    catalog = catalog_for("sales")
    catalog.create_namespace("db")
    neighbour = catalog_for("sales2").create_table("db.sales2", rows.schema)
    table = catalog.create_table("db.sales", rows.schema)
    table.append(rows)
    first = table.current_snapshot().snapshot_id
    table.delete("n >= 10")
    table = catalog.load_table("db.sales")
    assert table.scan().to_arrow() == rows[:10]
    assert table.scan(snapshot_id=first).to_arrow() == rows

    for refused in [
        lambda: catalog.load_table("db.sales2"),
        lambda: table.io.delete(neighbour.metadata_location),
        lambda: catalog.create_table("db.new", rows.schema),
        lambda: catalog.create_table("db.new", rows.schema, location=f"s3://{other_bucket}/db/sales"),
    ]:
        with pytest.raises(OSError, match="ACCESS_DENIED"):
            refused()
    catalog.purge_table("db.sales")
    # Arrow leaves a marker for each directory that it empties.
    files = [f"s3://{bucket}/{key}" for key in tenant.keys(bucket) if not key.endswith("/")]
    assert (files, tenant.keys(other_bucket)) == ([neighbour.metadata_location], [])
