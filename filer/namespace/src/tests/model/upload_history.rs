//! Random histories of resumable uploads, with every reply checked against a simple reference model.
//!
//! `TOKEN` is the administrator's token. `view` runs a query on the stored rows.
//!
//! A *fragment* is a short chunk that a sequential upload appends to its unfinished last chunk. `part(1, 5)`
//! is test content 1 with a size of 5 bytes.

use hay_common::ids::UploadId;
use hay_common::limits::{CHUNK_BYTES_MAX, REFS_PER_ROW_MAX};

use super::*;
use crate::features::uploads::query::{UploadState, chunks as received_chunks, find};
use crate::features::uploads::{
    AddChunks, BeginUpload, ChunkSource, CompleteUpload, ConcatPart, JoinUploads, UploadOp, UploadProgress,
};
use crate::limits::LOG_TIME_JUMP_MAX;
use crate::schema::uploads::UploadMode;

const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;
const UPLOAD_TTL_MS: u64 = 600_000;

/// A test content with the given size.
pub fn part(content_number: u64, size: u64) -> Chunk {
    let mut hash = [0x7a; 32];
    hash[..8].copy_from_slice(&content_number.to_be_bytes());
    hash[8..16].copy_from_slice(&size.to_be_bytes());
    Chunk { hash: ContentHash(hash), size: size as u32 }
}

fn total_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// Splits `bytes` into chunks. All but the last are full. Their contents are numbered from `first_content`.
pub fn split_into_chunks(first_content: u64, bytes: u64) -> Vec<Chunk> {
    (0..bytes.div_ceil(CHUNK_BYTES))
        .map(|index| part(first_content + index, CHUNK_BYTES.min(bytes - index * CHUNK_BYTES)))
        .collect()
}

/// The reference model's view of an upload.
#[derive(Debug, Clone)]
struct UploadModel {
    path: String,
    mode: UploadMode,
    size: Option<u64>,
    /// The chunks by file offset: one numbered piece, or one chunk. The last chunk may consist of several
    /// fragments.
    rows: BTreeMap<u64, Vec<Chunk>>,
    /// How often received data has been replaced.
    replaced: u64,
}

impl UploadModel {
    fn chunks(&self) -> Vec<Chunk> {
        self.rows.values().flatten().copied().collect()
    }

    fn bytes(&self) -> u64 {
        total_bytes(&self.chunks())
    }

    fn progress(&self) -> UploadProgress {
        let chunks = self.chunks();
        UploadProgress { chunks: chunks.len() as u32, bytes: total_bytes(&chunks), replaced: self.replaced }
    }

    /// Whether a piece of this size is accepted. Only the last piece may be short.
    fn accepts_piece(&self, offset: u64, bytes: u64) -> bool {
        let UploadMode::Pieces { bytes: piece_bytes } = self.mode else { return true };
        let is_full = |bytes| bytes == u64::from(piece_bytes);
        self.size.is_some()
            || match self.rows.last_key_value() {
                Some((last_offset, chunks)) if *last_offset < offset => is_full(total_bytes(chunks)),
                Some((last_offset, _)) if *last_offset > offset => is_full(bytes),
                _ => true,
            }
    }

    fn is_complete(&self) -> bool {
        let mut end = 0;
        for (offset, chunks) in &self.rows {
            if *offset != end || (self.mode == UploadMode::Sequential && chunks.len() > 1) {
                return false;
            }
            end += total_bytes(chunks);
        }
        self.size.is_none_or(|size| size == end)
    }
}

/// One random history.
pub struct UploadHistory<'e> {
    engine: &'e mut dyn Engine,
    rng: StdRng,
    session: SessionId,
    sequence: u64,
    wall_ms: u64,
    open_uploads: BTreeMap<u128, UploadModel>,
    files: BTreeMap<String, Vec<Chunk>>,
    /// Completed uploads, with their replies.
    completed: Vec<(UploadId, CompleteUpload, Answer)>,
}

