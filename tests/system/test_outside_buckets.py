"""The cold tier and the off-site copy with buckets that throttle, lack features or rotate keys."""

import base64
import json
import os
import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from bench.processes import Group, free_address
from bench.servers import minio_s3

from bucket_mock import PAGE_OBJECTS, Bucket, TokenService
from harness import Tenant
from servers import DOMAIN, ROOT, hay_binary
from test_lifecycle import wait_for

KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
SLOW_DOWN = (503, "SlowDown")
# A call fails after this many attempts, unless its job backs off.
ATTEMPTS = 4


class Store:
    """`hay server` and the commands beside it, which all get the same variables."""

    def __init__(self, directory):
        self.group, self.directory = Group(directory), directory
        self.variables, self.files = dict(KEYS), {}

    def use(self, endpoint, *, cold=None, offsite=None):
        for name, url in {"COLD": cold, "OFFSITE": offsite}.items():
            if url:
                self.variables |= {f"HAY_{name}_URL": url, f"HAY_{name}_ENDPOINT": endpoint}

    def start(self, flags="", data="data"):
        self.address, self.data = free_address(), data
        command = f"server --dir {data} --http {self.address} --free-space-reserve 0 {flags}"
        self.group.start("server", [hay_binary(), *command.split()], environment=self.variables)
        self.online(f"wait --pid {self.group.processes[-1].child.pid}")

    def stop(self):
        self.group.shut_down()
        self.group.processes.clear()

    def hay(self, command, error=None):
        words = [hay_binary(), *command.split()]
        options = {"cwd": self.directory, "env": self.variables, "timeout": 120}
        result = subprocess.run(words, capture_output=True, text=True, check=False, **options)
        assert (
            (result.returncode != 0 and error in result.stdout + result.stderr)
            if error
            else not result.returncode
        ), (
            result,
            self.log()[-3000:],
        )
        return result

    def online(self, command, error=None):
        return self.hay(
            f"{command} --server http://{self.address} --credentials {self.data}/credentials.toml", error
        )

    def offline(self, command, error=None):
        return self.hay(f"offsite {command} --cluster-key data/cluster.key", error)

    def status(self):
        return json.loads(self.online("cluster status --json").stdout)

    def problem(self):
        return self.status()["offsite"]["problem"] or ""

    def log(self):
        log = self.directory / "server.log"
        return log.read_text() if log.exists() else ""

    def put(self, name):
        self.files[name] = os.urandom(10_000).hex()
        (self.directory / name).write_text(self.files[name])
        self.online(f"put {name} /{name}")

    def volume_of(self, name):
        return json.loads(self.online(f"tier show /{name} --json").stdout)["volumes"][0]

    def freeze(self, name):
        self.online(f"volume move {self.volume_of(name)} --to cold --wait")

    def assert_files(self):
        assert {name: self.online(f"cat /{name}").stdout for name in self.files} == self.files


@pytest.fixture
def store(tmp_path):
    store = Store(tmp_path / "store")
    yield store
    log = store.log()
    store.group.remove()
    assert "panicked" not in log


@pytest.fixture
def mock():
    with Bucket() as mock:
        yield mock


def writes(service):
    return [(request.method, request.key) for request in service.requests if request.method != "GET"]


def test_long_jobs_outlast_throttling_and_outages(store, mock):
    store.use(mock.url, offsite="s3://b/copy")
    store.start("--offsite-base-every 100ms")
    for name in "ab":
        store.put(name)
        store.online("offsite wait")
    store.stop()
    # These names precede those of the contents, which are thus on the second page.
    folder = next(key for key in mock.objects if "/data/" in key).rpartition("/")[0]
    mock.objects |= {f"{folder}/0-{n:04}": b"" for n in range(PAGE_OBJECTS)}

    def run(command, refusal, is_affected):
        refused = Counter()

        def quirk(request):
            name = request.key or "listing"
            if is_affected(request) and name in (refused or [name]) and refused[name] < ATTEMPTS:
                refused[name] += 1
                return refusal
            return None

        mock.quirk = quirk
        assert "retrying for up to 15 min" in store.offline(command).stderr
        assert list(refused.values()) == [ATTEMPTS]

    run("verify --data", SLOW_DOWN, lambda request: "continuation-token" in request.query)
    assert any(r.query.get("start-after") == f"{folder}/0-{PAGE_OBJECTS - 1:04}" for r in mock.requests)
    run("restore --dir restored", (500, "InternalError"), lambda request: "/metadata/" in request.key)
    run("prune --keep 0s --yes", SLOW_DOWN, lambda request: request.method == "DELETE")

    mock.quirk = lambda _: SLOW_DOWN
    store.offline("verify --retry-for 100ms", "503 SlowDown")
    # Without any answer so far, the address is probably wrong.
    mock.quirk = lambda _: (502, "BadGateway")
    assert "retrying" not in store.offline("verify", "502").stderr


