"""Runs programs and waits for conditions, both with a time limit."""

import shlex
import subprocess
import time
from collections.abc import Callable, Sequence

SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# Long enough for two cores that also run a compiler.
TIMEOUT_SECONDS = 300


class ClusterError(Exception):
    """The cluster cannot do what was asked."""


def run(argv: Sequence[str], stdin: str = "") -> str:
    """Returns a program's output. The program inherits no environment variable, such as a proxy or a KUBECONFIG."""
    try:
        result = subprocess.run(
            argv,
            input=stdin,
            env={"PATH": SYSTEM_PATH},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise ClusterError(f"{shlex.join(argv)} did not finish in {TIMEOUT_SECONDS} s") from None
    if result.returncode != 0:
        raise ClusterError(f"{shlex.join(argv)} exited with status {result.returncode}: {result.stderr.strip()}")
    return result.stdout


def wait_for(what: str, condition: Callable[[], object], interval_seconds: float = 0.5) -> None:
    """Polls until the condition is true. A ClusterError counts as false."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        cause = ""
        try:
            if condition():
                return
        except ClusterError as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise ClusterError(f"waited {TIMEOUT_SECONDS} s for {what}{cause}")
        time.sleep(interval_seconds)
