"""`hay migrate` from a real MinIO, and from SeaweedFS."""

import base64
import gzip
import itertools
import json
import os
import random
import re
import secrets
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
import requests
from bench.processes import Group, free_address
from bench.servers import seaweedfs_s3

from drop_in import DropIn
from harness import MIB, Tenant, client, fails, unique
from migration import Migration, Proxy, contents, notes, put_parts, set_versioning
from servers import ROOT, hay_binary

pytestmark = pytest.mark.interop

BUCKETS = ["locked", "paused", "plain", "versioned"]
HEADERS = {"ContentType": "image/x-cat", "CacheControl": "max-age=60", "ContentDisposition": "inline"}
HEADERS |= {"ContentLanguage": "fr", "Expires": datetime(2040, 1, 1, tzinfo=UTC)}
OBJECTS = {
    "ann/cat.jpg": {"Body": b"cat", "Metadata": {"camera": "x100  s"}, **HEADERS},
    "ann/ünï + 100%.txt": {"Body": b"odd", "Tagging": "colour=red&size=very%20large"},
    "ann.txt": {"Body": b"sorts before the folder", "StorageClass": "REDUCED_REDUNDANCY"},
    "ann/": {"Body": b""},
    "folder/": {"Body": b""},
    "control\x01\t\n": {"Body": b"control"},
    "empty": {"Body": b""},
    "page.html": {"Body": gzip.compress(b"page"), "ContentEncoding": "gzip"},
    "sse-s3": {"Body": b"secret", "ServerSideEncryption": "AES256"},
}


@pytest.fixture
def minio(server, tmp_path_factory, request):
    """An indirect parameter is a list of flags."""
    group, address = Group(tmp_path_factory.mktemp("minio") / "server"), free_address()
    root = SimpleNamespace(access_key_id="root", token=secrets.token_hex(16), url=f"http://{address}")
    settings = {"MINIO_ROOT_USER": "root", "MINIO_ROOT_PASSWORD": root.token}
    settings |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    settings |= {"MINIO_KMS_SECRET_KEY": f"main:{base64.b64encode(os.urandom(32)).decode()}"}

    def mc(*arguments):
        environment = {"HOME": str(group.directory), "PATH": os.environ["PATH"]}
        environment["MC_HOST_old"] = f"http://root:{root.token}@{address}"
        subprocess.run([ROOT / ".cache/mc/bin/mc", *arguments], env=environment, check=True, timeout=120)

    def is_ready():
        requests.get(f"{root.url}/minio/health/cluster", timeout=10).raise_for_status()
        return True

    try:
        command = [ROOT / ".cache/minio/bin/minio", "server", "--quiet", "--address", address, "data"]
        command[1:1] = getattr(request, "param", [])
        group.start("minio", command, environment=settings)
        group.wait_for(is_ready)
        root.mc, root.s3 = mc, client(server, root, root.url, request_checksum_calculation="when_required")
        yield root
    finally:
        group.remove()


@pytest.fixture
def migration(minio, tenant, tmp_path):
    with Migration(Proxy(minio.url), minio, tenant, tmp_path) as migration:
        yield migration


def fill(minio):
    old = minio.s3
    for bucket in BUCKETS:
        old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        old.put_object(Bucket=bucket, Key="history", Body=b"null version")
        if bucket != "plain":
            set_versioning(old, bucket)
        old.put_object(Bucket=bucket, Key="history", Body=b"second", Tagging="age=old")
        old.delete_object(Bucket=bucket, Key="history")
        old.put_object(Bucket=bucket, Key="history", Body=b"third")
    for bucket, (key, fields) in itertools.product(["plain", "versioned"], OBJECTS.items()):
        old.put_object(Bucket=bucket, Key=key, **fields)
    put_parts(old, "versioned", "video", {1: 5 * MIB + 1, 2: 6 * MIB, 3: 17}, Tagging="a=b", **HEADERS)
    set_versioning(old, "paused", "Suspended")
    old.put_object(Bucket="paused", Key="history", Body=b"new null version")
    minio.mc("retention", "set", "--default", "governance", "2d", "old/locked")
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=3)
    minio.mc("retention", "set", "compliance", "3d", "old/locked/history")
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    old.put_object(Bucket="locked", Key="kept", Body=b"kept", ChecksumAlgorithm="CRC32", **lock)
    minio.mc("ilm", "rule", "add", "--prefix", "logs/", "--expire-days", "30", "old/plain")
    minio.mc("quota", "set", "--size", "1GiB", "old/plain")
    minio.mc("tag", "set", "old/plain", "team=web")


