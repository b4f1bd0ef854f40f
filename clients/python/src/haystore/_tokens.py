"""Keeps a saved token current: rereads its file, and renews a single sign-on.

Renewal shares its lock and its file format with `hay` (clients/http/src/sso.rs).
"""

import json
import logging
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from . import errors
from ._config import Origin, Renewal, Target, read_credentials, read_fields

RENEWAL_PAUSE_MS = 5_000

# Exchanges a ticket for the server's JSON response.
Redeem = Callable[[str], bytes]

log = logging.getLogger("haystore")


class SavedToken:
    """It holds no thread lock, so it survives `fork` and pickling. The file lock also excludes threads."""

    def __init__(self, target: Target, origin: Origin) -> None:
        self._origin = origin
        self._current = target
        # The file's last known content. It is older than `_current` if a renewal could not be saved.
        self._saved: Target | None = None
        self._file_version: tuple[int, ...] = ()
        self._failure: errors.HaystoreError | None = None
        self._retry_ms = 0

    @property
    def is_sign_in(self) -> bool:
        """Whether the token is renewed, always for one user. Renewing a copy would use up a profile's ticket."""
        return self._origin.kind == "profile" and self._current.renewal is not None

    def get(self, redeem: Redeem) -> str:
        """Returns the token to send. A failed renewal is an error only once the old token has expired."""
        if self._origin.kind == "named":
            self._follow_file()
        if self._is_due():
            try:
                with _renewal_lock(self._origin.path):
                    self._renew_if_due(redeem)
            except OSError as error:
                self._record_failure(error)
        current = self._current
        failure = self._failure
        if failure and current.renewal and _now_ms() >= current.renewal.expires_ms:
            raise copy(failure)
        return current.token

    def replacement_for(self, refused: str) -> str | None:
        with suppress(errors.ConfigError):
            self._reread()
        return self._current.token if self._current.token != refused else None

    def _follow_file(self) -> None:
        # The file can be half written, or absent on the machine that unpickled the client.
        with suppress(OSError):
            stat = self._origin.path.stat()
            version = (stat.st_ino, stat.st_size, stat.st_ctime_ns)
            if version != self._file_version:
                self._reread()
                self._file_version = version

    def _reread(self) -> None:
        saved = read_credentials(self._origin.path)
        is_other_user = self._origin.kind == "profile" and _subject(saved) != _subject(self._current)
        if is_other_user or not self._origin.servers <= set(saved.servers):
            raise errors.ConfigError(f"{self._origin.path} now belongs to another user or server")
        if saved != self._saved:
            self._current = self._saved = saved

    def _is_due(self) -> bool:
        renewal = self._current.renewal if self.is_sign_in else None
        return renewal is not None and _now_ms() >= max(renewal.due_ms, self._retry_ms)

    def _renew_if_due(self, redeem: Redeem) -> None:
        # Another thread or process may have renewed, or failed to, while this one waited for the lock.
        try:
            self._reread()
            if self._is_due():
                self._renew(redeem)
        except OSError as error:
            self._record_failure(error)

    def _renew(self, redeem: Redeem) -> None:
        renewal = self._current.renewal
        if not renewal or not renewal.ticket:
            raise errors.ConfigError("the issuer does not renew tokens")
        previous = self._saved
        token, renewal = _parse_issued(redeem(renewal.ticket))
        self._current = replace(self._current, token=token, renewal=renewal)
        self._failure = None
        self._retry_ms = _now_ms() + RENEWAL_PAUSE_MS
        # Signing in or out takes no lock, and must not be undone.
        fields = read_fields(self._origin.path)
        if previous and fields.get("token") == previous.token:
            settings = {name: fields.get(name) for name in ("server", "ca_file", "ca_certificates")}
            settings["token"] = token
            _publish(self._origin.path, f"{_toml(settings)}\n[sso]\n{_toml(asdict(renewal))}")

    def _record_failure(self, error: OSError) -> None:
        name = self._origin.path.stem
        log.warning("cannot renew the sign-in of the profile %s: %s", name, error)
        if isinstance(error, errors.ApiError | errors.ConnectionFailed) and not isinstance(
            error, PermissionError
        ):
            self._failure = error
        else:
            message = f"the sign-in has expired: {error}; run `hay login --sso --profile {name}`"
            self._failure = errors.ApiError.from_code("unauthenticated", message, 401, None)
        self._retry_ms = _now_ms() + RENEWAL_PAUSE_MS


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _subject(target: Target) -> str | None:
    return target.renewal.subject if target.renewal else None


def _parse_issued(response: bytes) -> tuple[str, Renewal]:
    now_ms = _now_ms()
    try:
        issued = json.loads(response)
        expires_ms = now_ms + int(issued["expires_in"]) * 1000
        due_ms = (now_ms + expires_ms) // 2
        return issued["token"], Renewal(issued["subject"], issued.get("ticket"), due_ms, expires_ms)
    except ValueError, KeyError, TypeError:
        raise errors.InvalidResponse("the server's response contains no token") from None


@contextmanager
def _renewal_lock(profile: Path) -> Iterator[None]:
    """An issuer may end the session if two processes use one ticket."""
    if sys.platform == "win32":
        raise errors.ConfigError("renewal is not supported on Windows")
    import fcntl

    with open(profile.parent.parent / "renewal.lock", "wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        try:
            yield
        finally:
            # Closing would not release the lock if another thread has forked meanwhile.
            fcntl.flock(file, fcntl.LOCK_UN)


def _toml(fields: Mapping[str, Any]) -> str:
    # JSON's strings and integers are valid TOML, except for surrogate escapes and a literal DEL.
    present = {name: value for name, value in fields.items() if value is not None}
    lines = [f"{name} = {json.dumps(value, ensure_ascii=False)}\n" for name, value in present.items()]
    return "".join(lines).replace("\x7f", "\\u007f")


def _publish(path: Path, text: str) -> None:
    """Replaces a file atomically and durably, with mode 0600."""
    descriptor, partial = tempfile.mkstemp(dir=path.parent, prefix=".")
    try:
        with open(descriptor, "wb") as file:
            file.write(text.encode())
            file.flush()
            os.fsync(file)
        os.replace(partial, path)
    finally:
        Path(partial).unlink(missing_ok=True)
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
