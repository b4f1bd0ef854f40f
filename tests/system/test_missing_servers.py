"""Volume servers that vanish without a drain, as when `helm rollback` lowers their replica count."""

import os
import subprocess

import pytest
import requests
from bench.errors import BenchError
from bench.processes import Group, free_address

from servers import hay_binary


@pytest.fixture
def group(tmp_path):
    group = Group(tmp_path / "cluster")
    yield group
    group.remove()


def test_status_names_them_and_the_way_back_before_any_abandonment(group):
    master, filer, gateway = free_address(), free_address(), free_address()
    servers = {f"volume-server-{n}": free_address() for n in range(3)}
    kept, *removed = servers
    environment = {"HOME": str(group.directory), "HAY_SERVER": f"http://{gateway}"}

    def start(role, name, *flags):
        group.start(name, [hay_binary(), role, "--cluster-key", "cluster.key", *flags])

    def start_volume_server(name):
        start("volume-server", name, "--dir", name, "--listen", servers[name], "--masters", master)

    def hay(*words):
        options = {"cwd": group.directory, "env": environment, "capture_output": True, "text": True}
        return subprocess.run([hay_binary(), *words], timeout=120, check=False, **options).stdout

    def file(method, **options):
        headers = {"Authorization": f"Bearer {environment['HAY_TOKEN']}"}
        url = f"http://{gateway}/api/nfs/files/data"
        response = requests.request(method, url, headers=headers, timeout=60, **options)
        response.raise_for_status()
        return response.content

    def status_with(*parts):
        def attempt():
            text = hay("cluster", "status")
            if not all(part in text for part in parts):
                raise BenchError(text)
            return text

        return group.wait_for(attempt)

    hay("cluster", "new-key", "cluster.key")
    environment["HAY_TOKEN"] = hay("cluster", "first-token", "cluster.key").strip()
    start("master", "master", "--dir", "master", "--listen", master, "--replicas", "2")
    start("filer", "filer", "--dir", "filer", "--listen", filer, "--masters", master)
    start("gateway", "gateway", "--http", gateway, "--masters", master, "--filers", filer)
    # Only these two run during the upload, so they hold both replicas.
    for name in removed:
        start_volume_server(name)
    content = os.urandom(300_000)
    group.wait_for(lambda: file("PUT", data=content))
    start_volume_server(kept)

    group.kill(removed)
    addresses = ", ".join(sorted(servers[name] for name in removed))
    text = status_with(f"down and still hold data: {addresses}.", "no intact replica is available")
    for part in "helm rollback", "restore the replica count", "claims still hold the data":
        assert part in text, text
    before_abandonment = text[: text.index("abandon")].splitlines()[-1]
    assert "back" in before_abandonment and "Only if" in before_abandonment, text

    for name in removed:
        start_volume_server(name)
    assert group.wait_for(lambda: file("GET")) == content
    assert "still hold data" not in status_with("state       healthy")
