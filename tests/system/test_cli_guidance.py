"""The command line's defaults and advice."""

import json
import subprocess

import pytest

from harness import Tenant
from servers import Server, hay_binary


@pytest.fixture(scope="module")
def fresh(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("guidance") / "server") as server:
        yield server


def hay(server, line, token=None, status=0):
    """Runs a command, by default as the administrator, and returns all its output."""
    environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": token or server.admin_token}
    options = {"env": environment, "cwd": server.directory, "capture_output": True, "text": True}
    result = subprocess.run([hay_binary(), *line.split()], check=False, timeout=60, **options)
    assert result.returncode == status, (line, result.stderr)
    return result.stdout + result.stderr


def test_mistakes_name_the_next_step(fresh):
    (fresh.directory / "a.txt").write_text("a")
    hay(fresh, "put a.txt /docs/a.txt")
    hay(fresh, "tenant create acme")
    for line, status, advice in [
        ("cp a.txt /x", 3, "`hay put a.txt /x`"),
        ("cp ./data /x", 2, "`hay put -r ./data /x`"),
        ("cp /docs/a.txt .", 2, "`hay get /docs/a.txt .`"),
        ("upload a.txt", 2, "hay put"),
        ("--json upload -r data /x", 2, "hay put"),
        ("download /x", 2, "hay get"),
        ("mb s3://photos", 2, "hay mkdir"),
        (f"--server {fresh.s3_url} ls", 1, "is an S3 endpoint"),
        (f"--server {fresh.s3_url} stat /x", 1, "is an S3 endpoint"),
        ("key create acme laptop --user ann", 3, "`hay user create acme ann`"),
    ]:
        assert advice in hay(fresh, line, status=status), line
    assert "hay put" not in hay(fresh, "cp missing.txt /x", status=3)
    assert "hay user" not in hay(fresh, "key create absent laptop --user ann", status=3)


def test_manager_may_omit_the_tenant(fresh):
    tenant = Tenant(fresh)
    token = tenant.new_user("manager").token
    for line in [
        "user create ann",
        f"user create {tenant.name} --role member bob",
        "user role ann manager",
        "user identity list ann",
        "key create --user ann laptop",
        "key rotate laptop",
        "group create staff",
        "group add staff user:ann user:bob",
        "group remove staff user:bob",
    ]:
        hay(fresh, line, token)
    for kind, name in [("user", "ann"), ("group", "staff"), ("key", "laptop")]:
        listed = hay(fresh, f"{kind} list", token)
        assert name in listed
        assert listed == hay(fresh, f"{kind} list {tenant.name}", token)
    members = json.loads(hay(fresh, "group list staff --json", token))["members"]
    assert [member["member"] for member in members] == ["user:ann"]
    # Here the name is missing, and not the tenant.
    for caller in [token, fresh.admin_token]:
        assert "an argument is missing" in hay(fresh, f"user create {tenant.name}", caller, status=2)


@pytest.mark.parametrize("policy", ["encryption", "chunking"])
def test_policy_of_a_directory_needs_no_final_slash(fresh, policy):
    hay(fresh, f"mkdir /{policy}")
    hay(fresh, f"{policy} set /{policy} content")
    assert hay(fresh, f"{policy} show /{policy}").startswith(f"/{policy}/: content")
