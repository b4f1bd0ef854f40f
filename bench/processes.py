"""Starts, meters and stops the processes of one system."""

import os
import pwd
import random
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import memory_limit
from .errors import BenchError

START_SECONDS_MAX = 90
STOP_SECONDS_MAX = 10
# Below Linux's ephemeral range, so that no outgoing connection takes a port before its server binds it.
# The Rust tests, which run beside the Python ones, reserve ports from 20,000 on.
_ports = iter(random.sample(range(12_000, 20_000), 2_000))
# A server may not have bound these yet.
_taken_ports: set[int] = set()


def free_port(also_below: int = 0, *, host: str = "127.0.0.1", count: int = 1) -> int:
    """The first of `count` consecutive ports. With `also_below`, the port that is lower by that much is free too."""
    for port in _ports:
        wanted = {*range(port, port + count), port - also_below}
        if wanted & _taken_ports:
            continue
        with ExitStack() as probes, suppress(OSError):
            for each in wanted:
                probes.enter_context(socket.socket()).bind((host, each))
            _taken_ports.update(wanted)
            return port
    raise BenchError("no loopback port between 12000 and 20000 is free")


def free_address(host: str = "127.0.0.1", count: int = 1) -> str:
    return f"{host}:{free_port(host=host, count=count)}"


@dataclass
class Process:
    name: str
    spawn: Callable[[], subprocess.Popen[bytes]]
    child: subprocess.Popen[bytes]
    stop_signal: signal.Signals
    # Whether its CPU time counts towards the reported CPU per request.
    is_metered: bool


