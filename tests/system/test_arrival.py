"""Lifecycle rules count from a file's arrival. The files here were written in 2001."""

from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime

import pytest

from harness import Tenant
from test_lifecycle import set_rules, wait_for
from test_native import set_versioning
from test_open_files import options
from test_undo import hay
from test_webhooks import move

WRITTEN = datetime(2001, 9, 9, 1, 46, 40, tzinfo=UTC)
# Longer than the age of the files in real days, and than a test in days of 100 ms.
DAYS = 20_000


def put_old(tenant, bucket, key):
    headers = {
        "x-hay-original-time": str(int(WRITTEN.timestamp() * 1000)),
        "x-hay-administrator-token": tenant.server.admin_token,
    }
    assert tenant.request("PUT", f"/{bucket}/{key}", headers=headers).ok


def counts_from(s3, bucket, key):
    """What `x-amz-expiration` counts from. Also checks that the file has kept its time."""
    head = s3.head_object(Bucket=bucket, Key=key)
    assert head["LastModified"] == WRITTEN
    start = parsedate_to_datetime(head["Expiration"].split('"')[1]) - timedelta(days=DAYS)
    return "write" if start <= WRITTEN + timedelta(days=1) else "arrival"


@pytest.fixture
def ruled(tenant, s3):
    name = tenant.new_bucket()
    set_rules(s3, name, {"Expiration": {"Days": DAYS}})
    return name


@pytest.mark.parametrize("option", ["", "edit"])
def test_moved_file(tenant, s3, bucket, ruled, option):
    put_old(tenant, bucket, "f")
    put_old(tenant, ruled, "d/stayed")
    tenant.native(
        "POST", "rename", json={"from": f"{bucket}/f", "to": f"{ruled}/d/f"}, headers=options(option)
    )
    assert [counts_from(s3, ruled, key) for key in ["d/f", "d/stayed"]] == ["arrival", "write"]


def test_moved_folder_keeps_its_stamp_through_changes(tenant, s3, bucket, ruled):
    put_old(tenant, bucket, "d/deep/f")
    put_old(tenant, ruled, "d2/f")
    move(tenant, f"{bucket}/d/", f"{ruled}/d/")
    for folder in ["d/", "d2/"]:
        s3.put_object(Bucket=ruled, Key=folder)
        s3.delete_object(Bucket=ruled, Key=folder)
        tenant.native("PATCH", f"entries/{ruled}/{folder}", json={"set": {"mode": "040700"}})
    assert [counts_from(s3, ruled, key) for key in ["d/deep/f", "d2/f"]] == ["arrival", "write"]


def test_folder_that_moves_in_the_background(tenant, s3, bucket, ruled):
    # With their directories, these are more than the 1,000 entries that one command moves.
    keys = [f"d/{number}/{'x/' * 25}f" for number in range(40)]
    for key in keys:
        put_old(tenant, bucket, key)
    move(tenant, f"{bucket}/d/", f"{ruled}/d/")
    assert {counts_from(s3, ruled, key) for key in keys} == {"arrival"}


def test_stamp_ends_with_its_folder(tenant, s3, bucket, ruled):
    put_old(tenant, bucket, "d/f")
    move(tenant, f"{bucket}/d/", f"{ruled}/d/")
    hay(tenant, "rm", "-r", "--yes", f"/{ruled}/d")
    put_old(tenant, ruled, "d/f")
    assert counts_from(s3, ruled, "d/f") == "write"


@pytest.mark.parametrize("source", ["trash", "snapshot"])
def test_restore_stamps_only_what_it_restores(tenant, s3, ruled, source):
    hay(tenant, "trash", "period", "1d")
    for key in ["d/deleted/f", "d/stayed"]:
        put_old(tenant, ruled, key)
    hay(tenant, "snapshot", "create", "before", ruled)
    hay(tenant, "rm", "-r", "--yes", f"/{ruled}/d/deleted")
    hay(
        tenant, source, "restore", f"/{ruled}/d/deleted" if source == "trash" else "before", "--skip-existing"
    )
    assert [counts_from(s3, ruled, key) for key in ["d/deleted/f", "d/stayed"]] == ["arrival", "write"]


def test_version_that_becomes_current_again(tenant, s3, ruled):
    set_versioning(s3, ruled, "Enabled")
    put_old(tenant, ruled, "f")
    assert counts_from(s3, ruled, "f") == "write"
    marker = s3.delete_object(Bucket=ruled, Key="f")["VersionId"]
    s3.delete_object(Bucket=ruled, Key="f", VersionId=marker)
    assert counts_from(s3, ruled, "f") == "arrival"


def test_job_spares_what_has_just_arrived(new_server):
    with new_server(filer_flags=["--s3-lifecycle-day", "100ms"]) as server:
        tenant = Tenant(server)
        source, target = tenant.new_bucket(), tenant.new_bucket()
        hay(tenant, "trash", "period", "1d")
        for key in ["folder/deep/f", "file", "restored/f"]:
            put_old(tenant, source, key)
        put_old(tenant, target, "stayed")
        move(tenant, f"{source}/folder/", f"{target}/folder/")
        move(tenant, f"{source}/file", f"{target}/file")
        hay(tenant, "rm", "-r", "--yes", f"/{source}/restored")
        hay(tenant, "trash", "restore", f"/{source}/restored", "--to", f"/{target}/restored")
        set_rules(tenant.s3, target, {"Expiration": {"Days": DAYS}})
        wait_for(lambda: tenant.keys(target), ["file", "folder/deep/f", "restored/f"])
        set_rules(tenant.s3, target, {"Expiration": {"Days": 1}})
        wait_for(lambda: tenant.keys(target), [])
