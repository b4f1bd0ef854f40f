"""The example of docs/guides/multi-tenant-service.md, set up as the guide says and used in Chromium."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
import requests
from bench.processes import Group, free_address

from harness import MIB
from observed import eventually
from servers import ROOT, hay_binary

PASSWORD = "a long password"
# As HTML, this name would add an element to the page.
NAME = "<img src=x> & more.bin"
# Records the offset of each piece. With a true argument, the pieces after the first never leave the browser.
WATCH_PIECES = """
const send = window.fetch, stalls = arguments[0];
window.offsets = [];
window.fetch = (url, options) => {
    const isLaterPiece = options.method === 'PATCH' && offsets.push(options.headers['Upload-Offset']) > 1;
    return stalls && isLaterPiece ? new Promise(() => {}) : send(url, options);
};"""


@pytest.fixture
def example(new_server, tmp_path):
    address, group = free_address(), Group(tmp_path / "example")
    origin, credentials = f"http://{address}", tmp_path / "backend.toml"
    with ExitStack() as stack:
        stack.callback(group.remove)
        server = stack.enter_context(new_server("--cors-origins", origin, https=False))

        def hay(*arguments):
            administrator = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}
            return subprocess.check_output([hay_binary(), *arguments], env=administrator, text=True).strip()

        hay("tenant", "create", "shop", "--provisioner")
        hay("key", "create", "shop", "backend", "--save", credentials)
        hay("webhook", "target", "set", "shop", f"{origin}/events", "--tenant", "default")
        hay("webhook", "rule", "set", "shop", "/", "--target", "shop", "--all-tenants")
        environment = {
            "PYTHONPATH": str(ROOT / "clients/python/src"),
            "WEBHOOK_SECRET": hay("webhook", "target", "secret", "shop"),
        }
        command = [sys.executable, "-B", ROOT / "examples/multi-tenant-service/main.py", credentials]
        command += ["--database", tmp_path / "service.db"]
        group.start("example", [*command, "--port", address.split(":")[1]], environment=environment)
        group.wait_for(lambda: requests.get(origin, timeout=60))

        def invoices():
            month = ["--invoices", f"{datetime.now(UTC):%Y-%m}"]
            lines = subprocess.check_output([*command, *month], env=environment).splitlines()
            return {invoice["customer"]: invoice for invoice in map(json.loads, lines)}

        yield SimpleNamespace(origin=origin, invoices=invoices)


class Page:
    def __init__(self, browser, origin):
        self.browser, self.origin = browser, origin

    def run(self, script, *arguments):
        return self.browser("execute/sync", script=script, args=arguments)

    def open(self, awaited):
        self.browser("url", url=self.origin)
        self.wait_for(awaited)

    def wait_for(self, text):
        try:
            eventually(lambda: text in self.run("return document.body.innerText"))
        except AssertionError:
            pytest.fail(f"the page lacks {text!r}: {self.run('return document.body.innerText')}")

    def act(self, selector, command, **body):
        [element] = self.browser("element", using="css selector", value=selector).values()
        self.browser(f"element/{element}/{command}", **body)

    def enter(self, route, name):
        self.open("Sign up")
        self.act("[name=name]", "value", text=name)
        self.act("[name=password]", "value", text=PASSWORD)
        self.act(f"[value='{route}']", "click")
        self.wait_for("Sign out")

    def leave(self):
        self.act("#sign-out", "click")
        self.wait_for("Sign up")

    def upload(self, file, stalls):
        self.run(WATCH_PIECES, stalls)
        self.act("#file", "value", text=str(file))


def test_sign_up_resumed_upload_share_event_and_invoice(example, browser, tmp_path):
    file, page = tmp_path / NAME, Page(browser, example.origin)
    file.write_bytes(os.urandom(8 * MIB + 1000))
    page.enter("/sign-up", "bob")
    page.leave()
    page.enter("/sign-up", "ann")

    page.upload(file, stalls=True)
    eventually(lambda: page.run("return offsets") == [0, 8 * MIB])
    page.open("Sign out")
    page.upload(file, stalls=False)
    page.wait_for(f"Uploaded {NAME}")
    assert page.run("return offsets") == [8 * MIB], "a new page with a new token sends only the rest"
    page.wait_for(f"/files/{NAME}")
    assert "ObjectCreated" in page.run("return document.querySelector('#events').innerText")

    page.act("#recipient", "value", text="bob")
    page.act("#files button:last-child", "click")
    page.wait_for(f"Offered {NAME}")
    page.leave()
    page.enter("/sign-in", "bob")
    page.wait_for(f"{NAME} from ann")
    page.act("#offers button", "click")
    page.wait_for("Download")
    assert page.run("return [document.images.length, document.cookie]") == [0, ""]

    def post(route, origin=example.origin, **fields):
        return bob.post(example.origin + route, json=fields, headers={"Origin": origin}, timeout=60)

    with requests.Session() as bob:
        assert post("/overview").status_code == 401
        assert post("/sign-in", name="bob", password="another password").status_code == 400
        assert post("/sign-in", name="bob", password=PASSWORD).ok
        assert (
            requests.get(post("/download", file=NAME).json()["url"], timeout=60).content == file.read_bytes()
        )
        assert post("/upload-token", file="../other").status_code == 400
        assert post("/overview", origin="http://other.test").status_code == 403
        assert post("/events", Records=[]).status_code == 401

    def metered():
        invoices = example.invoices()
        return invoices["bob"]["sent_bytes"] > 8 * MIB and invoices

    invoices = eventually(metered)
    assert set(invoices) == {"ann", "bob"}
    assert invoices["ann"]["requests"] > 0 and invoices["ann"]["sent_bytes"] < MIB
