"""The work of the section "features". Each function prepares one job, and the check of its result.

- Each row has a new `hay server --s3`, and uses an ordinary key. `mc` uses the same server's S3 API.
- Uploads and appends send new random bytes to the native API over one connection. Chunks have 8 MiB, and the
  client gives no hash.
- The files of `cp`, zip, `tree` and `archive` are the first of the machine's /usr/include, repeated if it has
  too few.
- The cold folder's bucket is a second Haystore behind the relay. Promotion is off. rclone downloads the same
  files, as one object each, through that relay.
- For first reads, 16 connections read new files of 4 KiB once each. Another tenant wrote those behind the
  link and in the namespace.
- Commands write their output to a file. Uploads, downloads and archives are compared with their sources,
  first reads by a sample, and copies and listings by their names.
"""

import base64
import json
import os
import re
import tarfile
import zipfile
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection

from . import local_files
from .client import TIMEOUT_SECONDS, Endpoint, respond
from .commands import MC_ALIAS
from .distance import RCLONE_FLAGS
from .errors import BenchError
from .feature_store import LINK, LINKED, NAMESPACE, ColdSite, Job, Site
from .rows import APPENDED_BYTES, APPENDS, KIB, MIB, Row
from .store import Store

CHUNK_BYTES = 8 * MIB
# The bucket holds the files compressed, but not by more than this.
COMPRESSION_RATIO_MAX = 20


class _Connection(HTTPConnection):
    """The user's connection to the native API."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.user.address, timeout=TIMEOUT_SECONDS)
        self.authorization = {"Authorization": site.user.authorization}

    def call(
        self, method: str, target: str, body: bytes | memoryview, headers: dict[str, str] | None = None
    ) -> tuple[bytes, str]:
        """Returns the response's body and its `Location`."""
        answer, response = respond(self, method, target, body, self.authorization | (headers or {}))
        return answer, response.getheader("Location", "")


def _require_same(actual: object, expected: object, subject: str) -> None:
    if actual != expected:
        raise BenchError(f"{subject} differs from what was written")


def _require_stored(site: Site, path: str, content: bytes) -> None:
    _require_same(site.user.send("GET", path), content, path)


def _send_whole(connection: _Connection, path: str, content: memoryview) -> None:
    connection.call("PUT", f"/api/nfs/files{path}", content)


def _send_chunks(connection: _Connection, path: str, content: memoryview) -> None:
    request = json.dumps({"path": path, "total_size": len(content), "chunk_size": CHUNK_BYTES})
    created, _ = connection.call("POST", "/api/nfs/upload/init", request.encode())
    upload = f"/api/nfs/upload/{json.loads(created)['upload_id']}"
    for number, offset in enumerate(range(0, len(content), CHUNK_BYTES)):
        connection.call("PUT", f"{upload}/chunk/{number}", content[offset : offset + CHUNK_BYTES])
    connection.call("POST", f"{upload}/complete", b"")


def _send_tus(connection: _Connection, path: str, content: memoryview, piece_bytes: int) -> None:
    version = {"Tus-Resumable": "1.0.0"}
    metadata = f"path {base64.b64encode(path.encode()).decode()}"
    creation = {"Upload-Length": str(len(content)), "Upload-Metadata": metadata}
    _, upload = connection.call("POST", "/api/tus/", b"", version | creation)
    for offset in range(0, len(content), piece_bytes):
        headers = {"Upload-Offset": str(offset), "Content-Type": "application/offset+octet-stream"}
        connection.call("PATCH", upload, content[offset : offset + piece_bytes], version | headers)


def _upload(site: Site, row: Row, send: Callable[[_Connection, str, memoryview], None]) -> Job:
    path = f"/{site.new_name()}"
    content = os.urandom(row.size_bytes)

    def run() -> None:
        with closing(_Connection(site)) as connection:
            send(connection, path, memoryview(content))

    return Job(run, partial(_require_stored, site, path, content))


def _small_writes(site: Site, method: str, paths: list[str], pieces: list[bytes]) -> None:
    with closing(_Connection(site)) as connection:
        for path, piece in zip(paths, pieces, strict=True):
            connection.call(method, site.user.prefix + path, piece)


def _appends(site: Site, row: Row) -> Job:
    path = f"/{site.new_name()}"
    start = os.urandom(row.size_bytes)
    site.user.send("PUT", path, start)
    pieces = [os.urandom(APPENDED_BYTES) for _ in range(APPENDS)]
    run = partial(_small_writes, site, "PATCH", [f"{path}?append=true"] * APPENDS, pieces)
    return Job(run, partial(_require_stored, site, path, b"".join([start, *pieces])))


def _small_puts(site: Site, row: Row) -> Job:
    paths = [f"/{site.new_name()}" for _ in range(APPENDS)]
    pieces = [os.urandom(APPENDED_BYTES) for _ in range(APPENDS)]
    run = partial(_small_writes, site, "PUT", paths, pieces)
    return Job(run, partial(_require_stored, site, paths[-1], pieces[-1]))


def _require_listed(site: Site, row: Row) -> None:
    """The last command's output must name each file of the tree."""
    names = [path.name for path in site.local_tree(row).rglob("*") if path.is_file()]
    listed = re.split(r"[/\s]+", site.output.read_text())
    if missing := Counter(names) - Counter(listed):
        raise BenchError(f"the listing lacks {min(missing)}")


