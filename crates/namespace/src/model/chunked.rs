//! Engine conformance tests for content-defined chunking policies, and for uploads that are rechunked at
//! completion.

use hay_common::chunking::Chunking;
use hay_common::ids::UploadId;
use hay_common::limits::{CHUNK_BYTES_MAX, CUT_BYTES_MIN};

use super::market::{Market, code, of, token};
use super::uploading::{cut, part};
use super::*;
use crate::chunking::{SetChunking, at_path};
use crate::query::{Coming, check_put};
use crate::schema::uploads::Arrival;
use crate::uploads::query::{Found, find};
use crate::uploads::{Arrived, BeginUpload, CompleteCut, Seen, TakeChunks, Uploading};

const CHUNK: u64 = CHUNK_BYTES_MAX as u64;
const CONTENT: Option<Chunking> = Some(Chunking::Content);

impl Market<'_> {
    fn cut_so(&mut self, n: u8, path: &str, chunking: Option<Chunking>) -> Result<(), ErrorCode> {
        let wanted = SetChunking { tenant: of(n), path: path.to_owned(), chunking };
        self.administer(Change::Chunking(wanted)).map(drop)
    }

    /// The chunking policy that `check_put` returns for a file of tenant `n`.
    fn is_cut(&self, n: u8, path: &str, size: Option<u64>) -> Chunking {
        let (wanted, coming) = (put(path, NewContent::Empty), Coming { known: None, size });
        view(self.engine, |rows| code(check_put(rows, &token(n), &wanted, coming, None))).unwrap().chunking
    }
}

/// Runs the chunking conformance tests on an engine.
pub fn files_are_cut(engine: &mut dyn Engine) {
    let mut market = Market::open(engine, 2);
    the_nearest_directory_says_how(&mut market);
    what_came_appears_in_other_chunks(&mut market);
}

fn the_nearest_directory_says_how(market: &mut Market<'_>) {
    market.put(1, "a/b/e", NewContent::Empty);
    assert_eq!(market.is_cut(1, "a/b/x", None), Chunking::Fixed);
    assert_eq!(market.cut_so(1, "nowhere/", CONTENT), Err(ErrorCode::NotFound));
    assert_eq!(market.cut_so(9, "", CONTENT), Err(ErrorCode::NotFound));
    let own = SetChunking { tenant: of(1), path: String::new(), chunking: CONTENT };
    let own = Administer { change: Change::Chunking(own), idempotency: None };
    assert_eq!(market.act(1, Action::Administer(own)), Err(ErrorCode::Forbidden), "it costs others room");

    market.cut_so(1, "", CONTENT).unwrap();
    market.cut_so(1, "a/b/", Some(Chunking::Fixed)).unwrap();
    let at = |market: &Market<'_>, path| market.is_cut(1, path, None);
    assert_eq!((at(market, "x"), at(market, "a/b/x")), (Chunking::Content, Chunking::Fixed));
    assert_eq!(market.is_cut(2, "x", None), Chunking::Fixed, "it is another's tree");
    // A file that is one chunk under any policy needs no lookup.
    let least = CUT_BYTES_MIN as u64;
    assert_eq!(market.is_cut(1, "x", Some(least)), Chunking::Fixed);
    assert_eq!(market.is_cut(1, "x", Some(least + 1)), Chunking::Content);

    let rename = Rename {
        from: "a/".to_owned(),
        to: "moved/".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x9000,
        at_once: 1,
        idempotency: None,
    };
    market.act(1, Action::Rename(rename)).unwrap();
    assert_eq!(at(market, "moved/b/x"), Chunking::Fixed, "it goes along");
    market.engine.restart(true);
    let (said, all) =
        view(market.engine, |rows| code(at_path(rows, (&token(1)).into(), "moved/b/x"))).unwrap();
    assert_eq!(said.map(|said| said.path), Some("moved/b/".to_owned()));
    assert_eq!(all.len(), 2);
    while let Reply::Swept { more: true, .. } = market.op(Op::Carry { tenant: of(1), entries: 10 }) {}
    assert_eq!(at(market, "a/b/x"), Chunking::Content);
    market.act(1, delete("moved/", true)).unwrap();
    assert_eq!(at(market, "moved/b/x"), Chunking::Content, "nothing is said of what takes its place");

    // The policies are removed with the tenant.
    let rows = |market: &Market<'_>| dump(market.engine).range(keys::all(Family::Chunking)).count();
    assert_eq!(rows(market), 1);
    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    assert_eq!(rows(market), 0);
    market.cut_so(2, "", CONTENT).unwrap();
    market.cut_so(2, "", None).unwrap();
    assert_eq!(rows(market), 0, "nothing is said any more");
}