class Group:
    """The processes of one system, and the directory that holds their data and logs."""

    def __init__(self, directory: Path, memory_limit_bytes: int = 0) -> None:
        directory.mkdir()
        name = f"{directory.parent.name}-{directory.name}"
        self.control_group = memory_limit.create(name, memory_limit_bytes) if memory_limit_bytes else None
        self.directory = directory
        self.processes: list[Process] = []
        # Files that the processes create outside the directory.
        self.outside_files: list[Path] = []
        # The administrative addresses of running processes, by name.
        self.addresses: dict[str, str] = {}
        # These run once the processes have been removed.
        self.cleanups = ExitStack()

    def start(
        self,
        name: str,
        command: Sequence[object],
        *,
        environment: dict[str, str] | None = None,
        unprivileged: bool = False,
        is_metered: bool = True,
        stop_signal: signal.Signals = signal.SIGKILL,
    ) -> None:
        if self.control_group:
            command = [*memory_limit.entering(self.control_group), *command]
        spawn = partial(self._spawn, name, command, environment or {}, unprivileged)
        self.processes.append(Process(name, spawn, spawn(), stop_signal, is_metered))

    def kill(self, names: Sequence[str]) -> None:
        for name in names:
            (process,) = (process for process in self.processes if process.name == name)
            process.child.kill()
            process.child.wait()
            self.processes.remove(process)
            self.addresses.pop(name, None)

    def shut_down(self) -> None:
        """Stops the processes cleanly."""
        for process in reversed(self.processes):
            process.child.terminate()
            try:
                process.child.wait(START_SECONDS_MAX)
            except subprocess.TimeoutExpired as error:
                raise BenchError(f"{process.name} did not stop within {START_SECONDS_MAX} s") from error

    def restart(self, while_stopped: Callable[[], None]) -> None:
        self.shut_down()
        while_stopped()
        for process in self.processes:
            process.child = process.spawn()

    def run(
        self,
        name: str,
        command: Sequence[object],
        *,
        environment: dict[str, str] | None = None,
        unprivileged: bool = False,
    ) -> None:
        self.start(
            name, command, environment=environment, unprivileged=unprivileged, stop_signal=signal.SIGTERM
        )
        self.processes[-1].child.wait()
        if self.processes.pop().child.returncode != 0:
            raise BenchError(f"{name} failed:\n{self._log_tail(name)}")

    def unprivileged_directory(self, name: str) -> Path:
        directory = self.directory / name
        directory.mkdir()
        if user := _unprivileged_user():
            os.chown(directory, user.pw_uid, user.pw_gid)
        return directory

    def wait_for[T](self, attempt: Callable[[], T]) -> T:
        """Repeats `attempt` until it raises no error."""
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            self.require_running()
            try:
                return attempt()
            except (BenchError, OSError) as error:
                if time.monotonic() > deadline:
                    raise BenchError(f"not ready after {START_SECONDS_MAX} s: {error}") from error
            time.sleep(0.1)

    def require_running(self) -> None:
        for process in self.processes:
            if (status := process.child.poll()) is not None:
                raise BenchError(
                    f"{process.name} exited with status {status}:\n{self._log_tail(process.name)}"
                )

    def cpu_seconds(self, *, metered_only: bool = False, names: Sequence[str] = ()) -> float:
        """CPU time of the processes, or of those named, and of their children, including those that have exited."""
        chosen = [process for process in self.processes if process.name in names or not names]
        roots = {process.child.pid for process in chosen if process.is_metered or not metered_only}
        ticks = 0
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError):
                parent, own_ticks = parse_stat(Path("/proc", pid, "stat").read_bytes())
                if int(pid) in roots or parent in roots:
                    ticks += own_ticks
        return ticks / os.sysconf("SC_CLK_TCK")

    def precise_cpu_seconds(self) -> float:
        """CPU time of the processes without their children. The ticks of `cpu_seconds` are too coarse for idling."""
        self.require_running()
        # This is the id that clock_getcpuclockid(3) returns on Linux. Python lacks that function.
        return sum(time.clock_gettime(~process.child.pid << 3 | 2) for process in self.processes)

    def open_files(self) -> int:
        """The file descriptors of the processes, including sockets."""
        self.require_running()
        return sum(len(os.listdir(f"/proc/{process.child.pid}/fd")) for process in self.processes)

    def reset_peak_memory(self) -> None:
        """Lowers each process's peak to its present resident size."""
        for process in self.processes:
            Path(f"/proc/{process.child.pid}/clear_refs").write_text("5")

    def peak_memory_bytes(self) -> int:
        """The sum of the processes' peak resident sizes, without their children."""
        self.require_running()
        statuses = (Path(f"/proc/{process.child.pid}/status").read_text() for process in self.processes)
        return sum(parse_size_bytes(status, "VmHWM") for status in statuses)

    def remove(self) -> None:
        """Stops the processes without a clean shutdown, and deletes their data."""
        for process in reversed(self.processes):
            process.child.send_signal(process.stop_signal)
            try:
                process.child.wait(STOP_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                os.killpg(process.child.pid, signal.SIGKILL)
                process.child.wait()
        self.cleanups.close()
        if self.control_group:
            self.control_group.rmdir()
        for file in self.outside_files:
            file.unlink(missing_ok=True)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _spawn(
        self, name: str, command: Sequence[object], environment: dict[str, str], unprivileged: bool
    ) -> subprocess.Popen[bytes]:
        user = _unprivileged_user() if unprivileged else None
        with (self.directory / f"{name}.log").open("ab") as log:
            # The caller's variables could configure a server. A separate session keeps Ctrl-C from it.
            return subprocess.Popen(
                [str(word) for word in command],
                cwd=self.directory,
                env={"PATH": os.environ["PATH"], "HOME": str(self.directory), **environment},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                user=user.pw_uid if user else None,
                group=user.pw_gid if user else None,
                extra_groups=[] if user else None,
            )

    def _log_tail(self, name: str) -> str:
        return "\n".join((self.directory / f"{name}.log").read_text(errors="replace").splitlines()[-10:])


def parse_stat(stat: bytes) -> tuple[int, int]:
    """Returns the parent and the CPU ticks from /proc/PID/stat, whose command name may contain any character."""
    fields = stat.rpartition(b")")[2].split()
    return int(fields[1]), sum(map(int, fields[11:15]))


def parse_size_bytes(text: str, name: str) -> int:
    """Returns a field of /proc/PID/status or /proc/meminfo."""
    if match := re.search(rf"^{name}:\s*(\d+) kB$", text, re.MULTILINE):
        return int(match[1]) * 1024
    raise BenchError(f"/proc does not report {name}")


def _unprivileged_user() -> pwd.struct_passwd | None:
    """PostgreSQL refuses to run as root, and nginx's workers leave it."""
    return pwd.getpwnam("nobody") if os.geteuid() == 0 else None
