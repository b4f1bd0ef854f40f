//! Random multi-tenant histories for any engine. Tenants store, share, link, import, revoke and are deleted,
//! interleaved with merges, garbage collection and crashes. A simple reference model predicts each tenant's
//! files after every step.

use hay_permissions::Relation;

use super::linked::{grant, link};
use super::market::{Market, code, of, share_of, token};
use super::*;
use crate::collect::{Cursor, condemned};
use crate::merge::duplicates;
use crate::rows::read;
use crate::shares::CreateShare;

/// Number of distinct contents. It is small, so that tenants often store the same one.
const CONTENTS: u64 = 6;
const NAMES: u8 = 4;

/// The reference model's view of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    contents: Vec<u64>,
    /// The revocable share that the file came from.
    came_by: Option<u8>,
    /// Distinguishes files that have had the same name.
    stamp: u128,
}

impl File {
    fn size(&self) -> u64 {
        self.contents.iter().map(|content| u64::from(chunk(*content).size)).sum()
    }
}

/// A share, and whether importers keep their files after it is revoked.
struct Shared {
    owner: u8,
    path: String,
    stamp: u128,
    keep: bool,
}

struct Trade<'e> {
    market: Market<'e>,
    rng: StdRng,
    /// The live tenants. The newest has the highest number.
    tenants: Vec<u8>,
    files: BTreeMap<(u8, String), File>,
    /// Each link counts as an empty file.
    links: BTreeSet<(u8, String)>,
    shares: BTreeMap<u8, Shared>,
    last_share: u8,
    withdrawn: BTreeSet<u8>,
    /// Copies whose needles were deleted.
    deleted: BTreeSet<CopyId>,
    drawn: u128,
}

/// Runs one history, then deletes what is left.
pub fn trades(engine: &mut dyn Engine, seed: u64, steps: usize) {
    let mut trade = Trade {
        market: Market::open(engine, 3),
        rng: StdRng::seed_from_u64(seed),
        tenants: vec![1, 2, 3],
        files: BTreeMap::new(),
        links: BTreeSet::new(),
        shares: BTreeMap::new(),
        last_share: 0,
        withdrawn: BTreeSet::new(),
        deleted: BTreeSet::new(),
        drawn: 1_000_000,
    };
    for _ in 0..steps {
        trade.step();
        trade.check();
    }
    trade.finish();
}

