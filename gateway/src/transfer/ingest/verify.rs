//! Verifies a stored copy before a write relies on it instead of the client's bytes (docs/design/recovery.md). The
//! client may delete those once the write has succeeded.
//!
//! To verify a copy, the gateway has all replicas read the needle and check its checksums. No data returns to the
//! gateway. The read does not count for tiering, and bypasses the gateway's cache and promoted copies, but not the
//! kernel's page cache. Servers that are dead or have just failed are not asked, and after one replica's answer the
//! others have half a second.

use std::time::Duration;

use hay_cluster_client::volume::{NeedleRange, Verdict};
use hay_common::ids::ContentHash;
use hay_common::model::{Copy, Location};

use super::path::WritePath;

/// After this long, an upload stores its bytes instead.
const UPLOAD_VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether an upload may discard its bytes in favour of `copy`. Otherwise it stores them, and they replace the copy.
pub(crate) async fn may_reuse(writes: &WritePath, hash: &ContentHash, copy: &Copy) -> bool {
    // A read from the bucket takes longer than an append, and costs money.
    let check = async { !is_cold(writes, copy).await && verify(writes, hash, copy).await == Verdict::Intact };
    // Boxed, so that it does not enlarge the future of every write.
    Box::pin(tokio::time::timeout(UPLOAD_VERIFY_TIMEOUT, check)).await.unwrap_or(false)
}

async fn is_cold(writes: &WritePath, copy: &Copy) -> bool {
    let Location::Volume { volume, .. } = copy.location else { return false };
    writes.deps.master.locate(volume).await.is_ok_and(|replicas| replicas.is_cold())
}

/// Has the volume servers read all of a copy, in any tier.
pub(crate) async fn verify(writes: &WritePath, hash: &ContentHash, copy: &Copy) -> Verdict {
    let (volume, cookie) = match copy.location {
        Location::Volume { volume, cookie } => (volume, cookie),
        // The bytes are stored like the new file's entry.
        Location::Staged { .. } => return Verdict::Intact,
        Location::Offsite(_) => return Verdict::Unreadable,
    };
    let Ok(replicas) = writes.deps.master.locate(volume).await else { return Verdict::Unreadable };
    let key = copy.codec.needle_key(hash);
    let range = NeedleRange { volume, key, cookie, offset: 0, length: copy.stored_bytes };
    let verdict = writes.deps.volumes.verify(&replicas, range).await;
    if verdict != Verdict::Intact {
        // The volume may have moved.
        writes.deps.master.mark_location_stale(volume);
    }
    verdict
}
