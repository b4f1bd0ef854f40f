"""`hay failover`. The first tests run the commands of docs/operations/mirror.md."""

import itertools
import json
import re
import shlex
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urljoin

import pytest
import requests

from harness import MIB, Tenant, fails, unique
from observed import eventually
from sites import Mirror, tree
from test_batch_write import store
from test_delta_faults import quota
from test_feed import move
from test_mirror import move_again
from test_mirror_faults import assert_stays_stopped

DOCS = Path(__file__).parents[2] / "docs"
PROMOTE = ("promote", "target:/copy", "--source", "source:/data")
RETURN = ("return", "target:/copy", "--source", "source:/data")


def manual(page, heading):
    """The commands in the shell blocks of a section."""
    section = (DOCS / page).read_text().split(f"\n## {heading}\n")[1].split("\n#")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    assert blocks
    return [shlex.split(line) for block in blocks for line in block.splitlines() if line]


def run_manual(sites, page, heading):
    """Runs a section, and agrees to its questions. Returns the steps of `hay failover`, or the started mirror."""
    result = None
    for program, *words in manual(page, heading):
        if program == "rm":
            (sites.directory / words[0]).unlink()
        elif "--follow" in words:
            mirror = sites.enter_context(closing(Mirror(sites, *(w for w in words[1:] if w != "--follow"))))
            eventually(mirror.lines)
            return result, mirror
        elif words[0] == "failover":
            result = failover(sites, *words[1:], *([] if "protect" in words else ["--yes"]))
        else:
            sites.hay(*words)
    return result, None


def failover(sites, *words, code=0):
    stdout, _ = sites.hay("failover", *words, "--json", code=code)
    return [json.loads(line) for line in stdout.splitlines()]


def step(steps, name):
    return next(found for found in steps if found["step"] == name)


def unmirrored(steps):
    return {write["path"]: write["change"] for write in step(steps, "unmirrored")["writes"]}


def put(key, path, data="x"):
    """Whether the write was acknowledged. A refusal must be a denial."""
    url = f"{key.server.native_url}/api/nfs/files/{path}"
    headers = {"Authorization": f"Bearer {key.token}"}
    response = requests.put(url, data=data, headers=headers, verify=key.server.verify, timeout=60)
    assert response.ok or response.status_code == 403, response.text
    return response.ok


@contextmanager
def writer(key, name, acknowledged):
    """Keeps writing new files, whether they are refused or not. The content of each is its name."""
    stop = threading.Event()

    def write():
        for path in (f"{name}-{number}" for number in itertools.count()):
            if put(key, f"datasets/{path}", path):
                acknowledged.append(path)
            if stop.wait(0.01):
                return

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writing.result()


def wait_for_more(acknowledged):
    count = len(acknowledged)
    eventually(lambda: len(acknowledged) > count + 2)


@pytest.mark.parametrize("source_is", ["running", "cut off"])
def test_the_manual_loses_no_acknowledged_write_unreported(sites, source_is):
    paris, berlin = sites.source, sites.target
    manager = paris.new_user("manager")
    sites.save_profile("paris", manager)
    sites.save_profile("berlin", berlin.new_user("manager"))
    put(paris, "datasets/old")
    _, mirror = run_manual(sites, "operations/mirror.md", "Set it up")
    run_manual(sites, "operations/mirror.md", "Prepare a failover")
    clerk = berlin.new_user()
    sites.hay("--profile", "berlin", "group", "add", "staff", f"user:{clerk.user}")

    in_paris, in_berlin = [], []
    with writer(paris, "paris", in_paris), writer(clerk, "berlin", in_berlin):
        wait_for_more(in_paris)
        assert not in_berlin
        if source_is == "cut off":
            sites.wire("paris", manager).before[""] = lambda: 500
        steps, _ = run_manual(sites, "operations/mirror.md", "Promote")
        wait_for_more(in_berlin)
        if source_is == "cut off":
            step(steps, "source_unavailable")
            wait_for_more(in_paris)
            assert "`hay failover return target:/datasets --source source:/datasets`" in mirror.wait_for_exit(
                1
            )
            sites.save_profile("paris", manager)
        else:
            assert not put(paris, "datasets/late")
        mirror.close()
        steps, mirror = run_manual(sites, "operations/mirror.md", "Return")
        wait_for_more(in_paris)
        assert not put(clerk, "datasets/late")

    eventually(lambda: tree(berlin, "datasets") == tree(paris, "datasets"))
    present, reported = tree(paris, "datasets"), unmirrored(steps)
    assert set(in_berlin) <= set(present)
    assert set(in_paris) - set(present) == set(reported)
    assert reported or source_is == "running"
    saved = f"tenant:/@{step(steps, 'snapshot')['name']}/datasets"
    for path in reported:
        assert paris.file("GET", f"{saved}/{path}").text == path


