"""The cluster's image archives, including the two that Kubernetes itself needs."""

import hashlib
import io
import json
import platform
import shutil
import tarfile
from pathlib import Path

from . import host
from .process import ClusterError

PAUSE_IMAGE = "localhost/pause:test"
DNS_IMAGE = "localhost/coredns:test"


def create_system_images(directory: Path) -> None:
    directory.mkdir()
    build(_next_archive(directory), PAUSE_IMAGE, host.program("catatonit"), ["-P"])
    build(_next_archive(directory), DNS_IMAGE, host.program("coredns"), [])


def add(directory: Path, archive: Path) -> Path:
    """Keeps a copy of an archive, for nodes that start later."""
    try:
        with tarfile.open(archive, "r:") as content:
            content.getmember("manifest.json")
    except (OSError, KeyError, tarfile.TarError) as error:
        raise ClusterError(f"{archive} is not an uncompressed docker-archive: {error}") from None
    return shutil.copyfile(archive, _next_archive(directory))


def _next_archive(directory: Path) -> Path:
    return directory / f"{len(list(directory.iterdir())):04}.tar"


def build(archive: Path, name: str, program: Path, arguments: list[str]) -> None:
    """Writes a docker-archive that holds one statically linked program."""
    layer = _tar({program.name: program.read_bytes()})
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": {"Entrypoint": [f"/{program.name}", *arguments]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    archive.write_bytes(_tar({"layer.tar": layer, **documents}))


def _tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            member.mode = 0o755
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
