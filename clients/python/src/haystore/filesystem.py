"""The fsspec file system `hay://`.

It derives from the synchronous base class, because the asynchronous one does not survive `fork`.
Listings are not cached, so every call sees the writes of other clients.

Repeated slashes and `.` segments are ignored. For a path with `..`, `exists` is false, and reads and writes
raise `InvalidPath`.

- `glob` lists only the directories that can match. Accented letters match both Unicode forms.
- `cat` of a list or pattern, `pipe` of a dictionary, `get` and `put` transfer small files in batches.
- `cp` copies on the server.
- `mv` renames atomically, but merges directories with one rename for each entry. It is refused between
  tenants or namespaces.
- `mv` and `rm` take an existing name such as `a*` literally, not as a pattern.
- `get` warns about each symlink of the mount, and skips it or saves the name of its target as text.
- A file that is open to read is verified chunk by chunk only while it is read in sequence from its start.
- A file that is open to append adds each block of about 8 MiB atomically.
- A transaction commits its files one by one at the end of the block. An exception discards them.
"""

import os
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from glob import has_magic
from stat import S_ISLNK
from typing import Any

from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem
from fsspec.utils import isfilelike, stringify_path

from . import _batch, _batch_write, _moves, errors
from ._download import RangeReader, read_changed, save
from ._glob import NameFilter, unicode_forms
from ._http import is_transient, log
from ._local import LocalFile
from ._manifest import CHUNK_BYTES
from ._pairs import Pair, PairRecorder, can_batch
from ._targets import Targets
from ._unwinding import is_aborting
from ._upload import Destination, Upload
from .client import Client
from .models import Entry, Stat, WriteOptions

Info = dict[str, Any]

# Libraries pass these to any file system.
CACHE_OPTIONS = ("use_listings_cache", "listings_expiry_time", "max_paths")
# Zarr asks for an asynchronous file system, and wraps the result if it is synchronous.
_IGNORED_OPTIONS = (*CACHE_OPTIONS, "asynchronous", "loop", "batch_size", "auto_mkdir")


