"""A following mirror copies large files beside its rounds, and reports how complete the target is."""

import os
import threading
from datetime import datetime

import pytest

from harness import MIB
from observed import eventually
from sites import remove
from test_access import arn, put_policy, statement
from test_delta_faults import quota
from test_feed import move, page, put
from test_mirror_faults import use_grantee

LARGE = MIB + 1


class Gate:
    """Holds back the target's requests that match a pattern."""

    def __init__(self, sites, pattern="POST upload/init"):
        self.reached = threading.Event()
        self.opened = threading.Event()
        self.wire = sites.wire("target")
        self.wire.before[pattern] = self.hold
        sites.callback(self.opened.set)

    def hold(self):
        self.reached.set()
        self.opened.wait()

    def wait(self):
        assert self.reached.wait(60)


def put_large(sites, path, size=LARGE):
    data = os.urandom(size)
    sites.source.file("PUT", path, data=data)
    return data


def statuses(mirror):
    return [line for line in mirror.lines() if "status" in line]


def apply_small_change(sites, mirror, name):
    """Returns the first status after a small file has arrived, and with it all earlier changes."""

    def find():
        lines = mirror.lines()
        arrived = next((n for n, line in enumerate(lines) if line.get("path") == name), len(lines))
        return next((line for line in lines[arrived:] if "status" in line), None)

    put(sites.source, f"data/{name}")
    return eventually(find)


def complete_until(status):
    return datetime.fromisoformat(status["complete_until"])


def test_a_small_file_passes_a_large_one_which_limits_the_complete_time(sites):
    gate = Gate(sites)
    mirror = sites.mirror("--delete")
    printed = len(statuses(mirror))
    cursor = page(sites.source)["next"]
    put_large(sites, "data/large")
    written = datetime.fromisoformat(page(sites.source, after=cursor)["changes"][0]["time"])
    gate.wait()
    assert complete_until(apply_small_change(sites, mirror, "small")) == written
    assert set(sites.copied()) == {"small"}
    assert {status["status"] for status in statuses(mirror)[printed:]} == {"behind"}
    gate.opened.set()
    assert complete_until(mirror.wait_for_status()) > written
    sites.assert_equal()


def test_the_target_is_not_complete_during_the_first_copy(sites):
    put_large(sites, "data/large")
    gate = Gate(sites)
    mirror = sites.follow()
    gate.wait()
    status = apply_small_change(sites, mirror, "small")
    assert (status["status"], status["complete_until"]) == ("behind", None)


def test_a_change_during_a_round_is_not_called_current(sites):
    gate = Gate(sites, "POST batch/write")
    mirror = sites.mirror()
    put(sites.source, "data/a")
    gate.wait()
    put(sites.source, "data/b")
    printed = len(mirror.lines())
    gate.opened.set()
    eventually(lambda: "copy b" in mirror.changes())
    mirror.wait_for_status()
    words = [line.get("status") or line["path"] for line in mirror.lines()[printed:]]
    assert words == ["a", "behind", "b", "current"]


@pytest.mark.parametrize("moment", ["POST upload/init", "POST delta"], ids=["sending", "publishing"])
@pytest.mark.parametrize("change", ["remove", "rename", "rewrite"])
def test_a_change_of_a_file_in_transit_leaves_nothing_behind(sites, change, moment):
    sites.source.file("PUT", "data/d/")
    gate = Gate(sites, moment)
    source = sites.wire("source")
    mirror = sites.mirror("--delete")
    put_large(sites, "data/d/large")
    gate.wait()
    source.exchanges.clear()
    if change == "remove":
        remove(sites.source, "data/d/")
    elif change == "rename":
        move(sites.source, "data/d/", "data/e/")
    else:
        put_large(sites, "data/d/large")
    eventually(lambda: source.statuses("GET changes"))
    gate.opened.set()
    mirror.settle()
    sites.assert_equal()


def test_a_file_is_kept_until_its_copy_has_arrived(sites):
    data = put_large(sites, "data/old/f")
    gate = Gate(sites, "POST delta")
    gate.opened.set()
    mirror = sites.mirror("--delete")
    gate.opened.clear()
    gate.reached.clear()
    sites.source.file("PUT", "data/new", data=data)
    gate.wait()
    remove(sites.source, "data/old/")
    assert apply_small_change(sites, mirror, "small")["failing_paths"] == []
    assert "old/f" in sites.copied()
    gate.opened.set()
    assert mirror.wait_for_status()["sent_bytes"] < LARGE + 1000
    sites.assert_equal()


