"""The command line's short help, and what users type out of habit from other tools."""

import json
import subprocess

import pytest

from harness import Tenant
from servers import hay_binary


@pytest.fixture
def hay(tenant, tmp_path):
    """Returns a function that runs a command as the tenant, and returns its stdout, or its stderr on failure."""
    (tmp_path / "a.txt").write_bytes(b"a" * 2048)
    connection = {"HAY_SERVER": tenant.server.native_url, "HAY_TOKEN": tenant.token, "HOME": str(tmp_path)}
    if tenant.server.ca_file:
        connection["HAY_CA_FILE"] = str(tenant.server.ca_file)

    def run(line, status=0, **variables):
        options = {"env": connection | variables, "cwd": tmp_path, "capture_output": True, "text": True}
        command = [hay_binary(), *line.split()]
        result = subprocess.run(command, check=False, timeout=60, stdin=subprocess.DEVNULL, **options)
        assert result.returncode == status, (line, result.stderr)
        return result.stderr if status else result.stdout

    return run


def test_short_help_fits_on_a_screen(hay):
    for command, omitted in [("", "volume-server"), ("server", "--scrub-every")]:
        short = hay(f"{command} -h")
        assert len(short.splitlines()) <= 24
        assert max(len(line) for line in short.splitlines()) <= 80
        assert "--help" in short
        assert omitted not in short
        assert omitted in hay(f"{command} --help")
        assert omitted in hay(f"help {command}")
        assert omitted in hay("completions bash")
    assert hay("", status=2) == hay("-h")


def test_flags_of_other_tools(hay):
    hay("mkdir -p /d/e")
    hay("put a.txt /d/.a")
    assert hay("ls -la /d").split()[0] == "2048"
    assert hay("ls -lh /d").split()[:2] == ["2.0", "KiB"]
    hay("cp -Rf /d /copy")
    assert hay("ls -R /copy").split() == [".a", "e/"]
    assert hay("du -sh /copy") == hay("du --depth 0 /copy")
    assert hay("du -h /copy") == hay("du /copy")
    for command in ["ls", "du"]:
        assert hay(f"{command} -h") == hay(f"{command} --help")


def test_forced_removal_ignores_only_missing_paths(hay, tenant):
    hay("mkdir /a/x /b/x /c")
    assert "use -r" in hay("rm -f /a", status=2)
    assert "root" in hay("rm -rf /", status=2)
    hay("rm -rf /a", status=4, HAY_TOKEN=tenant.new_key(access="read").token)
    hay("rm -rfn /a /missing")
    hay("rm -r --yes /a /missing", status=3)
    hay("rm -rf /a/*", status=3)
    other = Tenant(tenant.server)
    other.file("PUT", "private", data=b"data")
    hay(f"rm -f /tenant:{other.name}/private", status=3)
    assert hay("ls").split() == ["a/", "b/", "c/"]
    hay("rm -rf /missing /a /a/x")
    hay("rm -fR /b")
    assert json.loads(hay("rm -f --json /missing")) == {"removed": []}
    assert hay("ls").split() == ["c/"]


def test_apply_takes_its_file_after_a_flag(hay, tenant, tmp_path):
    (tmp_path / "store.json").write_text(json.dumps({"tenants": {tenant.name: {"buckets": {"logs": {}}}}}))
    hay("apply -f store.json", HAY_TOKEN=tenant.server.admin_token)
    assert hay("ls").split() == ["logs/"]


def test_status_shows_what_the_caller_may_see(hay, tenant):
    assert "health" in json.loads(hay("status --json", HAY_TOKEN=tenant.server.admin_token))
    assert json.loads(hay("status --json")) == {"server": tenant.server.native_url, "ready": True}
    assert "is ready" in hay("status", HAY_TOKEN=tenant.new_user().token)
    hay("status", status=4, HAY_TOKEN="hay_invalid")


def test_s3_urls_are_refused_with_the_path_to_write(hay, tmp_path):
    (tmp_path / "s3:").mkdir()
    for line, advice in [
        ("cp a.txt s3://b/k", "`hay put a.txt /b/k`"),
        ("cp --recursive s3://logs/d .", "`hay get -r /logs/d .`"),
        ("cp s3://logs/k s3://logs/l", "write /logs/k"),
        ("put a.txt S3://logs/k", "write /logs/k"),
        ("rm -rf s3://logs", "write /logs"),
        ("sync . s3://logs/d/", "write hay:/logs/d/"),
        ("public-link create s3://logs/k", "write /logs/k"),
        ("get /logs/k s3://logs/l", "must be local"),
        ("cat s3://logs/a//b", "`hay ls`"),
        ("ls s3://shared--team", "`hay ls`"),
    ]:
        assert advice in hay(line, status=2), line
    assert hay("ls") == ""
    assert not list((tmp_path / "s3:").iterdir())


def test_profile_may_be_named_s3(hay):
    hay("login --profile s3")
    hay("put a.txt s3:/logs/k")
    assert hay("ls s3:/logs").split() == ["k"]
    assert "s3:/PATH" in hay("ls s3://logs", status=2)


def test_reference_does_not_depend_on_the_environment(hay, tmp_path):
    hay("reference-pages plain")
    hay("reference-pages other", COLUMNS="40", CLICOLOR_FORCE="1", HAY_S3="127.0.0.1:1", HAY_WORKERS="3")
    for name in ["commands.md", "settings.md"]:
        assert (tmp_path / "plain" / name).read_bytes() == (tmp_path / "other" / name).read_bytes()