@pytest.fixture
def pair(sites):
    """`source:/data` and its protected copy. `sites.key` is the mirror's, and `sites.manager` the source's."""
    sites.manager = sites.source.new_user("manager")
    sites.save_profile("source", sites.manager)
    sites.key = sites.target.new_user()
    sites.save_profile("mirror", sites.key)
    sites.target.s3.create_bucket(Bucket="copy")
    sites.hay(
        "--profile",
        "target",
        "permission",
        "grant",
        "/copy",
        "--to",
        f"user:{sites.key.user}",
        "--permission",
        "editor",
    )
    for name in "edited", "gone", "tagged", "theirs":
        put(sites.source, f"data/{name}")
    failover(sites, "protect", "target:/copy", "--mirror-user", sites.key.user)
    sites.sync(sides=("source:/data", "mirror:/copy"))
    return sites


def diverge(pair):
    """Promotes the target, and writes to both sites. Returns what a return must report."""
    failover(pair, "promote", "target:/copy", "--yes")
    pair.source.file("DELETE", "data/gone")
    assert put(pair.source, "data/edited", "2") and put(pair.source, "data/new")
    assert put(pair.target, "copy/theirs", "2") and put(pair.target, "copy/theirs-new")
    tags = {"TagSet": [{"Key": "state", "Value": "final"}]}
    pair.source.s3.put_object_tagging(Bucket="data", Key="tagged", Tagging=tags)
    return {"edited": "changed", "gone": "deleted", "new": "created", "tagged": "changed"}


def writable(pair):
    """Which of the source's writers, the target's writers and the mirror the fences admit."""

    def role(tenant, path):
        fence = pair.fence_of(tenant, path)
        return fence and fence["settings"]["role"]

    in_target = {None: {"target"}, "promoted": {"target"}, "protected": {"mirror"}}
    in_source = set() if role(pair.source, "/data/") else {"source"}
    return in_source | in_target.get(role(pair.target, "/copy/"), set())


def run_killed(pair, wires, words, limit):
    """Kills a command once the stores have made `limit` changes for it. Returns its steps and its exit code."""
    changes = itertools.count(1)

    def kill():
        if next(changes) == limit:
            child.kill()
            child.wait()

    for wire in wires:
        wire.after["(PUT|POST|PATCH|DELETE) "] = kill
    child = pair.spawn("failover", *words, "--json", "--yes", stdout=subprocess.PIPE)
    steps = [json.loads(line) for line in child.communicate()[0].splitlines()]
    assert child.returncode in (0, -signal.SIGKILL)
    return steps, child.returncode


def kill_after_each_change(pair, words):
    """Repeats a command until it succeeds, and kills each run one change later. Yields the steps of each."""
    wires = [pair.wire("source", pair.manager), pair.wire("target")]
    for limit in itertools.count(1):
        steps, code = run_killed(pair, wires, words, limit)
        yield steps
        if code == 0:
            return


def test_a_killed_promotion_is_finished_by_repeating_it(pair):
    for _ in kill_after_each_change(pair, PROMOTE):
        assert writable(pair) in ({"mirror"}, set(), {"target"})
    assert writable(pair) == {"target"}
    assert len(pair.target.native("GET", "snapshots", params={"path": "/copy/"}).json()["snapshots"]) == 1


def test_a_killed_return_is_finished_by_repeating_it_and_reports_the_same(pair):
    expected = diverge(pair)
    wanted, reports = pair.copied(), []
    for steps in kill_after_each_change(pair, RETURN):
        assert not {"source", "target"} <= writable(pair)
        reports += [unmirrored([found]) for found in steps if found["step"] == "unmirrored"]
    assert reports and all(report == expected for report in reports)
    assert writable(pair) == {"source", "mirror"}
    assert tree(pair.source, "data") == pair.copied() == wanted
    assert put(pair.source, "data/late") and not put(pair.target, "copy/late")
    pair.mirror("--delete", sides=("source:/data", "mirror:/copy")).settle()


