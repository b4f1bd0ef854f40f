"""The CSI driver with real mounts, called as Kubernetes calls it. Needs root and /dev/fuse."""

import errno
import json
import os
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from bench.processes import Group

from harness import MIB, unique
from mounts import gives, needs_root
from servers import ROOT, hay_binary
from test_access import grant

pytestmark = [pytest.mark.interop, needs_root]


class CallError(Exception):
    pass


def capability(*options):
    return {"mount": {"mount_flags": options}, "access_mode": {"mode": "MULTI_NODE_MULTI_WRITER"}}


class Driver:
    def __init__(self, server):
        self.server, self.directory = server, server.directory / unique("csi")
        self.group = Group(self.directory)
        # The mount table escapes the space.
        self.target = self.directory / "a pod"

    def start(self, part):
        gateway = [f"--server={self.server.native_url}"]
        gateway += [f"--ca-file={self.server.ca_file}"] if self.server.ca_file else []
        flags = {
            "controller": gateway,
            "node": ["--node-id=node-1", f"--mounter={self.directory}/mounter"],
            "mounter": [*gateway, f"--cache-dir={self.directory}/cache"],
        }
        command = [hay_binary(), "csi", part, f"--socket={self.directory / part}", *flags[part]]
        self.group.start(part, command, stop_signal=signal.SIGTERM)
        with socket.socket(socket.AF_UNIX) as probe:
            self.group.wait_for(lambda: probe.connect(str(self.directory / part)))

    def logs(self):
        return "".join(file.read_text() for file in self.directory.glob("*.log"))

    def call(self, service, method, key=None, **request):
        request |= {"secrets": {"token": key.token}} if key else {}
        command = [ROOT / ".cache/grpcurl/bin/grpcurl", "-plaintext", "-authority=localhost", "-d=@"]
        command += [f"-import-path={ROOT}/clients/csi/proto", "-proto=csi.proto"]
        command += [f"unix://{self.directory / service.lower()}", f"csi.v1.{service}/{method}"]
        result = subprocess.run(
            command, input=json.dumps(request), capture_output=True, text=True, check=False
        )
        if result.returncode:
            raise CallError(result.stderr)
        return json.loads(result.stdout)

    def create(self, key, name, **fields):
        fields = {"name": name, "volume_capabilities": [capability()]} | fields
        return self.call("Controller", "CreateVolume", key, **fields)["volume"]["volumeId"]

    def delete(self, key, volume):
        self.call("Controller", "DeleteVolume", key, volume_id=volume)

    def publish(self, key, volume, *options, **fields):
        fields |= {"target_path": str(self.target), "volume_capability": capability(*options)}
        self.call("Node", "NodePublishVolume", key, volume_id=volume, **fields)

    def unpublish(self, volume):
        self.call("Node", "NodeUnpublishVolume", volume_id=volume, target_path=str(self.target))

    def usage(self, volume):
        reply = self.call("Node", "NodeGetVolumeStats", volume_id=volume, volume_path=str(self.target))
        return {usage["unit"]: usage for usage in reply["usage"]}

    def layers(self):
        """The target's lines in the mount table, lowest first."""
        escaped = str(self.target.parent.resolve() / self.target.name).replace(" ", r"\040")
        lines = Path("/proc/self/mountinfo").read_text().splitlines()
        return [line for line in lines if line.split()[4] == escaped]

    def mount_pid(self):
        return int(re.findall(r"mount started.* pid=(\d+)", self.logs())[-1])


@pytest.fixture
def driver(needs_fuse, server):
    driver = Driver(server)
    try:
        for part in "controller", "node", "mounter":
            driver.start(part)
        yield driver
    finally:
        for _ in driver.layers():
            subprocess.run(["umount", "--lazy", "--no-canonicalize", driver.target], check=False)
        print(driver.logs())
        driver.group.remove()


