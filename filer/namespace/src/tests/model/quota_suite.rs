//! The quotas of directories: the consistency of their counters, and a random history that every engine runs.

use hay_common::ids::UploadId;
use hay_metadata::s3::*;
use hay_metadata::undo::{Existing, SavedList, Source};
use hay_metadata::uploads::*;

use super::multi_tenant::{MultiTenant, tenant_id, token};
use super::s3_suite::DIGESTS;
use super::undo_suite::{TRASH_ON, restore, step};
use super::*;
use crate::command::Condition;
use crate::rows::entry_at;
use crate::schema::directory_quotas::{QuotaRow, in_family};
use crate::schema::loans::LoanRow;
use crate::schema::s3::multipart::{parts, upload_in};
use crate::schema::s3::objects::history_in;
use crate::tree::versioning::native::versioning_at;

/// `versions` has versioning.
const BUCKETS: [&str; 3] = ["plain", "claims", "versions"];
const QUOTA_PATHS: [&str; 5] = ["plain/", "claims/a/", "claims/b/", "versions/", "versions/a/"];

/// The name of the top-level directory that has the multipart upload with this key.
fn bucket_of(all: &MemoryRows, upload: &[u8]) -> Option<String> {
    let id = EntryId::from_slice(&upload[AFTER_TENANT..AFTER_TENANT + 16]).unwrap();
    let (key, _) = rows_of::<EntryRow>(all, Family::Entry).into_iter().find(|(_, entry)| entry.id == id)?;
    let name = str::from_utf8(keys::entry_path(&key)).unwrap().strip_suffix('/')?;
    (!name.contains('/')).then(|| name.to_owned())
}

/// The chunks that a resumable upload has received.
fn received(all: &MemoryRows, upload: &[u8]) -> Vec<Chunk> {
    let upload = UploadKey::in_key(upload).unwrap();
    let rows = all.range(keys::all_refs(upload.tenant, upload.manifest()));
    rows.flat_map(|(_, row)| RefsRow::decode(row).unwrap().chunks).collect()
}

fn total_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// The bytes of the resumable or multipart upload with this key.
fn upload_bytes(all: &MemoryRows, upload: &[u8]) -> u64 {
    if upload[0] == Family::Upload as u8 {
        return total_bytes(&received(all, upload));
    }
    let (_, id) = upload_in(upload).unwrap();
    let part_rows = all.range(parts(tenant_in_key(upload), id));
    part_rows.map(|(_, part)| PartRow::decode(part).unwrap().content.size()).sum()
}

fn loans_in(all: &MemoryRows, directory: &str) -> impl Iterator<Item = LoanRow> {
    let loans = rows_of::<LoanRow>(all, Family::Loan).into_iter().map(|(_, loan)| loan);
    loans.filter(move |loan| loan.path.starts_with(directory))
}

/// What the uploads in a directory borrow: for each path, the largest upload, up to the file that it would remove.
fn borrowed(all: &MemoryRows, tenant: TenantId, directory: &str) -> u64 {
    let mut by_path = BTreeMap::<String, u64>::new();
    for loan in loans_in(all, directory) {
        let Some(file) = entry_at(all, tenant, &loan.path).unwrap() else { continue };
        let versioning = versioning_at(all, tenant, &loan.path).unwrap();
        if versioning != Versioning::Enabled && file.version.is_none() {
            let largest = by_path.entry(loan.path).or_default();
            *largest = upload_bytes(all, &loan.upload).min(file.content.size()).max(*largest);
        }
    }
    by_path.values().sum()
}

/// Adds up a directory from its visible paths, parts and chunks, none of which the counter reads.
fn recount(all: &MemoryRows, tenant: TenantId, directory: &str) -> u64 {
    let mut sum = 0;
    let mut add = |key: &[u8], path: &[u8], bytes: u64| {
        if tenant_in_key(key) == tenant && path.starts_with(directory.as_bytes()) {
            sum += bytes;
        }
    };
    for (key, entry) in rows_of::<EntryRow>(all, Family::Entry) {
        add(&key, keys::entry_path(&key), entry.content.size());
    }
    for (key, version) in rows_of::<EntryRow>(all, Family::History) {
        add(&key, history_in(&key).unwrap().0, version.content.size());
    }
    for (key, upload) in rows_of::<UploadRow>(all, Family::Upload) {
        add(&key, upload.file.path.as_bytes(), total_bytes(&received(all, &key)));
    }
    for (key, _) in rows_of::<MultipartRow>(all, Family::Multipart) {
        let Some(bucket) = bucket_of(all, &key) else { continue };
        let (object, _) = upload_in(&key).unwrap();
        add(&key, format!("{bucket}/{object}").as_bytes(), upload_bytes(all, &key));
    }
    sum
}

