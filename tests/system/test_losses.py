"""Lost data, as S3 clients see it."""

import os

from bench.errors import BenchError

from duplicates import damage_start
from harness import Tenant, fails, native


def test_lost_version_is_listed_abandoned_and_healed(new_server):
    with new_server() as server:
        tenant = Tenant(server)
        s3, bucket, old = tenant.s3, tenant.new_bucket(), os.urandom(20_000)
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        version = s3.put_object(Bucket=bucket, Key="k", Body=old)["VersionId"]
        s3.put_object(Bucket=bucket, Key="k", Body=b"new")
        assert damage_start(server, old) >= 1

        def admin(method, path):
            return native(server, server.admin_token, method, path).json()

        admin("GET", "contents")
        (lost,) = tenant.native("GET", "lost/").json()["files"]
        assert (lost["path"], lost["version"]) == (f"{bucket}/k", version)

        admin("POST", f"volumes/{lost['volume']}/abandon")

        def require_abandoned():
            if not admin("GET", "losses")["abandoned_contents"]:
                raise BenchError("the copy is not abandoned yet")

        server.group.wait_for(require_abandoned)
        with fails("DataLost", 410):
            s3.get_object(Bucket=bucket, Key="k", VersionId=version)
        s3.put_object(Bucket=bucket, Key="other", Body=old)
        assert s3.get_object(Bucket=bucket, Key="k", VersionId=version)["Body"].read() == old
