"""Finds the libraries of a cargo build, so that rustc and rustdoc can reuse them."""

import json
import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

from .errors import ToolError


@dataclass(frozen=True)
class Library:
    crate: str
    package: str
    version: str
    source: Path
    file: Path


class Build:
    def __init__(self, root: Path, arguments: list[str]) -> None:
        command = ["sh", "scripts/cargo-quick.sh", "build", "--quiet", *arguments]
        command.append("--message-format=json-render-diagnostics")
        result = subprocess.run(command, cwd=root, stdout=subprocess.PIPE, text=True, check=False)
        if result.returncode != 0:
            raise ToolError("cargo build failed; correct the errors above")
        self._libraries = [
            Library(
                message["target"]["name"],
                *_package_and_version(message["package_id"]),
                source=Path(message["target"]["src_path"]),
                file=Path(file),
            )
            for message in map(json.loads, result.stdout.splitlines())
            if message["reason"] == "compiler-artifact"
            for file in message["filenames"]
            if file.endswith(".rlib")
        ]
        packages = tomllib.loads((root / "Cargo.lock").read_text())["package"]
        self._dependencies = {package["name"]: package.get("dependencies", []) for package in packages}

    def source(self, crate: str) -> Path:
        return self._library(crate).source

    def flags(self, crates: list[str]) -> list[str]:
        """The compiler flags that provide these workspace crates and their direct dependencies."""
        libraries: dict[str, Library] = {}
        for crate in crates:
            libraries[crate] = self._library(crate)
            libraries |= {library.crate: library for library in self._linked_by(libraries[crate])}
        directories = {library.file.parent for library in self._libraries}
        return [
            *(f"-Ldependency={directory}" for directory in sorted(directories)),
            *(f"--extern={crate}={library.file}" for crate, library in libraries.items()),
        ]

    def _library(self, crate: str) -> Library:
        for library in self._libraries:
            if library.crate == crate:
                return library
        raise ToolError(f"cargo did not build {crate}; select hay-http-client or a crate that uses it")

    def _linked_by(self, user: Library) -> list[Library]:
        names = self._dependencies[user.package]
        candidates = [
            library
            for library in self._libraries
            if library.package in names or f"{library.package} {library.version}" in names
        ]
        # Cargo compiles some crates again for build scripts, and does not say which copy is which.
        # A library contains the hashes in the file names of those that it was compiled with.
        contents = user.file.read_bytes()
        return [library for library in candidates if _hash(library.file) in contents]


def _package_and_version(package_id: str) -> tuple[str, str]:
    """Parses `URL#NAME@VERSION`, or `URL/NAME#VERSION`."""
    url, _, fragment = package_id.rpartition("#")
    name, _, version = fragment.rpartition("@")
    return name or url.rpartition("/")[2], version


def _hash(file: Path) -> bytes:
    """Empty for a crate that was selected with `-p`, whose file name has no hash."""
    return file.stem.partition("-")[2].encode()
