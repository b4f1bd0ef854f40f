//! Creates and recognises restored symlinks below a [`LocalRoot`].

use hay_common::random::Random;
use hay_mount::attributes::symlink_escapes;
use rustix::fs::{AtFlags, readlinkat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;

use super::{LocalRoot, Target};
use crate::files::local_error::LocalError;

impl LocalRoot {
    /// Atomically replaces any entry but a directory. Blocks.
    pub fn create_symlink(
        &self,
        relative: &str,
        target: &[u8],
        random: &dyn Random,
    ) -> Result<(), LocalError> {
        let Target { directory, name, .. } = Target::resolve(&self.clone().replacing(), relative)?;
        let temporary = format!(".hay-{:016x}.part", random.u64());
        symlinkat(target, &directory, &temporary).map_err(|error| LocalError::Io(error.into()))?;
        if let Err(error) = renameat(&directory, &temporary, &directory, &name) {
            // If this fails, the leftover is recognisable by its name.
            let _ = unlinkat(&directory, &temporary, AtFlags::empty());
            return Err(match error {
                Errno::ISDIR => LocalError::IsDirectory,
                error => LocalError::Io(error.into()),
            });
        }
        self.mark_unsynced(relative);
        Ok(())
    }

    /// Whether an entry is a symlink that a download, into this root or one above it, could have created.
    pub fn may_be_restored_symlink(&self, relative: &str) -> bool {
        let target = readlinkat(&self.directory, relative, Vec::<u8>::new());
        target.is_ok_and(|target| !symlink_escapes(target.as_bytes(), usize::MAX))
    }
}
