"""Several mirrors that share a directory. Two in opposite directions stop, and the other arrangements work."""

from sites import SIDES, Sites, remove, tree
from test_feed import put
from test_lifecycle import wait_for
from test_mirror_faults import assert_stays_stopped, remove_unseen, use_grantee

BACK = {"sides": SIDES[::-1], "state": "back.json"}


def test_opposite_mirrors_both_stop_until_one_is_chosen(sites):
    put(sites.source, "data/a")
    use_grantee(sites)
    forward = sites.mirror("--delete")
    sites.save_profile("source", sites.source)
    back = sites.follow("--delete", **BACK)
    for mirror in (forward, back):
        mirror.wait_for_exit(1)
    put(sites.source, "data/new")
    put(sites.target, "copy/reply")
    for mirror in (forward, back):
        assert_stays_stopped(mirror, 1, "opposite_mirror")
    assert set(tree(sites.source, "data")) == {"a", "new"}
    assert set(sites.copied()) == {"a", "reply"}

    (sites.directory / "state.json").unlink()
    kept = sites.mirror("--delete")
    # A supervisor may keep starting the other one.
    assert_stays_stopped(back, 1, "opposite_mirror")
    kept.settle()
    assert set(sites.copied()) == {"a", "new"}


def test_a_file_is_not_deleted_because_its_copy_has_yet_to_arrive(sites):
    wire = sites.wire("target")
    forward = sites.mirror("--delete")
    sites.save_profile("target", sites.target)
    # The directory would arrive without its file, which the opposite mirror would then delete in the source.
    wire.before["POST batch/write|PUT files/copy/d/a"] = lambda: 503
    with forward.paused():
        back = sites.mirror("--delete", **BACK)
        put(sites.source, "data/d/a")
    for mirror in (back, forward):
        assert "opposite_mirror" in mirror.wait_for_exit(1)
    assert set(tree(sites.source, "data")) == {"d/", "d/a"}


def test_a_mirror_that_was_down_stops_the_opposite_one_when_it_returns(sites):
    forward = sites.mirror("--delete")
    with forward.stopped():
        back = sites.mirror("--delete", **BACK)
    for mirror in (forward, back):
        assert "opposite_mirror" in mirror.wait_for_exit(1)


def test_an_opposite_mirror_counts_after_its_position_has_expired(new_server, server, tmp_path):
    with (
        new_server(filer_flags=["--changes-retention", "1s"]) as source,
        Sites(source, server, tmp_path) as sites,
    ):
        put(sites.source, "data/a", "data/b")
        reader = use_grantee(sites)
        sites.sync()
        sites.save_profile("source", sites.source)
        back = sites.mirror("--delete", **BACK)
        with back.stopped():
            sites.save_profile("source", reader)
            sites.mirror("--delete").kill()
            put(sites.source, "data/new")
            remove_unseen(sites.source, "data/a", reader)
            sites.save_profile("source", sites.source)
        assert_stays_stopped(back, 1, "opposite_mirror")
        assert set(tree(sites.source, "data")) == {"b", "new"}


def test_the_direction_can_be_reversed_and_restored(sites):
    put(sites.source, "data/a", "data/b")
    sites.mirror("--delete").kill()
    back = sites.mirror("--delete", **BACK)
    with back.stopped():
        remove(sites.target, "copy/a")
    back.wait_for_status()
    put(sites.target, "copy/reply")
    wait_for(back.changes, ["delete a", "copy reply"])
    back.kill()

    (sites.directory / "state.json").unlink()
    put(sites.source, "data/c")
    sites.mirror("--delete").settle()
    assert set(sites.copied()) == {"b", "c", "reply"}


def test_a_target_can_be_the_source_of_another_mirror(sites):
    first = sites.mirror("--delete")
    second = sites.mirror("--delete", sides=(SIDES[1], "source:/third"), state="second.json")
    put(sites.source, "data/d/a")
    first.settle()
    wait_for(lambda: set(tree(sites.source, "third")), {"d/", "d/a"})
    with second.stopped():
        remove(sites.source, "data/d/")
        first.settle()
    second.wait_for_status()
    assert tree(sites.source, "third") == {}
