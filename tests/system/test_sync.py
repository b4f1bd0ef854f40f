"""`hay sync` and the other file commands, on files that S3 clients use too."""

import fcntl
import json
import os
import pty
import random
import subprocess

import pytest

from harness import MIB
from servers import ROOT, hay_binary

# Root ignores file modes unless it loses these capabilities.
UNPRIVILEGED = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []


@pytest.fixture
def hay(server, tenant, tmp_path):
    """Runs `hay` in the test's directory, and checks its exit code."""
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
    env |= {"HAY_SERVER": server.native_url}
    env |= {"HAY_CA_FILE": str(server.ca_file)} if server.ca_file else {}

    def run(*words, code=0, wrapper=(), token=tenant.token, **streams):
        env["HAY_TOKEN"] = token
        streams = {
            "stdin": subprocess.DEVNULL,
            "stdout": subprocess.PIPE,
            "stderr": subprocess.PIPE,
        } | streams
        command = [*wrapper, hay_binary(), *words]
        result = subprocess.run(command, cwd=tmp_path, env=env, text=True, timeout=60, check=False, **streams)
        assert result.returncode == code, (words, result.stdout, result.stderr)
        return result

    return run


@pytest.fixture
def sync(hay):
    """Returns the sorted changes of a sync."""

    def run(*words, **options):
        report = json.loads(hay("sync", "--json", *words, **options).stdout)
        return sorted(f"{change['action']} {change['path']}" for change in report["changes"])

    return run


def create(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)
        (root / name).chmod(0o644)


def stored(tenant, bucket):
    return [key for key in tenant.keys(bucket) if not key.endswith("/")]


def mode(path):
    return path.stat().st_mode & 0o7777


@pytest.mark.parametrize("writer", ["s3", "put", "patch", "local"])
@pytest.mark.parametrize("direction", ["upload", "download"])
def test_change_that_keeps_size_and_time_is_copied(tenant, s3, bucket, sync, tmp_path, writer, direction):
    local, sides = tmp_path / "d/old", ["d", f"hay:/{bucket}"]
    create(tmp_path / "d", "old")
    sync(*sides)
    metadata, before = s3.head_object(Bucket=bucket, Key="old")["Metadata"], local.stat()
    if writer == "s3":
        s3.put_object(Bucket=bucket, Key="old", Body=b"new", Metadata=metadata)
    elif writer == "put":
        headers = {f"X-Haystore-Meta-{name}": value for name, value in metadata.items()}
        tenant.file("PUT", f"{bucket}/old", data=b"new", headers=headers)
    elif writer == "patch":
        tenant.file("PATCH", f"{bucket}/old", data=b"new", headers={"Content-Range": "bytes 0-2/*"})
    else:
        local.write_text("new")
        os.utime(local, ns=(before.st_atime_ns, before.st_mtime_ns))
    expected = local.read_bytes() if direction == "upload" else tenant.get(bucket, "old")
    assert sync(*(sides if direction == "upload" else sides[::-1])) == [f"{direction} old"]
    assert local.read_bytes() == tenant.get(bucket, "old") == expected


def test_times_one_second_apart_do_not_hide_a_difference(s3, bucket, sync, tmp_path):
    create(tmp_path / "d", "old")
    os.utime(tmp_path / "d/old", (1_600_000_000, 1_600_000_000))
    s3.put_object(Bucket=bucket, Key="old", Body=b"new", Metadata={"mtime": "1600000001"})
    assert sync(f"hay:/{bucket}", "d") == ["download old"]


def test_files_of_put_are_not_sent_again(bucket, hay, sync, tmp_path):
    create(tmp_path / "d", "a", "large", "run")
    (tmp_path / "d/large").write_bytes(random.Random(1).randbytes(9 * MIB))
    (tmp_path / "d/run").chmod(0o755)
    hay("put", "-r", "d", f"/{bucket}")
    assert sync("d", f"hay:/{bucket}") == ["update run"]
    assert sync("d", f"hay:/{bucket}") == []


def test_modes_of_s3fs_and_of_earlier_releases(s3, bucket, hay, sync, tmp_path):
    spellings = {"33152": 0o600, "33261": 0o755, "33188": 0o644, "100640": 0o640}
    for text in spellings:
        s3.put_object(Bucket=bucket, Key=text, Body=b"x", Metadata={"mode": text, "mtime": "1600000000.5"})
    sync(f"hay:/{bucket}", "d")
    assert {path.name: mode(path) for path in (tmp_path / "d").iterdir()} == spellings
    assert sync("d", f"hay:/{bucket}") == []
    assert json.loads(hay("put", "-r", "--preserve", "--json", "d", f"/{bucket}").stdout)["files"] == 0

    # s3fs reads a mode with strtoll in base 0, and the fraction of a time as nanoseconds.
    sync("d", f"hay:/{bucket}/new")
    written = s3.head_object(Bucket=bucket, Key="new/33152")["Metadata"]
    assert written == {"mode": "0100600", "mtime": "1600000000.500000000"}


