//! The Raft state machine. It applies a batch of commands as one atomic engine write.
//!
//! One thread applies all commands. It replies directly to the submitter, because the Raft library would wait for
//! the next log sync. This is safe because only committed entries are applied.
//!
//! Time-ordered copy ids, or one row for a session's successive replies, would make inserts cheaper but cause conflicts
//! on PostgreSQL. RocksDB's `SingleDelete` for old replies brings no clear gain.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use hay_consensus::{StateError, StateMachine, Verifier};
use hay_namespace::apply::apply;
use hay_namespace::command::{Op, Proposal, Reply, client_command};
use hay_namespace::feed::query::DEPENDENCY_FAMILIES;
use hay_namespace::log_state::active_version;
use hay_namespace::prefetch;
use hay_namespace::rows::{Batch, Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{DecodeRowError, Row, STATE_VERSION, SessionRow, TokenRow};

use super::cached_rows::{HotRows, WriterRows};
use super::engine::bulk_load::{SortedRows, bulk_load, copy_rows};
use super::engine::{Changes, Database, EngineError, PathIndexMode, Unopened};
use super::error::{OpenStoreError, engine_error};
use super::format::{check_format, create_database};
use super::layout::{LayoutError, copy_database, snapshot_subdir, sync_tree};
use super::shared::Shared;
use super::verify::{SnapshotVerifier, snapshot_database};
use crate::limits::CACHE_BYTES_PER_KEY_FILTER_BYTE;

/// Returns the time at which an encoded command was proposed.
pub fn command_time(command: &[u8]) -> Option<u64> {
    Proposal::decode(command).ok().map(|proposal| proposal.wall_ms)
}

/// The single writer of the metadata.
pub struct Machine {
    shared: Arc<Shared>,
    hot: HotRows,
    /// The highest state-machine version that this filer supports.
    supported_version: u8,
    /// The last batch and its changes, kept for deferred processing in [`StateMachine::after_apply`].
    last_batch: Option<(Vec<Proposal>, Changes)>,
}

impl Machine {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let hot = match shared.mode {
            PathIndexMode::RocksDb => {
                HotRows::with_key_filter(shared.blocks.bytes() / CACHE_BYTES_PER_KEY_FILTER_BYTE)
            }
            PathIndexMode::Memory | PathIndexMode::LevelDb | PathIndexMode::RocksDbPerTenant => {
                HotRows::default()
            }
        };
        Self { shared, hot, supported_version: STATE_VERSION, last_batch: None }
    }

    /// Makes the machine behave like a release that supports state-machine versions up to
    /// `supported_version`.
    pub(crate) fn with_supported_version(self, supported_version: u8) -> Self {
        Self { supported_version, ..self }
    }
}

fn rows_error(error: RowsError) -> StateError {
    match error {
        RowsError::Decode(error) => decode_error(error),
        RowsError::Engine(source) => engine_error(source),
        RowsError::Contradiction(_) | RowsError::NotCached => StateError::Engine(error.into()),
        RowsError::Newer { active, supported } => StateError::NewerVersion {
            what: "the metadata state machine".to_owned(),
            found: u32::from(active),
            known: u32::from(supported),
        },
    }
}

fn decode_error(error: DecodeRowError) -> StateError {
    match error {
        DecodeRowError::NewerVersion { row, found, known } => StateError::NewerVersion {
            what: row.to_owned(),
            found: u32::from(found),
            known: u32::from(known),
        },
        DecodeRowError::Damaged { .. } => StateError::Engine(error.into()),
    }
}

/// Converts a command decoding error. The log has its own checksums, so an undecodable command comes from a
/// newer release, not from corruption.
fn command_error(error: DecodeRowError) -> StateError {
    match error {
        DecodeRowError::Damaged { .. } => StateError::Engine(
            "the log contains a command that this release does not support; upgrade this program".into(),
        ),
        newer => decode_error(newer),
    }
}

