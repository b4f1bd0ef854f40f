"""The drop-in mode for MinIO: the start, the root credentials and the image's scripts (docs/guides/from-minio.md)."""

import os
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest
import requests

from drop_in import DropIn
from harness import SESSION, Key, fails, native
from servers import DOMAIN, ROOT, hay_binary

WEAK = {"MINIO_ROOT_USER": "admin", "MINIO_ROOT_PASSWORD": 'pä,s:"\\ #1'}
STRONG = "k3Vq9xLm27RtZw84bNcY"
WARNING = "the root password is weak"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    prepare = "mkdir -p data/master data/logs/empty data/lost+found && touch data/.gitkeep data/logs/.gitkeep"
    variables = WEAK | {"MINIO_DOMAIN": DOMAIN, "MINIO_UPDATE": "off", "HAY_STORE_LINK": "link"}
    with DropIn(tmp_path_factory.mktemp("drop-in") / "server", prepare=prepare, **variables) as store:
        yield store
        assert WEAK["MINIO_ROOT_PASSWORD"] not in store.logs()


def run(directory, *command, stdin="", **variables):
    environment = {"PATH": f"{directory}:{os.environ['PATH']}", "HOME": str(directory), **variables}
    options = {"capture_output": True, "text": True, "timeout": 60}
    return subprocess.run(command, cwd=directory, env=environment, input=stdin, check=False, **options)


def sign_in(server, user=None, password=None):
    auth = ((user or server.root.access_key_id).encode(), (password or server.root.token).encode())
    url = f"{server.native_url}/api/nfs/root-sign-in"
    return requests.post(url, auth=auth, verify=server.verify, timeout=60)


def has_warning(server):
    return WARNING in native(server, server.admin_token, "GET", "cluster/status").text


def test_empty_directories_become_private_buckets(store):
    for bucket in ("master", "logs"):
        store.root.s3.put_object(Bucket=bucket, Key="a", Body=b"one")
        assert requests.get(f"{store.s3_url}/{bucket}/a", timeout=60).status_code == 403
        assert store.root.request("GET", "/a", headers={"Host": f"{bucket}.{DOMAIN}"}).content == b"one"
    assert re.search("variables have no effect.*MINIO_UPDATE", store.logs())


def test_root_credentials_obtain_a_temporary_token_of_the_tenant(store):
    assert sign_in(store, user="other").status_code == 401
    assert sign_in(store, password="minioadmin").status_code == 401
    issued = sign_in(store).json()
    assert WARNING in issued["warning"] and WARNING in store.logs() and has_warning(store)
    native(store, issued["token"], "PUT", "files/logs/native", data=b"two")
    assert store.root.get("logs", "native") == b"two"
    native(store, issued["token"], "GET", "tenants", expect=403)
    native(store, issued["token"], "POST", "keys", json={"name": "mine", "access": "write"}, expect=403)


def test_guide_replaces_mc_admin_with_hay_apply(store):
    guide = (ROOT / "docs/guides/from-minio.md").read_text()
    document = re.search(r"```yaml\n(name: app\n.*?)```", guide, re.DOTALL)[1]
    command = [ROOT / "deploy/minio/docker-entrypoint.sh", "hay", "apply", "/dev/stdin", "--prune"]
    (store.directory / "hay").symlink_to(hay_binary())

    def apply(secret):
        return run(
            store.directory,
            *command,
            stdin=document,
            HAY_CREDENTIALS="link/credentials.toml",
            APP_SECRET=secret,
        )

    assert "weak" in apply("minioadmin").stderr
    applied = apply(STRONG)
    assert applied.returncode == 0, applied.stderr
    app = Key(store, {"name": "app", "access_key_id": "app", "token": STRONG})
    app.s3.put_object(Bucket="uploads", Key="a", Body=b"three")
    assert store.root.get("uploads", "a") == b"three"
    assert sign_in(store, "app", STRONG).status_code == 401


def test_mc_script_checks_health_and_creates_buckets(store):
    def mc(*words, **variables):
        return run(store.directory, ROOT / "deploy/minio/mc", *words, **variables)

    assert "is ready" in mc("ready", "local", MC_HOST_local=store.s3_url).stdout
    assert mc("alias", "set", "new", store.s3_url, *WEAK.values(), "--api", "S3v4").returncode == 0
    assert mc("mb", "new/first", "new/second").returncode == 0
    assert mc("mb", "--ignore-existing", "new/first").returncode == 0
    with_credentials = store.s3_url.replace("//", f"//{':'.join(WEAK.values())}@")
    assert mc("mb", "other/third", MC_HOST_other=with_credentials).returncode == 0
    assert [store.root.keys(bucket) for bucket in ("first", "second", "third")] == [[], [], []]
    for words, cause in [
        (f"alias set wrong {store.s3_url} admin minioadmin", "SignatureDoesNotMatch"),
        ("mb wrong/fourth", "no alias"),
        ("mb new/first", "already exists"),
        ("mb --with-lock new/fourth", "not available"),
        ("admin user list new", "hay apply"),
    ]:
        result = mc(*words.split())
        assert result.returncode == 1 and cause in result.stderr, words


