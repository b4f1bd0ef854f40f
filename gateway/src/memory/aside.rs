//! Spill files, which hold partial chunks while other uploads need the memory.
//!
//! Files are unlinked as soon as they are open, so none outlives its body or the process. Their data is
//! encrypted, and verified when it is read back. The chunk is hashed only after that, so corruption would
//! otherwise be stored as the client's data.
//!
//! The directory must be on a disk. On a tmpfs, spilled data stays in memory, outside all budgets.

mod closing;
mod hidden;

use std::io::{self, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hay_common::disk::{DiskFile, OpenMode, SharedDisk, read_exact_at};
use hay_common::limits::KIB;

use crate::limits::ASIDE_SPARE_BYTES;
use closing::Closing;
use hidden::{Hiding, Piece};

/// Bytes encrypted and written at once. Each piece needs a temporary buffer.
const PIECE_BYTES: usize = 256 * KIB;

/// Why data could not be spilled or read back.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AsideError {
    /// The remaining disk space is reserved for stored data.
    #[error("the free-space reserve is near")]
    NearlyFull,
    /// A disk error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The data read back differs from what was written.
    #[error("the file has other bytes than were written")]
    Damaged,
}

/// The spill directory.
pub(crate) struct AsideRoom {
    disk: SharedDisk,
    dir: PathBuf,
    reserve_bytes: u64,
    opened: AtomicU64,
    closing: Arc<Closing>,
    hiding: Arc<Hiding>,
}

impl AsideRoom {
    /// Creates `dir` if necessary, and removes spill files left by a crash between opening and unlinking.
    /// Other entries are kept. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error, or if `dir` is a symbolic link or belongs to another user.
    pub(crate) fn open(disk: SharedDisk, dir: PathBuf, reserve_bytes: u64) -> io::Result<Self> {
        disk.create_dir_all(&dir)?;
        check_own(&dir, rustix::process::geteuid().as_raw())?;
        for name in disk.read_dir(&dir)?.iter().filter(|name| is_aside_name(name)) {
            let path = dir.join(name);
            if std::fs::symlink_metadata(&path)?.is_file() {
                disk.remove_file(&path)?;
            }
        }
        let (opened, closing, hiding) = (AtomicU64::new(0), Arc::default(), Arc::new(Hiding::new()?));
        Ok(Self { disk, dir, reserve_bytes, opened, closing, hiding })
    }

    /// Appends `bytes` to `file`, creating it if it is `None`. After an error, `file` is unchanged. Blocks.
    ///
    /// # Errors
    /// See [`AsideError`].
    pub(crate) fn append(&self, file: &mut Option<AsideFile>, bytes: &[u8]) -> Result<(), AsideError> {
        let needed = self.reserve_bytes.saturating_add(ASIDE_SPARE_BYTES).saturating_add(bytes.len() as u64);
        if self.disk.space(&self.dir)?.free < needed {
            return Err(AsideError::NearlyFull);
        }
        match file {
            Some(file) => file.append(bytes)?,
            None => {
                let (handle, closing) = (Some(self.nameless()?), Arc::clone(&self.closing));
                let hiding = Arc::clone(&self.hiding);
                let mut new = AsideFile { handle, bytes: 0, pieces: Vec::new(), hiding, closing };
                new.append(bytes)?;
                *file = Some(new);
            }
        }
        Ok(())
    }

    fn nameless(&self) -> io::Result<Arc<dyn DiskFile>> {
        loop {
            let name = format!("{NAME_START}{}", self.opened.fetch_add(1, Ordering::Relaxed));
            let path = self.dir.join(name);
            match self.disk.open(&path, OpenMode::CreateNew) {
                // Not one of our files, or it would have been removed at startup.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
                Ok(file) => {
                    self.disk.remove_file(&path)?;
                    return Ok(file);
                }
            }
        }
    }
}

/// Prefix of a spill file's name, which ends in a number.
const NAME_START: &str = "aside-";

fn is_aside_name(name: &Path) -> bool {
    let number = name.to_str().and_then(|name| name.strip_prefix(NAME_START));
    number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}

/// Rejects a symbolic link, through which files would be removed and written elsewhere, and another user's
/// directory, whose entries that user could replace.
fn check_own(dir: &Path, us: u32) -> io::Result<()> {
    let found = std::fs::symlink_metadata(dir)?;
    if found.is_symlink() {
        return Err(io::Error::other("it is a symbolic link: name the directory itself"));
    }
    if found.uid() != us {
        let why = format!("it belongs to user {}, not to {us}, as whom this runs", found.uid());
        return Err(io::Error::other(why));
    }
    Ok(())
}

/// A spill file with the first bytes of a chunk. It is deleted soon after it is dropped.
pub(crate) struct AsideFile {
    /// `None` only during [`Drop`], which must hand over the last reference.
    handle: Option<Arc<dyn DiskFile>>,
    bytes: usize,
    /// The encrypted pieces, in file order.
    pieces: Vec<Piece>,
    hiding: Arc<Hiding>,
    closing: Arc<Closing>,
}

impl AsideFile {
    fn handle(&self) -> io::Result<&dyn DiskFile> {
        self.handle.as_deref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (mut end, mut pieces) = (self.bytes, Vec::new());
        for part in bytes.chunks(PIECE_BYTES) {
            let mut hidden = part.to_vec();
            pieces.push(self.hiding.hide(&mut hidden)?);
            self.handle()?.write_all_at(&[IoSlice::new(&hidden)], end as u64)?;
            end += part.len();
        }
        self.bytes = end;
        self.pieces.extend(pieces);
        Ok(())
    }

    /// Size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    /// Reads the whole file into `into`, which must have the same length. Blocks.
    ///
    /// # Errors
    /// See [`AsideError`].
    pub(crate) fn read(&self, into: &mut [u8]) -> Result<(), AsideError> {
        read_exact_at(self.handle()?, into, 0)?;
        let mut rest = into;
        for piece in &self.pieces {
            let (bytes, behind) = rest.split_at_mut_checked(piece.bytes).ok_or(AsideError::Damaged)?;
            if !self.hiding.show(piece, bytes) {
                return Err(AsideError::Damaged);
            }
            rest = behind;
        }
        if rest.is_empty() { Ok(()) } else { Err(AsideError::Damaged) }
    }
}

impl Drop for AsideFile {
    /// Closes the file in the background, because bodies are dropped on async threads.
    fn drop(&mut self) {
        if let Some(handle) = self.handle.take() {
            self.closing.close(handle);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