@pytest.mark.parametrize("manner", ["overwrite", "rename"])
def test_a_file_that_is_replaced_during_each_copy_arrives(sites, manner):
    def replace():
        with lock:
            if "copy f" not in mirror.changes():
                put_large(sites, "data/f" if manner == "overwrite" else "data/f.tmp")
                if manner == "rename":
                    move(sites.source, "data/f.tmp", "data/f", replace=True)

    lock = threading.Lock()
    wire = sites.wire("source")
    mirror = sites.mirror("--delete", "--exclude", "*.tmp")
    wire.before["GET files/.* bytes=|POST ranges"] = replace
    put_large(sites, "data/f")
    eventually(lambda: "copy f" in mirror.changes())
    assert wire.statuses("POST handles")
    with lock:
        wire.before.clear()
    mirror.settle()
    sites.assert_equal()


def test_the_position_covers_a_version_that_overtook_its_copy(sites):
    def position():
        return (
            sites.target.native("GET", "entries/copy/").json()["metadata"]["hay-mirror-position"].split()[1]
        )

    gate = Gate(sites)
    mirror = sites.mirror()
    put_large(sites, "data/large")
    gate.wait()
    put_large(sites, "data/large")
    printed = len(statuses(mirror))
    eventually(lambda: len(statuses(mirror)) > printed)
    gate.opened.set()
    mirror.wait_for_status()
    sites.assert_equal()
    assert page(sites.source, prefix="data/", after=position())["changes"] == []


def test_a_large_file_keeps_failing_while_it_is_retried(sites):
    quota(sites.target, hard_bytes=1000)
    mirror = sites.mirror()
    put_large(sites, "data/large")
    mirror.wait_for_status(failing=["large"])
    printed = len(statuses(mirror))
    eventually(lambda: len(statuses(mirror)) >= printed + 2)
    assert all(status["failing_paths"] == ["large"] for status in statuses(mirror)[printed:])
    quota(sites.target, hard_bytes=10 * MIB)
    mirror.wait_for_status()
    sites.assert_equal()


@pytest.mark.parametrize("mode", ["follow", "once"])
def test_a_copy_under_another_name_reuses_the_target(sites, tmp_path, mode):
    data = put_large(sites, "data/v1/dump", 2 * MIB)
    sites.sync()
    mirror = sites.mirror() if mode == "follow" else None
    sites.hay("cp", "-r", "/data/v1", "/data/v2")
    (tmp_path / "dump").write_bytes(data + b"one more row")
    sites.hay("put", "dump", "/data/next", "--base", "/data/v1/dump")
    assert (mirror.settle() if mirror else sites.sync())["sent_bytes"] < MIB // 10
    sites.assert_equal()


def test_a_change_that_a_policy_withholds_is_reported_and_arrives_later(sites):
    user = use_grantee(sites)
    sites.source.file("PUT", "data/hr/")
    mirror = sites.mirror("--delete", "--exclude", "*.key")
    denial = statement("Deny", arn(sites.source, user), "s3:GetObject", "data/hr/*")
    put_policy(sites.source.s3, "data", denial)
    put(sites.source, "data/hr/a.key")
    mirror.settle()
    put(sites.source, "data/hr/contract")
    assert mirror.settle(failing=["hr/contract"])["status"] == "behind"
    sites.source.s3.delete_bucket_policy(Bucket="data")
    mirror.wait_for_status()
    assert set(sites.copied()) == {"hr/", "hr/contract"}


def test_a_mirror_that_may_no_longer_list_its_source_stops(sites):
    def deny():
        put_policy(sites.source.s3, "data", statement("Deny", principal, "s3:ListBucket", "data"))

    user = use_grantee(sites)
    principal = arn(sites.source, user)
    wire = sites.wire("target")
    mirror = sites.mirror("--delete")
    wire.before["POST batch/write"] = deny
    put(sites.source, "data/a")
    assert "s3:ListBucket" in mirror.wait_for_exit(4)
    assert set(sites.copied()) == {"a"}


def test_the_feed_names_withheld_changes_only_as_far_as_a_listing_would(sites):
    def withheld(*paths, prefix="data/"):
        cursor = page(user, prefix=prefix)["next"]
        put(sites.source, *paths)
        found = page(user, prefix=prefix, after=cursor)
        assert found["changes"] == []
        return found.get("withheld")

    user = use_grantee(sites)
    put(sites.source, "data/hr/old", "data/keys/a/old", "data/keys/b/old")
    principal = arn(sites.source, user)
    in_hr = {"Condition": {"StringLike": {"s3:prefix": "hr/*"}}}
    put_policy(
        sites.source.s3,
        "data",
        statement("Deny", principal, "s3:GetObject", "data/keys/*"),
        statement("Deny", principal, "s3:ListBucket", "data", **in_hr),
    )
    assert withheld("private/a") is None
    assert withheld("data/keys/a/1") == "data/keys/a/1"
    assert withheld("data/keys/a/1", "data/keys/b/1") == "data/keys/"
    assert withheld("data/hr/secret") == "data/"
    assert withheld("data/hr/secret", prefix="") is None
    assert withheld(prefix="data/hr/") == withheld("data/hr/secret", prefix="data/hr/") == "data/hr/"
