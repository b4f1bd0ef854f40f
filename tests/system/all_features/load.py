"""Runs all clients, each in a thread."""

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from harness import MIB, Tenant
from observed import eventually

from .interfaces import Interface, Native, Slow
from .noise import NoisyClient, noisy_clients
from .writer import Profile, Writer

# Files that are staged in the metadata, files of one chunk, and a few of several chunks or parts.
SIZES_BYTES = [100, 5000, 20_000, 70_000, 300_000] * 10 + [9 * MIB]
FAST = [Profile(mode, mode, SIZES_BYTES, 40) for mode in ["none", "content", "tenant"]]
# The larger size exceeds the sockets' buffers.
SLOW = [Profile(f"slow-{mode}", mode, [MIB, MIB, 9 * MIB], 2) for mode in ["none", "tenant"]]
# The pause between a client's steps, which limits the growth of the off-site copy.
PAUSE_SECONDS = 0.1


class Load:
    def __init__(self, seed: int, tenant: Tenant, interfaces: Sequence[Interface]) -> None:
        gateways = [Native(tenant, url) for url in tenant.server.native_urls]
        slow = [Slow(tenant, url) for url in tenant.server.native_urls]
        self._fast = [Writer(seed, profile, interfaces, gateways) for profile in FAST]
        self.writers = self._fast + [Writer(seed, profile, slow, gateways) for profile in SLOW]
        self._clients = self.writers + noisy_clients(Tenant(tenant.server), seed)
        self._stop = threading.Event()
        self._threads: list[Future] = []
        tenant.native("PUT", "trash", json={"period_s": 7 * 24 * 3600})
        for writer in self.writers:
            path = writer.model.directory
            tenant.file("PUT", f"{path}/")
            policy = {"path": f"/tenant:{tenant.name}/{path}", "encryption": writer.profile.encryption}
            tenant.admin("PUT", "encryption", json=policy)

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(len(self._clients)) as pool:
            self._threads = [pool.submit(self._run, client) for client in self._clients]
            try:
                yield
            finally:
                self._stop.set()
        self._raise_failure()

    def done(self) -> Counter[str]:
        return sum((client.done.copy() for client in self._clients), Counter())

    def wait_for_writes(self) -> None:
        """Waits for two writes of each fast writer, because the first may have begun before this call."""
        goals = {writer: writer.done["write"] + 2 for writer in self._fast}

        def have_written() -> bool:
            self._raise_failure()
            return all(writer.done["write"] >= goal for writer, goal in goals.items())

        eventually(have_written)

    def _run(self, client: Writer | NoisyClient) -> None:
        while not self._stop.wait(PAUSE_SECONDS):
            client.step()

    def _raise_failure(self) -> None:
        for thread in self._threads:
            if thread.done():
                thread.result()
