"""A mirror continues after the faults that pass, and otherwise stops without deleting anything."""

import json
import os
import shutil
import threading
from types import SimpleNamespace

import pytest
import requests

from duplicates import damage_start
from harness import Tenant, unique
from observed import eventually
from sites import SIDES, Sites, remove, tree
from test_access import arn, grant, put_policy, statement
from test_ciphertext import KEY
from test_delta_faults import quota
from test_feed import move, page, put
from test_lifecycle import wait_for


def use_grantee(sites):
    """Lets the mirror read `data` and nothing else."""
    user = sites.source.new_user()
    grant(sites.source, "/data/", user, "viewer")
    sites.save_profile("source", user)
    return user


def revoke(tenant, path, user):
    tenant.native("DELETE", "permissions", params={"path": path, "to": f"user:{user.user}"})


def remove_unseen(tenant, path, reader):
    """Removes a file, and waits until the reader's cursors from before that have expired."""
    url = f"{tenant.server.native_url}/api/nfs/changes?after={page(reader)['next']}"
    headers = {"Authorization": f"Bearer {reader.token}"}
    remove(tenant, path)
    wait_for(
        lambda: requests.get(url, headers=headers, verify=tenant.server.verify, timeout=60).status_code, 410
    )


def assert_stays_stopped(mirror, code, cause):
    assert cause in mirror.wait_for_exit(code)
    mirror.start()
    assert cause in mirror.wait_for_exit(code)


# A tenant's cursor expires by the time of the filer's log, which advances every ten seconds.
@pytest.mark.parametrize("reader", ["grantee", pytest.param("tenant", marks=pytest.mark.soak)])
def test_an_expired_cursor_starts_a_comparison(new_server, server, tmp_path, reader):
    with (
        new_server(filer_flags=["--changes-retention", "1s"]) as source,
        Sites(source, server, tmp_path) as sites,
    ):
        put(sites.source, "data/a", "data/b")
        key = use_grantee(sites) if reader == "grantee" else sites.source
        wire = sites.wire("source", key)
        mirror = sites.mirror("--delete")
        wire.before["GET changes"] = lambda: 503
        # This ends the request that is already waiting.
        put(sites.source, "data/c")
        eventually(lambda: 503 in wire.statuses("GET changes"))
        with mirror.paused():
            remove_unseen(sites.source, "data/a", key)
            wire.before.clear()
        mirror.settle()
        assert 410 in wire.statuses("GET changes")
        sites.assert_equal()

        with mirror.stopped():
            remove_unseen(sites.source, "data/b", key)
        mirror.settle()
        sites.assert_equal()

        mirror.kill()
        put(sites.source, "data/d")
        remove_unseen(sites.source, "data/c", key)
        assert "source_unverified" in sites.follow("--delete", state="new.json").wait_for_exit(1)
        assert set(sites.copied()) == {"c"}


@pytest.mark.parametrize("side", ["source", "target"])
def test_a_revoked_key_stops_the_mirror_until_it_has_another(sites, side):
    tenant = getattr(sites, side)
    key = tenant.new_key()
    sites.save_profile(side, key)
    put(sites.source, "data/a")
    mirror = sites.mirror("--delete")
    tenant.admin("DELETE", f"keys/{key.name}", params={"tenant": tenant.name})
    put(sites.source, "data/b")
    assert_stays_stopped(mirror, 4, f"{side}:/")
    assert set(sites.copied()) == {"a"}

    sites.save_profile(side, tenant)
    sites.mirror("--delete")
    sites.assert_equal()


def test_grants_on_the_two_directories_suffice_and_are_needed(sites):
    put(sites.source, "data/d/a", "data/b", "private/d/c")
    put(sites.target, "copy/extra")
    use_grantee(sites)
    writer = sites.target.new_user()
    grant(sites.target, "/copy/", writer, "editor")
    sites.save_profile("target", writer)
    sites.fence(sites.target, user=writer.user)
    mirror = sites.mirror("--delete")
    for old, new in [("data/d/", "data/e/"), ("private/d/", "data/in/"), ("data/b", "private/b")]:
        move(sites.source, old, new)
    mirror.settle()
    sites.assert_equal()

    # The copy now looks as if it were deleted already.
    revoke(sites.target, "/copy/", writer)
    remove(sites.source, "data/e/a")
    assert "target:/copy" in mirror.wait_for_exit(3)


