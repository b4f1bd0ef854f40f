"""Names that another tenant chose stay text in suggested commands and in listings."""

import re
import subprocess

import pytest

from harness import Tenant, unique
from servers import hay_binary


def hay(key, *words):
    environment = {"HAY_SERVER": key.server.native_url, "HAY_TOKEN": key.token}
    options = {"env": environment, "capture_output": True, "encoding": "utf-8", "timeout": 60}
    result = subprocess.run([hay_binary(), *words], check=False, **options)
    return result.stdout + result.stderr


@pytest.fixture(scope="module")
def server(new_server):
    with new_server(https=False) as server:
        yield server


def shell_words(command, directory):
    """Returns the arguments that `hay` would get if the user pasted the command."""
    script = f"hay() {{ printf '%s\\0' \"$@\"; }}; {command}"
    return subprocess.check_output(["sh", "-c", script], cwd=directory, text=True).split("\0")[:-1]


@pytest.mark.parametrize("ending", [";touch marker", " $(touch marker)", '\'s "$HOME" *'])
def test_suggested_commands_have_a_namespace_as_one_word(tenant, tmp_path, ending):
    name, invited = unique("team") + ending, Tenant(tenant.server)
    path = f"/shared/{name}"
    invited.file("PUT", f"shared/{name}/own", data=b"x")
    tenant.native("POST", "namespaces", json={"path": path, "members": [{"tenant": invited.name}]})

    [move] = re.findall("`(hay mv .*?)`", hay(invited, "namespace", "join", name))
    assert shell_words(move, tmp_path) == ["mv", path, f"{path}.own"]
    hay(invited, *shell_words(move, tmp_path))

    for command in [("mkdir", f"{path}/new"), ("encryption", "show", path)]:
        hints = re.findall("`(hay namespace .*?)`", hay(invited, *command))
        assert hints, command
        for hint in hints:
            assert shell_words(hint, tmp_path)[2:] == [name]
    assert not list(tmp_path.iterdir())


def test_suggested_commands_do_not_read_a_namespace_as_a_flag(tenant, tmp_path):
    name, invited = unique("--server=team"), Tenant(tenant.server)
    path = f"/shared/{name}"
    tenant.native("POST", "namespaces", json={"path": path, "members": [{"tenant": invited.name}]})

    commands = [("shared",), ("mkdir", f"{path}/new"), ("encryption", "show", path)]
    outputs = [hay(invited, *command) for command in commands]
    [join] = {re.search("hay namespace join [^`\n]*", output)[0].strip() for output in outputs}
    hay(invited, *shell_words(join, tmp_path))
    assert name in hay(invited, "ls", "/shared")


def test_listings_escape_direction_overrides_but_not_letters(tenant):
    partner = Tenant(tenant.server)
    tenant.file("PUT", "inbox/שלום", data=b"x")
    tenant.native("POST", "permissions", json={"path": "/inbox", "to": partner.name, "permission": "editor"})
    partner.file("PUT", f"tenant:{tenant.name}/inbox/invoice\u202efdp.exe", data=b"x")

    assert "שלום" in hay(tenant, "ls", "/inbox")
    for command in ["ls -l /inbox", "tree /inbox", "find /inbox", "history /inbox", "audit list"]:
        output = hay(tenant, *command.split())
        assert "invoice\\u{202e}fdp.exe" in output, command
        assert "\u202e" not in output, command
