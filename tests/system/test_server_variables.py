"""`hay server` reads the same variables as the separate roles."""

import re

import pytest
from bench.processes import free_address

from servers import hay_binary
from test_outside_buckets import store

__all__ = ["store"]


def start(store, flags="", **variables):
    store.variables = {"HAY_HTTP": free_address(), "HAY_FREE_SPACE_RESERVE": "0", **variables}
    store.group.start("server", [hay_binary(), "server", *flags.split()], environment=store.variables)


def wait(store, flags=""):
    store.hay(f"wait --pid {store.group.processes[-1].child.pid} {flags}")


def test_each_flag_has_the_variable_that_it_has_in_the_roles(store):
    store.hay("reference-pages .")
    rows = re.findall(
        r"^\| `(--[\w-]+)[^`]*`(?:<br>`(HAY_\w+)`)?.*? \| (.+?) \|",
        (store.directory / "settings.md").read_text(),
        re.MULTILINE,
    )
    of_server = {
        flag: variable for flag, variable, servers in rows if {"server", "all"} & set(servers.split(", "))
    }
    of_roles = {(flag, variable) for flag, variable, servers in rows if variable and servers != "server"}
    assert {("--dir", "HAY_DIR"), ("--replicas", "HAY_REPLICAS"), ("--peers", "HAY_PEERS")} <= of_roles
    assert {
        (flag, variable) for flag, variable in of_roles if of_server.get(flag, variable) != variable
    } == set()


def test_server_and_commands_follow_the_variables(store):
    disks = "--hot-dir d1 --hot-dir d2 --hot-dir d3"
    start(store, disks, HAY_DIR="elsewhere", HAY_REPLICAS="3", HAY_CLUSTER_KEY="for-other-commands")
    wait(store)
    assert '"replicas":3' in store.hay("cluster status --json").stdout
    assert store.variables["HAY_HTTP"] in (store.directory / "elsewhere/credentials.toml").read_text()
    assert not (store.directory / "data").exists()
    assert "HAY_CLUSTER_KEY" in store.log()


@pytest.mark.parametrize(
    ("directory", "variables"),
    [("image", {}), ("variable", {"HAY_DIR": "variable"}), ("file", {"HAY_CONFIG": "file.toml"})],
)
def test_directory_of_the_image_is_only_a_default(store, directory, variables):
    (store.directory / "file.toml").write_text('dir = "file"')
    start(store, "--default-dir image", **variables)
    wait(store, f"--credentials {directory}/credentials.toml")


@pytest.mark.parametrize(
    ("flags", "directory", "variables"),
    [
        ("", "data", {"HAY_DIR": "elsewhere"}),
        ("", "data", {"HAY_CONFIG": "elsewhere.toml"}),
        ("--config first.toml", "first", {"HAY_DIR": "elsewhere"}),
        ("--default-dir first", "first", {"HAY_DIR": "elsewhere"}),
    ],
)
def test_variable_cannot_leave_a_store_behind(store, flags, directory, variables):
    for name in "first", "elsewhere":
        (store.directory / f"{name}.toml").write_text(f'dir = "{name}"')
    store.start(data=directory)
    store.stop()
    store.variables = variables
    store.hay(f"server --http 127.0.0.1:0 {flags}", f"{directory} behind")
    assert not (store.directory / "elsewhere").exists()

    start(store, flags, HAY_DIR=str(store.directory / directory))
    wait(store)
    store.stop()
    start(store, f"{flags} --dir elsewhere", **variables)
    wait(store, "--credentials elsewhere/credentials.toml")