pub(super) fn layout_error(error: LayoutError) -> StateError {
    match error {
        LayoutError::Io { operation, path, source } => {
            StateError::Io { what: format!("{operation} {}", path.display()), source }
        }
        LayoutError::Corrupt { .. } | LayoutError::Lost { .. } => StateError::Engine(error.into()),
    }
}

fn open_error(error: OpenStoreError) -> StateError {
    match error {
        OpenStoreError::Format { dir, found, known } => {
            StateError::NewerVersion { what: dir.display().to_string(), found, known }
        }
        OpenStoreError::Layout(error) => layout_error(error),
        OpenStoreError::Engine { source, .. } => engine_error(source),
        OpenStoreError::Damaged { source, .. } => rows_error(source),
        other => StateError::Engine(other.into()),
    }
}

/// Prefetches the rows that the commands will read, in one engine call. Each separate lookup would pass
/// through all of the engine's files.
fn prefetch(batch: &Batch<'_>, proposals: &[Proposal]) -> Result<(), RowsError> {
    let mut predicted = Vec::new();
    for proposal in proposals {
        prefetch::add_packed_keys(proposal, &mut predicted);
        let Some(command) = client_command(proposal) else { continue };
        let tenant = match proposal.op.inner() {
            Op::ClientInTree { tree, .. } => Some(*tree),
            _ => read::<TokenRow>(batch, &keys::token(&command.token))?.map(|token| token.tenant),
        };
        let Some(tenant) = tenant else { continue };
        prefetch::add_action_keys(&command.action, tenant, &mut predicted);
        prefetch::add_new_copy_keys(&command.action, &mut predicted);
        // A command that arrives after later ones may be a duplicate, so its stored reply will be looked up.
        let session = read::<SessionRow>(batch, &keys::session(command.session))?;
        if session.is_some_and(|session| command.sequence <= session.highest) {
            predicted.push(keys::answer(command.session, command.sequence));
        }
    }
    batch.prefetch(predicted)
}

