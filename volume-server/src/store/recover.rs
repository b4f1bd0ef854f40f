//! Opening a volume: superblock, state, checkpoint, replay of the tail, and what to do about a torn end.
//!
//! Order after a torn write: persist that needles may be lost, set the tail aside in a file of its own, sync that, then cut,
//! write and sync what may be in memory only, and only then append. A crash in between finds the tail still there, or cut and
//! kept.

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
use super::index::{NeedleIndex, RowIndex};
use super::layout::{VolumePaths, read_file};
use super::queue::Queue;
use super::rules::{Rule, is_broken};
use super::scrub;
use super::tombstones::Journal;
use super::upkeep;
use super::volume::{Content, Shared, Volume};
use super::zero::ZeroAhead;
use crate::limits::CHECKPOINT_PIECE_BYTES;

pub(super) const STATE_BYTES_MAX: u64 = 8 << 10;
/// Pieces in which a torn tail is looked at and copied.
const PIECE_BYTES: usize = 1 << 20;
/// Torn tails of one offset that are kept.
const TORN_FILES_MAX: u32 = 1000;

/// A volume whose files can't be used. Its needles are not absent: they can't be read here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokenVolume {
    /// Which volume.
    pub id: VolumeId,
    /// What is wrong.
    pub reason: String,
}

/// What opening gives.
pub(crate) enum Opened {
    Volume(Arc<Volume>),
    Broken(BrokenVolume),
}

/// Opens a volume.
///
/// # Errors
/// What concerns the whole directory: another cluster, another version. What is wrong with one volume alone makes it
/// [`Opened::Broken`], until the next start.
pub(crate) fn open(shared: &Arc<Shared>, id: VolumeId) -> Result<Opened, StoreError> {
    open_at(shared, id, VolumePaths::new(&shared.config.dir, id))
}

/// The same of files that have other names.
pub(crate) fn open_at(shared: &Arc<Shared>, id: VolumeId, paths: VolumePaths) -> Result<Opened, StoreError> {
    match try_open(shared, id, paths) {
        Err(StoreError::Io { path, source }) => {
            Ok(broken(id, format!("{} could not be read or written: {source}", path.display())))
        }
        opened => opened,
    }
}

