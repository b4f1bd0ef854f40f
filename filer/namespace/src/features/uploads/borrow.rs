//! Lets a resumable upload borrow quota. See [`crate::contents::loans`].

use hay_common::ids::ManifestId;

use super::{BeginUpload, load_in_progress};
use crate::command::{AddReferences, Context, PutFile};
use crate::contents::loans::{self, Borrower};
use crate::contents::manifest;
use crate::rows::{OpResult, RowsError};
use crate::schema::uploads::{UploadKey, UploadRow};
use crate::schema::values::{Answer, SERVICE_SINCE};

/// A part for a concatenation replaces no file. Nor does an upload that requires a free name, or that of a delta, whose
/// digest of zeros no data has.
fn may_borrow(file: &PutFile, digest: Option<&[u8; 32]>) -> bool {
    !file.path.is_empty() && !file.condition.if_none_match_any && digest != Some(&[0; 32])
}

/// What a new upload declares that it will send.
pub(super) fn declared<'r>(context: &Context<'_, '_>, request: &'r BeginUpload) -> Option<Borrower<'r>> {
    let borrower = Borrower { path: &request.file.path, bytes: request.size?, is_new: true };
    (context.version >= SERVICE_SINCE && may_borrow(&request.file, request.digest.as_ref()))
        .then_some(borrower)
}

/// See [`loans::take`].
pub(super) fn take_loan(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    row: &UploadRow,
    manifest: Option<ManifestId>,
) -> Result<(), RowsError> {
    if !may_borrow(&row.file, row.digest.as_ref()) {
        return Ok(());
    }
    loans::take(context, upload_key.tenant, &upload_key.upload(), &row.file.path, manifest)
}

/// Adds chunks to the manifest of a piece that is still arriving.
pub(super) fn add_references(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    request: &AddReferences,
) -> OpResult<Answer> {
    let row = load_in_progress(context.batch, upload_key)?;
    take_loan(context, upload_key, &row, Some(request.manifest))?;
    manifest::add(context, upload_key.tenant, request, None)?;
    Ok(Answer::Added)
}
