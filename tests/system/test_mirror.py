"""`hay sync` between two stores: what it changes in the target, and what that costs."""

import os
import re
from contextlib import nullcontext

import pytest
import requests
from bench.processes import free_address

from observed import assert_fields, eventually
from sites import MARKER, remove, tree
from test_batch_write import store
from test_delta_faults import quota
from test_feed import move, page, put
from test_lifecycle import versions
from test_native import set_versioning
from wire import Handler

READS = "GET files/|POST batch/read"


def changes(report):
    return sorted(f"{change['action']} {change['path']}" for change in report["changes"])


def move_again(key, source, target):
    """Waits for the previous rename. A large directory cannot be renamed while its rows are still moving."""

    def is_renamed():
        url = f"{key.server.native_url}/api/nfs/rename"
        headers = {"Authorization": f"Bearer {key.token}"}
        body = {"from": source, "to": target}
        response = requests.post(url, json=body, headers=headers, verify=key.server.verify, timeout=60)
        assert response.ok or "is still in progress" in response.text, response.text
        return response.ok

    eventually(is_renamed)


def entry_id(key, path):
    return key.native("GET", f"entries/{path}").json()["id"]


def test_a_dry_run_announces_the_changes_and_a_second_run_has_none(sites):
    put(sites.source, "data/new", "data/changed")
    sites.source.file("PUT", "data/empty/")
    sites.sync("--dry-run")
    sites.target.file("HEAD", "copy/", expect=404)

    put(sites.target, "copy/changed", "copy/extra")
    cursor = page(sites.target)["next"]
    announced = changes(sites.sync("--delete", "--dry-run"))
    assert announced == ["copy changed", "copy new", "delete extra", "mkdir empty/"]
    assert page(sites.target)["next"] == cursor
    assert changes(sites.sync("--delete")) == announced
    sites.assert_equal()
    assert changes(sites.sync("--delete")) == []


def test_a_snapshot_is_published_as_it_was(sites):
    put(sites.source, "data/a", "data/d/b")
    saved = tree(sites.source, "data")
    sites.hay("snapshot", "create", "v1", "/data")
    put(sites.source, "data/a", "data/later")
    remove(sites.source, "data/d/")
    sites.sync("--delete", sides=("hay:/tenant:/@v1/data", "target:/copy"))
    assert sites.copied() == saved


@pytest.mark.parametrize(
    "count", [20, pytest.param(100_000, marks=[pytest.mark.soak, pytest.mark.timeout(1800)])]
)
def test_renaming_a_directory_sends_no_data(sites, count):
    paths = [f"data/first/{n % 7}/{n}" for n in range(count)]
    for start in range(0, count, 500):
        store(sites.source, {path: path.encode() for path in paths[start : start + 500]})
    assert sites.sync()["files"] == count
    original = entry_id(sites.target, "copy/first/0/0")
    wire = sites.wire("source")
    mirror = sites.mirror("--delete", "--max-delete", "0")

    move(sites.source, "data/first/", "data/second/")
    eventually(mirror.changes)
    assert mirror.wait_for_status()["sent_bytes"] == 0
    assert mirror.changes() == ["move second/"]
    assert entry_id(sites.target, "copy/second/0/0") == original
    sites.assert_equal()

    with mirror.stopped():
        move_again(sites.source, "data/second/", "data/third/")
    assert mirror.wait_for_status()["sent_bytes"] == 0
    sites.assert_equal()

    # A single run has no feed, and recognises the files by their contents.
    mirror.kill()
    move_again(sites.source, "data/third/0/", "data/fourth/")
    assert sites.sync("--delete", "--max-delete", "0")["sent_bytes"] == 0
    sites.assert_equal()
    assert not wire.statuses(READS)


@pytest.mark.parametrize(
    "renames",
    [
        "a>b b>c",
        "a>t z>a t>z",
        "d/>t/ e/>d/ t/>e/",
        "d/>t/ t/>d/",
        "d/x>d/y d/>t/ t/y>y",
        "a>t d/>a/ t>d",
        "d/>t/ t/>d/below/",
    ],
)
def test_renames_that_arrive_together_send_no_data(sites, renames):
    put(sites.source, "data/a", "data/z", "data/d/x", "data/e/x")
    sites.sync()
    mirror = sites.mirror("--delete")
    with mirror.paused():
        for rename in renames.split():
            move(sites.source, *(f"data/{name}" for name in rename.split(">")))
    assert mirror.settle()["sent_bytes"] == 0
    sites.assert_equal()


def test_a_versioned_target_copies_its_own_files_and_keeps_versions(sites):
    sites.target.s3.create_bucket(Bucket="copy")
    set_versioning(sites.target.s3, "copy", "Enabled")
    put(sites.source, "data/a", "data/gone/b", "data/d/c")
    sites.sync()
    originals, _ = versions(sites.target.s3, "copy")
    mirror = sites.mirror("--delete")
    move(sites.source, "data/a", "data/z")
    move(sites.source, "data/d/", "data/e/")
    remove(sites.source, "data/gone/")
    assert mirror.settle()["sent_bytes"] == 0
    sites.assert_equal()
    kept, deleted = versions(sites.target.s3, "copy")
    assert set(kept) > set(originals)
    assert set(deleted) >= {"a", "gone/b", "d/c"}