@pytest.mark.interop
def test_modes_of_rclone(server, tenant, bucket, sync, tmp_path):
    def rclone(*words):
        env = {"HOME": str(tmp_path), "RCLONE_S3_PROVIDER": "Other", "RCLONE_S3_ENDPOINT": server.s3_url}
        env |= {"RCLONE_S3_ACCESS_KEY_ID": tenant.access_key_id, "RCLONE_S3_SECRET_ACCESS_KEY": tenant.token}
        env |= {"SSL_CERT_FILE": str(server.ca_file)} if server.ca_file else {}
        command = [ROOT / ".cache/rclone/bin/rclone", "copy", "--metadata", *words]
        subprocess.run(command, cwd=tmp_path, env=env, timeout=60, check=True)

    create(tmp_path / "d", "f")
    (tmp_path / "d/f").chmod(0o750)
    sync("d", f"hay:/{bucket}/hay")
    rclone(f":s3:{bucket}/hay", "by-rclone")
    rclone("d", f":s3:{bucket}/rclone")
    sync(f"hay:/{bucket}/rclone", "by-hay")
    copies = [tmp_path / name / "f" for name in ("d", "by-rclone", "by-hay")]
    assert {(mode(path), path.stat().st_mtime_ns) for path in copies} == {
        (0o750, copies[0].stat().st_mtime_ns)
    }


@pytest.mark.parametrize("size", [0, 100, 9 * MIB])
def test_equal_bytes_keep_the_state_of_an_object(s3, bucket, sync, tmp_path, size):
    def state():
        head = s3.head_object(**key)
        grants, tags = s3.get_object_acl(**key)["Grants"], s3.get_object_tagging(**key)["TagSet"]
        return (
            grants,
            tags,
            head["Metadata"]["by"],
            [head[name] for name in ("CacheControl", "ContentType", "ETag")],
        )

    key, data = {"Bucket": bucket, "Key": "f"}, random.Random(size).randbytes(size)
    settings = {"ACL": "public-read", "Tagging": "a=b", "CacheControl": "max-age=9", "ContentType": "a/b"}
    s3.put_object(**key, Body=data, Metadata={"by": "s3"}, **settings)
    create(tmp_path / "d", "f")
    (tmp_path / "d/f").write_bytes(data)
    before = state()
    assert (sync("d", f"hay:/{bucket}"), state()) == ([], before)
    (tmp_path / "d/f").chmod(0o700)
    assert sync("d", f"hay:/{bucket}") == ["update f"]
    assert s3.head_object(**key)["Metadata"]["mode"] == "0100700"
    assert state() == before


def test_patterns_of_rsync_and_rclone_work_or_are_refused(hay, sync, tmp_path):
    names = ["a/conf/key", "conf/key", "main.c", "secret/x"]
    create(tmp_path / "src", *names)
    cases = dict.fromkeys(
        ["./src/secret", "src/secret/", "/src/secret", "secret/**", "secret/***"], ("secret/x",)
    )
    cases |= {f"{tmp_path}/src/secret": ["secret/x"], "hay:/to/secret": ["secret/x"], "*.[^o]": ["main.c"]}
    cases |= {"conf/key": ["a/conf/key", "conf/key"], "/conf/key": ["conf/key"], "./conf//key": ["conf/key"]}
    for pattern, excluded in cases.items():
        for source in ["./src", f"{tmp_path}/src/"]:
            changes = sync("--dry-run", "--exclude", pattern, source, "hay:/to")
            uploads = [change.removeprefix("upload ") for change in changes if change.startswith("upload")]
            assert uploads == [name for name in names if name not in excluded], (pattern, source)
    assert sync("--dry-run", "--exclude", "./src/*/", "src", "hay:/to") == ["upload main.c"]
    assert sync("--dry-run", "--include", "src/*.c", "src", "hay:/to") == ["upload main.c"]

    refused = ["*.{c,h}", "{{.*}}", r"a\*", "**.c", "[[:digit:]]", "- secret", "../secret", "~/src/secret"]
    combinations = [["--include=*.c", "--exclude=*"], ["--include=*/", "--include=*.c"]]
    combinations += [["--include=keep.log", "--exclude=*.log"]]
    for flags in [[f"--exclude={pattern}"] for pattern in refused] + combinations:
        assert flags[0].partition("=")[2] in hay("sync", *flags, "src", "hay:/to", code=2).stderr


