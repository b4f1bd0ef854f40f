//! Engine conformance tests for shared manifest leaves. Reads and reference counts are checked after each
//! step.

use hay_common::limits::{MANIFEST_FANOUT, REFS_PER_ROW_MAX};

use super::market::{Market, code, of, share_of, token};
use super::*;
use crate::leaves::next_to_fold;
use crate::schema::leaves::{FoldingRow, Part, folded_next, leaf_id};

/// Number of distinct leaves.
const LEAVES: u64 = 3;
const FILES: u64 = 4;

/// Checks that every manifest queued for folding is published, and that every leaf's id matches its chunks.
pub fn audit_leaves(all: &MemoryRows) {
    let state = |tenant, id| {
        let row = all.get(&keys::manifest(tenant, id))?;
        Some(ManifestRow::decode(row).unwrap().state)
    };
    for (key, _) in rows_of::<FoldingRow>(all, Family::Folding) {
        let (tenant, id) = folded_next(&key).unwrap();
        assert!(matches!(state(tenant, id), Some(ManifestState::Published { .. })), "{id} is no file's");
    }
    for (key, part) in rows_of::<Part>(all, Family::Refs) {
        let Part::Leaf(row) = part else { continue };
        let tenant = tenant_in(&key);
        let Some(ManifestState::Published { root, chunk_count, size, .. }) = state(tenant, row.leaf) else {
            panic!("{row:?} is not there");
        };
        assert_eq!((leaf_id(&root), chunk_count, size), (row.leaf, row.chunks, row.bytes));
        let rows = all.range(keys::all_refs(tenant, row.leaf));
        let chunks: Vec<_> = rows.flat_map(|(_, row)| RefsRow::decode(row).unwrap().chunks).collect();
        assert_eq!((content_hash(&chunks), chunks.len()), (root, MANIFEST_FANOUT));
    }
}

/// The contents of leaf `n`. Few are distinct, so that scanning all rows after each step stays cheap.
fn leaf(n: u64) -> impl Iterator<Item = u64> {
    (0..MANIFEST_FANOUT as u64).map(move |nth| 10 * n + nth % 7)
}

/// A file, described by its leaves and the number of chunks after the last leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    leaves: Vec<u64>,
    tail: u64,
}

impl File {
    fn contents(&self) -> Vec<u64> {
        let tail = (0..self.tail).map(|nth| 900 + nth % 3);
        self.leaves.iter().flat_map(|n| leaf(*n)).chain(tail).collect()
    }
}

/// A test driver for tenants with large files.
struct Forest<'e> {
    market: Market<'e>,
    rng: StdRng,
    ids: u128,
    last: Option<(TenantId, ManifestId)>,
    files: BTreeMap<(u8, String), File>,
}

impl<'e> Forest<'e> {
    fn new(engine: &'e mut dyn Engine, seed: u64) -> Self {
        let (market, rng) = (Market::open(engine, 2), StdRng::seed_from_u64(seed));
        Self { market, rng, ids: 0, last: None, files: BTreeMap::new() }
    }

    /// Stores a file in batches of `at_once` chunks.
    fn store(&mut self, n: u8, path: &str, file: File, at_once: usize) {
        self.ids += 1;
        let id = ManifestId::from_random(self.ids << 70);
        let (contents, mut number, mut offset) = (file.contents(), 0, 0);
        let one = |content: &u64| {
            let new = copy(u128::from(*content) + u128::from(n) * 100_000);
            ChunkRef { chunk: chunk(*content), new_copy: Some(new) }
        };
        for some in contents.chunks(at_once) {
            let chunks: Vec<ChunkRef> = some.iter().map(one).collect();
            let size: u64 = chunks.iter().map(|one| u64::from(one.chunk.size)).sum();
            let add = AddReferences { manifest: id, first_number: number, first_offset: offset, chunks };
            let command = self.market.command(Action::AddReferences(add));
            let reply = self.market.op(Op::Client(ClientCommand { token: token(n), ..command }));
            assert_eq!(reply, Reply::Client(Ok(Answer::Added)));
            (number, offset) = (number + some.len() as u32, offset + size);
        }
        let chunks: Vec<Chunk> = contents.iter().map(|n| chunk(*n)).collect();
        let root = content_hash(&chunks);
        self.market.put(n, path, NewContent::Manifest { id, root, chunk_count: number, size: offset });
        self.files.insert((n, path.to_owned()), file);
    }

    fn store_any(&mut self) {
        let leaves = (0..self.rng.random_range(1..=3)).map(|_| self.rng.random_range(0..LEAVES)).collect();
        let tail = if self.rng.random() { 0 } else { self.rng.random_range(1..150) };
        let path = format!("f{}", self.rng.random_range(0..FILES));
        let at_once = [REFS_PER_ROW_MAX, 50, 33][self.rng.random_range(0..3)];
        self.store(1, &path, File { leaves, tail }, at_once);
    }

    fn remove(&mut self, n: u8, path: &str) {
        self.market.act(n, delete(path, false)).unwrap();
        self.files.remove(&(n, path.to_owned()));
    }

    /// Folds one leaf of the next file. Returns whether there was a file to fold.
    fn fold(&mut self) -> bool {
        let last = self.last;
        let next = view(self.market.engine, |rows| next_to_fold(rows, last).unwrap());
        let Some((tenant, manifest)) = next else { return false };
        self.last = next;
        match self.market.op(Op::Fold { tenant, manifest }) {
            // The same leaf is being drained.
            Reply::Swept { done: 0, more } => {
                assert!(more && self.market.counters().manifests_draining > 0);
                self.drain();
            }
            reply => assert!(matches!(reply, Reply::Swept { .. }), "{reply:?}"),
        }
        true
    }

