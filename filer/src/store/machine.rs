//! The Raft state machine. It applies a batch of commands as one atomic engine write.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_consensus::{StateError, StateMachine};
use hay_namespace::ahead;
use hay_namespace::apply::{apply, version_in_use};
use hay_namespace::command::{Op, Proposal, Reply};
use hay_namespace::feed::query::RESTS_ON;
use hay_namespace::rows::{Batch, Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{DecodeRowError, Row, STATE_VERSION, SessionRow, TokenRow};

use super::at_hand::{HotRows, WriterRows};
use super::engine::{Changes, Database, EngineError, InOrder, PathIndexMode, copy_rows};
use super::layout::{LayoutError, copy_database, sync_tree};
use super::{OpenStoreError, Shared, check_format};

/// Returns the subdirectory of a snapshot that holds its database. The name identifies the engine, which may
/// differ between members.
pub(super) fn snapshot_of(mode: PathIndexMode) -> &'static str {
    match mode {
        PathIndexMode::Memory => "memory",
        PathIndexMode::LevelDb => "leveldb",
        PathIndexMode::RocksDb => "db",
        PathIndexMode::RocksDbPerTenant => "db-per-tenant",
    }
}

/// The single writer of the metadata.
pub struct Machine {
    shared: Arc<Shared>,
    hot: HotRows,
    /// The highest state-machine version that this filer supports.
    known: u8,
    /// The last batch and its changes, kept for deferred processing in [`StateMachine::rest`].
    last: Option<(Vec<Proposal>, Changes)>,
}

impl Machine {
    pub(super) fn over(shared: Arc<Shared>) -> Self {
        Self { shared, hot: HotRows::default(), known: STATE_VERSION, last: None }
    }

    /// Makes the machine behave like a release that supports state-machine versions up to `known`.
    pub(crate) fn knowing(self, known: u8) -> Self {
        Self { known, ..self }
    }
}

fn engine(error: EngineError) -> StateError {
    StateError::Engine(error)
}

fn rows(error: RowsError) -> StateError {
    match error {
        RowsError::Decode(error) => decode(error),
        RowsError::Contradiction(what) => StateError::Corrupt(what),
        RowsError::Engine(source) => StateError::Engine(source),
        RowsError::Newer { in_use, known } => StateError::NewerVersion {
            what: "what commands do to the metadata".to_owned(),
            found: u32::from(in_use),
            known: u32::from(known),
        },
        RowsError::NotCached => StateError::Corrupt("the writer's rows were not to be had".to_owned()),
    }
}

fn decode(error: DecodeRowError) -> StateError {
    match error {
        DecodeRowError::NewerVersion { row, found, known } => StateError::NewerVersion {
            what: row.to_owned(),
            found: u32::from(found),
            known: u32::from(known),
        },
        DecodeRowError::Damaged { .. } => StateError::Corrupt(error.to_string()),
    }
}

/// Converts a command decoding error. The log has its own checksums, so an undecodable command comes from a
/// newer release, not from corruption.
fn unknown(error: DecodeRowError) -> StateError {
    match error {
        DecodeRowError::Damaged { .. } => StateError::Corrupt(
            "the log holds a command that this program does not know: use the newer program that wrote it"
                .to_owned(),
        ),
        newer => decode(newer),
    }
}

fn layout(error: LayoutError) -> StateError {
    match error {
        LayoutError::Io { what, path, source } => {
            StateError::Io { what: format!("{what} {}", path.display()), source }
        }
        LayoutError::Corrupt { .. } | LayoutError::Lost { .. } => StateError::Corrupt(error.to_string()),
    }
}

/// Prefetches the rows that the commands will read, in one engine call. Each separate lookup would pass
/// through all of the engine's files.
fn look_ahead(batch: &Batch<'_>, proposals: &[Proposal]) -> Result<(), RowsError> {
    let mut wanted = Vec::new();
    for proposal in proposals {
        ahead::of_packed(proposal, &mut wanted);
        let Some(command) = ahead::client(proposal) else { continue };
        let tenant = match proposal.op.bare() {
            Op::ClientIn { tree, .. } => Some(*tree),
            _ => read::<TokenRow>(batch, &keys::token(&command.token))?.map(|who| who.tenant),
        };
        let Some(tenant) = tenant else { continue };
        ahead::of_action(&command.action, tenant, &mut wanted);
        ahead::of_copies(&command.action, &mut wanted);
        // A command that arrives after later ones may be a duplicate, so its stored reply will be looked up.
        let session = read::<SessionRow>(batch, &keys::session(command.session))?;
        if session.is_some_and(|session| command.sequence <= session.highest) {
            wanted.push(keys::answer(command.session, command.sequence));
        }
    }
    batch.look_ahead(wanted)
}

