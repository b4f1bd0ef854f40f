"""Describes the machine and the programs, and prints progress."""

import os
import platform
import re
import subprocess
import sys
import time
from pathlib import Path

from .errors import BenchError
from .processes import parse_size_bytes
from .results import Setup

# For each program: its name in the report, its argument, and where the version is in its output.
VERSIONS = {
    "hay": ("Haystore", "--version", r"hay (.+)"),
    "baseline": ("baseline Haystore", "--version", r"hay (.+)"),
    "weed": ("SeaweedFS", "version", r"version \S+ (\S+)"),
    "minio": ("MinIO", "--version", r"RELEASE\.([\d-]+)"),
    "rclone": ("rclone", "version", r"rclone v([\d.]+)"),
    "rsync": ("rsync", "--version", r"version (\S+)"),
    "nginx": ("nginx", "-v", r"nginx/(\S+)"),
    "postgres": ("PostgreSQL", "--version", r"\(PostgreSQL\) (\S+)"),
    "wrk": ("wrk", "--version", r"wrk \D*([\d.]+)"),
}
# conda-forge's builds of these programs do not print their version. For each: its name, and its package.
CONDA_PACKAGES = {"mc": ("mc", "minio-client"), "garage": ("Garage", "garage")}

TCP_THRESHOLDS = Path("/proc/sys/net/ipv4/tcp_mem")

_started = time.monotonic()


def progress(message: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - _started), 60)
    print(f"{minutes}:{seconds:02} {message}", file=sys.stderr, flush=True)


def version(program: str, path: Path) -> str:
    """Haystore's version includes the commit from which it was built."""
    if program in CONDA_PACKAGES:
        return _conda_version(path, *CONDA_PACKAGES[program])
    name, argument, pattern = VERSIONS[program]
    try:
        finished = subprocess.run([path, argument], capture_output=True, text=True, check=False)
    except OSError as error:
        raise BenchError(f"cannot run {name} at {path}: {error.strerror}") from error
    if match := re.search(pattern, finished.stdout + finished.stderr):
        return f"{name} {match[1]}"
    raise BenchError(f"{path} does not print a version of {name}; check the path")


def _conda_version(path: Path, name: str, package: str) -> str:
    """Reads the version from the name of the package's record. One that starts with a year is a date."""
    for record in path.parent.parent.glob(f"conda-meta/{package}-*.json"):
        if match := re.search(r"(\d+)\.(\d+)\.(\d+)", record.name):
            separator = "-" if len(match[1]) == 4 else "."
            return f"{name} {separator.join(match.groups())}"
    raise BenchError(f"{name} is not installed at {path}; run `make bench`, which installs it")


def describe(directory: Path, tools: list[str], pairs: int, slice_seconds: int, scale: float) -> Setup:
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    file_system = subprocess.check_output(["df", "--output=fstype", directory], text=True).split()[-1]
    return Setup(
        cpu_model=model[1].strip() if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_bytes=os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        kernel=".".join(platform.release().split(".")[:2]),
        file_system=file_system,
        tools=tools,
        pairs=pairs,
        slice_seconds=slice_seconds,
        scale=scale,
    )


def available_memory_share() -> float:
    text = Path("/proc/meminfo").read_text()
    return parse_size_bytes(text, "MemAvailable") / parse_size_bytes(text, "MemTotal")


def tcp_memory_share() -> float:
    """The memory of all TCP sockets, as a share of the amount at which Linux starts to restrict them."""
    used = re.search(r"^TCP:.* mem (\d+)", Path("/proc/net/sockstat").read_text(), re.MULTILINE)
    # Only the first network namespace shows the thresholds.
    if not used or not TCP_THRESHOLDS.exists():
        return 0
    return int(used[1]) / int(TCP_THRESHOLDS.read_text().split()[1])


def steal_seconds() -> float:
    """CPU time that the hypervisor has given to other machines."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")
