//! Random command histories, with every reply checked against a simple model.
//!
//! Test content 7, `chunk(7)`, has 100 + 7 bytes. A *reference* is one use of a content by a file, and a
//! tenant *owns* the contents that it references.
//!
//! `TOKEN` is the administrator's token. `view` runs a query on the stored rows. A refusal is *final* if its
//! remedy is `FixRequest`.

use hay_metadata::losses::VolumeLoss;

use super::follower::Follower;
use super::prediction::{Model, Predicted};
use super::*;
use crate::command::LossChange;
use crate::contents::losses::FAILED_READ;
use crate::limits::DRAIN_BATCH_MAX;
use crate::schema::hints::FilePath;
use crate::tree::pending_renames::pending;

/// Values for the `is_directory` argument of `random_path`.
const FILE_PATH: bool = false;
const DIRECTORY_PATH: bool = true;

/// Ends the doubt that a damage report casts on the other copies in its volume. The model has no volumes.
fn audit_without_findings() -> Op {
    let Location::Volume { volume, .. } = copy(0).location else { panic!("test copies are in a volume") };
    let before = Some(VolumeLoss { unreadable: 1, ..VolumeLoss::suspected(FAILED_READ) });
    Op::RecordLosses(vec![LossChange::Volume { volume, before, after: None }])
}

/// One random history. The model predicts every reply, and the rows are checked along the way.
pub struct History<'e> {
    engine: &'e mut dyn Engine,
    model: Model,
    rng: StdRng,
    session: SessionId,
    sequence: u64,
    wall_ms: u64,
    /// Applied commands with their replies.
    applied: Vec<(ClientCommand, Answer)>,
    /// Refused puts that supplied new copies, with their errors. A final refusal repeats on retry. Otherwise
    /// a retry with the same copies may succeed while the session lives.
    refused: Vec<(ClientCommand, ErrorCode)>,
    /// Copies that were referenced by a command other than the one that supplied them.
    reused_copies: BTreeSet<CopyId>,
    /// Copies whose needles were deleted.
    deleted: BTreeSet<CopyId>,
    /// Feed followers. Some lag behind.
    followers: Vec<Follower>,
    /// Retained backups, with the copies that were in use when each began.
    backups: BTreeMap<BackupId, BTreeSet<CopyId>>,
    /// Needles that the packer has stored but not yet reported.
    packed: Vec<(Packed, Option<FilePath>)>,
}

impl<'e> History<'e> {
    pub fn new(engine: &'e mut dyn Engine, seed: u64) -> Self {
        let session = SessionId::from_random(9);
        let open = Proposal { wall_ms: START_MS, op: Op::OpenSessions { sessions: vec![session] } };
        let activate = Proposal { wall_ms: START_MS, op: Op::ActivateVersion { version: STATE_VERSION } };
        let replies = engine.apply(&[bootstrap(), open, activate]);
        assert!(matches!(replies[1], Reply::Sessions(Ok(_))));
        let followers = vec![Follower::begin(engine, TOKEN)];
        Self {
            followers,
            engine,
            model: Model::default(),
            rng: StdRng::seed_from_u64(seed),
            session,
            sequence: 0,
            wall_ms: START_MS,
            applied: Vec::new(),
            refused: Vec::new(),
            reused_copies: BTreeSet::new(),
            deleted: BTreeSet::new(),
            backups: BTreeMap::new(),
            packed: Vec::new(),
        }
    }

    fn random_path(&mut self, is_directory: bool) -> String {
        let depth = self.rng.random_range(1..=3);
        // `-` sorts just before `/`, and `0` just after it.
        let names = ["a", "b", "a-", "a0"];
        let parts: Vec<&str> = (0..depth).map(|_| names[self.rng.random_range(0..names.len())]).collect();
        parts.join("/") + if is_directory { "/" } else { "" }
    }

    fn random_condition(&mut self) -> Condition {
        let hashes = |rng: &mut StdRng| vec![chunk(rng.random_range(0..5)).hash];
        let mut condition = Condition::default();
        match self.rng.random_range(0..8) {
            0 => condition.if_match_any = true,
            1 => condition.if_none_match_any = true,
            2 => condition.if_match = hashes(&mut self.rng),
            3 => condition.if_none_match = hashes(&mut self.rng),
            _ => {}
        }
        condition
    }