impl StateMachine for Machine {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.shared.db().latest().get(&keys::applied()).map_err(rows_error)?.map(Bytes::from))
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        self.after_apply();
        let db = self.shared.db();
        let base = WriterRows::new(db.latest(), &self.hot);
        let mut batch = Batch::over(&base).with_max_version(self.supported_version);
        let mut replies = Vec::with_capacity(commands.len());
        let proposals = commands.iter().map(|command| Proposal::decode(command).map_err(command_error));
        let proposals: Vec<Proposal> = proposals.collect::<Result<_, _>>()?;
        if self.shared.mode == PathIndexMode::RocksDb {
            // Use a separate `Batch`. A batch keeps only a few rows decoded, and those should be the ones
            // that its commands change.
            prefetch(&Batch::over(&base), &proposals).map_err(rows_error)?;
        }
        for proposal in &proposals {
            let reply: Reply = apply(&mut batch, proposal).map_err(rows_error)?;
            replies.push(Bytes::from(reply.encode()));
        }
        let mut changes = batch.into_changes();
        changes.insert(keys::applied(), Some(applied.to_vec()));
        drop(base);
        // Invalidate before any reply is sent, so that a request after a revocation sees it.
        let is_invalidated = self.shared.cache.invalidate(changes.keys());
        if let Err(error) = self.shared.entries.write_through(&changes, || db.write(&changes)) {
            // The write may or may not have happened, so no cached row can be trusted.
            self.hot.clear();
            return Err(engine_error(error));
        }
        if is_invalidated {
            self.shared.cache.enable();
        }
        let families = DEPENDENCY_FAMILIES.into_iter().chain([keys::Family::WebhookCursor]);
        let watches = families.flat_map(|family| changes.range(keys::all(family)));
        self.shared.watches.report(watches.map(|(key, value)| (key, value.as_deref())));
        self.last_batch = Some((proposals, changes));
        Ok(replies)
    }

    fn after_apply(&mut self) {
        let Some((_, changes)) = self.last_batch.take() else { return };
        for (key, value) in &changes {
            self.hot.changed(key, value.as_deref());
        }
        self.hot.maintain_key_filter(&self.shared.db());
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        let db = self.shared.db();
        // Flush explicitly, because copying the database may not flush it, and the log is purged below this
        // snapshot.
        db.flush().map_err(engine_error)?;
        db.copy_to(&dir.join(snapshot_subdir(self.shared.mode))).map_err(engine_error)?;
        sync_tree(dir).map_err(layout_error)
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        self.last_batch = None;
        self.hot.clear();
        let shared = &self.shared;
        let old_number = *shared.number.lock();
        // Remove leftovers of an earlier attempt, or a replaced database that queries were still reading.
        shared.layout.remove_leftovers(shared.disk.as_ref(), old_number).map_err(layout_error)?;
        let number = old_number + 1;
        let target = shared.layout.state(number);
        let db = self.import_snapshot(dir, &target)?;
        check_format(&db, &target).map_err(open_error)?;
        active_version(&db.latest(), self.supported_version).map_err(rows_error)?;
        db.write(&Changes::from([(keys::applied(), Some(applied.to_vec()))])).map_err(engine_error)?;
        db.flush().map_err(engine_error)?;
        shared.layout.publish(shared.disk.as_ref(), number, shared.mode).map_err(layout_error)?;
        let old = self.replace_database(db, number);
        // Remove the old database now, because a lagging member receives snapshot after snapshot and would
        // fill its disk. If queries still read it, it stays until the next installation.
        if Arc::into_inner(old).map(drop).is_some()
            && let Err(error) = shared.layout.remove_leftovers(shared.disk.as_ref(), number)
        {
            tracing::warn!(%error, "cannot remove the replaced database; the next start will retry");
        }
        Ok(())
    }

    fn verifier(&self) -> Arc<dyn Verifier> {
        Arc::new(SnapshotVerifier)
    }

    fn compactor(&self) -> hay_consensus::Compactor {
        let db = self.shared.db();
        Box::new(move || db.compact().map_err(engine_error))
    }

    fn check(&self) -> Result<(), StateError> {
        self.shared.damage.lock().clone().map_or(Ok(()), |cause| Err(StateError::Corrupt(cause)))
    }

    fn quarantine(&mut self) -> Result<(), StateError> {
        self.last_batch = None;
        self.hot.clear();
        let Shared { layout, disk, mode, blocks, .. } = &*self.shared;
        let old_number = *self.shared.number.lock();
        // Close the database first, because an engine finds its files by their paths.
        let closed = Unopened("the metadata has been quarantined".to_owned());
        drop(self.replace_database(Database::Unopened(closed), old_number));
        // After a crash from here on, `current` names a missing database, and the recovery starts again.
        for number in layout.states(disk.as_ref()).map_err(layout_error)? {
            layout.quarantine(disk.as_ref(), number).map_err(layout_error)?;
        }
        let quarantined = layout.quarantined(disk.as_ref()).map_err(layout_error)?;
        let number = quarantined.iter().map(|(number, _)| *number).fold(old_number, u64::max) + 1;
        let db = create_database(layout, disk.as_ref(), number, *mode, blocks).map_err(open_error)?;
        drop(self.replace_database(db, number));
        Ok(())
    }

    fn warnings(&self) -> Vec<String> {
        let quarantined = self.shared.layout.quarantined(self.shared.disk.as_ref()).unwrap_or_default();
        let warning = |(_, path): &(u64, PathBuf)| {
            format!("{} holds a quarantined database; delete it when it is no longer needed", path.display())
        };
        quarantined.iter().map(warning).collect()
    }

    /// LevelDB and RocksDB only link their tables. The memory engine would otherwise replay its log.
    fn command_time(&self) -> hay_consensus::CommandTime {
        command_time
    }

    fn wants_final_snapshot(&self) -> bool {
        true
    }
}

