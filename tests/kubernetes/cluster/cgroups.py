"""Cgroups (v1). They record which processes belong to the cluster, so nothing else is ever killed."""

import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .process import wait_for

MOUNT_POINT = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class Cgroup:
    """One group in every hierarchy."""

    # The group's directory, by the controllers of the hierarchy, such as "cpu,cpuacct".
    directories: dict[str, str]

    @staticmethod
    def current() -> "Cgroup":
        """The group of this process."""
        directories = {}
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            hierarchy = MOUNT_POINT / controllers.removeprefix("name=")
            if controllers and hierarchy.is_dir():
                directories[controllers] = str(hierarchy / path.lstrip("/"))
        return Cgroup(directories)

    def child(self, name: str) -> "Cgroup":
        return Cgroup({controllers: f"{path}/{name}" for controllers, path in self.directories.items()})

    def create(self, cpu_shares: int = 1024) -> None:
        for controllers, path in self.directories.items():
            directory = Path(path)
            directory.mkdir()
            if "cpu" in controllers.split(","):
                (directory / "cpu.shares").write_text(str(cpu_shares))
            # A new cpuset is empty, and accepts no process until it is filled.
            if "cpuset" in controllers.split(","):
                for name in ("cpuset.cpus", "cpuset.mems"):
                    (directory / name).write_text((directory.parent / name).read_text())

    def command(self, argv: Sequence[str]) -> list[str]:
        """Wraps argv to run in this group, under the process id that the caller sees."""
        script = 'while [ "$1" != -- ]; do echo 0 >"$1/tasks" || exit; shift; done; shift; exec "$@"'
        return ["/bin/sh", "-c", script, "sh", *self.directories.values(), "--", *argv]

    def processes(self) -> set[int]:
        """The processes in this group and below it."""
        found: set[int] = set()
        for directory in self._deepest_first():
            with suppress(OSError):
                found.update(map(int, (directory / "cgroup.procs").read_text().split()))
        return found

    def release(self, pid: int) -> None:
        """Moves a process to the parent group."""
        for path in self.directories.values():
            (Path(path).parent / "cgroup.procs").write_text(str(pid))

    def remove(self) -> None:
        """Kills every process in this group and below it, and removes the groups."""
        wait_for(f"the processes in {min(self.directories.values())} to exit", self._try_remove, 0.05)

    def _try_remove(self) -> bool:
        for pid in self.processes():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for directory in self._deepest_first():
            with suppress(OSError):
                # runc freezes a container while it updates it, and a frozen process does not die.
                if (directory / "freezer.state").exists():
                    (directory / "freezer.state").write_text("THAWED")
                directory.rmdir()
        return not self._deepest_first()

    def _deepest_first(self) -> list[Path]:
        return [Path(found) for path in self.directories.values() for found, _, _ in os.walk(path, topdown=False)]