def test_a_return_overwrites_nothing_without_consent(pair):
    expected = diverge(pair)
    before = tree(pair.source, "data")
    assert unmirrored(failover(pair, *RETURN, "--dry-run")) == expected
    assert writable(pair) == {"source", "target"}
    assert unmirrored(failover(pair, *RETURN, code=2)) == expected
    assert writable(pair) == {"target"}
    failover(pair, "return", "source:/data", "--source", "target:/copy", "--yes", code=1)
    failover(pair, "protect", "target:/copy", code=1)
    assert tree(pair.source, "data") == before


def test_a_promotion_asks_while_the_target_lacks_writes(pair):
    put(pair.source, "data/new")
    failover(pair, *PROMOTE, "--dry-run")
    assert writable(pair) == {"source", "mirror"}
    assert unmirrored(failover(pair, *PROMOTE, code=2)) == {"new": "created"}
    assert writable(pair) == {"mirror"}
    failover(pair, "release", "source:/data", "--yes")
    assert writable(pair) == {"source", "mirror"}


def test_a_full_quota_delays_no_promotion_but_stops_a_return(pair):
    quota(pair.target, hard_bytes=6)
    expected = diverge(pair)
    quota(pair.source, hard_bytes=5)
    failover(pair, *RETURN, "--yes", code=1)
    assert "new" in tree(pair.source, "data")
    quota(pair.source, hard_bytes=100)
    steps = failover(pair, *RETURN, "--yes")
    assert not step(steps, "unmirrored")["exact"]
    assert unmirrored(steps).items() > expected.items()


def test_a_return_names_what_it_cannot_copy_and_leaves_the_target_writable(pair):
    diverge(pair)
    pair.target.s3.put_object(
        Bucket="copy", Key="secret", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32
    )
    assert step(failover(pair, *RETURN, "--yes", code=1), "not_copied")["path"] == "secret"
    assert writable(pair) == {"target"}
    pair.target.s3.put_object(Bucket="copy", Key="encrypted", Body=b"x", ServerSideEncryption="AES256")
    refused = failover(pair, *RETURN, "--yes", "--exclude", "secret", code=1)
    assert step(refused, "not_copied")["path"] == "encrypted"
    allowed = {"path": f"/tenant:{pair.source.name}/data/", "encryption": "none"}
    pair.source.admin("PUT", "encryption", json=allowed)
    steps = failover(pair, *RETURN, "--yes", "--exclude", "secret")
    assert step(steps, "left_behind")["paths"] == ["secret"]
    assert step(steps, "gaps")["gaps"] == {"encryption": {"files": 1, "first_path": "encrypted"}}
    # A mirror that would delete the file does not start.
    assert "fence_mismatch" in pair.follow("--delete", sides=("source:/data", "mirror:/copy")).wait_for_exit(
        1
    )


def test_writes_that_began_before_the_fence_are_refused(pair):
    source, place = pair.source, {"Bucket": "data", "Key": "late"}
    multipart = place | {"UploadId": source.s3.create_multipart_upload(**place)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": source.s3.upload_part(**multipart, PartNumber=1, Body=b"x")["ETag"]}]
    resumable = {"path": "/data/late", "total_size": 1, "chunk_size": 8 * MIB}
    upload = source.native("POST", "upload/init", json=resumable).json()["upload_id"]
    source.native("PUT", f"upload/{upload}/chunk/0", data=b"x")
    urls = [source.s3.generate_presigned_url("put_object", place)]
    for route in "presign", "public-links":
        created = source.native("POST", route, json={"path": "/data/late.bin", "method": "upload"})
        urls.append(urljoin(source.server.native_url, created.json()["url"]))
    partner = Tenant(source.server)
    pair.hay("permission", "grant", "/data", "--to", f"tenant:{partner.name}", "--permission", "editor")
    assert put(source, "other/file")
    before = tree(source, "data")
    failover(pair, *PROMOTE)

    with fails("AccessDenied"):
        source.s3.complete_multipart_upload(**multipart, MultipartUpload={"Parts": parts})
    source.native("POST", f"upload/{upload}/complete", expect=403)
    for url in urls:
        assert requests.put(url, data=b"x", verify=source.server.verify, timeout=60).status_code == 403
    assert not put(partner, f"tenant:{source.name}/data/late")
    for paths in ("other/file", "data/late"), ("data/gone", "other/gone"), ("data/", "renamed/"):
        source.native("POST", "rename", json=dict(zip(("from", "to"), paths, strict=True)), expect=403)
    source.file("PATCH", "data/edited", params={"append": "true"}, data=b"x", expect=403)
    source.file("DELETE", "data/", params={"recursive": "true"}, expect=403)
    with fails("AccessDenied"):
        source.s3.put_object_tagging(
            Bucket="data", Key="edited", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}
        )
    assert tree(source, "data") == before


