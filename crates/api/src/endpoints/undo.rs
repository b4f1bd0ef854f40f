//! The trash, snapshots and versions.

use hay_common::error::ErrorCode::*;

use crate::*;

const FILTER: Parameter =
    PATH.describe("Selects what was at or below this path, and the directories above it. Default: `/`.");
const TREE: Parameter =
    PATH.describe("Selects another tree: `/tenant:NAME/` or `/shared/NAME/`. Default: the caller's.");
pub const STEP: Parameter = Parameter::text(
    "step",
    "Handles only about 1,000 entries, so that a client can show progress: `first`, or the previous \
     response's `next`. Without it, the response comes when the operation is complete.",
);

pub static LIST_TRASH: Endpoint<(), TrashPage> =
    Endpoint::get("/api/nfs/trash", "listTrash", AccessLevel::Authenticated)
        .summary("Returns the trash period, and the items whose original path the caller may read.")
        .query(&[FILTER, AFTER, LIMIT]);

pub static LIST_FORMER_GRANTS: Endpoint<(), FormerGrantPage> =
    Endpoint::get("/api/nfs/permissions/former", "listFormerGrants", AccessLevel::Owner)
        .summary("Lists the grants that the entries of a trash item had. A restore does not bring them back.")
        .query(&[PATH.describe("The `address` of a trash item, or a path below it.").required(), AFTER]);

pub static SET_TRASH: Endpoint<SetTrashRequest, ()> =
    Endpoint::put("/api/nfs/trash", "setTrash", AccessLevel::TenantWriter)
        .summary("Sets the trash period. Items that are already in the trash keep their expiry.")
        .query(&[TREE])
        .idempotent();

pub static EMPTY_TRASH: Endpoint<(), UndoResult> =
    Endpoint::delete("/api/nfs/trash", "emptyTrash", AccessLevel::TenantWriter)
        .summary("Permanently removes the trash items at and below a directory.")
        .query(&[PATH.describe("The directory, or `/` for the whole trash.").required(), STEP])
        .idempotent();

pub static REMOVE_TRASH_ITEM: Endpoint<(), UndoResult> =
    Endpoint::delete("/api/nfs/trash/{item}", "removeTrashItem", AccessLevel::TenantWriter)
        .summary("Permanently removes one item from the trash.")
        .query(&[TREE, STEP])
        .idempotent()
        .errors(&[NotFound]);

pub static LIST_SNAPSHOTS: Endpoint<(), SnapshotPage> =
    Endpoint::get("/api/nfs/snapshots", "listSnapshots", AccessLevel::Authenticated)
        .summary("Lists the snapshots of the directories that the caller may read.")
        .query(&[FILTER, AFTER, LIMIT]);

pub static LIST_DIRECTORY_SNAPSHOTS: Endpoint<(), DirectorySnapshotPage> = Endpoint::get(
    "/api/nfs/directory-snapshots",
    "listDirectorySnapshots",
    AccessLevel::Authenticated,
)
.summary(
    "Lists the snapshots in which the caller may open a directory, and those below it. It follows renames.",
)
.query(&[
    PATH.describe("The directory's present path, or its address in one snapshot. Default: `/`."),
    AFTER,
    LIMIT,
]);

pub static CREATE_SNAPSHOT: Endpoint<CreateSnapshotRequest, UndoResult> =
    Endpoint::post("/api/nfs/snapshots", "createSnapshot", AccessLevel::Owner)
        .summary("Creates a snapshot of a directory. The filer completes it even if the client disconnects.")
        .query(&[STEP])
        .idempotent()
        .errors(&[AlreadyExists, NotDirectory, QuotaExceeded]);

pub static DELETE_SNAPSHOT: Endpoint<(), UndoResult> =
    Endpoint::delete("/api/nfs/snapshots/{name}", "deleteSnapshot", AccessLevel::Owner)
        .summary("Deletes a snapshot.")
        .query(&[TREE, STEP])
        .idempotent();

pub static LIST_VERSIONS: Endpoint<(), FileVersionPage> =
    Endpoint::get("/api/nfs/versions/{*path}", "listVersions", AccessLevel::Viewer)
        .summary("Lists the versions of a file in a versioned bucket.")
        .query(&[AFTER, LIMIT]);

pub static LIST_DELETED_FILES: Endpoint<(), DeletedFilePage> =
    Endpoint::get("/api/nfs/deleted/{*path}", "listDeletedFiles", AccessLevel::Viewer)
        .summary("Lists the deleted files below a directory of a versioned bucket.")
        .query(&[AFTER, LIMIT]);

pub static RESTORE: Endpoint<RestoreRequest, UndoResult> =
    Endpoint::post("/api/nfs/restore", "restore", AccessLevel::Editor)
        .summary("Restores a file or directory from the trash, a snapshot or a version.")
        .query(&[STEP])
        .idempotent()
        .errors(&[AlreadyExists, NotDirectory, QuotaExceeded]);
