//! Engine conformance tests for shared manifest leaves. Reads and reference counts are checked after each
//! step.
//!
//! Test content 7, `chunk(7)`, has 100 + 7 bytes. `references` counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `view` runs a query on the stored rows.

use hay_common::limits::{MANIFEST_FANOUT, REFS_PER_ROW_MAX};
use hay_metadata::files::Extension;

use super::compose_suite::copy_of;
use super::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use super::*;
use crate::contents::leaves::next_to_dedup;
use crate::schema::leaves::{LeafDedupRow, Part, leaf_id, parse_leaf_dedup};

/// Number of distinct leaves.
const LEAVES: u64 = 3;
/// Number of distinct file names.
const FILES: u64 = 4;

/// Checks that every manifest queued for deduplication is published, and that leaf ids match their chunks.
pub fn audit_leaves(all_rows: &MemoryRows) {
    let state = |tenant, id| {
        let row = all_rows.get(&keys::manifest(tenant, id))?;
        Some(ManifestRow::decode(row).unwrap().state)
    };
    for (key, _) in rows_of::<LeafDedupRow>(all_rows, Family::LeafDedup) {
        let (tenant, id) = parse_leaf_dedup(&key).unwrap();
        assert!(
            matches!(state(tenant, id), Some(ManifestState::Published { .. })),
            "manifest {id} is queued for deduplication but belongs to no file"
        );
    }
    for (key, part) in rows_of::<Part>(all_rows, Family::Refs) {
        let Part::Leaf(row) = part else { continue };
        let tenant = tenant_in_key(&key);
        let Some(ManifestState::Published { root, chunk_count, size, .. }) = state(tenant, row.leaf) else {
            panic!("{row:?} is missing");
        };
        assert_eq!((leaf_id(&root), chunk_count, size), (row.leaf, row.chunks, row.bytes));
        let rows = all_rows.range(keys::all_refs(tenant, row.leaf));
        let chunks: Vec<_> = rows.flat_map(|(_, row)| RefsRow::decode(row).unwrap().chunks).collect();
        assert_eq!((content_hash(&chunks), chunks.len()), (root, MANIFEST_FANOUT));
    }
}

/// The contents of a leaf. Few are distinct, so that scanning all rows after each step stays cheap.
fn leaf(leaf_number: u64) -> impl Iterator<Item = u64> {
    (0..MANIFEST_FANOUT as u64).map(move |position| 10 * leaf_number + position % 7)
}

/// A file, described by its leaves and the number of chunks after the last leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    leaves: Vec<u64>,
    tail: u64,
}

impl File {
    fn contents(&self) -> Vec<u64> {
        // Tails use contents 900 to 902, which occur in no leaf.
        let tail = (0..self.tail).map(|position| 900 + position % 3);
        self.leaves.iter().flat_map(|leaf_number| leaf(*leaf_number)).chain(tail).collect()
    }
}

/// A test driver for tenants with large files.
struct LeafHistory<'e> {
    driver: MultiTenant<'e>,
    rng: StdRng,
    last_id: u128,
    last_deduplicated: Option<(TenantId, ManifestId)>,
    /// The expected files, by tenant and path.
    files: BTreeMap<(u8, String), File>,
}

impl<'e> LeafHistory<'e> {
    fn new(engine: &'e mut dyn Engine, seed: u64) -> Self {
        let (driver, rng) = (MultiTenant::open(engine, 2), StdRng::seed_from_u64(seed));
        Self { driver, rng, last_id: 0, last_deduplicated: None, files: BTreeMap::new() }
    }