    fn random_chunk_ref(&mut self, has_new_copy: bool) -> ChunkRef {
        let (id, chunk) = (self.rng.random::<u128>(), chunk(self.rng.random_range(0..5)));
        let reused = if self.rng.random_range(0..4) == 0 { self.known_copy(&chunk.hash) } else { None };
        ChunkRef { chunk, new_copy: has_new_copy.then(|| reused.unwrap_or_else(|| copy(id))) }
    }

    /// Picks a copy, in any state, that an earlier command supplied. Supplying it again may add a reference.
    ///
    /// Skips the copies of refused puts that may still be retried. Conversely, a put is never retried with a
    /// copy picked here. This matches production, where a copy id belongs to one upload, which sends one
    /// command at a time: no other command can use and release the copy between two attempts.
    fn known_copy(&mut self, hash: &ContentHash) -> Option<Copy> {
        let all_rows = dump(self.engine);
        // The family byte and the 32 bytes of the hash.
        let hash_prefix = keys::copy(hash, CopyId::from_random(0))[..33].to_vec();
        let rows: Vec<&Vec<u8>> = all_rows.range(keys::under(hash_prefix)).map(|(_, row)| row).collect();
        let row = rows.get(self.rng.random_range(0..rows.len().max(1)))?;
        let copy = CopyRow::decode(row).unwrap().copy;
        // A command cannot supply a staged copy.
        let is_stored = matches!(copy.location, Location::Volume { .. });
        let supplies_copy = |command: &ClientCommand| {
            command.action.chunks().iter().any(|chunk| chunk.new_copy.is_some_and(|new| new.id == copy.id))
        };
        let may_be_retried =
            self.refused.iter().any(|(put, code)| code.remedy() != Remedy::FixRequest && supplies_copy(put));
        if !is_stored || may_be_retried {
            return None;
        }
        self.reused_copies.insert(copy.id);
        Some(Copy { state: CopyState::Live, ..copy })
    }

