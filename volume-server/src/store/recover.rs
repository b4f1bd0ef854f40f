//! Opens a volume: reads the superblock, state and checkpoint, replays the tail and handles a torn write.
//!
//! After a torn write the order is: persist the incomplete flag, quarantine the tail in its own file and sync
//! it, truncate, and rewrite and sync the bytes that may be only in the page cache. Only then are appends
//! accepted. After a crash in between, the tail is either still in place or safely quarantined.
//!
//! Only a volume's contents show where it ends, because recording the end would cost a second sync. One bad read
//! could then discard the last batch, so a record is invalid only if two reads agree, with at most 256 rereads. A
//! volume that has lost records never answers a delete with "not found", because the needle may be among them.
//!
//! If the superblock is unreadable twice in a row, opening continues if the state and `node` files supply its
//! values and the first record header verifies with that incarnation. The volume then accepts no appends, and
//! compaction rewrites it.
//!
//! After a failed write or sync, the volume stays read-only across restarts until it is rebuilt; a sync is never
//! retried. A full disk is not such a failure: the partial write is truncated.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use hay_common::disk::{Disk, DiskFile, OpenMode, atomic_publish, read_exact_at};
use hay_common::ids::VolumeId;
use hay_common::model::SizeClass;
use hay_needle::{
    Checkpoint, CheckpointError, HEADER_BYTES, Header, Index, Outcome, Replay, SUPERBLOCK_BYTES, Scrub,
    Seeds, State, Superblock, SuperblockError,
};
use parking_lot::{Mutex, RwLock};

use super::error::{At, StoreError};
use super::housekeeping;
use super::index::{DiskIndex, NeedleIndex};
use super::journal::Journal;
use super::layout::{STATE_BYTES_MAX, VolumePaths, read_file};
use super::queue::Queue;
use super::resync::rewrite_and_sync;
use super::rules::{Rule, is_disabled};
use super::scrub;
use super::shared::Shared;
use super::volume::{Content, Volume};
use super::zero::Preallocator;
use crate::limits::{CHECKPOINT_PIECE_BYTES, TORN_FILES_MAX};

/// The buffer size for scanning and copying a torn tail.
const PIECE_BYTES: usize = 1 << 20;

/// A volume that cannot be opened. Its needles are unreadable here, but must not be reported as absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokenVolume {
    pub id: VolumeId,
    pub reason: String,
}

/// The result of opening a volume.
pub(crate) enum Opened {
    Volume(Arc<Volume>),
    Broken(BrokenVolume),
}

/// Opens a volume.
///
/// # Errors
/// Fails only for problems that affect the whole directory: another cluster or another format version. A
/// problem with just this volume makes it [`Opened::Broken`] until the next startup.
pub(crate) fn open(shared: &Arc<Shared>, id: VolumeId) -> Result<Opened, StoreError> {
    open_at(shared, id, VolumePaths::new(&shared.config.dir, id))
}

/// Like `open`, with explicit paths.
pub(crate) fn open_at(shared: &Arc<Shared>, id: VolumeId, paths: VolumePaths) -> Result<Opened, StoreError> {
    match try_open(shared, id, paths) {
        Err(StoreError::Io { path, source }) => {
            Ok(broken(id, format!("I/O error on {}: {source}", path.display())))
        }
        opened => opened,
    }
}

