//! Creates and recognises restored symlinks below a [`LocalRoot`].
//!
//! No download writes through a restored symlink.

use hay_common::random::Random;

use rustix::fs::{AtFlags, FileType, Timespec, Timestamps, statat, symlinkat, unlinkat, utimensat};

use super::{LocalRoot, Target};
use crate::local::error::LocalError;

/// The modification time that distinguishes a restored link from the user's own: the start of the year 2000.
const RESTORED_TIME_S: i64 = 946_684_800;

impl LocalRoot {
    /// Atomically replaces any entry but a directory, unless the root is [`LocalRoot::creating`]. Blocks.
    pub fn create_symlink(
        &self,
        relative: &str,
        target: &[u8],
        random: &dyn Random,
    ) -> Result<(), LocalError> {
        let Target { directory, name, .. } = Target::resolve(&self.clone().replacing(), relative)?;
        let temporary = format!(".hay-{:016x}.part", random.u64());
        symlinkat(target, &directory, &temporary).map_err(|error| LocalError::Io(error.into()))?;
        let time = Timespec { tv_sec: RESTORED_TIME_S, tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        let marked = utimensat(&directory, &temporary, &times, AtFlags::SYMLINK_NOFOLLOW);
        let marked = marked.map_err(|error| LocalError::Io(error.into()));
        if let Err(error) = marked.and_then(|()| self.placement.rename(&directory, &temporary, &name)) {
            // If this fails, the leftover is recognisable by its name.
            let _ = unlinkat(&directory, &temporary, AtFlags::empty());
            return Err(error);
        }
        self.mark_unsynced(relative);
        Ok(())
    }

    /// Whether an entry is a symlink that a download, into this root or one above it, could have created.
    pub fn may_be_restored_symlink(&self, relative: &str) -> bool {
        statat(&self.directory, relative, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|status| {
            FileType::from_raw_mode(status.st_mode) == FileType::Symlink && status.st_mtime == RESTORED_TIME_S
        })
    }
}