class HayFileSystem(AbstractFileSystem):
    """Takes the keyword arguments of `Client`. `hay://a/b`, `hay:///a/b` and `/a/b` all name `a/b`."""

    protocol = "hay"

    def __init__(self, **options: Any) -> None:
        super().__init__()
        self.client = Client(
            **{name: value for name, value in options.items() if name not in _IGNORED_OPTIONS}
        )

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(item) for item in path]
        segments = stringify_path(path).removeprefix("hay://").split("/")
        # ".." stays and is refused later, so a name that is joined to a directory cannot lead out of it.
        return "/".join(segment for segment in segments if segment not in ("", "."))

    def info(self, path: str, **_: Any) -> Info:
        path = self._strip_protocol(path)
        return _info(path, self._stat(path))

    def _stat(self, path: str) -> Stat:
        try:
            return self.client.stat(path)
        except errors.NotDirectory as error:
            raise errors.NotFound(str(error)) from None

    # The base class would answer these three with False after an outage or a refused token.

    def exists(self, path: str, **_: Any) -> bool:
        with suppress(errors.InvalidPath):
            return self.client.exists(self._strip_protocol(path))
        return False

    def isdir(self, path: str) -> bool:
        with suppress(errors.InvalidPath):
            return self.client.exists(self._strip_protocol(path) + "/")
        return False

    def isfile(self, path: str) -> bool:
        with suppress(FileNotFoundError, errors.InvalidPath):
            return bool(self.info(path)["type"] == "file")
        return False

    def modified(self, path: str) -> datetime:
        if modified := self.client.stat(self._strip_protocol(path))["modified"]:
            return datetime.fromisoformat(modified)
        raise errors.IsDirectory(f"{path} is a directory, which has no modification time")

    def ls(self, path: str, detail: bool = True, **_: Any) -> list[Any]:
        try:
            infos = list(self._descendants(self._strip_protocol(path), 1, NameFilter()))
        except errors.NotDirectory:
            infos = [self.info(path)]
        return infos if detail else [info["name"] for info in infos]

    def walk(
        self,
        path: str,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        **kwargs: Any,
    ) -> Any:
        def raise_outage(error: OSError) -> None:
            if isinstance(error, errors.HaystoreError) and is_transient(error):
                raise error

        # The base class would omit a directory that it cannot list during an outage.
        handler = raise_outage if on_error == "omit" else on_error
        return super().walk(path, maxdepth, topdown, handler, **kwargs)

    def find(
        self,
        path: str,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        **kwargs: Any,
    ) -> list[str] | dict[str, Info]:
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        try:
            top = self.info(path)
        except FileNotFoundError:
            return {} if detail else []
        infos = [top] if top["name"] else []
        if top["type"] == "directory":
            infos += self._descendants(top["name"], maxdepth, kwargs.get("_name_filter", NameFilter()))
        found = {info["name"]: info for info in infos if withdirs or info["type"] != "directory"}
        return dict(sorted(found.items())) if detail else sorted(found)

    def glob(self, path: str, maxdepth: int | None = None, **kwargs: Any) -> Any:
        path = stringify_path(path)
        # Otherwise `cat` of the listed name "a[1]" would act on "a1".
        if has_magic(path) and "*" not in path and self.exists(path):
            info = self.info(path)
            return {info["name"]: info} if kwargs.get("detail") else [info["name"]]
        found: dict[str, Info] = {}
        for form in unicode_forms(path) if has_magic(path) else [path]:
            names = NameFilter.for_glob(self._strip_protocol(form))
            # The base class passes further options to `find`.
            found |= super().glob(form, maxdepth, _name_filter=names, **kwargs | {"detail": True})
        return dict(sorted(found.items())) if kwargs.get("detail") else sorted(found)

    def _names(self, path: str | list[str]) -> list[str]:
        """Expands patterns, but takes an existing name literally, so that removing "a*" spares "a1"."""
        names: set[str] = set()
        for name in self._strip_protocol([path] if isinstance(path, str | os.PathLike) else list(path)):
            names.update(self.glob(name) if has_magic(name) and not self.exists(name) else [name])
        if path and not names:
            raise errors.NotFound(f"nothing matches {path}")
        return sorted(names)

    def _entries(self, path: str, prefix: str, *, recursive: bool) -> Iterable[Entry]:
        if prefix:
            # A pattern can contain text that no name can. The listing below reports a fault in `path`.
            with suppress(errors.InvalidPath, errors.InvalidArgument, UnicodeEncodeError):
                return list(self.client.list(path, recursive=recursive, prefix=prefix))
        return self.client.list(path, recursive=recursive)

    def _descendants(self, path: str, depth: int | None, names: NameFilter) -> Iterator[Info]:
        for entry in self._entries(path, names.prefix, recursive=depth is None):
            info = _info(entry["path"].strip("/"), entry)
            if depth is not None and not names.accepts(info["name"].rpartition("/")[2]):
                continue
            is_link = entry["type"] in ("symlink", "mount")
            if is_link:
                try:
                    info = self.info(info["name"])
                except FileNotFoundError, errors.Forbidden, errors.LinkRevoked, errors.IsLink:
                    info["type"] = "other"
            yield info
            # A recursive listing stops at links. The server follows only one in a path, so no cycle arises.
            if info["type"] == "directory" and (is_link if depth is None else depth > 1):
                yield from self._descendants(info["name"], depth and depth - 1, names.below())

    def mkdir(self, path: str, create_parents: bool = True, **_: Any) -> None:
        if not create_parents:
            self.info(self._parent(path))
        self.makedirs(path)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        # Creating a root, or the directory that was granted to the caller, is refused even if it exists.
        if not self.isdir(path):
            self.client.mkdir(self._strip_protocol(path), exist_ok=exist_ok)
        elif not exist_ok:
            raise errors.AlreadyExists(f"{path} already exists")

    def rmdir(self, path: str) -> None:
        self.client.delete(self._strip_protocol(path) + "/")

    def rm_file(self, path: str) -> None:
        self.client.delete(self._strip_protocol(path))

    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        if maxdepth is not None:
            super().rm(path, recursive, maxdepth)
            return
        for name in reversed(self._names(path)):
            self.client.delete(name, recursive=recursive)

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        try:
            self.client.copy(self._strip_protocol(path1), self._strip_protocol(path2))
        except errors.IsDirectory:
            if not self.isdir(path1):
                raise
            self.makedirs(path2, exist_ok=True)

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any
    ) -> None:
        """Puts the sources where `cp` would, by atomic renames. A source that ends in "/" means its contents."""
        if maxdepth is not None:
            raise ValueError("mv renames whole directories; omit maxdepth")
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if source == target:
            return
        if isinstance(target, list):
            moves = dict(zip(source if isinstance(source, list) else [source], target, strict=True))
            if len(set(moves.values())) < len(moves):
                raise ValueError(f"several sources would get the same name in {path2}; move them separately")
        elif isinstance(source, list):
            moves = _moves.plan(self._names(source), target, flatten=True)
        elif has_magic(source) and not self.exists(source):
            # "a/**" also matches "a", but means its contents.
            pattern = source.removesuffix("*") if source.split("/")[-1] == "**" else source
            moves = _moves.plan(self._names(pattern), target, flatten=False)
        elif str(path1).endswith("/") and self.isdir(source):
            moves = {source: target}
        elif str(path2).endswith("/") or self.isdir(target):
            moves = _moves.plan([source], target, flatten=True)
        else:
            moves = {source: target}
        for old, new in moves.items():
            _moves.move(self.client, old, new)

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **_: Any) -> bytes:
        return self.client.read(self._strip_protocol(path), start or 0, end)

    def cat(self, path: Any, recursive: bool = False, on_error: Any = "raise", **kwargs: Any) -> Any:
        """Reads several files in batches. Directories that a pattern or `recursive` finds are left out."""
        if "start" in kwargs or "end" in kwargs:
            return super().cat(path, recursive, on_error, **kwargs)
        given = self._strip_protocol(path)
        paths = self.expand_path(path, recursive=recursive, **kwargs) if path != [] else []
        if paths == [given]:
            return self.cat_file(given)
        named = set(given) if isinstance(given, list) and not recursive else set()
        results: dict[str, bytes | Exception] = {}
        for name, result in self.client.read_many(paths, on_error="return"):
            if isinstance(result, errors.IsDirectory) and name not in named:
                continue
            if isinstance(result, bytes) or on_error == "return":
                results[name] = result
            elif on_error != "omit":
                raise result
        return results

    def pipe(self, path: Any, value: Any = None, **kwargs: Any) -> None:
        """Writes the files of a dictionary in batches."""
        is_many = isinstance(path, dict) and all(
            isinstance(data, _batch_write.Data) for data in path.values()
        )
        if self._intrans or not is_many:
            super().pipe(path, value, **kwargs)
            return
        files = ((self._strip_protocol(name), data) for name, data in path.items())
        self.client.write_many(files, **_write_options(kwargs.get("mode"), kwargs))

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **kwargs: Any) -> None:
        if self._intrans:
            with self.open(path, "xb" if mode == "create" else "wb", **kwargs) as file:
                file.write(value)
        else:
            self.client.write(self._strip_protocol(path), value, **_write_options(mode, kwargs))

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Writes small files in batches."""
        recorder = PairRecorder(self)
        recorder.put(lpath, rpath, recursive, maxdepth=maxdepth, **kwargs)
        pairs = [(source, self._strip_protocol(target)) for source, target in recorder.pairs]
        callback.set_size(len(pairs))
        options = _write_options(kwargs.get("mode"), kwargs)
        is_batched = can_batch(pairs) and not self._intrans
        # Writing a file creates its parents. Only "create" needs to know whether they existed.
        parents = (
            {self._parent(target) for _, target in pairs} if is_batched and options["overwrite"] else set()
        )
        small: dict[str, str] = {}
        for source, target in pairs:
            if (
                is_batched
                and os.path.isfile(source)
                and os.path.getsize(source) <= _batch_write.FILE_BYTES_MAX
            ):
                small[target] = source
            elif target in parents and os.path.isdir(source):
                callback.relative_update()
            else:
                callback.relative_update()
                with callback.branched(source, target) as child:
                    self.put_file(source, target, callback=child, **kwargs)
        self._put_small(small, callback, options)

    def _put_small(self, sources: Mapping[str, str], callback: Any, options: WriteOptions) -> None:
        def files() -> Iterator[tuple[str, bytes]]:
            for target, source in sources.items():
                with open(source, "rb") as file:
                    data = b"".join(LocalFile(file).pieces())
                yield target, data

        for target, result in _batch_write.write_many(self.client._http, files(), options):
            if isinstance(result, errors.HaystoreError):
                raise result
            _report_file(callback, sources[target], target, result["size"])

    def put_file(
        self, lpath: str, rpath: str, callback: Any = DEFAULT_CALLBACK, mode: str = "overwrite", **kwargs: Any
    ) -> None:
        if self._intrans or os.path.isdir(lpath):
            super().put_file(lpath, rpath, callback, mode, **kwargs)
            return
        callback.set_size(os.path.getsize(lpath))
        options = _write_options(mode, kwargs)
        self.client.upload(
            lpath,
            self._strip_protocol(rpath),
            progress=callback.relative_update,
            force=kwargs.get("force", False),
            **options,
        )

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """With `recursive` or a pattern, skips the mount's symlinks unless `skip_symlinks=False` is passed."""
        kwargs.setdefault("skip_symlinks", recursive or (isinstance(rpath, str) and has_magic(rpath)))
        recorder = PairRecorder(self)
        recorder.get(rpath, lpath, recursive, maxdepth=maxdepth, **kwargs)
        pairs = recorder.pairs
        callback.set_size(len(pairs))
        has_file_objects = "outfile" in kwargs or any(isfilelike(target) for _, target in pairs)
        targets = Targets()
        if not has_file_objects:
            pairs = targets.without_collisions(pairs)
            if can_batch(pairs):
                pairs = self._get_small(pairs, targets, callback)
        for source, target in callback.wrap(pairs):
            with callback.branched(source, target) as child, targets.writing(source):
                self.get_file(source, target, callback=child, **kwargs)
        targets.raise_failures()

    def _get_small(self, pairs: list[Pair], targets: Targets, callback: Any) -> list[Pair]:
        """Saves directories and small files. Returns the other pairs, including symlinks and failures."""
        others = []
        records = _batch.read_records(self.client._http, (self._strip_protocol(path) for path, _ in pairs))
        for (source, target), (_, record) in zip(pairs, records, strict=True):
            match record:
                case errors.IsDirectory():
                    with targets.writing(source):
                        os.makedirs(target, exist_ok=True)
                    _report_file(callback, source, target, 0)
                case _batch.SmallFile(data, metadata) if not _is_symlink(metadata):
                    with targets.writing(source):
                        os.makedirs(os.path.dirname(target) or ".", exist_ok=True)
                        save([data], target)
                    _report_file(callback, source, target, len(data))
                case _:
                    others.append((source, target))
        return others

    def get_file(
        self,
        rpath: str,
        lpath: Any = None,
        callback: Any = DEFAULT_CALLBACK,
        outfile: Any = None,
        *,
        skip_symlinks: bool = False,
        **_: Any,
    ) -> None:
        path = self._strip_protocol(rpath)
        info = self._stat(path)
        if info["type"] == "file" and _is_symlink(info["metadata"]):
            outcome = "is skipped" if skip_symlinks else "is saved as a file that contains its target"
            warnings.warn(f"the symlink {path} {outcome}; `hay get -r --symlinks` restores it", stacklevel=2)
            if skip_symlinks:
                return
        callback.set_size(info["size"])

        def reported(pieces: Iterable[bytes]) -> Iterator[bytes]:
            for piece in pieces:
                yield piece
                callback.relative_update(len(piece))

        if outfile is not None or isfilelike(lpath):
            (lpath if outfile is None else outfile).writelines(reported(self.client.stream(path)))
        elif info["type"] == "directory":
            os.makedirs(lpath, exist_ok=True)
        else:
            os.makedirs(os.path.dirname(lpath) or ".", exist_ok=True)
            save(reported(piece.data for piece in read_changed(self.client._http, path, lpath)), lpath)

    def _open(self, path: str, mode: str = "rb", **kwargs: Any) -> HayFile:
        # This only reports the conflict early. The commit checks it atomically.
        if mode == "xb" and self.exists(path):
            raise errors.AlreadyExists(f"{path} already exists")
        return HayFile(self, path, mode, **kwargs)


