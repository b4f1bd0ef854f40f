"""Operates a test cluster by hand. Run `python3 -m cluster` in tests/kubernetes."""

import argparse
import os
import signal
import sys

from . import Cluster, ClusterError


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m cluster", description="A Kubernetes cluster for tests.")
    actions = parser.add_subparsers(dest="action", required=True)

    def action(name: str, description: str) -> argparse.ArgumentParser:
        subparser = actions.add_parser(name, help=description, description=description)
        subparser.add_argument("directory", help="the cluster's directory")
        return subparser

    up = action("up", "create a cluster")
    up.add_argument("archives", nargs="*", help="images to load, as docker-archive files")
    up.add_argument("--nodes", type=int, default=4)
    action("down", "destroy the cluster, keeping its logs")
    action("run", "run a command, such as kubectl, in the cluster's network").add_argument(
        "command", nargs=argparse.REMAINDER
    )
    action("off", "cut a node's power").add_argument("node")
    action("on", "start a node again").add_argument("node")
    action("load", "load images on every node").add_argument("archives", nargs="+")
    action("add", "add a node")
    return parser.parse_args()


def main(arguments: argparse.Namespace) -> None:
    if arguments.action == "up":
        # An exception makes `create` clean up.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        Cluster.create(arguments.directory, arguments.nodes, arguments.archives)
        return
    cluster = Cluster.attach(arguments.directory)
    match arguments.action:
        case "down":
            cluster.destroy()
        case "run":
            argv = cluster.command(arguments.command or ["sh"])
            # Python ignores this signal, and the command would inherit that.
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            os.execve(argv[0], argv, cluster.environment)
        case "off":
            cluster.switch_off(arguments.node)
        case "on":
            cluster.switch_on(arguments.node)
        case "load":
            for archive in arguments.archives:
                cluster.load_image(archive)
        case "add":
            print(cluster.add_node())


if __name__ == "__main__":
    try:
        main(parse())
    except ClusterError as error:
        sys.exit("\n".join([f"error: {error}", *getattr(error, "__notes__", [])]))
    except KeyboardInterrupt:
        sys.exit(130)