def test_bucket_that_cannot_hold_the_copy_is_refused_with_the_cause(store, mock):
    def assert_refused(cause):
        wait_for(lambda: cause in store.problem(), True)
        assert "retry" not in store.problem()
        store.put("file")

    mock.quirk = lambda request: "If-None-Match" in request.headers and (501, "NotImplemented")
    store.use(mock.url, offsite="s3://b/copy")
    store.start("--offsite-every 100ms")
    assert_refused("does not support conditional writes")
    mock.quirk = lambda request: request.method == "GET" and request.key and (403, "InvalidObjectState")
    assert_refused("set offsite.storage_class")
    mock.checks_conditions = False
    mock.quirk = lambda _: None
    assert_refused("ignores conditional writes")
    assert len(mock.objects) == 1

    mock.checks_conditions = True
    store.online("offsite wait")
    assert {method for method, _ in writes(mock)} == {"PUT"}


def test_throttled_probe_is_not_taken_for_a_missing_ability(store, mock):
    # This refuses only the probe's second write.
    mock.quirk = lambda request: request.method == "PUT" and request.key in mock.objects and SLOW_DOWN
    store.use(mock.url, offsite="s3://b/copy")
    store.start("--offsite-every 100ms")
    wait_for(lambda: "503 SlowDown" in store.problem(), True)
    mock.quirk = lambda _: None
    store.online("offsite wait")
    assert "conditional writes" not in store.log()


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        (
            "--cold-storage-class DEEP_ARCHIVE",
            "cold.storage_class names a class whose objects cannot be read",
        ),
        (
            "--offsite-storage-class glacier",
            "offsite.storage_class names a class whose objects cannot be read",
        ),
        ("--offsite-addressing virtual", "needs a host name in offsite.endpoint"),
    ],
)
def test_unusable_settings_stop_the_start(store, mock, flags, error):
    store.use(mock.url, cold="s3://b/cold", offsite="s3://b/copy")
    store.hay(f"server --dir data --http {free_address()} {flags}", error)


def test_clone_with_read_only_buckets_changes_nothing(store, mock):
    store.use(mock.url, cold="s3://b/cold", offsite="s3://b/copy")
    store.start("--cold-storage-class STANDARD_IA --offsite-storage-class GLACIER_IR")
    store.put("cold")
    store.freeze("cold")
    store.online("offsite wait")
    store.stop()
    puts = [r for r in mock.requests if r.method == "PUT" and "/claims/" not in r.key]
    classes = {(r.key[:4], r.headers["x-amz-storage-class"]) for r in puts}
    assert classes == {("cold", "STANDARD_IA"), ("copy", "GLACIER_IR")}

    mock.requests.clear()
    store.hay("fsck data")
    store.variables["HAY_BUCKETS_READ_ONLY"] = "true"
    store.start()
    store.assert_files()
    wait_for(lambda: "read-only" in store.problem(), True)
    wait_for(lambda: "moves to the cold tier fail" in str(store.status()["warnings"]), True)
    volume = store.volume_of("cold")
    store.online(f"volume verify {volume} --wait")
    store.put("new")
    store.online(f"volume move {store.volume_of('new')} --to cold --wait", "bucket is read-only")
    del store.files["new"]
    # The last step of this move would delete the volume's objects.
    store.online(f"volume move {volume} --to hot")
    wait_for(lambda: bool(re.search("cleanup after move failed.*read-only", store.log())), True)
    store.assert_files()
    store.stop()

    store.offline("prune --keep 0s --yes", "read-only")
    assert json.loads(store.offline("restore --dir drill --json").stdout)["held"] is False
    for name in "HAY_OFFSITE_URL", "HAY_OFFSITE_ENDPOINT":
        del store.variables[name]
    store.start(data="drill")
    store.assert_files()
    store.stop()
    assert writes(mock) == []


def test_recovery_from_backups_in_volumes_becomes_healthy_beside_an_offsite_copy(store):
    (store.directory / "bucket").mkdir()
    flags = f"--hot-dir d1 --hot-dir d2 --offsite-url file://{store.directory}/bucket"
    store.start(flags)
    store.put("file")
    store.online("offsite wait")
    store.online("filer backup --into-volumes")
    store.stop()
    (store.directory / "new").mkdir()
    shutil.copy(store.directory / "data/cluster.key", store.directory / "new")

    store.start(f"{flags} --begin-empty", data="new")
    store.online("cluster adopt-volumes --yes")
    wait_for(lambda: "another store" in store.online("job list").stdout, True)
    store.online("wait --healthy")
    store.online("offsite status", "no recovery point")
    store.stop()
    store.hay("filer find-backup --dir new --to found")
    shutil.rmtree(store.directory / "new/filer")
    (store.directory / "new/credentials.toml").unlink()
    store.hay("filer restore --from found --dir new")
    store.start(f"{flags} --new-token", data="new")
    store.assert_files()