/// Whether a data file that is not in the inventory is a volume. An empty one without a state file is an
/// interrupted creation by a version that wrote the data file first. Its members are unknown, so it is
/// recreated on a master's command.
pub(crate) fn is_created(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<bool, StoreError> {
    let paths = VolumePaths::new(dir, id);
    let len = |path| disk.file_len(path).at(path);
    Ok(len(&paths.state)?.is_some() || len(&paths.data)?.is_some_and(|len| len > SUPERBLOCK_BYTES as u64))
}

fn try_open(shared: &Arc<Shared>, id: VolumeId, paths: VolumePaths) -> Result<Opened, StoreError> {
    let data = shared.disk.open(&paths.data, shared.open_mode()).at(&paths.data)?;
    let background_file = shared.disk.open(&paths.data, shared.open_mode()).at(&paths.data)?;
    let (superblock, has_superblock) = match read_superblock(shared, id, &paths, data.as_ref())? {
        Ok(found) => found,
        Err(reason) => return Ok(broken(id, reason)),
    };
    let state = match read_state(shared, &paths, &superblock, data.as_ref())? {
        Ok(state) => state,
        Err(reason) => return Ok(broken(id, reason)),
    };
    let mut found = replay(shared, &paths, &superblock, &state, data.as_ref())?;
    let (journal, garbage) = Journal::open(shared, &paths, superblock.seeds(), &mut found.content.index)?;
    found.content.index.replayed().at(&paths.checkpoint)?;
    found.content.garbage += garbage;
    let Replayed { outcome, content, covered } = found;
    let lost_tombstones = journal.damaged;
    let files = OpenFiles { data, background_file, journal };
    let volume = assemble(shared, paths, &superblock, state, files, content);
    volume.scrub.store(Arc::new(scrub::load(shared.disk.as_ref(), &volume.paths, &superblock)));
    if !has_superblock {
        volume.record_corrupt_superblock();
    }
    volume.checkpoint_at.store(covered, Ordering::Relaxed);
    if shared.space.is_read_only() {
        volume.mark_read_only();
    }
    match handle_outcome(&volume, &outcome, covered) {
        Ok(()) => {}
        // The volume itself is healthy, and the next startup may find enough space.
        Err(error) if error.is_out_of_space() => return Err(error),
        Err(error) => {
            // Recovery of the last write failed, for example while truncating a torn tail.
            volume.fail(&format!("what its last write left could not be settled: {}", error.full_message()));
        }
    }
    if lost_tombstones > 0 {
        // The deletion journal has corrupt ranges, so deleted needles may have reappeared.
        volume.fail(&format!(
            "{lost_tombstones} places in the journal of its deletions are damaged: what was deleted may be there again"
        ));
    }
    let state = volume.state.load_full();
    let is_sealed_replica = state.sealed.is_some() && !state.filling;
    // An on-disk index may have just been rebuilt. A checkpoint saves the next startup from repeating that.
    if state.read_only.is_none() && (is_sealed_replica || shared.index_db.is_some()) {
        housekeeping::checkpoint_now(&volume);
    }
    if is_sealed_replica {
        housekeeping::pack(&volume);
    }
    Ok(Opened::Volume(volume))
}

fn broken(id: VolumeId, reason: String) -> Opened {
    tracing::error!(volume = %id, reason, "cannot open volume");
    Opened::Broken(BrokenVolume { id, reason })
}

/// Returns the superblock and whether it was readable. An unreadable one is reconstructed from other files if
/// possible.
fn read_superblock(
    shared: &Shared,
    id: VolumeId,
    paths: &VolumePaths,
    data: &dyn DiskFile,
) -> Result<Result<(Superblock, bool), String>, StoreError> {
    let read = || {
        let mut bytes = vec![0; SUPERBLOCK_BYTES];
        read_exact_at(data, &mut bytes, 0).map(|()| Superblock::decode(&bytes))
    };
    // Read again, because a failing disk may return wrong bytes once.
    let found = match read() {
        Ok(Ok(superblock)) => Ok(Ok(superblock)),
        _ => read(),
    };
    let reconstruct_superblock =
        || reconstruct_superblock(shared, id, paths, data).map(|superblock| (superblock, false));
    let (superblock, is_intact) = match found {
        Ok(Ok(superblock)) => (superblock, true),
        Ok(Err(error @ SuperblockError::Version(_))) => {
            return Err(StoreError::Unusable { path: paths.data.clone(), reason: error.to_string() });
        }
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Ok(Err("the data file is shorter than a superblock".to_owned()));
        }
        Ok(Err(error)) => match reconstruct_superblock() {
            Some(found) => found,
            None => return Ok(Err(error.to_string())),
        },
        Err(error) => match reconstruct_superblock() {
            Some(found) => found,
            None => return Err(error).at(&paths.data),
        },
    };
    let expected = shared.config.cluster;
    if superblock.cluster != expected {
        return Err(StoreError::ForeignCluster {
            dir: shared.config.dir.clone(),
            found: superblock.cluster,
            expected,
        });
    }
    if superblock.volume != id {
        return Ok(Err(format!("the superblock belongs to volume {}", superblock.volume)));
    }
    Ok(Ok((superblock, is_intact)))
}