impl Trade<'_> {
    fn draw(&mut self) -> u128 {
        self.drawn += 1;
        self.drawn
    }

    fn content(&mut self) -> (u64, ChunkRef) {
        let (content, id) = (self.rng.random_range(0..CONTENTS), self.draw());
        (content, ChunkRef { chunk: chunk(content), new_copy: Some(copy(id)) })
    }

    fn step(&mut self) {
        let n = self.tenants[self.rng.random_range(0..self.tenants.len())];
        let at = (n, format!("f{}", self.rng.random_range(0..NAMES)));
        match self.rng.random_range(0..18) {
            0..5 => self.put(at),
            5 => {
                let deleted = self.market.act(n, delete(&at.1, false));
                assert_eq!(deleted.is_ok(), self.files.remove(&at).is_some(), "{at:?}");
            }
            6 | 7 => self.share(at),
            8..11 => self.import(at),
            11 => self.revoke(),
            12 => self.link(n),
            13 => _ = self.join(1),
            14 => self.collect(true),
            15 => self.market.sweep(),
            16 => {
                let crash = self.rng.random();
                self.market.engine.restart(crash);
            }
            _ if self.rng.random_range(0..4) == 0 => self.replace(n),
            _ => {}
        }
    }

    /// Stores a file of one or several chunks, possibly replacing another.
    fn put(&mut self, at: (u8, String)) {
        let count = if self.rng.random() { 1 } else { self.rng.random_range(2..5) };
        let (contents, chunks): (Vec<u64>, Vec<ChunkRef>) = (0..count).map(|_| self.content()).unzip();
        match chunks.as_slice() {
            [one] => self.market.put(at.0, &at.1, NewContent::Chunk(*one)),
            several => self.market.put_chunks(at.0, &at.1, several),
        }
        let stamp = self.files.get(&at).map(|file| file.stamp).unwrap_or_else(|| self.draw());
        self.files.insert(at, File { contents, came_by: None, stamp });
    }

    fn share(&mut self, (owner, path): (u8, String)) {
        let (share, keep) = (self.last_share + 1, self.rng.random());
        let made = self.market.share(owner, CreateShare { keep, ..share_of(&path, share) });
        let own = self.files.get(&(owner, path.clone())).filter(|file| file.came_by.is_none());
        assert_eq!(made.is_ok(), own.is_some(), "{owner} shares {path}");
        if let Some(File { stamp, .. }) = own {
            self.shares.insert(share, Shared { owner, path, stamp: *stamp, keep });
            self.last_share = share;
        }
    }

    fn import(&mut self, at: (u8, String)) {
        let Some(place) = self.shares.len().checked_sub(1) else { return };
        let share = *self.shares.keys().nth(self.rng.random_range(0..=place)).unwrap();
        let Shared { owner, path, stamp, keep } = &self.shares[&share];
        let theirs = self.files.get(&(*owner, path.clone())).filter(|file| file.stamp == *stamp);
        let theirs = theirs.filter(|_| *owner != at.0 && !self.files.contains_key(&at)).cloned();
        let came_by = (!keep).then_some(share);
        let came = self.market.import(at.0, share, &at.1);
        assert_eq!(came.is_ok(), theirs.is_some(), "{at:?} by share {share}: {came:?}");
        if let Some(file) = theirs {
            let stamp = self.draw();
            self.files.insert(at, File { came_by, stamp, ..file });
        }
    }

    fn revoke(&mut self) {
        if let Some((share, Shared { owner, keep, .. })) = self.shares.pop_first() {
            self.market.revoke(owner, share).unwrap();
            self.withdrawn.extend((!keep).then_some(share));
        }
    }

    /// Creates a link to another tenant's file, or removes the existing link.
    fn link(&mut self, n: u8) {
        let at = (n, "l".to_owned());
        if self.links.remove(&at) {
            self.market.act(n, delete(&at.1, false)).unwrap();
            return;
        }
        let theirs = self.files.iter().find(|((owner, _), file)| *owner != n && file.came_by.is_none());
        let Some((owner, path)) = theirs.map(|(there, _)| there.clone()) else { return };
        self.market.act(owner, grant(&path, n, Relation::VIEWER)).unwrap();
        let ids = self.draw() as u64;
        self.market.act(n, link(owner, &path, &at.1, ids)).unwrap();
        self.links.insert(at);
    }

    /// Deletes a tenant and creates another. Importers keep what they imported from it.
    fn replace(&mut self, n: u8) {
        self.market.administer(Change::DeleteTenant { tenant: of(n) }).unwrap();
        self.files.retain(|(owner, _), _| *owner != n);
        self.links.retain(|(owner, _)| *owner != n);
        self.shares.retain(|_, shared| shared.owner != n);
        let next = self.tenants.iter().max().unwrap() + 1;
        self.market.settle(next);
        self.tenants.retain(|one| *one != n);
        self.tenants.push(next);
    }

    /// Merges two copies of a content. Returns whether any content had several.
    fn join(&mut self, max: u32) -> bool {
        let looked = view(self.market.engine, |rows| duplicates(rows, None, 10_000).unwrap());
        let Some(found) = looked.found else { return false };
        let (winner, loser) = (found.copies[0].id, found.copies[1].id);
        let reply = self.market.op(Op::Merge(Merge { hash: found.chunk.hash, winner, loser, max }));
        assert!(matches!(reply, Reply::Swept { done: 1.., .. }), "{reply:?}");
        true
    }

    /// Deletes the needles of unreferenced copies. With `or_dies`, it may crash before recording that.
    fn collect(&mut self, or_dies: bool) {
        self.market.wall_ms += 1_000;
        self.market.op(Op::Tick);
        self.market.op(Op::Condemn { grace_ms: 0, max: if or_dies { 5 } else { 10_000 } });
        let mut from = Cursor::start();
        while let Some((copies, next)) = view(self.market.engine, |rows| condemned(rows, &from, 3).unwrap()) {
            from = next;
            self.deleted.extend(copies.iter().map(|copy| copy.copy));
            if or_dies && self.rng.random_range(0..4) == 0 {
                self.market.engine.restart(true);
                return;
            }
            self.market.op(Op::Forget { copies });
        }
    }

    fn is_taken_back(&self, file: &File) -> bool {
        file.came_by.is_some_and(|share| self.withdrawn.contains(&share))
    }

    fn check(&self) {
        audit(self.market.engine);
        for ((n, path), file) in &self.files {
            let wanted = WantedChunks { count: 64, ..WantedChunks::default() };
            let look = |rows: &dyn Rows| code(query::resolve(rows, &token(*n), path, wanted));
            let found = view(self.market.engine, look).map(|(_, chunks)| chunks);
            if self.is_taken_back(file) {
                assert_eq!(found, Err(ErrorCode::ShareWithdrawn), "{n} {path}");
                continue;
            }
            let found = found.unwrap_or_else(|refused| panic!("{n} {path}: {refused:?}"));
            let expected: Vec<Chunk> = file.contents.iter().map(|content| chunk(*content)).collect();
            assert_eq!(found.iter().map(|located| located.chunk).collect::<Vec<_>>(), expected, "{n} {path}");
            let gone = found.iter().find(|located| self.deleted.contains(&located.copy.id));
            assert_eq!(gone, None, "{n} {path}: a needle is gone that somebody needs");
        }
        for n in &self.tenants {
            let own = self.files.iter().filter(|((owner, _), _)| owner == n);
            let links = self.links.iter().filter(|(owner, _)| owner == n);
            let mut listed: Vec<_> =
                own.map(|((_, path), file)| (path.clone(), file.size(), !self.is_taken_back(file))).collect();
            listed.extend(links.map(|(_, path)| (path.clone(), 0, false)));
            assert_eq!(self.market.lists(*n), listed, "tenant {n}");
            let used: Option<UsageRow> =
                view(self.market.engine, |rows| read(rows, &keys::usage(of(*n))).unwrap());
            let used = used.unwrap_or_default();
            let bytes = listed.iter().map(|(_, size, _)| size).sum::<u64>();
            assert_eq!((used.logical_bytes, used.files), (bytes, listed.len() as u64), "tenant {n}");
        }
    }

    /// Checks that each referenced content has exactly one copy, and that no other copies remain.
    fn finish(mut self) {
        self.market.sweep();
        while self.join(100) {}
        self.collect(false);
        self.check();
        let there: Vec<ContentHash> = rows_of::<CopyRow>(&dump(self.market.engine), Family::Copy)
            .iter()
            .map(|(key, _)| hash_in(key, 1))
            .collect();
        let had: BTreeSet<ContentHash> =
            self.files.values().flat_map(|file| &file.contents).map(|content| chunk(*content).hash).collect();
        assert_eq!(there, had.into_iter().collect::<Vec<_>>());

        let all: Vec<_> = self.files.keys().chain(&self.links).cloned().collect();
        for (n, path) in all {
            self.market.act(n, delete(&path, false)).unwrap();
        }
        self.market.sweep();
        self.collect(false);
        let left = self.market.counters();
        assert_eq!((left.references, left.contents_owned, left.copies, left.copy_bytes), (0, 0, 0, 0));
    }
}