pub(super) fn audit_quotas(all: &MemoryRows) {
    for loan in loans_in(all, "") {
        assert!(all.contains_key(&loan.upload), "{loan:?} outlives its upload");
    }
    let quotas = rows_of::<QuotaRow>(all, Family::DirectoryQuota);
    let counting = quotas.iter().filter(|(_, row)| row.next.is_some());
    let scans = all.range(keys::all(Family::QuotaScan)).map(|(key, _)| key.clone());
    assert!(counting.map(|(key, _)| in_family(Family::QuotaScan, key)).eq(scans));
    for (key, row) in &quotas {
        let tenant = tenant_in_key(key);
        if !all.contains_key(&keys::tenant(tenant)) {
            continue;
        }
        assert!(
            all.contains_key(&keys::entry(tenant, row.path.as_bytes())),
            "{row:?} outlives its directory"
        );
        let bytes = recount(all, tenant, &row.path);
        assert!(
            row.bytes == bytes || (row.next.is_some() && row.bytes < bytes),
            "{row:?} should count {bytes}"
        );
    }
}

pub fn set_quota(path: &str, limit_bytes: Option<u64>) -> Action {
    let change = Change::SetDirectoryQuota { tenant: tenant_id(1), path: path.to_owned(), limit_bytes };
    Action::Administer(Administer { change, idempotency: None })
}

/// A directory of more than two entries counts as large.
pub fn rename(from: &str, to: &str, directory_seed: u128) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: true,
        condition: Condition::default(),
        directory_seed,
        batch_size: 3,
        idempotency: None,
    })
}

fn in_bucket(bucket: &str, op: S3Write) -> Action {
    Action::S3(Box::new(BucketRequest { bucket: bucket.to_owned(), context: RequestContext::default(), op }))
}

struct QuotaHistory<'e> {
    driver: MultiTenant<'e>,
    rng: StdRng,
}

