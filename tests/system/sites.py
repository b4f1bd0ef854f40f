"""Two stores with their profiles, and the mirrors between them. `conftest.py` has the fixture `sites`."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack, closing, contextmanager
from urllib.parse import quote

from harness import Tenant, unique
from observed import eventually, json_lines
from servers import hay_binary
from wire import Wire

# The names differ, so that a path that is sent to the wrong store fails. Both are S3 buckets too.
SIDES = ("source:/data", "target:/copy")
MARKER = "marker"


def tree(key, directory):
    """Maps the paths below a directory to their native ETags. Subdirectories end in a slash, and have None."""
    found, params = {}, {"recursive": "true", "limit": 1000}
    while True:
        page = key.native("GET", f"list/{quote(directory)}/", params=params).json()
        found |= {entry["path"].removeprefix(f"{directory}/"): entry["etag"] for entry in page["entries"]}
        if not page["next"]:
            return {path: etag for path, etag in found.items() if path != MARKER}
        params["after"] = page["next"]


def remove(key, *paths, **options):
    for path in paths:
        key.file("DELETE", path, params={"recursive": "true"} if path.endswith("/") else {}, **options)


class Sites(ExitStack):
    """A new tenant on each server, with the profiles `source` and `target`, and the source's directory `data`."""

    def __init__(self, source_server, target_server, directory):
        super().__init__()
        self.source = Tenant(source_server)
        self.target = Tenant(target_server)
        self.directory = directory
        self.save_profile("source", self.source)
        self.save_profile("target", self.target)
        self.source.s3.create_bucket(Bucket="data")

    def save_profile(self, name, key, url=None):
        settings = {"server": url or key.server.native_url, "token": key.token, "ca_file": key.server.ca_file}
        path = self.directory / f".config/hay/profiles/{name}.toml"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_text("".join(f'{field} = "{value}"\n' for field, value in settings.items() if value))

    def wire(self, name, key=None):
        """Sends later commands for `source` or `target` through a proxy, and returns it."""
        wire = self.enter_context(Wire(key or getattr(self, name), self.directory))
        self.save_profile(name, wire.key, f"http://127.0.0.1:{wire.server_port}")
        return wire

    def spawn(self, *words, **streams):
        """Starts `hay`, for which `hay:` is the source too."""
        env = {"HOME": str(self.directory), "HAY_PROFILE": "source"}
        options = {"cwd": self.directory, "env": env, "stdin": subprocess.DEVNULL, "text": True}
        child = self.enter_context(subprocess.Popen([hay_binary(), *words], **options, **streams))
        self.callback(child.kill)
        return child

    def hay(self, *words, code=0):
        """Runs a command, checks its exit code, and returns its stdout and stderr."""
        child = self.spawn(*words, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        stdout, stderr = child.communicate()
        assert child.returncode == code, (words, stdout, stderr)
        return stdout, stderr

    def sync(self, *flags, sides=SIDES, code=0):
        """Returns the report of one run."""
        stdout, _ = self.hay("sync", "--json", *flags, *sides, code=code)
        return json.loads(stdout)

    def fence_of(self, tenant, path):
        return tenant.native("GET", "fence", params={"path": path}).json()["fence"]

    def fence(self, tenant, path="/copy/", **settings):
        """Creates and fences a directory, unless it has a fence. No request passes a wire."""
        if path != "/":
            tenant.file("PUT", path.lstrip("/"))
        if not self.fence_of(tenant, path):
            fence = {"role": "protected", "id": "test", **settings}
            tenant.native("PUT", "fence", params={"path": path}, json={"fence": fence})

    def as_mirror(self, path="/copy/"):
        """The headers with which the mirror's key can change the fenced target."""
        return {"X-Haystore-Write": f"mirror={self.fence_of(self.target, path)['run']}"}

    def follow(self, *flags, sides=SIDES, state="state.json", fence=True):
        """Starts a mirror, which ends with the test. Fences a target in the profile `source` or `target`."""
        profile, path = sides[1].split(":", 1)
        if fence and profile in ("source", "target"):
            self.fence(getattr(self, profile), f"{path.rstrip('/')}/")
        return self.enter_context(closing(Mirror(self, "--state", state, *flags, *sides)))

    def mirror(self, *flags, **options):
        """Starts a mirror, and waits until it has caught up."""
        mirror = self.follow(*flags, **options)
        mirror.wait_for_status()
        return mirror

    def copied(self):
        return tree(self.target, "copy")

    def assert_equal(self):
        assert self.copied() == tree(self.source, "data")


class Mirror:
    """A process of `hay sync --follow --json`. Its output and totals are those since the last start."""

    def __init__(self, sites, *words):
        self.sites = sites
        self.words = words
        self.stdout = sites.directory / unique("stdout")
        self.stderr = sites.directory / unique("stderr")
        self.start()

    def start(self):
        with self.stdout.open("w") as stdout, self.stderr.open("w") as stderr:
            self.child = self.sites.spawn(
                "sync", "--follow", "--json", *self.words, stdout=stdout, stderr=stderr
            )

    def kill(self):
        assert self.child.poll() is None, self.output()
        self.close()

    def close(self):
        self.child.kill()
        self.child.wait()
        # Pytest shows this if the test fails.
        print(self.output())

    @contextmanager
    def paused(self):
        """Lets changes pile up, without the comparison that a restart brings."""
        self.child.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.child.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        yield
        self.child.send_signal(signal.SIGCONT)

    @contextmanager
    def stopped(self):
        self.kill()
        yield
        self.start()

    def output(self):
        return self.stdout.read_text()[-3000:] + self.stderr.read_text()[-3000:]

    def lines(self):
        """The output of a mirror that must still be running."""
        assert self.child.poll() is None, self.output()
        return json_lines(self.stdout)

    def changes(self):
        changes = [line for line in self.lines() if "action" in line and line["path"] != MARKER]
        return [f"{change['action']} {change['path']}" for change in changes]

    def wait_for_status(self, failing=()):
        """Waits until the last line is a status with these failing paths, and returns it."""

        def find():
            for line in self.lines()[-1:]:
                is_status = "status" in line and (failing or line["status"] == "current")
                return is_status and sorted(line["failing_paths"]) == sorted(failing) and line

        return eventually(find)

    def settle(self, failing=()):
        """Waits until all changes to `data` so far are applied, and returns the status.

        This writes an empty file, which `tree` and `changes` leave out, and waits for it to arrive.
        """
        stamp = unique("stamp")
        eventually(lambda: any("status" in line for line in self.lines()))
        printed = len(self.lines())
        self.sites.source.file("PUT", f"data/{MARKER}", headers={"X-Haystore-Meta-Stamp": stamp})
        eventually(lambda: any(line.get("path") == MARKER for line in self.lines()[printed:]))
        return self.wait_for_status(failing)

    def wait_for_exit(self, code):
        """Checks the exit code, and returns the end of the output."""
        assert self.child.wait(60) == code, self.output()
        return self.output()
