//! Moves the metadata to or from the distributed mode, in batches that can be resumed.
//!
//! ```text
//! step                                               active side
//! 1. mark the target inactive, with a new id         source
//! 2. write and read back the rows that differ        source
//! 3. mark the source inactive, with the same id      neither
//! 4. remove the mirror, and mark the target active   target
//! ```
//!
//! Two inactive sides with the same id thus have the same rows, and either may be activated. A *preload* runs
//! steps 1 and 2 with a backup's rows while the source serves, which leaves few differences for the move.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::DirLock;
use hay_common::limits::{MIB, SESSION_WINDOW};
use hay_namespace::schema::keys::{Family, ID_BYTES};
use hay_namespace::schema::values::{Row, SessionRow};
use uuid::Uuid;

use super::mirror::{Mirror, Scan};
use super::sides::{Side, wait};
use super::{ConversionError, Progress, RowBatch};
use crate::postgres::{Address, Bulk, DatabaseState, OfflineTable, OpenError};
use crate::server::{FilerConfig, FilerDeps};
use crate::store::{
    EngineError, LayoutError, OpenStoreError, RowSink, RowsSummary, Step, SummaryBuilder, read_rows,
};

/// Limits of one transaction.
const BATCH_ROWS: usize = 1_024;
const BATCH_BYTES: usize = MIB / 4;
/// Rows of earlier runs that are read back again, to notice a target that has lost them since.
const SAMPLE_ROWS: u64 = 256;

/// A move between two sides, each of which is a database or else the directory `config.dir`. That directory also
/// holds the move's progress.
pub struct Move {
    pub config: FilerConfig,
    pub deps: FilerDeps,
    pub from: Option<Address>,
    pub to: Option<Address>,
    /// The rows file of a backup. If set, only these rows are copied, and the source stays active.
    pub preload: Option<PathBuf>,
    pub progress: Progress,
}

/// What a run has copied.
#[derive(Debug)]
pub struct Moved {
    /// All rows of the target.
    pub content: RowsSummary,
    /// How many rows this run wrote or deleted.
    pub written: u64,
}

impl Move {
    /// Returns `None` if an earlier run had copied everything and deactivated the source.
    ///
    /// # Errors
    /// After an error, either the source is still active, or neither side is until this is called again.
    pub async fn run(self) -> Result<Option<Moved>, ConversionError> {
        if let Some(database) = &self.from
            && !database.holds_metadata().await?
        {
            return Err(ConversionError::Empty);
        }
        let task = tokio::task::spawn_blocking(move || {
            let _lock = self.lock()?;
            if let Some(rows) = &self.preload {
                return self.preload(rows).map(Some);
            }
            let (mut source, state) = self.open(self.from.as_ref())?;
            let moved = self.switch(&mut source, state);
            let closed = source.close();
            moved.and_then(|moved| closed.map(|()| moved))
        });
        task.await.map_err(EngineError::from)?
    }