def test_delete_keeps_what_may_not_be_meant(tenant, s3, bucket, hay, sync, tmp_path):
    keys = [".a.hay-part", "logs/x", "old/logs/x"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key)
    (tmp_path / "d").mkdir()
    sides = ["--delete", "--yes", "d", f"hay:/{bucket}"]
    assert "old/logs/x" in hay("sync", "--include=logs/x", *sides, code=2).stderr
    assert stored(tenant, bucket) == keys
    assert sync("--include=/logs/x", *sides) == ["delete logs/x"]
    assert sync("--include=**/logs/x", *sides) == ["delete old/logs/x"]
    sync(*sides)
    assert stored(tenant, bucket) == keys[:1]


def test_deletions_are_limited(tenant, bucket, hay, sync, tmp_path):
    create(tmp_path / "d", "a", "b", "c", "sub/e")
    sides = ["--delete", "d", f"hay:/{bucket}"]
    sync(*sides)
    (tmp_path / "d/sub/e").unlink()
    (tmp_path / "d/sub").rmdir()
    create(tmp_path / "d", "new")
    for limit in ["0", "24.9%"]:
        assert "1 of 4 files" in hay("sync", "--max-delete", limit, *sides, code=1).stderr
    assert stored(tenant, bucket) == ["a", "b", "c", "sub/e"]
    for limit in [["1", "--dry-run"], ["25%"]]:
        assert sync("--max-delete", *limit, *sides) == ["delete sub/", "delete sub/e", "upload new"]
    hay("sync", "--max-delete", "101%", *sides, code=2)
    hay("mkdir", "/empty")
    hay("sync", "--delete", "--max-delete", "50%", "hay:/empty", "d", code=1)
    assert len(list((tmp_path / "d").iterdir())) == 4


def test_terminal_is_asked_before_everything_is_deleted(tenant, s3, bucket, hay, tmp_path):
    s3.put_object(Bucket=bucket, Key="a")
    (tmp_path / "mount").mkdir()
    keyboard, terminal = pty.openpty()
    for answer, code, left in [(b"n\n", 1, ["a"]), (b"y\n", 0, [])]:
        os.write(keyboard, answer)
        asked = hay("sync", "--delete", "mount", f"hay:/{bucket}", stdin=terminal, code=code).stderr
        assert ("[y/N]" in asked, stored(tenant, bucket)) == (True, left)
    os.close(keyboard)
    os.close(terminal)


def test_unreadable_directory_is_reported_and_the_rest_is_copied(tenant, bucket, hay, sync, tmp_path):
    sides = ["d", f"hay:/{bucket}"]
    create(tmp_path / "d", "lost+found/kept")
    sync(*sides)
    create(tmp_path / "d", "a", "z")
    (tmp_path / "d/lost+found").chmod(0)
    try:
        assert (
            "lost+found: cannot read" in hay("sync", "--delete", *sides, wrapper=UNPRIVILEGED, code=6).stderr
        )
        assert stored(tenant, bucket) == ["a", "lost+found/kept", "z"]
        assert sync("--delete", "--exclude", "lost+found", *sides, wrapper=UNPRIVILEGED) == []
        (tmp_path / "d/z").unlink()
        assert sync(*sides[::-1], wrapper=UNPRIVILEGED, code=6) == ["download z"]
        hay("rm", "-r", "--yes", f"/{bucket}/lost+found")
        assert sync(*sides[::-1], wrapper=UNPRIVILEGED) == []
    finally:
        (tmp_path / "d/lost+found").chmod(0o755)


@pytest.mark.parametrize("free_bytes", [0, 1500, 3000])
def test_renamed_folder_needs_no_free_quota(tenant, s3, bucket, sync, tmp_path, free_bytes):
    sides, files = ["--delete", "d", f"hay:/{bucket}"], {f"{n}/data": bytes([n]) * 1000 for n in range(6)}
    for name, data in files.items():
        create(tmp_path / "d/old", name)
        (tmp_path / "d/old" / name).write_bytes(data)
    sync(*sides)
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": 6000 + free_bytes})
    (tmp_path / "d/old").rename(tmp_path / "d/new")
    if free_bytes:
        files["z"] = bytes(free_bytes)
        (tmp_path / "d/new/z").write_bytes(files["z"])
    sync(*sides)
    found = {key: tenant.get(bucket, key) for key in stored(tenant, bucket)}
    assert found == {f"new/{name}": data for name, data in files.items()}
    assert sync(*sides) == []

    # Other content frees nothing, because a deletion must not precede its replacement.
    (tmp_path / "d/new/0/data").unlink()
    (tmp_path / "d/other").write_bytes(b"x" * 1000)
    assert sync(*sides, code=6) == []


