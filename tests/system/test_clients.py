"""Real clients do real work, over HTTP and HTTPS. docs/guides/s3.md shows the same settings."""

import filecmp
import hashlib
import json
import os
import random
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pyarrow
import pyarrow.dataset
import pyarrow.fs
import pytest

from harness import MIB, REGION
from servers import ROOT

pytestmark = pytest.mark.interop

# Appends rows to a Delta table, one commit for each. Racing commits are decided by If-None-Match.
DELTA_WRITER = """
import sys, pyarrow
from deltalake import CommitProperties, write_deltalake
url, writer, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
for n in range(count):
    rows = pyarrow.table({"writer": [writer], "n": [n]})
    write_deltalake(url, rows, mode="append", commit_properties=CommitProperties(max_commit_retries=200))
"""
DELTA_READER = """
import json, sys, pyarrow
from deltalake import DeltaTable, QueryBuilder
table = DeltaTable(sys.argv[1])
rows = pyarrow.table(QueryBuilder().register("t", table).execute("select writer, n from t").read_all())
print(json.dumps([table.version(), sorted([row["writer"], row["n"]] for row in rows.to_pylist())]))
"""


@pytest.fixture(scope="module", params=["http", "https"])
def server(request, new_server):
    with new_server(https=request.param == "https", anonymous=False) as server:
        yield server


@pytest.fixture
def environment(server, tenant, tmp_path):
    """The variables that configure every client. None of them may contact another host."""
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "AWS_ACCESS_KEY_ID": tenant.access_key_id,
        "AWS_SECRET_ACCESS_KEY": tenant.token,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_ENDPOINT_URL": server.s3_url,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ALLOW_HTTP": "true",
        "RCLONE_CONFIG_HAY_TYPE": "s3",
        "RCLONE_CONFIG_HAY_PROVIDER": "Other",
        "RCLONE_CONFIG_HAY_ENDPOINT": server.s3_url,
        "RCLONE_CONFIG_HAY_ACCESS_KEY_ID": tenant.access_key_id,
        "RCLONE_CONFIG_HAY_SECRET_ACCESS_KEY": tenant.token,
        "RCLONE_RETRIES": "1",
        "RESTIC_PASSWORD": "test",
    }
    if server.ca_file:
        variables["SSL_CERT_FILE"] = str(server.ca_file)
    return variables


@pytest.fixture
def run(environment):
    def run(*command, **variables):
        words, env = [str(word) for word in command], environment | variables
        result = subprocess.run(words, env=env, capture_output=True, text=True, timeout=240, check=False)
        assert result.returncode == 0, f"{words}: {result.stdout}{result.stderr}"
        return result.stdout

    return run


@pytest.fixture
def folder(tmp_path):
    """The project's docs, files with awkward names, and one that is large enough for a multipart upload."""
    folder = shutil.copytree(ROOT / "docs", tmp_path / "folder")
    for name in ("a b+c&d=<e>.txt", "ünï/çödé %41.txt", "empty"):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(name.removeprefix("empty"))
    (folder / "large.bin").write_bytes(random.Random(1).randbytes(17 * MIB))
    return folder


def program(package, name=None):
    return ROOT / ".cache" / package / "bin" / (name or package)


def change(folder):
    shutil.rmtree(folder / "design")
    (folder / "empty").write_text("no longer")


def files(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())


def assert_same(folder, copy):
    assert files(copy) == files(folder)
    assert filecmp.cmpfiles(folder, copy, files(folder), shallow=False)[1:] == ([], [])


def test_aws_cli_syncs_a_folder_up_between_buckets_and_down(server, run, folder, tmp_path):
    def aws(*arguments):
        ca = ["--ca-bundle", server.ca_file] if server.ca_file else []
        return run(program("awscli", "aws"), *ca, "s3", *arguments)

    aws("mb", "s3://first")
    aws("sync", folder, "s3://first/docs")
    change(folder)
    aws("sync", "--delete", folder, "s3://first/docs")
    aws("mb", "s3://second")
    aws("sync", "s3://first", "s3://second")
    aws("sync", "s3://second/docs", tmp_path / "back")
    assert_same(folder, tmp_path / "back")
    aws("rb", "--force", "s3://first")
    assert [line.split()[-1] for line in aws("ls").splitlines()] == ["second"]


def test_rclone_syncs_and_checks_files_of_both_apis(tenant, bucket, run, folder):
    rclone, remote = program("rclone"), f"hay:{bucket}"
    run(rclone, "sync", "--s3-upload-cutoff=5M", folder, remote)
    change(folder)
    run(rclone, "sync", folder, remote)
    (folder / "native.txt").write_text("native")
    tenant.file("PUT", f"{bucket}/native.txt", data=b"native")
    run(rclone, "check", folder, remote)
    run(rclone, "check", "--download", folder, remote)
    assert tenant.keys(bucket) == sorted(files(folder), key=str.encode)