impl StateMachine for Machine {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.shared.db().latest().get(&keys::applied()).map_err(rows)?.map(Bytes::from))
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        self.rest();
        let db = self.shared.db();
        let base = WriterRows::of(db.latest(), &self.hot);
        let mut batch = Batch::over(&base).knowing(self.known);
        let mut replies = Vec::with_capacity(commands.len());
        let proposals = commands.iter().map(|command| Proposal::decode(command).map_err(unknown));
        let proposals: Vec<Proposal> = proposals.collect::<Result<_, _>>()?;
        if self.shared.mode == PathIndexMode::RocksDb {
            // Use a separate `Batch`. A batch keeps only a few rows decoded, and those should be the ones
            // that its commands change.
            look_ahead(&Batch::over(&base), &proposals).map_err(rows)?;
        }
        for proposal in &proposals {
            let reply: Reply = apply(&mut batch, proposal).map_err(rows)?;
            replies.push(Bytes::from(reply.encode()));
        }
        let mut changes = batch.into_changes();
        changes.insert(keys::applied(), Some(applied.to_vec()));
        drop(base);
        // Invalidate before any reply is sent, so that a request after a revocation sees it.
        let shut = self.shared.known.shut(changes.keys());
        if let Err(error) = db.write(&changes) {
            // The write may or may not have happened, so no cached row can be trusted.
            self.hot.clear();
            return Err(engine(error));
        }
        if shut {
            self.shared.known.open();
        }
        let awaited = RESTS_ON.into_iter().flat_map(|family| changes.range(keys::all(family)));
        self.shared.awaited.tell(awaited.map(|(key, value)| (key, value.as_deref())));
        self.last = Some((proposals, changes));
        Ok(replies)
    }

    fn rest(&mut self) {
        let Some((_, changes)) = self.last.take() else { return };
        for (key, value) in &changes {
            self.hot.changed(key, value.as_deref());
        }
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        let db = self.shared.db();
        // Flush explicitly, because the copy may choose not to, and the log is purged below this snapshot.
        db.flush().map_err(engine)?;
        db.copy_to(&dir.join(snapshot_of(self.shared.mode))).map_err(engine)?;
        sync_tree(dir).map_err(layout)
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        self.last = None;
        self.hot.clear();
        let shared = &self.shared;
        let before = *shared.number.lock();
        // Remove leftovers of an earlier attempt, or a replaced database that queries were still reading.
        shared.layout.remove_leftovers(shared.disk.as_ref(), before).map_err(layout)?;
        let number = before + 1;
        let target = shared.layout.state(number);
        let db = self.taken_over(dir, &target)?;
        check_format(&db, &target).map_err(|error| match error {
            OpenStoreError::Format { found, known, .. } => {
                StateError::NewerVersion { what: target.display().to_string(), found, known }
            }
            other => StateError::Corrupt(other.to_string()),
        })?;
        version_in_use(&db.latest(), self.known).map_err(rows)?;
        db.write(&Changes::from([(keys::applied(), Some(applied.to_vec()))])).map_err(engine)?;
        db.flush().map_err(engine)?;
        shared.layout.publish(shared.disk.as_ref(), number, shared.mode).map_err(layout)?;
        shared.known.shut_all();
        let old = std::mem::replace(&mut *shared.db.write(), Arc::new(db));
        shared.known.open();
        shared.awaited.ring_all();
        *shared.number.lock() = number;
        // Remove the old database now, because a lagging member receives snapshot after snapshot and would
        // fill its disk. If queries still read it, it stays until the next installation.
        if Arc::into_inner(old).map(drop).is_some()
            && let Err(error) = shared.layout.remove_leftovers(shared.disk.as_ref(), number)
        {
            tracing::warn!(%error, "the database before the snapshot could not be removed; the next start does it");
        }
        Ok(())
    }
}

impl Machine {
    /// Bulk-loads rows without commands, to build a state that commands would take hours to create. Each part
    /// must be in key order and must not overlap existing rows.
    ///
    /// # Errors
    /// After an engine error, some of the rows may have been loaded.
    pub fn load(&self, parts: Vec<InOrder>) -> Result<(), StateError> {
        self.shared.db().load(parts).map_err(engine)
    }

    /// Copies the snapshot in `dir` to `target`, converting it to this machine's engine if necessary, and
    /// opens it.
    fn taken_over(&self, dir: &Path, target: &Path) -> Result<Database, StateError> {
        let shared = &self.shared;
        let open = || Database::open(shared.mode, target, &shared.blocks).map_err(engine);
        let there = |mode: &PathIndexMode| dir.join(snapshot_of(*mode)).exists();
        match PathIndexMode::ALL.into_iter().find(there) {
            Some(mode) if mode != shared.mode => {
                let theirs = Database::open_to_read(mode, &dir.join(snapshot_of(mode))).map_err(engine)?;
                let db = open()?;
                copy_rows(&theirs, &db, None, &mut |_| ()).map_err(rows)?;
                Ok(db)
            }
            _ => {
                copy_database(&dir.join(snapshot_of(shared.mode)), target).map_err(layout)?;
                open()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::ops::Range;

    use hay_common::ids::{ContentHash, Cookie, CopyId, VolumeId};
    use hay_common::model::{Codec, Copy, CopyState, Location};
    use hay_namespace::rows::{Order, Visit};
    use hay_namespace::schema::keys::Key;
    use hay_namespace::staging::Packed;

    use super::*;

    /// An empty store that records the prefetched keys.
    #[derive(Default)]
    struct Asked(RefCell<Vec<Key>>);

    impl Rows for Asked {
        fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
            Ok(None)
        }

        fn walk(&self, _: &Range<Key>, _: Order, _: &mut Visit<'_>) -> Result<(), RowsError> {
            Ok(())
        }

        fn look_ahead(&self, keys: Vec<Key>) -> Result<(), RowsError> {
            self.0.borrow_mut().extend(keys);
            Ok(())
        }
    }

    #[test]
    fn the_copies_of_a_pack_are_asked_for_together() {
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
            spare: CopyId::from_random(100),
        };
        let all: Vec<Packed> = (0..3).map(packed).collect();
        let wanted: Vec<Key> = all.iter().map(|one| keys::copy(&one.hash, one.copy.id)).collect();
        let rows = Asked::default();
        look_ahead(&Batch::over(&rows), &[Proposal { wall_ms: 5, op: Op::Pack { packed: all } }]).unwrap();
        assert_eq!(rows.0.into_inner(), wanted);
    }
}