def test_an_open_file_survives_a_killed_node_plugin(driver, tenant):
    volume = driver.create(tenant, "claim")
    driver.publish(tenant, volume, "uid=1234")
    with (driver.target / "file").open("wb", buffering=0) as file:
        file.write(b"before ")
        driver.group.kill(["node"])
        driver.start("node")
        driver.publish(tenant, volume, "uid=1234")
        assert driver.target.stat().st_dev == os.fstat(file.fileno()).st_dev, "the mount was replaced"
        file.write(b"after")
    assert (driver.target / "file").stat().st_uid == 1234
    assert tenant.file("GET", "volumes/claim/file").content == b"before after"
    assert driver.create(tenant, "claim") == volume
    for _ in range(2):
        driver.unpublish(volume)
        driver.delete(tenant, volume)
    assert not driver.target.exists()
    tenant.file("GET", "volumes/claim/file", expect=404)


def test_a_dead_mount_fails_at_once_and_is_replaced(driver, tenant):
    tenant.file("PUT", "data/file", data=b"content")
    driver.publish(tenant, "/data", readonly=True)
    driver.group.shut_down()
    driver.group.kill(["controller", "node", "mounter"])
    driver.start("node")
    with pytest.raises(CallError, match="mounter does not answer"):
        driver.publish(tenant, "/data", readonly=True)
    driver.start("mounter")
    with pytest.raises(CallError, match="Unauthenticated"):
        driver.publish(None, "/data", readonly=True, secrets={"token": "wrong"})
    with pytest.raises(OSError, match=os.strerror(errno.ENOTCONN)):
        (driver.target / "file").read_bytes()
    driver.publish(tenant, "/data", readonly=True)
    assert (driver.target / "file").read_bytes() == b"content"
    with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
        (driver.target / "new").touch()
    with pytest.raises(CallError, match="AlreadyExists"):
        driver.publish(tenant, "/data")


def test_a_republish_never_uncovers_the_disk_of_the_node(driver, tenant):
    tenant.file("PUT", "data/file", data=b"content")
    driver.publish(tenant, "/data")
    (lowest,) = driver.layers()
    for _ in range(3):
        os.kill(driver.mount_pid(), signal.SIGKILL)
        with pytest.raises(CallError, match="Unavailable"):
            driver.usage("/data")
        driver.publish(tenant, "/data")
        assert driver.layers()[:-1] == [lowest]
        assert (driver.target / "file").read_bytes() == b"content"
    driver.unpublish("/data")
    assert not driver.target.exists()


def test_stats_are_those_of_df_and_do_not_wait_for_a_stuck_mount(driver, tenant):
    assert "GET_VOLUME_STATS" in str(driver.call("Node", "NodeGetCapabilities"))
    tenant.file("PUT", "data/file", data=b"content")
    driver.publish(tenant, "/data")
    usage = driver.usage("/data")
    expected = os.statvfs(driver.target)
    assert int(usage["BYTES"]["available"]) == expected.f_bavail * expected.f_frsize
    assert int(usage["INODES"]["available"]) == expected.f_ffree
    with pytest.raises(CallError, match="NotFound"):
        driver.usage("/other")
    pid = driver.mount_pid()
    os.kill(pid, signal.SIGSTOP)
    try:
        for cause in "does not answer", "an earlier call":
            with pytest.raises(CallError, match=cause):
                driver.usage("/data")
        driver.publish(tenant, "/data")
        assert len(driver.layers()) == 1, "a slow mount was replaced"
        driver.unpublish("/data")
    finally:
        os.kill(pid, signal.SIGCONT)


def test_a_class_can_enforce_the_sizes_of_its_new_claims(driver, tenant):
    def create(name, size, key=tenant, enforce="true"):
        fields = {"name": name, "volume_capabilities": [capability()], "parameters": {"enforceSize": enforce}}
        reply = driver.call(
            "Controller", "CreateVolume", key, capacity_range={"required_bytes": size}, **fields
        )
        return int(reply["volume"].get("capacityBytes", 0))

    assert [create("old", 1, enforce=value) for value in ("false", "True")] == [0, 0]
    tenant.file("PUT", "volumes/old/file", data=b"beyond its size")

    # This call ends after it has created the directory.
    editor = tenant.new_user()
    grant(tenant, "/volumes", editor, "editor")
    with pytest.raises(CallError, match="cannot set the quota"):
        create("new", MIB, editor)
    assert [create("new", MIB), create("new", MIB)] == [MIB, MIB]
    with pytest.raises(CallError, match="AlreadyExists"):
        create("new", 2 * MIB)

    driver.publish(editor, "/volumes/new")
    (driver.target / "file").write_bytes(bytes(MIB))
    with gives("EDQUOT"):
        (driver.target / "more").write_bytes(b"x")
    assert driver.usage("/volumes/new")["BYTES"] == {"unit": "BYTES", "total": str(MIB), "used": str(MIB)}
    driver.unpublish("/volumes/new")
    driver.delete(tenant, "/volumes/new")
    assert create("new", 2 * MIB) == 2 * MIB