    fn random_action(&mut self) -> Action {
        match self.rng.random_range(0..18) {
            0..6 => {
                let has_new_copy = self.rng.random_range(0..3) > 0;
                let content = match self.rng.random_range(0..8) {
                    0 => NewContent::Empty,
                    1..3 if !self.model.unpublished.is_empty() => {
                        let (id, chunks) = self.model.unpublished.first_key_value().unwrap();
                        NewContent::Manifest {
                            id: *id,
                            root: content_hash(chunks),
                            chunk_count: chunks.len() as u32,
                            size: chunks.iter().map(|chunk| u64::from(chunk.size)).sum(),
                        }
                    }
                    _ => NewContent::Chunk(self.random_chunk_ref(has_new_copy)),
                };
                let (path, condition) = (self.random_path(FILE_PATH), self.random_condition());
                let entry_id = EntryId::from_random(self.rng.random());
                let directory_seed = self.rng.random();
                let file = PutFile { condition, entry_id, directory_seed, ..put(&path, content) };
                match content {
                    NewContent::Chunk(ChunkRef { chunk, .. }) if self.rng.random() => {
                        Action::PutStaged(PutStaged {
                            file: PutFile {
                                content: NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
                                ..file
                            },
                            copy: CopyId::from_random(self.rng.random()),
                            codec: Codec::PLAIN,
                            data: data(chunk),
                            staged_bytes_max: self.rng.random_range(0..400),
                        })
                    }
                    _ => Action::PutFile(file),
                }
            }
            6 => Action::MakeDirectory(MakeDirectory {
                path: self.random_path(DIRECTORY_PATH),
                entry_id: EntryId::from_random(self.rng.random()),
                directory_seed: self.rng.random(),
                exist_ok: self.rng.random(),
                idempotency: None,
            }),
            7 => {
                let (manifest, existing_chunks) = match self.model.unpublished.first_key_value() {
                    Some((id, chunks)) if self.rng.random() => (*id, chunks.clone()),
                    _ => (ManifestId::from_random(self.rng.random()), Vec::new()),
                };
                let count = self.rng.random_range(1..5);
                Action::AddReferences(AddReferences {
                    manifest,
                    first_number: existing_chunks.len() as u32,
                    first_offset: existing_chunks.iter().map(|chunk| u64::from(chunk.size)).sum(),
                    chunks: (0..count).map(|_| self.random_chunk_ref(/* has_new_copy */ true)).collect(),
                })
            }
            8 => Action::AbandonManifest {
                manifest: match self.model.unpublished.first_key_value() {
                    Some((id, _)) if self.rng.random_range(0..3) == 0 => *id,
                    _ => ManifestId::from_random(self.rng.random()),
                },
            },
            17 => {
                let quota = Quota {
                    hard_bytes: self.rng.random::<bool>().then(|| self.rng.random_range(0..3_000)),
                    hard_objects: self.rng.random::<bool>().then(|| self.rng.random_range(0..20)),
                    ..Quota::default()
                };
                let change = Change::SetQuota { tenant: tenant(), quota };
                Action::Administer(Administer { change, idempotency: None })
            }
            14.. => {
                let (is_directory, is_same_kind) = (self.rng.random(), self.rng.random_range(0..9) > 0);
                Action::Rename(Rename {
                    from: self.random_path(is_directory),
                    // The target is a directory if the source is one, or the opposite if the kinds differ.
                    to: self.random_path(is_directory == is_same_kind),
                    replace: self.rng.random(),
                    condition: self.random_condition(),
                    directory_seed: self.rng.random(),
                    batch_size: self.rng.random_range(1..5),
                    idempotency: None,
                })
            }
            12.. => {
                let hash = chunk(self.rng.random_range(0..5)).hash;
                let copy_in_use = self.model.copies.get(&hash).map(|(copy, _)| *copy);
                let unknown_copy = CopyId::from_random(self.rng.random());
                let copy = copy_in_use.filter(|_| self.rng.random_range(0..4) > 0).unwrap_or(unknown_copy);
                Action::ReportDamaged { hash, copy }
            }
            _ => {
                let is_directory = self.rng.random();
                Action::Delete(Delete {
                    path: self.random_path(is_directory),
                    condition: self.random_condition(),
                    recursive: self.rng.random_range(0..3) == 0,
                    idempotency: None,
                })
            }
        }
    }

    /// Applies a batch of commands, some of them retries.
    fn apply_batch(&mut self) {
        let mut proposals = Vec::new();
        // For each proposal, either the predicted outcome or the stored answer that a retry must get.
        let mut expected = Vec::new();
        for _ in 0..self.rng.random_range(1..7) {
            self.wall_ms += self.rng.random_range(0..50);
            if !self.applied.is_empty() && self.rng.random_range(0..6) == 0 {
                let (command, answer) = self.applied[self.rng.random_range(0..self.applied.len())].clone();
                proposals.push(Proposal { wall_ms: self.wall_ms, op: Op::Client(command) });
                expected.push((None, Some(answer)));
                continue;
            }
            let retry = if self.rng.random_range(0..8) == 0 { self.refused.pop() } else { None };
            if let Some((command, code)) = &retry
                && code.remedy() == Remedy::FixRequest
            {
                proposals.push(Proposal { wall_ms: self.wall_ms, op: Op::Client(command.clone()) });
                expected.push((Some(Err(*code)), None));
                continue;
            }
            self.sequence += 1;
            let action = retry.map_or_else(|| self.random_action(), |(command, _)| command.action);
            let predicted = self.model.predict(&action);
            self.model.drop_unreferenced_copies();
            let command =
                ClientCommand { token: TOKEN, session: self.session, sequence: self.sequence, action };
            if let (Err(code), Action::PutFile(PutFile { content: NewContent::Chunk(chunk), .. })) =
                (&predicted, &command.action)
                && let Some(new) = chunk.new_copy
                // A put is not retried with a copy that another put has reused; see `known_copy`.
                && (code.remedy() == Remedy::FixRequest || !self.reused_copies.contains(&new.id))
            {
                self.refused.push((command.clone(), *code));
            }
            let is_report = matches!(command.action, Action::ReportDamaged { .. });
            proposals.push(Proposal { wall_ms: self.wall_ms, op: Op::Client(command) });
            expected.push((Some(predicted), None));
            if is_report {
                proposals.push(Proposal { wall_ms: self.wall_ms, op: audit_without_findings() });
                expected.push((None, None));
            }
        }
        let replies = self.engine.apply(&proposals);
        for ((proposal, reply), (predicted, stored_answer)) in proposals.iter().zip(replies).zip(expected) {
            if matches!(proposal.op, Op::RecordLosses(_)) {
                continue;
            }
            let Reply::Client(result) = reply else { panic!("{reply:?}") };
            if let Some(stored_answer) = stored_answer {
                assert_eq!(result, Ok(stored_answer), "a repeated command: {proposal:?}");
                continue;
            }
            let outcome = result.as_ref().map(|_| ()).map_err(|failure| failure.code);
            assert_eq!(outcome, predicted.unwrap(), "{proposal:?} gave {result:?}");
            if let (Ok(answer), Op::Client(command)) = (result, &proposal.op) {
                self.applied.push((command.clone(), answer));
            }
        }
    }

