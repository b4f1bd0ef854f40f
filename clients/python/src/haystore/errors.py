"""An exception for each error code of the HTTP API, and for the failures that the client detects."""

_BY_CODE: dict[str, type[ApiError]] = {}


class HaystoreError(OSError):
    """The base of all exceptions in this module."""


class ConfigError(HaystoreError):
    """There is no usable server, token or CA certificate."""


class ConnectionFailed(HaystoreError, ConnectionError):
    """No complete response arrived. A change may have taken effect nevertheless."""


class InvalidResponse(HaystoreError):
    """The response does not follow the protocol."""


class CorruptDownload(HaystoreError):
    """The received data does not match its hash."""


class FileChanged(HaystoreError):
    """The source of an upload or download changed during the transfer."""


class UnusableNames(HaystoreError):
    """The local disk refuses some names of a download, or treats them as equal. The other files were saved."""


class InvalidSignature(HaystoreError):
    """A webhook request is unsigned, forged or too old."""


class ApiError(HaystoreError):
    """A refused or failed request. Raised as such if the code is unknown or, as from a proxy, absent."""

    code: str | None = None
    status: int | None = None
    request_id: str | None = None

    def __init_subclass__(cls, code: str | None = None) -> None:
        if code:
            cls.code = code
            _BY_CODE[code] = cls

    @staticmethod
    def from_code(code: str | None, message: str, status: int, request_id: str | None) -> ApiError:
        error = _BY_CODE.get(code or "", ApiError)(message)
        error.code, error.status, error.request_id = code, status, request_id
        return error


class ProxyError(ApiError, ConnectionFailed):
    """A proxy responded instead of a gateway. This is an outage: `status` says nothing about stored files."""


class InvalidPath(ApiError, ValueError, code="invalid_path"):
    """The path violates the path rules."""


class InvalidArgument(ApiError, ValueError, code="invalid_argument"):
    """A header, parameter or field is invalid."""


class IncompleteBody(ApiError, code="incomplete_body"):
    """The body ended early."""


class DigestMismatch(ApiError, code="digest_mismatch"):
    """The body does not match its digest."""


class Unauthenticated(ApiError, PermissionError, code="unauthenticated"):
    """The token is missing or invalid."""


class Forbidden(ApiError, PermissionError, code="forbidden"):
    """The caller lacks permission."""


class NotFound(ApiError, FileNotFoundError, code="not_found"):
    """The object or route does not exist."""


class MethodNotAllowed(ApiError, code="method_not_allowed"):
    """The route does not support the method."""


class TooSlow(ApiError, code="too_slow"):
    """The body arrived too slowly."""


class AlreadyExists(ApiError, FileExistsError, code="already_exists"):
    """The name is taken."""


class IsDirectory(ApiError, IsADirectoryError, code="is_directory"):
    """Expected a file, found a directory."""


class NotDirectory(ApiError, NotADirectoryError, code="not_directory"):
    """Expected a directory, found a file."""


class DirectoryNotEmpty(ApiError, code="directory_not_empty"):
    """The directory has entries."""


class IsLink(ApiError, code="is_link"):
    """The operation cannot follow a link in the path."""


class UploadIncomplete(ApiError, code="upload_incomplete"):
    """Part of the upload is missing."""


class UploadConflict(ApiError, code="upload_conflict"):
    """The upload is at another offset or already complete."""


class CustomerKeyRequired(ApiError, code="customer_key_required"):
    """The file is an SSE-C object."""


class ShareWithdrawn(ApiError, PermissionError, code="share_withdrawn"):
    """The share was revoked."""


class ShareEnded(ApiError, code="share_ended"):
    """The share expired or reached its import limit."""


class LinkRevoked(ApiError, PermissionError, code="link_revoked"):
    """The caller has no access to the link's destination."""


class LinkDangling(ApiError, FileNotFoundError, code="link_dangling"):
    """The link's destination no longer exists."""


class ChangesGone(ApiError, code="changes_gone"):
    """The cursor expired or belongs to another tree."""


class DataLost(ApiError, code="data_lost"):
    """The file's data is lost."""


class PreconditionFailed(ApiError, code="precondition_failed"):
    """A precondition failed, or the current state forbids an administrative operation."""


class TooLarge(ApiError, code="too_large"):
    """A body, list or header exceeds its limit."""


class QuotaExceeded(ApiError, code="quota_exceeded"):
    """A hard quota is reached."""


class RangeNotSatisfiable(ApiError, code="range_not_satisfiable"):
    """The range is outside the file."""


class IdempotencyConflict(ApiError, code="idempotency_conflict"):
    """The idempotency key was used for a different request."""


class Corrupt(ApiError, code="corrupt"):
    """Stored data failed its checksum, and no other replica was readable."""


class Internal(ApiError, code="internal"):
    """An unexpected server error occurred."""


class Overloaded(ApiError, code="overloaded"):
    """A concurrency or buffer limit is reached, or directory renames are still in progress."""


class Unavailable(ApiError, code="unavailable"):
    """A cluster component is unreachable."""


class KeyUnavailable(ApiError, code="key_unavailable"):
    """The gateway lacks a required master key."""


class SourceChanged(ApiError, code="source_changed"):
    """A source file kept changing during the operation."""


class CredentialRefused(ApiError, code="credential_refused"):
    """One cluster component rejected another's credential."""


class DeadlineExceeded(ApiError, TimeoutError, code="deadline_exceeded"):
    """The request timed out."""


class StorageFull(ApiError, code="storage_full"):
    """The servers' free space has fallen to the reserve."""
