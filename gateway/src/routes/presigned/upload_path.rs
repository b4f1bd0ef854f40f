//! Decides whether the path of a new upload link names a folder or a file.

use std::path::Path;

use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;

use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::identity::presigned::{Grant, Purpose};
use crate::operations::read::{ChunkPage, Lookup, look_up};

/// Appends the slash to an upload link's path if it names a folder. A new name without an extension does, because
/// each visitor of a file's link replaces the previous upload.
pub(super) async fn complete(app: &App, caller: Authenticated, grant: &mut Grant) -> Result<(), Failure> {
    if grant.purpose != Purpose::Upload || grant.is_folder_upload() {
        return Ok(());
    }
    let folder = format!("{}/", grant.path);
    let kind = match kind_at(app, caller, &grant.path).await? {
        None => kind_at(app, caller, &folder).await?,
        found => found,
    };
    let is_folder = match kind {
        Some(kind) => kind == EntryKind::Directory,
        None => Path::new(&grant.path).extension().is_none(),
    };
    if is_folder {
        grant.path = folder;
    }
    Ok(())
}

async fn kind_at(app: &App, caller: Authenticated, path: &str) -> Result<Option<EntryKind>, Failure> {
    match look_up(app, Lookup::new(path.to_owned(), caller), ChunkPage::at(0).limit(0)).await {
        Ok(found) => Ok(found.map(|found| found.entry.kind)),
        // A bucket policy can deny reads to a creator who may write. The link's creation checks its access.
        Err(failure) if matches!(failure.code, ErrorCode::NotFound | ErrorCode::Forbidden) => Ok(None),
        Err(failure) => Err(failure),
    }
}
