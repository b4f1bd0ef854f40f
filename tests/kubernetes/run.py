"""Runs the Kubernetes test. `make test-kubernetes` calls this."""

# Clients write and read over HTTPS during the scenarios of scenarios.py, and retry only on a closed kept-alive
# connection. Every acknowledged write is read back. Upgrades, key rotation, drains and scaling must fail no
# request. HAY_KEEP=1 leaves the cluster running, for `python3 -m cluster` in this directory to operate or remove.

import argparse
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from cluster import Cluster
from load import Ledger, verify
from release import Release
from scenarios import SCENARIOS, Context, report

NAMES = [scenario.__name__ for scenario in SCENARIOS]
# These scenarios do not need the main release.
STANDALONE = {"single_pod", "machines", "grow", "csi"}


def run_scenarios(arguments: argparse.Namespace) -> None:
    release = Release(Cluster.attach(arguments.directory), "haystore", "ha", arguments.tag, https=True)
    context = Context(release, Ledger())
    for name, scenario in zip(NAMES, SCENARIOS, strict=True):
        if name not in arguments.scenarios:
            continue
        print(f"{time.strftime('%X')} {name}", flush=True)
        try:
            scenario(context)
            if STANDALONE.issuperset(arguments.scenarios):
                continue
            verify(release.endpoint(), context.ledger)
        except Exception as error:
            release.save_logs()
            error.add_note(f"The logs are in {arguments.directory}/logs.")
            error.add_note(f"To repeat it and keep the cluster: HAY_KEEP=1 make test-kubernetes T={name}")
            raise
        report(f"all {len(context.ledger.files)} acknowledged writes are intact")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="where the cluster keeps its disks and logs")
    parser.add_argument("--image", type=Path, help="create the cluster with this archive, instead of using a running one")
    parser.add_argument("--tag", default="test", help="the tag of the image `haystore`")
    parser.add_argument("--scenarios", nargs="*", choices=NAMES, default=[], help="run only these")
    arguments = parser.parse_args()
    arguments.scenarios = arguments.scenarios or NAMES
    if not arguments.image:
        run_scenarios(arguments)
        return 0

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if (arguments.directory / "cgroup.json").exists():
        Cluster.attach(arguments.directory).destroy()
    shutil.rmtree(arguments.directory / "logs", ignore_errors=True)
    cluster = Cluster.create(arguments.directory, nodes=3, images=[arguments.image])
    try:
        # The scenarios run inside the cluster's network, from which they can reach pods and Services.
        argv = [sys.executable, "-B", __file__, str(cluster.directory), f"--tag={arguments.tag}"]
        argv.append("--scenarios")
        if not STANDALONE.issuperset(arguments.scenarios):
            argv.append("install")
        return subprocess.run(cluster.command(argv + arguments.scenarios), check=False).returncode
    finally:
        if not os.environ.get("HAY_KEEP"):
            cluster.destroy()


if __name__ == "__main__":
    sys.exit(main())
