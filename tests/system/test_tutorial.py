"""Runs the commands of docs/tutorial.md in one shell."""

import os
import re
import signal
import subprocess
from contextlib import suppress

import pytest

from machines.network import Loopback
from servers import ROOT, hay_binary

# A command that is marked as refused must fail.
REFUSED = re.compile(r"^(.*?) +# refused$", re.MULTILINE)


def script(network):
    page = (ROOT / "docs/tutorial.md").read_text()
    installation, *blocks = re.findall(r"^```sh\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    # The binary under test takes the place of this step.
    assert installation.startswith("make run")
    text = REFUSED.sub(r"if \1; then exit 1; fi", "".join(blocks))
    return text.replace("127.0.0.", network)


def run(commands, home):
    """Returns what the commands print. The first failure ends them."""
    programs = home / "bin"
    programs.mkdir()
    (programs / "hay").symlink_to(hay_binary())
    (programs / "aws").symlink_to(ROOT / ".cache/awscli/bin/aws")
    environment = {
        "HOME": str(home),
        "PATH": f"{programs}:{os.environ['PATH']}",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    transcript = home / "transcript"
    with transcript.open("w") as output:
        shell = subprocess.Popen(
            ["bash", "-euc", f"trap 'echo \"failed: $BASH_COMMAND\"' ERR\n{commands}"],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        assert shell.wait() == 0
    finally:
        # The servers are in the shell's process group.
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        for file in [*sorted(home.glob("*/machine*.log")), transcript]:
            print(f"--- {file.name}\n{file.read_text()[-8000:]}")
    return transcript.read_text()


@pytest.mark.interop
def test_the_tutorial_works_as_written(tmp_path):
    first_address, _ = Loopback().attach()
    output = run(script(first_address.removesuffix("1")), tmp_path)

    assert output.count("Hello, Haystore\n") == 2
    assert "Sent over HTTP\n" in output
    assert output.count("It was a good year.\n") == 2
    assert "AccessDenied" in output
    assert "Order 1: two bales\nOrder 2: one needle\n" in output
    assert re.search(r" \d+ order-2\.txt$", output, re.MULTILINE), "the first machine lacks the second order"
