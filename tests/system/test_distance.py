"""Filers that are as far apart as is supported."""

import asyncio
import threading
import tomllib
from contextlib import closing, contextmanager, suppress

import requests
from bench.processes import Group, free_address

from observed import eventually
from servers import hay_binary

ROUND_TRIP_SECONDS = 0.5


async def copy_late(reader, writer):
    """Every piece arrives half a round trip after it was sent."""
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await reader.read(1 << 20):
            loop.call_later(ROUND_TRIP_SECONDS / 2, writer.write, data)
    loop.call_later(ROUND_TRIP_SECONDS / 2, writer.close)


@contextmanager
def distant(targets):
    """Yields an address for each target, which forwards to it with a delay."""

    async def listen(target):
        async def connect(near_reader, near_writer):
            # The handshake of TCP.
            await asyncio.sleep(ROUND_TRIP_SECONDS)
            with closing(near_writer), suppress(OSError):
                far_reader, far_writer = await asyncio.open_connection(*target.split(":"))
                await asyncio.gather(copy_late(near_reader, far_writer), copy_late(far_reader, near_writer))

        return await asyncio.start_server(connect, "127.0.0.1")

    stopped = asyncio.Event()
    with asyncio.Runner() as runner:
        servers = [runner.run(listen(target)) for target in targets]
        thread = threading.Thread(target=runner.run, args=(stopped.wait(),))
        thread.start()
        try:
            yield [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
        finally:
            runner.get_loop().call_soon_threadsafe(stopped.set)
            thread.join()
            for server in servers:
                server.close()


def test_distant_filers_form_a_group_write_their_credentials_and_serve(tmp_path):
    group = Group(tmp_path / "cluster")
    master, gateway, *filers = (free_address() for _ in range(5))

    def start(role, name, flags):
        group.start(name, [hay_binary(), role, "--cluster-key", "cluster.key", *flags.split()])

    def send(method, data=None):
        url, headers = f"http://{gateway}/api/nfs/files/a", {"Authorization": f"Bearer {token}"}
        return requests.request(method, url, headers=headers, data=data, timeout=60)

    with distant(filers) as peers:
        try:
            group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
            start("master", "master", f"--dir master --listen {master} --replicas 1")
            start("volume-server", "volumes", f"--dir volumes --listen {free_address()} --masters {master}")
            for n, (own, peer) in enumerate(zip(filers, peers, strict=True)):
                addresses = f"--listen {own} --advertise {peer} --peers {','.join(peers)} --masters {master}"
                start("filer", f"filer-{n}", f"--dir filer-{n} {addresses}")
            start("gateway", "gateway", f"--http {gateway} --masters {master} --filers {','.join(filers)}")

            files = [group.directory / f"filer-{n}/credentials.toml" for n in range(3)]
            eventually(lambda: all(file.exists() for file in files))
            token = tomllib.loads(files[0].read_text())["token"]
            eventually(lambda: send("PUT", b"far").ok)
            eventually(lambda: send("GET").content == b"far")
        finally:
            group.remove()
