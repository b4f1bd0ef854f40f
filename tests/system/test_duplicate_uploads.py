"""An acknowledged upload can be read, whatever has happened to a stored copy of the same bytes.

Each test damages data on a server of its own, because the first finding puts a whole volume in doubt.
"""

import json
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from duplicates import (
    LARGE,
    MEDIUM,
    SMALL,
    STAGED,
    WAYS,
    as_user,
    damage,
    delta,
    every_place,
    filer_status,
    hay,
    original_of,
    places,
    presigned,
    put,
    s3_put,
    store_originals,
    wait_until_packed,
)
from harness import Tenant
from machines.cluster import temporary_cluster
from observed import eventually, metric
from test_open_files import make_encrypted

# Only `hay server` has all tiers, and can stage.
EMBEDDED = {"postgres": False, "distributed": False, "https": False}


def name_of(value):
    return getattr(value, "__name__", None)


def new_bucket(server):
    tenant = Tenant(server)
    return tenant, tenant.new_bucket()


def as_administrator(server, *words):
    return json.loads(hay(SimpleNamespace(server=server, token=server.admin_token), "--json", *words))


def volumes_of(server):
    return as_administrator(server, "volume", "list")["volumes"]


def move_all(server, tier):
    def move(volume):
        as_administrator(server, "volume", "move", str(volume["id"]), "--to", tier, "--wait")

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(move, [volume for volume in volumes_of(server) if volume["needles"]]))


def wait_until_reported(server, needles):
    """The masters learn the volumes' sizes from heartbeats."""
    eventually(lambda: sum(volume["needles"] for volume in volumes_of(server)) >= needles)


def tier_of(tenant, path):
    return as_administrator(tenant.server, "tier", "show", f"/tenant:{tenant.name}/{path}")["tier"]


def reused_chunks(server):
    return metric(server, "hay_gateway_chunks_total", kind="own")


@pytest.mark.parametrize("upload, size", WAYS, ids=name_of)
def test_upload_replaces_a_corrupt_copy(new_server, upload, size):
    with new_server() as server:
        tenant, bucket = new_bucket(server)
        (data,) = store_originals(tenant, bucket, [size])
        assert damage(places(server.directory, data)) == 1
        upload(tenant, bucket, "again", data)
        assert tenant.get(bucket, "again") == data
        assert tenant.get(bucket, original_of(data)) == data


