"""Starts the deployments that the S3 tests run against. Every port is on loopback."""

import os
import re
import signal
from pathlib import Path

import requests
from bench.errors import BenchError
from bench.processes import Group, free_address
from bench.servers import start_postgres

ROOT = Path(__file__).resolve().parents[2]
# Virtual-hosted requests name this domain in their Host header. It is never resolved.
DOMAIN = "s3.test"


def hay_binary():
    return Path(os.environ.get("HAY_BINARY", ROOT / "target/quick/static/hay")).resolve()


class Server:
    """`hay server`, or with `postgres` a cluster of two gateways, each with its own filer on one database.

    `flags` go to `hay server` or to the gateways, and `filer_flags` to `hay server` or to the filers.
    `distributed` runs the cluster's filers in the distributed mode.
    """

    def __init__(
        self,
        directory,
        *flags,
        postgres=False,
        distributed=False,
        https=False,
        anonymous=True,
        master_key=True,
        filer_flags=(),
    ):
        self.group = Group(directory)
        self.directory = directory
        self.ca_file = None
        self._commands = {}
        self._mode = "distributed" if distributed else "postgres"
        try:
            flags = [*flags, "--s3-domains", DOMAIN, *(["--s3-anonymous"] if anonymous else [])]
            flags += self._secrets(https, master_key)
            addresses = [(free_address(), free_address()) for _ in range(2 if postgres else 1)]
            scheme = "https" if https else "http"
            self.native_urls = [f"{scheme}://{native}" for native, _ in addresses]
            self.s3_urls = [f"{scheme}://{s3}" for _, s3 in addresses]
            self.native_url, self.s3_url = self.native_urls[0], self.s3_urls[0]
            gateways = [["--http", native, "--s3", s3, *flags] for native, s3 in addresses]
            if postgres:
                self._start_cluster(gateways, filer_flags)
            else:
                self._start("server", ["server", "--dir", "data", *gateways[0], *filer_flags])
            self.admin_token = self.group.wait_for(self._ready_token)
        except BaseException:
            self.close()
            raise

    @property
    def verify(self):
        """The `verify` argument of requests and boto3."""
        return str(self.ca_file) if self.ca_file else True

    def kill(self):
        """Ends all of Haystore's processes with SIGKILL."""
        for process in [p for p in self.group.processes if p.name in self._commands]:
            process.child.send_signal(signal.SIGKILL)
            process.child.wait()
            self.group.processes.remove(process)

    def restart(self, *flags):
        """Starts the killed processes again, with the same data and ports. Each also gets `flags`."""
        for name, (arguments, environment) in list(self._commands.items()):
            self._start(name, [*arguments, *flags], environment)
        self.group.wait_for(self._ready_token)

    def logs(self):
        return "\n".join(log.read_text(errors="replace") for log in sorted(self.directory.glob("*.log")))

    def close(self):
        self.group.remove()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def _secrets(self, https, master_key):
        flags = []
        if master_key:
            self.group.run("new-master-key", [hay_binary(), "encryption", "new-master-key", "master.key"])
            flags += ["--master-key-file", "master.key"]
        if https:
            request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
            ca = f"{request} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign"
            leaf = f"{request} -subj /CN=gateway -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key"
            leaf += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
            for command in (ca, leaf):
                self.group.run("openssl", command.split())
            self.ca_file = self.directory / "ca.crt"
            flags += ["--tls-cert", "tls.crt", "--tls-key", "tls.key"]
        return flags

    def _start(self, name, arguments, environment=None):
        self._commands[name] = (arguments, environment)
        self.group.start(name, [hay_binary(), *arguments], environment=environment)

    def _start_cluster(self, gateways, filer_flags):
        database = {"HAY_POSTGRES_URL": start_postgres(self.group)}
        self.group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        master = free_address()

        def start(role, name, flags, environment=None):
            self._start(name, [role, "--cluster-key", "cluster.key", *flags], environment)

        start("master", "master", ["--dir", "master", "--listen", master, "--replicas", "1"])
        start(
            "volume-server", "volumes", ["--dir", "volumes", "--listen", free_address(), "--masters", master]
        )
        for n, flags in enumerate(gateways):
            filer = free_address()
            own = ["--dir", f"filer-{n}", "--listen", filer, "--path-index-mode", self._mode, *filer_flags]
            start("filer", f"filer-{n}", [*own, "--masters", master], database)
            start("gateway", f"gateway-{n}", [*flags, "--masters", master, "--filers", filer])

    def _ready_token(self):
        for url in self.native_urls:
            requests.get(f"{url}/readyz", verify=self.verify, timeout=10).raise_for_status()
        for file in self.directory.glob("*/credentials.toml"):
            if match := re.search(r'^token *= *"(.+)"', file.read_text(), re.MULTILINE):
                headers = {"Authorization": f"Bearer {match[1]}"}
                url = f"{self.native_url}/api/nfs/tenants"
                response = requests.get(url, headers=headers, verify=self.verify, timeout=10)
                if response.ok or "--refuse-privileged" in response.text:
                    return match[1]
        raise BenchError("the server has written no valid credentials.toml")