def test_common_options_are_accepted_and_noexec_is_enforced(driver, tenant):
    volume = driver.create(tenant, "claim", volume_capabilities=[capability("rw", "noexec")])
    driver.publish(tenant, volume, "rw", "noatime", "nosuid", "nodev")
    script = driver.target / "script"
    script.write_text("#!/bin/sh\n")
    script.chmod(0o755)
    subprocess.run([script], check=True)
    driver.unpublish(volume)
    driver.publish(tenant, volume, "rw", "noexec", readonly=True)
    with pytest.raises(PermissionError):
        subprocess.run([script], check=True)
    with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
        script.unlink()


def test_a_pod_token_is_renewed_and_is_in_no_command_line_or_log(driver, tenant):
    def publish(key):
        tokens = json.dumps({"haystore": {"token": key.token}})
        driver.publish(None, "/data", volume_context={"csi.storage.k8s.io/serviceAccount.tokens": tokens})

    reader = tenant.new_key(access="read")
    tenant.file("PUT", "data/file", data=b"content")
    publish(reader)
    with pytest.raises(PermissionError):
        (driver.target / "new").mkdir()
    publish(tenant)
    driver.group.wait_for((driver.target / "new").mkdir)
    (pid,) = re.findall(r"mount started.* pid=(\d+)", driver.logs())
    visible = driver.logs() + Path(f"/proc/{pid}/cmdline").read_text()
    assert reader.token not in visible
    assert tenant.token not in visible


def test_bad_requests_change_nothing(driver, tenant):
    tenant.file("PUT", "volumes/own/file", data=b"content")
    block = {"block": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}
    for cause, request in [
        ("did not create /volumes/own", lambda: driver.delete(tenant, "/volumes/own")),
        ("did not create /;", lambda: driver.delete(tenant, "/")),
        ("already holds files", lambda: driver.create(tenant, "own")),
        ("InvalidArgument", lambda: driver.create(tenant, "..")),
        ("is unknown", lambda: driver.create(tenant, "a", parameters={"path": "/a"})),
        ("InvalidArgument", lambda: driver.create(tenant, "a", parameters={"enforceSize": "yes"})),
        ("OutOfRange", lambda: driver.create(tenant, "a", parameters={"enforceSize": "true"})),
        ("volumeMode", lambda: driver.create(tenant, "a", volume_capabilities=[block])),
        ("needs a Secret", lambda: driver.create(None, "a")),
        ("has no token", lambda: driver.publish(None, "/volumes/own")),
        ("NotFound", lambda: driver.publish(tenant, "/absent")),
        ("cannot mount /volumes/own/file", lambda: driver.publish(tenant, "/volumes/own/file")),
        ("mount option", lambda: driver.publish(tenant, "/volumes/own", f"cache-dir={driver.directory}")),
    ]:
        with pytest.raises(CallError, match=cause):
            request()
        assert not driver.target.exists()
    assert tenant.file("GET", "volumes/own/file").content == b"content"


@pytest.mark.soak
def test_csi_sanity(driver, tenant):
    calls = "CreateVolume", "DeleteVolume", "ControllerValidateVolumeCapabilities", "NodePublishVolume"
    secrets = {f"{call}Secret": {"token": tenant.token} for call in calls}
    (driver.directory / "secrets").write_text(json.dumps(secrets))
    paths = {"endpoint": "node", "controllerendpoint": "controller", "secrets": "secrets"}
    paths |= {"mountdir": "mount", "stagingdir": "staging"}
    driver.target = driver.directory / "mount/target"
    flags = [f"--csi.{flag}={driver.directory / name}" for flag, name in paths.items()]
    subprocess.run([ROOT / ".cache/csi-sanity/bin/csi-sanity", "--ginkgo.no-color", *flags], check=True)
