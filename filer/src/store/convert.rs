//! Offline conversion of a filer's metadata to another embedded engine.
//!
//! The rows are copied to a new database next to the current one. The copy replaces the original only after
//! it has been reopened and found to hold the same rows, and the original is unchanged until then. An
//! interrupted conversion resumes.

use std::path::{Path, PathBuf};

use hay_common::disk::{SharedDisk, atomic_publish};
use hay_namespace::rows::{Order, Rows, RowsError, Walk, first};
use hay_namespace::schema::keys;
use sha2::{Digest, Sha256};

use super::engine::bulk_load::copy_rows;
use super::engine::{BlockCache, Database, EngineError, PathIndexMode, Tail, all_keys, check_files};
use super::layout::{Layout, LayoutError};

/// Size of the block cache during a conversion.
const CACHE_BYTES: usize = 32 << 20;

/// Why a conversion failed.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The directory layout could not be read or changed.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The directory holds no metadata.
    #[error("{dir} contains no filer metadata", dir = .0.display())]
    NoMetadata(PathBuf),
    /// The directory's files, if any, are an inactive copy.
    #[error("the metadata of {dir} is in a database; set --from postgres or --from distributed", dir = .0.display())]
    InDatabase(PathBuf),
    /// A filer or another conversion holds the directory lock.
    #[error("{dir} is in use; stop the filer first", dir = .0.display())]
    InUse(PathBuf),
    /// The metadata is not in the expected source engine.
    #[error("the metadata in {dir} uses the {found} engine, not {expected}", dir = dir.display())]
    From {
        /// The filer's directory.
        dir: PathBuf,
        /// The actual engine.
        found: PathIndexMode,
        /// The engine that the caller named.
        expected: PathIndexMode,
    },
    /// An engine operation failed.
    #[error("cannot {operation} {path}", path = path.display())]
    Engine {
        /// The operation.
        operation: &'static str,
        /// The database's directory.
        path: PathBuf,
        /// The engine's error.
        #[source]
        source: EngineError,
    },
    /// The copy differs from the source.
    #[error("the {mode} copy differs from the metadata in {dir} and was removed", dir = dir.display())]
    Different {
        /// The filer's directory.
        dir: PathBuf,
        /// The engine of the copy.
        mode: PathIndexMode,
    },
}

/// A summary of all rows in a database, for comparing copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowsSummary {
    /// Number of rows.
    pub rows: u64,
    /// Total size of the keys and values.
    pub bytes: u64,
    /// SHA-256 of the rows in key order.
    pub digest: [u8; 32],
}

/// The result of a conversion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    /// The previous engine.
    pub from: PathIndexMode,
    /// The current engine.
    pub to: PathIndexMode,
    /// The summary of the copied rows, or `None` if no conversion was needed.
    pub content: Option<RowsSummary>,
}

/// A progress report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// This many more rows were copied.
    Copied(u64),
    /// This many more rows were read for comparison.
    Compared(u64),
}