    /// Stores a file in batches of `batch_size` chunks.
    fn store(&mut self, tenant: u8, path: &str, file: File, batch_size: usize) {
        self.last_id += 1;
        let id = ManifestId::from_random(self.last_id << 70);
        let (contents, mut chunk_count, mut offset) = (file.contents(), 0, 0);
        let to_chunk_ref = |content: &u64| {
            let new_chunk_copy = copy(u128::from(*content) + u128::from(tenant) * 100_000);
            ChunkRef { chunk: chunk(*content), new_copy: Some(new_chunk_copy) }
        };
        for batch in contents.chunks(batch_size) {
            let chunks: Vec<ChunkRef> = batch.iter().map(to_chunk_ref).collect();
            let size: u64 = chunks.iter().map(|chunk_ref| u64::from(chunk_ref.chunk.size)).sum();
            let add = AddReferences { manifest: id, first_number: chunk_count, first_offset: offset, chunks };
            let command = self.driver.command(Action::AddReferences(add));
            let reply = self.driver.op(Op::Client(ClientCommand { token: token(tenant), ..command }));
            assert_eq!(reply, Reply::Client(Ok(Answer::Added)));
            (chunk_count, offset) = (chunk_count + batch.len() as u32, offset + size);
        }
        let chunks: Vec<Chunk> = contents.iter().map(|content| chunk(*content)).collect();
        let root = content_hash(&chunks);
        self.driver.put(tenant, path, NewContent::Manifest { id, root, chunk_count, size: offset });
        self.files.insert((tenant, path.to_owned()), file);
    }

    fn store_random_file(&mut self) {
        let leaves = (0..self.rng.random_range(1..=3)).map(|_| self.rng.random_range(0..LEAVES)).collect();
        let tail = if self.rng.random() { 0 } else { self.rng.random_range(1..150) };
        let path = format!("f{}", self.rng.random_range(0..FILES));
        let batch_size = [REFS_PER_ROW_MAX, 50, 33][self.rng.random_range(0..3)];
        self.store(1, &path, File { leaves, tail }, batch_size);
    }

    fn copy_file(&mut self, from: &str, to: &str) {
        self.last_id += 1;
        let file =
            PutFile { entry_id: EntryId::from_random(self.last_id << 70), ..put(to, NewContent::Empty) };
        let compose = view(self.driver.engine, |rows| copy_of(rows, token(1), from, file.clone()));
        self.driver.act(1, Action::Compose(compose)).unwrap();
        self.files.insert((1, to.to_owned()), self.files[&(1, from.to_owned())].clone());
    }

    /// Replaces the last few chunks of a file, which may lie in a leaf, and adds one.
    fn append(&mut self, path: &str) {
        let mut file = self.files[&(1, path.to_owned())].clone();
        file.tail += 1;
        let contents = file.contents();
        let kept_count = contents.len() - self.rng.random_range(1..=4);
        let chunks: Vec<Chunk> = contents.iter().map(|content| chunk(*content)).collect();
        let to_chunk_ref = |content: &u64| ChunkRef {
            chunk: chunk(*content),
            new_copy: Some(copy(u128::from(*content) + 100_000)),
        };
        let mut added: Vec<ChunkRef> = contents[kept_count..].iter().map(to_chunk_ref).collect();
        let last = NewContent::Chunk(added.pop().unwrap());
        self.last_id += 1;
        let manifest = ManifestId::from_random(self.last_id << 70);
        let kept_chunks = kept_count as u32;
        if !added.is_empty() {
            let first_offset = chunks[..kept_count].iter().map(|chunk| u64::from(chunk.size)).sum();
            let add = AddReferences { manifest, first_number: kept_chunks, first_offset, chunks: added };
            self.driver.act(1, Action::AddReferences(add)).unwrap();
        }
        let mut compose = view(self.driver.engine, |rows| copy_of(rows, token(1), path, put(path, last)));
        let extension = Box::new(Extension { source: compose.sources.remove(0), kept_chunks, manifest });
        let answer = self.driver.act(1, Action::Append(put(path, last), extension));
        let Ok(Answer::Put { content, .. }) = answer else { panic!("{answer:?}") };
        assert_eq!(content.hash(), Some(content_hash(&chunks)));
        self.files.insert((1, path.to_owned()), file);
    }

