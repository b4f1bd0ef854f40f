"""One long run with all features at once, under kills, and then the loss and restore of the site.

    HAY_SECONDS=180 HAY_BINARY=target/hay .cache/python/bin/pytest -s tests/system/test_all_features.py

1. Clients use the native API, S3 and two mounts. A model records what the acknowledged requests have stored.
   An interrupted request may leave the old or the new state, and no call to a mount may fail.
2. Each round kills the leading master, the leading filer, a volume server, a gateway, the mirror and the
   whole cluster, in a random order. Writes must continue while one process is down.
3. Both APIs, the mounts, the snapshots, the trash and the mirror must match the model. Each feature must
   have been used: for example, volumes were coded, and reads were reconstructed from shards.
4. The cluster's directories are deleted, and restored from the off-site copy. The mirror must stop with
   `source_restored`, and keep the file that never reached the bucket.

The servers' logs stay in target/all-features.
"""

import os
import random
import shutil
import tempfile
import time
from contextlib import closing
from pathlib import Path

import pytest
from bench.processes import Group
from bench.servers import minio_s3

from all_features import checks, evidence
from all_features.cluster import Cluster
from all_features.faults import Faults, report
from all_features.interfaces import S3, Mounted, Native
from all_features.load import Load
from mounts import Mount
from observed import eventually
from servers import ROOT
from sites import Sites
from test_mirror_faults import assert_stays_stopped
from test_open_files import make_encrypted

SECONDS = int(os.environ.get("HAY_SECONDS", "180"))
# Ends a run that hangs.
RUN_SECONDS_MAX = 2 * SECONDS + 900
# A short run gets this many further rounds of kills to use every feature.
EXTRA_ROUNDS_MAX = 2
LOGS = ROOT / "target/all-features"


@pytest.fixture
def offsite():
    """The processes of the off-site bucket. The cluster's directory is beside theirs."""
    with tempfile.TemporaryDirectory(prefix="hay-all-features-") as parent:
        group = Group(Path(parent, "offsite"))
        yield group
        group.remove()


@pytest.fixture
def cluster(offsite):
    bucket = minio_s3(offsite, Path(os.environ.get("HAY_MINIO", ROOT / ".cache/minio/bin/minio")))
    with Cluster(offsite.directory.parent / "cluster", bucket) as cluster:
        cluster.wait_until_healthy()
        yield cluster
        LOGS.mkdir(parents=True, exist_ok=True)
        for log in cluster.directory.glob("*.log"):
            shutil.copy(log, LOGS)
        cluster.group.require_running()
        assert "panicked" not in cluster.logs()


@pytest.fixture
def sites(cluster, second_server, tmp_path):
    with Sites(cluster, second_server, tmp_path) as sites:
        yield sites


@pytest.fixture
def interfaces(cluster, sites):
    found = [Native(sites.source, url) for url in cluster.native_urls]
    found += [S3(sites.source, url) for url in cluster.s3_urls]
    # Each mount prefers another gateway.
    for n, urls in enumerate([cluster.native_urls, cluster.native_urls[::-1]]):
        flags = ["--server", ",".join(urls), "--io-timeout", "2m"]
        mount = sites.enter_context(closing(Mount(sites.source, "/", *flags, seconds=RUN_SECONDS_MAX)))
        found.append(Mounted(f"mount-{n}", mount))
    return found


def run_under_kills(cluster, load, faults):
    deadline = time.monotonic() + SECONDS
    with load.running():
        while time.monotonic() < deadline:
            faults.run_round()
        for _ in range(EXTRA_ROUNDS_MAX):
            if all(evidence.gather(cluster, load).values()):
                break
            faults.run_round()
        counts = evidence.gather(cluster, load)
    report(f"exercised: {counts}")
    assert [name for name, count in counts.items() if not count] == []


def wait_for_recovery_point(tenant):
    """Waits for a scheduled point with all writes so far, and for the end of any fetch."""
    now_ms = time.time() * 1000

    def is_shipped():
        status = tenant.admin("GET", "cluster/status").json()["offsite"]
        return (status["point_ms"] or 0) > now_ms and not status["unfetched"]

    eventually(is_shipped)


def check_consistency(cluster):
    cluster.wait_until_healthy()
    cluster.hay("fsck --cluster")
    cluster.hay("audit verify")
    cluster.run_offsite("verify --data")


def lose_site(cluster, offsite, sites, mirror):
    """The bucket fails first, so that the mirror has the only copy of the file `late`."""

    def write_and_destroy():
        sites.source.file("PUT", "data/late", data=b"after the last point")
        mirror.settle()
        sites.assert_equal()
        cluster.destroy()

    offsite.restart(while_stopped=write_and_destroy)
    offsite.wait_for(lambda: cluster.run_offsite("status"))


@pytest.mark.soak
@pytest.mark.timeout(RUN_SECONDS_MAX)
def test_acknowledged_writes_survive_kills_and_the_loss_of_the_site(cluster, offsite, sites, interfaces):
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32)))
    report(f"repeat with HAY_SEED={seed} HAY_SECONDS={SECONDS}; the servers' logs will be in {LOGS}")
    tenant = sites.source
    load = Load(seed, tenant, interfaces)
    models = [writer.model for writer in load.writers]
    make_encrypted(sites.target, "copy")
    mirror = sites.mirror("--delete")
    run_under_kills(cluster, load, Faults(seed, cluster, mirror, load))

    report("checking the store and the mirror")
    mirror.settle()
    wait_for_recovery_point(tenant)
    checks.settle_uncertain_paths(models, tenant)
    checks.check_store(models, tenant, interfaces)
    checks.check_mirror(models, sites.target)
    evidence.check_encryption(cluster, offsite.directory, load)
    check_consistency(cluster)

    report("losing and restoring the site")
    lose_site(cluster, offsite, sites, mirror)
    copied = sites.copied()
    cluster.restore()
    checks.check_store(models, tenant, interfaces)
    for interface in interfaces:
        assert interface.read("data/late") is None, interface.name
        interface.write("data/new", interface.name.encode())
        assert tenant.get("data", "new") == interface.name.encode()

    report("checking that the mirror has stopped")
    assert_stays_stopped(mirror, 1, "source_restored")
    assert sites.copied() == copied
    assert sites.target.get("copy", "late") == b"after the last point"
    checks.check_mirror(models, sites.target)

    report("checking the restored store without the bucket")
    wait_for_recovery_point(tenant)
    check_consistency(cluster)
    offsite.restart(while_stopped=lambda: checks.check_store(models, tenant, interfaces))
