"""Types of arguments and results. Results are the HTTP API's JSON objects, with times in RFC 3339."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NotRequired, TypedDict

EntryType = Literal["file", "directory", "symlink", "mount"]
Permission = Literal["viewer", "editor", "owner"]
KeyAccess = Literal["read", "write"]
NarrowAccess = Literal["read", "write", "create"]


class WriteOptions(TypedDict, total=False):
    """By default a write replaces any file, and guesses the content type from the path's extension."""

    content_type: str | None
    metadata: Mapping[str, str] | None
    overwrite: bool
    if_match: str | None


@dataclass
class TransferStats:
    """Each successful `upload` or `download` divides its file's size between these. Use one for each thread."""

    sent_bytes: int = 0
    reused_bytes: int = 0


DifferenceKind = Literal["added", "removed", "changed", "renamed", "unreadable"]

# Paths are relative to the sides. `from` is a renamed file's old path, and `message` says why one is unreadable.
Difference = TypedDict(
    "Difference",
    {
        "difference": DifferenceKind,
        "path": str,
        "size": int,
        "from": NotRequired[str],
        "message": NotRequired[str],
    },
)


@dataclass
class DiffTotals:
    """`diff` adds to these while it runs. `skipped` counts links and mounted namespaces."""

    counts: Counter[DifferenceKind | Literal["identical"]] = field(default_factory=Counter)
    bytes: Counter[DifferenceKind | Literal["identical"]] = field(default_factory=Counter)
    skipped: int = 0
    renames_complete: bool = True


class ShareRef(str):
    """The secret reference of a new share. `id` names the share in listings and in `revoke_share`."""

    id: str


class Stat(TypedDict):
    """`modified` has whole seconds. `target` is the real path, if a link was followed."""

    type: Literal["file", "directory"]
    size: int
    etag: str | None
    modified: str | None
    content_type: str | None
    metadata: dict[str, str]
    target: str | None


class Entry(TypedDict):
    name: str
    path: str
    type: EntryType
    size: int
    etag: str | None
    modified: str
    content_type: str | None
    metadata: NotRequired[dict[str, str]]
    target: NotRequired[str]
    revocable: NotRequired[bool]
    id: NotRequired[str]


class Actor(TypedDict):
    """Who made a change. A field is None if the caller may not know it."""

    type: Literal["principal", "anonymous", "lifecycle", "system"]
    tenant: str | None
    principal: str | None
    name: str | None


Change = TypedDict(
    "Change",
    {
        "change": Literal["created", "replaced", "removed", "renamed"],
        "type": EntryType,
        "path": str,
        "from": str | None,
        "id": str,
        "size": int | None,
        "etag": str | None,
        "time": str,
        "actor": NotRequired[Actor | None],
        "cursor": str,
    },
)


class ChangePage(TypedDict):
    changes: list[Change]
    next: str
    more: bool


class Grant(TypedDict):
    path: str
    to: str
    principal: str | None
    permission: Permission
    expires_at: str | None
    granted_at: str
    granted_by: str


class Link(TypedDict):
    source: str
    target: str
    type: EntryType
    permissions: list[Permission]


class Share(TypedDict):
    id: str
    path: str
    allowed_tenants: list[str]
    created: str
    expires_at: str | None
    expired: bool
    imports: int
    max_imports: int | None
    password: bool
    locked: bool
    missing: bool
    on_revoke: Literal["withdraw", "keep"]


class Totals(TypedDict):
    files: int
    directories: int
    bytes: int


class Imported(Totals):
    path: str
    type: EntryType
    left_out: int


class Restored(Totals):
    skipped: int


class Snapshot(Totals):
    name: str
    path: str
    address: str
    created: str
    complete: bool


class Member(TypedDict):
    tenant: str
    permission: Permission
    joined: bool
    since: str


class Namespace(TypedDict):
    id: str
    name: str
    path: str
    created: str
    default_permission: Permission
    permission: Permission | None
    joined: bool | None
    members: NotRequired[list[Member]]
    files: int
    directories: int
    logical_bytes: int


class NarrowToken(TypedDict):
    token: str
    id: str
    path: str
    access: NarrowAccess
    max_size: int | None
    expires_at: str


class QuotaLimits(TypedDict, total=False):
    """Sizes are bytes, or text such as "1.5GiB". A hard limit refuses writes, and a soft one warns."""

    hard_bytes: int | str | None
    soft_bytes: int | str | None
    hard_objects: int | None
    soft_objects: int | None


class Quota(TypedDict):
    hard_bytes: int | None
    soft_bytes: int | None
    hard_objects: int | None
    soft_objects: int | None


class Tenant(TypedDict):
    """`tenant` is the ID, which stays the same when the tenant is renamed."""

    tenant: str
    name: str
    created: str
    suspended: str | None
    deleted: str | None
    is_provisioner: bool
    provisioner: str | None
    quota: Quota
    files: int
    directories: int
    logical_bytes: int
    uploading_bytes: int


class CreatedKey(TypedDict):
    tenant: str
    name: str
    access: KeyAccess
    token: str
    access_key_id: str
    expires_at: str | None


class TierBytes(TypedDict):
    hot: int
    warm: int
    cold: int


class Usage(TypedDict):
    """`bytes` and `files` are those at the end of the period. Only administrators get `tier_bytes`."""

    stored_byte_hours: int
    charged_byte_hours: int
    bytes: int
    files: int
    shared_in_bytes: int
    shared_out_bytes: int
    charging: str
    requests: int
    sent_bytes: int
    received_bytes: int
    tier_bytes: TierBytes | None


class DailyUsage(Usage):
    day: str


class ExportedUsage(TypedDict):
    tenant: str
    name: str | None
    kind: Literal["tenant", "namespace", "unknown"]
    deleted: bool
    days: list[DailyUsage]
    total: Usage