    /// Appends to a random file. Half of the time, a copy keeps its old manifest.
    fn append_to_random_file(&mut self) {
        let path = format!("f{}", self.rng.random_range(0..FILES));
        if !self.files.contains_key(&(1, path.clone())) {
            return;
        }
        let is_copied = self.rng.random();
        if is_copied {
            self.copy_file(&path, "copy");
        }
        self.append(&path);
    }

    fn remove(&mut self, tenant: u8, path: &str) {
        self.driver.act(tenant, delete(path, NOT_RECURSIVE)).unwrap();
        self.files.remove(&(tenant, path.to_owned()));
    }

    /// Deduplicates one leaf of the next queued file. Returns whether there was one.
    fn dedup_step(&mut self) -> bool {
        let last = self.last_deduplicated;
        let next = view(self.driver.engine, |rows| next_to_dedup(rows, last).unwrap());
        let Some((tenant, manifest)) = next else { return false };
        self.last_deduplicated = next;
        match self.driver.op(Op::DedupLeaf { tenant, manifest }) {
            // An identical leaf was deleted and its references are still being released.
            Reply::Progress { done: 0, more } => {
                assert!(more && self.driver.counters().manifests_draining > 0);
                self.drain();
            }
            reply => assert!(matches!(reply, Reply::Progress { .. }), "{reply:?}"),
        }
        true
    }

    fn dedup_all(&mut self) {
        while self.dedup_step() {
            self.driver.counters();
        }
    }

    fn drain(&mut self) {
        while matches!(self.driver.op(Op::Drain), Reply::Progress { more: true, .. }) {}
    }

    /// Reads each file at several offsets, including a leaf boundary.
    fn check(&mut self) {
        self.driver.counters();
        for ((tenant, path), file) in &self.files {
            let contents = file.contents();
            let random_index = self.rng.random_range(0..contents.len());
            for chunk_index in [0, random_index, MANIFEST_FANOUT - 2, contents.len() - 1] {
                let size =
                    |batch: &[u64]| batch.iter().map(|content| u64::from(chunk(*content).size)).sum::<u64>();
                let offset = size(&contents[..chunk_index]);
                // Start a few bytes into the chunk.
                let request = ChunkRange { offset: offset + 3, count: 5, ..ChunkRange::default() };
                let inspect =
                    |rows: &dyn Rows| with_error_code(query::resolve(rows, &token(*tenant), path, request));
                let (entry, located) = view(self.driver.engine, inspect).unwrap();
                assert_eq!(entry.size, size(&contents));
                let read: Vec<_> =
                    located.iter().map(|item| (item.number as usize, item.offset, item.chunk)).collect();
                let positions = chunk_index..contents.len().min(chunk_index + 5);
                let expected = positions.map(|chunk_index| {
                    (chunk_index, size(&contents[..chunk_index]), chunk(contents[chunk_index]))
                });
                assert_eq!(
                    read,
                    expected.collect::<Vec<_>>(),
                    "{path} of {tenant} from chunk {chunk_index} on"
                );
            }
        }
    }

    /// The expected reference count after deduplication: each distinct leaf once per tenant, plus the
    /// files' tails.
    fn expected_references(&self) -> u64 {
        let leaves: BTreeSet<_> = self
            .files
            .iter()
            .flat_map(|((tenant, _), file)| file.leaves.iter().map(move |leaf| (tenant, leaf)))
            .collect();
        let tails: u64 = self.files.values().map(|file| file.tail).sum();
        (leaves.len() * MANIFEST_FANOUT) as u64 + tails
    }

    /// Deduplicates everything, then deletes everything.
    fn finish(&mut self) {
        self.drain();
        self.dedup_all();
        self.drain();
        self.check();
        assert_eq!(self.driver.counters().references, self.expected_references());
        for (tenant, path) in self.files.keys().cloned().collect::<Vec<_>>() {
            self.remove(tenant, &path);
        }
        self.driver.sweep();
        let counters = self.driver.counters();
        assert_eq!(
            (counters.references, counters.manifests_published, counters.manifests_draining),
            (0, 0, 0)
        );
    }
}