impl<'e> UploadHistory<'e> {
    pub fn new(engine: &'e mut dyn Engine, seed: u64) -> Self {
        let session = SessionId::from_random(9);
        let op = |op| Proposal { wall_ms: START_MS, op };
        engine.apply(&[
            bootstrap(),
            op(Op::OpenSessions { sessions: vec![session] }),
            op(Op::ActivateVersion { version: STATE_VERSION }),
        ]);
        let rng = StdRng::seed_from_u64(seed);
        let (open_uploads, files) = (BTreeMap::new(), BTreeMap::new());
        let mut history = Self {
            engine,
            rng,
            session,
            sequence: 0,
            wall_ms: START_MS,
            open_uploads,
            files,
            completed: Vec::new(),
        };
        if seed.is_multiple_of(2) {
            let change = super::distinct::count_distinct(tenant());
            history.act(Action::Administer(Administer { change, idempotency: None })).unwrap();
        }
        history
    }

    fn op(&mut self, op: Op) -> Reply {
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    fn act(&mut self, action: Action) -> Result<Answer, ErrorCode> {
        self.sequence += 1;
        let command = ClientCommand { token: TOKEN, session: self.session, sequence: self.sequence, action };
        let Reply::Client(result) = self.op(Op::Client(command.clone())) else { panic!() };
        if let Ok(answer) = result
            && self.rng.random_range(0..5) == 0
        {
            // Simulate a retry after a lost reply.
            assert_eq!(self.op(Op::Client(command)), Reply::Client(Ok(answer)));
        }
        result.map_err(|failure| failure.code)
    }

    fn upload(&mut self, request: UploadOp) -> Result<Answer, ErrorCode> {
        self.act(Action::Upload(request))
    }

    fn begin(&mut self) {
        let mode = match self.rng.random_range(0..5) {
            0 => UploadMode::Pieces { bytes: 256 << 10 },
            1 => UploadMode::Pieces { bytes: 10 << 20 },
            2 => UploadMode::Pieces { bytes: 16 << 20 },
            _ => UploadMode::Sequential,
        };
        let is_partial = mode == UploadMode::Sequential && self.rng.random_range(0..3) == 0;
        let path = if is_partial { String::new() } else { format!("f{}", self.rng.random_range(0..4)) };
        let size = self.rng.random_range(0..3 * CHUNK_BYTES);
        let size = (is_partial || self.rng.random()).then_some(size);
        let id: u128 = self.rng.random();
        let file =
            PutFile { entry_id: EntryId::from_random(self.rng.random()), ..put(&path, NewContent::Empty) };
        let upload = UploadId::from_random(id);
        let (client_metadata, digest) = (String::new(), None);
        let begin = BeginUpload { upload, file, size, mode, digest, client_metadata, ttl_ms: UPLOAD_TTL_MS };
        assert_eq!(self.upload(UploadOp::Begin(begin)), Ok(Answer::Upload { id: upload }));
        self.open_uploads.insert(id, UploadModel { path, mode, size, rows: BTreeMap::new(), replaced: 0 });
    }

    fn random_upload(&mut self) -> Option<(u128, UploadModel)> {
        let index = self.rng.random_range(0..self.open_uploads.len().max(1));
        self.open_uploads.iter().nth(index).map(|(id, upload_model)| (*id, upload_model.clone()))
    }

    /// Sends the chunks inline, or collects them in a temporary manifest first. The tenant already has some
    /// of them.
    fn chunk_source(&mut self, chunks: &[Chunk]) -> ChunkSource {
        let refs: Vec<ChunkRef> = chunks
            .iter()
            .map(|chunk| ChunkRef { chunk: *chunk, new_copy: Some(copy(self.rng.random())) })
            .collect();
        if self.rng.random() {
            return ChunkSource::Inline(refs);
        }
        let manifest = ManifestId::from_random(self.rng.random());
        let (mut first_number, mut first_offset) = (0, 0);
        for batch in refs.chunks(2) {
            let add = AddReferences { manifest, first_number, first_offset, chunks: batch.to_vec() };
            assert_eq!(self.act(Action::AddReferences(add)), Ok(Answer::Added));
            first_number += batch.len() as u32;
            first_offset += batch.iter().map(|chunk_ref| u64::from(chunk_ref.chunk.size)).sum::<u64>();
        }
        ChunkSource::Manifest(manifest)
    }

    fn send(&mut self) {
        let Some((id, mut upload_model)) = self.random_upload() else { return self.begin() };
        let content_number = self.rng.random_range(0..6);
        let (offset, expected_bytes, chunks) = match upload_model.mode {
            UploadMode::Pieces { bytes } => {
                let piece_bytes = u64::from(bytes);
                let offset = self.rng.random_range(0..4) * piece_bytes;
                let length = match upload_model.size {
                    Some(size) if offset >= size => return,
                    Some(size) => piece_bytes.min(size - offset),
                    None if self.rng.random() => piece_bytes,
                    None => self.rng.random_range(1..=piece_bytes),
                };
                (offset, None, split_into_chunks(content_number, length))
            }
            UploadMode::Sequential => {
                let received_bytes = upload_model.bytes();
                let max_bytes = upload_model.size.unwrap_or(3 * CHUNK_BYTES).saturating_sub(received_bytes);
                if max_bytes == 0 {
                    return;
                }
                let new_bytes =
                    if self.rng.random() { max_bytes } else { self.rng.random_range(1..=max_bytes) };
                let full_chunks_end = received_bytes - received_bytes % CHUNK_BYTES;
                let fragment_count = upload_model.rows.get(&full_chunks_end).map_or(0, Vec::len);
                let fits_as_fragment = received_bytes > full_chunks_end
                    && received_bytes - full_chunks_end + new_bytes < CHUNK_BYTES
                    && fragment_count < REFS_PER_ROW_MAX;
                // Either append a fragment, or resend the unfinished chunk together with the new bytes.
                match fits_as_fragment && self.rng.random() {
                    true => (received_bytes, Some(received_bytes), vec![part(content_number, new_bytes)]),
                    false => (
                        full_chunks_end,
                        Some(received_bytes),
                        split_into_chunks(content_number, received_bytes - full_chunks_end + new_bytes),
                    ),
                }
            }
        };
        if !upload_model.accepts_piece(offset, total_bytes(&chunks)) {
            let refs = chunks.into_iter().map(|chunk| ChunkRef { chunk, new_copy: Some(copy(1)) });
            let chunks = ChunkSource::Inline(refs.collect());
            let add_chunks = AddChunks { upload: UploadId::from_random(id), offset, expected_bytes, chunks };
            let rows_before = dump_without_copies(self.engine);
            assert_eq!(
                self.upload(UploadOp::AddChunks(add_chunks)),
                Err(ErrorCode::InvalidArgument),
                "{upload_model:?}"
            );
            assert_eq!(dump_without_copies(self.engine), rows_before);
            return;
        }
        let source = self.chunk_source(&chunks);
        let add_chunks =
            AddChunks { upload: UploadId::from_random(id), offset, expected_bytes, chunks: source };
        assert_eq!(self.upload(UploadOp::AddChunks(add_chunks)), Ok(Answer::Added), "{upload_model:?}");
        match upload_model.mode {
            UploadMode::Pieces { .. } => {
                let old_piece = upload_model.rows.insert(offset, chunks.clone());
                upload_model.replaced += u64::from(old_piece.is_some_and(|old_chunks| old_chunks != chunks));
            }
            UploadMode::Sequential if offset % CHUNK_BYTES != 0 => {
                upload_model.rows.entry(offset - offset % CHUNK_BYTES).or_default().extend(chunks);
            }
            UploadMode::Sequential => {
                upload_model.replaced += u64::from(upload_model.rows.remove(&offset).is_some());
                let rows = chunks.iter().enumerate();
                upload_model
                    .rows
                    .extend(rows.map(|(index, chunk)| (offset + index as u64 * CHUNK_BYTES, vec![*chunk])));
            }
        }
        self.open_uploads.insert(id, upload_model);
    }

    /// Sends an invalid request, which must leave no trace.
    fn send_invalid(&mut self) {
        let Some((id, upload_model)) = self.random_upload() else { return };
        let (upload, received_bytes) = (UploadId::from_random(id), upload_model.bytes());
        let inline_source = |chunks: Vec<Chunk>| {
            ChunkSource::Inline(
                chunks.into_iter().map(|chunk| ChunkRef { chunk, new_copy: Some(copy(1)) }).collect(),
            )
        };
        let add_chunks = |offset, expected_bytes, chunks| {
            UploadOp::AddChunks(AddChunks { upload, offset, expected_bytes, chunks: inline_source(chunks) })
        };
        let (request, expected_error) = match upload_model.mode {
            UploadMode::Pieces { bytes } => (
                add_chunks(u64::from(bytes) / 2, None, split_into_chunks(1, 1_000)),
                ErrorCode::InvalidArgument,
            ),
            UploadMode::Sequential if self.rng.random() => (
                add_chunks(received_bytes, Some(received_bytes + 1), vec![part(1, 5)]),
                ErrorCode::UploadConflict,
            ),
            UploadMode::Sequential => (
                add_chunks(received_bytes + 1, Some(received_bytes), vec![part(1, 5)]),
                ErrorCode::InvalidArgument,
            ),
        };
        let rows_before = dump_without_copies(self.engine);
        assert_eq!(self.upload(request), Err(expected_error), "{upload_model:?}");
        assert_eq!(dump_without_copies(self.engine), rows_before);
    }

    fn complete(&mut self) {
        let Some((id, upload_model)) =
            self.random_upload().filter(|(_, upload_model)| !upload_model.path.is_empty())
        else {
            return;
        };
        let (upload, progress) = (UploadId::from_random(id), upload_model.progress());
        let stale_progress = UploadProgress { replaced: upload_model.replaced + 1, ..progress };
        let complete = |progress| CompleteUpload {
            upload,
            path: upload_model.path.clone(),
            progress,
            root: content_hash(&upload_model.chunks()),
        };
        assert_eq!(self.upload(UploadOp::Complete(complete(stale_progress))), Err(ErrorCode::UploadConflict));
        let result = self.upload(UploadOp::Complete(complete(progress)));
        if !upload_model.is_complete() {
            assert_eq!(result, Err(ErrorCode::UploadIncomplete), "{upload_model:?}");
            return;
        }
        let answer = result.unwrap_or_else(|code| panic!("{code}: {upload_model:?}"));
        self.files.insert(upload_model.path.clone(), upload_model.chunks());
        self.completed.push((upload, complete(progress), answer));
        self.open_uploads.remove(&id);
    }

    /// A completed upload cannot be changed.
    fn retry_completed(&mut self) {
        if self.completed.is_empty() {
            return;
        }
        let (upload, complete, answer) =
            self.completed[self.rng.random_range(0..self.completed.len())].clone();
        assert_eq!(self.upload(UploadOp::Complete(complete)), Ok(answer));
        assert_eq!(self.upload(UploadOp::Abort { upload, started_by: None }), Err(ErrorCode::UploadConflict));
        let chunks = ChunkSource::Inline(vec![ChunkRef { chunk: part(1, 5), new_copy: Some(copy(1)) }]);
        let add_chunks = AddChunks { upload, offset: 0, expected_bytes: None, chunks };
        assert_eq!(self.upload(UploadOp::AddChunks(add_chunks)), Err(ErrorCode::UploadConflict));
    }

    /// Concatenates the complete partial uploads into a file.
    fn join(&mut self) {
        let is_complete_part = |upload_model: &UploadModel| {
            upload_model.path.is_empty() && upload_model.size == Some(upload_model.bytes())
        };
        let parts: Vec<(u128, UploadModel)> = self
            .open_uploads
            .iter()
            .filter(|(_, upload_model)| is_complete_part(upload_model))
            .map(|(id, upload_model)| (*id, upload_model.clone()))
            .collect();
        if parts.is_empty() {
            return;
        }
        let upload = UploadId::from_random(self.rng.random());
        let chunks: Vec<Chunk> = parts.iter().flat_map(|(_, upload_model)| upload_model.chunks()).collect();
        let to_concat_part = |(id, upload_model): &(u128, UploadModel)| ConcatPart {
            upload: UploadId::from_random(*id),
            progress: upload_model.progress(),
        };
        let join = JoinUploads {
            upload,
            file: put("joined", NewContent::Empty),
            client_metadata: String::new(),
            parts: parts.iter().map(to_concat_part).collect(),
            root: content_hash(&chunks),
        };
        assert!(matches!(self.upload(UploadOp::Join(join)), Ok(Answer::Put { .. })));
        self.files.insert("joined".into(), chunks);
        parts.iter().for_each(|(id, _)| drop(self.open_uploads.remove(id)));
    }

    fn abort(&mut self) {
        let Some((id, _)) = self.random_upload() else { return };
        let upload = UploadId::from_random(id);
        assert_eq!(self.upload(UploadOp::Abort { upload, started_by: None }), Ok(Answer::Abandoned));
        assert_eq!(self.upload(UploadOp::Abort { upload, started_by: None }), Err(ErrorCode::NotFound));
        self.open_uploads.remove(&id);
    }

    /// Waits until all open uploads have expired.
    fn expire_uploads(&mut self) {
        let target_ms = self.wall_ms + UPLOAD_TTL_MS + 1;
        while self.wall_ms < target_ms {
            self.wall_ms = target_ms.min(self.wall_ms + LOG_TIME_JUMP_MAX.as_millis() as u64);
            self.op(Op::Tick);
        }
        while matches!(self.op(Op::Expire), Reply::Progress { more: true, .. }) {}
        self.open_uploads.clear();
    }

    pub fn run(&mut self, steps: usize) {
        for step in 0..steps {
            match self.rng.random_range(0..40) {
                0..4 => self.begin(),
                4..24 => self.send(),
                24..27 => self.send_invalid(),
                27..32 => self.complete(),
                32..34 => self.retry_completed(),
                34 => self.join(),
                35 => self.abort(),
                36 => self.expire_uploads(),
                _ => {
                    let crash = self.rng.random();
                    self.engine.restart(crash);
                }
            }
            if step % 8 == 0 {
                self.check();
            }
        }
        self.finish();
    }

    /// Checks the reference counts and the reported state of each upload.
    fn check(&mut self) {
        while matches!(self.op(Op::Drain), Reply::Progress { more: true, .. }) {}
        check_invariants(self.engine);
        let mut expected: BTreeMap<ContentHash, u64> = BTreeMap::new();
        let files = self.files.values().flatten().copied();
        for chunk in files.chain(self.open_uploads.values().flat_map(UploadModel::chunks)) {
            *expected.entry(chunk.hash).or_default() += 1;
        }
        let stored_counts = rows_of::<ContentRefRow>(&dump(self.engine), Family::ContentRef);
        let stored_counts = stored_counts
            .into_iter()
            .map(|(key, content_ref)| (hash_in_key(&key, AFTER_TENANT), content_ref.references));
        assert_eq!(stored_counts.collect::<BTreeMap<_, _>>(), expected, "references");
        let open_uploads = &self.open_uploads;
        view(self.engine, |rows| {
            for (id, upload_model) in open_uploads {
                let id = UploadId::from_random(*id);
                let Ok(UploadState::Open(stored_upload)) = find(rows, (&TOKEN).into(), id) else {
                    panic!("{upload_model:?}")
                };
                assert_eq!(
                    (stored_upload.chunks, stored_upload.bytes),
                    (upload_model.chunks().len() as u32, upload_model.bytes())
                );
                let page = received_chunks(rows, (&TOKEN).into(), id, 0, true).unwrap();
                assert_eq!((page.chunks, page.next), (upload_model.chunks(), None));
            }
        });
        for (path, chunks) in &self.files {
            view(self.engine, |rows| {
                let request = ChunkRange { count: 64, ..ChunkRange::default() };
                let (entry, located) = query::resolve(rows, &TOKEN, path, request).unwrap();
                assert_eq!(entry.size, total_bytes(chunks), "{path}");
                assert_eq!(
                    located.iter().map(|located| located.chunk).collect::<Vec<_>>(),
                    *chunks,
                    "{path}"
                );
            });
        }
    }

    /// Deletes everything. Only garbage awaiting collection may remain.
    fn finish(&mut self) {
        self.check();
        self.expire_uploads();
        for path in std::mem::take(&mut self.files).into_keys() {
            self.act(delete(&path, NOT_RECURSIVE)).unwrap();
        }
        self.check();
        let counters = check_invariants(self.engine);
        assert_eq!(
            (counters.references, counters.manifests_unpublished, counters.manifests_draining),
            (0, 0, 0)
        );
    }
}