def test_full_quota_moves_no_plaintext_into_an_encrypted_directory(tenant, bucket, sync, tmp_path):
    sides = ["--delete", "d", f"hay:/{bucket}"]
    create(tmp_path / "d", "plain/f", "secret/g")
    sync(*sides)
    policy = {"path": f"/tenant:{tenant.name}/{bucket}/secret/", "encryption": "tenant"}
    tenant.admin("PUT", "encryption", json=policy)
    tenant.admin("PUT", f"tenants/{tenant.name}/quota", json={"hard_bytes": len("plain/fsecret/g")})
    (tmp_path / "d/plain/f").rename(tmp_path / "d/secret/f")
    assert sync(*sides, code=6) == []
    assert stored(tenant, bucket) == ["plain/f", "secret/g"]


def test_delete_removes_partial_downloads_that_are_not_in_use(s3, bucket, sync, tmp_path):
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    create(tmp_path / "d", ".a.hay-part", "gone/.b.hay-part", ".hay-0123456789abcdef.part")
    sides = ["--delete", f"hay:/{bucket}", "d"]
    deleted = ["delete .hay-0123456789abcdef.part", "delete gone/", "delete gone/.b.hay-part"]
    assert sync(*sides) == [*deleted, "download a"]
    create(tmp_path / "d", ".c.hay-part")
    with (tmp_path / "d/.c.hay-part").open() as running:
        fcntl.flock(running, fcntl.LOCK_EX)
        assert sync(*sides, code=6) == []
    assert sorted(os.listdir(tmp_path / "d")) == [".c.hay-part", "a"]


def test_file_commands_accept_the_prefix(hay, tmp_path):
    create(tmp_path, "f")
    for line in [
        "put f hay:/docs/f",
        "mkdir hay:docs/sub",
        "cp hay:/docs/f hay:/docs/g",
        "mv hay:/docs/g hay:/docs/h",
        "concat hay:/docs/i hay:/docs/f hay:/docs/h",
        "rm hay:/docs/h",
        "get hay:/docs/i copy",
        "diff f hay:/docs/f",
        "archive hay:/docs -o docs.tar",
        *(f"{command} hay:/docs/f" for command in ["cat", "stat", "presign"]),
        *(f"{command} hay:/docs" for command in ["du", "find", "tree", "lost", "upload list"]),
    ]:
        hay(*line.split())
    assert hay("ls", "hay:").stdout.split() == ["docs/"]
    assert hay("ls", "hay:/docs").stdout.split() == ["f", "i", "sub/"]
    assert "must be local" in hay("get", "-r", "/docs", "hay:/copy", code=2).stderr
    hay("put", "f", "/hay:/f")
    assert hay("cat", "hay:/hay:/f").stdout == "f"


def test_other_commands_accept_the_prefix(tenant, hay):
    hay("mkdir", "/docs")
    user = tenant.new_user().user
    hay("permission", "grant", "hay:/docs", "--to", f"user:{user}", "--permission", "viewer")
    assert user in hay("permission", "list", "hay:/docs").stdout
    assert "grant_permission" in hay("audit", "list", "--path", "hay:/docs").stdout


def test_get_onto_a_link_to_stdout(s3, bucket, hay, tmp_path):
    s3.put_object(Bucket=bucket, Key="link", Body=b"data")
    (tmp_path / "link").symlink_to("/dev/stdout")
    for target in ["link", ".", "out"]:
        with (tmp_path / "out").open("w") as out:
            hay("get", f"/{bucket}/link", target, stdout=out)
        assert (tmp_path / "out").read_text() == "data", target
    assert hay("get", f"/{bucket}/link", "link").stdout == "data"
    with (tmp_path / "out").open("w") as out:
        assert "standard output" in hay("get", "-r", f"/{bucket}", ".", stdout=out, code=1).stderr


def test_delete_keeps_keys_that_no_local_file_can_have(tenant, s3, bucket, sync, tmp_path):
    keys = ["L" * 300, "d/" + "M" * 300 + "/f"]
    for key in [*keys, "old"]:
        s3.put_object(Bucket=bucket, Key=key)
    (tmp_path / "d").mkdir()
    (tmp_path / "d/new").write_bytes(b"")
    sync("--delete", "d", f"hay:/{bucket}")
    assert tenant.keys(bucket) == [*keys, "new"]


def test_new_mode_keeps_server_side_encryption(s3, bucket, sync, tmp_path):
    s3.put_object(Bucket=bucket, Key="f", Body=b"data", ServerSideEncryption="AES256")
    (tmp_path / "d").mkdir()
    (tmp_path / "d/f").write_bytes(b"data")
    (tmp_path / "d/f").chmod(0o700)
    assert len(sync("d", f"hay:/{bucket}")) == 1
    assert s3.head_object(Bucket=bucket, Key="f")["ServerSideEncryption"] == "AES256"