/// Random histories of large files. Whatever happens between deduplication steps, reads and reference counts
/// stay correct.
pub fn run_leaf_history(engine: &mut dyn Engine, seed: u64, steps: usize) {
    let mut leaf_history = LeafHistory::new(engine, seed);
    for _ in 0..steps {
        match leaf_history.rng.random_range(0..15) {
            0..3 => leaf_history.store_random_file(),
            3 => {
                let first_file = leaf_history.files.keys().next().cloned();
                first_file.into_iter().for_each(|(tenant, path)| leaf_history.remove(tenant, &path));
            }
            4..9 => {
                leaf_history.dedup_step();
            }
            9 | 10 => {
                leaf_history.driver.op(Op::Drain);
            }
            11..14 => leaf_history.append_to_random_file(),
            _ => {
                let crash = leaf_history.rng.random();
                leaf_history.driver.engine.restart(crash);
            }
        }
        leaf_history.check();
    }
    leaf_history.finish();
}

/// An imported file shares leaves with one of the tenant's own files. Revoking or deleting one does not
/// affect the other.
pub fn check_revoked_leaves(engine: &mut dyn Engine) {
    let mut leaf_history = LeafHistory::new(engine, 7);
    let file = File { leaves: vec![0, 1], tail: 70 };
    leaf_history.store(1, "theirs", file.clone(), 50);
    leaf_history.store(2, "own", file, REFS_PER_ROW_MAX);
    leaf_history.driver.share(1, share_of("theirs", 1)).unwrap();
    // The owner's manifest is deduplicated during the import.
    let (password, batch_size) = (None, 300);
    let (import, _, mut more) =
        leaf_history.driver.import_by(2, 1, "imported", password, batch_size).unwrap();
    while more {
        leaf_history.dedup_step();
        more = leaf_history.driver.resume(2, import, batch_size).unwrap().1;
    }
    let copy_ids = leaf_history.driver.chunk_copy_ids(2, "imported").unwrap();
    leaf_history.dedup_all();
    assert_eq!(leaf_history.driver.chunk_copy_ids(2, "imported").as_ref(), Ok(&copy_ids));
    assert_eq!(
        leaf_history.driver.counters().references,
        leaf_history.expected_references() + 70,
        "the imported file should add only the 70 references of its tail"
    );

    leaf_history.driver.revoke(1, 1).unwrap();
    assert_eq!(leaf_history.driver.chunk_copy_ids(2, "imported"), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(leaf_history.driver.chunk_copy_ids(2, "own").as_ref(), Ok(&copy_ids));
    leaf_history.remove(2, "own");
    leaf_history.drain();
    assert_eq!(
        leaf_history.driver.chunk_copy_ids(2, "imported"),
        Err(ErrorCode::ShareWithdrawn),
        "the import stays revoked"
    );
    // The leaf cannot be read directly either.
    let leaf = leaf_id(&content_hash(&leaf(0).map(chunk).collect::<Vec<_>>()));
    let inspect = |rows: &dyn Rows| with_error_code(query::read_manifest(rows, &token(2), leaf, 0, 1));
    assert_eq!(view(leaf_history.driver.engine, inspect), Err(ErrorCode::NotFound));
    leaf_history.driver.act(2, delete("imported", NOT_RECURSIVE)).unwrap();
    // Nothing remains of a tenant that is deleted during leaf deduplication.
    leaf_history.store(2, "last", File { leaves: vec![0, 0, 1], tail: 1 }, REFS_PER_ROW_MAX);
    assert!(leaf_history.dedup_step() && leaf_history.dedup_step());
    leaf_history.driver.administer(Change::DeleteTenant { tenant: tenant_id(2) }).unwrap();
    leaf_history.files.retain(|(tenant, _), _| *tenant == 1);
    leaf_history.driver.sweep();
    leaf_history.finish();
}