fn what_came_appears_in_other_chunks(market: &mut Market<'_>) {
    let upload = UploadId::from_random(0x51);
    let begin = BeginUpload {
        upload,
        file: put("large", NewContent::Empty),
        size: Some(2 * CHUNK),
        arrival: Arrival::InOrder,
        digest: None,
        note: "before".to_owned(),
        life_ms: 60_000,
    };
    let act = |market: &mut Market<'_>, wanted| market.act(2, Action::Upload(wanted));
    act(market, Uploading::Begin(begin)).unwrap();
    let one = |(nth, chunk): (usize, Chunk)| ChunkRef { chunk, new_copy: Some(copy(5_100 + nth as u128)) };
    let came = cut(51, 2 * CHUNK).into_iter().enumerate().map(one).collect();
    let take = TakeChunks { upload, offset: 0, behind: Some(0), chunks: Arrived::Here(came) };
    act(market, Uploading::Take(take)).unwrap();

    // The tenant already has the second chunk.
    let chunks = [part(61, CHUNK / 2), part(52, CHUNK), part(62, CHUNK / 2)];
    let manifest = ManifestId::from_random(0x52);
    let stored = [one((10, chunks[0])), ChunkRef { chunk: chunks[1], new_copy: None }, one((11, chunks[2]))];
    let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks: stored.to_vec() };
    market.act(2, Action::AddReferences(add)).unwrap();
    let content =
        |size| NewContent::Manifest { id: manifest, root: content_hash(&chunks), chunk_count: 3, size };
    let seen = Seen { chunks: 2, bytes: 2 * CHUNK, replaced: 0 };
    let complete_with = |seen, content| {
        let (path, note) = ("large".to_owned(), "after".to_owned());
        Uploading::CompleteCut(CompleteCut { upload, path, seen, content, note })
    };
    let complete = |seen, size| complete_with(seen, content(size));
    // A single chunk that was stored only for this command.
    let only = |n: usize| NewContent::Chunk(one((n, part(63, 5))));
    let queued = |market: &Market<'_>| market.counters().delete_queue;
    let stale = Seen { replaced: 1, ..seen };
    assert_eq!(act(market, complete(stale, 2 * CHUNK)), Err(ErrorCode::UploadConflict));
    assert_eq!(act(market, complete(seen, CHUNK)), Err(ErrorCode::InvalidArgument));
    let before = queued(market);
    assert_eq!(act(market, complete_with(seen, only(20))), Err(ErrorCode::InvalidArgument));
    assert_eq!(queued(market), before + 1, "it is collected");
    let answer = act(market, complete(seen, 2 * CHUNK)).unwrap();
    assert_eq!(act(market, complete(seen, 2 * CHUNK)), Ok(answer), "the answer was lost");
    let before = queued(market);
    assert_eq!(act(market, complete_with(seen, only(21))), Ok(answer), "another gateway was slower");
    assert_eq!(queued(market), before + 1, "what that has stored is collected");
    let Ok(Found::Done(done)) = view(market.engine, |rows| find(rows, (&token(2)).into(), upload)) else {
        panic!("it is complete")
    };
    assert_eq!((done.answer, done.note.as_str()), (answer, "after"));

    market.sweep();
    let counters = market.counters();
    assert_eq!((counters.references, counters.manifests_unpublished), (3, 0), "what came is given up");
    let wanted = WantedChunks { count: 9, ..WantedChunks::default() };
    let (entry, located) =
        view(market.engine, |rows| code(query::resolve(rows, &token(2), "large", wanted))).unwrap();
    assert_eq!(located.iter().map(|one| one.chunk).collect::<Vec<_>>(), chunks);
    assert_eq!(entry.content_hash, Some(content_hash(&chunks)));
}
