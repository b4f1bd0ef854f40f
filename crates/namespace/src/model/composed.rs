//! Engine conformance tests for server-side copies: what they share with their sources, and who may create
//! them.

use hay_common::limits::COMPOSED_PARTS_MAX;
use hay_permissions::Relation;

use super::linked::{grant, revoke};
use super::market::{Market, code, of, share_of, token};
use super::*;

/// Builds the command that copies the current version of a file in the caller's own tree.
pub fn copy_of(rows: &dyn Rows, token: TokenHash, from: &str, file: PutFile) -> Compose {
    let wanted = WantedChunks { count: 1, ..WantedChunks::default() };
    let (entry, chunks) = code(query::resolve(rows, &token, from, wanted)).unwrap();
    let hash = entry.content_hash.unwrap();
    let content = match (entry.manifest, chunks.first()) {
        (Some(id), _) => {
            NewContent::Manifest { id, root: hash, chunk_count: entry.chunk_count, size: entry.size }
        }
        (None, Some(only)) => NewContent::Chunk(ChunkRef { chunk: only.chunk, new_copy: None }),
        (None, None) => NewContent::Empty,
    };
    let (entry, modified_ms) = (entry.id, entry.modified_ms);
    let original = Original { tree: None, path: from.to_owned(), entry, hash, modified_ms };
    Compose { file: PutFile { content, ..file }, of: vec![original] }
}

impl Market<'_> {
    fn copy_of(&self, n: u8, from: &str, to: &str) -> Compose {
        // Ids are never reused.
        let id = to.bytes().fold(u128::from(n), |id, byte| id.wrapping_mul(257) + u128::from(byte));
        let file = PutFile { entry_id: EntryId::from_random(id << 30), ..put(to, NewContent::Empty) };
        view(self.engine, |rows| copy_of(rows, token(n), from, file.clone()))
    }

    fn copy(&mut self, n: u8, from: &str, to: &str) -> Result<(), ErrorCode> {
        let compose = self.copy_of(n, from, to);
        self.act(n, Action::Compose(compose)).map(drop)
    }

    /// Creates a new manifest with the chunks of a file of tenant `n`, and returns the command that publishes
    /// it.
    fn listed_anew(&mut self, n: u8, from: &str, to: &str) -> Compose {
        let wanted = WantedChunks { count: 64, ..WantedChunks::default() };
        let (entry, chunks) =
            view(self.engine, |rows| code(query::resolve(rows, &token(n), from, wanted))).unwrap();
        let manifest = ManifestId::from_random(entry.id.0.as_u128() ^ 0xabc);
        let chunks: Vec<ChunkRef> =
            chunks.iter().map(|located| ChunkRef { chunk: located.chunk, new_copy: None }).collect();
        let chunk_count = chunks.len() as u32;
        let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
        self.act(n, Action::AddReferences(add)).unwrap();
        let mut compose = self.copy_of(n, from, to);
        let root = ContentHash([0x77; 32]);
        compose.file.content = NewContent::Manifest { id: manifest, root, chunk_count, size: entry.size };
        compose
    }

    fn manifest_of(&self, n: u8, path: &str) -> ManifestId {
        let resolve = |rows: &dyn Rows| code(query::resolve(rows, &token(n), path, WantedChunks::default()));
        view(self.engine, resolve).unwrap().0.manifest.unwrap()
    }
}

/// Runs the server-side copy conformance tests on an engine.
pub fn files_are_made_of_others(engine: &mut dyn Engine) {
    let mut market = Market::open(engine, 3);
    copies_have_their_list_in_common(&mut market);
    what_was_changed_is_not_copied(&mut market);
    whoever_may_not_read_copies_nothing(&mut market);
    copies_go_with_the_share_of_their_original(&mut market);
}

fn copies_have_their_list_in_common(market: &mut Market<'_>) {
    market.put_large(1, "large", &(1..=70).collect::<Vec<_>>());
    market.put(1, "small", with_copy(100, 100));
    market.put(1, "empty", NewContent::Empty);
    let before = market.counters();
    market.copy(1, "large", "copies/large").unwrap();
    let after = market.counters();
    assert_eq!((after.references, after.copies), (before.references, before.copies), "one row says so");
    assert_eq!(after.manifests_published, before.manifests_published);
    market.copy(1, "small", "copies/small").unwrap();
    market.copy(1, "empty", "copies/empty").unwrap();
    // Copy a file onto itself, and onto a copy of itself.
    market.copy(1, "large", "large").unwrap();
    market.copy(1, "copies/large", "large").unwrap();
    let large = market.reads(1, "large").unwrap();
    market.act(1, delete("large", false)).unwrap();
    market.act(1, delete("small", false)).unwrap();
    market.sweep();
    market.engine.restart(true);
    assert_eq!(market.reads(1, "copies/large"), Ok(large));
    assert_eq!(market.reads(1, "copies/small"), Ok(vec![copy(100).id]));
    let mut anew = market.copy_of(1, "copies/large", "copies/empty");
    anew.file.condition.if_none_match_any = true;
    assert_eq!(market.act(1, Action::Compose(anew)), Err(ErrorCode::PreconditionFailed));
    market.act(1, delete("copies/", true)).unwrap();
    market.sweep();
    assert_eq!(market.counters().references, 0);
}

