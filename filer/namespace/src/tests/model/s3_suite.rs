//! Random histories of S3 and native requests in one bucket, checked against a simple reference model of its
//! versions and parts.

use hay_common::ids::UploadId;
use hay_metadata::s3::*;

use self::model::{Data, Model, Upload, Write};
use super::follower::Follower;
use super::upload_history::part;
use super::*;
use crate::limits::{LOG_TIME_JUMP_MAX, MULTIPART_IDLE_MAX, UPLOAD_RESULT_RETENTION};

mod model;

const BUCKET: &str = "bucket";
/// The key of the bucket's tenant. The administrator's tenant cannot be deleted, so the bucket is in another.
const OWNER: TokenHash = TokenHash([0x53; 32]);
const KEYS: [&str; 5] = ["a", "a/b", "a/c/d", "native/e", "native/f"];
const NATIVE_KEYS: [&str; 3] = ["a", "native/e", "native/f"];
const FOLDERS: [&str; 2] = ["a/", "a/c/"];
/// The model does not track whether this directory exists.
const NATIVE_FOLDER: &str = "native/";
pub(super) const DIGESTS: Digests =
    Digests { etag: ETag { digest: [7; 16], parts: 0 }, checksum: None, nonce: None };

fn owner() -> TenantId {
    TenantId::from_random(0x53)
}

fn request<Op>(op: Op) -> BucketRequest<Op> {
    BucketRequest { bucket: BUCKET.to_owned(), context: RequestContext::default(), op }
}

/// One random history.
pub struct S3History<'e> {
    engine: &'e mut dyn Engine,
    rng: StdRng,
    session: SessionId,
    sequence: u64,
    wall_ms: u64,
    quota_bytes: Option<u64>,
    model: Model,
    follower: Option<Follower>,
}

impl<'e> S3History<'e> {
    pub fn new(engine: &'e mut dyn Engine, seed: u64) -> Self {
        engine.apply(&[bootstrap()]);
        let mut history = Self {
            engine,
            rng: StdRng::seed_from_u64(seed),
            session: SessionId::from_random(0),
            sequence: 0,
            wall_ms: START_MS,
            quota_bytes: None,
            model: Model::default(),
            follower: None,
        };
        history.op(Op::ActivateVersion { version: STATE_VERSION });
        history.open_session();
        let (tenant, root, principal) = (owner(), EntryId::from_random(0x53), PrincipalId::from_random(0x53));
        history.administer(Change::CreateTenant { name: "s3".into(), tenant, root });
        let (name, access) = ("key".into(), Access::Write);
        history.administer(Change::CreateKey { tenant, name, principal, token: OWNER, access });
        history.follower = Some(Follower::begin(history.engine, OWNER));
        history.create_bucket();
        history
    }

    pub fn run(&mut self, steps: usize) {
        for step in 0..steps {
            let key = self.pick(&KEYS).unwrap();
            match self.rng.random_range(0..50) {
                0..9 => self.put(key),
                9..13 => self.copy(key),
                13..16 => self.delete(key, None),
                16..21 => {
                    if let Some((key, version, _)) = self.pick(&self.model.all_versions()) {
                        self.delete(key, Some(version));
                    }
                }
                21..24 => self.set_versioning(),
                24..27 => self.toggle_folder(),
                27..30 => self.put_natively(),
                30..32 => self.delete_natively(),
                32..39 => self.put_parts(key),
                39..43 => self.complete(),
                43 => self.abort(),
                44 => self.set_quota(),
                45 if self.rng.random() => {
                    self.delete_bucket();
                    self.create_bucket();
                }
                45 => self.engine.restart(self.rng.random()),
                _ => self.collect_garbage(),
            }
            if step % 6 == 0 {
                self.check();
            }
        }
        self.check();
    }

    /// Waits until the idlest upload expires. This takes 43,200 ticks, so only a fast engine should do it.
    pub fn expire_upload(&mut self) {
        self.put_parts(KEYS[0]);
        let expires_ms = self.model.uploads.iter().map(|upload| upload.expires_ms).min().unwrap();
        for until_ms in [expires_ms - 1, expires_ms] {
            self.wait_until(until_ms);
            self.model.uploads.retain(|upload| upload.expires_ms > until_ms);
            self.check();
        }
    }