    fn lock(&self) -> Result<Box<dyn DirLock>, ConversionError> {
        let (dir, disk) = (&self.config.dir, &self.deps.disk);
        if self.from.is_none() && !dir.exists() {
            return Err(ConversionError::NoMetadata(dir.clone()));
        }
        let path = dir.join("move.lock");
        disk.create_dir_all(dir).and_then(|()| disk.lock(&path)).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => OpenStoreError::InUse(dir.clone()).into(),
            _ => LayoutError::Io { operation: "lock", path, source }.into(),
        })
    }

    fn open(&self, database: Option<&Address>) -> Result<(Side, DatabaseState), ConversionError> {
        Side::open(database, &self.config, &self.deps)
    }

    fn mirror(&self, id: Uuid) -> Mirror {
        let target = if self.to.is_some() { "database" } else { self.config.path_index_mode.as_str() };
        Mirror { dir: self.config.dir.join("move"), label: format!("{id} {target}"), deps: self.deps.clone() }
    }

    fn check_can_copy(&self, source: DatabaseState, target: DatabaseState) -> Result<(), ConversionError> {
        match (source, target) {
            (DatabaseState::Empty, _) => Err(ConversionError::NoMetadata(self.config.dir.clone())),
            (DatabaseState::Inactive(_), _) => Err(ConversionError::InactiveSource),
            (_, DatabaseState::Active) if self.to.is_some() => Err(OpenError::NotEmpty.into()),
            (_, DatabaseState::Active) => Err(ConversionError::AlreadyExists(self.config.dir.clone())),
            _ => Ok(()),
        }
    }

    fn preload(&self, rows: &Path) -> Result<Moved, ConversionError> {
        let (mut target, state) = self.open(self.to.as_ref())?;
        let source = match &self.from {
            Some(database) if !database.is_distributed() => wait(Bulk::peek(database, self.config.cluster))?,
            other => self.open(other.as_ref())?.1,
        };
        // After step 3, a backup would replace the newest rows.
        self.check_can_copy(source, state)?;
        let id = self.resume_or_claim(&mut target, state)?;
        self.copy(&mut |sink| read_rows(rows, sink), &target, id)
    }

    fn switch(&self, source: &mut Side, from: DatabaseState) -> Result<Option<Moved>, ConversionError> {
        let (mut target, to) = self.open(self.to.as_ref())?;
        let (id, moved) = match from {
            DatabaseState::Inactive(_) if to == DatabaseState::Active => return Ok(None),
            DatabaseState::Inactive(Some(id)) if to == from => (id, None),
            _ => {
                self.check_can_copy(from, to)?;
                source.open_source()?;
                let id = self.resume_or_claim(&mut target, to)?;
                let moved = self.copy(&mut |sink| source.scan(sink), &target, id)?;
                target.install()?;
                source.deactivate(id)?;
                (id, Some(moved))
            }
        };
        self.mirror(id).remove().map_err(EngineError::from)?;
        target.activate()?;
        Ok(moved)
    }

    /// Returns the move's id, for which a mirror then exists.
    fn resume_or_claim(&self, target: &mut Side, state: DatabaseState) -> Result<Uuid, EngineError> {
        if let DatabaseState::Inactive(Some(id)) = state
            && self.mirror(id).open().is_ok()
        {
            return target.open_target(&self.mirror(id).dir).map(|()| id);
        }
        let id = Uuid::from_u128(self.deps.random.u128());
        let mirror = self.mirror(id);
        mirror.remove()?;
        self.deps.disk.create_dir_all(&mirror.dir)?;
        target.open_target(&mirror.dir)?;
        mirror.create(&mut |sink| target.claim(id, sink))?;
        Ok(id)
    }

    fn copy(&self, source: &mut Scan<'_>, target: &Side, id: Uuid) -> Result<Moved, ConversionError> {
        let (mirror, mut summary, mut count) = (self.mirror(id), SummaryBuilder::default(), 0_usize);
        let mut portable = |sink: &mut RowSink<'_>| {
            scan_portable(source, &mut |key, value| {
                summary.add(key, value);
                count += 1;
                if count.is_multiple_of(BATCH_ROWS) {
                    (self.progress)(Step::Compared(BATCH_ROWS as u64));
                }
                sink(key, value)
            })
        };
        match target {
            Side::Distributed(_) => mirror.compare(&mut |sink| scan_with_rings(&mut portable, sink))?,
            _ => mirror.compare(&mut portable)?,
        }
        let content = summary.finish();
        match self.write_changes(&mirror, target, content.rows / SAMPLE_ROWS + 1)? {
            Some(written) => Ok(Moved { content, written }),
            None => {
                mirror.remove().map_err(EngineError::from)?;
                Err(ConversionError::Different)
            }
        }
    }

    /// Returns the number of changes, or `None` if the target does not return what was written to it.
    fn write_changes(
        &self,
        mirror: &Mirror,
        target: &Side,
        sample_every: u64,
    ) -> Result<Option<u64>, EngineError> {
        let (mut cursor, mut sample, mut written) = (mirror.open()?, RowBatch::new(), 0);
        for number in 1_u64.. {
            let (mut batch, mut bytes) = (RowBatch::new(), 0);
            while batch.len() < BATCH_ROWS && bytes < BATCH_BYTES {
                let is_sampled = cursor.position.is_multiple_of(sample_every);
                let Some(entry) = cursor.peek()? else { break };
                if !entry.is_settled {
                    bytes += entry.key.len() + entry.value.map_or(0, <[u8]>::len);
                    batch.insert(entry.key.to_vec(), entry.value.map(<[u8]>::to_vec));
                } else if is_sampled {
                    sample.insert(entry.key.to_vec(), entry.value.map(<[u8]>::to_vec));
                }
                cursor.advance();
            }
            target.write(&batch)?;
            if !target.has(&batch)? {
                return Ok(None);
            }
            let is_last = cursor.peek()?.is_none();
            if is_last || number.is_multiple_of(target.batches_per_flush()) {
                target.flush()?;
                mirror.settle(&cursor)?;
            }
            written += batch.len() as u64;
            (self.progress)(Step::Copied(batch.len() as u64));
            if is_last {
                break;
            }
        }
        Ok(target.has(&sample)?.then_some(written))
    }
}

/// Splits the key of a stored reply into its session and its sequence number.
fn reply_in(key: &[u8]) -> Option<(&[u8], u64)> {
    let (session, sequence) = key.strip_prefix(&[Family::Answer as u8])?.split_at_checked(ID_BYTES)?;
    Some((session, u64::from_be_bytes(sequence.try_into().ok()?)))
}

/// Omits an engine's private rows, and the replies outside their session's window. No command reads those, and
/// in a ring they would share a slot with a reply that is needed.
fn scan_portable(source: &mut Scan<'_>, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    let mut highest = HashMap::new();
    source(&mut |key, value| {
        if let Some(session) = key.strip_prefix(&[Family::Session as u8]) {
            highest.insert(session.to_vec(), SessionRow::decode(value)?.highest);
        }
        let is_needed = match reply_in(key) {
            Some((session, sequence)) => {
                let age = highest.get(session).and_then(|highest| highest.checked_sub(sequence));
                age.is_some_and(|age| age < SESSION_WINDOW)
            }
            None => key != [Family::Format as u8] && key != [Family::Applied as u8],
        };
        if is_needed { sink(key, value) } else { Ok(()) }
    })
}

/// Replaces each session's replies with its ring. Otherwise the deletion of one reply could clear the slot of
/// another.
fn scan_with_rings(source: &mut Scan<'_>, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    let pass_on = |replies, sink: &mut RowSink<'_>| {
        OfflineTable::ring(replies).into_iter().try_for_each(|row| sink(&row.0, &row.1.unwrap_or_default()))
    };
    let mut replies = RowBatch::new();
    source(&mut |key, value| {
        if replies.first_key_value().is_some_and(|first| first.0.get(..=ID_BYTES) != key.get(..=ID_BYTES)) {
            pass_on(std::mem::take(&mut replies), sink)?;
        }
        if reply_in(key).is_none() {
            return sink(key, value);
        }
        replies.insert(key.to_vec(), Some(value.to_vec()));
        Ok(())
    })?;
    pass_on(replies, sink)
}