    /// Copies a file, sometimes from a source that has changed since it was read.
    fn copy_file(&mut self) {
        let paths: Vec<String> = self.model.files.keys().cloned().collect();
        let Some(from) = paths.get(self.rng.random_range(0..paths.len().max(1))) else { return };
        let is_stale = self.rng.random_range(0..6) == 0;
        let file = PutFile {
            condition: self.random_condition(),
            entry_id: EntryId::from_random(self.rng.random()),
            directory_seed: self.rng.random(),
            ..put(&self.random_path(FILE_PATH), NewContent::Empty)
        };
        let mut compose = view(self.engine, |rows| compose_suite::copy_of(rows, TOKEN, from, file.clone()));
        if is_stale {
            compose.sources[0].entry = file.entry_id;
        }
        let action = Action::Compose(compose);
        let predicted = if is_stale { Err(ErrorCode::SourceChanged) } else { self.model.predict(&action) };
        self.apply_single(action, predicted);
    }

    /// Continues a recursive delete. Another directory may have taken the path in the meantime.
    fn continue_delete(&mut self) {
        let path = self.random_path(DIRECTORY_PATH);
        let existing =
            view(self.engine, |rows| query::resolve(rows, &TOKEN, &path, ChunkRange::default()).ok());
        let current_id = existing.map(|(entry, _)| entry.id).filter(|_| self.rng.random_range(0..4) > 0);
        let directory_id = current_id.unwrap_or_else(|| EntryId::from_random(self.rng.random()));
        let delete = Delete { path, condition: self.random_condition(), recursive: true, idempotency: None };
        let action = Action::ContinueDelete(directory_id, delete);
        let predicted = if current_id.is_some() { self.model.predict(&action) } else { Ok(()) };
        self.apply_single(action, predicted);
    }