/// Reconstructs the superblock from the state file, if the first record proves that both belong to the same
/// incarnation.
fn reconstruct_superblock(
    shared: &Shared,
    id: VolumeId,
    paths: &VolumePaths,
    data: &dyn DiskFile,
) -> Option<Superblock> {
    let bytes = read_file(shared.disk.as_ref(), &paths.state, STATE_BYTES_MAX).ok().flatten()?;
    let State { volume, incarnation, class, epoch, .. } = State::decode(&bytes).ok()?;
    let cluster = shared.config.cluster;
    let superblock = Superblock { cluster, volume, incarnation, epoch, class, created_ms: 0 };
    let (mut head, first) = ([0; HEADER_BYTES], SUPERBLOCK_BYTES as u64);
    read_exact_at(data, &mut head, first).ok()?;
    let is_match = volume == id && Header::decode(&head, superblock.seeds(), first).is_ok();
    is_match.then_some(superblock)
}

/// Reads the state file. It is required, because it lists the servers that must store each append.
fn read_state(
    shared: &Shared,
    paths: &VolumePaths,
    superblock: &Superblock,
    data: &dyn DiskFile,
) -> Result<Result<State, String>, StoreError> {
    let is_empty = data.len().at(&paths.data)? <= SUPERBLOCK_BYTES as u64;
    let Some(bytes) = read_file(shared.disk.as_ref(), &paths.state, STATE_BYTES_MAX).at(&paths.state)? else {
        return Ok(Err("the state file is missing".to_owned()));
    };
    let found =
        State::decode(&bytes).or_else(|error| correct_state(shared, paths, superblock, &bytes).ok_or(error));
    // During a rewrite, another incarnation's state is the other file's. Adopting it could finish the rewrite.
    let rewrite = VolumePaths::rewrite(&paths.dir, superblock.volume).state;
    let has_rewrite = || shared.disk.file_len(&rewrite).at(&rewrite).map(|len| len.is_some());
    Ok(match found {
        Ok(state) if belongs_to(&state, superblock) => Ok(state),
        // A repeated creation was interrupted between its two files, so nothing was ever appended.
        Ok(other) if other.volume == superblock.volume && is_empty && !has_rewrite()? => {
            let epoch = other.epoch.max(superblock.epoch);
            let state = State { incarnation: superblock.incarnation, epoch, ..other };
            atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()).at(&paths.state)?;
            Ok(state)
        }
        Ok(_) => Err("the state file belongs to another incarnation of the volume".to_owned()),
        Err(error) => Err(format!("the state file is unusable: {error}")),
    })
}

/// Corrects a flipped bit in the state file and rewrites the file, because a second flip could not be
/// corrected.
fn correct_state(
    shared: &Shared,
    paths: &VolumePaths,
    superblock: &Superblock,
    bytes: &[u8],
) -> Option<State> {
    let state = State::correct_bit_flip(bytes).filter(|state| belongs_to(state, superblock))?;
    tracing::warn!(file = %paths.state.display(), "flipped bit corrected");
    if let Err(error) = atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()) {
        tracing::warn!(file = %paths.state.display(), %error, "cannot save the corrected file");
    }
    Some(state)
}

