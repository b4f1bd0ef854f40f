"""`hay migrate` from another tenant: unusual keys, faults, and what it refuses."""

import itertools
import json
import re
import shutil
import threading
from datetime import UTC, datetime, timedelta

import pytest

from harness import MIB, Tenant, unique
from migration import Migration, Proxy, contents, notes, put_parts, set_versioning

CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


@pytest.fixture
def old(server):
    old = Tenant(server)
    old.s3.create_bucket(Bucket="data")
    put(old, "first")
    return old


@pytest.fixture
def migration(server, old, tenant, tmp_path):
    with Migration(Proxy(server.s3_url, server.ca_file), old, tenant, tmp_path) as migration:
        yield migration


def put(owner, key, body=b"bytes", **options):
    return owner.s3.put_object(Bucket="data", Key=key, Body=body, **options)


def assert_equal(old, tenant):
    assert contents(tenant.s3, "data") == contents(old.s3, "data")


def test_unusual_keys_and_attributes_are_copied_unchanged(migration, server, old, tenant):
    for key in ["a//b", "a/../b", "a/./b", "/a", "..", "a", "a/b", "b", "+ %2F?#&", "\x01\t\r\n", "é" * 512]:
        put(old, key, key.encode(), Tagging="a%20b=c%2Bd", Metadata={"name": "=?UTF-8?B?Wm/Dqw==?="})
    put(old, "empty/", b"")
    put(old, "sum", ChecksumAlgorithm="SHA256", StorageClass="STANDARD_IA", ServerSideEncryption="AES256")
    put_parts(old.s3, "data", "one-part", {1: 10})
    put_parts(old.s3, "data", "empty-part", {1: 5 * MIB, 2: 0}, ServerSideEncryption="AES256")
    direct = {"source": server.s3_url, "to": server.s3_url}
    flags = ["--source-ca-file", server.ca_file] if server.ca_file else []
    migration.run(*flags, **direct)
    assert_equal(old, tenant)
    assert "ChecksumSHA256" in tenant.s3.head_object(Bucket="data", Key="sum", ChecksumMode="ENABLED")

    put(old, "a/", b"")
    put(old, "empty/inner")
    for key in ("a/../b", "empty/"):
        old.s3.delete_object(Bucket="data", Key=key)
    assert migration.run(*flags, "--finish", **direct)["counts"]["copied_versions"] == 2
    assert_equal(old, tenant)


def test_a_lost_response_adds_no_version(migration, old, tenant):
    set_versioning(old.s3, "data")
    put(old, "first")
    old.s3.delete_object(Bucket="data", Key="first")
    put_parts(old.s3, "data", "first", {1: 10})
    seen = set()

    def lose_once(exchange):
        request = (exchange.method, exchange.path, exchange.headers.get("x-amz-version-id"))
        if "/first" in exchange.path and "uploads" not in exchange.path and request not in seen:
            seen.add(request)
            exchange.status = None

    migration.target.hook = lose_once
    assert "deleted keys" in notes(migration.run())
    assert {method for method, *_ in seen} == {"PUT", "DELETE", "POST"}
    assert_equal(old, tenant)


def test_a_copy_is_recognised_after_a_kill_and_the_deletion_of_its_original(migration, old, tenant):
    put(old, "brief")
    migration.kill_at(lambda exchange: exchange.path == "/data/brief")
    assert "brief" in tenant.keys("data")
    old.s3.delete_object(Bucket="data", Key="brief")
    migration.run()
    assert_equal(old, tenant)


def test_corrupt_bytes_are_never_published(migration, old, tenant):
    put_parts(old.s3, "data", "parts", {1: 5 * MIB, 2: 9})
    put(old, "summed", ChecksumAlgorithm="CRC32")
    reads = itertools.count()

    def corrupt(exchange):
        if exchange.method == "GET" and exchange.status == 206:
            # Only a checksum can expose damage that is the same in every read.
            damage = b"!!!" if "summed" in exchange.path else b"%03d" % next(reads)
            exchange.body = damage + exchange.body[3:]

    migration.source.hook = corrupt
    report = migration.run("--finish", "--allow-incomplete", code=6)
    assert notes(report, "failed").count("do not match") == 3
    assert tenant.keys("data") == []
    assert "Uploads" not in tenant.s3.list_multipart_uploads(Bucket="data")