class HayFile(AbstractBufferedFile):
    """A reader sees the version that it opened. A writer's data appears at `close`, unless it appends."""

    DEFAULT_BLOCK_SIZE = CHUNK_BYTES

    def __init__(self, fs: HayFileSystem, path: str, mode: str, **kwargs: Any) -> None:
        self._client = fs.client
        self._is_finished = False
        self._was_written = False
        # A file that is opened during cleanup, such as a crash report, is unaffected by that exception.
        self._earlier_error = sys.exception()
        if mode == "rb":
            self.details = fs.info(path)
            if self.details["type"] != "file":
                raise errors.IsDirectory(f"{path} is a directory")
            # The base class pickles `kwargs`, so an unpickled reader keeps the version.
            etag = kwargs.setdefault("if_match", self.details["etag"])
            self._reader = RangeReader(fs.client._http, path, etag, kwargs.get("size") or self.size)
        elif mode == "ab" and not kwargs.get("autocommit", True):
            raise ValueError(f"cannot append to {path} in a transaction; append after it")
        else:
            self._upload = Upload(Destination(fs.client._http, path, **_write_options(mode, kwargs)))
        super().__init__(fs, path, mode, **kwargs)

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type and self.writable():
            self._abort(error_type)
        self.close()

    def write(self, data: Any) -> Any:
        self._was_written = True
        return super().write(data)

    def close(self) -> None:
        error = sys.exception()
        is_replacing = not self.closed and self.mode in ("wb", "xb")
        if is_replacing and error is not None and error is not self._earlier_error and is_aborting(error):
            self._abort(type(error))
        self._earlier_error = None
        super().close()

    def __del__(self) -> None:
        # pyarrow abandons the file that it has opened if it then rejects the table's schema.
        if not self.closed and self.mode in ("wb", "xb") and not self._was_written:
            log.warning("discarded %s, which was neither written to nor closed", self.path)
            self.discard()
        super().__del__()

    def _abort(self, error_type: type[BaseException]) -> None:
        if not self._is_finished:
            log.warning("discarded the unfinished write to %s after %s", self.path, error_type.__name__)
        self.discard()

    def _fetch_range(self, start: int, end: int) -> bytes:
        return self._reader.read(start, end)

    def _upload_chunk(self, final: bool = False) -> None:
        try:
            if self._upload.is_inherited:
                raise ValueError(f"{self.path} was opened before a fork; open it in the process that writes")
            if self.mode == "ab":
                self._client.append(self.path, self.buffer.getvalue())
                return
            self._upload.write(self.buffer.getvalue())
        except BaseException:
            # Otherwise `close` would store a file that lacks this block.
            self.discard()
            raise
        if final and self.autocommit:
            self.commit()

    def commit(self) -> None:
        if not self.forced:
            self.autocommit = False
            super().close()
        if not self._is_finished:
            with self._upload:
                self._upload.commit()
            self._is_finished = True

    def discard(self) -> None:
        self._is_finished = self.closed = True
        self._upload.close()


def _info(name: str, entry: Mapping[str, Any]) -> Info:
    # Only what listings and HEAD report alike, because fsspec derives cache keys from this.
    info = {"name": name, "type": entry["type"], "size": entry["size"]}
    if entry["type"] == "file":
        info.update(etag=entry["etag"], mtime=int(datetime.fromisoformat(entry["modified"]).timestamp()))
    return info


def _is_symlink(metadata: Mapping[str, str]) -> bool:
    """The mount and rclone store a file's mode in octal, and s3fs in decimal."""
    mode = metadata.get("mode", "")
    for base in (8,) if mode.startswith("0") else (8, 10):
        with suppress(ValueError, OverflowError):
            if S_ISLNK(int(mode, base)):
                return True
    return False


def _report_file(callback: Any, source: str, target: str, size: int) -> None:
    callback.relative_update()
    with callback.branched(source, target) as child:
        child.set_size(size)
        child.relative_update(size)


def _write_options(mode: str | None, kwargs: Mapping[str, Any]) -> WriteOptions:
    return WriteOptions(
        content_type=kwargs.get("content_type"),
        metadata=kwargs.get("metadata"),
        if_match=kwargs.get("if_match"),
        overwrite=mode not in ("create", "xb"),
    )