/// Whether a data file that no inventory names is a volume. Without a state, and with nothing in it, its making was cut
/// short by a program that wrote the data first: who else has it is not known, and it is made anew when a master says so.
///
/// # Errors
/// I/O.
pub(crate) fn is_made(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<bool, StoreError> {
    let paths = VolumePaths::new(dir, id);
    let len = |path| disk.file_len(path).at(path);
    Ok(len(&paths.state)?.is_some() || len(&paths.data)?.is_some_and(|len| len > SUPERBLOCK_BYTES as u64))
}

fn try_open(shared: &Arc<Shared>, id: VolumeId, paths: VolumePaths) -> Result<Opened, StoreError> {
    let data = shared.disk.open(&paths.data, OpenMode::ReadWrite).at(&paths.data)?;
    let upkeep = shared.disk.open(&paths.data, OpenMode::ReadWrite).at(&paths.data)?;
    let (block, has_superblock) = match superblock(shared, id, &paths, data.as_ref())? {
        Ok(found) => found,
        Err(reason) => return Ok(broken(id, reason)),
    };
    let state = match state(shared, &paths, &block, data.as_ref())? {
        Ok(state) => state,
        Err(reason) => return Ok(broken(id, reason)),
    };
    let mut found = replay(shared, &paths, &block, &state, data.as_ref())?;
    let (journal, garbage) = Journal::open(shared, &paths, block.seeds(), &mut found.content.index)?;
    found.content.index.replayed().at(&paths.checkpoint)?;
    found.content.garbage += garbage;
    let Found { outcome, content, covered } = found;
    let lost_tombstones = journal.damaged;
    let volume = assemble(shared, paths, &block, state, (data, upkeep), journal, content);
    volume.scrub.store(Arc::new(scrub::load(shared.disk.as_ref(), &volume.paths, &block)));
    if !has_superblock {
        volume.lost_superblock();
    }
    volume.checkpoint_at.store(covered, Ordering::Relaxed);
    match settle(&volume, &outcome, covered) {
        Ok(()) => {}
        // Nothing is wrong with the volume: the next start may find room.
        Err(error) if error.is_want_of_room() => return Err(error),
        Err(error) => {
            volume.fail(&format!("what its last write left could not be settled: {}", error.in_words()));
        }
    }
    if lost_tombstones > 0 {
        volume.fail(&format!(
            "{lost_tombstones} places in the journal of its deletions are damaged: what was deleted may be there again"
        ));
    }
    let state = volume.state.load_full();
    let is_done = state.sealed.is_some() && !state.filling;
    // An index on disk may have been made anew: not once more at the next start.
    if state.read_only.is_none() && (is_done || shared.rows.is_some()) {
        upkeep::checkpoint_now(&volume);
    }
    if is_done {
        upkeep::pack(&volume);
    }
    Ok(Opened::Volume(volume))
}

fn broken(id: VolumeId, reason: String) -> Opened {
    tracing::error!(volume = %id, reason, "a volume can't be opened");
    Opened::Broken(BrokenVolume { id, reason })
}

/// The superblock, and whether it can be read. What one says that can't be also stands elsewhere.
fn superblock(
    shared: &Shared,
    id: VolumeId,
    paths: &VolumePaths,
    data: &dyn DiskFile,
) -> Result<Result<(Superblock, bool), String>, StoreError> {
    let read = || {
        let mut bytes = vec![0; SUPERBLOCK_BYTES];
        read_exact_at(data, &mut bytes, 0).map(|()| Superblock::decode(&bytes))
    };
    // A medium may give other bytes once.
    let found = match read() {
        Ok(Ok(block)) => Ok(Ok(block)),
        _ => read(),
    };
    let remade = || remade(shared, id, paths, data).map(|block| (block, false));
    let (block, is_whole) = match found {
        Ok(Ok(block)) => (block, true),
        Ok(Err(error @ SuperblockError::Version(_))) => {
            return Err(StoreError::Unusable { path: paths.data.clone(), reason: error.to_string() });
        }
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Ok(Err("its file is shorter than a superblock".to_owned()));
        }
        Ok(Err(error)) => match remade() {
            Some(found) => found,
            None => return Ok(Err(error.to_string())),
        },
        Err(error) => match remade() {
            Some(found) => found,
            None => return Err(error).at(&paths.data),
        },
    };
    let own = shared.config.cluster;
    if block.cluster != own {
        return Err(StoreError::ForeignCluster { dir: shared.config.dir.clone(), found: block.cluster, own });
    }
    if block.volume != id {
        return Ok(Err(format!("its superblock says that it is volume {}", block.volume)));
    }
    Ok(Ok((block, is_whole)))
}

/// What a superblock says, from the state file, where the first record proves that the two are of one writing.
fn remade(shared: &Shared, id: VolumeId, paths: &VolumePaths, data: &dyn DiskFile) -> Option<Superblock> {
    let bytes = read_file(shared.disk.as_ref(), &paths.state, STATE_BYTES_MAX).ok().flatten()?;
    let State { volume, incarnation, class, epoch, .. } = State::decode(&bytes).ok()?;
    let cluster = shared.config.cluster;
    let block = Superblock { cluster, volume, incarnation, epoch, class, made_ms: 0 };
    let (mut head, first) = ([0; HEADER_BYTES], SUPERBLOCK_BYTES as u64);
    read_exact_at(data, &mut head, first).ok()?;
    let is_its = volume == id && Header::decode(&head, block.seeds(), first).is_ok();
    is_its.then_some(block)
}

/// The state file. None may lack: it says which servers must have an append.
fn state(
    shared: &Shared,
    paths: &VolumePaths,
    block: &Superblock,
    data: &dyn DiskFile,
) -> Result<Result<State, String>, StoreError> {
    let is_empty = data.len().at(&paths.data)? <= SUPERBLOCK_BYTES as u64;
    let Some(bytes) = read_file(shared.disk.as_ref(), &paths.state, STATE_BYTES_MAX).at(&paths.state)? else {
        return Ok(Err("its state file is missing".to_owned()));
    };
    let found = State::decode(&bytes).or_else(|error| mended(shared, paths, block, &bytes).ok_or(error));
    Ok(match found {
        Ok(state) if is_of(&state, block) => Ok(state),
        // A creation was repeated, and cut short between its two files: nothing was ever appended.
        Ok(other) if other.volume == block.volume && is_empty => {
            let epoch = other.epoch.max(block.epoch);
            let state = State { incarnation: block.incarnation, epoch, ..other };
            atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()).at(&paths.state)?;
            Ok(state)
        }
        Ok(_) => Err("its state file belongs to another writing of the volume".to_owned()),
        Err(error) => Err(format!("its state file can't be used: {error}")),
    })
}

