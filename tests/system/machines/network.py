"""Networks for machines: loopback addresses, or namespaces behind a router that drops chosen packets.

No namespace has a link to the real network.
"""

import ctypes
import os
import random
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
# From the range for benchmarks (RFC 2544).
SUBNET = "198.18.0.0/16"
MTU_BYTES = 9000


def require_success(result: int) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot change the network namespace: {os.strerror(number)}")


@contextmanager
def in_new_namespace() -> Iterator[None]:
    """Moves the calling thread into a new namespace. The threads and processes that it starts stay there."""
    with open("/proc/thread-self/ns/net", "rb") as previous:
        require_success(LIBC.unshare(CLONE_NEWNET))
        try:
            yield
        finally:
            require_success(LIBC.setns(previous.fileno(), CLONE_NEWNET))


class Loopback:
    """Needs no root. Each instance has a random subnet, so concurrent tests can use the same ports."""

    # Not the default, and below the ephemeral range.
    port = 17001

    def __init__(self) -> None:
        subnet = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
        self._addresses = (f"{subnet}.{number}" for number in range(1, 10))

    def attach(self) -> tuple[str, list[str]]:
        return next(self._addresses), []


class Namespace:
    """The calling thread's namespace. It has no name, so it ends with its processes and this object."""

    def __init__(self, cleanups: ExitStack) -> None:
        descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        cleanups.callback(os.close, descriptor)
        self.path = f"/proc/{os.getpid()}/fd/{descriptor}"
        self.enter = ["nsenter", f"--net={self.path}"]

    def run(self, command: str) -> str:
        return subprocess.check_output([*self.enter, *command.split()], text=True)


class Router:
    """Until `cleanups` closes, the calling thread is in the router's namespace, and so are the clients."""

    # The entries of --peers have the default port.
    port = None

    def __init__(self, cleanups: ExitStack) -> None:
        self._cleanups = cleanups
        cleanups.enter_context(in_new_namespace())
        self._namespace = Namespace(cleanups)
        self._addresses: list[str] = []
        with open("/proc/sys/net/ipv4/ip_forward", "w") as setting:
            setting.write("1")
        self._namespace.run("ip link set lo up")
        self._namespace.run("nft add table ip faults")
        self._namespace.run("nft add chain ip faults drops { type filter hook prerouting priority 0 ; }")

    def attach(self) -> tuple[str, list[str]]:
        """Returns the address of a new machine, and the prefix of a command that runs there."""
        number = len(self._addresses) + 1
        link = f"machine{number}"
        address = f"198.18.{number}.2"
        next_hop = f"198.18.{number}.1"
        with in_new_namespace():
            machine = Namespace(self._cleanups)
        self._namespace.run(f"ip link add {link} type veth peer name eth0 netns {machine.path}")
        self._namespace.run(f"ip address add {next_hop}/24 dev {link}")
        self._namespace.run(f"ip link set {link} mtu {MTU_BYTES} up")
        machine.run("ip link set lo up")
        machine.run(f"ip address add {address}/24 dev eth0")
        machine.run(f"ip link set eth0 mtu {MTU_BYTES} up")
        machine.run(f"ip route add {SUBNET} via {next_hop}")
        self._addresses.append(address)
        return address, machine.enter

    def drop(self, match: str) -> None:
        """Drops the packets that fit an nftables match, without a reply."""
        self._namespace.run(f"nft add rule ip faults drops {match} drop")

    def drop_between_machines(self, match: str) -> None:
        """Like `drop`, but the clients still reach every machine."""
        machines = ",".join(self._addresses)
        self.drop(f"ip saddr {{ {machines} }} ip daddr {{ {machines} }} {match}")

    def heal(self) -> None:
        self._namespace.run("nft flush chain ip faults drops")
