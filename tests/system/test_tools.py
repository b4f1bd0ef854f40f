"""Real tools that depend on details of S3: unusual keys, folders, ETags, encodings and headers."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pyarrow
import pyarrow.dataset
import pytest

from harness import REGION
from servers import ROOT, hay_binary

pytestmark = pytest.mark.interop

CACHE = ROOT / ".cache"
SOURCES = Path(__file__).parent / "tools"
JAVA = ["java", "-Dcom.amazonaws.sdk.disableEc2Metadata=true", "-cp", f"{CACHE}/hadoop/lib/*:."]

FSSPEC_READER = """
import json, sys, pyarrow.parquet, s3fs
table = pyarrow.parquet.read_table(sys.argv[1], filesystem=s3fs.S3FileSystem(endpoint_url=sys.argv[2]))
print(json.dumps(table.sort_by("n").to_pydict()))
"""


@pytest.fixture(scope="module")
def server(new_server):
    with new_server(https=False, anonymous=False) as server:
        yield server


@pytest.fixture
def run(server, tenant, tmp_path):
    """Runs a program in the test's directory, with the tenant's key, and returns its output."""
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        # Java decodes its arguments by the locale.
        "LC_ALL": "C.UTF-8",
        "AWS_ACCESS_KEY_ID": tenant.access_key_id,
        "AWS_SECRET_ACCESS_KEY": tenant.token,
        "AWS_REGION": REGION,
        "AWS_ENDPOINT_URL": server.s3_url,
        "AWS_EC2_METADATA_DISABLED": "true",
        "CHECKPOINT_DISABLE": "1",
        "HAY_SERVER": server.native_url,
        "HAY_TOKEN": tenant.token,
    }

    def run(*command):
        words = [str(word) for word in command]
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 600}
        result = subprocess.run(words, cwd=tmp_path, env=environment, check=False, **options)
        assert result.returncode == 0, f"{words}: {result.stdout}{result.stderr}"
        return result.stdout

    return run


def address(server):
    return server.s3_url.removeprefix("http://")


def test_duckdb_exports_to_a_path_that_ends_in_a_slash_and_imports_it(server, tenant, bucket, run):
    (httpfs,) = (CACHE / "duckdb").glob("duckdb/extensions/*/*/httpfs.duckdb_extension")
    prelude = f"""
        SET autoinstall_known_extensions = false;
        LOAD '{httpfs}';
        CREATE SECRET (TYPE s3, KEY_ID '{tenant.access_key_id}', SECRET '{tenant.token}',
            ENDPOINT '{address(server)}', URL_STYLE 'path', USE_SSL false);
    """

    def duckdb(statements):
        # conda-forge builds the extension itself, so it lacks DuckDB's signature.
        return run(CACHE / "duckdb/bin/duckdb", "-unsigned", "-csv", "-c", prelude, "-c", statements)

    duckdb(f"CREATE TABLE t AS FROM range(1000) r(n); EXPORT DATABASE 's3://{bucket}/dir/'")
    assert "dir//schema.sql" in tenant.keys(bucket)
    output = duckdb(f"IMPORT DATABASE 's3://{bucket}/dir/'; SELECT count(*), sum(n) FROM t")
    assert output.splitlines()[-1] == "1000,499500"


def test_pyarrow_with_fsspec_reads_a_dataset_from_hay_put(server, bucket, run, tmp_path):
    columns = {"n": list(range(10)), "year": [2000, 2001] * 5}
    options = {"format": "parquet", "partitioning": ["year"], "partitioning_flavor": "hive"}
    pyarrow.dataset.write_dataset(pyarrow.table(columns), tmp_path / "sales", **options)
    run(hay_binary(), "put", "-r", "sales", f"/{bucket}/sales")
    python = CACHE / "python-clients/bin/python"
    assert json.loads(run(python, "-c", FSSPEC_READER, f"{bucket}/sales", server.s3_url)) == columns


def test_s5cmd_empties_and_removes_a_bucket_from_hay_put(server, s3, bucket, run, tmp_path):
    (tmp_path / "tree/a/b").mkdir(parents=True)
    (tmp_path / "tree/empty").mkdir()
    for name in ("top", "a/middle", "a/b/bottom"):
        (tmp_path / "tree" / name).write_text(name)
    run(hay_binary(), "put", "-r", "tree", f"/{bucket}/tree")
    s5cmd = [CACHE / "s5cmd/bin/s5cmd", "--endpoint-url", server.s3_url, "--retry-count=0"]
    run(*s5cmd, "rm", f"s3://{bucket}/*")
    run(*s5cmd, "rb", f"s3://{bucket}")
    assert s3.list_buckets()["Buckets"] == []


@pytest.mark.parametrize("direction", ["upload", "download"])
def test_s3cmd_sync_notices_a_native_edit_of_equal_size(server, tenant, bucket, run, tmp_path, direction):
    s3cmd = [CACHE / "python-clients/bin/s3cmd", "--no-ssl", f"--region={REGION}"]
    s3cmd += [f"--host={address(server)}", f"--host-bucket={address(server)}"]
    sides, local = ["folder/", f"s3://{bucket}/"], tmp_path / "folder/file"
    local.parent.mkdir()
    local.write_bytes(b"first")
    run(*s3cmd, "sync", *sides)
    tenant.file("PUT", f"{bucket}/file", data=b"other")
    if direction == "download":
        sides.reverse()
    run(*s3cmd, "sync", *sides)
    expected = b"first" if direction == "upload" else b"other"
    assert (local.read_bytes(), tenant.get(bucket, "file")) == (expected, expected)
    assert run(*s3cmd, "sync", *sides) == ""


@pytest.mark.soak
def test_java_sdk_v1_lists_every_page_under_a_prefix_with_a_plus(server, s3, bucket, run):
    prefix = "run=00:00+00:00/"
    keys = [f"{prefix}part-{n}" for n in range(5)]
    for key in [*keys, "run=00:00 00:00/other"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"data")
    assert run(*JAVA, SOURCES / "ListKeys.java", server.s3_url, REGION, bucket, prefix).splitlines() == keys


@pytest.mark.soak
def test_hadoop_renames_a_directory_with_a_long_cjk_name(server, tenant, s3, bucket, run, tmp_path):
    """S3A sends both paths in `Referer`, where each of these characters takes at least nine bytes."""
    settings = {
        "endpoint": server.s3_url,
        "endpoint.region": REGION,
        "path.style.access": "true",
        "aws.credentials.provider": "software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider",
    }
    (tmp_path / "core-site.xml").write_text("<configuration/>")
    shell = [*JAVA, "org.apache.hadoop.fs.FsShell", *(f"-Dfs.s3a.{k}={v}" for k, v in settings.items())]
    source, target, names = "数据" * 20, "归档" * 20, ["part-0", "part-1"]
    for name in names:
        s3.put_object(Bucket=bucket, Key=f"{source}/{name}", Body=name.encode())
    run(*shell, "-mv", f"s3a://{bucket}/{source}", f"s3a://{bucket}/{target}")
    stored = {key: tenant.get(bucket, key) for key in tenant.keys(bucket)}
    assert stored == {f"{target}/{name}": name.encode() for name in names}


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_terraform_provider_applies_lifecycle_rules(server, s3, run, tmp_path):
    """Takes minutes, because the provider polls until the rules have read the same several times in a row."""
    shutil.copy(SOURCES / "lifecycle.tf", tmp_path)
    (tmp_path / "terraform.tfvars").write_text(f'endpoint = "{server.s3_url}"\n')
    tofu = CACHE / "opentofu/bin/tofu"
    # With -plugin-dir, OpenTofu asks no registry.
    run(tofu, "init", "-no-color", f"-plugin-dir={CACHE / 'opentofu/plugins'}")
    run(tofu, "apply", "-no-color", "-auto-approve")
    expire, tidy = s3.get_bucket_lifecycle_configuration(Bucket="logs")["Rules"]
    assert (expire["Filter"], expire["Expiration"]) == ({"Prefix": "old/"}, {"Days": 30})
    assert tidy["AbortIncompleteMultipartUpload"] == {"DaysAfterInitiation": 1}
    # The exit code is 2 if the provider reads back anything other than what it applied.
    run(tofu, "plan", "-no-color", "-detailed-exitcode")
    run(tofu, "destroy", "-no-color", "-auto-approve")
    assert s3.list_buckets()["Buckets"] == []
