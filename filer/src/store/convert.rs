//! Brings the metadata of a filer that does not run into another engine.
//!
//! The rows are copied into a database beside the one in use. It takes that one's place only after it was opened anew and found to
//! hold the same rows; until then nothing of the old one changes. Where that was cut off, the next try goes on.

use std::path::{Path, PathBuf};

use hay_common::disk::{SharedDisk, atomic_publish};
use hay_namespace::rows::{Order, Rows, RowsError, Walk, first};
use hay_namespace::schema::keys;
use sha2::{Digest, Sha256};

use super::engine::{Blocks, Database, EngineError, PathIndexMode, copy_rows, everything};
use super::layout::{Layout, LayoutError};

/// Bytes of cache while rows are copied.
const CACHE_BYTES: usize = 32 << 20;

/// Why the metadata stayed as they were.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The directory.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// There is none.
    #[error("{dir} holds no metadata of a filer", dir = .0.display())]
    Nothing(PathBuf),
    /// A filer works there, or another conversion.
    #[error("{dir} is in use: stop the filer first", dir = .0.display())]
    InUse(PathBuf),
    /// It is not where the caller thinks.
    #[error("the metadata in {dir} is in {found}, not in {wanted}", dir = dir.display())]
    From {
        /// The filer's directory.
        dir: PathBuf,
        /// The engine that it is in.
        found: PathIndexMode,
        /// The one that was named.
        wanted: PathIndexMode,
    },
    /// An engine.
    #[error("{what} {path}", path = path.display())]
    Engine {
        /// What was being done.
        what: &'static str,
        /// To which database.
        path: PathBuf,
        /// In the engine's words.
        #[source]
        source: EngineError,
    },
    /// The copy is not the same.
    #[error("the copy in {mode} holds other rows than the metadata in {dir}: it was removed", dir = dir.display())]
    Different {
        /// The filer's directory.
        dir: PathBuf,
        /// The engine of the copy.
        mode: PathIndexMode,
    },
}

/// All rows of a database, summed up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// How many there are.
    pub rows: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
    /// SHA-256 over them, in their order.
    pub digest: [u8; 32],
}

/// What was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    /// The engine it was in.
    pub from: PathIndexMode,
    /// The one it is in.
    pub to: PathIndexMode,
    /// What both hold; `None` where there was nothing to do.
    pub content: Option<Content>,
}

/// How far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Rows that were copied.
    Copied(u64),
    /// Rows that were read to compare.
    Compared(u64),
}

/// Brings the metadata in `dir` from engine `from` (any where it is `None`) into `to`.
///
/// # Errors
/// See [`ConvertError`]. The metadata is as it was then, in its old engine.
pub fn convert(
    dir: &Path,
    from: Option<PathIndexMode>,
    to: PathIndexMode,
    disk: &SharedDisk,
    progress: &mut dyn FnMut(Step),
) -> Result<Converted, ConvertError> {
    let layout = Layout::at(dir);
    let current = || layout.current(disk.as_ref())?.ok_or_else(|| ConvertError::Nothing(dir.to_owned()));
    current()?;
    let _lock = layout.lock(disk.as_ref())?.ok_or_else(|| ConvertError::InUse(dir.to_owned()))?;
    // Only now: a filer that was just ending may have taken a snapshot.
    let (number, found) = current()?;
    if let Some(wanted) = from.filter(|wanted| *wanted != found) {
        // What was done before may be asked for again.
        if found != to {
            return Err(ConvertError::From { dir: dir.to_owned(), found, wanted });
        }
    }
    if found == to {
        return Ok(Converted { from: found, to, content: None });
    }
    let (old, new) = (layout.state(number), layout.state(number + 1));
    let blocks = Blocks::new(CACHE_BYTES);
    let failed = |what, path: &Path| {
        let path = path.to_owned();
        move |source| ConvertError::Engine { what, path, source }
    };
    let source = Database::open(found, &old, &blocks).map_err(failed("open", &old))?;
    begin(&layout, disk, &source, to, &new).map_err(failed("make", &new))?;
    let target = Database::open(to, &new, &blocks).map_err(failed("open", &new))?;
    let rows = |error: RowsError| EngineError::from(error);
    // Rows are written in their order, and a crash leaves the first of them.
    let last = first(&target.latest(), &everything(), Order::Reverse).map_err(rows);
    let last = last.map_err(failed("read", &new))?.map(|(key, _)| key);
    copy_rows(&source, &target, last, &mut |rows| progress(Step::Copied(rows)))
        .map_err(|error| failed("copy", &old)(error.into()))?;
    target.flush().map_err(failed("sync", &new))?;
    drop(target);
    // As the next start will see it.
    let target = Database::open(to, &new, &blocks).map_err(failed("open", &new))?;
    let mut sum = |db: &Database| content(db, &mut |rows| progress(Step::Compared(rows)));
    let held = sum(&source).map_err(|error| failed("read", &old)(error.into()))?;
    let copied = sum(&target).map_err(|error| failed("read", &new)(error.into()))?;
    drop((source, target));
    if copied != held {
        layout.remove_leftovers(disk.as_ref(), number)?;
        return Err(ConvertError::Different { dir: dir.to_owned(), mode: to });
    }
    layout.publish(disk.as_ref(), number + 1, to)?;
    layout.remove_leftovers(disk.as_ref(), number + 1)?;
    Ok(Converted { from: found, to, content: Some(held) })
}

/// Names in the directory of a copy what it is made of. Another one, whatever it is, is removed.
fn begin(
    layout: &Layout,
    disk: &SharedDisk,
    source: &Database,
    to: PathIndexMode,
    new: &Path,
) -> Result<(), EngineError> {
    let applied = source.latest().get(&keys::applied())?.unwrap_or_default();
    let sign: String = applied.iter().map(|byte| format!("{byte:02x}")).collect();
    let (sign, path) = (format!("{to} {sign}\n"), layout.sign());
    let same = std::fs::read_to_string(&path).is_ok_and(|found| found == sign);
    if !same && new.try_exists()? {
        std::fs::remove_dir_all(new)?;
    }
    Ok(atomic_publish(disk.as_ref(), &path, sign.as_bytes())?)
}

/// Sums up rows, one after the other.
#[derive(Default)]
pub(crate) struct Sum {
    hash: Sha256,
    rows: u64,
    bytes: u64,
}

impl Sum {
    /// Adds the next row.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.hash.update((part.len() as u64).to_le_bytes());
            self.hash.update(part);
            self.bytes += part.len() as u64;
        }
        self.rows += 1;
    }

    /// What they are together.
    pub fn end(self) -> Content {
        Content { rows: self.rows, bytes: self.bytes, digest: self.hash.finalize().into() }
    }
}

/// Sums up all rows.
pub(super) fn content(db: &Database, progress: &mut dyn FnMut(u64)) -> Result<Content, RowsError> {
    let mut sum = Sum::default();
    db.latest().walk(&everything(), Order::Forward, &mut |key, value| {
        sum.add(key, value);
        if sum.rows % 4_096 == 0 {
            progress(4_096);
        }
        Ok(Walk::On)
    })?;
    progress(sum.rows % 4_096);
    Ok(sum.end())
}