def _copy(site: Site, row: Row, source_parent: str, target_parent: str) -> Job:
    source = site.stored_tree(row, source_parent)
    target = f"{target_parent}/{site.new_name()}"

    def check() -> None:
        site.hay("ls", "-R", target)
        _require_listed(site, row)

    return Job(partial(site.hay, "cp", "-r", source, target), check)


def _list(site: Site, row: Row, words: list[str]) -> Job:
    return Job(partial(site.hay, *words, site.stored_tree(row)), partial(_require_listed, site, row))


def _require_archived(site: Site, row: Row, members: dict[str, bytes]) -> None:
    tree = site.local_tree(row)
    files = {str(path.relative_to(tree)): path.read_bytes() for path in tree.rglob("*") if path.is_file()}
    _require_same(members, files, "the archive")


def _require_tar(site: Site, row: Row) -> None:
    with tarfile.open(site.output) as archive:
        files = ((member.name, archive.extractfile(member)) for member in archive)
        _require_archived(site, row, {name.removeprefix("./"): file.read() for name, file in files if file})


def _archive(site: Site, row: Row) -> Job:
    return Job(partial(site.hay, "archive", site.stored_tree(row)), partial(_require_tar, site, row))


def _tar(site: Site, row: Row) -> Job:
    run = partial(site.run, site.user, "tar", "-cf", "-", "-C", site.local_tree(row), ".")
    return Job(run, partial(_require_tar, site, row))


def _cold_zip(site: Site, row: Row) -> Job:
    assert isinstance(site, ColdSite)
    path = site.cold_tree(row)
    bytes_before = site.bucket_relay.bytes

    def check() -> None:
        with zipfile.ZipFile(site.output) as archive:
            members = {each.filename: archive.read(each) for each in archive.infolist() if not each.is_dir()}
        _require_archived(site, row, members)
        if site.bucket_relay.bytes - bytes_before < sum(map(len, members.values())) / COMPRESSION_RATIO_MAX:
            raise BenchError("the archive was not read from the bucket")

    return Job(partial(site.hay, "archive", "--format=zip", path), check)


def _rclone_download(site: Site, row: Row) -> Job:
    assert isinstance(site, ColdSite)
    tree = site.local_tree(row)
    objects = f":s3:{site.bucket.prefix}/tree"
    rclone = site.programs["rclone"], "copy", *RCLONE_FLAGS
    site.run(site.bucket, *rclone, tree, objects)
    copy = site.group.directory / site.new_name()
    distant = replace(site.bucket, address=site.bucket_relay.address)
    return Job(
        partial(site.run, distant, *rclone, objects, copy), partial(local_files.require_equal, tree, copy)
    )


def _first_reads(site: Site, row: Row, written_under: str, read_under: str) -> Job:
    """The partner writes the files that are not the user's own. wrk checks each response's status and size."""
    name = site.new_name()

    def directory(caller: Endpoint, parent: str) -> Store:
        endpoint = replace(caller, prefix=f"{caller.prefix}{parent}/{name}")
        return Store(site.label, site.group, endpoint, site.pool_file, site.pool)

    directory(site.partner if written_under else site.user, written_under).fill(row.files, row.size_bytes)
    reader = directory(site.user, read_under)
    reader.files = row.files
    run = partial(reader.read_evenly, row.size_bytes, row.connections)
    return Job(run, partial(reader.verify_sample, range(row.files), row.size_bytes))


def _put_file(site: Site, row: Row, client: str) -> Job:
    path = f"{site.endpoint.prefix}/{site.new_name()}"
    file = site.group.directory / "large"
    content = os.urandom(row.size_bytes)
    file.write_bytes(content)
    run = (
        partial(site.hay, "put", file, path)
        if client == "hay"
        else partial(site.mc, "put", file, MC_ALIAS + path)
    )
    return Job(run, partial(_require_stored, site, path, content))


def _cat(site: Site, row: Row, client: str) -> Job:
    path = f"{site.endpoint.prefix}/{site.new_name()}"
    content = os.urandom(row.size_bytes)
    site.user.send("PUT", path, content)
    run = partial(site.hay, "cat", path) if client == "hay" else partial(site.mc, "cat", MC_ALIAS + path)
    return Job(run, lambda: _require_same(site.output.read_bytes(), content, path))


JOBS: dict[str, Callable[[Site, Row], Job]] = {
    "put": partial(_upload, send=_send_whole),
    "chunked": partial(_upload, send=_send_chunks),
    "tus-5m": partial(_upload, send=partial(_send_tus, piece_bytes=5_000_000)),
    "tus-64k": partial(_upload, send=partial(_send_tus, piece_bytes=64 * KIB)),
    "append": _appends,
    "small-puts": _small_puts,
    "cp-own": partial(_copy, source_parent="", target_parent=""),
    "cp-within": partial(_copy, source_parent=NAMESPACE, target_parent=NAMESPACE),
    "cp-into": partial(_copy, source_parent="", target_parent=NAMESPACE),
    "cold-zip": _cold_zip,
    "rclone": _rclone_download,
    "read-own": partial(_first_reads, written_under="", read_under=""),
    "read-link": partial(_first_reads, written_under=LINKED, read_under=LINK),
    "read-namespace": partial(_first_reads, written_under=NAMESPACE, read_under=NAMESPACE),
    "hay-put": partial(_put_file, client="hay"),
    "mc-put": partial(_put_file, client="mc"),
    "hay-cat": partial(_cat, client="hay"),
    "mc-cat": partial(_cat, client="mc"),
    "tree": partial(_list, words=["tree"]),
    "ls": partial(_list, words=["ls", "-R"]),
    "archive": _archive,
    "tar": _tar,
}