def assert_ships_with(store, mock, key, key_of):
    def last_key():
        store.online("offsite wait")
        return key_of(mock.requests[-1].headers["Authorization"])

    wait_for(last_key, key)


def s3_key(authorization):
    return authorization.partition("Credential=")[2].partition("/")[0]


def google_key(authorization):
    header = authorization.removeprefix("Bearer ").partition(".")[0]
    return json.loads(base64.urlsafe_b64decode(header + "=="))["kid"]


@pytest.mark.parametrize("scheme", ["s3", "gs"])
def test_key_file_is_rotated_and_survives_a_bad_version(store, mock, scheme):
    file = store.directory / "keys"
    if scheme == "s3":
        store.variables |= {
            "HAY_OFFSITE_AWS_SHARED_CREDENTIALS_FILE": str(file),
            "HAY_OFFSITE_AWS_PROFILE": "hay",
        }
        keys = "aws_access_key_id = NAME\naws_secret_access_key = hidden"
        template, key_of = f"[default]\naws_access_key_id = other\n[hay]\n{keys}\n", s3_key
    else:
        store.variables["GOOGLE_APPLICATION_CREDENTIALS"] = str(file)
        pem = subprocess.run(["openssl", "genrsa", "2048"], capture_output=True, text=True, check=True).stdout
        template = json.dumps({"private_key": pem, "private_key_id": "NAME", "client_email": "a@example.com"})
        key_of = google_key
    file.write_text(template.replace("NAME", "first"))
    store.use(mock.url, offsite=f"{scheme}://b/copy")
    store.start("--offsite-every 200ms")
    assert_ships_with(store, mock, "first", key_of)
    file.write_text("hidden")
    wait_for(lambda: "bucket credentials not reloaded" in store.log(), True)
    assert_ships_with(store, mock, "first", key_of)
    file.write_text(template.replace("NAME", "second"))
    assert_ships_with(store, mock, "second", key_of)
    assert "hidden" not in store.log()


def test_web_identity_is_rotated_and_survives_a_failed_refresh(store, mock):
    token = store.directory / "token"
    token.write_text("first")
    with TokenService() as service:
        # With a token file and a role, the client contacts only this service.
        store.variables = {"AWS_WEB_IDENTITY_TOKEN_FILE": str(token), "AWS_ROLE_ARN": "role"}
        store.variables["AWS_ENDPOINT_URL_STS"] = service.url
        store.use(mock.url, offsite="s3://b/copy")
        store.start("--offsite-every 200ms --offsite-credentials instance")
        assert_ships_with(store, mock, "first", s3_key)
        service.quirk = lambda _: (500, "InternalError")
        token.write_text("second")
        wait_for(lambda: "bucket credentials not refreshed" in store.log(), True)
        assert_ships_with(store, mock, "first", s3_key)
        service.quirk = lambda _: None
        assert_ships_with(store, mock, "second", s3_key)


def run_provider(store, address, bucket, keys, storage_class):
    """Both uses of a bucket, virtual-hosted. The provider is also the proxy, so that no name is resolved."""
    store.variables = dict(zip(KEYS, keys, strict=True)) | {
        "HTTP_PROXY": f"http://{address}",
        "NO_PROXY": "127.0.0.1",
    }
    store.variables |= {"HAY_OFFSITE_ADDRESSING": "virtual", "HAY_OFFSITE_STORAGE_CLASS": storage_class}
    store.use(f"http://{DOMAIN}", cold=f"s3://{bucket}/cold", offsite=f"s3://{bucket}/copy")
    store.start(f"--cold-addressing virtual --cold-storage-class {storage_class}")
    store.put("file")
    store.freeze("file")
    store.online("offsite wait")
    store.stop()
    store.hay("fsck data")
    store.offline("verify --data")
    store.offline("prune --keep 0s --yes")
    store.offline("restore --dir restored")
    # The restored store knows the addressing of its source.
    store.variables = {name: value for name, value in store.variables.items() if not name.startswith("HAY_")}
    store.start(data="restored")
    store.assert_files()


def test_haystore_as_the_provider(store, new_server):
    with new_server(postgres=False, distributed=False, https=False) as server:
        tenant = Tenant(server)
        address = server.s3_url.removeprefix("http://")
        run_provider(store, address, tenant.new_bucket(), (tenant.access_key_id, tenant.token), "STANDARD_IA")


@pytest.mark.interop
def test_minio_as_the_provider(store, tmp_path):
    program = Path(os.environ.get("HAY_MINIO", ROOT / ".cache/minio/bin/minio"))
    wrapper = tmp_path / "minio.sh"
    wrapper.write_text(f'#!/bin/sh\nMINIO_DOMAIN={DOMAIN} exec {program} "$@"\n')
    wrapper.chmod(0o755)
    group = Group(tmp_path / "minio")
    try:
        minio = minio_s3(group, wrapper)
        run_provider(store, minio.address, "bench", minio.s3_key, "REDUCED_REDUNDANCY")
    finally:
        group.remove()
