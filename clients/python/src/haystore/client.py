"""The client's public methods."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime
from hashlib import sha256
from typing import Any, Literal, Self, Unpack, cast, overload
from urllib.parse import quote

from . import _batch, _batch_write, _diff, _download, errors, models
from ._config import LocalPath, resolve
from ._file_upload import FileUpload
from ._http import Fields, Transport, encode_path, file_route
from ._local import LocalFile
from ._manifest import CHUNK_BYTES
from ._upload import Destination, Upload, creating
from .models import Entry, Permission, TransferStats, WriteOptions

WATCH_WAIT_S = 30
# Added to the timeout of requests whose work grows with the size of a file or tree.
BULK_TIME_S = 60 * 60

_Files = Mapping[str, _batch_write.Data] | Iterable[tuple[str, _batch_write.Data]]


class Client:
    """A connection to Haystore. It can be shared by threads, used after `fork`, and pickled.

    Settings that are not given come from the environment, `./data/credentials.toml` or the profile of
    `hay login`. `server` may list several gateways, separated by commas. `timeout` is the longest silence
    in seconds, and `retries` the number of further attempts after a transient failure.
    """

    def __init__(
        self,
        server: str | None = None,
        token: str | None = None,
        *,
        credentials: LocalPath | None = None,
        profile: str | None = None,
        ca_file: LocalPath | None = None,
        timeout: float = 60,
        retries: int = 8,
    ) -> None:
        self._http = Transport(resolve(server, token, credentials, profile, ca_file), timeout, retries)

    def __repr__(self) -> str:
        return f"Client({','.join(self._http.target.servers)!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._http.close()

    def request(self, method: str, route: str, body: Mapping[str, Any] | None = None, **query: Any) -> Any:
        """Calls a JSON route below /api/nfs/, as in `request("POST", "tenants", {"name": "acme"})`."""
        return self._http.call(method, encode_path(route), body, query=query)

    # Reading

    def read(
        self, path: str, start: int = 0, end: int | None = None, *, if_match: str | None = None
    ) -> bytes:
        """Returns a verified file, or its slice `[start:end]`, of which only the length can be checked."""
        if start == 0 and end is None:
            return b"".join(self.stream(path, if_match=if_match))
        if start < 0 or (end is not None and end <= start):
            stat = self.stat(path)
            if stat["type"] != "file":
                raise errors.IsDirectory(f"{path} is a directory")
            start, end, _ = slice(start, end).indices(stat["size"])
            if end <= start:
                return b""
            if_match = if_match or stat["etag"]
        return _download.read_range(self._http, path, start, end, if_match)

    def stream(self, path: str, *, if_match: str | None = None) -> Iterator[bytes]:
        """Yields a file in verified pieces of up to 8 MiB."""
        return _download.read_verified(self._http, path, if_match)

    def download(
        self,
        path: str,
        local_path: LocalPath,
        *,
        base: LocalPath | None = None,
        stats: TransferStats | None = None,
    ) -> None:
        """Saves a file. The local file appears or changes only when all data has been verified.

        Chunks that the local file `base` has are not fetched. By default, it is the file being replaced.
        """
        sizes: Counter[bool] = Counter()

        def pieces() -> Iterator[bytes]:
            for piece in _download.read_changed(self._http, path, base or local_path):
                sizes[piece.is_reused] += len(piece.data)
                yield piece.data

        _download.save(pieces(), local_path)
        if stats:
            stats.sent_bytes += sizes[False]
            stats.reused_bytes += sizes[True]

    @overload
    def read_many(
        self, paths: Iterable[str], *, on_error: Literal["raise", "omit"] = "raise"
    ) -> Iterator[tuple[str, bytes]]: ...

    @overload
    def read_many(
        self, paths: Iterable[str], *, on_error: Literal["return"]
    ) -> Iterator[tuple[str, bytes | errors.HaystoreError]]: ...

    def read_many(
        self, paths: Iterable[str], *, on_error: str = "raise"
    ) -> Iterator[tuple[str, bytes | errors.HaystoreError]]:
        """Yields each path with its verified data, in order. One request reads up to 512 files.

        `on_error` applies to a file that cannot be read. The failure of a whole request is always raised.
        """
        if isinstance(paths, str):
            raise TypeError("paths is a single string; pass a list, or call read")
        yield from _handle_errors(_batch.read_many(self._http, paths), on_error)

    def stat(self, path: str) -> models.Stat:
        """Describes a file or directory, following a link."""
        return _download.stat(self._http, path)

    def exists(self, path: str) -> bool:
        try:
            self.stat(path)
        except FileNotFoundError, NotADirectoryError:
            return False
        return True

    def list(
        self, path: str = "/", *, recursive: bool = False, prefix: str | None = None, metadata: bool = False
    ) -> Iterator[Entry]:
        """Yields a directory's entries, sorted by path. `prefix` selects its children by name."""
        route = f"list/{encode_path(path)}"
        return self._http.items(route, "entries", recursive=recursive, prefix=prefix, metadata=metadata)

    def diff(
        self,
        old: str,
        new: str,
        *,
        new_client: Client | None = None,
        totals: models.DiffTotals | None = None,
    ) -> Iterator[models.Difference]:
        """Yields what changed between two stored directories, snapshots or files, from their metadata.

        `new_client` is the connection for `new`, if that is in another store.
        """
        return _diff.diff(self._http, old, (new_client or self)._http, new, totals or models.DiffTotals())

    # Writing

    def write(
        self,
        path: str,
        data: bytes | bytearray | memoryview | Iterable[bytes],
        **options: Unpack[WriteOptions],
    ) -> Entry:
        """Stores bytes, an iterable of them or a binary file object atomically, and creates missing parents."""
        if isinstance(data, str):
            raise TypeError(f"the data for {path} is text; encode it, or call upload for a local file")
        if read := getattr(data, "read", None):
            # Iterating over a file would yield lines, which can have any length.
            data = iter(lambda: read(CHUNK_BYTES), b"")
        with Upload(Destination(self._http, path, **options)) as upload:
            for piece in [data] if isinstance(data, bytes | bytearray | memoryview) else data:
                upload.write(piece)
            return upload.commit()

    @overload
    def write_many(
        self, files: _Files, *, on_error: Literal["raise", "omit"] = "raise", **options: Unpack[WriteOptions]
    ) -> Sequence[tuple[str, Entry]]: ...

    @overload
    def write_many(
        self, files: _Files, *, on_error: Literal["return"], **options: Unpack[WriteOptions]
    ) -> Sequence[tuple[str, Entry | errors.HaystoreError]]: ...

    def write_many(
        self, files: _Files, *, on_error: str = "raise", **options: Unpack[WriteOptions]
    ) -> Sequence[tuple[str, Entry | errors.HaystoreError]]:
        """Stores a mapping or pairs of paths and bytes, and returns each path with its entry, in order.

        One request writes up to 512 files. `on_error` applies to a refused file, as in `read_many`.
        """
        pairs = files.items() if isinstance(files, Mapping) else files
        # A generator would write nothing if the caller ignored the result.
        return list(_handle_errors(_batch_write.write_many(self._http, pairs, options), on_error))

    def upload(
        self,
        local_path: LocalPath,
        path: str,
        *,
        progress: Callable[[int], object] | None = None,
        base: str | None = None,
        force: bool = False,
        stats: TransferStats | None = None,
        **options: Unpack[WriteOptions],
    ) -> Entry:
        """Stores a local file. Repeating an interrupted call sends only the missing or changed chunks.

        Chunks that the stored file `base` has are not sent. By default, it is the file being replaced, and
        with `force` there is none. `progress` is called with the size of each piece that is read or reused.
        """
        to = Destination(self._http, path, **options)
        if force and base is not None:
            raise ValueError("force sends the whole file; omit either base or force")
        if base is None and to.overwrite and not force:
            base = path
        with open(local_path, "rb") as file:
            upload = FileUpload(LocalFile(file), to, progress)
            entry = upload.run(base)
        if stats:
            stats.sent_bytes += upload.sent_bytes
            stats.reused_bytes += entry["size"] - upload.sent_bytes
        return entry

    def append(self, path: str, data: bytes) -> Entry:
        """Appends atomically, creating the file if necessary."""
        route, headers = f"{file_route(path)}?append=true", {"X-Haystore-Sha256": sha256(data).hexdigest()}
        return cast(Entry, self._http.call("PATCH", route, data, headers=headers))

    def mkdir(self, path: str, *, exist_ok: bool = True) -> None:
        """Creates a directory and its parents."""
        with creating(path, exist_ok) as headers:
            self._http.call("PUT", file_route(_directory(path)), headers=headers)

    def copy(self, source: str, target: str, *, overwrite: bool = True) -> Entry:
        """Copies a file on the server."""
        with creating(target, overwrite) as headers:
            headers["X-Haystore-Copy-Source"] = "/" + encode_path(source)
            entry = self._http.call("PUT", file_route(target), headers=headers, extra_time_s=BULK_TIME_S)
            return cast(Entry, entry)

    def rename(self, source: str, target: str, *, overwrite: bool = False) -> None:
        """Renames a file or directory atomically, within one tenant or shared namespace."""

        def send(path: str) -> None:
            to = _directory(target) if path.endswith("/") else target
            self.request("POST", "rename", {"from": path, "to": to, "replace": overwrite})

        self._with_either_type(source, send)

    def delete(self, path: str, *, recursive: bool = False, if_match: str | None = None) -> None:
        """Deletes a file, a link or an empty directory, or with `recursive` a whole tree."""

        def send(path: str) -> None:
            is_tree = recursive and path.endswith("/")
            self._http.call(
                "DELETE",
                file_route(path),
                query={"recursive": is_tree},
                headers={"If-Match": if_match},
                extra_time_s=BULK_TIME_S if is_tree else 0,
            )

        if not path:
            raise errors.InvalidPath("the path to delete is empty; name a file or directory")
        self._with_either_type(path, send)

    # Sharing

    def grant(
        self,
        path: str,
        to: str,
        permission: Permission = "viewer",
        *,
        expires_at: str | date | None = None,
        include_earlier: bool = False,
    ) -> None:
        """Gives access to `tenant:NAME`, `user:NAME`, `group:NAME` or `everybody`.

        With `include_earlier`, the grant also opens the path's earlier snapshots and trash items.
        """
        if not path:
            raise errors.InvalidPath('the path to grant is empty; pass "/" to grant the whole tree')
        body = {"path": path, "to": to, "permission": permission, "expires_at": _time(expires_at)}
        self.request("POST", "permissions", {**body, "include_earlier": include_earlier})

    def revoke(self, path: str, to: str, permission: Permission | None = None) -> None:
        self.request("DELETE", "permissions", path=path, to=to, permission=permission)

    def permissions(self, path: str | None = None) -> Iterator[models.Grant]:
        return self._http.items("permissions", "permissions", path=path)

    def is_allowed(self, path: str, permission: Permission = "viewer", *, to: str | None = None) -> bool:
        """Whether `to`, by default the caller, has a permission."""
        checked = self.request("GET", "permissions/check", path=path, permission=permission, to=to)
        return bool(checked["allowed"])

    def create_symlink(
        self, source: str, target: str, permissions: Sequence[Permission] = ("viewer",)
    ) -> models.Link:
        """Creates a link at `target` to another tenant's `source`, granting `permissions` if necessary."""
        if not source:
            raise errors.InvalidPath('the source of the link is empty; pass "/" to share the whole tree')
        body = {"source": source, "target": target, "permissions": permissions}
        return cast(models.Link, self.request("POST", "symlinks", body))

    def create_share(
        self,
        path: str,
        expires_at: str | date | None = None,
        allowed_tenants: Sequence[str] | None = None,
        *,
        password: str | None = None,
        max_imports: int | None = None,
        on_revoke: Literal["withdraw", "keep"] = "withdraw",
    ) -> models.ShareRef:
        """Returns a secret reference for `import_shared`. The server never shows it again."""
        if allowed_tenants is not None and not allowed_tenants:
            raise errors.InvalidArgument("allowed_tenants is empty; name a tenant, or pass None to allow all")
        body = {
            "expires_at": _time(expires_at),
            "allowed_tenants": allowed_tenants,
            "password": password,
            "max_imports": max_imports,
            "on_revoke": on_revoke,
        }
        share = self._with_either_type(
            path, lambda path: self.request("POST", "shares", body | {"path": path})
        )
        reference = models.ShareRef(share["share_ref"])
        reference.id = share["id"]
        return reference

    def import_shared(
        self, share_ref: str, target_path: str, *, password: str | None = None
    ) -> models.Imported:
        """Adds the shared file or directory at `target_path`, without copying data.

        `left_out` counts the skipped files, such as those that were added or changed after the share.
        """
        body = {"share_ref": share_ref, "target_path": target_path, "password": password}
        return cast(models.Imported, self._http.call("POST", "imports", body, extra_time_s=BULK_TIME_S))

    def shares(self) -> Iterator[models.Share]:
        return self._http.items("shares", "shares")

    def revoke_share(self, share_id: str) -> None:
        if share_id.startswith("hays_"):
            # In a URL, the secret would reach the logs of proxies.
            raise errors.InvalidArgument("this is a share's secret reference; pass the share's id")
        self.request("DELETE", f"shares/{share_id}")

    def create_namespace(
        self,
        path: str,
        members: Sequence[str] = (),
        default_permission: Literal["viewer", "editor"] = "viewer",
    ) -> models.Namespace:
        """Creates `/shared/NAME`. Unless the caller is an administrator, each member must then join it."""
        body = {"path": path, "members": members, "default_permission": default_permission}
        return cast(models.Namespace, self.request("POST", "namespaces", body))

    def join_namespace(self, path: str) -> models.Namespace:
        """Accepts the invitation to `/shared/NAME`."""
        name = path.strip("/").removeprefix("shared/")
        return cast(models.Namespace, self.request("POST", f"namespaces/{name}/join"))

    def namespaces(self) -> Iterator[models.Namespace]:
        return self._http.items("namespaces", "namespaces")

    def create_narrow_token(
        self,
        path: str,
        access: models.NarrowAccess,
        *,
        max_size: int | str | None = None,
        expires_in: int | None = None,
    ) -> models.NarrowToken:
        """Returns a token for one file or, with a trailing slash, for a directory and everything below it.

        `write` and `create` need `max_size`, which limits each file. `expires_in` is an hour by default.
        """
        if not path:
            raise errors.InvalidPath('the path of the token is empty; pass "/" for the whole tree')
        body = {"path": path, "access": access, "max_size": max_size, "expires_in": expires_in}
        return cast(models.NarrowToken, self.request("POST", "narrow-tokens", body))

    # Tenants, for provisioners and administrators

    def create_tenant(self, name: str) -> models.Tenant:
        """Creates a tenant, which has no key and no quota yet."""
        return cast(models.Tenant, self.request("POST", "tenants", {"name": name}))

    def tenants(self) -> Iterator[models.Tenant]:
        return self._http.items("tenants", "tenants")

    def delete_tenant(self, tenant: str) -> None:
        """Deletes a tenant with all of its files and keys. Its usage stays in the export."""
        self._http.call("DELETE", f"tenants/{_segment(tenant)}")

    def set_quota(self, tenant: str, **limits: Unpack[models.QuotaLimits]) -> models.Tenant:
        """Replaces the whole quota: a limit that is not given is removed."""
        return cast(models.Tenant, self._http.call("PUT", f"tenants/{_segment(tenant)}/quota", limits))

    def create_key(
        self, tenant: str, name: str, access: models.KeyAccess, *, expires_at: str | date | None = None
    ) -> models.CreatedKey:
        """Creates a key of a tenant. The server never shows its `token` again."""
        body = {"tenant": _required(tenant), "name": name, "access": access, "expires_at": _time(expires_at)}
        return cast(models.CreatedKey, self.request("POST", "keys", body))

    def revoke_key(self, tenant: str, name: str) -> None:
        """Ends a key and its narrow tokens."""
        self._http.call("DELETE", f"keys/{_segment(name)}", query={"tenant": _required(tenant)})

    def export_usage(self, first_day: date, last_day: date) -> Iterator[models.ExportedUsage]:
        """Yields the usage of each tenant, also of deleted ones. The days are in UTC, and both are included."""
        period = {"from": f"{first_day:%Y-%m-%d}", "to": f"{last_day:%Y-%m-%d}"}
        return self._http.items("usage/export", "tenants", **period)

    # Snapshots

    def create_snapshot(self, name: str, path: str) -> models.Snapshot:
        """Pins a directory. The result's `address` is the path under which it can be read."""
        self._run_steps("POST", "snapshots", {"name": name, "path": _directory(path)})
        for snapshot in self.snapshots(path):
            if snapshot["name"] == name:
                return snapshot
        raise errors.NotFound(f"the snapshot {name} was deleted just after its creation")

    def snapshots(self, path: str = "/") -> Iterator[models.Snapshot]:
        """Yields the snapshots of directories at, below or above `path`."""
        return self._http.items("snapshots", "snapshots", path=path)

    def delete_snapshot(self, name: str, path: str = "/") -> None:
        """Deletes a snapshot of the tenant or shared namespace that contains `path`."""
        self._run_steps("DELETE", f"snapshots/{name}", None, path=path)

    def restore(
        self,
        address: str,
        to: str | None = None,
        *,
        existing: Literal["refuse", "keep", "replace"] = "refuse",
    ) -> models.Restored:
        """Restores from a snapshot, the trash or a version, by default to the original path."""
        totals = self._run_steps("POST", "restore", {"from": address, "to": to, "existing": existing})
        return cast(models.Restored, totals)

    # The change feed

    def changes(self, prefix: str = "/", *, after: str | None = None, wait: int = 0) -> models.ChangePage:
        """Returns a page of the changes after a cursor, after "oldest", or by default from now on."""
        query = {"prefix": prefix, "after": after, "wait": wait}
        return cast(models.ChangePage, self._http.call("GET", "changes", query=query, extra_time_s=wait))

    def watch(self, prefix: str = "/", *, after: str | None = None) -> Iterator[models.Change]:
        """Yields changes without end. By default it starts at this call, not at the first iteration."""

        def follow(page: models.ChangePage) -> Iterator[models.Change]:
            while True:
                yield from page["changes"]
                page = self.changes(prefix, after=page["next"], wait=WATCH_WAIT_S)

        return follow(self.changes(prefix, after=after))

    def _with_either_type(self, path: str, send: Callable[[str], Any]) -> Any:
        """Calls a route that needs a trailing slash on directories, which callers may omit."""
        try:
            return send(path)
        except errors.IsDirectory:
            if path.endswith("/") or not self.exists(path + "/"):
                raise
        return send(path + "/")

    def _run_steps(self, method: str, route: str, body: Fields | None, **query: str) -> dict[str, int]:
        totals: Counter[str] = Counter()
        step = "first"
        while step is not None:
            result = self.request(method, route, body, step=step, **query)
            totals.update({name: result[name] for name in models.Restored.__annotations__})
            step = result["next"]
        return dict(totals)


def _handle_errors(results: Iterable[tuple[str, Any]], on_error: str) -> Iterator[tuple[str, Any]]:
    if on_error not in ("raise", "omit", "return"):
        raise ValueError(f"on_error is {on_error!r}; use 'raise', 'omit' or 'return'")
    for path, result in results:
        if not isinstance(result, errors.HaystoreError) or on_error == "return":
            yield path, result
        elif on_error == "raise":
            raise result


def _directory(path: str) -> str:
    return path.removesuffix("/") + "/"


def _required(name: str) -> str:
    """Without a tenant's name, a call would apply to the caller's own tenant."""
    if not name:
        raise errors.InvalidArgument("the name is empty; pass a name or an ID")
    return name


def _segment(name: str) -> str:
    """Encodes a name, so that it cannot select another route."""
    if name in (".", ".."):
        raise errors.InvalidArgument(f"{name!r} is not a name; pass a name or an ID")
    return quote(_required(name), safe="")


def _time(value: str | date | None) -> str | None:
    if isinstance(value, datetime):
        return value.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return value.isoformat() if isinstance(value, date) else value