@pytest.mark.parametrize("moment", ["idle", "applying"])
@pytest.mark.parametrize("loss", ["grant", "rename"])
def test_a_source_that_disappears_is_not_an_empty_one(sites, loss, moment):
    def lose():
        if not pending.acquire(blocking=False):
            return
        if loss == "grant":
            revoke(sites.source, "/data/", key)
        else:
            move(sites.source, "data/", "elsewhere/")

    pending = threading.Lock()
    put(sites.source, "data/a", "data/d/b")
    key = use_grantee(sites) if loss == "grant" else sites.source
    wire = sites.wire("source", key)
    mirror = sites.mirror("--delete")
    if moment == "idle":
        lose()
    else:
        # The mirror learns of a change, and can no longer tell what the 404 for its path means.
        wire.before["(?!GET changes)"] = lose
        remove(sites.source, "data/d/")
    assert_stays_stopped(mirror, 3, "source:/data")
    sites.hay("sync", "--delete", *SIDES, code=3)
    assert set(sites.copied()) == {"a", "d/", "d/b"}


@pytest.mark.parametrize("reader", ["tenant", "grantee"])
def test_a_restored_source_stops_the_mirror_until_it_is_accepted(new_server, server, tmp_path, reader):
    with new_server(postgres=False) as source, Sites(source, server, tmp_path) as sites:
        data = source.directory / "data"
        if reader == "grantee":
            use_grantee(sites)
        put(sites.source, "data/old")
        sites.hay("--token", source.admin_token, "filer", "backup", "--to", "backup")
        put(sites.source, "data/new")
        mirror = sites.mirror("--delete")
        with mirror.paused():
            source.kill()
            shutil.rmtree(data / "filer")
            sites.hay("filer", "restore", "--from", "backup", "--dir", data)
            source.restart()
            # The feed grows past the mirror's position again.
            put(sites.source, *["data/later"] * 5)
        assert_stays_stopped(mirror, 1, "source_restored")
        assert set(sites.copied()) == {"old", "new"}

        (tmp_path / "state.json").unlink()
        assert "source_restored" in sites.follow("--delete").wait_for_exit(1)
        assert set(sites.copied()) == {"old", "new"}

        sites.mirror("--delete", "--accept-restored-source").kill()
        assert set(sites.copied()) == {"old", "later"}
        sites.mirror("--delete")


def test_without_a_state_file_only_a_verified_position_starts_the_mirror(sites):
    put(sites.source, "data/a", "other/b")
    sites.mirror("--delete").kill()
    sites.mirror("--delete", state="second.json").kill()
    sites.hay("failover", "protect", SIDES[1], "--source", "source:/other", "--yes")
    other = sites.follow("--delete", sides=("source:/other", SIDES[1]), state="third.json")
    assert "source_unverified" in other.wait_for_exit(1)
    sites.assert_equal()


def test_a_target_without_metadata_is_mirrored_with_a_warning(sites):
    put(sites.source, "data/top/a")
    mirror = sites.mirror(sides=(SIDES[0], "target:/"))
    assert "cannot keep the position" in mirror.output()
    assert sites.target.keys("top") == ["a"]


@pytest.mark.parametrize(
    "sides",
    [
        "source:/data/d target:/copy",
        "source:/data target:/copy/d",
        "other:/data target:/copy",
        "source:/data other:/copy",
        "target:/copy source:/data",
    ],
)
def test_the_state_of_another_pair_is_refused(sites, tmp_path, sides):
    other = Tenant(sites.target.server)
    sites.save_profile("other", other)
    put(other, "data/other", "copy/other")
    put(sites.source, "data/d/a")
    sites.mirror("--delete").kill()
    state = (tmp_path / "state.json").read_text()
    assert "state.json" in sites.follow("--delete", sides=sides.split(), fence=False).wait_for_exit(2)
    assert (tmp_path / "state.json").read_text() == state
    assert other.keys("copy") == ["other"]
    sites.assert_equal()


