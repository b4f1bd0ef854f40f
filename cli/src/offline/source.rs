//! Which kind of file it is, and by what its records are read.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_command::Stop;
use hay_common::disk::{Disk, DiskFile, OpenMode, RealDisk, read_exact_at};
use hay_common::ids::{Incarnation, VolumeId};
use hay_needle::{Checkpoint, SUPERBLOCK_BYTES, Seeds, State, Superblock, SuperblockError};
use hay_volume_server::store::check::Records;
use serde::Serialize;

use super::blind;

/// A file that was given.
pub enum Source {
    /// Of records.
    Records(RecordFile),
    /// A state.
    State(State),
    /// An index as of some length.
    Checkpoint(Arc<dyn DiskFile>),
}

/// What the records of a file are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A volume's data.
    Volume,
    /// What was deleted of a sealed one.
    Tombstones,
    /// What recovery has cut off.
    Torn,
}

/// A file of records.
pub struct RecordFile {
    /// What it is.
    pub kind: Kind,
    /// Which volume's.
    pub volume: VolumeId,
    /// Which writing of it.
    pub incarnation: Incarnation,
    /// What stands at the beginning of a volume, or why that can't be read.
    pub superblock: Option<Result<Superblock, SuperblockError>>,
    /// Where the first record begins. Offsets are those of the volume.
    pub first: u64,
    /// Where the file's first byte stood.
    base: u64,
    synced: u64,
    seeds: Seeds,
    file: Arc<dyn DiskFile>,
}

/// Volume and writing of it.
type Ids = (VolumeId, Incarnation);

impl Source {
    /// Looks at the beginning of a file, and at the files beside it where it does not say itself whose it is.
    ///
    /// # Errors
    /// Files that are none of a volume's, or of another version.
    pub fn open(path: &Path) -> Result<Self, Stop> {
        let (file, start) = open(path).map_err(|error| blind(path, error))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if start.starts_with(b"HAYSTATE") {
            return State::decode(&start).map(Self::State).map_err(|error| blind(path, error));
        }
        if start.starts_with(b"HAYCHKPT") {
            return Ok(Self::Checkpoint(file));
        }
        let beside = |stem: &str| {
            let why = || blind(path, "it can only be read beside its volume, or the state file of that");
            ids_beside(&path.with_file_name(stem)).ok_or_else(why)
        };
        if let Some(stem) = name.strip_suffix(".tombstones") {
            let ids = beside(stem)?;
            let records = RecordFile::new(Kind::Tombstones, ids, file);
            return Ok(Self::Records(RecordFile { seeds: records.seeds.of_journal(), ..records }));
        }
        if let Some((stem, offset)) = name.split_once(".torn-") {
            // A second tail of one offset has a number behind it.
            let offset = offset.split('-').next().and_then(|offset| offset.parse().ok());
            let base = offset.ok_or_else(|| blind(path, "its name does not say where it was cut off"))?;
            let records = RecordFile::new(Kind::Torn, beside(stem)?, file);
            return Ok(Self::Records(RecordFile { base, first: base, ..records }));
        }
        match Superblock::decode(&start) {
            Ok(block) => Ok(Self::Records(RecordFile::volume(
                path,
                (block.volume, block.incarnation),
                file,
                Ok(block),
            ))),
            // The state file says what the records are read by.
            Err(error @ (SuperblockError::NotAVolume | SuperblockError::Damaged))
                if name.ends_with(".vol") =>
            {
                let ids = state_ids(&path.with_extension("")).ok_or_else(|| blind(path, &error))?;
                Ok(Self::Records(RecordFile::volume(path, ids, file, Err(error))))
            }
            Err(SuperblockError::NotAVolume) => Err(blind(path, "it is none of a volume's files")),
            Err(error) => Err(blind(path, error)),
        }
    }
}

impl RecordFile {
    fn new(kind: Kind, (volume, incarnation): Ids, file: Arc<dyn DiskFile>) -> Self {
        let seeds = Seeds::new(volume, incarnation);
        Self { kind, volume, incarnation, superblock: None, first: 0, base: 0, synced: 0, seeds, file }
    }

    fn volume(
        path: &Path,
        ids: Ids,
        file: Arc<dyn DiskFile>,
        superblock: Result<Superblock, SuperblockError>,
    ) -> Self {
        let synced = synced(&path.with_extension(""), ids);
        let first = SUPERBLOCK_BYTES as u64;
        Self { superblock: Some(superblock), first, synced, ..Self::new(Kind::Volume, ids, file) }
    }

    /// For a pass over them.
    pub fn records(&self) -> Records<'_> {
        Records { file: self.file.as_ref(), seeds: self.seeds, base: self.base, synced: self.synced }
    }

    /// Reads from an offset of the volume; fewer bytes where the file ends.
    ///
    /// # Errors
    /// I/O.
    pub fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let at = offset - self.base;
        let mut bytes = vec![0; len.min(self.file.len()?.saturating_sub(at) as usize)];
        read_exact_at(self.file.as_ref(), &mut bytes, at)?;
        Ok(bytes)
    }

    /// Where the file ends, by offsets of the volume.
    ///
    /// # Errors
    /// I/O.
    pub fn end(&self) -> io::Result<u64> {
        Ok(self.base + self.file.len()?)
    }
}

/// A file, and as much of it as a superblock or a state has.
fn open(path: &Path) -> io::Result<(Arc<dyn DiskFile>, Vec<u8>)> {
    let file = RealDisk.open(path, OpenMode::Read)?;
    let mut start = vec![0; (SUPERBLOCK_BYTES as u64).min(file.len()?) as usize];
    read_exact_at(file.as_ref(), &mut start, 0)?;
    Ok((file, start))
}

/// `stem` with one more ending: it has a dot of its own where a copy is being written anew.
fn with_ending(stem: &Path, ending: &str) -> PathBuf {
    let mut name = stem.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

fn state(stem: &Path) -> Option<State> {
    let (_, bytes) = open(&with_ending(stem, ".state")).ok()?;
    State::decode(&bytes).ok()
}

fn state_ids(stem: &Path) -> Option<Ids> {
    state(stem).map(|state| (state.volume, state.incarnation))
}

fn ids_beside(stem: &Path) -> Option<Ids> {
    let block = open(&with_ending(stem, ".vol")).ok().and_then(|(_, bytes)| Superblock::decode(&bytes).ok());
    block.map(|block| (block.volume, block.incarnation)).or_else(|| state_ids(stem))
}

/// What the files beside a volume know to have been on disk of it: damage below is no torn write.
fn synced(stem: &Path, (volume, incarnation): Ids) -> u64 {
    let sealed = state(stem).filter(|state| state.incarnation == incarnation).and_then(|state| state.sealed);
    let checkpoint =
        open(&with_ending(stem, ".checkpoint")).and_then(|(file, bytes)| Ok((file.len()?, bytes)));
    let covered = checkpoint.ok().and_then(|(len, bytes)| {
        let (head, ..) = Checkpoint::decode(&bytes, len, volume, incarnation).ok()?;
        Some(head.covered)
    });
    sealed.max(covered).unwrap_or(0)
}
