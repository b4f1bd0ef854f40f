"""Runs the command-line clients: hay, rsync and rclone."""

import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from .client import Endpoint
from .errors import BenchError

# A client that takes longer fails its row.
COMMAND_SECONDS_MAX = 300


def environment(endpoint: Endpoint) -> dict[str, str]:
    """Directs rclone to an S3 endpoint, and hay to a native one."""
    url = f"http://{endpoint.address}"
    if endpoint.s3_key:
        return {
            "RCLONE_S3_ENDPOINT": url,
            "RCLONE_S3_ACCESS_KEY_ID": endpoint.s3_key[0],
            "RCLONE_S3_SECRET_ACCESS_KEY": endpoint.s3_key[1],
            "AWS_EC2_METADATA_DISABLED": "true",
        }
    return {"HAY_SERVER": url, "HAY_TOKEN": endpoint.authorization.removeprefix("Bearer ")}


def run(command: Sequence[object], endpoint: Endpoint, home: Path) -> float:
    """Returns the seconds that the client took. It sees none of the caller's settings."""
    words = [str(word) for word in command]
    started = time.monotonic()
    try:
        subprocess.run(
            words,
            cwd=home,
            env={"HOME": str(home), **environment(endpoint)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=COMMAND_SECONDS_MAX,
            check=True,
        )
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        output = (error.stderr or b"").decode(errors="replace")
        raise BenchError(f"{error}\n{output[-1000:]}") from error
    return time.monotonic() - started
