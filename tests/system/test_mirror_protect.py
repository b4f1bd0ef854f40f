"""A following mirror writes only a fenced target, and `hay failover protect` asks before it fences one."""

import json

import pytest

from harness import Tenant
from sites import SIDES, remove, tree
from test_access import grant
from test_feed import move
from test_lifecycle import wait_for
from test_mirror_failover import failover, put, step
from test_mirror_faults import assert_stays_stopped
from test_mirror_queue import Gate, put_large

PROTECT = ("protect", SIDES[1], "--source", SIDES[0])
BACK = {"sides": SIDES[::-1], "state": "back.json", "fence": False}


@pytest.fixture(autouse=True)
def target_directory(sites):
    sites.target.file("PUT", "copy/")


def test_a_mirror_refuses_a_target_without_a_fence(sites):
    put(sites.source, "data/a")
    put(sites.target, "copy/own")
    assert_stays_stopped(sites.follow("--delete", "--yes", fence=False), 1, "target_not_fenced")
    assert set(sites.copied()) == {"own"}


def test_fencing_lists_the_differing_files_and_asks(sites):
    for path in "data/equal", "data/edited", "data/new":
        put(sites.source, path)
    sites.sync()
    for path in "copy/edited", "copy/d/own", "copy/own.tmp":
        put(sites.target, path, "theirs")
    words = (*PROTECT, "--exclude", "*.tmp")
    for flags, code in ((), 2), (("--dry-run",), 0):
        assert step(failover(sites, *words, *flags, code=code), "differing")["paths"] == ["d/own", "edited"]
        assert sites.fence_of(sites.target, "/copy/") is None
    failover(sites, *words, "--yes")
    assert not put(sites.target, "copy/late") and put(sites.target, "copy/late.tmp")

    # Repeating it asks nothing, and leaves the mirror running.
    mirror = sites.mirror("--delete", "--exclude", "*.tmp")
    failover(sites, *words)
    mirror.settle()
    assert set(sites.copied()) == {"equal", "edited", "new", "own.tmp", "late.tmp"}
    assert step(failover(sites, *PROTECT, code=2), "differing")["paths"] == ["late.tmp", "own.tmp"]


def test_without_a_source_every_file_is_listed(sites):
    put(sites.target, "copy/own")
    words = ("protect", SIDES[1], "--mirror-user", sites.target.new_user().user)
    assert step(failover(sites, *words, code=2), "differing")["paths"] == ["own"]
    failover(sites, "protect", SIDES[1], "--yes", code=2)


def test_fencing_asks_about_a_write_that_arrives_after_its_listing(sites):
    def write():
        wire.before.clear()
        assert put(sites.target, "copy/late")

    wire = sites.wire("target")
    wire.before["PUT fence"] = write
    assert step(failover(sites, *PROTECT, code=2), "differing")["paths"] == ["late"]
    assert sites.fence_of(sites.target, "/copy/") is None


def test_a_fence_that_the_store_refuses_leaves_the_directory_writable(sites):
    sites.fence(sites.target, "/copy/inner/")
    assert "overlaps" in sites.hay("failover", *PROTECT, code=1)[1]
    assert put(sites.target, "copy/a")


def test_a_mirror_must_be_the_one_that_the_fence_names(sites):
    user = sites.target.new_user()
    grant(sites.target, "/copy/", user, "editor")
    sites.save_profile("mirror", user)
    put(sites.source, "other/a")
    failover(sites, *PROTECT, "--mirror-user", user.user, "--exclude", "own/")
    for *flags, source, target in [
        ("--exclude", "own/", "source:/data", "target:/copy"),
        ("--exclude", "own/", "source:/other", "mirror:/copy"),
        ("source:/data", "mirror:/copy"),
    ]:
        assert "fence_mismatch" in sites.follow(*flags, sides=(source, target)).wait_for_exit(1)
    sites.mirror("--exclude", "own/", "--exclude", "*.tmp", sides=("source:/data", "mirror:/copy")).settle()
    assert not put(user, "copy/by-hand")


def test_a_copy_in_transit_overwrites_nothing_after_a_release(sites):
    gate = Gate(sites, "POST delta")
    mirror = sites.mirror("--delete")
    put_large(sites, "data/large")
    gate.wait()
    failover(sites, "release", SIDES[1], "--yes")
    assert put(sites.target, "copy/large", "theirs")
    gate.opened.set()
    assert_stays_stopped(mirror, 1, "target_not_fenced")
    assert sites.target.get("copy", "large") == b"theirs"


