"""IPv6, a user without an account, certificates of two CAs, and keys from Java."""

import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest
import requests
from bench.errors import BenchError
from bench.processes import Group, free_address, free_port

from servers import hay_binary

NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
# From the range of an OpenShift project. It is the user and the fsGroup; the primary group is 0.
USER = 1_000_680_000


@pytest.fixture
def group():
    # Another user cannot enter pytest's own directories.
    with tempfile.TemporaryDirectory(prefix="hay-platforms-") as parent:
        os.chmod(parent, 0o755)
        group = Group(Path(parent, "group"))
        yield group
        group.remove()


def run(group, line):
    group.run("command", line.split())


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(os.geteuid() != 0 or not has_ipv6(), reason="needs root and IPv6")
def test_cluster_on_ipv6_with_an_arbitrary_user_and_two_cas(group):
    directory = group.directory
    shutil.copy(hay_binary(), directory / "hay")
    run(group, "./hay cluster new-key cluster.key")
    for ca in ["old", "new"]:
        run(group, f"{NEW_CERTIFICATE} -subj /CN={ca} -keyout {ca}.key -out {ca}.crt")
    (directory / "bundle").write_text("".join(file.read_text() for file in directory.glob("*.crt")))
    for role, ca in {"master": "old", "volume-server": "new", "filer": "old", "gateway": "new"}.items():
        files = f"-keyout {role}.key -out {role}.crt -CA {ca}.crt -CAkey {ca}.key"
        names = f"-subj /CN={role} -addext subjectAltName=DNS:{role}.haystore.internal"
        run(group, f"{NEW_CERTIFICATE} {files} {names} -addext basicConstraints=CA:FALSE")
    # The owners and modes that Kubernetes gives to Secrets and volumes.
    modes = dict.fromkeys(directory.glob("*.key"), 0o440)
    for volume in ["m", "v", "warm", "f", "spill"]:
        (directory / volume).mkdir()
        modes[directory / volume] = 0o2775
    for path, mode in modes.items():
        os.chown(path, 0, USER)
        path.chmod(mode)

    hay = f"setpriv --reuid={USER} --regid=0 --groups={USER} env HOME=/ ./hay"
    master, volumes, warm, filer, gateway, s3 = (f"[::1]:{free_port()}" for _ in range(6))
    for role, flags in {
        "master": f"--dir=m --listen={master} --replicas=1",
        "volume-server": f"--dir=v --listen={volumes} --warm-dir=warm --warm-listen={warm}",
        "filer": f"--dir=f --listen={filer} --gateway=http://{gateway}",
        "gateway": f"--http={gateway} --s3={s3} --filers={filer} --spill-dir=spill",
    }.items():
        masters = "" if role == "master" else f"--masters={master}"
        tls = f"--internal-tls-ca=bundle --internal-tls-cert={role}.crt --internal-tls-key={role}.key"
        group.start(role, f"{hay} {role} {flags} {masters} {tls} --cluster-key=cluster.key".split())

    hay += " --credentials f/credentials.toml"
    group.wait_for(lambda: run(group, f"{hay} wait --timeout 5s"))
    data = os.urandom(100_000)
    (directory / "sent").write_bytes(data)
    run(group, f"{hay} put sent /file")
    assert (
        subprocess.check_output(f"{hay} cat /file".split(), cwd=directory, env={"PATH": os.defpath}) == data
    )
    assert requests.get(f"http://{s3}/bucket/key", timeout=60).status_code == 403


def serve(group, certificate, key):
    address = free_address()
    flags = ["--dir", "data", "--http", address, "--tls-cert", certificate, "--tls-key", key]
    group.start("server", [hay_binary(), "server", *flags])
    ca_file = str(group.directory / certificate)
    group.wait_for(lambda: requests.get(f"https://{address}/healthz", verify=ca_file, timeout=60))


def test_key_from_keytool(group):
    store = "-keystore store.p12 -storepass password"
    run(
        group,
        f"keytool -genkeypair -keyalg EC -groupname secp256r1 -dname CN=a -ext san=ip:127.0.0.1 {store}",
    )
    run(group, "openssl pkcs12 -in store.p12 -passin pass:password -nodes -out both.pem")
    serve(group, "both.pem", "both.pem")


def test_key_without_its_public_part_must_match_the_certificate(group):
    request = NEW_CERTIFICATE.replace("P-256", "P-384") + " -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
    for name in ["own", "other"]:
        run(group, f"{request} -keyout {name}.key -out {name}.crt")
    run(group, "openssl ec -in own.key -no_public -out bare.key")
    serve(group, "own.crt", "bare.key")
    group.kill(["server"])
    with pytest.raises(BenchError, match="does not match"):
        serve(group, "other.crt", "bare.key")
