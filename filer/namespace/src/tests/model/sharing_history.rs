//! Random multi-tenant histories for any engine. Tenants store, share, link, import, revoke and are deleted,
//! interleaved with merges, garbage collection and crashes. A simple reference model predicts each tenant's
//! files after every step.
//!
//! Test content 7, `chunk(7)`, has 100 + 7 bytes. `references` counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `view` runs a query on the stored rows. Revoking a share makes the imported files unreadable,
//! unless it was created with `keep`.

use hay_permissions::Relation;

use super::link_suite::{grant, link};
use super::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use super::*;
use crate::contents::gc::{Cursor, marked_copies};
use crate::contents::merge::duplicates;
use crate::features::shares::CreateShare;
use crate::rows::read;

/// Number of distinct contents. It is small, so that tenants often store the same one.
const CONTENTS: u64 = 6;
/// Number of distinct file names per tenant.
const NAMES: u8 = 4;

/// The reference model's view of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    contents: Vec<u64>,
    /// The revocable share that the file came from.
    source_share: Option<u8>,
    /// Distinguishes the writes to one name.
    generation: u128,
}

impl File {
    fn size(&self) -> u64 {
        self.contents.iter().map(|content| u64::from(chunk(*content).size)).sum()
    }
}

/// A share, and whether importers keep their files after it is revoked.
struct ShareModel {
    owner: u8,
    path: String,
    generation: u128,
    importers_keep_files: bool,
}

struct SharingHistory<'e> {
    driver: MultiTenant<'e>,
    rng: StdRng,
    /// The live tenants. The newest has the highest number.
    tenants: Vec<u8>,
    /// The expected files, by tenant and path.
    files: BTreeMap<(u8, String), File>,
    /// Each link counts as an empty file.
    links: BTreeSet<(u8, String)>,
    shares: BTreeMap<u8, ShareModel>,
    last_share: u8,
    revoked_shares: BTreeSet<u8>,
    /// Copies whose needles were deleted.
    deleted: BTreeSet<CopyId>,
    last_id: u128,
}

/// Runs one history, then deletes what is left.
pub fn run_sharing_history(engine: &mut dyn Engine, seed: u64, steps: usize) {
    let mut sharing_history = SharingHistory {
        driver: MultiTenant::open(engine, 3),
        rng: StdRng::seed_from_u64(seed),
        tenants: vec![1, 2, 3],
        files: BTreeMap::new(),
        links: BTreeSet::new(),
        shares: BTreeMap::new(),
        last_share: 0,
        revoked_shares: BTreeSet::new(),
        deleted: BTreeSet::new(),
        last_id: 1_000_000,
    };
    for _ in 0..steps {
        sharing_history.step();
        sharing_history.check();
    }
    sharing_history.finish();
}