def test_a_state_file_serves_one_mirror_at_a_time(sites):
    first = sites.mirror()
    # The lock must outlast a save.
    first.settle()
    assert "state.json" in sites.follow().wait_for_exit(2)
    put(sites.source, "data/a")
    first.settle()
    sites.assert_equal()


def test_a_damaged_state_file_is_not_taken_for_a_first_start(sites, tmp_path):
    put(sites.target, "copy/kept")
    (tmp_path / "state.json").write_text('{"sour')
    assert "state.json" in sites.follow("--delete").wait_for_exit(2)
    assert set(sites.copied()) == {"kept"}


def test_an_old_state_file_repeats_no_delete_or_rename(sites, tmp_path):
    put(sites.source, "data/a", "data/d/b")
    mirror = sites.mirror("--delete")
    old = (tmp_path / "state.json").read_text()
    remove(sites.source, "data/a")
    move(sites.source, "data/d/", "data/e/")
    put(sites.source, "data/a", "data/d/b")
    mirror.settle()
    with mirror.stopped():
        (tmp_path / "state.json").write_text(old)
    mirror.settle()
    assert mirror.changes() == []
    sites.assert_equal()


def test_an_sse_c_file_is_reported_and_blocks_nothing(sites):
    put(sites.source, "data/a", "data/z")
    sites.source.s3.put_object(Bucket="data", Key="secret", Body=b"secret", **KEY)
    assert [failure["path"] for failure in sites.sync(code=6)["failures"]] == ["secret"]
    assert set(sites.copied()) == {"a", "z"}

    remove(sites.source, "data/a")
    mirror = sites.follow("--delete")
    mirror.settle(failing=["secret"])
    remove(sites.source, "data/z")
    move(sites.source, "data/secret", "data/d/secret")
    put(sites.source, "data/b")
    mirror.settle(failing=["d/secret"])
    assert set(sites.copied()) == {"b", "d/"}
    remove(sites.source, "data/d/")
    mirror.settle()
    sites.assert_equal()


def test_a_denied_file_keeps_its_copy_and_is_retried(sites):
    user = use_grantee(sites)
    put(sites.source, "data/denied")
    sites.sync()
    before = sites.copied()
    put_policy(
        sites.source.s3, "data", statement("Deny", arn(sites.source, user), "s3:GetObject", "data/denied")
    )
    put(sites.source, "data/denied")
    mirror = sites.follow("--delete")
    mirror.settle(failing=["denied"])
    assert sites.copied() == before
    sites.source.s3.delete_bucket_policy(Bucket="data")
    mirror.wait_for_status()
    sites.assert_equal()


def test_a_corrupt_file_is_reported_and_blocks_nothing(new_server, server, tmp_path):
    with new_server() as source, Sites(source, server, tmp_path) as sites:
        data = os.urandom(20_000)
        sites.source.file("PUT", "data/corrupt", data=data)
        put(sites.source, "data/a", "data/z")
        damage_start(source, data)
        sites.follow().settle(failing=["corrupt"])
        assert set(sites.copied()) == {"a", "z"}


def test_a_full_target_still_gets_the_deletes_that_free_space(sites):
    quota(sites.target, hard_bytes=1500)
    sites.source.file("PUT", "data/old", data=os.urandom(1000))
    mirror = sites.mirror("--delete")
    with mirror.stopped():
        remove(sites.source, "data/old")
        sites.source.file("PUT", "data/new", data=os.urandom(1000))
    mirror.wait_for_status()
    sites.assert_equal()


@pytest.mark.parametrize("limit", ["2", "25%"])
def test_max_delete_adds_up_across_changes_and_restarts(sites, tmp_path, limit):
    put(sites.source, *[f"data/{n}" for n in range(10)])
    mirror = sites.mirror("--delete", "--max-delete", limit)
    remove(sites.source, "data/0")
    mirror.settle()
    with mirror.stopped():
        remove(sites.source, "data/1")
    mirror.settle()
    remove(sites.source, "data/2")
    assert_stays_stopped(mirror, 1, "too_many_deletions")
    assert set(sites.copied()) == set("23456789")

    # Two hours pass.
    state = json.loads((tmp_path / "state.json").read_text())
    state["deletions"] = {int(minute) - 120: count for minute, count in state["deletions"].items()}
    (tmp_path / "state.json").write_text(json.dumps(state))
    sites.mirror("--delete", "--max-delete", limit)
    sites.assert_equal()


