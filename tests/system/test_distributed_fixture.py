"""Opens the tables that released versions wrote in the distributed mode. See tests/fixtures/README.md."""

import json
import os
import shutil
import subprocess
import tarfile
import tempfile
import time
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest
import requests
from bench.processes import Group, free_address
from bench.servers import postgres_programs, start_postgres

from harness import Key, Tenant, fails
from servers import ROOT, hay_binary

TABLE = "CREATE TABLE haystore_rows (key bytea PRIMARY KEY, value bytea NOT NULL)"
# Heartbeats, the lease, replicas, writers, job cursors, the merge queue and the reply rings.
PREFIXES = ["0066", "006c", "0072", "0077", "0b", "2e", "32"]
# Too large to be kept in the metadata.
BODIES = [b"first version " * 1000, b"second version " * 1000]
SHARED = b"not encrypted " * 1000


class Store:
    """A `hay server` and its database."""

    verify = True

    def __init__(self, group):
        self.group, self.directory, self.url = group, group.directory, start_postgres(group)

    def run(self, *command):
        environment = {"HAY_POSTGRES_URL": self.url}
        return subprocess.check_output(command, cwd=self.directory, env=environment, text=True)

    def hay(self, command):
        return json.loads(self.run(hay_binary(), "--json", *command.split()))

    def sql(self, statement):
        return self.run(postgres_programs() / "psql", "-XqAt", self.url, "-c", statement)

    def rows(self, prefix):
        return self.sql(f"SELECT * FROM haystore_rows WHERE encode(key, 'hex') LIKE '{prefix}%' ORDER BY key")

    def replicas(self, kind):
        """The values of one kind of the rows that have 64 replicas."""
        return [row.partition("|")[2] for row in self.rows(f"0072__{kind}").split()]

    def load(self):
        self.sql(f"DROP TABLE IF EXISTS haystore_rows; {TABLE}")
        self.sql(r"\copy haystore_rows FROM rows.tsv")

    def convert(self, source, target):
        return self.hay(
            f"filer convert --dir copy --cluster-key data/cluster.key --from {source} --to {target}"
        )

    @contextmanager
    def serving(self, mode="distributed"):
        http, s3 = free_address(), free_address()
        self.native_url, self.s3_url = f"http://{http}", f"http://{s3}"
        flags = f"--dir data --http {http} --s3 {s3} --master-key-file master.key --path-index-mode {mode}"
        self.group.start(
            "hay", [hay_binary(), "server", *flags.split()], environment={"HAY_POSTGRES_URL": self.url}
        )
        self.group.wait_for(lambda: requests.get(f"{self.native_url}/readyz", timeout=10).raise_for_status())
        credentials = self.group.wait_for((self.directory / "data/credentials.toml").read_text)
        self.admin_token = tomllib.loads(credentials)["token"]
        yield
        server = self.group.processes.pop().child
        server.terminate()
        assert server.wait() == 0


def fill(store):
    """Returns the keys of two tenants."""
    owner, importer = Tenant(store), Tenant(store)
    owner.s3.create_bucket(Bucket="versions")
    owner.s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    for body in BODIES:
        owner.s3.put_object(Bucket="versions", Key="k", Body=body, ServerSideEncryption="AES256")
    owner.file("PUT", "shared/file", data=SHARED)
    share = owner.native("POST", "shares", json={"path": "shared/"}).json()
    importer.native("POST", "imports", json={"share_ref": share["share_ref"], "target_path": "in/"})
    owner.file("PUT", "removed/file", data=BODIES[1])
    store.hay(f"rm -r --yes /tenant:{owner.name}/removed")
    store.hay(f"tenant quota {owner.name} --bytes 100KB")
    return [
        {name: getattr(key, name) for name in ("name", "access_key_id", "token")} for key in (owner, importer)
    ]


def check(store, keys):
    owner, importer = (Key(store, key) for key in keys)
    versions = owner.s3.list_object_versions(Bucket="versions")["Versions"]
    assert [owner.get("versions", "k", VersionId=item["VersionId"]) for item in reversed(versions)] == BODIES
    assert importer.file("GET", "in/file").content == SHARED
    with fails("QuotaExceeded"):
        owner.s3.put_object(Bucket="versions", Key="large", Body=bytes(80_000))
    importer.file("PUT", "new", data=BODIES[1])
    assert importer.file("GET", "new").content == BODIES[1]


def write_fixture(store, archive):
    store.hay("encryption new-master-key master.key")
    with store.serving():
        keys = fill(store)
        while not store.rows("0b"):
            time.sleep(0.2)
    store.sql(r"\copy haystore_rows TO rows.tsv")
    told = {"keys": keys, "digest": store.convert("distributed", "memory")["digest"]}
    (store.directory / "told.json").write_text(json.dumps(told))
    with tarfile.open(archive, "x:gz") as tar:
        for name in ("data", "master.key", "rows.tsv", "told.json"):
            tar.add(store.directory / name, name)


@contextmanager
def new_store():
    with tempfile.TemporaryDirectory(prefix="hay-fixture-") as parent:
        # PostgreSQL runs as another user.
        os.chmod(parent, 0o755)
        group = Group(Path(parent, "store"))
        try:
            yield Store(group)
        finally:
            group.remove()


@pytest.mark.parametrize("name", ["distributed-1.tar.gz"])
def test_released_table_opens(name):
    archive = ROOT / "tests/fixtures" / name
    if "HAY_FIXTURE" in os.environ and not archive.exists():
        with new_store() as store:
            write_fixture(store, archive)
    with new_store() as store:
        subprocess.run(["tar", "-xozf", archive, "-C", store.directory], check=True)
        told = json.loads((store.directory / "told.json").read_text())
        store.load()
        assert [prefix for prefix in PREFIXES if not store.rows(prefix)] == []

        # The digest covers the rows as the state machine sees them, with summed counters and unpacked rings.
        rings, owners, log_times = store.rows("32"), store.replicas("00"), store.replicas("03")
        assert store.convert("distributed", "memory")["digest"] == told["digest"]
        store.sql("DROP TABLE haystore_rows")
        store.convert("memory", "distributed")
        assert (store.rows("32"), store.replicas("01"), store.replicas("03")) == (rings, owners, log_times)

        store.load()
        with store.serving():
            check(store, told["keys"])
        # Where 0.4.0 reads the owner, the database is now inactive, with a move id of zeros.
        assert store.replicas("01") == owners
        assert store.replicas("00") == [owner.removesuffix("00") + "0110" + "00" * 16 for owner in owners]

        # Without --from, the command must not convert the inactive files.
        forgetful = [hay_binary(), "filer", "convert", "--dir", store.directory / "copy", "--to", "leveldb"]
        assert b"is in a database" in subprocess.run(forgetful, capture_output=True, check=False).stderr

        # A filer on a database may have had no disk.
        shutil.rmtree(store.directory / "data/filer")
        store.hay("filer convert --dir data --from distributed --to rocksdb")
        with store.serving("rocksdb"):
            check(store, told["keys"])