def write_at_random(old, stopped):
    choices = random.Random(1)
    written = []
    while not stopped.wait(0.02):
        name = {"Bucket": choices.choice(BUCKETS[1:]), "Key": f"busy/{choices.randrange(8)}"}
        if len(written) > 30 or (written and choices.random() < 0.2):
            old.delete_object(**written.pop(choices.randrange(len(written))))
            continue
        is_put = choices.random() < 0.75
        response = old.put_object(**name, Body=choices.randbytes(99)) if is_put else old.delete_object(**name)
        written.append(name | {"VersionId": response.get("VersionId", "null")})


def nth_commit(number):
    commits = itertools.count(1)
    return lambda exchange: "x-hay-original-time" in exchange.request_headers and next(commits) == number


def copy_with_kills(migration, server):
    for number in (1, 4, 7):
        migration.kill_at(nth_commit(number))
    migration.kill_at(lambda exchange: "partNumber=2" in exchange.path)

    def restart_target(exchange):
        if "partNumber=1" in exchange.path:
            migration.target.hook = exchange.status = None
            server.kill()
            server.restart()

    migration.target.hook = restart_target
    migration.run()
    assert migration.target.hook is None
    migration.run()


def test_a_busy_minio_is_migrated_despite_kills(new_server, minio, tmp_path):
    old = minio.s3
    fill(minio)
    ann = SimpleNamespace(access_key_id="ann", token=secrets.token_hex(16))
    minio.mc("admin", "user", "add", "old", "ann", ann.token)
    minio.mc("admin", "policy", "attach", "old", "readonly", "--user", "ann")
    with new_server() as server, Migration(Proxy(minio.url), minio, Tenant(server), tmp_path) as migration:
        new = migration.tenant.s3
        stopped = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_at_random, old, stopped)
            try:
                copy_with_kills(migration, server)
            finally:
                stopped.set()
            writer.result()
        with fails("NoSuchLifecycleConfiguration"):
            new.get_bucket_lifecycle_configuration(Bucket="plain")
        with fails("InvalidAccessKeyId"):
            client(server, ann).list_buckets()
        assert "ObjectLockMode" not in new.head_object(Bucket="locked", Key="kept")

        # No listing shows these changes.
        minio.mc("tag", "set", "--versions", "old/versioned/video", "late=tag")
        minio.mc("legalhold", "set", "old/locked/kept")
        old.delete_object_tagging(Bucket="plain", Key="ann/ünï + 100%.txt")
        before = {bucket: contents(old, bucket) for bucket in BUCKETS}
        migration.kill_at(lambda exchange: "retention" in exchange.path, "--finish")
        assert "final step has begun" in migration.refusal()
        migration.kill_at(
            lambda exchange: exchange.method == "PUT" and "lifecycle" in exchange.path, "--finish"
        )
        report = migration.run("--finish")
        assert report["finished"]
        assert "own setting" not in notes(report)
        assert "quotas: a migrated key cannot delete" in notes(report)

        for bucket in BUCKETS:
            assert contents(old, bucket) == before[bucket]
            assert contents(new, bucket) == before[bucket]
            assert "Uploads" not in new.list_multipart_uploads(Bucket=bucket)
        assert_equal_settings(old, migration.tenant)
        assert_map_leads_to_equal_bytes(old, new, migration.state / "versions/versioned.jsonl")
        assert new.head_object(Bucket="paused", Key="history")["VersionId"] == "null"
        assert client(server, ann).get_object(Bucket="plain", Key="ann/cat.jpg")["Body"].read() == b"cat"
        with fails("AccessDenied"):
            client(server, ann).put_object(Bucket="plain", Key="new", Body=b"")
        assert not any(ann.token in file.read_text() for file in tmp_path.rglob("*") if file.is_file())


