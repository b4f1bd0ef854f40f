"""Secrets stay off plain HTTP on the network, and --https needs only the cluster key (docs/operations/network.md)."""

import os
import shutil
import socket
import ssl
import subprocess
import sys
import tomllib

import boto3
import pytest
import requests
from bench.processes import Group
from botocore.exceptions import ClientError

from machines.network import in_new_namespace
from servers import ROOT, hay_binary

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")

# An address of the test's own namespace that is not loopback.
HOST = "198.18.0.1"
URL, S3_URL = f"https://{HOST}:8443", f"http://{HOST}:8333"
KEY = {"aws_access_key_id": "network-test", "aws_secret_access_key": "k3Vq9xLm27RtZw84bNcY"}
S3_FLAGS = f"--s3 0.0.0.0:8333 --initial-keys {':'.join(KEY.values())} --initial-buckets photos"


@pytest.fixture
def group(tmp_path):
    with in_new_namespace():
        commands = f"link set dev lo up\naddr add {HOST}/32 dev lo\n"
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)
        group = Group(tmp_path / "servers")
        yield group
        group.remove()


def hay(group, command, **variables):
    options = {"capture_output": True, "text": True, "timeout": 60, "cwd": group.directory}
    environment = {"HOME": str(group.directory), **variables}
    return subprocess.run([hay_binary(), *command.split()], env=environment, check=False, **options)


def succeed(group, command, **variables):
    result = hay(group, command, **variables)
    assert result.returncode == 0, result.stderr
    return result.stdout


def serve(group, flags):
    """Replaces the single server, and returns the fields of its credentials file."""
    group.kill([process.name for process in group.processes])
    group.start("server", [hay_binary(), *f"server --dir store --free-space-reserve 0 {flags}".split()])
    group.wait_for(lambda: requests.get("http://127.0.0.1:8080/readyz", timeout=10).raise_for_status())
    return tomllib.loads((group.directory / "store/credentials.toml").read_text())


def handshake(ca_certificates, name=HOST, port=8443):
    context = ssl.create_default_context(cadata=ca_certificates)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((HOST, port), timeout=60) as connection:
        context.wrap_socket(connection, server_hostname=name).close()


@pytest.mark.parametrize(
    "command",
    [
        "server --dir store",
        f"server --dir store --peers {HOST},198.18.0.2,198.18.0.3 --insecure-no-tls",
        "gateway --cluster-key key --masters 127.0.0.1:7001 --filers 127.0.0.1:7003 --insecure-no-tls",
    ],
)
def test_plain_http_on_the_network_is_refused_before_anything_is_written(group, command):
    result = hay(group, f"{command} --http 0.0.0.0:8080")
    assert result.returncode != 0
    assert "--https 0.0.0.0:8443" in result.stderr and "--allow-plain-http" in result.stderr
    assert not (group.directory / "store").exists()


def test_allowing_plain_http_allows_no_plaintext_between_servers(group):
    succeed(group, "cluster new-key key")
    flags = f"--cluster-key key --peers {HOST},198.18.0.2,198.18.0.3 --internal-tls off --allow-plain-http"
    result = hay(group, f"server --dir store {flags}")
    assert result.returncode != 0 and "--insecure-no-tls" in result.stderr


def test_a_copied_credentials_file_passes_its_trust_on(group):
    credentials = serve(group, "--https 0.0.0.0:8443")
    assert "PRIVATE" not in credentials["ca_certificates"]
    succeed(group, "--credentials store/credentials.toml ls /")
    shutil.copy(group.directory / "store/credentials.toml", group.directory / "copy.toml")
    succeed(group, f"login {URL} --credentials copy.toml")
    (group.directory / "copy.toml").unlink()
    succeed(group, "key create default laptop --save laptop.toml")
    succeed(group, "--credentials laptop.toml put laptop.toml /file")
    script = "import haystore; print(haystore.Client(credentials='laptop.toml').read('/file').decode())"
    environment = {"PYTHONPATH": str(ROOT / "clients/python/src")}
    assert URL in subprocess.check_output(
        [sys.executable, "-c", script], cwd=group.directory, env=environment, text=True
    )

    handshake(credentials["ca_certificates"], "files.example")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(credentials["ca_certificates"], "198.18.0.2")
    assert "not trusted" in hay(group, "ls /", HAY_SERVER=URL, HAY_TOKEN=credentials["token"]).stderr
    assert requests.get(f"http://{HOST}:8443/healthz", timeout=60).status_code == 400
    with pytest.raises(requests.ConnectionError):
        requests.get(f"http://{HOST}:8080/healthz", timeout=60)


@pytest.mark.skipif(not os.path.exists("/dev/fuse"), reason="mounts need FUSE")
def test_a_mount_trusts_the_credentials_file(group):
    serve(group, "--https 0.0.0.0:8443")
    succeed(group, "--credentials store/credentials.toml put store/format /docs/file")
    mounted = group.directory / "mounted"
    mounted.mkdir()
    succeed(
        group, "--credentials store/credentials.toml mount /docs mounted --daemon", PATH=os.environ["PATH"]
    )
    try:
        assert (mounted / "file").read_text() == (group.directory / "store/format").read_text()
    finally:
        subprocess.run(["umount", mounted], check=True)