def test_max_delete_exempts_short_lived_files_and_restarts_after_the_remedy(sites):
    put(sites.source, *[f"data/{n}" for n in range(10)])
    mirror = sites.mirror("--delete", "--max-delete", "20%")
    for run in range(3):
        put(sites.source, f"data/job{run}.tmp")
        mirror.settle()
        move(sites.source, f"data/job{run}.tmp", f"data/job{run}.lock")
        mirror.settle()
        remove(sites.source, f"data/job{run}.lock")
    # New files neither offset the deletions nor raise the percentage.
    put(sites.source, *[f"data/{n}.encrypted" for n in range(10)])
    remove(sites.source, "data/0", "data/1")
    mirror.settle()
    remove(sites.source, "data/2")
    assert_stays_stopped(mirror, 1, "too_many_deletions")

    sites.sync("--delete")
    mirror.start()
    mirror.wait_for_status()
    remove(sites.source, "data/3", "data/4")
    mirror.settle()
    sites.assert_equal()


def test_max_delete_counts_an_old_file_under_a_young_name(sites):
    put(sites.source, "data/old")
    mirror = sites.mirror("--delete", "--max-delete", "0")
    put(sites.source, "data/young")
    mirror.settle()
    move(sites.source, "data/old", "data/young", replace=True)
    mirror.settle()
    remove(sites.source, "data/young")
    assert "too_many_deletions" in mirror.wait_for_exit(1)


@pytest.mark.parametrize("replacement", [[], ["data/d"]], ids=["gone", "now-a-file"])
def test_max_delete_counts_the_files_in_a_directory(sites, replacement):
    put(sites.source, "data/d/a", "data/d/b", "data/d/e/c")
    mirror = sites.mirror("--delete", "--max-delete", "2")
    before = sites.copied()
    with mirror.paused():
        move(sites.source, "data/d/", "outside/")
        put(sites.source, *replacement)
    assert_stays_stopped(mirror, 1, "too_many_deletions")
    sites.hay("sync", "--delete", "--max-delete", "2", *SIDES, code=1)
    assert sites.copied() == before
    sites.mirror("--delete", "--max-delete", "3")
    sites.assert_equal()


def test_a_rename_whose_reply_is_lost_is_applied_once(sites):
    put(sites.source, "data/d/a")
    wire = sites.wire("target")
    mirror = sites.mirror("--delete")
    statuses = iter([502])
    wire.after["POST rename"] = lambda: next(statuses, None)
    move(sites.source, "data/d/", "data/e/")
    put(sites.source, "data/d/a")
    mirror.settle()
    assert 502 in wire.statuses("POST rename")
    sites.assert_equal()


@pytest.mark.soak
def test_a_feed_request_without_a_reply_is_repeated(sites):
    def hang():
        wire.before.clear()
        released.wait()

    released = threading.Event()
    wire = sites.wire("source")
    sites.callback(released.set)
    mirror = sites.mirror()
    wire.before["GET changes"] = hang
    put(sites.source, "data/a")
    eventually(lambda: not wire.before)
    wire.before["GET changes"] = released.set
    put(sites.source, "data/b")
    released.wait()
    mirror.settle()
    sites.assert_equal()


def test_a_source_that_starts_from_an_old_disk_stops_the_mirror(new_server, server, tmp_path):
    with new_server(postgres=False) as source, Sites(source, server, tmp_path) as sites:
        data = source.directory / "data"
        source.kill()
        shutil.copytree(data, tmp_path / "disk", ignore=shutil.ignore_patterns("*.sock"))
        source.restart()
        mirror = sites.mirror("--delete")
        put(sites.source, "data/new")
        mirror.settle()
        with mirror.stopped():
            source.kill()
            shutil.rmtree(data)
            shutil.move(tmp_path / "disk", data)
            source.restart()
            put(sites.source, *["data/later"] * 5)
        assert_stays_stopped(mirror, 1, "source_restored")
        assert "source_restored" in sites.follow("--delete", state="new.json").wait_for_exit(1)
        assert set(sites.copied()) == {"new"}


