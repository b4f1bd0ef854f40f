//! Limits on concurrent archives and on the memory for zip indexes.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KIB;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{ARCHIVE_INDEX_BYTES_MAX, ARCHIVES_MAX};

/// A gateway's archive permits and index budget.
pub(crate) struct ArchiveMemory {
    places: Arc<Semaphore>,
    /// One permit per KiB.
    index: Arc<Semaphore>,
}

/// The permit and index memory of one archive, released on drop.
pub(crate) struct ArchivePlace {
    _place: OwnedSemaphorePermit,
    index: Arc<Semaphore>,
    taken: Option<OwnedSemaphorePermit>,
}

impl Default for ArchiveMemory {
    fn default() -> Self {
        let places = |count| Arc::new(Semaphore::new(count));
        Self { places: places(ARCHIVES_MAX), index: places(ARCHIVE_INDEX_BYTES_MAX / KIB) }
    }
}

impl ArchiveMemory {
    /// Takes a permit for an archive, with no index memory yet.
    ///
    /// # Errors
    /// Returns `overloaded` if none is free.
    pub(crate) fn place(&self) -> Result<ArchivePlace, Failure> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let full = |_| Failure::new(ErrorCode::Overloaded, "too many archives are being sent: try again");
        Ok(ArchivePlace { _place: place.map_err(full)?, index: Arc::clone(&self.index), taken: None })
    }
}

impl ArchivePlace {
    /// Grows the index reservation to `bytes`.
    ///
    /// # Errors
    /// Returns `too_large` if that exceeds the whole budget, and `overloaded` if other archives hold the
    /// memory.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > ARCHIVE_INDEX_BYTES_MAX {
            let text = "too many files for a zip file, which has to list them at its end: take a tar file";
            return Err(Failure::new(ErrorCode::TooLarge, text));
        }
        let held = self.taken.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let lacks = u32::try_from(bytes.div_ceil(KIB).saturating_sub(held)).unwrap_or(u32::MAX);
        if lacks == 0 {
            return Ok(());
        }
        let text = "other zip files are being sent that list many files: try again, or take a tar file";
        let more = Arc::clone(&self.index).try_acquire_many_owned(lacks);
        let more = more.map_err(|_| Failure::new(ErrorCode::Overloaded, text))?;
        match &mut self.taken {
            Some(taken) => taken.merge(more),
            None => self.taken = Some(more),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zip_files_share_what_room_there_is() {
        let memory = ArchiveMemory::default();
        let (mut one, mut two) = (memory.place().unwrap(), memory.place().unwrap());
        one.reserve(1).unwrap();
        one.reserve(ARCHIVE_INDEX_BYTES_MAX - KIB).unwrap();
        two.reserve(KIB).unwrap();
        assert_eq!(two.reserve(KIB + 1).unwrap_err().code, ErrorCode::Overloaded);
        assert_eq!(two.reserve(ARCHIVE_INDEX_BYTES_MAX + 1).unwrap_err().code, ErrorCode::TooLarge);
        drop(one);
        two.reserve(ARCHIVE_INDEX_BYTES_MAX).unwrap();
    }

    #[test]
    fn there_are_so_many_places_and_no_more() {
        let memory = ArchiveMemory::default();
        let all: Vec<_> = (0..ARCHIVES_MAX).map(|_| memory.place().unwrap()).collect();
        assert_eq!(memory.place().err().map(|f| f.code), Some(ErrorCode::Overloaded));
        drop(all);
        memory.place().unwrap();
    }
}
