//! Limits on concurrent archives and on the memory for zip indexes.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KIB;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{ARCHIVE_INDEX_BYTES_MAX, ARCHIVES_MAX};

/// A gateway's archive permits and index budget.
pub(crate) struct ArchiveMemory {
    permits: Arc<Semaphore>,
    /// One permit per KiB.
    index: Arc<Semaphore>,
}

/// The permit and index memory of one archive, released on drop.
pub(crate) struct ArchivePermit {
    _permit: OwnedSemaphorePermit,
    index: Arc<Semaphore>,
    reserved: Option<OwnedSemaphorePermit>,
}

impl Default for ArchiveMemory {
    fn default() -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self { permits: permits(ARCHIVES_MAX), index: permits(ARCHIVE_INDEX_BYTES_MAX / KIB) }
    }
}

impl ArchiveMemory {
    /// Takes a permit for an archive, with no index memory yet.
    ///
    /// # Errors
    /// Returns `overloaded` if none is free.
    pub(crate) fn acquire(&self) -> Result<ArchivePermit, Failure> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let full =
            |_| Failure::new(ErrorCode::Overloaded, "too many archives are being sent; try again later");
        Ok(ArchivePermit { _permit: permit.map_err(full)?, index: Arc::clone(&self.index), reserved: None })
    }
}

impl ArchivePermit {
    /// Grows the index reservation to `bytes`.
    ///
    /// # Errors
    /// Returns `too_large` if that exceeds the whole budget, and `overloaded` if other archives hold the
    /// memory.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > ARCHIVE_INDEX_BYTES_MAX {
            let message = "the directory has too many files for a zip archive; use the tar format";
            return Err(Failure::new(ErrorCode::TooLarge, message));
        }
        let held = self.reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = u32::try_from(bytes.div_ceil(KIB).saturating_sub(held)).unwrap_or(u32::MAX);
        if missing == 0 {
            return Ok(());
        }
        let text = "other zip archives are using the index memory; try again later, or use the tar format";
        let more = Arc::clone(&self.index).try_acquire_many_owned(missing);
        let more = more.map_err(|_| Failure::new(ErrorCode::Overloaded, text))?;
        match &mut self.reserved {
            Some(reserved) => reserved.merge(more),
            None => self.reserved = Some(more),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zip_archives_share_the_index_budget() {
        let memory = ArchiveMemory::default();
        let (mut one, mut two) = (memory.acquire().unwrap(), memory.acquire().unwrap());
        one.reserve(1).unwrap();
        one.reserve(ARCHIVE_INDEX_BYTES_MAX - KIB).unwrap();
        two.reserve(KIB).unwrap();
        assert_eq!(two.reserve(KIB + 1).unwrap_err().code, ErrorCode::Overloaded);
        assert_eq!(two.reserve(ARCHIVE_INDEX_BYTES_MAX + 1).unwrap_err().code, ErrorCode::TooLarge);
        drop(one);
        two.reserve(ARCHIVE_INDEX_BYTES_MAX).unwrap();
    }

    #[test]
    fn concurrent_archives_are_limited() {
        let memory = ArchiveMemory::default();
        let all: Vec<_> = (0..ARCHIVES_MAX).map(|_| memory.acquire().unwrap()).collect();
        assert_eq!(memory.acquire().err().map(|f| f.code), Some(ErrorCode::Overloaded));
        drop(all);
        memory.acquire().unwrap();
    }
}