def test_a_directory_is_kept_while_a_link_blocks_its_new_name(sites):
    put(sites.source, "data/old/a")
    other = Tenant(sites.target.server)
    put(other, "elsewhere/kept")
    sites.sync()
    access = {"path": "/elsewhere", "to": f"tenant:{sites.target.name}", "permission": "editor"}
    other.native("POST", "permissions", json=access)
    link = {"source": f"/tenant:{other.name}/elsewhere", "target": "/copy/new"}
    sites.target.native("POST", "symlinks", json=link)
    mirror = sites.mirror("--delete")
    move(sites.source, "data/old/", "data/new/")
    put(sites.source, "data/new/b")
    mirror.settle(failing=["new", "old", "old/a"])
    assert "old/a" in sites.copied()
    assert other.keys("elsewhere") == ["kept"]


def test_no_write_follows_a_link_that_is_made_while_the_mirror_runs(sites):
    other = Tenant(sites.target.server)
    put(other, "elsewhere/kept")
    equal = os.urandom(2 << 20)
    other.file("PUT", "elsewhere/equal", data=equal)
    before = tree(other, "elsewhere")
    access = {"path": "/elsewhere", "to": f"tenant:{sites.target.name}", "permission": "editor"}
    other.native("POST", "permissions", json=access)
    sites.source.file("PUT", "data/d/")
    mirror = sites.mirror()
    headers = sites.as_mirror()
    remove(sites.target, "copy/d/", headers=headers)
    for name, destination in [("d", "elsewhere"), ("f", "elsewhere/kept")]:
        link = {"source": f"/tenant:{other.name}/{destination}", "target": f"/copy/{name}"}
        sites.target.native("POST", "symlinks", json=link, headers=headers)
    put(sites.source, "data/d/small", "data/f")
    sites.source.file("PUT", "data/d/large", data=os.urandom(2 << 20))
    sites.source.file("PUT", "data/d/empty/")
    sites.source.file("PUT", "data/d/equal", data=equal)
    mirror.settle(failing=["d/empty", "d/equal", "d/large", "d/small", "f"])
    assert tree(other, "elsewhere") == before

    remove(sites.target, "copy/d", "copy/f", headers=headers)
    mirror.wait_for_status()
    sites.assert_equal()


@pytest.mark.parametrize("target", ["/", "link"])
def test_no_write_enters_a_namespace_that_is_mounted_while_the_mirror_runs(sites, target):
    sites.fence(sites.target, "/")
    if target == "link":
        target = f"/{unique('link')}"
        link = {"source": f"/tenant:{sites.target.name}/", "target": target}
        sites.target.admin("POST", "symlinks", json=link)
        server = sites.target.server
        sites.save_profile("target", SimpleNamespace(server=server, token=server.admin_token))
    name = unique("lab")
    shared = f"shared/{name}"
    other = Tenant(sites.target.server)
    put(sites.source, f"data/{shared}/replaced", f"data/{shared}/removed")
    mirror = sites.mirror("--delete", sides=["source:/data", f"target:{target}"], fence=False)
    key = sites.target.admin if target != "/" else sites.target.native
    directory = f"files/tenant:{sites.target.name}/{shared}/"
    key("DELETE", directory, params={"recursive": "true"}, headers=sites.as_mirror("/"))
    members = [{"tenant": sites.target.name, "permission": "editor"}]
    other.native("POST", "namespaces", json={"path": f"/{shared}", "members": members})
    sites.target.native("POST", f"namespaces/{name}/join")
    put(other, f"{shared}/replaced", f"{shared}/removed")
    before = tree(other, shared)

    put(sites.source, f"data/{shared}/replaced", "data/copy/a")
    sites.source.file("PUT", f"data/{shared}/large", data=os.urandom(2 << 20))
    sites.source.file("PUT", f"data/{shared}/empty/")
    remove(sites.source, f"data/{shared}/removed")
    mirror.settle(failing=[f"{shared}/{path}" for path in ["empty", "large", "removed", "replaced"]])
    assert tree(other, shared) == before
    assert set(sites.copied()) == {"a"}