    /// Deletes every version and the bucket. Nothing may remain once the uploads' results have expired.
    pub fn delete_everything(mut self) {
        self.delete_bucket();
        self.wait_until(self.wall_ms + UPLOAD_RESULT_RETENTION.as_millis() as u64);
        self.check_nothing_remains();
    }

    /// Deletes the tenant with its versions and open uploads. Nothing may remain.
    pub fn delete_tenant(mut self) {
        self.put_parts(KEYS[0]);
        self.administer(Change::DeleteTenant { tenant: owner() });
        while let Reply::Progress { done: 1.., .. } = self.op(Op::ClearTenants) {
            check_invariants(self.engine);
        }
        self.check_nothing_remains();
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.rng.random_range(0..items.len().max(1))).cloned()
    }

    fn op(&mut self, op: Op) -> Reply {
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    fn open_session(&mut self) {
        (self.session, self.sequence) = (SessionId::from_random(self.rng.random()), 0);
        self.op(Op::OpenSessions { sessions: vec![self.session] });
    }

    fn wait_until(&mut self, until_ms: u64) {
        let mut ticks = Vec::new();
        while self.wall_ms < until_ms {
            self.wall_ms = until_ms.min(self.wall_ms + LOG_TIME_JUMP_MAX.as_millis() as u64);
            ticks.push(Proposal { wall_ms: self.wall_ms, op: Op::Tick });
        }
        self.engine.apply(&ticks);
        self.open_session();
    }

    fn act(&mut self, token: TokenHash, action: Action) -> Result<Answer, S3Code> {
        self.sequence += 1;
        let op = Op::Client(ClientCommand { token, session: self.session, sequence: self.sequence, action });
        let Reply::Client(result) = self.op(op.clone()) else { panic!("{op:?}") };
        if result.is_ok() && self.rng.random_ratio(1, 8) {
            assert_eq!(self.op(op), Reply::Client(result.clone()), "a retry after a lost reply");
        }
        result.map_err(|failure| S3Code::of(&failure).0)
    }

    fn administer(&mut self, change: Change) {
        self.act(TOKEN, Action::Administer(Administer { change, idempotency: None })).unwrap();
    }

    fn write(&mut self, op: S3Write) -> Result<(), S3Code> {
        self.act(OWNER, Action::S3(Box::new(request(op)))).map(drop)
    }

    fn read<T: TryFrom<S3Reply, Error = UnexpectedReply>>(&self, op: S3Read) -> T {
        let query = request(op);
        view(self.engine, |rows| crate::s3::query(rows, &OWNER, &query, &()).unwrap()).try_into().unwrap()
    }

    fn look_up(&self, key: &str, version: Option<VersionId>) -> ObjectLookup {
        let (object, aspect) = (ObjectRef { key: key.to_owned(), version }, ObjectAspect::Data);
        let chunks = ChunkRange { count: 64, ..ChunkRange::default() };
        self.read(S3Read::Object(ObjectQuery { object, aspect, chunks, wants_parts: true }))
    }

    fn new_object(&mut self, key: &str) -> NewObject {
        NewObject {
            key: key.to_owned(),
            settings: ObjectSettings::default(),
            condition: WriteCondition::default(),
            entry_id: EntryId::from_random(self.rng.random()),
            directory_seed: self.rng.random(),
        }
    }

    fn is_within_quota(&self, write: Write<'_>, added: u64, freed: u64) -> bool {
        let used: u64 = self.model.all_data().map(Data::size).sum();
        self.quota_bytes.is_none_or(|max| used + added - freed <= max + self.model.borrowed_after(write))
    }

    /// Asserts that a write is refused exactly if it exceeds the quota. Returns whether it was accepted.
    fn is_accepted(&self, result: Result<(), S3Code>, write: Write<'_>, added: u64, freed: u64) -> bool {
        let fits = added <= freed || self.is_within_quota(write, added, freed);
        assert_eq!(result, if fits { Ok(()) } else { Err(S3Code::QuotaExceeded) });
        fits
    }

    /// Makes up data of zero to three chunks, and builds its manifest if it needs one. Returns `None` if the
    /// quota refuses that manifest. There are few contents, so that versions and parts share them.
    fn new_data(&mut self, key: &str, upload: Option<UploadId>) -> Option<(Data, NewContent)> {
        let count = self.pick(&[0, 1, 1, 1, 1, 1, 1, 2, 2, 3, 3]).unwrap();
        let chunks: Vec<_> = (0..count).map(|_| part(self.rng.random_range(0..8), PART_BYTES_MIN)).collect();
        let with_copy = |chunk: &Chunk| ChunkRef { chunk: *chunk, new_copy: Some(copy(self.rng.random())) };
        let refs: Vec<_> = chunks.iter().map(with_copy).collect();
        let data = Data { origin: self.rng.random(), chunks, part_sizes: Vec::new() };
        let content = match refs[..] {
            [] => NewContent::Empty,
            [only] => NewContent::Chunk(only),
            _ => {
                let (id, size) = (ManifestId::from_random(data.origin), data.size());
                let target = WriteTarget { key: key.to_owned(), upload, wants_encryption: false };
                let add = AddReferences { manifest: id, first_number: 0, first_offset: 0, chunks: refs };
                let result = self.write(S3Write::AddChunks(target, add));
                let uploads = &self.model.uploads;
                let write = match uploads.iter().position(|open| Some(open.name.id) == upload) {
                    Some(index) => Write::Part { index, size: uploads[index].size() + size },
                    None => Write::Chunks,
                };
                if !self.is_accepted(result, write, size, 0) {
                    return None;
                }
                NewContent::Manifest { id, root: content_hash(&data.chunks), chunk_count: count, size }
            }
        };
        Some((data, content))
    }

    /// Records a new version, or a delete for `None`. Only the random id is taken from the engine.
    fn record(&mut self, key: &'static str, data: Option<Data>) {
        let id = if self.model.versioning == Versioning::Enabled {
            let id = match self.look_up(key, None) {
                ObjectLookup::Found(found) => found.info.version.unwrap(),
                ObjectLookup::DeleteMarker { version, .. } => version,
            };
            assert_ne!(id, VersionId::Null);
            id
        } else {
            self.model.remove(key, VersionId::Null);
            VersionId::Null
        };
        if data.is_some() || self.model.versioning != Versioning::Off {
            self.model.versions.entry(key).or_default().push((id, data));
        }
    }

    fn record_put(&mut self, key: &'static str, data: Data, result: Result<(), S3Code>) {
        let size = data.size();
        if self.is_accepted(result, Write::Object { key, size }, size, self.model.replaced_bytes(key)) {
            self.record(key, Some(data));
        }
    }

    fn put_object(&mut self, key: &str, content: NewContent) -> Result<(), S3Code> {
        let (object, data) = (self.new_object(key), ObjectData::Stored(content));
        self.write(S3Write::PutObject(PutObject { object, data, digests: DIGESTS }))
    }

    fn put(&mut self, key: &'static str) {
        let Some((data, content)) = self.new_data(key, None) else { return };
        let result = self.put_object(key, content);
        self.record_put(key, data, result);
    }

    fn copy(&mut self, key: &'static str) {
        let Some((source, version, Some(data))) = self.pick(&self.model.all_versions()) else { return };
        let ObjectLookup::Found(found) = self.look_up(source, Some(version)) else { panic!("{source}") };
        let copy = CopyObject {
            object: self.new_object(key),
            source_bucket: BUCKET.to_owned(),
            source: ObjectRef { key: source.to_owned(), version: Some(version) },
            source_owner: None,
            source_hash: found.info.content_hash,
            source_modified_ms: found.info.modified_ms,
        };
        let result = self.write(S3Write::CopyObject(copy));
        self.record_put(key, data, result);
    }

    fn delete(&mut self, key: &'static str, version: Option<VersionId>) {
        let (object, seed) = (ObjectRef { key: key.to_owned(), version }, self.rng.random());
        let delete =
            DeleteObject { object, condition: WriteCondition::default(), bypass_governance: false, seed };
        self.write(S3Write::DeleteObject(delete)).unwrap();
        match version {
            _ if key.ends_with('/') => drop(self.model.folders.remove(key)),
            Some(version) => self.model.remove(key, version),
            None => self.record(key, None),
        }
    }

    fn toggle_folder(&mut self) {
        let key = self.pick(&FOLDERS).unwrap();
        match self.model.folders.insert(key) {
            true => self.put_object(key, NewContent::Empty).unwrap(),
            false => self.delete(key, None),
        }
    }

    fn put_natively(&mut self) {
        let key = self.pick(&NATIVE_KEYS).unwrap();
        // Only S3 can create `a` beside `a/`.
        if key == "a" && self.model.current(key).is_none() {
            return;
        }
        let Some((data, content)) = self.new_data(key, None) else { return };
        let NewObject { entry_id, directory_seed, .. } = self.new_object(key);
        let file = PutFile { entry_id, directory_seed, ..put(&format!("{BUCKET}/{key}"), content) };
        let result = self.act(OWNER, Action::PutFile(file)).map(drop);
        self.record_put(key, data, result);
    }

    fn delete_natively(&mut self) {
        let path = self.pick(&["a", "native/e", NATIVE_FOLDER]).unwrap();
        let is_folder = path == NATIVE_FOLDER;
        let is_affected = |key: &str| key == path || (is_folder && key.starts_with(path));
        let keys: Vec<_> =
            KEYS.into_iter().filter(|key| is_affected(key) && self.model.current(key).is_some()).collect();
        let result = self.act(OWNER, delete(&format!("{BUCKET}/{path}"), is_folder));
        assert!(result.is_ok() != keys.is_empty() || (is_folder && result.is_ok()), "{path}: {result:?}");
        for key in keys {
            self.record(key, None);
        }
    }

    fn set_versioning(&mut self) {
        self.model.versioning = match self.model.versioning {
            Versioning::Enabled => Versioning::Suspended,
            Versioning::Off | Versioning::Suspended => Versioning::Enabled,
        };
        self.write(S3Write::SetBucket(Setting::Versioning(self.model.versioning))).unwrap();
    }

    /// Lifts the quota, or sets one that is near the current usage.
    fn set_quota(&mut self) {
        let used: u64 = self.model.all_data().map(Data::size).sum();
        let bytes = (used + self.rng.random_range(0..6) * PART_BYTES_MIN).saturating_sub(PART_BYTES_MIN);
        self.quota_bytes = self.quota_bytes.is_none().then_some(bytes);
        let quota = Quota { hard_bytes: self.quota_bytes, ..Quota::default() };
        self.administer(Change::SetQuota { tenant: owner(), quota });
    }

    /// Adds or replaces some parts of an upload, which may be a new one for `key`.
    fn put_parts(&mut self, key: &str) {
        let expires_ms = self.wall_ms + MULTIPART_IDLE_MAX.as_millis() as u64;
        let index = self.rng.random_range(0..=self.model.uploads.len().min(1));
        if index == self.model.uploads.len() {
            let name = UploadRef { key: key.to_owned(), id: UploadId::from_random(self.rng.random()) };
            let create =
                CreateUpload { upload: name.clone(), settings: ObjectSettings::default(), checksum: None };
            self.write(S3Write::Multipart(MultipartWrite::Create(create))).unwrap();
            self.model.uploads.push(Upload { name, parts: BTreeMap::new(), expires_ms, has_loan: false });
        }
        let upload = self.model.uploads[index].name.clone();
        for number in 1..=self.rng.random_range(0..7) {
            let Some((data, content)) = self.new_data(&upload.key, Some(upload.id)) else { continue };
            let part = PutPart {
                upload: upload.clone(),
                number,
                data: ObjectData::Stored(content),
                digests: DIGESTS,
            };
            let result = self.write(S3Write::PutPart(part));
            let freed = self.model.uploads[index].parts.get(&number).map_or(0, Data::size);
            let size = self.model.uploads[index].size() + data.size() - freed;
            if self.is_accepted(result, Write::Part { index, size }, data.size(), freed) {
                let takes_loan = self.quota_bytes.is_some() && self.model.lendable_bytes(&upload.key) > 0;
                self.model.uploads[index].has_loan |= takes_loan;
                self.model.uploads[index].parts.insert(number, data);
                self.model.uploads[index].expires_ms = expires_ms;
            }
        }
    }

    /// Completes the oldest upload with most of its parts.
    fn complete(&mut self) {
        let Some(Upload { name, parts, .. }) = self.model.uploads.first() else { return };
        let (upload, mut parts) = (name.clone(), parts.clone());
        parts.retain(|_, _| self.rng.random_ratio(7, 8));
        if parts.is_empty() {
            return;
        }
        let data = Data {
            origin: self.rng.random(),
            chunks: parts.values().flat_map(|part| part.chunks.clone()).collect(),
            part_sizes: parts.values().map(Data::size).collect(),
        };
        let is_too_small = data.part_sizes.iter().rev().skip(1).any(|size| *size < PART_BYTES_MIN);
        let parts: Vec<u16> = parts.into_keys().collect();
        let prepare = MultipartRead::Prepare { upload: upload.clone(), parts: parts.clone() };
        let MultipartReply::Open(open) = self.read(S3Read::Multipart(prepare)) else { panic!("{upload:?}") };
        let key = KEYS.into_iter().find(|key| *key == upload.key).unwrap();
        let mut last_batch = ChunkBatch { upload, revision: open.revision, parts, skip: 0 };
        let manifest = ManifestId::from_random(data.origin);
        let expected = match is_too_small {
            true => Err(S3Code::EntityTooSmall),
            false if self.completion_fits(key, data.size()) => Ok(()),
            false => Err(S3Code::QuotaExceeded),
        };
        if data.chunks.len() > 1 && expected.is_ok() && self.rng.random() {
            self.write(S3Write::Multipart(MultipartWrite::Assemble(manifest, last_batch.clone()))).unwrap();
            check_invariants(self.engine);
            last_batch.skip = data.chunks.len() as u32;
        }
        let NewObject { condition, entry_id, directory_seed, .. } = self.new_object(key);
        let (root, digests) = (content_hash(&data.chunks), DIGESTS);
        let complete =
            CompleteMultipart { last_batch, manifest, root, digests, condition, entry_id, directory_seed };
        let result = self.write(S3Write::Multipart(MultipartWrite::Complete(complete)));
        assert_eq!(result, expected);
        if expected.is_ok() {
            self.model.uploads.remove(0);
            self.record(key, Some(data));
        }
    }

    /// The oldest upload's parts have already fitted the quota, unless they could borrow.
    fn completion_fits(&self, key: &str, size: u64) -> bool {
        let (upload, replaced) = (&self.model.uploads[0], self.model.replaced_bytes(key));
        !upload.has_loan
            || size <= replaced
            || self.is_within_quota(Write::Completion { key, size }, size, replaced + upload.size())
    }

    fn abort(&mut self) {
        let Some(upload) = self.model.uploads.pop() else { return };
        let abort = S3Write::Multipart(MultipartWrite::Abort(upload.name));
        assert_eq!([self.write(abort.clone()), self.write(abort)], [Ok(()), Err(S3Code::NoSuchUpload)]);
    }

    fn create_bucket(&mut self) {
        let create = CreateBucket::plain(EntryId::from_random(self.rng.random()));
        self.write(S3Write::CreateBucket(create)).unwrap();
    }

    /// Deletes the versions in random order, and then the bucket with its open uploads.
    fn delete_bucket(&mut self) {
        for folder in FOLDERS {
            self.delete(folder, None);
        }
        while let Some((key, version, _)) = self.pick(&self.model.all_versions()) {
            assert_eq!(self.write(S3Write::DeleteBucket), Err(S3Code::BucketNotEmpty));
            self.delete(key, Some(version));
        }
        self.delete(NATIVE_FOLDER, None);
        self.write(S3Write::DeleteBucket).unwrap();
        self.model = Model::default();
        // The uploads count against the quota until the next sweep.
        self.op(Op::Expire);
    }

    fn collect_garbage(&mut self) {
        self.wall_ms += self.rng.random_range(1..10_000);
        for op in [Op::Tick, Op::Expire, Op::Drain, Op::MarkGarbage { grace_ms: 0, max: 100 }] {
            self.op(op);
        }
        let marked = view(self.engine, |rows| gc::marked_copies(rows, &gc::Cursor::start(), 100).unwrap());
        if let Some((copies, _)) = marked {
            self.op(Op::RemoveCopies { copies });
        }
    }

    /// Runs the background commands until none has work left.
    fn settle(&mut self) {
        let is_idle = |reply: &Reply| matches!(reply, Reply::Progress { done: 0, more: false });
        while ![Op::Expire, Op::Drain, Op::ClearTenants].map(|op| self.op(op)).iter().all(is_idle) {}
    }

    fn check(&mut self) {
        check_invariants(self.engine);
        self.check_listings();
        for (key, version, data) in self.model.all_versions() {
            let found = match self.look_up(key, Some(version)) {
                ObjectLookup::Found(found) => Some((
                    found.chunks.iter().map(|located| located.chunk).collect(),
                    found.parts.iter().map(|part| part.size).collect(),
                )),
                ObjectLookup::DeleteMarker { .. } => None,
            };
            assert_eq!(found, data.map(|data| (data.chunks, data.part_sizes)), "{key} {version}");
        }
        let follower = self.follower.as_mut().unwrap();
        follower.catch_up(self.engine, 100).unwrap();
        follower.check(self.engine);
        // Otherwise, leave the released parts and manifests queued for the next steps.
        if self.rng.random() {
            self.check_references();
        }
    }

    fn check_listings(&mut self) {
        // An expired upload is listed until it is swept.
        self.op(Op::Expire);
        let all = KeyRange { limit: ListingReply::ITEMS_MAX, ..KeyRange::default() };
        let page: ListingReply = self.read(S3Read::Listing(ListingRead::Versions(all.clone(), None)));
        let listed = page.items().filter(|(key, _)| *key != NATIVE_FOLDER).map(|(key, item)| match item {
            Listed::Version { id, is_latest, object } => (key, *id, *is_latest, Some(object.size)),
            Listed::DeleteMarker { id, is_latest, .. } => (key, *id, *is_latest, None),
            other => panic!("{other:?}"),
        });
        let mut expected: Vec<_> =
            self.model.folders.iter().map(|key| (*key, VersionId::Null, true, Some(0))).collect();
        for (key, id, data) in self.model.all_versions() {
            let is_latest = expected.last().is_none_or(|(previous, ..)| *previous != key);
            expected.push((key, id, is_latest, data.as_ref().map(Data::size)));
        }
        expected.sort_by_key(|(key, ..)| *key);
        assert_eq!(listed.collect::<Vec<_>>(), expected, "versions");

        let page: ListingReply = self.read(S3Read::Listing(ListingRead::Uploads(all, None)));
        let listed = page.items().map(|(key, item)| match item {
            Listed::Upload { id, .. } => (key, *id),
            other => panic!("{other:?}"),
        });
        let expected = self.model.uploads.iter().map(|upload| (upload.name.key.as_str(), upload.name.id));
        assert_eq!(listed.collect::<BTreeSet<_>>(), expected.collect(), "uploads");
    }

    /// Compares the stored reference counts with the model's, once nothing is waiting to be released.
    fn check_references(&mut self) {
        self.settle();
        check_invariants(self.engine);
        let (mut expected, mut manifests) = (BTreeMap::new(), BTreeSet::new());
        for data in
            self.model.all_data().filter(|data| data.chunks.len() == 1 || manifests.insert(data.origin))
        {
            for chunk in &data.chunks {
                *expected.entry(chunk.hash).or_default() += 1;
            }
        }
        let stored = rows_of::<ContentRefRow>(&dump(self.engine), Family::ContentRef);
        let stored = stored.iter().map(|(key, row)| (hash_in_key(key, AFTER_TENANT), row.references));
        assert_eq!(stored.collect::<BTreeMap<_, u64>>(), expected, "references");
    }

    fn check_nothing_remains(&mut self) {
        self.model = Model::default();
        self.check_references();
        self.collect_garbage();
        check_invariants(self.engine);
        let all_rows = dump(self.engine);
        let s3_rows = keys::all(Family::Bucket).start..keys::all(Family::PartList).end;
        for range in [s3_rows, keys::all(Family::Manifest), keys::all(Family::Refs)] {
            assert_eq!(all_rows.range(range).next(), None, "a row remains");
        }
    }
}
