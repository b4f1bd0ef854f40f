//! Spill files, which hold partial chunks while other uploads need the memory.
//!
//! Files are unlinked as soon as they are open, so none outlives its body or the process. Their data is
//! encrypted, and verified when it is read back. The chunk is hashed only after that, so corruption would
//! otherwise be stored as the client's data.
//!
//! The directory must be on a disk. On a tmpfs, spilled data stays in memory, outside all budgets.
//!
//! Spill files leave 64 MiB free above the free-space reserve, and beyond their first GiB take at most half of the
//! usable space. Each body has its own file, because one large file would need an allocator.

mod cipher;
mod closer;

use std::io::{self, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hay_common::disk::{DiskFile, OpenMode, SharedDisk, read_exact_at};
use hay_common::limits::KIB;

use crate::limits::{SPILL_HEADROOM_BYTES, SPILL_UNCONDITIONAL_BYTES, SPILL_WRITE_BACK_BYTES};
use cipher::{Piece, SpillCipher};
use closer::Closer;

/// Bytes encrypted and written at once. Each piece needs a temporary buffer.
const PIECE_BYTES: usize = 256 * KIB;

/// Why data could not be spilled or read back.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpillError {
    /// The remaining disk space is reserved for stored data.
    #[error("free disk space is close to the reserve")]
    NearlyFull,
    /// A disk error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The data read back differs from what was written.
    #[error("the spill file is corrupt")]
    Corrupt,
}

/// The spill directory.
pub(crate) struct SpillDir {
    disk: SharedDisk,
    dir: PathBuf,
    reserve_bytes: u64,
    next_number: AtomicU64,
    closer: Arc<Closer>,
    cipher: Arc<SpillCipher>,
}

impl SpillDir {
    /// Creates `dir` if necessary, and removes spill files left by a crash between opening and unlinking.
    /// Other entries are kept. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error, or if `dir` is a symbolic link or belongs to another user.
    pub(crate) fn open(disk: SharedDisk, dir: PathBuf, reserve_bytes: u64) -> io::Result<Self> {
        disk.create_dir_all(&dir)?;
        check_ownership(&dir, rustix::process::geteuid().as_raw())?;
        for name in disk.read_dir(&dir)?.iter().filter(|name| is_spill_name(name)) {
            let path = dir.join(name);
            if std::fs::symlink_metadata(&path)?.is_file() {
                disk.remove_file(&path)?;
            }
        }
        let (next_number, closer, cipher) =
            (AtomicU64::new(0), Arc::default(), Arc::new(SpillCipher::new()?));
        Ok(Self { disk, dir, reserve_bytes, next_number, closer, cipher })
    }

    /// Appends `bytes` to `file`, creating it if it is `None`. `total_bytes` is the size of all spill files.
    /// After an error, `file` is unchanged. Blocks.
    ///
    /// # Errors
    /// See [`SpillError`].
    pub(crate) fn append(
        &self,
        file: &mut Option<SpillFile>,
        bytes: &[u8],
        total_bytes: usize,
    ) -> Result<(), SpillError> {
        // Stored data, which may share the disk, keeps as much space as the spill files have grown by.
        let kept_bytes = SPILL_HEADROOM_BYTES + total_bytes.saturating_sub(SPILL_UNCONDITIONAL_BYTES) as u64;
        let needed = self.reserve_bytes.saturating_add(kept_bytes).saturating_add(bytes.len() as u64);
        if self.disk.space(&self.dir)?.free < needed {
            return Err(SpillError::NearlyFull);
        }
        match file {
            Some(file) => file.append(bytes)?,
            None => {
                let (handle, closer) = (Some(self.create_unlinked()?), Arc::clone(&self.closer));
                let cipher = Arc::clone(&self.cipher);
                let mut new =
                    SpillFile { handle, bytes: 0, written_back: 0, pieces: Vec::new(), cipher, closer };
                new.append(bytes)?;
                *file = Some(new);
            }
        }
        Ok(())
    }

    fn create_unlinked(&self) -> io::Result<Arc<dyn DiskFile>> {
        loop {
            let name = format!("{NAME_PREFIX}{}", self.next_number.fetch_add(1, Ordering::Relaxed));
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

/// Prefix of a spill file's name, which ends in a number. "Aside" is the former term for spilled. It stays,
/// so that files left by earlier releases are recognised.
const NAME_PREFIX: &str = "aside-";

fn is_spill_name(name: &Path) -> bool {
    let number = name.to_str().and_then(|name| name.strip_prefix(NAME_PREFIX));
    number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}

/// Rejects a symbolic link, through which files would be removed and written elsewhere, and another user's
/// directory, whose entries that user could replace.
fn check_ownership(dir: &Path, uid: u32) -> io::Result<()> {
    let found = std::fs::symlink_metadata(dir)?;
    if found.is_symlink() {
        return Err(io::Error::other("it is a symbolic link; specify the directory itself"));
    }
    if found.uid() != uid {
        let reason = format!("it belongs to user {}, but the server runs as user {uid}", found.uid());
        return Err(io::Error::other(reason));
    }
    Ok(())
}

/// A spill file with the first bytes of a chunk. It is deleted soon after it is dropped.
pub(crate) struct SpillFile {
    /// `None` only during [`Drop`], which must hand over the last reference.
    handle: Option<Arc<dyn DiskFile>>,
    bytes: usize,
    /// The bytes whose write-back has been started.
    written_back: usize,
    /// The encrypted pieces, in file order.
    pieces: Vec<Piece>,
    cipher: Arc<SpillCipher>,
    closer: Arc<Closer>,
}

impl SpillFile {
    fn handle(&self) -> io::Result<&dyn DiskFile> {
        self.handle.as_deref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (mut end, mut pieces) = (self.bytes, Vec::new());
        for part in bytes.chunks(PIECE_BYTES) {
            let mut encrypted = part.to_vec();
            pieces.push(self.cipher.encrypt(&mut encrypted)?);
            self.handle()?.write_all_at(&[IoSlice::new(&encrypted)], end as u64)?;
            end += part.len();
        }
        self.bytes = end;
        self.pieces.extend(pieces);
        Ok(())
    }

    /// Starts the write-back of the new bytes, once they are worth a seek. The kernel would otherwise write the files
    /// of all slow clients at once, and every sync on that disk would wait behind them. Blocks briefly.
    pub(crate) fn write_back(&mut self) {
        if let Ok(handle) = self.handle()
            && self.bytes - self.written_back >= SPILL_WRITE_BACK_BYTES
        {
            handle.start_write_back(self.written_back as u64, self.bytes as u64);
            self.written_back = self.bytes;
        }
    }

    /// Size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    /// Reads the whole file into `into`, which must have the same length. Blocks.
    ///
    /// # Errors
    /// See [`SpillError`].
    pub(crate) fn read(&self, into: &mut [u8]) -> Result<(), SpillError> {
        read_exact_at(self.handle()?, into, 0)?;
        let mut rest = into;
        for piece in &self.pieces {
            let (bytes, remainder) = rest.split_at_mut_checked(piece.bytes).ok_or(SpillError::Corrupt)?;
            if !self.cipher.decrypt(piece, bytes) {
                return Err(SpillError::Corrupt);
            }
            rest = remainder;
        }
        if rest.is_empty() { Ok(()) } else { Err(SpillError::Corrupt) }
    }
}

impl Drop for SpillFile {
    /// Closes the file in the background, because bodies are dropped on async threads.
    fn drop(&mut self) {
        if let Some(handle) = self.handle.take() {
            self.closer.close(handle);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
