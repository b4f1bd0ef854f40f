"""Runs `hay mount` for tests."""

import errno
import os
import signal
import subprocess
from contextlib import contextmanager, suppress

import pytest
from bench import fuse
from bench.processes import Group

from harness import unique
from servers import hay_binary

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can set up this mount")


def environment(key):
    variables = {"HAY_SERVER": key.server.native_url, "HAY_TOKEN": key.token}
    return variables | ({"HAY_CA_FILE": str(key.server.ca_file)} if key.server.ca_file else {})


def traffic(tenant, direction):
    """The body bytes that the gateway has "sent" or "received"."""
    lines = tenant.admin("GET", "../../metrics").text.splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"hay_http_{direction}_bytes_total"))


@contextmanager
def gives(*names):
    """Expects one of these errnos."""
    with pytest.raises(OSError) as caught:
        yield
    assert caught.value.errno in [getattr(errno, name) for name in names], caught.value


class Mount:
    """`mount / NAME` is a path in the mount.

    No signal interrupts a call into a stuck mount, so another process kills the mount after `seconds`.
    """

    def __init__(self, key, path="/", *flags, cache=None, seconds=240):
        self.group = Group(key.server.directory.parent.resolve() / unique("mount"))
        self.root, self.cache = self.group.directory / "files", cache or self.group.directory / "cache"
        self.root.mkdir()
        self.seconds = seconds
        command = [hay_binary(), "mount", path, self.root, "--cache-dir", self.cache, *flags]
        self.group.start("mount", ["timeout", "-sKILL", seconds, *command], environment=environment(key))
        self.process = self.group.processes[0].child
        try:
            self.group.wait_for(lambda: fuse.require_mounted(self.root))
        except BaseException:
            self.close()
            raise

    def __truediv__(self, name):
        return self.root / name

    def log(self):
        return (self.group.directory / "mount.log").read_text()

    def shell(self, script, *arguments):
        """Runs a script in the mount, and returns its output."""
        done = subprocess.run(
            ["sh", "-ec", script, "sh", *map(str, arguments)],
            cwd=self.root,
            env={"PATH": os.environ["PATH"], "HOME": str(self.group.directory)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=self.seconds,
            check=False,
        )
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
        return done.stdout

    def kill(self):
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def close(self):
        self.kill()
        fuse.unmount(self.root)
        log = self.log()
        print(log)
        self.group.remove()
        assert "panicked" not in log