def assert_equal_settings(old, tenant):
    for bucket, call, field in [
        *((bucket, "get_bucket_versioning", "Status") for bucket in BUCKETS),
        ("locked", "get_object_lock_configuration", "ObjectLockConfiguration"),
        ("plain", "get_bucket_lifecycle_configuration", "Rules"),
        ("plain", "get_bucket_tagging", "TagSet"),
    ]:
        assert getattr(tenant.s3, call)(Bucket=bucket).get(field) == getattr(old, call)(Bucket=bucket).get(
            field
        )
    assert tenant.native("GET", "buckets/plain").json()["quota"]["limit_bytes"] == 1 << 30


def assert_map_leads_to_equal_bytes(old, new, path):
    lines = {line["key"]: line["versions"] for line in map(json.loads, path.read_text().splitlines())}
    for s3, side in ((old, "source"), (new, "target")):
        ids = [version[side]["id"] for version in lines["history"] if version[side]["etag"]]
        bodies = [s3.get_object(Bucket="versioned", Key="history", VersionId=id)["Body"].read() for id in ids]
        assert bodies == [b"null version", b"second", b"third"]


def test_the_guide_moves_a_minio_into_the_drop_in_mode(minio, tmp_path):
    old = minio.s3
    old.create_bucket(Bucket="photos")
    set_versioning(old, "photos")
    ids = {
        key: old.put_object(Bucket="photos", Key=key, Body=key.encode())["VersionId"]
        for key in ("a", "a.txt", "a/b")
    }
    minio.mc("anonymous", "set", "download", "old/photos")
    app = SimpleNamespace(access_key_id="app", token=secrets.token_hex(16))
    minio.mc("admin", "user", "add", "old", "app", app.token)
    minio.mc("admin", "policy", "attach", "old", "readwrite", "--user", "app")
    (tmp_path / "hay").symlink_to(hay_binary())
    with DropIn(tmp_path / "server", MINIO_ROOT_USER="root", MINIO_ROOT_PASSWORD=minio.token) as server:
        guide = (ROOT / "docs/guides/from-minio.md").read_text().replace("acme", "default")
        guide = guide.replace("https://minio.example.com", minio.url)
        guide = guide.replace("https://s3.example.com", server.s3_url)
        environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}
        environment["PATH"] = f"{tmp_path}:{os.environ['PATH']}"

        def run(pattern):
            script = re.search(pattern, guide, re.DOTALL)[1]
            assert "https://" not in script
            options = {"cwd": tmp_path, "env": environment, "input": f"{minio.token}\n", "text": True}
            return subprocess.check_output(["bash", "-ec", script], timeout=240, **options)

        old.delete_object(Bucket="photos", Key="a", VersionId=ids["a"])
        assert "\nfinished:" in run("```sh\n(.*?)```")

        new = server.root.s3
        assert contents(new, "photos") == contents(old, "photos")
        new_id = new.head_object(Bucket="photos", Key="a/b")["VersionId"]
        assert f'"a/b","{ids["a/b"]}","{new_id}"' in run("    (jq .*?)\n")
        client(server, app).put_object(Bucket="photos", Key="new", Body=b"new", ACL="public-read")
        assert requests.get(f"{server.s3_url}/photos/new", timeout=60).content == b"new"