@pytest.mark.soak
def test_an_idle_mirror_stops_after_a_release(sites):
    mirror = sites.mirror()
    failover(sites, "release", SIDES[1], "--yes")
    assert "target_not_fenced" in mirror.wait_for_exit(1)


def test_a_second_mirror_takes_over_but_a_run_without_changes_does_not(sites):
    first = sites.mirror("--delete")
    sites.sync("--delete")
    first.settle()
    second = sites.mirror("--delete", state="second.json")
    second.settle()
    assert "fence_lost" in first.wait_for_exit(1)


def test_a_mistyped_single_run_leaves_the_mirrors_claim_and_position_alone(sites):
    put(sites.source, "data/a")
    put(sites.source, "other/b")
    failover(sites, *PROTECT)
    sites.sync()
    position = sites.target.native("GET", "entries/copy/").json()["metadata"]["hay-mirror-position"]
    fence = sites.fence_of(sites.target, "/copy/")
    assert sites.spawn("sync", "--delete", "--yes", "source:/other", SIDES[1]).wait() != 0
    assert sites.fence_of(sites.target, "/copy/") == fence
    assert sites.target.native("GET", "entries/copy/").json()["metadata"]["hay-mirror-position"] == position
    sites.assert_equal()


def test_a_single_run_without_the_fences_patterns_deletes_no_excluded_file(sites):
    put(sites.source, "data/a")
    failover(sites, *PROTECT, "--exclude", "*.tmp")
    sites.sync("--exclude", "*.tmp")
    assert put(sites.target, "copy/own.tmp")
    assert "writable" in sites.hay("sync", "--delete", *SIDES, code=1)[1]
    assert set(sites.copied()) == {"a", "own.tmp"}


def test_protect_says_when_the_target_becomes_read_only(sites):
    put(sites.source, "data/a")
    assert step(failover(sites, *PROTECT), "read_only")["directory"] == SIDES[1]


def test_protect_escapes_names_and_accepts_the_default_profile(sites):
    put(sites.source, "data/a")
    put(sites.source, "copy/own\u202etxt")
    stdout, _ = sites.hay("failover", "protect", "hay:/copy", "--source", "hay:/data", "--yes")
    assert "own" in stdout and "\u202e" not in stdout
    sites.sync(sides=("hay:/data", "hay:/copy"))
    assert not put(sites.source, "copy/late")


def test_a_state_file_with_the_fields_of_an_earlier_release_opens(sites, tmp_path):
    mirror = sites.mirror()
    with mirror.stopped():
        state = json.loads((tmp_path / "state.json").read_text())
        (tmp_path / "state.json").write_text(json.dumps(state | {"first_source_position": ""}))
    mirror.settle()


def test_a_ring_cannot_be_closed_over_a_new_file(sites):
    third = Tenant(sites.target.server)
    sites.save_profile("third", third)
    third.file("PUT", "ring/")
    put(sites.source, "data/new")
    places = [*SIDES, "third:/ring"]
    routes = list(zip(places, places[1:] + places[:1], strict=True))
    for (source, target), code in zip(routes, [0, 0, 2], strict=True):
        failover(sites, "protect", target, "--source", source, code=code)
    closing = sites.follow("--delete", "--yes", sides=routes[2], state="closing.json", fence=False)
    assert "target_not_fenced" in closing.wait_for_exit(1)
    for number, route in enumerate(routes[:2]):
        sites.mirror("--delete", sides=route, state=f"{number}.json", fence=False)
    assert set(tree(sites.source, "data")) == set(tree(third, "ring")) == {"new"}


def test_the_direction_can_be_reversed(sites):
    put(sites.source, "data/a")
    put(sites.source, "data/b")
    sites.mirror("--delete").kill()
    failover(sites, "protect", SIDES[0], "--source", SIDES[1])
    failover(sites, "release", SIDES[1], "--yes")
    back = sites.mirror("--delete", **BACK)
    move(sites.target, "copy/a", "copy/c")
    wait_for(back.changes, ["move c"])
    sites.assert_equal()


def test_a_target_can_be_the_source_of_another_mirror(sites):
    first = sites.mirror("--delete")
    second = sites.mirror("--delete", "--yes", sides=(SIDES[1], "source:/third"), state="second.json")
    put(sites.source, "data/d/a")
    first.settle()
    wait_for(lambda: set(tree(sites.source, "third")), {"d/", "d/a"})
    with second.stopped():
        remove(sites.source, "data/d/")
        first.settle()
    second.wait_for_status()
    assert tree(sites.source, "third") == {}
