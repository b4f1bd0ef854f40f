"""Clients that are generated from the served document work."""

import os
import shutil
import subprocess

import pytest

from harness import native
from servers import ROOT

GENERATOR = ROOT / ".cache/openapi-generator/bin"


@pytest.mark.interop
def test_generated_python_client(new_server, tmp_path):
    with new_server(https=False) as server:
        (tmp_path / "openapi.json").write_bytes(
            native(server, server.admin_token, "GET", "openapi.json").content
        )
        environment = {
            "PATH": f"{GENERATOR}:{os.environ['PATH']}:{ROOT / '.cache/java/bin'}",
            # The optimising compiler does not pay off in so short a run.
            "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
            "PYTHONPATH": "client",
            "HAY_SERVER": server.native_url,
            "HAY_TOKEN": server.admin_token,
        }
        generate = "openapi-generator-cli generate -i openapi.json -g python -o client --global-property "
        generate += "apiDocs=false,modelDocs=false,apiTests=false,modelTests=false"
        for command in (generate.split(), ["python", "-B", ROOT / "tests/system/tools/generated_client.py"]):
            subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.DEVNULL, check=True)


@pytest.mark.interop
def test_generated_typescript_client_type_checks(tenant, tmp_path):
    (tmp_path / "openapi.json").write_bytes(tenant.native("GET", "openapi.json").content)
    (tmp_path / "node_modules").symlink_to(ROOT / ".cache/openapi-typescript/lib/node_modules")
    shutil.copy(ROOT / "tests/system/tools/generated_client.ts", tmp_path)
    programs = ":".join(
        f"{ROOT}/.cache/{name}/bin" for name in ("linters", "openapi-typescript", "javascript")
    )
    for command in (
        "openapi-typescript openapi.json -o haystore.ts",
        "tsc --noEmit --strict generated_client.ts",
    ):
        subprocess.run(command.split(), cwd=tmp_path, env={"PATH": programs}, check=True)


def test_every_cursor_has_the_type_of_its_parameter(tenant):
    document = tenant.native("GET", "openapi.json").json()
    for operation in (methods["get"] for methods in document["paths"].values() if "get" in methods):
        if operation["operationId"] == "readPresigned":
            # Its pages are HTML.
            continue
        for after in (parameter for parameter in operation["parameters"] if parameter["name"] == "after"):
            name = operation["responses"]["200"]["content"]["application/json"]["schema"]["$ref"]
            page = document["components"]["schemas"][name.rpartition("/")[2]]
            assert after["schema"]["type"] in page["properties"]["next"]["type"], operation["operationId"]
