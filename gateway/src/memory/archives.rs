//! Limits the memory for the indexes of zip archives.
//!
//! A zip file ends with an index of its entries, which stays in memory until then. That memory is reserved first, so an
//! oversized request fails immediately. Spilling it would put file names on the gateway's disk. The `zip` and
//! `async_zip` crates use more memory per entry, and cannot limit it.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KIB;
use hay_fair::Permit;

use crate::admission::{Limit, current_owner};
use crate::limits::ARCHIVE_INDEX_BYTES_MAX;

/// A gateway's budget for zip indexes.
pub(crate) struct ArchiveMemory {
    /// Its units are KiB.
    pub(crate) limit: Arc<Limit>,
}

/// The index memory of one archive, released on drop.
pub(crate) struct IndexReservation {
    limit: Arc<Limit>,
    permits: Vec<Permit>,
    reserved_kib: usize,
}

impl ArchiveMemory {
    pub(crate) fn new(clock: &SharedClock) -> Self {
        let kib = ARCHIVE_INDEX_BYTES_MAX / KIB;
        Self { limit: Arc::new(Limit::new("zip_indexes", kib, kib, clock)) }
    }

    /// Returns an empty reservation.
    pub(crate) fn new_index(&self) -> IndexReservation {
        IndexReservation { limit: Arc::clone(&self.limit), permits: Vec::new(), reserved_kib: 0 }
    }
}

impl IndexReservation {
    /// Grows the reservation to `bytes`.
    ///
    /// # Errors
    /// Returns `too_large` if no archive may have that much, and `overloaded` if other archives hold the memory.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > ARCHIVE_INDEX_BYTES_MAX {
            let message = "the directory has too many files for a zip archive; use the tar format";
            return Err(Failure::new(ErrorCode::TooLarge, message));
        }
        let missing_kib = bytes.div_ceil(KIB).saturating_sub(self.reserved_kib);
        if missing_kib > 0 {
            let text =
                "other zip archives are using the index memory; try again later, or use the tar format";
            let permit = self.limit.try_take(current_owner(), missing_kib);
            self.permits.push(permit.map_err(|_| Failure::new(ErrorCode::Overloaded, text))?);
            self.reserved_kib += missing_kib;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::SystemClock;

    use super::*;
    use crate::admission::testing::as_tenant;

    #[test]
    fn zip_archives_share_the_index_budget() {
        let memory = ArchiveMemory::new(&SystemClock::shared());
        let (mut one, mut two) = (memory.new_index(), memory.new_index());
        one.reserve(1).unwrap();
        one.reserve(ARCHIVE_INDEX_BYTES_MAX - KIB).unwrap();
        two.reserve(KIB).unwrap();
        assert_eq!(two.reserve(KIB + 1).unwrap_err().code, ErrorCode::Overloaded);
        assert_eq!(two.reserve(ARCHIVE_INDEX_BYTES_MAX + 1).unwrap_err().code, ErrorCode::TooLarge);
        drop(one);
        two.reserve(ARCHIVE_INDEX_BYTES_MAX).unwrap();
    }

    #[tokio::test]
    async fn each_tenant_gets_its_share_of_a_full_index_budget() {
        let memory = ArchiveMemory::new(&SystemClock::shared());
        let mut indexes = Vec::new();
        for tenant in 1..=3 {
            let mut index = memory.new_index();
            let share = ARCHIVE_INDEX_BYTES_MAX / tenant as usize;
            as_tenant(tenant, async { index.reserve(share).unwrap() }).await;
            assert!(as_tenant(tenant, async { memory.new_index().reserve(KIB).is_err() }).await);
            indexes.push(index);
        }
    }
}