impl QuotaHistory<'_> {
    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.rng.random_range(0..items.len().max(1))).cloned()
    }

    fn directory(&mut self) -> String {
        let below = self.pick(&["a/", "b/", "a/x/", "a/y/", "b/x/"]).unwrap();
        format!("{}/{below}", self.pick(&BUCKETS).unwrap())
    }

    fn chunk_ref(&mut self) -> ChunkRef {
        ChunkRef { chunk: chunk(self.rng.random_range(0..200)), new_copy: Some(copy(self.rng.random())) }
    }

    fn file(&mut self) -> PutFile {
        let path = format!("{}{}", self.directory(), self.rng.random_range(0..2));
        let request = put(&path, NewContent::Chunk(self.chunk_ref()));
        PutFile {
            entry_id: EntryId::from_random(self.rng.random()),
            directory_seed: self.rng.random(),
            ..request
        }
    }

    /// A random change to files or directories, which may be refused.
    fn change_tree(&mut self, all: &MemoryRows) -> Option<Action> {
        let (key, _) = self.pick(&rows_of::<EntryRow>(all, Family::Entry))?;
        let existing = str::from_utf8(keys::entry_path(&key)).unwrap();
        let is_directory = existing.ends_with('/');
        let is_below_bucket = existing.trim_end_matches('/').contains('/');
        Some(match self.rng.random_range(0..14) {
            0..4 if is_below_bucket => {
                let to = if is_directory { self.directory() + "x/" } else { self.file().path };
                rename(existing, &to, self.rng.random())
            }
            4 if is_below_bucket => delete(existing, is_directory),
            5 => {
                let item = self.pick(&self.driver.saved(1, SavedList::Trash))?;
                step(restore(Source::Trash(item.id), None, Existing::Replace), None, self.rng.random())
            }
            _ => Action::PutFile(self.file()),
        })
    }

    fn change_versions(&mut self, all: &MemoryRows) -> Option<Action> {
        if self.rng.random_ratio(1, 4) {
            let versioning = self.pick(&[Versioning::Enabled, Versioning::Enabled, Versioning::Suspended])?;
            return Some(in_bucket("versions", S3Write::SetBucket(Setting::Versioning(versioning))));
        }
        let (key, version) = self.pick(&rows_of::<EntryRow>(all, Family::History))?;
        let (bucket, key) = str::from_utf8(history_in(&key)?.0).unwrap().split_once('/')?;
        let delete = DeleteObject {
            object: ObjectRef { key: key.to_owned(), version: Some(version.version_id()) },
            condition: WriteCondition::default(),
            bypass_governance: false,
            seed: self.rng.random(),
        };
        Some(in_bucket(bucket, S3Write::DeleteObject(delete)))
    }

    fn change_multipart(&mut self, all: &MemoryRows) -> Option<Action> {
        let open = rows_of::<MultipartRow>(all, Family::Multipart);
        let PutFile { path, entry_id, directory_seed, content, .. } = self.file();
        let Some((key, row)) = self.pick(&open).filter(|_| open.len() > 1) else {
            let (bucket, key) = path.split_once('/')?;
            let upload = UploadRef { key: key.to_owned(), id: UploadId::from_random(self.rng.random()) };
            let create = CreateUpload { upload, settings: ObjectSettings::default(), checksum: None };
            return Some(in_bucket(bucket, S3Write::Multipart(MultipartWrite::Create(create))));
        };
        let (object, id) = upload_in(&key)?;
        let upload = UploadRef { key: object.to_owned(), id };
        let write = match self.rng.random_range(0..7) {
            0 => S3Write::Multipart(MultipartWrite::Abort(upload)),
            1 | 2 => S3Write::Multipart(MultipartWrite::Complete(CompleteMultipart {
                last_batch: ChunkBatch { upload, revision: row.revision, parts: vec![1], skip: 0 },
                manifest: ManifestId::from_random(self.rng.random()),
                root: EMPTY_HASH,
                digests: DIGESTS,
                condition: WriteCondition::default(),
                entry_id,
                directory_seed,
            })),
            _ => {
                let number = self.rng.random_range(1..3);
                S3Write::PutPart(PutPart {
                    upload,
                    number,
                    data: ObjectData::Stored(content),
                    digests: DIGESTS,
                })
            }
        };
        Some(in_bucket(&bucket_of(all, &key)?, write))
    }

    fn change_resumable(&mut self, all: &MemoryRows) -> UploadOp {
        let open = rows_of::<UploadRow>(all, Family::Upload);
        let Some((key, row)) = self.pick(&open).filter(|_| open.len() > 1) else {
            return UploadOp::Begin(BeginUpload {
                upload: UploadId::from_random(self.rng.random()),
                file: self.file(),
                size: None,
                mode: UploadMode::Pieces { bytes: 8 << 20 },
                digest: None,
                client_metadata: String::new(),
                ttl_ms: 15_000,
            });
        };
        let upload = UploadKey::in_key(&key).unwrap().id;
        let chunks = received(all, &key);
        let progress = UploadProgress {
            chunks: chunks.len() as u32,
            bytes: total_bytes(&chunks),
            replaced: row.replaced,
        };
        match self.rng.random_range(0..7) {
            0 => UploadOp::Abort { upload, started_by: None },
            1 | 2 => UploadOp::Complete(CompleteUpload {
                upload,
                path: row.file.path,
                progress,
                root: content_hash(&chunks),
            }),
            _ => {
                let chunks = ChunkSource::Inline(vec![self.chunk_ref()]);
                UploadOp::AddChunks(AddChunks { upload, offset: 0, expected_bytes: None, chunks })
            }
        }
    }

    /// Sets a limit near the current size, or removes one.
    fn change_quota(&mut self, all: &MemoryRows) -> Option<Action> {
        let path = self.pick(&QUOTA_PATHS)?;
        let limit = (recount(all, tenant_id(1), path) + self.rng.random_range(0..900)).saturating_sub(100);
        Some(set_quota(path, self.rng.random_ratio(7, 8).then_some(limit)))
    }

    /// Moves a quota back to the start of its first count. These directories are too small for that to take steps.
    fn restart_count(&mut self, all: &MemoryRows) {
        let Some((key, row)) = self.pick(&rows_of::<QuotaRow>(all, Family::DirectoryQuota)) else { return };
        let row = QuotaRow { bytes: 0, next: Some(Vec::new()), ..row };
        let rows = vec![(in_family(Family::QuotaScan, &key), EmptyValue.encode()), (key, row.encode())];
        self.driver.op(Op::Load { rows });
    }

    fn run_jobs(&mut self) {
        let tenant = tenant_id(1);
        self.driver.wall_ms += 1_000;
        for op in
            [Op::Tick, Op::Expire, Op::MoveEntries { tenant, entries: 2 }, Op::CountQuota { tenant, rows: 4 }]
        {
            self.driver.op(op);
        }
        check_invariants(self.driver.engine);
    }

    /// The quotas that an action would exceed, found by applying it to a copy of the rows without limits.
    fn exceeded_by(&mut self, stored: &MemoryRows, action: &Action) -> Vec<QuotaRow> {
        let quotas = rows_of::<QuotaRow>(stored, Family::DirectoryQuota);
        let mut unlimited = stored.clone();
        for (key, row) in quotas.clone() {
            unlimited.insert(key, QuotaRow { limit_bytes: u64::MAX, ..row }.encode());
        }
        let command = ClientCommand { token: token(1), ..self.driver.command(action.clone()) };
        unlimited.apply(&[Proposal { wall_ms: self.driver.wall_ms, op: Op::Client(command) }]);
        let states = [with_visible_paths(stored), with_visible_paths(&unlimited)];
        let is_exceeded = |row: &QuotaRow| {
            let [before, after] = states.each_ref().map(|all| recount(all, tenant_id(1), &row.path));
            // The file of an upload that could borrow is checked like a new write.
            let ended = loans_in(&states[0], &row.path).filter(|loan| !states[1].contains_key(&loan.upload));
            let repaid: u64 = ended.map(|loan| upload_bytes(&states[0], &loan.upload)).sum();
            after + repaid > before && after > row.limit_bytes + borrowed(&states[1], tenant_id(1), &row.path)
        };
        quotas.into_iter().map(|(_, row)| row).filter(is_exceeded).collect()
    }

    /// Returns whether a quota has refused the step.
    fn step(&mut self) -> bool {
        let stored = dump(self.driver.engine);
        let all = with_visible_paths(&stored);
        if self.rng.random_ratio(1, 20) {
            self.restart_count(&all);
            return false;
        }
        let action = match self.rng.random_range(0..22) {
            0..9 => self.change_tree(&all),
            9 => self.change_versions(&all),
            10..13 => self.change_multipart(&all),
            13..16 => Some(Action::Upload(self.change_resumable(&all))),
            16..18 => self.change_quota(&all),
            _ => None,
        };
        let Some(action) = action else {
            self.run_jobs();
            return false;
        };
        let exceeded = self.exceeded_by(&stored, &action);
        let result = self.driver.act(1, action.clone());
        assert_ne!(result, Err(ErrorCode::Internal));
        let is_refused = result == Err(ErrorCode::QuotaExceeded);
        // During the first count, a write that exceeds the quota may pass.
        if exceeded.iter().all(|row| row.next.is_none()) {
            assert_eq!(is_refused, !exceeded.is_empty(), "{action:?} with {exceeded:?}");
        }
        is_refused
    }
}