def test_without_delete_every_name_stays(sites):
    put(sites.source, "data/a", "data/gone", "data/d/b")
    put(sites.target, "copy/extra")
    sites.sync()
    before = sites.copied()
    mirror = sites.mirror()
    move(sites.source, "data/a", "data/z")
    move(sites.source, "data/d/", "data/e/")
    remove(sites.source, "data/gone")
    assert mirror.settle()["sent_bytes"] == 0
    assert "extra" in before
    assert sites.copied() == before | tree(sites.source, "data")


def test_without_delete_a_change_of_type_is_reported(sites):
    put(sites.source, "data/a", "data/other")
    put(sites.target, "copy/a/kept")
    assert [failure["path"] for failure in sites.sync(code=6)["failures"]] == ["a"]
    assert set(sites.copied()) == {"a/", "a/kept", "other"}


@pytest.mark.parametrize("interruption", ["none", "stopped"])
def test_excluded_paths_are_not_copied_moved_or_deleted(sites, interruption):
    put(sites.source, "data/a.tmp", "data/b", "data/cache/c", "data/d/e", "data/gone/f", "data/both.tmp")
    put(sites.target, "copy/both.tmp", "copy/d/own.tmp", "copy/gone/own.tmp")
    own = set(sites.copied())
    mirror = sites.mirror("--delete", "--exclude", "*.tmp", "--exclude", "cache")
    with mirror.stopped() if interruption == "stopped" else nullcontext():
        put(sites.source, "data/new.tmp", "data/cache/deep/new")
        for old, new in [("a.tmp", "a"), ("b", "b.tmp"), ("cache/c", "c"), ("d/", "moved/")]:
            move(sites.source, f"data/{old}", f"data/{new}")
        remove(sites.source, "data/gone/", "data/both.tmp")
    mirror.settle()
    assert set(sites.copied()) == own | {"a", "c", "moved/", "moved/e"}


def test_a_rename_changes_what_is_included(sites):
    put(sites.source, "data/live/a.csv", "data/live/a.txt", "data/draft/b.csv")
    mirror = sites.mirror("--delete", "--include", "/live/*.csv", "--include", MARKER)
    assert set(sites.copied()) == {"live/", "live/a.csv"}
    move(sites.source, "data/live/", "data/old/")
    move(sites.source, "data/draft/", "data/live/")
    mirror.settle()
    assert set(sites.copied()) == {"live/", "live/b.csv"}


def test_unusual_s3_keys_arrive_and_leave(sites):
    keys = ["a b/%2F?#+é", "empty//segment", "dots/../up", "line\nbreak"]
    mirror = sites.mirror("--delete")
    for operation in (sites.source.s3.put_object, sites.source.s3.delete_object):
        for key in keys:
            operation(Bucket="data", Key=key)
        mirror.settle()
        assert sites.target.keys("copy") == sites.source.keys("data")


def test_an_idle_mirror_only_polls_the_feed_and_its_fence(sites, monkeypatch):
    def ask_without_waiting(handler, body, ask=Handler.ask_server):
        handler.path = re.sub(r"wait=\d+", "wait=0", handler.path)
        return ask(handler, body)

    monkeypatch.setattr(Handler, "ask_server", ask_without_waiting)
    put(sites.source, "data/d/a")
    source = sites.wire("source")
    target = sites.wire("target")
    sites.mirror("--delete").settle()
    assert source.statuses("GET list/") and target.statuses("GET list/")
    source.exchanges.clear()
    target.exchanges.clear()
    put(sites.source, "data2/elsewhere")
    eventually(lambda: len(source.statuses("GET changes")) >= 5)
    assert source.statuses("(?!GET changes)") == target.statuses("(?!GET fence)") == []


@pytest.mark.parametrize("target", ["hay:/data", "hay:/data/below", "hay:/", "hay:/tenant:NAME/data/below"])
def test_overlapping_directories_are_refused(sites, target):
    put(sites.source, "data/a")
    cursor = page(sites.source)["next"]
    sites.hay("sync", "--delete", "source:/data", target.replace("NAME", sites.source.name), code=2)
    assert page(sites.source)["next"] == cursor


def test_metrics_show_bytes_lag_and_a_full_target(sites):
    def metrics():
        text = requests.get(f"http://{address}/metrics", timeout=60).text
        return {name: float(value) for name, value in re.findall(r"(?m)^hay_mirror_(\w+) (\S+)$", text)}

    address = free_address()
    wire = sites.wire("target")
    mirror = sites.mirror("--metrics", address)
    assert_fields(metrics(), lag_seconds=0, sent_bytes_total=0, reused_bytes_total=0, failing_paths=0)
    for route in ("healthz", "readyz"):
        assert requests.get(f"http://{address}/{route}", timeout=60).status_code == 200

    wire.before[""] = lambda: 503
    sites.source.file("PUT", "data/a", data=os.urandom(1000))
    eventually(lambda: metrics()["lag_seconds"] > 0)
    wire.before.clear()
    mirror.settle()
    move(sites.source, "data/a", "data/b")
    mirror.settle()
    assert_fields(metrics(), lag_seconds=0, sent_bytes_total=1000, reused_bytes_total=1000)

    quota(sites.target, hard_bytes=3000)
    sites.source.file("PUT", "data/large", data=os.urandom(5000))
    mirror.settle(failing=["large"])
    assert metrics()["failing_paths"] == 1
    assert "quota" in mirror.output()
    quota(sites.target, hard_bytes=10_000)
    mirror.wait_for_status()
    assert_fields(metrics(), lag_seconds=0, failing_paths=0)
    assert "large" in sites.copied()
