"""Runs the documented examples with the package installed in a new virtual environment."""

import os
import re
import subprocess
import sysconfig
import venv
from datetime import UTC, datetime

import pytest
from servers import ROOT

SHARING = """
import haystore
nexus = haystore.Client()

nexus.create_symlink(
    source="/tenant:B/shared/report.pdf",
    target="/tenant:A/external/partner-report.pdf",
    permissions=["viewer"]
)
share_ref = nexus.create_share(
    path="/tenant:B/files/data.csv",
    expires_at="{year}-12-31",
    allowed_tenants=["tenant:A", "tenant:C"]
)
nexus.import_shared(
    share_ref=share_ref,
    target_path="/tenant:A/imports/data.csv"
)
nexus.create_namespace(
    path="/shared/consortium",
    members=["tenant:A", "tenant:B", "tenant:C"],
    default_permission="viewer"
)
"""

# Continues the guide's examples.
DATASET_CHECKS = """
assert fs.ls("sales", detail=False) == ["sales/region=east", "sales/region=west"]
assert east["amount"].tolist() == [10, 30]
assert table.sort_by("amount").to_pydict() == sales.to_dict("list")
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    directory = tmp_path_factory.mktemp("venv")
    venv.create(directory, symlinks=True)
    # The pinned third-party packages are reused, so that the test needs no network.
    packages = next(directory.glob("lib/*/site-packages"))
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    python = directory / "bin/python"
    install = ["-I", "-m", "pip", "install", "--quiet", "--no-index", "--no-build-isolation"]
    subprocess.run([python, *install, ROOT / "clients/python"], check=True)
    assert (packages / "haystore/py.typed").exists()
    return python


@pytest.fixture
def run(python, server, tmp_path):
    def run(code, token):
        environment = os.environ | {"HAY_SERVER": server.native_url, "HAY_TOKEN": token}
        return subprocess.check_output([python, "-I", "-c", code], cwd=tmp_path, env=environment, text=True)

    return run


def examples(page):
    return "".join(re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))


def test_sharing_examples(run, server, admin, new_tenant):
    a, b, c = map(new_tenant, "ABC")
    b.write("shared/report.pdf", b"report")
    b.write("files/data.csv", b"data")
    run(SHARING.format(year=datetime.now(UTC).year + 1), server.admin_token)
    assert a.read("external/partner-report.pdf") == b"report"
    assert a.read("imports/data.csv") == b"data"
    admin.write("shared/consortium/plan", b"plan")
    assert c.read("shared/consortium/plan") == b"plan"


def test_readme_example(run, client):
    assert run(examples("README.md"), client.options["token"]) == "b'hello'\n{'notes/hello.txt': b'hello'}\n"


def test_guide_examples_and_partitioned_dataset(run, server, new_tenant):
    new_tenant("acme")
    run(examples("docs/guides/python.md") + DATASET_CHECKS, server.admin_token)
