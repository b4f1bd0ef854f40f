//! Throttled, cancellable reading and copying of snapshot directories.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_common::limits::MIB;
use rustix::fs::{Advice, fadvise};

use crate::limits::INTEGRITY_BYTES_PER_S;
use crate::machine::{StateError, Verifier};

/// How fast a scrub, a verification or a copy runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    /// A caller is waiting.
    Full,
    Throttled,
}

/// Counts the bytes of one piece of blocking work, and throttles or cancels it.
pub(crate) struct Pace<'a> {
    speed: Speed,
    /// The work is cancelled once any of these is set.
    cancel: &'a [&'a AtomicBool],
    pub(crate) bytes: u64,
    bytes_at_pause: u64,
}

impl<'a> Pace<'a> {
    pub(crate) fn new(speed: Speed, cancel: &'a [&'a AtomicBool]) -> Self {
        Self { speed, cancel, bytes: 0, bytes_at_pause: 0 }
    }

    /// Accounts for `bytes`. Returns `false` if the work is cancelled.
    pub(crate) fn advance(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        // Pause in short steps, so that a shutdown never waits long.
        while self.speed == Speed::Throttled
            && self.bytes - self.bytes_at_pause >= MIB as u64
            && self.check().is_ok()
        {
            self.bytes_at_pause += MIB as u64;
            std::thread::sleep(Duration::from_secs_f64(MIB as f64 / INTEGRITY_BYTES_PER_S as f64));
        }
        self.check().is_ok()
    }

    /// Fails if the work is cancelled.
    pub(crate) fn check(&self) -> Result<(), StateError> {
        let is_cancelled = self.cancel.iter().any(|flag| flag.load(Ordering::Relaxed));
        if is_cancelled { Err(cancelled()) } else { Ok(()) }
    }
}

pub(crate) fn cancelled() -> StateError {
    StateError::Io { what: "the member is stopping".to_owned(), source: io::ErrorKind::Interrupted.into() }
}

pub(crate) fn io_error<'a>(action: &'a str, path: &'a Path) -> impl Fn(io::Error) -> StateError + 'a {
    move |source| StateError::Io { what: format!("cannot {action} {}", path.display()), source }
}

/// The total size of the files below `dir`.
pub(crate) fn size_bytes(dir: &Path) -> Result<u64, StateError> {
    let (failed, mut bytes) = (io_error("list", dir), 0);
    for entry in fs::read_dir(dir).map_err(&failed)? {
        let entry = entry.map_err(&failed)?;
        let metadata = entry.metadata().map_err(&failed)?;
        bytes += if metadata.is_dir() { size_bytes(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}

/// Evicts the files in `dir` from the page cache, as far as the system allows.
pub(crate) fn drop_cached(dir: &Path, is_recursive: bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && is_recursive => drop_cached(&entry.path(), true),
            // Closing a lock file would release the process's record locks on it.
            Ok(kind) if kind.is_file() && !entry.file_name().eq_ignore_ascii_case("lock") => {
                let _ = File::open(entry.path()).map(|file| fadvise(&file, 0, None, Advice::DontNeed));
            }
            _ => {}
        }
    }
}

/// Verifies the state in `dir`.
pub(crate) fn verify(verifier: &dyn Verifier, dir: &Path, pace: &mut Pace<'_>) -> Result<(), StateError> {
    if !dir.try_exists().map_err(io_error("find", dir))? {
        return Err(StateError::Corrupt(format!("{} is missing", dir.display())));
    }
    let verified = verifier.verify(dir, &mut |bytes| pace.advance(bytes));
    pace.check().and(verified)
}

/// Copies the contents of `from` into the empty directory `to` and syncs them. `check_space` is called before
/// each write.
///
/// The bytes pass through this process, because `fs::copy` may let both files share their disk blocks.
pub(crate) fn copy(
    from: &Path,
    to: &Path,
    pace: &mut Pace<'_>,
    check_space: &dyn Fn() -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut buffer = vec![0; MIB];
    for entry in fs::read_dir(from).map_err(io_error("list", from))? {
        let entry = entry.map_err(io_error("list", from))?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let (read_failed, write_failed) = (io_error("read", &source), io_error("write", &target));
        if entry.file_type().map_err(&read_failed)?.is_dir() {
            fs::create_dir(&target).map_err(&write_failed)?;
            copy(&source, &target, pace, check_space)?;
            continue;
        }
        let mut reader = File::open(&source).map_err(&read_failed)?;
        let mut writer = File::create_new(&target).map_err(&write_failed)?;
        writer
            .set_permissions(entry.metadata().map_err(&read_failed)?.permissions())
            .map_err(&write_failed)?;
        loop {
            let count = reader.read(&mut buffer).map_err(&read_failed)?;
            let Some(part) = buffer.get(..count).filter(|part| !part.is_empty()) else { break };
            check_space()?;
            writer.write_all(part).map_err(&write_failed)?;
            if !pace.advance(count as u64) {
                return Err(cancelled());
            }
        }
        writer.sync_all().map_err(&write_failed)?;
    }
    File::open(to).and_then(|dir| dir.sync_all()).map_err(io_error("sync", to))
}
