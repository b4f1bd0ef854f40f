//! The state machine behind the replicated log: commands in, one RocksDB write out.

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

/// Where a snapshot's database lies in the snapshot's directory. Members of a group may have different engines.
pub(super) fn snapshot_of(mode: PathIndexMode) -> &'static str {
    match mode {
        PathIndexMode::Memory => "memory",
        PathIndexMode::LevelDb => "leveldb",
        PathIndexMode::RocksDb => "db",
        PathIndexMode::RocksDbPerTenant => "db-per-tenant",
    }
}

/// The one writer of the metadata.
pub struct Machine {
    shared: Arc<Shared>,
    hot: HotRows,
    /// The newest version of what commands do that is known.
    known: u8,
    /// Of the last commands: see [`StateMachine::rest`].
    last: Option<(Vec<Proposal>, Changes)>,
}

impl Machine {
    pub(super) fn over(shared: Arc<Shared>) -> Self {
        Self { shared, hot: HotRows::default(), known: STATE_VERSION, last: None }
    }

    /// As that of a program that knows versions up to `known` of what commands do.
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

/// The log has checksums of its own: what comes from there is what somebody wrote.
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

/// Has the engine asked once for all rows that the commands will look for: one by one, each of these questions passes through all its files.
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
        // It is looked whether one that comes behind later ones has come before.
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
            // In a batch of its own: the few rows that one keeps decoded are those that its commands change.
            look_ahead(&Batch::over(&base), &proposals).map_err(rows)?;
        }
        for proposal in &proposals {
            let reply: Reply = apply(&mut batch, proposal).map_err(rows)?;
            replies.push(Bytes::from(reply.encode()));
        }
        let mut changes = batch.into_changes();
        changes.insert(keys::applied(), Some(applied.to_vec()));
        drop(base);
        // Before any answer leaves: whoever asks after a token was revoked finds it revoked.
        let shut = self.shared.known.shut(changes.keys());
        if let Err(error) = db.write(&changes) {
            // Whether it is there is not known: nothing that was at hand may be believed.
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
        // Not left to the copying, which may decide by itself whether it flushes: the log is purged below this.
        db.flush().map_err(engine)?;
        db.copy_to(&dir.join(snapshot_of(self.shared.mode))).map_err(engine)?;
        sync_tree(dir).map_err(layout)
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        self.last = None;
        self.hot.clear();
        let shared = &self.shared;
        let before = *shared.number.lock();
        // Of an earlier try, or of a database that queries still read when this one took its place.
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
        // A member that lags is sent one snapshot after the other: its disk must not gather them. Where queries still read the old one its
        // files stay until the next time.
        if Arc::into_inner(old).map(drop).is_some()
            && let Err(error) = shared.layout.remove_leftovers(shared.disk.as_ref(), number)
        {
            tracing::warn!(%error, "the database before the snapshot could not be removed; the next start does it");
        }
        Ok(())
    }
}

impl Machine {
    /// Has rows be there that no command has made: a state of a size for which commands would take hours. Each part is in the order of
    /// its keys, and none that is there already may stand between them.
    ///
    /// # Errors
    /// What the engine says. Some of the rows may be there then.
    pub fn load(&self, parts: Vec<InOrder>) -> Result<(), StateError> {
        self.shared.db().load(parts).map_err(engine)
    }

    /// The snapshot in `dir` as a database of this machine's engine, in `target`.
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

    /// No rows, and what was asked for together.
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
