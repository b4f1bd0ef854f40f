"""MinIO's own client, `mc`."""

import json
import subprocess

import pytest

from servers import ROOT
from test_minio_requests import send

pytestmark = pytest.mark.interop


@pytest.fixture
def mc(server, tenant, tmp_path):
    """Returns a function that runs `mc`, in which the tenant has the alias `hay`."""
    url = server.s3_url.replace("://", f"://{tenant.access_key_id}:{tenant.token}@")
    env = {"HOME": tmp_path, "MC_HOST_hay": url, "SSL_CERT_FILE": server.ca_file or ""}

    def run(command, code=0, stdin=""):
        words = [ROOT / ".cache/mc/bin/mc", *command.split()]
        done = subprocess.run(
            words, env=env, input=stdin, capture_output=True, text=True, timeout=60, check=False
        )
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    return run


def test_set_up_steps_work_or_name_their_replacement(server, s3, bucket, mc):
    assert "is ready" in mc("ready hay")
    mc(f"mb --ignore-existing hay/{bucket}")
    s3.put_object(Bucket=bucket, Key="a")
    for access, allowed in [
        ("download", ["GET"]),
        ("upload", ["PUT"]),
        ("public", ["GET", "PUT"]),
        ("none", []),
    ]:
        mc(f"anonymous set {access} hay/{bucket}")
        assert [method for method in ["GET", "PUT"] if send(server, method, f"/{bucket}/a").ok] == allowed
    assert "`hay apply`" in mc("admin user add hay ann unused-secret", code=1)
    assert "is not supported" in mc(f"watch --json hay/{bucket}")
    mc(f"rb --force hay/{bucket}")
    assert s3.list_buckets()["Buckets"] == []


def test_exported_lifecycle_rules_can_be_imported(tenant, bucket, mc):
    mc(f"ilm rule add --noncurrent-expire-newer 3 hay/{bucket}")
    mc(f"ilm rule add --prefix logs/ --tags a=b --expire-days 3 hay/{bucket}")
    exported = mc(f"ilm rule export hay/{bucket}")
    assert len(json.loads(exported)["Rules"]) == 2
    other = tenant.new_bucket()
    mc(f"ilm rule import hay/{other}", stdin=exported)
    assert mc(f"ilm rule export hay/{other}") == exported


def test_find_selects_by_tags_and_metadata(s3, bucket, mc):
    s3.put_object(Bucket=bucket, Key="tagged", Tagging="colour=red")
    s3.put_object(Bucket=bucket, Key="noted", Metadata={"my-note": "red"})
    assert mc(f"find hay/{bucket} --tags colour=red").split() == [f"hay/{bucket}/tagged"]
    assert mc(f"find hay/{bucket} --metadata My-Note=red").split() == [f"hay/{bucket}/noted"]