def test_changed_credentials_end_the_old_ones_and_their_sessions(tmp_path):
    with DropIn(tmp_path / "server", prepare="mkdir -p data/logs") as server:
        first, token = server.root, sign_in(server).json()["token"]
        native(server, first.token, "GET", "whoami", expect=401)
        first.s3.put_object(Bucket="logs", Key="a", Body=b"kept")
        keys = {"aws_access_key_id": first.access_key_id, "aws_secret_access_key": first.token}
        sts = SESSION.client("sts", endpoint_url=server.s3_url, **keys)
        issued = sts.assume_role(RoleArn="arn:aws:iam:::role/any", RoleSessionName="job")["Credentials"]
        session = SESSION.client(
            "s3",
            endpoint_url=server.s3_url,
            aws_access_key_id=issued["AccessKeyId"],
            aws_secret_access_key=issued["SecretAccessKey"],
            aws_session_token=issued["SessionToken"],
        )
        (server.directory / "data/logs/added-later").touch()
        server.restart_with()
        native(server, token, "GET", "whoami")
        session.head_bucket(Bucket="logs")

        for user, code in [("minioadmin", "SignatureDoesNotMatch"), ("other", "InvalidAccessKeyId")]:
            server.restart_with(MINIO_ROOT_USER=user, MINIO_ROOT_PASSWORD=STRONG)
            assert server.root.get("logs", "a") == b"kept"
            assert not has_warning(server) and sign_in(server).json()["warning"] is None
            with fails(code):
                first.get("logs", "a")

        server.restart_with()
        assert first.get("logs", "a") == b"kept"
        native(server, token, "GET", "whoami", expect=401)
        with fails("403"):
            session.head_bucket(Bucket="logs")


def test_default_buckets_are_created_once_and_publish_no_older_bucket(tmp_path):
    def unsigned(bucket):
        """The statuses of a read and a write."""
        url = f"{store.s3_url}/{bucket}/a"
        store.root.s3.put_object(Bucket=bucket, Key="a")
        return [requests.request(method, url, timeout=60).status_code for method in ("GET", "PUT")]

    buckets = "media:public, logs;site:download inbox:upload,gone:public"
    with DropIn(tmp_path / "server", prepare="mkdir -p data/site", MINIO_DEFAULT_BUCKETS=buckets) as store:
        access = {"media": [200, 200], "logs": [403, 403], "site": [200, 403], "inbox": [403, 200]}
        assert {bucket: unsigned(bucket) for bucket in access} == access
        assert "MINIO_DEFAULT_BUCKETS" not in store.logs()
        store.root.s3.delete_bucket(Bucket="gone")
        store.root.s3.delete_bucket_policy(Bucket="media")
        store.root.s3.create_bucket(Bucket="older")
        store.restart_with(MINIO_DEFAULT_BUCKETS=f"{buckets},older:public")
        assert [unsigned("media"), unsigned("older"), unsigned("site")] == [
            [403, 403],
            [403, 403],
            [200, 403],
        ]
        with fails("404"):
            store.root.s3.head_bucket(Bucket="gone")


def test_a_new_store_generates_its_password(tmp_path):
    with DropIn(tmp_path / "server") as server:
        password = server.root.token
        assert sign_in(server, password="minioadmin").status_code == 401
        default = Key(server, {"name": "default", "access_key_id": "minioadmin", "token": "minioadmin"})
        with fails("SignatureDoesNotMatch"):
            default.s3.list_buckets()
        assert (server.directory / "data/.haystore/root-password").stat().st_mode & 0o077 == 0
        server.restart_with()
        assert sign_in(server, password=password).ok and not has_warning(server)
        assert "root-password" in server.logs() and password not in server.logs()


@pytest.mark.parametrize(("password", "status"), [("minioadmin", 200), (STRONG, 401)])
def test_without_variables_a_store_has_the_default_password_only_if_it_had_it(tmp_path, password, status):
    with DropIn(tmp_path / "server", MINIO_ROOT_USER="minioadmin", MINIO_ROOT_PASSWORD=password) as server:
        server.restart_with()
        assert sign_in(server).ok
        assert sign_in(server, password="minioadmin").status_code == status


