"""A store is not healthy while its off-site copy has stopped, or has its only key on the store's disks."""

import json
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
import requests
from bench.processes import Group, free_address
from bench.servers import start_postgres

from bucket_mock import Bucket
from machines import growth
from machines.cluster import temporary_cluster
from observed import eventually
from servers import ROOT
from test_outside_buckets import Store

STOPPED = "the off-site copy has stopped"
UNCONFIRMED = "unreadable without the cluster key"


class Site(Store):
    """A store beside a bucket in a directory."""

    def __init__(self, directory):
        super().__init__(directory)
        self.url, self.shipping = self.new_bucket("bucket")

    def new_bucket(self, name):
        (self.directory / name).mkdir()
        url = f"file://{self.directory}/{name}"
        return url, f"--offsite-url {url} --offsite-every 1h"

    def start(self, flags="", data="data"):
        self.operations = free_address()
        super().start(f"--operations {self.operations} {flags}", data)

    def restart(self, flags="", data="data"):
        self.stop()
        self.start(flags, data)

    def supply_key(self):
        (self.directory / "data").mkdir()
        self.hay("cluster new-key saved.key")
        self.copy("saved.key", "data/cluster.key")

    def copy(self, source, target):
        shutil.copy(self.directory / source, self.directory / target)

    def verify(self, key, flags=""):
        result = self.hay(f"offsite verify --from {self.url} --cluster-key {key} --json {flags}")
        return json.loads(result.stdout)["key_confirmed"]

    def objects(self):
        return sorted((self.directory / "bucket").rglob("*"))

    def assert_degraded(self, reason):
        status = self.status()
        assert status["health"] == "degraded" and reason in str(status["health_reasons"]), status
        self.online("offsite status", reason)

    def wait_for_gauge(self, name, value):
        line = f"\nhay_filer_offsite_{name} {value}\n"
        eventually(lambda: line in requests.get(f"http://{self.operations}/metrics", timeout=60).text)


@pytest.fixture
def site():
    # PostgreSQL runs as another user, who cannot enter pytest's own directories.
    with tempfile.TemporaryDirectory(prefix="hay-offsite-") as parent:
        Path(parent).chmod(0o755)
        site = Site(Path(parent, "site"))
        yield site
        site.group.remove()


def test_copy_without_its_setting_is_degraded_until_it_resumes_or_is_ended(site):
    site.supply_key()
    site.start(site.shipping)
    site.online("offsite wait")
    site.online("wait --healthy")
    site.online("offsite end", "remove offsite.url")
    site.stop()
    objects = site.objects()

    for name in "first", "second":
        site.start()
        site.put(name)
        site.assert_degraded(STOPPED)
        site.wait_for_gauge("url_missing", 1)
        site.stop()
    assert site.objects() == objects

    site.start(site.shipping)
    site.online("offsite wait")
    site.online("offsite status")
    assert site.verify("saved.key") is None
    site.stop()
    site.hay(f"offsite restore --from {site.url} --cluster-key saved.key --dir drill")
    site.start(data="drill")
    site.assert_files()
    site.online("wait --healthy")

    url, moved = site.new_bucket("moved")
    site.restart(moved)
    site.online("offsite wait")
    site.restart()
    site.assert_degraded(url)
    site.online("offsite end")
    site.online("offsite end")
    site.wait_for_gauge("url_missing", 0)
    site.restart()
    site.online("wait --healthy")
    assert site.status()["offsite"] is None


def test_restored_stores_report_the_copy_but_do_not_write_to_it(site):
    site.start(site.shipping)
    site.online("offsite wait")
    site.copy("data/cluster.key", "saved.key")
    site.online("filer backup --to backup")
    site.stop()
    site.hay(f"offsite restore --from {site.url} --cluster-key saved.key --dir successor --take-over")
    site.hay("filer restore --from backup --dir from-backup")
    site.copy("saved.key", "from-backup/cluster.key")
    points = sorted(site.directory.glob("bucket/*/points/*"))
    for data in "successor", "from-backup":
        site.start(data=data)
        site.assert_degraded("hay offsite end")
        site.online("offsite end")
        assert site.status()["offsite"] is None
        site.stop()
    assert sorted(site.directory.glob("bucket/*/points/*")) == points

    # The restore has shown that the key is saved.
    site.start(site.new_bucket("own")[1], data="successor")
    site.online("offsite wait")
    site.online("offsite status")