def test_trust_outlasts_rotations_but_a_new_file_distrusts_the_retired_key(group):
    key = group.directory / "store/cluster.key"
    first = serve(group, "--https 0.0.0.0:8443")["ca_certificates"]
    shutil.copy(group.directory / "store/credentials.toml", group.directory / "first.toml")
    shutil.copy(key, group.directory / "retired.key")
    for number, step in enumerate(["add", "activate", "retire"] * 6, 1):
        succeed(group, f"cluster rotate-key {step} {key}")
        if number in (1, 2, 3, 18):
            latest = serve(group, "--https 0.0.0.0:8443")["ca_certificates"]
            succeed(group, "--credentials first.toml ls /")
            handshake(first)
            handshake(latest)

    group.kill(["server"])
    shutil.rmtree(group.directory / "store")
    (group.directory / "store").mkdir()
    shutil.copy(group.directory / "retired.key", key)
    serve(group, "--https 0.0.0.0:8443")
    handshake(first)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(latest)


def test_the_cluster_command_serves_https_with_another_ca_than_the_internal_one(group):
    succeed(group, "cluster new-key key")
    peers = [f"{HOST}:{port}" for port in (7001, 7011, 7021)]
    for number, peer in enumerate(peers):
        flags = f"--dir {number} --cluster-key key --peers {','.join(peers)} --advertise {peer}"
        flags += f" --https 0.0.0.0:{8443 + number} --http 127.0.0.1:0 --free-space-reserve 0"
        group.start(f"machine-{number}", [hay_binary(), "server", *flags.split()])
    succeed(group, "--credentials 0/credentials.toml wait --timeout 50s")
    succeed(group, f"--credentials 0/credentials.toml --server https://{HOST}:8445 put key /file")
    ca = tomllib.loads((group.directory / "0/credentials.toml").read_text())["ca_certificates"]
    with pytest.raises(ssl.SSLCertVerificationError, match="issuer"):
        handshake(ca, "master.haystore.internal", 7001)


def test_a_separate_filer_writes_credentials_for_the_https_of_a_gateway(group):
    succeed(group, "cluster new-key key")
    (group.directory / "gateway.toml").write_text(f'https = "{HOST}:8443"')
    masters, storage = "--masters 127.0.0.1:7001", "--free-space-reserve 0"
    for role, flags in {
        "master": "--dir master --listen 127.0.0.1:7001 --replicas 1",
        "volume-server": f"--dir volumes --listen 127.0.0.1:7002 {masters} {storage}",
        "filer": f"--dir filer --listen 127.0.0.1:7003 {masters} {storage} --gateway {URL}",
        "gateway": f"--config gateway.toml {masters} --filers 127.0.0.1:7003",
    }.items():
        group.start(role, [hay_binary(), role, "--cluster-key", "key", *flags.split()])
    succeed(group, "--credentials filer/credentials.toml wait --timeout 50s")
    succeed(group, "--credentials filer/credentials.toml put gateway.toml /file")


def test_only_a_trusted_proxy_can_vouch_for_an_s3_client(group):
    def is_refused(url, client, scheme):
        headers = {"X-Forwarded-For": client, "X-Forwarded-Proto": scheme, "x-hay-administrator-token": "any"}
        return "must be sent over HTTPS" in requests.get(url, headers=headers, timeout=60).text

    local = "http://127.0.0.1:8333"
    serve(group, S3_FLAGS)
    assert is_refused(S3_URL, "127.0.0.1", "https")
    assert not is_refused(local, "198.18.0.2", "https")
    serve(group, f"{S3_FLAGS} --trusted-proxies {HOST},127.0.0.1")
    for url in S3_URL, local:
        assert is_refused(url, "198.18.0.2", "http")
        assert not is_refused(url, "198.18.0.2", "https")


@pytest.mark.parametrize("is_allowed", [False, True])
def test_plain_s3_carries_signatures_but_no_secrets(group, is_allowed):
    flags = "--http 0.0.0.0:8080 --allow-plain-http" if is_allowed else "--https 0.0.0.0:8443"
    token = serve(group, f"{S3_FLAGS} {flags}")["token"]

    def secret_calls(url):
        s3, sts = (boto3.client(name, "us-east-1", endpoint_url=url, **KEY) for name in ("s3", "sts"))
        s3.put_object(Bucket="photos", Key="signed", Body=b"one")
        sts.get_caller_identity()
        customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
        return [
            lambda: s3.put_object(Bucket="photos", Key="secret", Body=b"two", **customer),
            lambda: sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="job"),
        ]

    for call in secret_calls("http://127.0.0.1:8333"):
        call()
    for call in secret_calls(S3_URL):
        if is_allowed:
            call()
        else:
            with pytest.raises(ClientError, match="must be sent over HTTPS"):
                call()

    succeed(group, "--credentials store/credentials.toml tenant create copy")
    source = {
        "HAY_SOURCE_ACCESS_KEY_ID": "network-test",
        "HAY_SOURCE_SECRET_ACCESS_KEY": KEY["aws_secret_access_key"],
    }
    command = (
        f"--credentials store/credentials.toml migrate http://127.0.0.1:8333 --to {S3_URL} --tenant copy"
    )
    migration = hay(group, command, **source)
    assert ("token must be sent over HTTPS" in migration.stderr) != is_allowed, migration.stderr
    # The refusal precedes every write, and so the real token.
    assert ("copied 1 version" in migration.stdout) == is_allowed, migration
    if is_allowed:
        whoami = requests.get(
            f"http://{HOST}:8080/api/nfs/whoami", headers={"Authorization": f"Bearer {token}"}, timeout=60
        )
        assert whoami.ok