/// Converts the metadata in `dir` to the engine `to`. If `from` is given, it must be the current engine.
///
/// # Errors
/// See [`ConvertError`]. The metadata is then unchanged and still in its old engine.
pub fn convert(
    dir: &Path,
    from: Option<PathIndexMode>,
    to: PathIndexMode,
    disk: &SharedDisk,
    progress: &mut dyn FnMut(Step),
) -> Result<Converted, ConvertError> {
    let layout = Layout::new(dir);
    if layout.is_in_postgres(disk.as_ref())? {
        return Err(ConvertError::InDatabase(dir.to_owned()));
    }
    let current = || layout.current(disk.as_ref())?.ok_or_else(|| ConvertError::NoMetadata(dir.to_owned()));
    current()?;
    let _lock = layout.lock(disk.as_ref())?.ok_or_else(|| ConvertError::InUse(dir.to_owned()))?;
    // Read again under the lock: a filer that was just stopping may have installed a snapshot.
    let (number, found) = current()?;
    if let Some(expected) = from.filter(|expected| *expected != found) {
        // Repeating a completed conversion is not an error.
        if found != to {
            return Err(ConvertError::From { dir: dir.to_owned(), found, expected });
        }
    }
    if found == to {
        return Ok(Converted { from: found, to, content: None });
    }
    let (old, new) = (layout.state(number), layout.state(number + 1));
    let blocks = BlockCache::new(CACHE_BYTES);
    let failed = |operation, path: &Path| {
        let path = path.to_owned();
        move |source| ConvertError::Engine { operation, path, source }
    };
    check_files(found, &old, Tail::MayBeTorn).map_err(failed("open", &old))?;
    let source = Database::open(found, &old, &blocks).map_err(failed("open", &old))?;
    prepare_target(&layout, disk, &source, to, &new).map_err(failed("create", &new))?;
    let target = Database::open(to, &new, &blocks).map_err(failed("open", &new))?;
    // Rows are written in key order, so a crash leaves a prefix and the copy can resume after its last key.
    let last = first(&target.latest(), &all_keys(), Order::Reverse).map_err(EngineError::from);
    let last = last.map_err(failed("read", &new))?.map(|(key, _)| key);
    copy_rows(&source, &target, last, &mut |rows| progress(Step::Copied(rows)))
        .map_err(|error| failed("copy", &old)(error.into()))?;
    target.flush().map_err(failed("sync", &new))?;
    drop(target);
    // Reopen the copy to verify what the next start will see.
    let target = Database::open(to, &new, &blocks).map_err(failed("open", &new))?;
    let mut summary_of = |db: &Database| summarize(db, &mut |rows| progress(Step::Compared(rows)));
    let original = summary_of(&source).map_err(|error| failed("read", &old)(error.into()))?;
    let copied = summary_of(&target).map_err(|error| failed("read", &new)(error.into()))?;
    drop((source, target));
    if copied != original {
        layout.remove_leftovers(disk.as_ref(), number)?;
        return Err(ConvertError::Different { dir: dir.to_owned(), mode: to });
    }
    layout.publish(disk.as_ref(), number + 1, to)?;
    layout.remove_leftovers(disk.as_ref(), number + 1)?;
    Ok(Converted { from: found, to, content: Some(original) })
}

/// Records the target engine and the source's applied position. A partial copy made for any other pair is
/// removed.
fn prepare_target(
    layout: &Layout,
    disk: &SharedDisk,
    source: &Database,
    to: PathIndexMode,
    new: &Path,
) -> Result<(), EngineError> {
    let applied = source.latest().get(&keys::applied())?.unwrap_or_default();
    let position_hex: String = applied.iter().map(|byte| format!("{byte:02x}")).collect();
    let (conversion_marker, path) = (format!("{to} {position_hex}\n"), layout.conversion_marker());
    let is_same_conversion = std::fs::read_to_string(&path).is_ok_and(|found| found == conversion_marker);
    if !is_same_conversion && new.try_exists()? {
        std::fs::remove_dir_all(new)?;
    }
    Ok(atomic_publish(disk.as_ref(), &path, conversion_marker.as_bytes())?)
}

/// Computes a `RowsSummary` incrementally.
#[derive(Default)]
pub(crate) struct SummaryBuilder {
    hash: Sha256,
    rows: u64,
    bytes: u64,
}

impl SummaryBuilder {
    /// Adds the next row.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.hash.update((part.len() as u64).to_le_bytes());
            self.hash.update(part);
            self.bytes += part.len() as u64;
        }
        self.rows += 1;
    }

    /// Returns the summary.
    pub fn finish(self) -> RowsSummary {
        RowsSummary { rows: self.rows, bytes: self.bytes, digest: self.hash.finalize().into() }
    }
}

/// Returns the summary of all rows in `db`.
pub(super) fn summarize(db: &Database, progress: &mut dyn FnMut(u64)) -> Result<RowsSummary, RowsError> {
    let mut summary = SummaryBuilder::default();
    db.latest().walk(&all_keys(), Order::Forward, &mut |key, value| {
        summary.add(key, value);
        if summary.rows % 4_096 == 0 {
            progress(4_096);
        }
        Ok(Walk::Continue)
    })?;
    progress(summary.rows % 4_096);
    Ok(summary.finish())
}