/// Whether the state and the superblock belong to the same volume and incarnation.
pub(super) fn belongs_to(state: &State, superblock: &Superblock) -> bool {
    (state.volume, state.incarnation) == (superblock.volume, superblock.incarnation)
}

/// Writes a replacement for a lost state file. The epoch, the members and any lost needles are unknown, so
/// the volume is marked incomplete and stays read-only until it is rewritten.
pub(super) fn recreate_state(shared: &Shared, id: VolumeId) -> Result<(), StoreError> {
    let paths = VolumePaths::new(&shared.config.dir, id);
    let data = shared.disk.open(&paths.data, OpenMode::Read).at(&paths.data)?;
    let unusable = |reason| StoreError::Unusable { path: paths.data.clone(), reason };
    let (superblock, _) = read_superblock(shared, id, &paths, data.as_ref())?.map_err(unusable)?;
    let reason = "its state file was lost, and a repair has made another; compaction rewrites the volume once it is sealed";
    let state = State { read_only: Some(reason.to_owned()), incomplete: true, ..initial_state(&superblock) };
    atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()).at(&paths.state)
}

/// The state of a new volume.
pub(crate) fn initial_state(superblock: &Superblock) -> State {
    State {
        volume: superblock.volume,
        incarnation: superblock.incarnation,
        class: superblock.class,
        epoch: superblock.epoch,
        sealed: None,
        read_only: None,
        incomplete: false,
        filling: false,
        compacted: false,
        members: Vec::new(),
    }
}

/// The result of replaying the records after a checkpoint.
pub(super) struct Replayed {
    pub outcome: Outcome,
    pub content: Content,
    /// The file length that the checkpoint covers.
    covered: u64,
}

fn replay(
    shared: &Shared,
    paths: &VolumePaths,
    superblock: &Superblock,
    state: &State,
    data: &dyn DiskFile,
) -> Result<Replayed, StoreError> {
    let (head, index) = load_checkpoint(shared, paths, superblock).at(&paths.checkpoint)?;
    replay_after(&head, index, superblock.seeds(), state.sealed, data).at(&paths.data)
}

/// Replays the records after a checkpoint into its index.
pub(super) fn replay_after(
    &Checkpoint { covered, garbage, .. }: &Checkpoint,
    mut index: NeedleIndex,
    seeds: Seeds,
    sealed: Option<u64>,
    data: &dyn DiskFile,
) -> io::Result<Replayed> {
    let len = data.len()?;
    let mut replay = Replay::new(seeds, covered, len, covered.max(sealed.unwrap_or(0)));
    let mut window = Vec::new();
    while let Some(range) = replay.next_range() {
        // A window is 1 MiB or one record, so the cast is lossless.
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(data, &mut window, range.start)?;
        replay.feed(&window, &mut index);
    }
    let outcome = replay.finish();
    let content = Content { index, end: outcome.end, garbage: garbage + outcome.garbage };
    Ok(Replayed { outcome, content, covered })
}

/// Loads the checkpoint of this file. If there is no usable one, returns an empty index, so that the whole
/// file is replayed.
fn load_checkpoint(
    shared: &Shared,
    paths: &VolumePaths,
    superblock: &Superblock,
) -> io::Result<(Checkpoint, NeedleIndex)> {
    if let Some(index_db) = &shared.index_db
        && let Some((head, index)) = DiskIndex::open(index_db, superblock)?
    {
        return Ok((head, NeedleIndex::Disk(index)));
    }
    let found = read_checkpoint(shared.disk.as_ref(), &paths.checkpoint, superblock).unwrap_or_else(|error| {
        tracing::warn!(volume = %superblock.volume, %error, "checkpoint unusable; replaying the whole volume");
        None
    });
    let (head, index) = found.unwrap_or_else(|| {
        let (volume, incarnation) = (superblock.volume, superblock.incarnation);
        let covered = SUPERBLOCK_BYTES as u64;
        (Checkpoint { volume, incarnation, covered, garbage: 0 }, Index::new())
    });
    Ok(match &shared.index_db {
        Some(index_db) => (head, NeedleIndex::Disk(DiskIndex::from_memory(index_db, superblock, &index)?)),
        None => (head, NeedleIndex::Memory(index)),
    })
}

