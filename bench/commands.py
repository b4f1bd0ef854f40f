"""Runs the command-line clients, such as hay, rsync, rclone and mc."""

import os
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from .client import Endpoint
from .errors import BenchError

# A client that takes longer fails its row.
COMMAND_SECONDS_MAX = 300
# The name under which mc knows the endpoint of `run`.
MC_ALIAS = "server"


def mc_alias(name: str, endpoint: Endpoint, address: str) -> dict[str, str]:
    assert endpoint.s3_key
    return {f"MC_HOST_{name}": f"http://{':'.join(endpoint.s3_key)}@{address}", "MC_UPDATE": "off"}


def environment(endpoint: Endpoint) -> dict[str, str]:
    """Directs rclone and mc to an S3 endpoint, and hay to a native one."""
    url = f"http://{endpoint.address}"
    if endpoint.s3_key:
        return {
            "RCLONE_S3_ENDPOINT": url,
            "RCLONE_S3_ACCESS_KEY_ID": endpoint.s3_key[0],
            "RCLONE_S3_SECRET_ACCESS_KEY": endpoint.s3_key[1],
            "AWS_EC2_METADATA_DISABLED": "true",
            **mc_alias(MC_ALIAS, endpoint, endpoint.address),
        }
    return {"HAY_SERVER": url, "HAY_TOKEN": endpoint.authorization.removeprefix("Bearer ")}


def run(command: Sequence[object], endpoint: Endpoint, home: Path, output: Path = Path(os.devnull)) -> float:
    """Returns the seconds that the client took. It sees none of the caller's settings."""
    words = [str(word) for word in command]
    with output.open("wb") as stdout:
        started = time.monotonic()
        try:
            subprocess.run(
                words,
                cwd=home,
                env={"HOME": str(home), **environment(endpoint)},
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=subprocess.PIPE,
                timeout=COMMAND_SECONDS_MAX,
                check=True,
            )
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            message = (error.stderr or b"").decode(errors="replace")
            raise BenchError(f"{error}\n{message[-1000:]}") from error
        return time.monotonic() - started