/// A state file of which a bit has flipped, written anew as it was: a second one could not be told any more.
fn mended(shared: &Shared, paths: &VolumePaths, block: &Superblock, bytes: &[u8]) -> Option<State> {
    let state = State::mended(bytes).filter(|state| is_of(state, block))?;
    tracing::warn!(file = %paths.state.display(), "a bit of the file had flipped, and was put right");
    if let Err(error) = atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()) {
        tracing::warn!(file = %paths.state.display(), %error, "it could not be written anew; the next start puts it right again");
    }
    Some(state)
}

/// Whether a state is that of the file that the superblock stands in.
pub(super) fn is_of(state: &State, block: &Superblock) -> bool {
    (state.volume, state.incarnation) == (block.volume, block.incarnation)
}

/// Makes a state for a volume that has lost its own. What that said of epochs, of servers that must have an append, and of needles that
/// are lost nobody knows. So by this one the volume is read, and takes nothing until it is written anew.
pub(super) fn make_state(shared: &Shared, id: VolumeId) -> Result<(), StoreError> {
    let paths = VolumePaths::new(&shared.config.dir, id);
    let data = shared.disk.open(&paths.data, OpenMode::Read).at(&paths.data)?;
    let unusable = |reason| StoreError::Unusable { path: paths.data.clone(), reason };
    let (block, _) = superblock(shared, id, &paths, data.as_ref())?.map_err(unusable)?;
    let reason = "its state file was lost, and a repair has made another; compaction writes the volume anew once it is sealed";
    let state = State { read_only: Some(reason.to_owned()), incomplete: true, ..first_state(&block) };
    atomic_publish(shared.disk.as_ref(), &paths.state, &state.encode()).at(&paths.state)
}

/// The state of a new volume.
pub(crate) fn first_state(block: &Superblock) -> State {
    State {
        volume: block.volume,
        incarnation: block.incarnation,
        class: block.class,
        epoch: block.epoch,
        sealed: None,
        read_only: None,
        incomplete: false,
        filling: false,
        compacted: false,
        members: Vec::new(),
    }
}

/// What a replay behind a checkpoint gives.
pub(super) struct Found {
    pub outcome: Outcome,
    pub content: Content,
    /// What the checkpoint covers.
    covered: u64,
}

fn replay(
    shared: &Shared,
    paths: &VolumePaths,
    block: &Superblock,
    state: &State,
    data: &dyn DiskFile,
) -> Result<Found, StoreError> {
    let (head, index) = checkpoint(shared, paths, block).at(&paths.checkpoint)?;
    replay_behind(&head, index, block.seeds(), state.sealed, data).at(&paths.data)
}

/// Takes into the index of a checkpoint what the file says behind it.
pub(super) fn replay_behind(
    &Checkpoint { covered, garbage, .. }: &Checkpoint,
    mut index: NeedleIndex,
    seeds: Seeds,
    sealed: Option<u64>,
    data: &dyn DiskFile,
) -> io::Result<Found> {
    let len = data.len()?;
    let mut replay = Replay::new(seeds, covered, len, covered.max(sealed.unwrap_or(0)));
    let mut window = Vec::new();
    while let Some(range) = replay.wants() {
        // A window is 1 MiB, or one record: it fits.
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(data, &mut window, range.start)?;
        replay.feed(&window, &mut index);
    }
    let outcome = replay.finish();
    let content = Content { index, end: outcome.end, garbage: garbage + outcome.garbage };
    Ok(Found { outcome, content, covered })
}