def test_lasting_damage_without_a_checksum_is_named_until_it_is_repaired(migration, old, tenant):
    put(old, "first", ServerSideEncryption="AES256")

    def corrupt(exchange):
        exchange.headers = {name: value for name, value in exchange.headers.items() if "checksum" not in name}
        if exchange.method == "GET" and exchange.status == 206:
            exchange.body = exchange.body[::-1]

    migration.source.hook = corrupt
    assert "data/first" in notes(migration.run(code=6), "unverified")
    assert "data/first" in notes(migration.run("--finish", code=6), "unverified")
    migration.source.hook = None
    put(old, "first", b"repaired")
    assert migration.run("--finish")["finished"]
    assert_equal(old, tenant)


def test_lasting_damage_in_an_upload_of_one_part_is_named(migration, old):
    put_parts(old.s3, "data", "one-part", {1: 100}, ServerSideEncryption="AES256")

    def corrupt(exchange):
        if exchange.status == 206 and exchange.path == "/data/one-part":
            exchange.body = exchange.body[::-1]

    migration.source.hook = corrupt
    for flags in ([], ["--finish"]):
        assert "data/one-part" in notes(migration.run(*flags, code=6), "unverified")


def test_an_etag_that_admits_to_be_no_md5_needs_no_flag(migration, old, tenant):
    etag = old.s3.head_object(Bucket="data", Key="first")["ETag"].strip('"')

    def replace_etag(exchange):
        exchange.body = exchange.body.replace(etag.encode(), b"0" * 32 + b"-1")
        exchange.headers.pop("x-amz-mp-parts-count", None)
        if "etag" in exchange.headers:
            exchange.headers["etag"] = f'"{"0" * 32}-1"'

    migration.source.hook = replace_etag
    assert migration.run("--finish")["finished"]
    assert tenant.get("data", "first") == b"bytes"


def test_a_resumed_final_step_remembers_that_something_was_left_out(migration, old):
    old.s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    put(old, "long-type")

    def lengthen(exchange):
        if exchange.path == "/data/long-type":
            exchange.headers["content-type"] = "a/" + "x" * 254

    migration.source.hook = lengthen
    migration.kill_at(lambda exchange: "/data?tagging" in exchange.path, "--finish", "--allow-incomplete")
    assert "interrupted" in notes(migration.run("--finish", code=6), "left_out")
    report = migration.run("--finish", "--allow-incomplete")
    assert report["finished"] and report["left_out"]