def test_encrypted_objects_stay_encrypted_and_changed_etags_are_reported(minio, migration, tenant):
    old = minio.s3
    old.create_bucket(Bucket="vault")
    put_parts(old, "vault", "gaps", {2: 5 * MIB, 7: 9})
    put_parts(old, "vault", "parts", {1: 5 * MIB, 2: 9}, ServerSideEncryption="AES256")
    minio.mc("encrypt", "set", "sse-kms", "main", "old/vault")
    old.put_object(Bucket="vault", Key="kms", Body=b"secret")
    put_parts(old, "vault", "kms-parts", {1: 5 * MIB, 2: 9})
    assert "instead of SSE-KMS" in notes(migration.run("--dry-run"))
    assert "S3 port" in migration.refusal(to=migration.source.url, code=4)
    migration.run()
    report = migration.run("--finish")
    assert report["counts"]["copied_versions"] == 0

    before, after = contents(old, "vault"), contents(tenant.s3, "vault")
    changed = [key for key in before if before[key][0].pop("ETag") != after[key][0].pop("ETag")]
    assert before == after
    assert [1 + note["others"] for note in report["differences"] if "ETag" in note["text"]] == [len(changed)]
    assert tenant.s3.put_object(Bucket="vault", Key="new", Body=b"new")["ServerSideEncryption"] == "AES256"


def subjects(report, kind):
    return sorted(note["subject"] for note in report[kind])


def test_objects_that_minio_hides_are_named_and_stop_the_final_step(minio, migration, tenant):
    hidden = ["item/7/image", "item/7/a/b/c", "item/7/folder/", "odd[*?/x[1]/y", "back\\slash/x/y"]
    listed = ["item/7", "item/70/image", "item/7.txt", "odd[*?", "back\\slash"]
    minio.s3.create_bucket(Bucket="shop")
    for key in hidden + listed:
        # MinIO's answer includes the bytes of small objects, and so spans several encrypted fragments.
        minio.s3.put_object(Bucket="shop", Key=key, Body=b"" if key.endswith("/") else os.urandom(20_000))
    expected = sorted(f"object shop/{key}" for key in hidden)
    for mode in ("--dry-run", "--finish"):
        report = migration.run(mode, code=6)
        assert subjects(report, "left_out") == expected and not report["finished"]

    def forbid_search(exchange):
        if "inspect-data" in exchange.path:
            exchange.status, exchange.body = 403, b'{"Code": "AccessDenied"}'

    migration.source.hook = forbid_search
    assert notes(migration.run("--finish", code=6), "left_out").count("admin:InspectData") == 1
    migration.source.hook = None
    report = migration.run("--finish", "--allow-incomplete")
    assert subjects(report, "left_out") == expected and report["finished"]
    assert tenant.keys("shop") == sorted(listed)


