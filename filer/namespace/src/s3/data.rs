//! How the data of objects and parts is stored: its encryption, and the staging of small contents.

use hay_common::encryption::Encryption;
use hay_metadata::files::{ChunkRef, NewContent};
use hay_metadata::s3::StagedChunk;

use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::contents::encryption;
use crate::features::staging;
use crate::rows::{OpResult, Rows};
use crate::schema::hints::FilePath;
use crate::schema::values::StagedRow;

/// Returns the weakest encryption that new data at `path` may have: the strictest of what the request, the
/// bucket's default and the directory's policy ask for.
pub(crate) fn required_mode(
    rows: &dyn Rows,
    bucket: &Bucket,
    path: &str,
    wants_encryption: bool,
) -> OpResult<Encryption> {
    if wants_encryption || bucket.settings.is_encrypted {
        return Ok(Encryption::Tenant);
    }
    Ok(encryption::policy_mode(rows, bucket.tenant, Some(path))?)
}

/// Stages a chunk's bytes if they are needed, fit the staging limit and are encrypted as `required`. See
/// [`staging::stage_if_needed`].
pub(crate) fn stage(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    path: &str,
    staged: &StagedChunk,
    required: Encryption,
) -> OpResult<NewContent> {
    let StagedChunk { chunk, copy, codec, ref data, staged_bytes_max } = *staged;
    let file = Some(FilePath { tenant: bucket.tenant, path: path.to_owned() });
    let row = StagedRow { hash: chunk.hash, copy, codec, data: data.clone(), file };
    let new_copy =
        staging::stage_if_needed(context, bucket.tenant, chunk.size, required, row, staged_bytes_max)?;
    Ok(NewContent::Chunk(ChunkRef { chunk, new_copy }))
}
