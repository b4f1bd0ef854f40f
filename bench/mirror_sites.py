"""Starts two stores of one system, and its mirror between them.

Every mirror runs at the source's site. The relay delays only requests, so a mirror at the target's site would get a
stream of changes without any delay.
"""

from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import commands, relay, servers
from .client import Endpoint, send
from .processes import Group
from .rows import DISTANCE_MS

# The mirrored directory, below each endpoint's prefix.
ROOT = "/mirrored"
# The most entries that every store lists in one page.
LISTED_FILES_MAX = 1_000
# The default of `weed filer.sync`. With its own default, mc would mostly wait for the network.
MC_WORKERS = 32


class Sites(ABC):
    """`source` and `target` reach the stores directly. Directories are named relative to `ROOT`."""

    label: str
    # The keys of the server's program, and of the mirror's if that is another one.
    program_keys: tuple[str, ...]

    def __init__(self, source_group: Group, target_group: Group, programs: dict[str, Path]) -> None:
        self.group = source_group
        self.target_group = target_group
        self.program = programs[self.program_keys[-1]]
        self.relays: list[relay.Relay] = []
        server = programs[self.program_keys[0]]
        # SeaweedFS mostly waits while it starts.
        with ThreadPoolExecutor() as pool:
            target = pool.submit(self.start_store, target_group, server)
            self.source = self.start_store(source_group, server)
        self.target = target.result()

    @property
    def link_bytes(self) -> int:
        return sum(each.bytes for each in self.relays)

    def link_to(self, address: str) -> relay.Relay:
        self.relays.append(relay.delay(self.target_group, address, DISTANCE_MS))
        return self.relays[-1]

    @abstractmethod
    def start_store(self, group: Group, program: Path) -> Endpoint: ...

    @abstractmethod
    def start_mirror(self) -> None: ...

    @abstractmethod
    def rename_at_source(self, old: str, new: str) -> None: ...

    @abstractmethod
    def list_target(self, directory: str) -> bytes:
        """Returns the first page, in the store's own format."""


class HaystoreSites(Sites):
    label = "`hay sync --follow`"
    program_keys = ("hay",)

    def start_store(self, group: Group, program: Path) -> Endpoint:
        return servers.haystore(group, program)

    def start_mirror(self) -> None:
        addresses = {"source": self.source.address, "target": self.link_to(self.target.address).address}
        for name, endpoint in (("source", self.source), ("target", self.target)):
            token = endpoint.authorization.removeprefix("Bearer ")
            profile = self.group.directory / f".config/hay/profiles/{name}.toml"
            profile.parent.mkdir(parents=True, exist_ok=True)
            profile.touch(0o600)
            profile.write_text(f'server = "http://{addresses[name]}"\ntoken = "{token}"\n')
        for words in (f"mkdir {ROOT}", f"failover protect hay:{ROOT} --source source:{ROOT}"):
            commands.run([self.program, *words.split()], self.target, self.group.directory)
        words = f"sync --delete --follow --state mirror.json source:{ROOT} target:{ROOT}"
        self.group.start("mirror", [self.program, *words.split()])

    def rename_at_source(self, old: str, new: str) -> None:
        commands.run(
            [self.program, "mv", f"{ROOT}/{old}", f"{ROOT}/{new}"], self.source, self.group.directory
        )

    def list_target(self, directory: str) -> bytes:
        path = f"/api/nfs/list{ROOT}/{directory}/?limit={LISTED_FILES_MAX}"
        return send(self.target.address, "GET", path, headers={"Authorization": self.target.authorization})


class SeaweedfsSites(Sites):
    label = "`weed filer.sync`"
    program_keys = ("weed",)

    def start_store(self, group: Group, program: Path) -> Endpoint:
        return servers.seaweedfs(group, program)

    def start_mirror(self) -> None:
        address, _, grpc_port = self.target_group.addresses["filer"].rpartition(".")
        http = self.link_to(address)
        grpc = self.link_to(f"127.0.0.1:{grpc_port}")
        path = self.source.prefix + ROOT
        flags = f"-isActivePassive -a={self.group.addresses['filer']} -a.path={path}"
        # Without the proxy, chunks would bypass the relays on their way to the volume server.
        flags += f" -b={http.address}.{grpc.port} -b.path={path} -b.filerProxy"
        self.group.start("mirror", [self.program, "-logtostderr", "filer.sync", *flags.split()])

    def rename_at_source(self, old: str, new: str) -> None:
        self.source.send("POST", f"{ROOT}/{new}?mv.from={self.source.prefix}{ROOT}/{old}")

    def list_target(self, directory: str) -> bytes:
        path = f"{self.target.prefix}{ROOT}/{directory}/?limit={LISTED_FILES_MAX}"
        return send(self.target.address, "GET", path, headers={"Accept": "application/json"})


class MinioSites(Sites):
    label = "`mc mirror --watch`"
    program_keys = ("minio", "mc")

    def start_store(self, group: Group, program: Path) -> Endpoint:
        return servers.minio_s3(group, program)

    def start_mirror(self) -> None:
        path = self.source.prefix + ROOT
        environment = commands.mc_alias("source", self.source, self.source.address)
        environment |= commands.mc_alias("target", self.target, self.link_to(self.target.address).address)
        # The flag is only a limit. mc adds GOMAXPROCS workers every four seconds.
        environment["GOMAXPROCS"] = str(MC_WORKERS)
        words = f"mirror --watch --overwrite --remove --max-workers={MC_WORKERS} source{path} target{path}"
        self.group.start("mirror", [self.program, *words.split()], environment=environment)

    def rename_at_source(self, old: str, new: str) -> None:
        """S3 has no rename, so this copies and deletes each object."""
        path = f"source{self.source.prefix}{ROOT}"
        command = [self.program, "mv", "--recursive", f"{path}/{old}/", f"{path}/{new}/"]
        self.group.run(
            "mv", command, environment=commands.mc_alias("source", self.source, self.source.address)
        )

    def list_target(self, directory: str) -> bytes:
        return self.target.send("GET", f"?list-type=2&prefix={ROOT.lstrip('/')}%2F{directory}%2F")


MIRRORS: tuple[type[Sites], ...] = HaystoreSites, SeaweedfsSites, MinioSites
