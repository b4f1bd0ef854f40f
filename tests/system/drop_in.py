"""Starts a server in the drop-in mode for MinIO."""

import tomllib

import requests
from bench.processes import Group, free_address

from harness import Key
from servers import Server, hay_binary


class DropIn(Server):
    """`minio server data` with these variables. `prepare` is a shell command that runs first, as in an entry point."""

    def __init__(self, directory, *, prepare="true", https=False, binary=None, **variables):
        self.group = Group(directory)
        self.directory = directory
        self.ca_file = None
        self._commands = {}
        self._prepare = prepare
        self._native_address, self._s3_address = free_address(), free_address()
        scheme = "https" if https else "http"
        self.native_url, self.s3_url = f"{scheme}://{self._native_address}", f"{scheme}://{self._s3_address}"
        self.native_urls, self.s3_urls = [self.native_url], [self.s3_url]
        try:
            (directory / "minio").symlink_to(binary or hay_binary())
            self._secrets(https, master_key=False)
            self.restart_with(**variables)
        except BaseException:
            self.close()
            raise

    def restart_with(self, **variables):
        """Kills the server, and starts it with these variables. `root` is then the key of its root credentials."""
        server = f"./minio server data --address {self._s3_address} --console-address {self._native_address}"
        self._replace(["sh", "-c", f"{self._prepare} && exec {server}"], variables)
        user = variables.get("MINIO_ROOT_USER", "minioadmin")
        password = variables.get("MINIO_ROOT_PASSWORD") or self._default_password()
        self.root = Key(self, {"name": "minio-root", "access_key_id": user, "token": password})

    def _default_password(self):
        generated = self.directory / "data/.haystore/root-password"
        return generated.read_text().strip() if generated.exists() else "minioadmin"

    def leave(self, **variables):
        """Starts the same store as an ordinary server."""
        addresses = ["--http", self._native_address, "--s3", self._s3_address]
        self._replace(
            [hay_binary(), "server", "--dir", "data/.haystore", "--s3-anonymous", *addresses], variables
        )

    def _replace(self, command, variables):
        self.group.kill([process.name for process in self.group.processes])
        self.group.start("server", command, environment=variables)
        self.admin_token = self.group.wait_for(self._ready_token)

    def _ready_token(self):
        ready = requests.get(f"{self.native_url}/readyz", verify=self.verify, timeout=10)
        # A full store serves reads, but never becomes ready.
        if "is full" not in ready.text:
            ready.raise_for_status()
        return tomllib.loads((self.directory / "data/.haystore/credentials.toml").read_text())["token"]