/// The newest checkpoint, if it is of this file. Any other is as good as none: the data stand for themselves.
fn checkpoint(
    shared: &Shared,
    paths: &VolumePaths,
    block: &Superblock,
) -> io::Result<(Checkpoint, NeedleIndex)> {
    if let Some(rows) = &shared.rows
        && let Some((head, index)) = RowIndex::open(rows, block)?
    {
        return Ok((head, NeedleIndex::Rows(index)));
    }
    let found = read_checkpoint(shared.disk.as_ref(), &paths.checkpoint, block).unwrap_or_else(|error| {
        tracing::warn!(volume = %block.volume, %error, "its checkpoint can't be used; the whole file is replayed");
        None
    });
    let (head, index) = found.unwrap_or_else(|| {
        let (volume, incarnation) = (block.volume, block.incarnation);
        let covered = SUPERBLOCK_BYTES as u64;
        (Checkpoint { volume, incarnation, covered, garbage: 0 }, Index::new())
    });
    Ok(match &shared.rows {
        Some(rows) => (head, NeedleIndex::Rows(RowIndex::take_over(rows, block, &index)?)),
        None => (head, NeedleIndex::Memory(index)),
    })
}

/// Why a checkpoint is done without.
#[derive(Debug, thiserror::Error)]
pub(super) enum Useless {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("it could not be read: {0}")]
    Io(#[from] io::Error),
}

/// `None` where there is none.
pub(super) fn read_checkpoint(
    disk: &dyn Disk,
    path: &Path,
    block: &Superblock,
) -> Result<Option<(Checkpoint, Index)>, Useless> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let len = file.len()?;
    let mut bytes = vec![0; Checkpoint::HEAD_BYTES.min(len as usize)];
    read_exact_at(file.as_ref(), &mut bytes, 0)?;
    let (head, mut index, sections) = Checkpoint::decode(&bytes, len, block.volume, block.incarnation)?;
    let mut window = 0..0;
    for section in sections {
        // All within the file's length, which was compared.
        if section.range.end > window.end {
            let start = section.range.start;
            window = start..section.range.end.max(len.min(start + CHECKPOINT_PIECE_BYTES as u64));
            bytes.resize((window.end - window.start) as usize, 0);
            read_exact_at(file.as_ref(), &mut bytes, window.start)?;
        }
        let own = (section.range.start - window.start) as usize..(section.range.end - window.start) as usize;
        head.load(&section, bytes.get(own).unwrap_or_default(), &mut index)?;
    }
    Ok(Some((head, index)))
}

/// A volume of what is known of it.
pub(super) fn assemble(
    shared: &Arc<Shared>,
    paths: VolumePaths,
    block: &Superblock,
    state: State,
    (data, upkeep): (Arc<dyn DiskFile>, Arc<dyn DiskFile>),
    journal: Journal,
    content: Content,
) -> Arc<Volume> {
    let ahead = match block.class {
        SizeClass::Small => shared.config.zero_ahead_bytes,
        SizeClass::Large => 0,
    };
    Arc::new(Volume {
        id: block.volume,
        class: block.class,
        incarnation: block.incarnation,
        seeds: block.seeds(),
        paths,
        shared: shared.clone(),
        data,
        upkeep,
        zero: ZeroAhead::new(content.end, ahead),
        content: RwLock::new(content),
        state: ArcSwap::from_pointee(state),
        state_change: Mutex::new(()),
        queue: Queue::new(block.volume),
        turn: OnceLock::new(),
        journal: Mutex::new(journal),
        sealing: Mutex::new(()),
        checkpoint_at: AtomicU64::new(SUPERBLOCK_BYTES as u64),
        checkpoint_due: AtomicBool::new(false),
        checkpointing: Mutex::new(()),
        reads: AtomicU64::new(0),
        made_ms: block.made_ms,
        scrub: ArcSwap::from_pointee(Scrub::new(block.volume, block.incarnation)),
        looking: AtomicBool::new(false),
        damaged: AtomicBool::new(false),
        retired: AtomicBool::new(false),
    })
}