def test_the_dry_run_names_the_headers_keys_and_settings_that_cannot_move(minio, migration, tenant):
    minio.s3.create_bucket(Bucket="mail")
    refused = {
        "long-disposition": {"ContentDisposition": "x" * 5000, "CacheControl": "y"},
        "long-type": {"ContentType": "a/" + "x" * 254},
        "many-pairs": {"Metadata": {f"k{number}": "v" for number in range(120)}},
    }
    for key, fields in (refused | {"longest-type": {"ContentType": "a/" + "x" * 253}}).items():
        minio.s3.put_object(Bucket="mail", Key=key, Body=b"x", **fields)
    minio.mc("admin", "user", "add", "old", "weak", "weak-1234")
    minio.mc("admin", "policy", "attach", "old", "readonly", "--user", "weak")
    statement = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::mail/*",
    }
    statement["Condition"] = {"StringLike": {"aws:UserAgent": "bot*"}}
    minio.s3.put_bucket_policy(
        Bucket="mail", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )

    def exceed_minios_limit(exchange):
        if exchange.path == "/mail/long-disposition":
            exchange.headers["cache-control"] = "y" * 5000

    migration.source.hook = exceed_minios_limit
    expected = ["bucket mail", "key weak", *(f"object mail/{key}" for key in refused)]
    for mode in ("--dry-run", "--finish"):
        assert subjects(migration.run(mode, code=6), "left_out") == expected
    assert migration.run("--finish", "--allow-incomplete")["finished"]
    assert tenant.keys("mail") == ["longest-type"]


@pytest.mark.parametrize("minio", [["--no-compat"]], indirect=True)
def test_objects_with_random_etags_are_copied_and_named(minio, migration, tenant):
    old = minio.s3
    old.create_bucket(Bucket="data")
    old.put_object(Bucket="data", Key="whole", Body=b"intact")
    old.put_object(Bucket="data", Key="empty", Body=b"")
    old.put_object(Bucket="data", Key="summed", Body=b"intact", ChecksumAlgorithm="CRC32")
    put_parts(old, "data", "parts", {1: 5 * MIB, 2: 9})
    for flags in ([], ["--finish"]):
        report = migration.run(*flags, code=6)
        assert subjects(report, "unverified") == ["object data/parts", "object data/whole"]
        assert report["failed"] == []
    assert migration.run("--finish", "--allow-incomplete")["finished"]
    for key in ("whole", "empty", "summed", "parts"):
        assert tenant.get("data", key) == old.get_object(Bucket="data", Key=key)["Body"].read()


def test_encrypted_objects_are_downloaded_once(minio, migration):
    minio.s3.create_bucket(Bucket="vault")
    minio.s3.put_object(Bucket="vault", Key="whole", Body=b"secret", ServerSideEncryption="AES256")
    put_parts(minio.s3, "vault", "parts", {1: 5 * MIB, 2: 9}, ServerSideEncryption="AES256")
    sizes = []
    migration.source.hook = lambda exchange: (
        exchange.method == "GET" and exchange.status == 206 and sizes.append(len(exchange.body))
    )
    assert migration.run("--finish")["finished"]
    assert sorted(sizes) == [6, 9, 5 * MIB]


def test_a_bucket_policy_still_applies_to_unsigned_requests_alone(server, minio, migration, tenant):
    bucket = unique("web")
    minio.s3.create_bucket(Bucket=bucket)
    set_versioning(minio.s3, bucket)
    for key in ("open", "private/file"):
        minio.s3.put_object(Bucket=bucket, Key=key, Body=b"page")
    statements = [
        {"Effect": effect, "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}{path}"}
        for effect, action, path in [
            ("Allow", "s3:*", "/*"),
            ("Allow", "s3:ListBucket", ""),
            ("Deny", "s3:GetObject", "/private/*"),
            ("Deny", ["s3:ListBucket", "s3:ListBucketVersions", "s3:PutObject"], "*"),
        ]
    ]
    minio.s3.put_bucket_policy(
        Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements})
    )
    app = SimpleNamespace(access_key_id=unique("app"), token=secrets.token_hex(16))
    minio.mc("admin", "user", "add", "old", app.access_key_id, app.token)
    minio.mc("admin", "policy", "attach", "old", "readwrite", "--user", app.access_key_id)
    minio.s3.create_bucket(Bucket=f"{bucket}-assets")
    minio.mc("anonymous", "set", "download", f"old/{bucket}-assets")
    assert "--s3-anonymous" in notes(migration.run("--finish"))

    for url, owner in ((minio.url, minio.s3), (server.s3_url, tenant.s3)):
        version = owner.head_object(Bucket=bucket, Key="private/file")["VersionId"]
        paths = ["/open", "/private/file", f"/private/file?versionId={version}", "", "?versions"]
        responses = [
            requests.get(f"{url}/{bucket}{path}", verify=server.verify, timeout=60) for path in paths
        ]
        assert [response.status_code for response in responses] == [200, 403, 403, 403, 403], url
    with fails("AccessDenied"):
        tenant.new_user().get(bucket, "open")
    assert tenant.file("GET", f"{bucket}/private/file").content == b"page"
    client(server, app).put_object(Bucket=f"{bucket}-assets", Key="logo", Body=b"logo", ACL="public-read")


@pytest.mark.soak
def test_histories_that_span_pages_and_batches_are_complete(minio, migration, tenant):
    """Each key has a null version between two others, so that some page ends with one."""
    old = minio.s3
    keys = [f"{number % 9}{'/.+ '[number % 4]}{number}" for number in range(1500)]
    old.create_bucket(Bucket="many")
    with ThreadPoolExecutor(8) as pool:
        for status in ("Enabled", "Suspended", "Enabled"):
            set_versioning(old, "many", status)
            list(pool.map(lambda key: old.put_object(Bucket="many", Key=key, Body=key.encode()), keys))
    migration.kill_at(nth_commit(4200))
    assert migration.run()["counts"]["copied_versions"] <= 300
    pages = tenant.s3.get_paginator("list_object_versions").paginate(Bucket="many")
    assert list(pages.search("Versions[].Key")) == sorted(keys * 3)


@pytest.mark.soak
def test_seaweedfs_is_migrated_although_it_lists_by_directory(server, tenant, tmp_path):
    group = Group(tmp_path / "weed")
    try:
        weed = seaweedfs_s3(group, ROOT / ".cache/seaweedfs/bin/weed")
        key, url = (
            SimpleNamespace(access_key_id=weed.s3_key[0], token=weed.s3_key[1]),
            f"http://{weed.address}",
        )
        old = client(server, key, url, request_checksum_calculation="when_required")
        for bucket in ("many", "versioned"):
            old.create_bucket(Bucket=bucket)
        names = ["a.txt", *(f"a/{number}" for number in range(1010))]
        for name in names:
            old.put_object(Bucket="many", Key=name, Body=b"listed")
        set_versioning(old, "versioned")
        put_parts(old, "versioned", "video", {1: 5 * MIB + 1, 2: 9 * MIB, 3: 7}, **HEADERS)
        old.delete_object(Bucket="versioned", Key="video")
        old.put_object(Bucket="versioned", Key="video", Body=b"short", Tagging="a=b")
        with Migration(Proxy(url), key, tenant, tmp_path) as migration:
            migration.run("--dry-run")
            migration.run()
            set_versioning(old, "many")
            assert "many/a.txt: the source's list of versions lacked it" in notes(migration.run("--finish"))
        pages = tenant.s3.get_paginator("list_objects_v2").paginate(Bucket="many")
        assert list(pages.search("Contents[].Key")) == sorted(names)
        assert contents(tenant.s3, "versioned") == contents(old, "versioned")
    finally:
        group.remove()


def test_the_key_and_the_accounts_can_come_from_files(minio, migration, tmp_path):
    minio.s3.create_bucket(Bucket="data")
    minio.mc("admin", "user", "add", "old", "exported", secrets.token_hex(16))
    minio.mc("admin", "user", "svcacct", "add", "old", "root")
    minio.mc("admin", "cluster", "iam", "export", "--output", tmp_path / "iam.zip", "old")
    minio.mc("admin", "user", "remove", "old", "exported")
    (tmp_path / "key").write_text(f"\ufeffroot:{minio.token}\r\n")
    migration.environment["HAY_SOURCE_SECRET_ACCESS_KEY"] = secrets.token_hex(16)
    assert "SignatureDoesNotMatch" in migration.refusal("--dry-run", code=4)
    flags = ["--dry-run", "--source-key-file", "key"]
    assert "key exported" in notes(migration.run(*flags, "--iam-export", "iam.zip", code=6), "left_out")
    assert "--no-accounts" in migration.refusal(*flags, "--iam-export", "key")
    assert "accounts: they are not copied" in notes(migration.run(*flags, "--no-accounts"))

    # An export without expiries, as older releases write it, and then with the guide's correction.
    shutil.unpack_archive(tmp_path / "iam.zip", tmp_path / "iam")
    path = tmp_path / "iam/iam-assets/svcaccts.json"
    [(name, account)] = json.loads(path.read_text()).items()
    del account["expiration"]
    for added in ({}, {"expiration": "1970-01-01T00:00:00Z"}):
        path.write_text(json.dumps({name: account | added}))
        archive = shutil.make_archive(str(tmp_path / "edited"), "zip", tmp_path / "iam")
        is_left_out = f"key {name}:" in notes(
            migration.run(*flags, "--iam-export", archive, code=6), "left_out"
        )
        assert is_left_out == (not added)
