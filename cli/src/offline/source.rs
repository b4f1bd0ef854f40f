//! Identifies the type of a volume server's file and finds the checksum seeds for its records.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_command::CommandError;
use hay_common::disk::{Disk, DiskFile, OpenMode, RealDisk, read_exact_at};
use hay_common::ids::{Incarnation, VolumeId};
use hay_needle::{Checkpoint, SUPERBLOCK_BYTES, Seeds, State, Superblock, SuperblockError};
use hay_volume_server::store::check::Records;
use serde::Serialize;

use super::errors::unreadable;

/// A file opened for inspection.
pub enum Source {
    /// A volume, tombstone journal or torn tail.
    Records(RecordFile),
    /// A volume's state file.
    State(State),
    /// A checkpoint of a volume's needle index.
    Checkpoint(Arc<dyn DiskFile>),
}

/// The type of a record file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A volume's data.
    Volume,
    /// The journal of deletions from a sealed volume.
    Tombstones,
    /// A torn tail that recovery quarantined.
    Torn,
}

/// A file of records.
pub struct RecordFile {
    pub kind: Kind,
    pub volume: VolumeId,
    /// Distinguishes successive rewrites of the volume.
    pub incarnation: Incarnation,
    /// For a volume, its superblock or the error from decoding it.
    pub superblock: Option<Result<Superblock, SuperblockError>>,
    /// Volume offset of the first record.
    pub first: u64,
    /// Volume offset of the file's first byte.
    base: u64,
    /// The length known to be synced. Damage below it is corruption, not a torn write.
    synced: u64,
    seeds: Seeds,
    file: Arc<dyn DiskFile>,
}

/// A volume's id and incarnation.
#[derive(Clone, Copy)]
struct Ids {
    volume: VolumeId,
    incarnation: Incarnation,
}

impl Source {
    /// Identifies a file from its header, consulting the volume's other files if it has no id of its own.
    ///
    /// # Errors
    /// Fails if the file does not belong to a volume or has an unsupported version.
    pub fn open(path: &Path) -> Result<Self, CommandError> {
        let (file, start) = open(path).map_err(|error| unreadable(path, error))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if start.starts_with(b"HAYSTATE") {
            return State::decode(&start).map(Self::State).map_err(|error| unreadable(path, error));
        }
        if start.starts_with(b"HAYCHKPT") {
            return Ok(Self::Checkpoint(file));
        }
        let sibling_ids = |stem: &str| {
            let cause = || unreadable(path, "the volume's .vol or .state file must be in the same directory");
            volume_ids(&path.with_file_name(stem)).ok_or_else(cause)
        };
        if let Some(stem) = name.strip_suffix(".tombstones") {
            let ids = sibling_ids(stem)?;
            let records = RecordFile::new(Kind::Tombstones, ids, file);
            return Ok(Self::Records(RecordFile { seeds: records.seeds.for_journal(), ..records }));
        }
        if let Some((stem, offset)) = name.split_once(".torn-") {
            // A second tail at the same offset has a numeric suffix.
            let offset = offset.split('-').next().and_then(|offset| offset.parse().ok());
            let base =
                offset.ok_or_else(|| unreadable(path, "the file name has no offset after `.torn-`"))?;
            let records = RecordFile::new(Kind::Torn, sibling_ids(stem)?, file);
            return Ok(Self::Records(RecordFile { base, first: base, ..records }));
        }
        match Superblock::decode(&start) {
            Ok(block) => Ok(Self::Records(RecordFile::volume(
                path,
                Ids { volume: block.volume, incarnation: block.incarnation },
                file,
                Ok(block),
            ))),
            // Without a superblock, the state file provides the ids that seed the checksums.
            Err(error @ (SuperblockError::NotAVolume | SuperblockError::Damaged))
                if name.ends_with(".vol") =>
            {
                let ids = state_ids(&path.with_extension("")).ok_or_else(|| unreadable(path, &error))?;
                Ok(Self::Records(RecordFile::volume(path, ids, file, Err(error))))
            }
            Err(SuperblockError::NotAVolume) => Err(unreadable(path, "not a volume file")),
            Err(error) => Err(unreadable(path, error)),
        }
    }
}

impl RecordFile {
    fn new(kind: Kind, Ids { volume, incarnation }: Ids, file: Arc<dyn DiskFile>) -> Self {
        let seeds = Seeds::new(volume, incarnation);
        Self { kind, volume, incarnation, superblock: None, first: 0, base: 0, synced: 0, seeds, file }
    }

    fn volume(
        path: &Path,
        ids: Ids,
        file: Arc<dyn DiskFile>,
        superblock: Result<Superblock, SuperblockError>,
    ) -> Self {
        let synced = synced_len(&path.with_extension(""), ids);
        let first = SUPERBLOCK_BYTES as u64;
        Self { superblock: Some(superblock), first, synced, ..Self::new(Kind::Volume, ids, file) }
    }

    /// Returns a scanner for the records.
    pub fn records(&self) -> Records<'_> {
        Records { file: self.file.as_ref(), seeds: self.seeds, base: self.base, synced: self.synced }
    }

    /// Reads up to `len` bytes at a volume offset, stopping at the end of the file.
    pub fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let at = offset - self.base;
        let mut bytes = vec![0; len.min(self.file.len()?.saturating_sub(at) as usize)];
        read_exact_at(self.file.as_ref(), &mut bytes, at)?;
        Ok(bytes)
    }

    /// The volume offset at which the file ends.
    pub fn end(&self) -> io::Result<u64> {
        Ok(self.base + self.file.len()?)
    }
}

/// Opens a file and reads enough of it to hold a superblock or state.
fn open(path: &Path) -> io::Result<(Arc<dyn DiskFile>, Vec<u8>)> {
    let file = RealDisk.open(path, OpenMode::Read)?;
    let mut start = vec![0; (SUPERBLOCK_BYTES as u64).min(file.len()?) as usize];
    read_exact_at(file.as_ref(), &mut start, 0)?;
    Ok((file, start))
}

/// Appends `suffix` to `stem`. Unlike `with_extension`, this keeps the dot in the stem of a rewrite in
/// progress.
fn with_suffix(stem: &Path, suffix: &str) -> PathBuf {
    let mut name = stem.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn state(stem: &Path) -> Option<State> {
    let (_, bytes) = open(&with_suffix(stem, ".state")).ok()?;
    State::decode(&bytes).ok()
}

fn state_ids(stem: &Path) -> Option<Ids> {
    state(stem).map(|state| Ids { volume: state.volume, incarnation: state.incarnation })
}

fn volume_ids(stem: &Path) -> Option<Ids> {
    let block = open(&with_suffix(stem, ".vol")).ok().and_then(|(_, bytes)| Superblock::decode(&bytes).ok());
    block
        .map(|block| Ids { volume: block.volume, incarnation: block.incarnation })
        .or_else(|| state_ids(stem))
}

/// The length known to be synced, according to the state and checkpoint files. Damage below it cannot be a
/// torn write.
fn synced_len(stem: &Path, Ids { volume, incarnation }: Ids) -> u64 {
    let sealed = state(stem).filter(|state| state.incarnation == incarnation).and_then(|state| state.sealed);
    let checkpoint =
        open(&with_suffix(stem, ".checkpoint")).and_then(|(file, bytes)| Ok((file.len()?, bytes)));
    let covered = checkpoint.ok().and_then(|(len, bytes)| {
        let (head, ..) = Checkpoint::decode(&bytes, len, volume, incarnation).ok()?;
        Some(head.covered)
    });
    sealed.max(covered).unwrap_or(0)
}
