"""Control groups that limit the memory of a system's processes, including their page cache. Needs root."""

from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")


def create(name: str, limit_bytes: int) -> Path:
    """Returns the directory of the new group, which the caller removes when its processes have exited."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    if own := next((path for _, controllers, path in lines if controllers == "memory"), None):
        group, file = _ROOT / "memory" / own.lstrip("/") / name, "memory.limit_in_bytes"
    else:
        # In version 2, a group that has processes cannot have limited children.
        group, file = _ROOT / name, "memory.max"
    group.mkdir()
    (group / file).write_text(str(limit_bytes))
    return group


def entering(group: Path) -> list[str]:
    """Returns the words to put before a command, so that it runs in `group`."""
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
