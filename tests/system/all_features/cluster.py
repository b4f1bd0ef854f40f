"""A cluster with erasure coding and an off-site copy, which can be destroyed and restored."""

import json
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import requests
from bench.client import Endpoint
from bench.processes import free_address

from observed import eventually
from servers import Server, hay_binary

# The fourth volume server receives rebuilt shards.
COUNTS = {"master": 3, "volume-server": 4, "filer": 3, "gateway": 2}
OFFSITE_URL = "s3://bench/site"
# Volumes are coded although they are read, and no promoted copy hides their shards.
TIERING = (
    "--erasure 2+1 --erasure-after 3s --check-every 1s --pressure-percent 99"
    " --demote-below 2000000000 --promote-above 4000000000 --promote-reads 0"
)


def names(role: str) -> list[str]:
    return [f"{role}-{n}" for n in range(COUNTS[role])]


PROCESSES = [name for role in COUNTS for name in names(role)]


class Cluster(Server):
    def __init__(self, directory: Path, bucket: Endpoint) -> None:
        self._addresses = {name: free_address() for name in PROCESSES}
        self._operations = {name: free_address() for name in PROCESSES}
        self._counters_of_killed = Counter()
        self._offsite = {
            "HAY_OFFSITE_ENDPOINT": f"http://{bucket.address}",
            "HAY_OFFSITE_AWS_ACCESS_KEY_ID": bucket.s3_key[0],
            "HAY_OFFSITE_AWS_SECRET_ACCESS_KEY": bucket.s3_key[1],
        }
        # `postgres` only selects `_start_cluster`.
        super().__init__(directory, postgres=True)

    def hay(self, command: str) -> dict:
        environment = {"HAY_SERVER": ",".join(self.native_urls), "HAY_TOKEN": self.admin_token}
        words = [hay_binary(), "--json", *command.split()]
        done = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"hay {command}: {done.stdout}{done.stderr}"
        return json.loads(done.stdout)

    def wait_until_healthy(self) -> None:
        for address in self._operations.values():
            url = f"http://{address}/readyz?for=reads"
            self.group.wait_for(lambda url=url: requests.get(url, timeout=10).raise_for_status())
        self.hay("wait --healthy --timeout 3m")

    def leader(self, role: str) -> str:
        def find() -> list[str]:
            members = self.hay("cluster members")[f"{role}s"]
            leaders = [member["address"] for member in members if member["leader"]]
            return [name for name in names(role) if self._addresses[name] in leaders]

        return eventually(find)[0]

    @contextmanager
    def killed(self, victims: Sequence[str]) -> Iterator[None]:
        self.group.require_running()
        self._counters_of_killed += self._counters(victims)
        self.group.kill(victims)
        yield
        self._start_again(victims)
        self.wait_until_healthy()

    def counters(self) -> Counter[str]:
        """The sum of each counter over all labels and processes, including the killed ones."""
        return self._counters_of_killed + self._counters(PROCESSES)

    def destroy(self) -> None:
        """Leaves only the two key files and the logs."""
        self.group.require_running()
        self.kill()
        for path in self.directory.iterdir():
            if path.is_dir():
                shutil.rmtree(path)

    def run_offsite(self, command: str) -> None:
        words = f"offsite {command} --from {OFFSITE_URL} --cluster-key cluster.key".split()
        self.group.run("offsite", [hay_binary(), *words], environment=self._offsite)

    def restore(self) -> None:
        """Follows "Restore separate roles" in docs/operations/recovery.md."""
        first, *others = names("filer")
        self.run_offsite(f"restore --dir {first} --take-over")
        self._start_again([*names("master"), *names("volume-server"), *names("gateway"), first])
        self.hay("wait")
        self._start_again(others)
        for name in others:
            self._promote(self._addresses[name])

    def _promote(self, address: str) -> None:
        def has_caught_up() -> bool:
            filers = self.hay("cluster members")["filers"]
            return any(filer["address"] == address and filer["lag"] == 0 for filer in filers)

        eventually(has_caught_up)
        self.hay(f"cluster add-filer {address}")

    def _counters(self, processes: Sequence[str]) -> Counter[str]:
        totals = Counter()
        for name in processes:
            text = requests.get(f"http://{self._operations[name]}/metrics", timeout=60).text
            for counter, value in re.findall(r"^(\w+_total)(?:\{.*\})? (\S+)$", text, re.MULTILINE):
                totals[counter] += int(float(value))
        return totals

    def _start_again(self, processes: Sequence[str]) -> None:
        for name in processes:
            self._start(name, *self._commands[name])

    def _start_cluster(self, gateways: list[list[str]], _filer_flags: Sequence[str]) -> None:
        self.group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        masters = ",".join(self._addresses[name] for name in names("master"))
        filers = ",".join(self._addresses[name] for name in names("filer"))

        def start(role: str, name: str, flags: str) -> None:
            flags += f" --cluster-key cluster.key --operations {self._operations[name]}"
            if role != "gateway":
                flags += f" --dir {name} --listen {self._addresses[name]}"
            self._start(name, [role, *flags.split()], self._offsite if role == "filer" else None)

        for name in names("master"):
            start("master", name, f"--peers {masters} --replicas 2 --heal-after 5s {TIERING}")
        for name in names("volume-server"):
            start("volume-server", name, f"--masters {masters} --host {name} --erasure 2+1")
        offsite = f"--offsite-url {OFFSITE_URL} --offsite-every 2s --offsite-base-every 1m"
        for name in names("filer"):
            start("filer", name, f"--masters {masters} --peers {filers} --gc-grace 10s {offsite}")
        peers = f"--masters {masters} --filers {filers}"
        for name, flags in zip(names("gateway"), gateways, strict=True):
            start("gateway", name, f"{' '.join(flags)} {peers} --read-cache-mb 0")