impl SharingHistory<'_> {
    fn next_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    fn random_content(&mut self) -> (u64, ChunkRef) {
        let (content, id) = (self.rng.random_range(0..CONTENTS), self.next_id());
        (content, ChunkRef { chunk: chunk(content), new_copy: Some(copy(id)) })
    }

    fn step(&mut self) {
        let tenant = self.tenants[self.rng.random_range(0..self.tenants.len())];
        let tenant_path = (tenant, format!("f{}", self.rng.random_range(0..NAMES)));
        match self.rng.random_range(0..18) {
            0..5 => self.put(tenant_path),
            5 => {
                let deleted = self.driver.act(tenant, delete(&tenant_path.1, NOT_RECURSIVE));
                assert_eq!(deleted.is_ok(), self.files.remove(&tenant_path).is_some(), "{tenant_path:?}");
            }
            6 | 7 => self.share(tenant_path.0, tenant_path.1),
            8..11 => self.import(tenant_path),
            11 => self.revoke(),
            12 => self.link(tenant),
            13 => _ = self.merge_copies(1),
            14 => self.collect_garbage(/* may_crash */ true),
            15 => self.driver.sweep(),
            16 => {
                let crash = self.rng.random();
                self.driver.engine.restart(crash);
            }
            _ if self.rng.random_range(0..4) == 0 => self.replace_tenant(tenant),
            _ => {}
        }
    }

    /// Stores a file of one or several chunks, possibly replacing another.
    fn put(&mut self, tenant_path: (u8, String)) {
        let count = if self.rng.random() { 1 } else { self.rng.random_range(2..5) };
        let (contents, chunks): (Vec<u64>, Vec<ChunkRef>) = (0..count).map(|_| self.random_content()).unzip();
        match chunks.as_slice() {
            [single_chunk] => {
                self.driver.put(tenant_path.0, &tenant_path.1, NewContent::Chunk(*single_chunk))
            }
            several => self.driver.put_chunks(tenant_path.0, &tenant_path.1, several),
        }
        let generation = self.next_id();
        self.files.insert(tenant_path, File { contents, source_share: None, generation });
    }

    fn share(&mut self, owner: u8, path: String) {
        let (share, importers_keep_files) = (self.last_share + 1, self.rng.random());
        let created =
            self.driver.share(owner, CreateShare { keep: importers_keep_files, ..share_of(&path, share) });
        let own_file = self.files.get(&(owner, path.clone())).filter(|file| file.source_share.is_none());
        assert_eq!(created.is_ok(), own_file.is_some(), "{owner} shares {path}");
        if let Some(File { generation, .. }) = own_file {
            self.shares
                .insert(share, ShareModel { owner, path, generation: *generation, importers_keep_files });
            self.last_share = share;
        }
    }

    fn import(&mut self, tenant_path: (u8, String)) {
        let Some(last_index) = self.shares.len().checked_sub(1) else { return };
        let share = *self.shares.keys().nth(self.rng.random_range(0..=last_index)).unwrap();
        let ShareModel { owner, path, generation, importers_keep_files } = &self.shares[&share];
        let source_file =
            self.files.get(&(*owner, path.clone())).filter(|file| file.generation == *generation);
        // The import succeeds only for another tenant, and only at a free path.
        let source_file = source_file
            .filter(|_| *owner != tenant_path.0 && !self.files.contains_key(&tenant_path))
            .cloned();
        let source_share = (!importers_keep_files).then_some(share);
        let import_result = self.driver.import(tenant_path.0, share, &tenant_path.1);
        assert_eq!(
            import_result.is_ok(),
            source_file.is_some(),
            "{tenant_path:?} by share {share}: {import_result:?}"
        );
        if let Some(file) = source_file {
            let generation = self.next_id();
            self.files.insert(tenant_path, File { source_share, generation, ..file });
        }
    }

    fn revoke(&mut self) {
        if let Some((share, ShareModel { owner, importers_keep_files, .. })) = self.shares.pop_first() {
            self.driver.revoke(owner, share).unwrap();
            self.revoked_shares.extend((!importers_keep_files).then_some(share));
        }
    }

    /// Creates a link to another tenant's file, or removes the existing link.
    fn link(&mut self, tenant: u8) {
        let tenant_path = (tenant, "l".to_owned());
        if self.links.remove(&tenant_path) {
            self.driver.act(tenant, delete(&tenant_path.1, NOT_RECURSIVE)).unwrap();
            return;
        }
        let source_file =
            self.files.iter().find(|((owner, _), file)| *owner != tenant && file.source_share.is_none());
        let Some((owner, path)) = source_file.map(|(existing, _)| existing.clone()) else { return };
        self.driver.act(owner, grant(&path, tenant, Relation::VIEWER)).unwrap();
        let id_seed = self.next_id() as u64;
        self.driver.act(tenant, link(owner, &path, &tenant_path.1, id_seed)).unwrap();
        self.links.insert(tenant_path);
    }

    /// Deletes a tenant and creates another. Importers keep what they imported from it.
    fn replace_tenant(&mut self, tenant: u8) {
        self.driver.administer(Change::DeleteTenant { tenant: tenant_id(tenant) }).unwrap();
        self.files.retain(|(owner, _), _| *owner != tenant);
        self.links.retain(|(owner, _)| *owner != tenant);
        self.shares.retain(|_, share| share.owner != tenant);
        let new_tenant = self.tenants.iter().max().unwrap() + 1;
        self.driver.add_tenant(new_tenant);
        self.tenants.retain(|live| *live != tenant);
        self.tenants.push(new_tenant);
    }

    /// Merges two copies of a content. Returns whether any content had several.
    fn merge_copies(&mut self, max: u32) -> bool {
        let scan = view(self.driver.engine, |rows| duplicates(rows, None, 10_000).unwrap());
        let Some(duplicate) = scan.found else { return false };
        let (winner, loser) = (duplicate.copies[0].id, duplicate.copies[1].id);
        let reply = self.driver.op(Op::Merge(Merge { hash: duplicate.chunk.hash, winner, loser, max }));
        assert!(matches!(reply, Reply::Progress { done: 1.., .. }), "{reply:?}");
        true
    }

    /// Deletes the needles of unreferenced copies. With `may_crash`, it may crash before recording that.
    fn collect_garbage(&mut self, may_crash: bool) {
        self.driver.wall_ms += 1_000;
        self.driver.op(Op::Tick);
        self.driver.op(Op::MarkGarbage { grace_ms: 0, max: if may_crash { 5 } else { 10_000 } });
        let mut cursor = Cursor::start();
        while let Some((copies, next)) =
            view(self.driver.engine, |rows| marked_copies(rows, &cursor, 3).unwrap())
        {
            cursor = next;
            self.deleted.extend(copies.iter().map(|copy| copy.copy));
            if may_crash && self.rng.random_range(0..4) == 0 {
                self.driver.engine.restart(AFTER_CRASH);
                return;
            }
            self.driver.op(Op::RemoveCopies { copies });
        }
    }

    fn is_revoked(&self, file: &File) -> bool {
        file.source_share.is_some_and(|share| self.revoked_shares.contains(&share))
    }

    fn check(&self) {
        check_invariants(self.driver.engine);
        for ((tenant, path), file) in &self.files {
            let request = ChunkRange { count: 64, ..ChunkRange::default() };
            let inspect =
                |rows: &dyn Rows| with_error_code(query::resolve(rows, &token(*tenant), path, request));
            let resolved = view(self.driver.engine, inspect).map(|(_, chunks)| chunks);
            if self.is_revoked(file) {
                assert_eq!(resolved, Err(ErrorCode::ShareWithdrawn), "{tenant} {path}");
                continue;
            }
            let resolved = resolved.unwrap_or_else(|refused| panic!("{tenant} {path}: {refused:?}"));
            let expected: Vec<Chunk> = file.contents.iter().map(|content| chunk(*content)).collect();
            assert_eq!(
                resolved.iter().map(|located| located.chunk).collect::<Vec<_>>(),
                expected,
                "{tenant} {path}"
            );
            let deleted_chunk = resolved.iter().find(|located| self.deleted.contains(&located.copy.id));
            assert_eq!(deleted_chunk, None, "{tenant} {path}: a referenced needle was deleted");
        }
        for tenant in &self.tenants {
            let own_files = self.files.iter().filter(|((owner, _), _)| owner == tenant);
            let links = self.links.iter().filter(|(owner, _)| owner == tenant);
            let mut expected_entries: Vec<_> = own_files
                .map(|((_, path), file)| (path.clone(), file.size(), !self.is_revoked(file)))
                .collect();
            expected_entries.extend(links.map(|(_, path)| (path.clone(), 0, false)));
            assert_eq!(self.driver.lists(*tenant), expected_entries, "tenant {tenant}");
            let usage: Option<UsageRow> =
                view(self.driver.engine, |rows| read(rows, &keys::usage(tenant_id(*tenant))).unwrap());
            let usage = usage.unwrap_or_default();
            let bytes = expected_entries.iter().map(|(_, size, _)| size).sum::<u64>();
            assert_eq!(
                (usage.logical_bytes, usage.files),
                (bytes, expected_entries.len() as u64),
                "tenant {tenant}"
            );
        }
    }

    /// Checks that each referenced content has exactly one copy, and that no other copies remain.
    fn finish(mut self) {
        self.driver.sweep();
        while self.merge_copies(100) {}
        self.collect_garbage(/* may_crash */ false);
        self.check();
        let stored_hashes: Vec<ContentHash> = rows_of::<CopyRow>(&dump(self.driver.engine), Family::Copy)
            .iter()
            .map(|(key, _)| hash_in_key(key, AFTER_FAMILY))
            .collect();
        let referenced_hashes: BTreeSet<ContentHash> =
            self.files.values().flat_map(|file| &file.contents).map(|content| chunk(*content).hash).collect();
        assert_eq!(stored_hashes, referenced_hashes.into_iter().collect::<Vec<_>>());

        let all_paths: Vec<_> = self.files.keys().chain(&self.links).cloned().collect();
        for (tenant, path) in all_paths {
            self.driver.act(tenant, delete(&path, NOT_RECURSIVE)).unwrap();
        }
        self.driver.sweep();
        self.collect_garbage(/* may_crash */ false);
        let counters = self.driver.counters();
        assert_eq!(
            (counters.references, counters.contents_owned, counters.copies, counters.copy_bytes),
            (0, 0, 0, 0)
        );
    }
}
