"""A machine: an init process with its own namespaces, root file system and cgroup.

Inside, /cluster is the cluster's directory. /etc/kubernetes, /var/log, /mnt/disks and the state of containerd and the
kubelet are directories on the host's disk. All other changes are lost when the machine stops.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from . import host
from .cgroups import Cgroup
from .process import SYSTEM_PATH, ClusterError, run, wait_for

NAMESPACES = ["--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]
PATH = f"/tools/kubernetes/bin:/tools/containerd/usr/bin:{SYSTEM_PATH}"


@dataclass(frozen=True)
class Machine:
    name: str
    cluster_directory: Path
    cgroup: Cgroup

    @property
    def directory(self) -> Path:
        return self.cluster_directory / "machines" / self.name

    def is_on(self) -> bool:
        return self._init() is not None

    def pid(self) -> int:
        """The host's process id of the machine's init."""
        pid = self._init()
        if pid is None:
            raise ClusterError(f"{self.name} is switched off")
        return pid

    def boot(self) -> None:
        """Starts the machine's init, which outlives this process."""
        self.halt()
        log = self.cluster_directory / "logs" / self.name / "boot.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        self.cgroup.create()
        script = Path(__file__).with_name("boot.sh")
        arguments = [script, self.name, self.cluster_directory, host.KUBERNETES, host.CONTAINERD]
        boot = ["unshare", *NAMESPACES, "--fork", "sh", *map(str, arguments), *self.cgroup.directories]
        run(self.cgroup.command(["sh", "-c", 'setsid "$@" </dev/null >"$0" 2>&1 &', str(log), *boot]))
        wait_for(f"{self.name} to boot", lambda: self.is_on() or not self.cgroup.processes(), 0.05)
        if not self.is_on():
            raise ClusterError(f"{self.name} did not boot: {log.read_text().strip()}")

    def halt(self) -> None:
        """Kills all of the machine's processes. Its namespaces and mounts end with them."""
        self.cgroup.remove()
        (self.directory / "init.pid").unlink(missing_ok=True)

    def configure(self, name: str, content: object) -> None:
        """Writes /etc/kubernetes/NAME. Anything but a string is written as JSON."""
        file = self.directory / "etc" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content if isinstance(content, str) else json.dumps(content, indent=2))

    def run(self, argv: Sequence[str], stdin: str = "") -> str:
        """Runs a program inside the machine, and returns its output."""
        enter = ["nsenter", f"--target={self.pid()}", *NAMESPACES, "env", f"PATH={PATH}", "HOME=/run"]
        return run(self.cgroup.command([*enter, *argv]), stdin)

    def start_service(self, argv: Sequence[str]) -> None:
        """Runs a program in the background, and restarts it when it exits. It logs to /var/log/PROGRAM.log."""
        supervise = ["sh", "-c", 'while :; do "$@"; sleep 1; done', "sh", *argv]
        self.run(["sh", "-c", 'setsid "$@" </dev/null >>"$0" 2>&1 &', f"/var/log/{argv[0]}.log", *supervise])

    def network_command(self, argv: Sequence[str]) -> list[str]:
        """Wraps argv to run with the machine's network and the host's file system."""
        return ["nsenter", f"--target={self.pid()}", "--net", "--", *argv]

    def _init(self) -> int | None:
        try:
            pid = int((self.directory / "init.pid").read_text())
            # The id of a dead init may have been given to another process.
            members = Path(self.cgroup.directories["pids"], "cgroup.procs").read_text().split()
        except (OSError, ValueError):
            return None
        return pid if str(pid) in members else None
