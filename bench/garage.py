"""Starts a cluster of Garage nodes. Garage has no telemetry."""

import secrets
from functools import partial
from pathlib import Path

from .client import Endpoint
from .processes import Group, free_address

# Garage has no default for the replicas, and recommends three.
CONFIGURATION = """
metadata_dir = "{name}/meta"
data_dir = "{name}/data"
replication_factor = 3
rpc_bind_addr = "{rpc}"
rpc_public_addr = "{rpc}"
rpc_secret = "{secret}"

[s3_api]
api_bind_addr = "{s3}"
s3_region = "us-east-1"
"""


def start(group: Group, program: Path, hosts: list[str]) -> Endpoint:
    secret = secrets.token_hex(32)
    rpc = {f"machine-{n}": free_address(host) for n, host in enumerate(hosts)}
    s3 = [free_address(host) for host in hosts]
    for name, address in zip(rpc, s3, strict=True):
        text = CONFIGURATION.format(name=name, rpc=rpc[name], secret=secret, s3=address)
        (group.directory / f"{name}.toml").write_text(text)
        # By default Garage logs every request, which the other systems do not.
        group.start(name, [program, "-c", f"{name}.toml", "server"], environment={"RUST_LOG": "warn"})

    def administer(command: str) -> None:
        group.wait_for(partial(group.run, "garage", [program, "-c", "machine-0.toml", *command.split()]))

    for n, (name, address) in enumerate(rpc.items()):
        # The key's file is complete once the node answers.
        group.wait_for(partial(group.run, "garage", [program, "-c", f"{name}.toml", "status"]))
        node = (group.directory / name / "meta/node_key.pub").read_bytes().hex()
        if n:
            administer(f"node connect {node}@{address}")
        administer(f"layout assign --zone {name} --capacity 1TB {node}")
    administer("layout apply --version 1")
    key = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
    administer(f"key import --yes {key[0]} {key[1]}")
    administer("bucket create bench")
    administer(f"bucket allow --read --write bench --key {key[0]}")
    return Endpoint(s3[0], "/bench", s3_key=key, other_addresses=tuple(s3[1:]))