def test_generated_key_needs_a_saved_copy_again_after_a_rotation(site):
    # This start fails after it has generated the key, which the next one must not take for the operator's.
    site.hay(f"server --dir data --http {free_address()} --offsite-url ftp://bucket", "offsite.url")
    assert (site.directory / "data/cluster.key").exists()
    site.start(site.shipping)
    site.put("file")
    site.online("offsite wait")
    site.wait_for_gauge("key_unconfirmed", 1)
    site.stop()

    own = site.directory / "data/cluster.key"
    site.copy(own, "data/second.key")
    site.copy(own, "saved.key")
    (site.directory / "symbolic.key").symlink_to(own)
    for key in "data/cluster.key", "data/second.key", "symbolic.key":
        assert site.verify(key) is False
    (site.directory / "hard.key").hardlink_to(own)
    assert site.verify("hard.key") is False
    assert site.verify("saved.key", "--buckets-read-only") is False
    site.start(site.shipping)
    site.assert_degraded(UNCONFIRMED)

    assert site.verify("saved.key") is True
    site.online("wait --healthy")
    site.wait_for_gauge("key_unconfirmed", 0)
    site.url, site.shipping = site.new_bucket("moved")
    site.restart(site.shipping)
    site.online("offsite wait")
    site.online("offsite status")

    for step in "add", "activate", "retire":
        site.hay(f"cluster rotate-key {step} data/cluster.key")
    site.restart(site.shipping)
    site.online("offsite wait")
    site.hay(f"offsite verify --from {site.url} --cluster-key saved.key", "newer cluster key")
    site.assert_degraded(UNCONFIRMED)
    site.copy(own, "saved.key")
    assert site.verify("saved.key") is True
    site.online("wait --healthy")


def test_confirmation_is_one_object_that_only_the_first_verification_must_write(site):
    def refuse_writes(request):
        return (403, "AccessDenied") if request.method == "PUT" and "/confirmations/" in request.key else None

    def confirmations():
        return [key for key in bucket.objects if "/confirmations/" in key]

    with Bucket() as bucket:
        site.url = "s3://b/copy"
        site.use(bucket.url, offsite=site.url)
        site.start("--offsite-every 1h")
        site.put("file")
        site.online("offsite wait")
        site.copy("data/cluster.key", "saved.key")
        bucket.quirk = refuse_writes
        assert site.verify("saved.key") is False
        bucket.quirk = lambda request: (
            (403, "AccessDenied") if "confirmations" in str(request.query) else None
        )
        site.assert_degraded(UNCONFIRMED)

        bucket.quirk = lambda _: None
        assert site.verify("saved.key") is True
        [name] = confirmations()
        assert re.fullmatch(r"copy/[0-9a-f-]+/confirmations/[0-9a-f]{16}", name)
        # The newest point still says that a confirmation is due.
        bucket.quirk = refuse_writes
        assert site.verify("saved.key") is None

        site.online("wait --healthy")
        site.online("offsite audit")
        site.online("offsite wait")
        site.hay("offsite prune --cluster-key saved.key --keep 0s --yes")
        assert confirmations() == [name]
        assert site.verify("saved.key", "--data") is None
        site.online("offsite status")
        site.stop()


def test_key_of_an_earlier_release_needs_a_confirmation(site):
    fixture = ROOT / "tests/fixtures/tiers-1.tar.gz"
    subprocess.run(["tar", "-xf", fixture, "-C", site.directory, "--no-same-owner"], check=True)
    site.start(f"{site.shipping} --cold-url file://{site.directory}/archive")
    site.online("offsite wait")
    site.online("offsite status", UNCONFIRMED)


def test_postgres_remembers_the_copy_and_the_key(site):
    database = Group(site.directory.parent / "database")
    try:
        site.variables["HAY_POSTGRES_URL"] = start_postgres(database)
        engine = "--path-index-mode postgres"
        site.start(f"{engine} {site.shipping}")
        site.online("offsite wait")
        site.assert_degraded(UNCONFIRMED)
        site.copy("data/cluster.key", "saved.key")
        assert site.verify("saved.key") is True
        site.online("wait --healthy")
        site.restart(engine)
        eventually(lambda: STOPPED in str(site.status()["health_reasons"]))
        site.online("offsite end")
        site.online("wait --healthy")
        site.stop()
    finally:
        database.remove()


def test_grown_store_keeps_its_key_unconfirmed_and_reports_a_leader_without_the_setting(tmp_path):
    with temporary_cluster("offsite-protection") as cluster:
        first, second, third = cluster.machines
        growth.start_single_server(cluster, first)
        (tmp_path / "bucket").mkdir()
        url, installed = f"file://{tmp_path}/bucket", shutil.copy(first.key_file, tmp_path / "installed.key")
        for machine in second, third:
            machine.flags = f"--offsite-url {url} --cluster-key {installed}"
        growth.start_new_machines(cluster)
        growth.restart_with_peers(cluster)
        cluster.succeed("cluster grow")

        def wait_for_reason(reason):
            eventually(lambda: reason in str(cluster.status(cluster.running[0]).lines))

        def verify(key):
            output = cluster.succeed(f"offsite verify --from {url} --cluster-key {key} --json")
            return json.loads(output)["key_confirmed"]

        cluster.stop(first)
        wait_for_reason(UNCONFIRMED)
        cluster.succeed("offsite wait")
        assert verify(installed) is False
        assert verify(shutil.copy(installed, tmp_path / "saved.key")) is True
        cluster.start(first)
        cluster.wait_until_healthy()

        # The third machine misses a write, so only the first can win the next election.
        cluster.stop(third)
        cluster.succeed("tenant create later")
        cluster.kill(second)
        cluster.start(third)
        wait_for_reason(STOPPED)