    /// Applies one command in its own batch.
    fn apply_single(&mut self, action: Action, predicted: Predicted) {
        self.model.drop_unreferenced_copies();
        self.sequence += 1;
        let command = ClientCommand { token: TOKEN, session: self.session, sequence: self.sequence, action };
        let op = Op::Client(command.clone());
        let reply = self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0);
        let Reply::Client(result) = reply else { panic!("{reply:?}") };
        assert_eq!(
            result.as_ref().map(|_| ()).map_err(|failure| failure.code),
            predicted,
            "{command:?}: {result:?}"
        );
        self.applied.extend(result.ok().map(|answer| (command, answer)));
    }

    /// Runs one random background operation.
    fn run_background_step(&mut self) {
        let op = match self.rng.random_range(0..7) {
            0 => Op::Tick,
            1 => Op::Expire,
            // Expire some of the records older than a random age.
            6 => Op::ExpireChanges {
                kept_ms: self.rng.random_range(0..400),
                max: self.rng.random_range(1..30),
            },
            2 | 3 => Op::Drain,
            _ => Op::MoveEntries { tenant: tenant(), entries: self.rng.random_range(1..4) },
        };
        if op == Op::Drain {
            self.model.draining.clear();
            self.model.drop_unreferenced_copies();
        }
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]);
        let pending = view(self.engine, |rows| pending(rows, tenant()).unwrap());
        self.model.pending = pending.moves.into_iter().map(|rename| (rename.from, rename.to)).collect();
    }

    /// Simulates the collector, which may crash between any two steps and may repeat a step.
    fn collect_garbage(&mut self) {
        let grace_ms = self.rng.random_range(0..200);
        let steps = self.rng.random_range(1..4);
        let mut one_in = |odds: u32| self.rng.random_range(0..odds) == 0;
        let mark = Op::MarkGarbage { grace_ms, max: 3 };
        for _ in 0..steps {
            self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op: mark.clone() }]);
        }
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op: Op::Unpin { max: 2 } }]);
        let mut cursor = gc::Cursor::start();
        while let Some((copies, next)) =
            view(self.engine, |rows| gc::marked_copies(rows, &cursor, 2).unwrap()).filter(|_| !one_in(6))
        {
            cursor = next;
            self.deleted.extend(copies.iter().map(|copy| copy.copy));
            if one_in(4) {
                break;
            }
            let op = Op::RemoveCopies { copies };
            let remove = Proposal { wall_ms: self.wall_ms, op };
            let repetitions = 1 + usize::from(one_in(3));
            self.engine.apply(&vec![remove; repetitions]);
        }
        let missing = self.backups.values().flatten().find(|copy| self.deleted.contains(copy));
        assert_eq!(missing, None, "a backup references a copy whose needle was deleted");
        let rows = rows_of::<CopyRow>(&dump(self.engine), Family::Copy);
        let unusable = rows.into_iter().filter(|(_, row)| row.copy.state != CopyState::Live);
        self.model.unusable = unusable.map(|(_, row)| row.copy.id).collect();
    }

    /// Simulates the packer. It stores some of the oldest staged contents and reports them now or much later,
    /// once or twice.
    fn pack(&mut self) {
        let first_number = self.rng.random_range(0..3);
        for (number, row) in view(self.engine, |rows| staging::oldest(rows, first_number, 3, 120).unwrap()) {
            let copy = Copy { id: row.copy, ..copy(self.rng.random()) };
            let fallback_copy_id = CopyId::from_random(self.rng.random());
            self.packed.push((Packed { hash: row.hash, number, copy, fallback_copy_id }, row.file));
        }
        let packed: Vec<_> = self.packed.drain(..self.rng.random_range(0..=self.packed.len())).collect();
        self.model.staged.retain(|copy, _| packed.iter().all(|(packed, _)| packed.copy.id != *copy));
        let proposal = Proposal { wall_ms: self.wall_ms, op: Op::PackFiles { packed } };
        let repetitions = self.rng.random_range(1..3);
        self.engine.apply(&vec![proposal; repetitions]);
    }

    /// Begins a backup, or releases one.
    fn back_up(&mut self) {
        let released = if self.rng.random() { self.backups.pop_first() } else { None };
        let op = match released {
            Some((id, _)) => Op::ReleaseBackup { id },
            None => {
                let id = BackupId::from_random(self.rng.random());
                self.backups.insert(id, self.model.copies.values().map(|(copy, _)| *copy).collect());
                Op::BeginBackup { id, keep_ms: 1_000_000 }
            }
        };
        let replies = self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]);
        assert_eq!(replies, [Reply::Progress { done: 1, more: false }]);
        self.store_backup();
    }

    /// Stores some parts of a retained backup in volumes, if there is one.
    fn store_backup(&mut self) {
        let Some((id, needed_copies)) = self.backups.iter_mut().next_back() else { return };
        for number in 0..self.rng.random_range(0..4) {
            let copy = copy(self.rng.random());
            let op = Op::StoreBackupPart { id: *id, number, copy };
            let stored = Proposal { wall_ms: self.wall_ms, op };
            // Simulate a retry after a lost reply.
            let done = self.engine.apply(&[stored.clone(), stored]);
            assert_eq!(
                done,
                [Reply::Progress { done: 1, more: false }, Reply::Progress { done: 1, more: false }]
            );
            needed_copies.insert(copy.id);
        }
    }

    pub fn run(&mut self, steps: usize) {
        for step in 0..steps {
            match self.rng.random_range(0..24) {
                0..15 => self.apply_batch(),
                15 => self.continue_delete(),
                16..18 => self.copy_file(),
                18..20 => self.run_background_step(),
                20..22 => self.collect_garbage(),
                22 => self.pack(),
                23 if self.rng.random() => self.back_up(),
                _ => {
                    let crash = self.rng.random();
                    self.engine.restart(crash);
                }
            }
            if step % 20 == 0 {
                let paths = self.model.files.keys().cloned().collect();
                let op = Op::RefreshHints { tenant: tenant(), paths, scan: None };
                self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]);
            }
            if step % 8 == 0 {
                self.check();
            }
        }
        self.check();
    }

    fn check(&mut self) {
        check_invariants(self.engine);
        let stored_counts: BTreeMap<ContentHash, u64> =
            rows_of::<ContentRefRow>(&dump(self.engine), Family::ContentRef)
                .into_iter()
                .map(|(key, content_ref)| (hash_in_key(&key, AFTER_TENANT), content_ref.references))
                .collect();
        assert_eq!(stored_counts, self.model.reference_counts(), "references");
        self.check_copies();
        self.check_listings();
        self.check_followers();
        let files = &self.model.files;
        view(self.engine, |rows| {
            for (path, chunks) in files {
                let request = ChunkRange { count: 64, ..ChunkRange::default() };
                let (entry, located) = query::resolve(rows, &TOKEN, path, request).unwrap();
                assert_eq!(entry.content_hash, Some(content_hash(chunks)), "{path}");
                assert_eq!(
                    located.iter().map(|located| located.chunk).collect::<Vec<_>>(),
                    *chunks,
                    "{path}"
                );
                for located in located {
                    let is_staged = matches!(located.copy.location, Location::Staged { .. });
                    assert_eq!(located.staged, is_staged.then(|| data(located.chunk)), "{path}");
                }
            }
        });
    }

    /// A follower that applies the feed ends up with the tree, from whichever cursor it resumes.
    fn check_followers(&mut self) {
        let index = self.rng.random_range(0..self.followers.len());
        let limit = self.rng.random_range(1..40);
        let mut follower = self.followers[index].clone();
        match follower.catch_up(self.engine, limit) {
            Ok(()) => follower.check(self.engine),
            Err(code) => {
                assert_eq!(code, ErrorCode::ChangesGone);
                follower = Follower::begin(self.engine, TOKEN);
            }
        }
        // The other followers keep their cursors and resume later.
        if self.followers.len() < 4 {
            self.followers.push(follower)
        } else {
            self.followers[index] = follower
        }
    }

    fn check_copies(&self) {
        let all_rows = dump(self.engine);
        let copies_in_use: BTreeMap<ContentHash, (CopyId, bool)> =
            rows_of::<ContentRefRow>(&all_rows, Family::ContentRef)
                .into_iter()
                .map(|(key, content_ref)| {
                    let hash = hash_in_key(&key, AFTER_TENANT);
                    let row = CopyRow::decode(&all_rows[&keys::copy(&hash, content_ref.copy)]).unwrap();
                    (hash, (content_ref.copy, row.copy.state == CopyState::Damaged))
                })
                .collect();
        assert_eq!(copies_in_use, self.model.copies, "copies in use");
        let missing = copies_in_use.values().find(|(copy, _)| self.deleted.contains(copy));
        assert_eq!(missing, None, "the needle of a copy in use was deleted");
        view(self.engine, |rows| {
            for content_number in 0..5 {
                let hash = chunk(content_number).hash;
                let usable = copies_in_use.get(&hash).is_some_and(|(_, damaged)| !damaged);
                assert_eq!(query::contents_owned(rows, &TOKEN, &[hash]).unwrap(), [usable]);
            }
        });
    }

    fn check_listings(&mut self) {
        let all_entries = self.model.listing();
        assert_eq!(self.list_all_pages("", "", RECURSIVE), all_entries);
        let directories: Vec<String> =
            self.model.directories.iter().cloned().chain([String::new()]).collect();
        let directory = directories[self.rng.random_range(0..directories.len())].clone();
        let relative_path = |path: &str| {
            path.strip_prefix(&directory).filter(|relative| !relative.is_empty()).map(str::to_owned)
        };
        let is_direct = |path: &str| {
            relative_path(path).is_some_and(|relative| !relative.trim_end_matches('/').contains('/'))
        };
        let children: Vec<_> = all_entries.iter().filter(|(path, _)| is_direct(path)).cloned().collect();
        assert_eq!(self.list_all_pages(&directory, "", NOT_RECURSIVE), children, "list of {directory:?}");
        let descendants: Vec<_> =
            all_entries.iter().filter(|(path, _)| relative_path(path).is_some()).cloned().collect();
        assert_eq!(
            self.list_all_pages(&directory, "", RECURSIVE),
            descendants,
            "recursive list of {directory:?}"
        );
        // A random prefix of an existing name, or one that matches nothing.
        let names: Vec<String> =
            children.iter().filter_map(|(path, _)| relative_path(path)).chain(["~".into()]).collect();
        let name = names[self.rng.random_range(0..names.len())].trim_end_matches('/');
        let prefix: String = name.chars().take(self.rng.random_range(1..4)).collect();
        for (recursive, mut expected) in [(false, children), (true, descendants)] {
            expected.retain(|(path, _)| path[directory.len()..].starts_with(&prefix));
            assert_eq!(
                self.list_all_pages(&directory, &prefix, recursive),
                expected,
                "{prefix:?} in {directory:?}"
            );
        }
    }

    fn list_all_pages(&mut self, directory: &str, prefix: &str, recursive: bool) -> Vec<(String, u64)> {
        let limit = self.rng.random_range(1..9);
        let mut query = ListQuery {
            directory: directory.into(),
            prefix: prefix.into(),
            recursive,
            limit,
            after: String::new(),
        };
        let mut all = Vec::new();
        loop {
            let (page, more) = view(self.engine, |rows| query::list(rows, &TOKEN, &query).unwrap());
            assert!(page.len() <= limit && (!more || page.len() == limit));
            for entry in &page {
                assert_eq!(entry.kind == EntryKind::Directory, entry.path.ends_with('/'));
                all.push((entry.path.clone(), entry.size));
            }
            let Some(last) = page.last().filter(|_| more) else { return all };
            query.after = last.path[directory.len()..].to_owned();
        }
    }

    /// Deletes and drains everything. Only garbage awaiting collection may remain.
    pub fn finish(&mut self) {
        let top_level_paths: BTreeSet<String> = self
            .model
            .listing()
            .iter()
            .map(|(path, _)| path.split_inclusive('/').next().unwrap().to_owned())
            .collect();
        let mut actions: Vec<Action> = top_level_paths.iter().map(|path| delete(path, RECURSIVE)).collect();
        actions.extend(self.model.unpublished.keys().map(|id| Action::AbandonManifest { manifest: *id }));
        for action in actions {
            self.sequence += 1;
            let command =
                ClientCommand { token: TOKEN, session: self.session, sequence: self.sequence, action };
            let replies = self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op: Op::Client(command) }]);
            assert!(matches!(replies[0], Reply::Client(Ok(_))), "{replies:?}");
        }
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op: Op::Drain }]);
        let counters = check_invariants(self.engine);
        assert_eq!((counters.references, counters.contents_owned, counters.manifests_draining), (0, 0, 0));
        assert!(counters.copies > 0);
        let mut ops = vec![Op::MarkGarbage { grace_ms: 0, max: 10_000 }];
        ops.extend(self.backups.keys().map(|id| Op::ReleaseBackup { id: *id }));
        ops.push(Op::Expire);
        ops.push(Op::Unpin { max: 10_000 });
        let proposals: Vec<_> = ops.into_iter().map(|op| Proposal { wall_ms: self.wall_ms, op }).collect();
        self.engine.apply(&proposals);
        let marked_page =
            view(self.engine, |rows| gc::marked_copies(rows, &gc::Cursor::start(), 10_000).unwrap());
        let (copies, _) = marked_page.expect("all copies await collection");
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op: Op::RemoveCopies { copies } }]);
        let counters = check_invariants(self.engine);
        // Copies supplied by refused commands wait for the end of their session.
        assert!(counters.copies <= counters.delete_queue, "{counters:?}");
        let log = view(self.engine, |rows| audit_suite::verified(rows, 7));
        assert!(log.values().all(Result::is_ok), "{log:?}");
        // The histories rely on one drain being enough.
        const { assert!(DRAIN_BATCH_MAX >= 1_000) };
    }
}