    fn fold_all(&mut self) {
        while self.fold() {
            self.market.counters();
        }
    }

    fn drain(&mut self) {
        while matches!(self.market.op(Op::Drain), Reply::Swept { more: true, .. }) {}
    }

    /// Reads each file at several offsets, including a leaf boundary.
    fn check(&mut self) {
        self.market.counters();
        for ((n, path), file) in &self.files {
            let contents = file.contents();
            let any = self.rng.random_range(0..contents.len());
            for at in [0, any, MANIFEST_FANOUT - 2, contents.len() - 1] {
                let size = |some: &[u64]| some.iter().map(|n| u64::from(chunk(*n).size)).sum::<u64>();
                let offset = size(&contents[..at]);
                let wanted = WantedChunks { offset: offset + 3, suffix: None, count: 5 };
                let look = |rows: &dyn Rows| code(query::resolve(rows, &token(*n), path, wanted));
                let (entry, located) = view(self.market.engine, look).unwrap();
                assert_eq!(entry.size, size(&contents));
                let read: Vec<_> = located.iter().map(|l| (l.number as usize, l.offset, l.chunk)).collect();
                let places = at..contents.len().min(at + 5);
                let expected = places.map(|at| (at, size(&contents[..at]), chunk(contents[at])));
                assert_eq!(read, expected.collect::<Vec<_>>(), "{path} of {n} from chunk {at} on");
            }
        }
    }

    /// The expected reference count once everything is folded: each distinct leaf once per tenant, plus the
    /// files' tails.
    fn references(&self) -> u64 {
        let leaves: BTreeSet<_> = self
            .files
            .iter()
            .flat_map(|((n, _), file)| file.leaves.iter().map(move |leaf| (n, leaf)))
            .collect();
        let tails: u64 = self.files.values().map(|file| file.tail).sum();
        (leaves.len() * MANIFEST_FANOUT) as u64 + tails
    }

    /// Folds everything, then deletes everything.
    fn finish(&mut self) {
        self.drain();
        self.fold_all();
        self.drain();
        self.check();
        assert_eq!(self.market.counters().references, self.references());
        for (n, path) in self.files.keys().cloned().collect::<Vec<_>>() {
            self.remove(n, &path);
        }
        self.market.sweep();
        let left = self.market.counters();
        assert_eq!((left.references, left.manifests_published, left.manifests_draining), (0, 0, 0));
    }
}

/// Random histories of large files. Whatever happens between folding steps, reads and reference counts stay
/// correct.
pub fn large_files_fold(engine: &mut dyn Engine, seed: u64, steps: usize) {
    let mut forest = Forest::new(engine, seed);
    for _ in 0..steps {
        match forest.rng.random_range(0..12) {
            0..3 => forest.store_any(),
            3 => {
                let some = forest.files.keys().next().cloned();
                some.into_iter().for_each(|(n, path)| forest.remove(n, &path));
            }
            4..9 => {
                forest.fold();
            }
            9 | 10 => {
                forest.market.op(Op::Drain);
            }
            _ => {
                let crash = forest.rng.random();
                forest.market.engine.restart(crash);
            }
        }
        forest.check();
    }
    forest.finish();
}

/// An imported file shares leaves with one of the tenant's own files. Revoking or deleting one does not
/// affect the other.
pub fn shared_leaves_are_taken_back(engine: &mut dyn Engine) {
    let mut forest = Forest::new(engine, 7);
    let file = File { leaves: vec![0, 1], tail: 70 };
    forest.store(1, "theirs", file.clone(), 50);
    forest.store(2, "own", file, REFS_PER_ROW_MAX);
    forest.market.share(1, share_of("theirs", 1)).unwrap();
    // The owner's manifest is folded during the import.
    let (import, _, mut more) = forest.market.import_by(2, 1, "came", (None, 300)).unwrap();
    while more {
        forest.fold();
        more = forest.market.go_on(2, import, 300).unwrap().1;
    }
    let read = forest.market.reads(2, "came").unwrap();
    forest.fold_all();
    assert_eq!(forest.market.reads(2, "came").as_ref(), Ok(&read));
    assert_eq!(forest.market.counters().references, forest.references() + 70, "what came is folded, too");

    forest.market.revoke(1, 1).unwrap();
    assert_eq!(forest.market.reads(2, "came"), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(forest.market.reads(2, "own").as_ref(), Ok(&read));
    forest.remove(2, "own");
    forest.drain();
    assert_eq!(forest.market.reads(2, "came"), Err(ErrorCode::ShareWithdrawn), "nothing else opens it");
    // The leaf cannot be read directly either.
    let leaf = leaf_id(&content_hash(&leaf(0).map(chunk).collect::<Vec<_>>()));
    let look = |rows: &dyn Rows| code(query::read_manifest(rows, &token(2), leaf, 0, 1));
    assert_eq!(view(forest.market.engine, look), Err(ErrorCode::NotFound));
    forest.market.act(2, delete("came", false)).unwrap();
    // Nothing remains of a tenant that is deleted while its manifest is being folded.
    forest.store(2, "last", File { leaves: vec![0, 0, 1], tail: 1 }, REFS_PER_ROW_MAX);
    assert!(forest.fold() && forest.fold());
    forest.market.administer(Change::DeleteTenant { tenant: of(2) }).unwrap();
    forest.files.retain(|(n, _), _| *n == 1);
    forest.market.sweep();
    forest.finish();
}
