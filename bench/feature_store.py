"""One server with two tenants, on which the section "features" times pieces of work."""

import itertools
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from . import commands, local_files, relay, servers, wrk
from .client import Endpoint
from .coded_store import HEARTBEAT_SECONDS
from .processes import Group
from .rows import BUCKET_DISTANCE_MS, Row
from .store import Store

NAMESPACE = "/shared/team"
# The user's link to the other tenant's directory.
LINK = "/link"
LINKED = "/second"
SETTLE_AFTER_PREPARING_SECONDS_MAX = 5


class Site(Store):
    """The `user` and the `partner` are ordinary keys of two tenants. `endpoint` is the user's S3 bucket."""

    def __init__(
        self, label: str, group: Group, programs: dict[str, Path], pool_file: Path, pool: bytes
    ) -> None:
        super().__init__(label, group, self._start(group, programs["hay"]), pool_file, pool)
        self.programs = programs
        self.user = self._native(self.endpoint)
        self.partner = self._native(servers.second_tenant(self.group, self.endpoint))
        self.numbers = itertools.count()
        # Every command writes its standard output here.
        self.output = self.group.directory / "output"
        self.trees: set[str] = set()
        self.hay("namespace", "create", Path(NAMESPACE).name, "--member=default=editor", caller=self.partner)
        self.hay("namespace", "join", Path(NAMESPACE).name)
        self.hay("permission", "grant", LINKED, "--to=tenant:default", caller=self.partner)
        self.hay("link", f"/tenant:second{LINKED}", LINK)

    def new_name(self) -> str:
        return f"new-{next(self.numbers)}"

    def run(self, endpoint: Endpoint, *command: object) -> None:
        commands.run(command, endpoint, self.group.directory, self.output)

    def hay(self, *words: object, caller: Endpoint | None = None) -> None:
        self.run(caller or self.user, self.programs["hay"], *words)

    def mc(self, *words: object) -> None:
        self.run(self.endpoint, self.programs["mc"], "--quiet", *words)

    def local_tree(self, row: Row) -> Path:
        tree = self.group.directory / "tree"
        if not tree.exists():
            local_files.copy_real_tree(tree, row.files)
        return tree

    def stored_tree(self, row: Row, parent: str = "") -> str:
        """Returns the path of a copy of the local tree."""
        path = f"{parent}/tree"
        if path not in self.trees:
            self.hay("put", "-r", self.local_tree(row), path)
            self.trees.add(path)
        return path

    def _start(self, group: Group, hay: Path) -> Endpoint:
        return servers.haystore_s3(group, hay)

    def _native(self, s3: Endpoint) -> Endpoint:
        assert s3.s3_key
        return Endpoint(self.group.addresses["hay"], "/api/nfs/files", f"Bearer {s3.s3_key[1]}")


class ColdSite(Site):
    """Its cold tier is a second Haystore, behind a relay. No read is promoted."""

    def cold_tree(self, row: Row) -> str:
        if self.trees:
            return self.stored_tree(row)
        path = self.stored_tree(row)
        administrator = servers.haystore_endpoint(self.group, self.user.address)
        # The master learns from heartbeats which volumes have files.
        time.sleep(HEARTBEAT_SECONDS)
        self.hay("volume", "list", "--json", caller=administrator)
        volumes = json.loads(self.output.read_text())["volumes"]
        for volume in (each["id"] for each in volumes if each["needles"]):
            self.hay("volume", "move", volume, "--to=cold", "--wait", caller=administrator)
        return path

    def _start(self, group: Group, hay: Path) -> Endpoint:
        bucket_group = Group(group.directory / "bucket")
        group.cleanups.callback(bucket_group.remove)
        self.bucket = servers.haystore_s3(bucket_group, hay)
        self.bucket_relay = relay.delay(group, self.bucket.address, BUCKET_DISTANCE_MS)
        assert self.bucket.s3_key
        key_id, secret = self.bucket.s3_key
        flags = f"--cold-url s3:/{self.bucket.prefix}/cold --cold-endpoint http://{self.bucket_relay.address}"
        flags += " --cold-credentials env --promote-reads 0"
        environment = {"AWS_ACCESS_KEY_ID": key_id, "AWS_SECRET_ACCESS_KEY": secret}
        return servers.haystore_s3(group, hay, flags.split(), environment)


@dataclass(frozen=True)
class Job:
    """Prepared work. Only `run` is timed."""

    run: Callable[[], object]
    check: Callable[[], object]


class TimedWork(Store):
    """Shares the server of `site`. A slice runs one new job, which counts as one request."""

    job: Job

    def __init__(self, site: Site, prepare: Callable[[Site, Row], Job]) -> None:
        super().__init__(site.label, site.group, site.endpoint, site.pool_file, site.pool)
        self.site = site
        self.prepare = prepare

    def before_slice(self, row: Row) -> None:
        self.job = self.prepare(self.site, row)
        # Truncating a large output would take part of the job's time.
        self.site.output.unlink(missing_ok=True)
        self.settle(SETTLE_AFTER_PREPARING_SECONDS_MAX)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        started = time.monotonic()
        self.job.run()
        return wrk.Summary(1, time.monotonic() - started, p99_us=0), range(0)

    def verify_sample(self, numbers: range, size_bytes: int) -> None:
        self.job.check()