def test_a_fence_covers_one_directory_and_lets_its_writer_rename_large_ones(sites):
    source, target = sites.source, sites.target
    for start in 0, 501:
        store(source, {f"data/first/{number}": b"" for number in range(start, start + 501)})
    mirror = sites.mirror("--delete", sides=("source:/data", "target:/copy/part"))
    assert put(target, "copy/partner") and not put(target, "copy/part/new")
    move(source, "data/first/", "data/second/")
    eventually(lambda: "move second/" in mirror.changes())

    failover(sites, "promote", "target:/copy/part", "--yes")
    move_again(target, "copy/part/second/", "copy/part/third/")


def test_a_policy_neither_shows_nor_replaces_the_fence(pair):
    with fails("NoSuchBucketPolicy"):
        pair.target.s3.get_bucket_policy(Bucket="copy")
    pair.target.s3.delete_bucket_policy(Bucket="copy")
    assert not put(pair.target, "copy/new")


@pytest.mark.parametrize(
    ("command", "cause"), [("promote", "target_promoted"), ("release", "target_not_fenced")]
)
@pytest.mark.parametrize("change", ["write", "remove", "rename"])
def test_a_running_mirror_stops_at_a_promoted_or_released_target(pair, change, command, cause):
    mirror = pair.mirror("--delete", sides=("source:/data", "mirror:/copy"))
    failover(pair, command, "target:/copy", "--yes")
    put(pair.target, "copy/theirs", "target")
    before = pair.copied()
    if change == "write":
        put(pair.source, "data/theirs", "source")
    elif change == "remove":
        pair.source.file("DELETE", "data/theirs")
    else:
        move(pair.source, "data/gone", "data/theirs", replace=True)
    assert_stays_stopped(mirror, 1, cause)
    assert pair.copied() == before


def test_a_mirror_that_runs_from_cron_stops_at_a_promoted_target(pair):
    diverge(pair)
    before = pair.copied()
    assert "was promoted" in pair.hay("sync", "--delete", "source:/data", "mirror:/copy", code=1)[1]
    assert pair.copied() == before


def test_a_return_copies_back_a_target_without_a_fence(pair):
    failover(pair, "release", "target:/copy", "--yes")
    put(pair.target, "copy/theirs", "target")
    failover(pair, *RETURN, "--yes", "--mirror-user", pair.key.user)
    assert tree(pair.source, "data") == pair.copied()
    assert writable(pair) == {"source", "mirror"}


@pytest.mark.parametrize("place", ["root", "namespace"])
def test_a_failover_of_a_whole_tree_remembers_the_patterns(sites, place):
    path = "" if place == "root" else f"shared/{unique('lab')}/"
    paris, berlin = Tenant(sites.source.server), sites.target
    sites.save_profile("source", paris)
    for tenant in (paris, berlin) if path else ():
        tenant.native("POST", "namespaces", json={"path": f"/{path.rstrip('/')}", "members": []})
    sides = (f"source:/{path}", f"target:/{path}")
    names = (sides[1], "--source", sides[0])
    put(paris, f"{path}d/old")
    failover(sites, "protect", *names, "--exclude", "own/")
    sites.mirror("--delete", "--exclude", "own/", sides=sides, fence=False).kill()
    assert put(berlin, f"{path}own/a")
    failover(sites, "promote", *names)
    assert put(berlin, f"{path}d/new") and not put(paris, f"{path}d/late") and put(paris, f"{path}own/b")
    assert step(failover(sites, "return", *names), "left_behind")["paths"] == ["own/a"]
    for name in "d/old", "d/new", "own/b":
        paris.file("GET", f"{path}{name}")
    sites.mirror("--delete", "--exclude", "own/", sides=sides, fence=False)
    assert put(paris, f"{path}d/late") and not put(berlin, f"{path}d/late")


def test_a_return_stops_if_the_source_loses_its_fence(pair):
    diverge(pair)
    wire = pair.wire("source", pair.manager)

    def overwrite():
        wire.before.clear()
        pair.source.native("PUT", "fence", params={"path": "/data/"}, json={"fence": None})
        assert put(pair.source, "data/late")

    wire.before["POST fence/claim"] = overwrite
    failover(pair, *RETURN, "--yes", code=1)
    assert "late" in unmirrored(failover(pair, *RETURN, "--yes"))


def test_an_unknown_mirror_user_is_refused(sites):
    failover(sites, "protect", "source:/data", "--mirror-user", "unknown", code=2)
    assert put(sites.source, "data/a")
