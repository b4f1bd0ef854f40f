//! Finds corruption in a database by reading all of it.

use std::fs;
use std::path::{Path, PathBuf};

use hay_consensus::{StateError, Verifier};
use hay_namespace::rows::{Order, Rows, Walk};
use hay_namespace::schema::keys;

use super::engine::{
    BlockCache, Database, EngineError, PathIndexMode, ROWS_FILE, Tail, Unopened, all_keys, check_files,
    corrupt_file, corruption, read_error, read_rows,
};
use super::error::engine_error;
use super::layout::snapshot_subdir;
use crate::limits::{VERIFY_AT_OPEN_BYTES_MAX, VERIFY_PACE_BYTES};

/// Verifies the snapshots of any engine. It has its own small cache, and writes nothing to the snapshot.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotVerifier;

impl Verifier for SnapshotVerifier {
    fn verify(&self, snapshot_dir: &Path, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        let (mode, dir) = snapshot_database(snapshot_dir).map_err(engine_error)?;
        verify(mode, &dir, pace).map(drop).map_err(engine_error)
    }
}

/// Returns the engine and the directory of the database in a snapshot, after checking its list of files.
pub(super) fn snapshot_database(snapshot: &Path) -> Result<(PathIndexMode, PathBuf), EngineError> {
    for mode in PathIndexMode::ALL {
        let dir = snapshot.join(snapshot_subdir(mode));
        if dir.try_exists().map_err(|error| read_error(&dir, error))? {
            check_files(mode, &dir, Tail::Complete)?;
            return Ok((mode, dir));
        }
    }
    Err(corrupt_file(snapshot, "it contains no database"))
}

/// The rows that a verification has read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub rows: u64,
    pub bytes: u64,
    /// The part of `bytes` that the pace function has been given.
    paced_bytes: u64,
}

impl Totals {
    /// Counts a row. Returns false if `pace` cancels.
    fn add(&mut self, key: &[u8], value: &[u8], pace: &mut dyn FnMut(u64) -> bool) -> bool {
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
        self.bytes - self.paced_bytes < VERIFY_PACE_BYTES || self.report(pace)
    }

    fn report(&mut self, pace: &mut dyn FnMut(u64) -> bool) -> bool {
        pace(self.bytes - std::mem::replace(&mut self.paced_bytes, self.bytes))
    }
}

/// Reads every row of a database that is not open for writing. Returns early if `pace` returns false.
pub(super) fn verify(
    mode: PathIndexMode,
    dir: &Path,
    pace: &mut dyn FnMut(u64) -> bool,
) -> Result<Totals, EngineError> {
    if mode != PathIndexMode::Memory {
        return scan(&Database::open_for_verification(mode, dir)?, dir, pace);
    }
    // Stream the file, because the running engine already holds all rows in memory.
    let mut totals = Totals::default();
    read_rows(&dir.join(ROWS_FILE), &mut |key, value| match totals.add(key, value, pace) {
        true => Ok(()),
        false => Err("the verification was cancelled".into()),
    })?;
    totals.report(pace);
    Ok(totals)
}

fn scan(db: &Database, dir: &Path, pace: &mut dyn FnMut(u64) -> bool) -> Result<Totals, EngineError> {
    let (mut totals, mut is_cancelled) = (Totals::default(), false);
    let walked = db.latest().walk(&all_keys(), Order::Forward, &mut |key, value| {
        is_cancelled = !totals.add(key, value, pace);
        Ok(if is_cancelled { Walk::Stop } else { Walk::Continue })
    });
    walked.map_err(|error| with_location(error.into(), dir))?;
    if !is_cancelled {
        totals.report(pace);
    }
    check_not_empty(db, dir).map(|()| totals)
}

/// Adds the directory to an error about corruption that names no file, as LevelDB's do.
fn with_location(error: EngineError, dir: &Path) -> EngineError {
    match corruption(&error) {
        Some(cause) if !cause.contains(&*dir.to_string_lossy()) => corrupt_file(dir, &cause),
        _ => error,
    }
}

/// A database that has been in use has at least its format row.
fn check_not_empty(db: &Database, dir: &Path) -> Result<(), EngineError> {
    match db.latest().get(&keys::format()) {
        Ok(None) => Err(corrupt_file(dir, "the database is empty")),
        _ => Ok(()),
    }
}

/// Opens a database that has been in use, and verifies it in full if it is small. Corruption is not an error:
/// its cause is returned with the database, which serves what it can until it is replaced.
pub(super) fn open_and_verify(
    mode: PathIndexMode,
    dir: &Path,
    blocks: &BlockCache,
) -> Result<(Database, Option<String>), EngineError> {
    try_open(mode, dir, blocks).or_else(|error| {
        let cause = cause_of(error)?;
        Ok((Database::Unopened(Unopened(cause.clone())), Some(cause)))
    })
}

fn try_open(
    mode: PathIndexMode,
    dir: &Path,
    blocks: &BlockCache,
) -> Result<(Database, Option<String>), EngineError> {
    // An engine would create a new database in place of a missing one, and delete the remaining tables.
    check_files(mode, dir, Tail::MayBeTorn)?;
    let is_small = size_bytes(dir).map_err(|error| read_error(dir, error))? <= VERIFY_AT_OPEN_BYTES_MAX;
    let is_rocks = matches!(mode, PathIndexMode::RocksDb | PathIndexMode::RocksDbPerTenant);
    let mut failed = if is_small && is_rocks { verify(mode, dir, &mut |_| true).err() } else { None };
    let db = match failed {
        None => Database::open(mode, dir, blocks)?,
        Some(_) => Database::open_without_compaction(mode, dir, blocks)?,
    };
    // LevelDB is scanned in place, which needs no temporary directory. The memory engine has read its file.
    if is_small && mode == PathIndexMode::LevelDb {
        failed = scan(&db, dir, &mut |_| true).err();
    }
    check_not_empty(&db, dir)?;
    let failed = failed.or_else(|| db.latest().get(&keys::format()).err().map(EngineError::from));
    Ok((db, failed.map(cause_of).transpose()?))
}

/// Returns the cause of corruption, and passes any other error on.
pub(super) fn cause_of(error: EngineError) -> Result<String, EngineError> {
    corruption(&error).ok_or(error)
}

/// Whether a start verifies all of the database in `dir`.
pub fn is_verified_at_open(dir: &Path) -> bool {
    size_bytes(dir).map_or(true, |bytes| bytes <= VERIFY_AT_OPEN_BYTES_MAX)
}

fn size_bytes(dir: &Path) -> std::io::Result<u64> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
}