/// Why a checkpoint is ignored.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnusableCheckpoint {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("cannot read the file: {0}")]
    Io(#[from] io::Error),
}

/// Returns `None` if there is no checkpoint file.
pub(super) fn read_checkpoint(
    disk: &dyn Disk,
    path: &Path,
    superblock: &Superblock,
) -> Result<Option<(Checkpoint, Index)>, UnusableCheckpoint> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let len = file.len()?;
    let mut bytes = vec![0; Checkpoint::HEADER_BYTES.min(len as usize)];
    read_exact_at(file.as_ref(), &mut bytes, 0)?;
    let (head, mut index, sections) =
        Checkpoint::decode(&bytes, len, superblock.volume, superblock.incarnation)?;
    let mut window = 0..0;
    for section in sections {
        // `decode` has checked that every section lies within the file.
        if section.range.end > window.end {
            let start = section.range.start;
            window = start..section.range.end.max(len.min(start + CHECKPOINT_PIECE_BYTES as u64));
            bytes.resize((window.end - window.start) as usize, 0);
            read_exact_at(file.as_ref(), &mut bytes, window.start)?;
        }
        let in_window =
            (section.range.start - window.start) as usize..(section.range.end - window.start) as usize;
        head.load(&section, bytes.get(in_window).unwrap_or_default(), &mut index)?;
    }
    Ok(Some((head, index)))
}

pub(super) struct OpenFiles {
    pub data: Arc<dyn DiskFile>,
    pub background_file: Arc<dyn DiskFile>,
    pub journal: Journal,
}

/// Builds the volume object from its parts.
pub(super) fn assemble(
    shared: &Arc<Shared>,
    paths: VolumePaths,
    superblock: &Superblock,
    state: State,
    OpenFiles { data, background_file, journal }: OpenFiles,
    content: Content,
) -> Arc<Volume> {
    let ahead = match superblock.class {
        SizeClass::Small => shared.config.zero_ahead_bytes,
        SizeClass::Large => 0,
    };
    Arc::new(Volume {
        id: superblock.volume,
        class: superblock.class,
        incarnation: superblock.incarnation,
        seeds: superblock.seeds(),
        paths,
        shared: shared.clone(),
        data,
        background_file,
        preallocator: Preallocator::new(content.end, ahead),
        content: RwLock::new(content),
        state: ArcSwap::from_pointee(state),
        state_change: Mutex::new(()),
        queue: Queue::new(superblock.volume),
        inline_appender: OnceLock::new(),
        journal: Mutex::new(journal),
        sealing: Mutex::new(()),
        checkpoint_at: AtomicU64::new(SUPERBLOCK_BYTES as u64),
        checkpoint_due: AtomicBool::new(false),
        checkpointing: Mutex::new(()),
        reads: AtomicU64::new(0),
        created_ms: superblock.created_ms,
        scrub: ArcSwap::from_pointee(Scrub::new(superblock.volume, superblock.incarnation)),
        verifying: AtomicBool::new(false),
        damaged: AtomicBool::new(false),
        opened_corrupt: AtomicBool::new(false),
        retired: AtomicBool::new(false),
    })
}