def test_root_credentials_end_with_the_mode(tmp_path):
    with DropIn(tmp_path / "server", prepare="mkdir -p data/logs") as server:
        server.root.s3.put_object(Bucket="logs", Key="a", Body=b"kept")
        server.leave()
        with fails("InvalidAccessKeyId"):
            server.root.get("logs", "a")
        assert sign_in(server).status_code == 412
        server.leave(HAY_INITIAL_KEYS=f"minioadmin:{STRONG}")
        imported = Key(server, {"name": "initial", "access_key_id": "minioadmin", "token": STRONG})
        assert imported.get("logs", "a") == b"kept"


def test_disabled_root_key_stays_disabled(tmp_path):
    with DropIn(tmp_path / "server", prepare="mkdir -p data/logs") as server:
        native(server, server.admin_token, "POST", "keys/minio-root/disable")
        server.restart_with(**WEAK)
        assert "disabled" in sign_in(server).text
        with fails("403"):
            server.root.s3.head_bucket(Bucket="logs")


def test_burst_of_wrong_passwords_is_refused(tmp_path):
    # The server stops first, which ends the attempts that still wait.
    with ThreadPoolExecutor(40) as pool, DropIn(tmp_path / "server") as server:
        attempts = [pool.submit(sign_in, server, password="mistyped") for _ in range(40)]
        assert any("too many passwords" in attempt.result().text for attempt in as_completed(attempts))
        assert server.root.s3.list_buckets()["Buckets"] == []


def test_root_credentials_still_read_below_the_free_space_reserve(tmp_path):
    with DropIn(tmp_path / "server", prepare="mkdir -p data/logs") as server:
        server.root.s3.put_object(Bucket="logs", Key="a", Body=b"kept")
        server.restart_with(HAY_FREE_SPACE_RESERVE="1000TB")
        assert server.root.get("logs", "a") == b"kept"
        assert "is full" in server.root.request("PUT", "/logs/b", b"more").text


def test_certificate_in_the_home_directory_turns_on_https(tmp_path):
    prepare = (
        "mkdir -p .minio/certs && cp tls.crt .minio/certs/public.crt && cp tls.key .minio/certs/private.key"
    )
    with DropIn(tmp_path / "server", prepare=prepare, https=True) as server:
        assert server.root.s3.list_buckets()["Buckets"] == [] and sign_in(server).ok


MINIO = "minio server data --address 127.0.0.1:0"


@pytest.mark.parametrize(
    ("files", "command", "cause"),
    [
        (".minio.sys/format.json", MINIO, "hay migrate"),
        (".minio.sys/format.json", "hay server --dir data --http 127.0.0.1:0", "hay migrate"),
        ("1/.minio.sys/format.json", MINIO, "hay migrate"),
        ("photos/a.jpg/xl.meta", MINIO, "hay migrate"),
        (".minio.sys/format.json .haystore/format", MINIO, "holds both"),
        (".gitkeep", f"env MINIO_ROOT_USER='a b' MINIO_ROOT_PASSWORD=password {MINIO}", "no space"),
        (".gitkeep", f"env MINIO_ROOT_USER=a/bc MINIO_ROOT_PASSWORD=password {MINIO}", "slash"),
        ("cluster.key", MINIO, "hay server --dir"),
        (".gitkeep", f"{MINIO} --ftp address=127.0.0.1:0", "--ftp"),
        (".gitkeep", f"env MINIO_KMS_AUTO_ENCRYPTION=on {MINIO}", "keys.md"),
        (".gitkeep", f"env MINIO_DEFAULT_BUCKETS=Media {MINIO}", "not a valid bucket name"),
        (".gitkeep", f"env MINIO_DEFAULT_BUCKETS=media:open {MINIO}", "unknown policy"),
        (".gitkeep", f"env HAY_INITIAL_KEYS=app:minioadmin {MINIO}", "weak"),
    ],
)
def test_refused_start_leaves_the_directory_untouched(tmp_path, files, command, cause):
    data = tmp_path / "data"
    for file in files.split():
        (data / file).parent.mkdir(parents=True)
        (data / file).write_text("old")
    for name in ("hay", "minio"):
        (tmp_path / name).symlink_to(hay_binary())

    def times():
        return {path: path.stat().st_ctime_ns for path in [data, *data.rglob("*")]}

    before = times()
    result = run(tmp_path, *shlex.split(command))
    assert result.returncode != 0 and cause in result.stderr
    assert times() == before