impl Machine {
    /// Makes `db` the database that commands and queries use, and returns the previous one.
    fn replace_database(&self, db: Database, number: u64) -> Arc<Database> {
        let shared = &self.shared;
        shared.cache.invalidate_all();
        let old = shared.entries.clear_for(|| std::mem::replace(&mut *shared.db.write(), Arc::new(db)));
        shared.cache.enable();
        shared.watches.wake_all();
        *shared.number.lock() = number;
        *shared.damage.lock() = None;
        old
    }

    pub(super) fn db(&self) -> Arc<Database> {
        self.shared.db()
    }

    /// Writes rows without commands, into a store that has no readers.
    pub(super) fn write_rows(&self, changes: &Changes) -> Result<(), EngineError> {
        self.hot.clear();
        self.shared.db().write(changes)
    }

    /// Bulk-loads rows without commands, to build a state that commands would take hours to create. Each part
    /// must be in key order and must not overlap existing rows.
    ///
    /// # Errors
    /// After an engine error, some of the rows may have been loaded.
    pub fn load(&self, parts: Vec<SortedRows>) -> Result<(), StateError> {
        self.hot.clear();
        self.shared.entries.clear_for(|| bulk_load(&self.shared.db(), parts)).map_err(engine_error)
    }

    /// Copies the snapshot in `dir` to `target`, converting it to this machine's engine if necessary, and
    /// opens it.
    fn import_snapshot(&self, dir: &Path, target: &Path) -> Result<Database, StateError> {
        let shared = &self.shared;
        let open = || Database::open(shared.mode, target, &shared.blocks).map_err(engine_error);
        let (mode, source) = snapshot_database(dir).map_err(engine_error)?;
        if mode == shared.mode {
            copy_database(&source, target).map_err(layout_error)?;
            return open();
        }
        let source = Database::open_read_only(mode, &source).map_err(engine_error)?;
        let db = open()?;
        copy_rows(&source, &db, None, &mut |_| ()).map_err(rows_error)?;
        Ok(db)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::ops::Range;

    use hay_common::ids::{ContentHash, Cookie, CopyId, VolumeId};
    use hay_common::model::{Codec, Copy, CopyState, Location};
    use hay_namespace::command::Packed;
    use hay_namespace::rows::{Order, Visit};
    use hay_namespace::schema::keys::Key;

    use super::*;

    /// An empty store that records the prefetched keys.
    #[derive(Default)]
    struct PrefetchRecorder(RefCell<Vec<Key>>);

    impl Rows for PrefetchRecorder {
        fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
            Ok(None)
        }

        fn walk(&self, _: &Range<Key>, _: Order, _: &mut Visit<'_>) -> Result<(), RowsError> {
            Ok(())
        }

        fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
            self.0.borrow_mut().extend(keys);
            Ok(())
        }
    }

    #[test]
    fn packed_copies_are_prefetched() {
        let packed = |n: u8| Packed {
            hash: ContentHash([n; 32]),
            number: n.into(),
            copy: Copy {
                id: CopyId::from_random(n.into()),
                location: Location::Volume { volume: VolumeId(1), cookie: Cookie(n.into()) },
                codec: Codec::PLAIN,
                stored_bytes: 5,
                state: CopyState::Live,
            },
            fallback_copy_id: CopyId::from_random(100),
        };
        let all: Vec<Packed> = (0..3).map(packed).collect();
        let predicted: Vec<Key> = all.iter().map(|one| keys::copy(&one.hash, one.copy.id)).collect();
        let rows = PrefetchRecorder::default();
        prefetch(&Batch::over(&rows), &[Proposal { wall_ms: 5, op: Op::Pack { packed: all } }]).unwrap();
        assert_eq!(rows.0.into_inner(), predicted);
    }
}