fn what_was_changed_is_not_copied(market: &mut Market<'_>) {
    market.put(1, "a", with_copy(1, 1_001));
    let (before, once) = (market.copy_of(1, "a", "b"), market.copy_of(1, "a", "c"));
    let idempotency = Idempotency { key: "once".to_owned(), fingerprint: [1; 32] };
    let once = Compose { file: PutFile { idempotency: Some(idempotency), ..once.file }, ..once };
    let done = market.act(1, Action::Compose(once.clone())).unwrap();
    market.put(1, "a", with_copy(2, 1_002));
    assert_eq!(market.act(1, Action::Compose(before.clone())), Err(ErrorCode::SourceChanged));
    assert_eq!(market.act(1, Action::Compose(once)), Ok(done), "the answer was lost, and is told again");
    // A different file with the same content now has the name.
    market.act(1, delete("a", false)).unwrap();
    assert_eq!(market.act(1, Action::Compose(before.clone())), Err(ErrorCode::SourceChanged));
    market.put(1, "a", without_copy(1));
    assert_eq!(market.act(1, Action::Compose(before)), Err(ErrorCode::SourceChanged));
    let many = vec![market.copy_of(1, "a", "b").of.remove(0); COMPOSED_PARTS_MAX + 1];
    let many = Compose { of: many, ..market.copy_of(1, "a", "b") };
    assert_eq!(market.act(1, Action::Compose(many)), Err(ErrorCode::InvalidArgument));
}

fn whoever_may_not_read_copies_nothing(market: &mut Market<'_>) {
    market.put(1, "theirs/f", with_copy(3, 1_003));
    let mut taken = market.copy_of(1, "theirs/f", "mine");
    taken.of[0].tree = Some(of(1));
    // The bytes were uploaded separately: knowing a hash gives no access to them.
    taken.file.content = with_copy(3, 2_003);
    let take = |market: &mut Market<'_>| market.act(2, Action::Compose(taken.clone())).map(drop);
    assert_eq!(take(market), Err(ErrorCode::NotFound));
    market.act(1, grant("theirs", 2, Relation::VIEWER)).unwrap();
    assert_eq!(take(market), Ok(()));
    assert_eq!(market.reads(2, "mine"), Ok(vec![copy(2_003).id]));
    // A viewer cannot write there.
    let mut there = market.copy_of(1, "theirs/f", "theirs/g");
    there.of[0].tree = Some(of(1));
    assert_eq!(market.act_in(2, 1, Action::Compose(there.clone())), Err(ErrorCode::Forbidden));
    market.act(1, revoke("theirs", 2)).unwrap();
    assert_eq!(take(market), Err(ErrorCode::NotFound), "taken back before the commit");
    market.act(1, grant("theirs", 2, Relation::EDITOR)).unwrap();
    market.act_in(2, 1, Action::Compose(there)).unwrap();
    assert_eq!(market.reads(1, "theirs/g"), Ok(vec![copy(1_003).id]));
}

fn copies_go_with_the_share_of_their_original(market: &mut Market<'_>) {
    market.put_large(1, "shared/large", &[211, 212, 213]);
    market.put(1, "shared/small", with_copy(14, 1_014));
    market.put(1, "other", with_copy(15, 1_015));
    market.share(1, share_of("shared/", 1)).unwrap();
    market.share(1, share_of("other", 2)).unwrap();
    market.import(2, 1, "in").unwrap();
    market.import(2, 2, "other").unwrap();

    market.copy(2, "in/large", "large").unwrap();
    market.copy(2, "in/small", "small").unwrap();
    let anew = market.listed_anew(2, "in/large", "anew");
    market.act(2, Action::Compose(anew)).unwrap();
    assert_eq!(market.reads(2, "anew"), market.reads(1, "shared/large"));
    let mut both = market.copy_of(2, "in/small", "both");
    both.of.push(market.copy_of(2, "other", "both").of.remove(0));
    assert_eq!(market.act(2, Action::Compose(both)), Err(ErrorCode::Forbidden), "which share counts?");
    // An imported file cannot be copied out, even into a tree that the caller may write to.
    market.act(3, grant("", 2, Relation::EDITOR)).unwrap();
    let mut out = market.copy_of(2, "in/small", "out");
    out.file.content = with_copy(14, 2_014);
    assert_eq!(market.act_in(2, 3, Action::Compose(out)), Err(ErrorCode::Forbidden));

    let manifest = market.manifest_of(2, "anew");
    let pages = |market: &Market<'_>| {
        view(market.engine, |r| code(query::read_manifest(r, &token(2), manifest, 0, 9)))
    };
    assert_eq!(pages(market).map(|chunks| chunks.len()), Ok(3));
    let late = market.copy_of(2, "in/small", "late");
    market.revoke(1, 1).unwrap();
    for path in ["large", "small", "anew"] {
        assert_eq!(market.reads(2, path), Err(ErrorCode::ShareWithdrawn), "{path}");
    }
    assert_eq!(pages(market), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(market.act(2, Action::Compose(late)), Err(ErrorCode::ShareWithdrawn));
    assert!(market.reads(2, "other").is_ok(), "it came by another share");
}