/// Acts on the outcome of a replay. Corruption makes the volume read-only and leaves the file untouched. A
/// torn tail is quarantined and truncated.
fn handle_outcome(volume: &Volume, outcome: &Outcome, covered: u64) -> Result<(), StoreError> {
    // Persist the flag before truncation removes the evidence.
    let is_lost = (outcome.lost || outcome.torn.is_some()) && !is_disabled(Rule::LossRemembered);
    let marked = match is_lost {
        true => volume.mark_incomplete().at(&volume.paths.state),
        false => Ok(()),
    };
    if let Some(damage) = outcome.corrupt.first().filter(|_| is_disabled(Rule::SyncedTailKept)) {
        return volume.data.set_len(damage.range.start).at(&volume.paths.data);
    }
    if outcome.corrupt_count > 0 {
        let (at, reason) = outcome.corrupt.first().map_or((0, ""), |d| (d.range.start, d.reason.as_str()));
        volume.shared.metrics.corrupt.increment(outcome.corrupt_count);
        volume.damaged.store(true, Ordering::Relaxed);
        volume.opened_corrupt.store(true, Ordering::Relaxed);
        let ranges = outcome.corrupt_count;
        volume.fail(&format!(
            "{ranges} damaged places below its synced length, the first at offset {at}: {reason}"
        ));
    }
    let state = volume.state.load();
    if state.read_only.is_some() {
        // Never truncate or write a file whose integrity is unknown. Each startup finds the damage again.
        return Ok(());
    }
    marked?;
    let path = &volume.paths.data;
    if let Some(torn) = outcome.torn {
        // A replica that is being copied needs no quarantine, because its sources still have the data.
        if !state.filling {
            quarantine_tail(volume, torn)?;
        }
        volume.data.set_len(torn).at(path)?;
        return rewrite_and_sync(volume.data.as_ref(), volume.seeds, outcome.synced.min(torn), torn).at(path);
    }
    let len = volume.data.len().at(path)?;
    if state.sealed.is_some() && len > outcome.end {
        housekeeping::truncate(volume, outcome.end);
        return Ok(());
    }
    if outcome.end > covered {
        rewrite_and_sync(volume.data.as_ref(), volume.seeds, outcome.synced, outcome.end).at(path)?;
    }
    volume.preallocator.claim_up_to(len);
    Ok(())
}

/// Durably quarantines the bytes from `from` onward, without trailing zeros, in a file beside the volume.
/// Creates no file if they are all zeros.
pub(super) fn quarantine_tail(volume: &Volume, from: u64) -> Result<(), StoreError> {
    let path = &volume.paths.data;
    let disk = volume.shared.disk.as_ref();
    let mut to = from;
    for_each_piece(volume.data.as_ref(), from, volume.data.len().at(path)?, |at, piece| {
        if let Some(last) = piece.iter().rposition(|b| *b != 0) {
            to = at + last as u64 + 1;
        }
        Ok(())
    })
    .at(path)?;
    if to == from {
        return Ok(());
    }
    let mut attempt = 0;
    let (quarantine, file) = loop {
        let quarantine = volume.paths.torn(from, attempt);
        match disk.open(&quarantine, OpenMode::CreateNew) {
            Ok(file) => break (quarantine, file),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists && attempt < TORN_FILES_MAX => attempt += 1,
            Err(e) => return Err(e).at(&quarantine),
        }
    };
    for_each_piece(volume.data.as_ref(), from, to, |at, piece| {
        file.write_all_at(&[IoSlice::new(piece)], at - from)
    })
    .at(&quarantine)?;
    file.sync_data().at(&quarantine)?;
    disk.sync_dir(&volume.paths.dir).at(&volume.paths.dir)?;
    volume.shared.metrics.torn_tails.increment(1);
    tracing::warn!(
        volume = %volume.id, offset = from, bytes = to - from, file = %quarantine.display(),
        "torn tail quarantined"
    );
    Ok(())
}

fn for_each_piece(
    file: &dyn DiskFile,
    from: u64,
    to: u64,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    let mut at = from;
    while at < to {
        let len = PIECE_BYTES.min(usize::try_from(to - at).unwrap_or(PIECE_BYTES));
        let part = piece.get_mut(..len).unwrap_or_default();
        read_exact_at(file, part, at)?;
        visit(at, part)?;
        at += len as u64;
    }
    Ok(())
}