def test_rclone_notices_a_native_edit_of_equal_size(tenant, bucket, run, tmp_path):
    rclone, remote, folder = program("rclone"), f"hay:{bucket}", tmp_path / "folder"
    folder.mkdir()
    (folder / "file").write_text("new")
    tenant.file("PUT", f"{bucket}/file", data=b"old")
    with pytest.raises(AssertionError, match="md5 differ"):
        run(rclone, "check", folder, remote)
    run(rclone, "sync", "--checksum", folder, remote)
    assert tenant.get(bucket, "file") == b"new"
    tenant.file("PATCH", f"{bucket}/file", data=b"o", headers={"Content-Range": "bytes 1-1/*"})
    run(rclone, "sync", "--checksum", remote, folder)
    assert (folder / "file").read_text() == "now"


def test_restic_backs_up_prunes_checks_and_restores(server, run, folder, tmp_path):
    def restic(*arguments):
        return run(program("restic"), "--no-cache", "--repo", f"s3:{server.s3_url}/backups", *arguments)

    restic("init")
    restic("backup", folder)
    change(folder)
    restic("backup", folder)
    restic("forget", "--keep-last=1", "--prune", "--max-unused=0")
    assert "no errors were found" in restic("check", "--read-data")
    assert len(json.loads(restic("snapshots", "--json"))) == 1
    restic("restore", f"latest:{folder}", "--target", tmp_path / "back")
    assert_same(folder, tmp_path / "back")


@pytest.mark.parametrize("mebibytes", [40, pytest.param(1024, marks=pytest.mark.soak)])
def test_boto3_transfers_a_large_file_in_parts(s3, bucket, tmp_path, mebibytes):
    source, copy = tmp_path / "source", tmp_path / "copy"
    with source.open("wb") as file:
        parts = [os.urandom(8 * MIB) for _ in range(2)]
        digests = b""
        for n in range(mebibytes // 8):
            part = b"%08d" % n + parts[n % 2][8:]
            digests += hashlib.md5(part).digest()
            file.write(part)
    s3.upload_file(source, bucket, "large")
    etag = f'"{hashlib.md5(digests).hexdigest()}-{mebibytes // 8}"'
    assert s3.head_object(Bucket=bucket, Key="large")["ETag"] == etag
    s3.download_file(bucket, "large", copy)
    assert filecmp.cmp(source, copy, shallow=False)
    for path in (source, copy):
        path.unlink()


def test_pyarrow_writes_filters_and_deletes_a_parquet_dataset(server, tenant, bucket):
    ca = {"tls_ca_file_path": str(server.ca_file)} if server.ca_file else {}
    store = pyarrow.fs.S3FileSystem(
        access_key=tenant.access_key_id,
        secret_key=tenant.token,
        endpoint_override=server.s3_url,
        region=REGION,
        **ca,
    )
    table = pyarrow.table({"n": range(100_000), "year": [2000 + n % 5 for n in range(100_000)]})
    options = {"filesystem": store, "format": "parquet"}
    pyarrow.dataset.write_dataset(
        table, f"{bucket}/sales", partitioning=["year"], partitioning_flavor="hive", **options
    )
    dataset = pyarrow.dataset.dataset(f"{bucket}/sales", partitioning="hive", **options)
    found = dataset.to_table(filter=pyarrow.dataset.field("year") == 2003)
    assert sorted(found["n"].to_pylist()) == list(range(3, 100_000, 5))
    store.delete_dir(f"{bucket}/sales")
    assert tenant.keys(bucket) == []


def test_two_delta_lake_writers_lose_no_commit(bucket, run):
    table, commits = f"s3://{bucket}/table", 8
    run(sys.executable, "-c", DELTA_WRITER, table, 0, 1)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda writer: run(sys.executable, "-c", DELTA_WRITER, table, writer, commits), [1, 2]))
    expected = [[0, 0]] + [[writer, n] for writer in (1, 2) for n in range(commits)]
    assert json.loads(run(sys.executable, "-c", DELTA_READER, table)) == [2 * commits, expected]


@pytest.mark.soak
def test_rclone_mounts_a_bucket(bucket, run, folder, tmp_path):
    """Needs /dev/fuse, which a container may lack."""
    mount, rclone = tmp_path / "mount", program("rclone")
    mount.mkdir()
    run(rclone, "mount", "--daemon", "--s3-directory-markers", f"hay:{bucket}", mount)
    try:
        shutil.copytree(folder, mount / "first", copy_function=shutil.copyfile)
        (mount / "first").rename(mount / "second")
        # rclone changes inode numbers after a rename, which shutil.rmtree can mistake for a symbolic link.
        for file in (mount / "second/design").iterdir():
            file.unlink()
        (mount / "second/design").rmdir()
        shutil.rmtree(folder / "design")
        assert_same(folder, mount / "second")
    finally:
        run("fusermount3", "-u", mount)
    run(rclone, "check", "--download", folder, f"hay:{bucket}/second")
    assert run(rclone, "lsf", f"hay:{bucket}") == "second/\n"