def test_replacement_of_an_encrypted_copy_is_encrypted(new_server):
    with new_server(**EMBEDDED) as server:
        tenant, bucket = new_bucket(server)
        make_encrypted(tenant, "secret")
        for upload, size in [(s3_put, STAGED), (put, STAGED), (presigned, SMALL), (put, MEDIUM)]:
            data = os.urandom(size)
            before = {path: len(path.read_bytes().rstrip(b"\0")) for path in server.directory.rglob("*.vol")}
            put(tenant, "secret", original_of(data), data)
            wait_until_packed(tenant)
            ends = {path: len(path.read_bytes().rstrip(b"\0")) for path in server.directory.rglob("*.vol")}
            grown = [
                (path, end - size // 2) for path, end in ends.items() if end - before.get(path, 0) > size
            ]
            assert damage(grown) >= 1
            upload(tenant, bucket, original_of(data), data)
            wait_until_packed(tenant)
            assert tenant.get(bucket, original_of(data)) == data
            assert tenant.file("GET", f"secret/{original_of(data)}").content == data
            assert places(server.directory, data) == [], "the replacement is not encrypted"


@pytest.mark.parametrize("mode", ["content", "tenant"])
def test_importer_without_a_policy_replaces_no_copy_with_plaintext(new_server, mode):
    with new_server() as server:
        owner, _ = new_bucket(server)
        owner.admin("PUT", "encryption", json={"path": f"/tenant:{owner.name}/", "encryption": mode})
        ways = [(put, STAGED), (s3_put, STAGED), (presigned, SMALL), (as_user, MEDIUM)]
        contents = store_originals(owner, "gift", [size for _, size in ways])
        share = owner.native("POST", "shares", json={"path": "gift/"}).json()["share_ref"]
        tenant, bucket = new_bucket(server)
        tenant.native("POST", "imports", json={"share_ref": share, "target_path": "got/"})
        for (upload, _), data in zip(ways, contents, strict=True):
            upload(tenant, bucket, original_of(data), data)
        wait_until_packed(tenant)
        for data in contents:
            assert places(server.directory, data) == []
            assert tenant.get(bucket, original_of(data)) == data
            assert tenant.file("GET", f"got/{original_of(data)}").content == data


@pytest.mark.parametrize("fault", ["lost", "fewer replicas"])
def test_sound_copy_returns_if_its_replacement_is_worse(new_server, fault):
    disks = "--hot-dir", "a", "--hot-dir", "b", "--replicas", "1"
    # With two disks, the server stores backups of the metadata, which would add copies of staged data.
    with new_server(*disks, "--backup-every", "0", **EMBEDDED) as server:
        tenant, bucket = new_bucket(server)
        ways = [(put, STAGED), (presigned, SMALL)]
        contents = store_originals(tenant, bucket, [size for _, size in ways])
        if fault == "fewer replicas":
            wait_until_reported(server, 2)
            used = [str(volume["id"]) for volume in volumes_of(server) if volume["needles"]]
            as_administrator(server, "volume", "set-replicas", "2", *used, "--wait")
        replacements = []
        for (upload, _), data in zip(ways, contents, strict=True):
            before = set(every_place(server.directory, data))
            upload(tenant, bucket, str(len(data)), data)
            wait_until_packed(tenant)
            replacements += set(every_place(server.directory, data)) - before
        assert len(replacements) == 2

        server.kill()
        if fault == "lost":
            damage(replacements)
        server.restart("--gc-grace", "1s")
        eventually(lambda: filer_status(tenant)["delete_queue"] == 0)
        if fault == "fewer replicas":
            damage(
                [
                    found
                    for data in contents
                    for found in every_place(server.directory, data)
                    if found in replacements
                ]
            )
        for data in contents:
            # The original's location hint would lead to the old needle even if no row did.
            assert tenant.file("GET", f"{bucket}/{len(data)}").content == data


def test_corrupt_copy_of_another_tenant_is_not_shared_but_healed(new_server):
    with new_server(filer_flags=["--dedup-across-tenants", "--merge-every", "1s"]) as server:
        (first, first_bucket), (second, second_bucket) = new_bucket(server), new_bucket(server)
        contents = store_originals(first, first_bucket, [SMALL, MEDIUM])
        for data in contents:
            assert damage(places(server.directory, data)) == 1
        for data in contents:
            put(second, second_bucket, original_of(data), data)
        eventually(lambda: filer_status(first)["merger"]["joined"] == 2)
        for data in contents:
            assert second.get(second_bucket, original_of(data)) == data
            assert first.get(first_bucket, original_of(data)) == data


def test_verification_neither_promotes_nor_trusts_a_promoted_copy(new_server):
    with new_server("--warm-dir", "warm", **EMBEDDED) as server:
        tenant, bucket = new_bucket(server)
        (data,) = store_originals(tenant, bucket, [MEDIUM])
        original = f"{bucket}/{original_of(data)}"
        wait_until_reported(server, 1)
        move_all(server, "warm")
        for number in range(4):
            put(tenant, bucket, str(number), data)
        assert (reused_chunks(server), tier_of(tenant, original)) == (4, "warm")

        eventually(lambda: tenant.file("GET", original).ok and tier_of(tenant, original) == "hot")
        assert damage(places(server.directory / "warm", data)) == 1
        put(tenant, bucket, "again", data)
        assert reused_chunks(server) == 4
        assert tenant.get(bucket, "again") == data


def test_delta_keeps_a_cold_base_unless_its_object_is_gone(new_server):
    with new_server("--cold-url", "file://./bucket", **EMBEDDED) as server:
        tenant, bucket = new_bucket(server)
        (data,) = store_originals(tenant, bucket, [LARGE])
        wait_until_reported(server, 2)
        move_all(server, "cold")
        delta(tenant, bucket, "cold", data)
        assert tier_of(tenant, f"{bucket}/cold") == "cold"

        delete_objects(server.directory / "bucket")
        delta(tenant, bucket, "again", data)
        for key in ("again", "cold", original_of(data)):
            assert tenant.get(bucket, key) == data


def delete_objects(bucket):
    """Deletes the directories of the cold volumes, and leaves the bucket working."""
    volumes = [path for path in bucket.glob("*/*") if path.is_dir()]
    assert volumes
    for volume in volumes:
        shutil.rmtree(volume)


def through(machine, tenant):
    """The same tenant, with its requests sent to this machine."""
    urls = {"native_url": machine.native_url, "s3_url": machine.s3_url}
    other = Tenant.__new__(Tenant)
    other.__dict__ = tenant.__dict__ | {"s3": tenant.client(machine.s3_url)}
    other.server = SimpleNamespace(**urls, verify=True, admin_token=tenant.server.admin_token)
    return other


def upload_after_faults(cluster, tenant, bucket, rng):
    """Uploads two duplicates in each way, after a fault of their stored copies. Returns the data by key."""
    sizes = [size for _, size in WAYS]
    cold = store_originals(tenant, bucket, sizes)
    wait_until_reported(cluster, len(sizes) + sizes.count(LARGE))
    move_all(cluster, "cold")
    hot = store_originals(tenant, bucket, sizes)

    def upload_again(job):
        (upload, _), data, machine = job
        key = f"again-{data[:8].hex()}"
        upload(through(machine, tenant), bucket, key, data)
        return key, data

    # All places are found first, because the first upload starts repairs that rewrite the files.
    found = [places(cluster.group.directory, data) for data in hot]
    for replicas in found:
        assert len(replicas) == 2
        damage(rng.sample(replicas, rng.choice([1, 2, 2])))
    delete_objects(cluster.group.directory / "bucket")
    pairs = [*zip(WAYS, cold, strict=True), *zip(WAYS, hot, strict=True)]
    jobs = [(way, data, rng.choice(cluster.machines)) for way, data in rng.sample(pairs, len(pairs))]
    with ThreadPoolExecutor(4) as pool:
        uploaded = dict(pool.map(upload_again, jobs))
    return uploaded | {original_of(data): data for data in uploaded.values()}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("run", [0, *(pytest.param(run, marks=pytest.mark.soak) for run in range(1, 9))])
def test_three_machines_keep_duplicates_of_damaged_and_deleted_data(run):
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32) if run else 1))
    print(f"To repeat: HAY_SEED={seed}")
    rng = random.Random(seed)
    with temporary_cluster(f"duplicates-{run}") as cluster:
        for machine in cluster.machines:
            machine.flags = f"--cold-url file://{cluster.group.directory}/bucket --cold-shared"
        cluster.bootstrap("--replicas 2")
        tenant, bucket = new_bucket(cluster)
        files = upload_after_faults(cluster, tenant, bucket, rng)
        for key, data in files.items():
            assert through(rng.choice(cluster.machines), tenant).get(bucket, key) == data, key

        # Every upload has all its replicas, even if only one replica of its copy was damaged.
        wait_until_packed(tenant)
        leaders = [cluster.leader("master"), cluster.leader("filer")]
        cluster.kill(next(machine for machine in cluster.machines if machine not in leaders))
        survivor = through(leaders[0], tenant)
        for key, data in files.items():
            assert survivor.get(bucket, key) == data, key
        # A replica that is down fails no duplicate.
        for key, data in files.items():
            if key.startswith("again") and len(data) == MEDIUM:
                put(survivor, bucket, f"{key}-2", data)
                assert survivor.get(bucket, f"{key}-2") == data