/// Changes files, versions and uploads under quotas. Every counter must be exact after every command, and a command
/// must be refused exactly if it exceeds a limit.
pub fn run_quota_history(engine: &mut dyn Engine, seed: u64, steps: usize) {
    println!("quota history with seed {seed}");
    let mut history = QuotaHistory { driver: MultiTenant::open(engine, 1), rng: StdRng::seed_from_u64(seed) };
    history.driver.undo(1, TRASH_ON).unwrap();
    for path in ["plain/", "claims/a/", "versions/"] {
        let file = PutFile { path: format!("{path}first"), ..history.file() };
        history.driver.act(1, Action::PutFile(file)).unwrap();
        history.driver.act(1, set_quota(path, Some(1_000))).unwrap();
    }
    let enable = S3Write::SetBucket(Setting::Versioning(Versioning::Enabled));
    history.driver.act(1, in_bucket("versions", enable)).unwrap();
    let refusals = (0..steps).filter(|_| history.step()).count();
    assert!(refusals > 0, "the history has reached no limit");

    let mut driver = history.driver;
    driver.engine.restart(AFTER_CRASH);
    while let Reply::Progress { more: true, .. } = driver.op(Op::CountQuota { tenant: tenant_id(1), rows: 7 })
    {
    }
    check_invariants(driver.engine);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(rows_of::<QuotaRow>(&dump(driver.engine), Family::DirectoryQuota), []);
}