/// Acts on what the replay found: damage makes it read-only and untouched, a torn tail is set aside and cut.
fn settle(volume: &Volume, outcome: &Outcome, covered: u64) -> Result<(), StoreError> {
    // Before anything that makes the loss harder to see.
    let is_lost = (outcome.lost || outcome.torn.is_some()) && !is_broken(Rule::LossRemembered);
    let marked = match is_lost {
        true => volume.mark_incomplete().at(&volume.paths.state),
        false => Ok(()),
    };
    if let Some(damage) = outcome.corrupt.first().filter(|_| is_broken(Rule::SyncedTailKept)) {
        return volume.data.set_len(damage.range.start).at(&volume.paths.data);
    }
    if outcome.corrupt_count > 0 {
        let (at, why) = outcome.corrupt.first().map_or((0, ""), |d| (d.range.start, d.reason.as_str()));
        volume.shared.meters.corrupt.increment(outcome.corrupt_count);
        volume.damaged.store(true, Ordering::Relaxed);
        let places = outcome.corrupt_count;
        volume.fail(&format!(
            "{places} damaged places below its synced length, the first at offset {at}: {why}"
        ));
    }
    let state = volume.state.load();
    if state.read_only.is_some() {
        // Nothing is cut or written where it is not known what is whole. Each opening finds the damage again.
        return Ok(());
    }
    marked?;
    let path = &volume.paths.data;
    if let Some(torn) = outcome.torn {
        set_aside(volume, torn)?;
        volume.data.set_len(torn).at(path)?;
        return harden(volume.data.as_ref(), volume.seeds, outcome.synced.min(torn), torn).at(path);
    }
    let len = volume.data.len().at(path)?;
    if state.sealed.is_some() && len > outcome.end {
        upkeep::truncate(volume, outcome.end);
        return Ok(());
    }
    if outcome.end > covered {
        harden(volume.data.as_ref(), volume.seeds, outcome.synced, outcome.end).at(path)?;
    }
    volume.zero.reach(len);
    Ok(())
}

/// Puts on disk what a killed process wrote and may not have synced, before anything relies on it. Written anew: after a
/// sync that failed the kernel holds such bytes for clean, and another sync alone would call them safe. `from` and `to`: where
/// records begin and end. What is read otherwise than a moment before must not be written over what is there.
pub(super) fn harden(data: &dyn DiskFile, seeds: Seeds, from: u64, to: u64) -> io::Result<()> {
    if is_broken(Rule::RecoveredTailSynced) {
        return Ok(());
    }
    let mut replay = Replay::new(seeds, from, to, from);
    let (mut window, mut index) = (Vec::new(), Index::new());
    while let Some(range) = replay.wants() {
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(data, &mut window, range.start)?;
        replay.feed(&window, &mut index);
        let whole = replay.whole_to().and_then(|to| window.get(..(to - range.start) as usize));
        let whole = whole.ok_or_else(|| io::Error::other("it is read otherwise than a moment before"))?;
        data.write_all_at(&[IoSlice::new(whole)], range.start)?;
    }
    data.sync_data()
}

/// Copies what follows `from`, the zeros at its end apart, to a file beside the volume, durably. Where there is nothing else it
/// makes none.
pub(super) fn set_aside(volume: &Volume, from: u64) -> Result<(), StoreError> {
    let path = &volume.paths.data;
    let disk = volume.shared.disk.as_ref();
    let mut to = from;
    pieces(volume.data.as_ref(), from, volume.data.len().at(path)?, |at, piece| {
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
    let (beside, file) = loop {
        let beside = volume.paths.torn(from, attempt);
        match disk.open(&beside, OpenMode::CreateNew) {
            Ok(file) => break (beside, file),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists && attempt < TORN_FILES_MAX => attempt += 1,
            Err(e) => return Err(e).at(&beside),
        }
    };
    pieces(volume.data.as_ref(), from, to, |at, piece| file.write_all_at(&[IoSlice::new(piece)], at - from))
        .at(&beside)?;
    file.sync_data().at(&beside)?;
    disk.sync_dir(&volume.paths.dir).at(&volume.paths.dir)?;
    volume.shared.meters.torn_tails.increment(1);
    tracing::warn!(
        volume = %volume.id, offset = from, bytes = to - from, kept_in = %beside.display(),
        "what follows the last whole record is set aside"
    );
    Ok(())
}

fn pieces(
    file: &dyn DiskFile,
    from: u64,
    to: u64,
    mut each: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    let mut at = from;
    while at < to {
        let len = PIECE_BYTES.min(usize::try_from(to - at).unwrap_or(PIECE_BYTES));
        let part = piece.get_mut(..len).unwrap_or_default();
        read_exact_at(file, part, at)?;
        each(at, part)?;
        at += len as u64;
    }
    Ok(())
}
