//! Verifies the chunks that a delta takes from its base. The client has their bytes, and has not sent them.

use std::collections::HashMap;

use hay_cluster_client::volume::Verdict;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::{LocatedChunk, Location};

use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::verify::verify;

/// Clears the flag in `usable` of each chunk that must be read and stored again.
///
/// # Errors
/// Returns `precondition_failed` if no replica can read a chunk. Clients then send the whole file, which heals the base.
pub(super) async fn verify_base(
    writes: &WritePath,
    batch: &[LocatedChunk],
    usable: &mut [bool],
) -> Result<(), Failure> {
    // A file may repeat a chunk, as a sparse one does.
    let mut verdicts = HashMap::new();
    for (LocatedChunk { chunk, copy, offset, .. }, is_usable) in batch.iter().zip(usable) {
        // Only a read verifies what a restored store has not fetched yet.
        *is_usable &= !matches!(copy.location, Location::Offsite(_));
        if !*is_usable {
            continue;
        }
        let verdict = match verdicts.get(&chunk.hash).copied() {
            Some(verdict) => verdict,
            None => verify(writes, &chunk.hash, copy).await,
        };
        verdicts.insert(chunk.hash, verdict);
        if verdict == Verdict::Unreadable {
            let message = format!("the base cannot be read at byte {offset}; send the whole file");
            return Err(Failure::new(ErrorCode::PreconditionFailed, message));
        }
        *is_usable = verdict == Verdict::Intact;
    }
    Ok(())
}