def test_the_dry_run_names_a_public_policy_that_is_older_than_its_block(migration, old):
    bucket = unique("web")
    old.s3.create_bucket(Bucket=bucket)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/*"
    old.s3.put_bucket_policy(
        Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )
    old.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    for mode in ("--dry-run", "--finish"):
        assert "BlockPublicPolicy" in notes(migration.run(mode, code=6), "left_out")
    assert migration.run("--finish", "--allow-incomplete")["finished"]


def test_an_event_hold_is_named_before_the_final_step_and_becomes_a_legal_hold(migration, old, tenant):
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    old.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    old.s3.put_object(Bucket="locked", Key="contract", Body=b"x", **lock)

    def add_event_hold(exchange):
        hold = b"<EventHold>ON</EventHold><EventHoldDuration><Years>7</Years></EventHoldDuration>"
        exchange.body = exchange.body.replace(b"</Retention>", hold + b"</Retention>")

    migration.source.hook = add_event_hold
    for mode in ("--dry-run", "--finish"):
        assert re.search("locked/contract.*event hold", notes(migration.run(mode, code=6), "left_out"))
    migration.run()
    assert migration.run("--finish", "--allow-incomplete")["finished"]
    [copy] = contents(tenant.s3, "locked")["contract"]
    assert copy["is_held"] and copy["ObjectLockRetainUntilDate"] == until


def test_the_dry_run_names_future_times_and_archived_objects(migration, old, tenant):
    set_versioning(old.s3, "data")
    put(old, "future")
    put(old, "archived")
    old.s3.delete_object(Bucket="data", Key="future-marker")

    def disturb(exchange):
        exchange.body = re.sub(rb"(<Key>future.*?<LastModified>)\d{4}", rb"\g<1>2999", exchange.body)
        if exchange.path.startswith("/data/archived") and "tagging" not in exchange.path:
            exchange.headers["x-amz-storage-class"] = "GLACIER"
            if exchange.method == "GET":
                exchange.status, exchange.body = 403, b"<Error><Code>InvalidObjectState</Code></Error>"

    migration.source.hook = disturb
    for mode in ("--dry-run", "--finish"):
        left_out = notes(migration.run(mode, code=6), "left_out")
        assert (left_out.count("in the future"), left_out.count("it is archived")) == (2, 1)
    assert migration.run("--finish", "--allow-incomplete")["finished"]
    assert list(contents(tenant.s3, "data")) == ["first"]


def test_the_dry_run_names_what_the_targets_configuration_would_refuse(new_server, server, old, tmp_path):
    put(old, "secret", ServerSideEncryption="AES256")
    old.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}
    old.s3.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    old.s3.put_object(Bucket="locked", Key="kept", Body=b"x")

    def add_notification(exchange):
        if exchange.path.startswith("/data?notification"):
            queue = "<Queue>arn:aws:sqs:::thumbnails</Queue><Event>s3:ObjectCreated:*</Event>"
            queue = f"<QueueConfiguration>{queue}</QueueConfiguration>"
            exchange.body = f"<NotificationConfiguration>{queue}</NotificationConfiguration>".encode()

    with new_server(master_key=False, postgres=False) as plain:
        tenant = Tenant(plain)
        tenant.admin("PUT", "s3/settings", json={"retention_days_max": 2})
        with Migration(Proxy(server.s3_url, server.ca_file), old, tenant, tmp_path) as migration:
            migration.source.hook = add_notification
            for flags in (["--dry-run"], ["--finish", "--allow-incomplete"]):
                report = migration.run(*flags, code=6)
                assert "master key" in notes(report, "failed")
                assert notes(report, "failed").count("--retention-days-max") == 2
                assert "thumbnails" in notes(report, "left_out")
            assert tenant.keys("data") == ["first"]
            old.s3.delete_object(Bucket="data", Key="secret")
            migration.run()


def test_what_others_wrote_is_neither_replaced_nor_deleted(migration, old, tenant):
    put(old, "deleted")
    migration.run()
    for key in ("first", "deleted", "own"):
        put(tenant, key)
    put(old, "first", b"newer")
    put(old, "raced")
    old.s3.delete_object(Bucket="data", Key="deleted")
    migration.source.hook = lambda exchange: exchange.path == "/data/raced" and put(tenant, "raced", b"mine")
    migration.run(code=6)
    assert tenant.get("data", "raced") == b"mine"
    for owner in (old, tenant):
        owner.s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "of", "Value": owner.name}]})
    report = migration.run("--finish", "--allow-incomplete")
    assert "own setting `tagging`" in notes(report)
    assert tenant.s3.get_bucket_tagging(Bucket="data")["TagSet"][0]["Value"] == tenant.name
    assert [tenant.get("data", key) for key in tenant.keys("data")] == [b"bytes"] * 3 + [b"mine"]


def test_an_incomplete_or_empty_listing_deletes_nothing(migration, old, tenant):
    put(old, "second")
    migration.run()

    def hide_first(exchange):
        exchange.body = re.sub(rb"<Contents>.*?</Contents>", b"", exchange.body, count=1)

    migration.source.hook = hide_first
    assert "no longer lists it" in notes(migration.run(code=6), "left_out")
    put(old, "first", b"replaced")
    assert migration.run()["counts"]["changing_keys"] == 1
    assert "no longer lists it" in notes(migration.run("--finish", code=6), "left_out")
    migration.source.hook = None
    for key in old.keys("data"):
        old.s3.delete_object(Bucket="data", Key=key)
    assert "--allow-empty" in notes(migration.run("--finish", code=6), "failed")
    assert tenant.keys("data") == ["first", "second"]
    migration.run("--allow-empty")
    assert tenant.keys("data") == []
    old.s3.delete_bucket(Bucket="data")
    assert "lists no buckets" in migration.refusal("--finish")


def test_customer_encrypted_versions_are_reported_and_uncover_nothing(migration, old, tenant):
    set_versioning(old.s3, "data")
    put(old, "middle", **CUSTOMER_KEY)
    put(old, "middle")
    migration.run(code=6)
    put(old, "first", **CUSTOMER_KEY)
    assert notes(migration.run("--dry-run", code=6), "left_out").count("SSE-C") == 2
    report = migration.run("--finish", code=6)
    assert "--allow-incomplete" in report["not_finished_because"]
    assert report["counts"]["copied_versions"] == 0
    assert migration.run("--finish", "--allow-incomplete")["finished"]
    assert tenant.keys("data") == ["middle"]


def test_a_second_run_is_refused_or_stops_the_first(migration, old, tenant):
    arrived, released = threading.Event(), threading.Event()

    def hold(exchange):
        if exchange.path == "/data/first" and not arrived.is_set():
            arrived.set()
            released.wait(120)

    migration.source.hook = hold
    first = migration.start()
    assert arrived.wait(120)
    assert "in use by another run" in migration.refusal()
    assert "another state directory" in migration.refusal("--state-dir", "other")
    migration.run("--state-dir", "other", "--take-over", "--finish")
    tenant.s3.delete_object(Bucket="data", Key="first")
    released.set()
    first.communicate(timeout=120)
    assert first.returncode == 4
    assert tenant.keys("data") == []


def test_the_final_step_waits_for_the_writers_and_ends_the_migration(migration, old, tenant):
    migration.source.hook = lambda exchange: exchange.path == "/data/first" and put(old, "late")
    assert "still changing" in migration.run("--finish", code=6)["not_finished_because"]
    migration.source.hook = None
    assert migration.run("--finish")["finished"]
    tenant.s3.delete_object(Bucket="data", Key="late")
    for flags in ([], ["--finish"], ["--take-over", "--state-dir", "other"]):
        assert "is finished" in migration.refusal(*flags)
    old.s3.create_bucket(Bucket="more")
    assert migration.run("--bucket", "more", "--finish")["buckets"] == ["more"]
    assert tenant.keys("data") == ["first"]
    assert [key["name"] for key in tenant.admin("GET", f"keys?tenant={tenant.name}").json()["keys"]] == [
        "main"
    ]


@pytest.mark.parametrize("loss", ["lost", "outdated"])
def test_the_final_step_locks_every_copy_without_its_version_map(migration, old, tenant, loss):
    old.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    migration.run()
    for hold in ("ON", "OFF", "ON"):
        old.s3.put_object(Bucket="locked", Key="kept", Body=b"same", ObjectLockLegalHoldStatus=hold)
    migration.kill_at(lambda exchange: "legal-hold" in exchange.path, "--finish")
    if loss == "lost":
        shutil.rmtree(migration.state)
    else:
        (migration.state / "versions/locked.jsonl").write_text("")
    assert migration.run("--finish", "--take-over")["finished"]
    assert [version["is_held"] for version in contents(tenant.s3, "locked")["kept"]] == [True, False, True]


def test_the_final_step_stops_at_an_object_that_it_cannot_lock(migration, old, tenant):
    old.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    migration.run()
    tenant.s3.put_object(Bucket="locked", Key="unlisted", Body=b"x")
    report = migration.run("--finish", code=6)
    assert not report["finished"] and "gets no lock" in str(report["left_out"])


def test_an_edited_record_revokes_no_other_key(migration, tenant):
    tenant.file("PUT", ".hay-migrate.json", json={"state_dir": "", "keys": ["main"], "buckets": {}})
    migration.run()
    assert tenant.keys("data") == ["first"]


def test_a_store_that_accepts_any_key_receives_no_write(migration, tenant):
    def change_owner(exchange):
        exchange.body = exchange.body.replace(tenant.name.encode(), b"anonymous")

    migration.target.hook = change_owner
    assert "another store" in migration.refusal()
    assert migration.target.methods == {"GET"}


def test_unsafe_targets_and_sources_are_refused(migration, server, old, tenant):
    assert "both the source and the target" in migration.refusal(tenant=old.name)
    assert "S3 port" in migration.refusal(to=server.native_url, code=5)
    assert "without a key" in migration.refusal(source=migration.source.url + "/data", code=2)
    tenant.s3.create_bucket(Bucket="data")
    put(tenant, "own")
    assert "already has objects" in migration.refusal("--dry-run")
    tenant.s3.delete_object(Bucket="data", Key="own")
    migration.run()
    assert "being migrated from" in migration.refusal(source=migration.target.url)
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    tenant.s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
    assert "lifecycle rules" in migration.refusal()


def test_only_a_real_run_creates_the_tenant(migration, tenant, tmp_path):
    name = unique("new")
    assert migration.run("--dry-run", tenant=name)["counts"]["source_bytes"] == 5
    tenant.admin("GET", f"tenants/{name}", expect=404)
    assert list(tmp_path.iterdir()) == []
    migration.run(tenant=name)
    assert tenant.admin("GET", f"files/tenant:{name}/data/first").content == b"bytes"
