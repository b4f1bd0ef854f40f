//! Tests of shares: who may import, how often, and what remains after a tenant is deleted.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. `share_of(path, share_number)` describes a share, and `driver.import(tenant,
//! share_number, target)` imports it. The flag of `delete` means recursive.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::ShareId;

use super::*;
use crate::apply::apply;
use crate::features::shares::query::list;
use crate::features::shares::{CreateShare, Sharing, SharingChange};
use crate::model::multi_tenant::{MultiTenant, check_shares, share_id, share_of, tenant_id};
use crate::model::sharing_history::run_sharing_history;
use crate::rows::{Batch, Order, Rows, RowsError, Visit};
use crate::schema::keys::{Family, Key};
use crate::schema::shares::{self, Allowed, ImportTotals, ShareRow};

const FULL_BATCH: u32 = IMPORT_BATCH_MAX;

fn one_file(bytes: u64) -> ImportTotals {
    ImportTotals { files: 1, directories: 0, bytes, skipped: 0 }
}

#[test]
fn share_conformance() {
    check_shares(&mut MemoryRows::new());
}

#[test]
fn import_enforces_share_restrictions() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.put(1, "f", with_copy(1, 100));
    driver.put(1, "d/g", with_copy(2, 101));
    for (path, refused) in [
        ("", ErrorCode::InvalidPath),
        ("nothing", ErrorCode::NotFound),
        ("f/", ErrorCode::NotDirectory),
        ("d", ErrorCode::IsDirectory),
    ] {
        assert_eq!(driver.share(1, share_of(path, 9)), Err(refused), "{path:?}");
    }
    let expiry_ms = driver.wall_ms + 5_000;
    driver.share(1, CreateShare { max_imports: Some(2), ..share_of("f", 1) }).unwrap();
    driver.share(1, CreateShare { expires_ms: Some(expiry_ms), ..share_of("f", 2) }).unwrap();
    let recipients = ["nobody".to_owned(), tenant_id(3).to_string()];
    driver.share(1, CreateShare { allowed: recipients.to_vec(), ..share_of("f", 3) }).unwrap();
    assert_eq!(driver.share(1, share_of("f", 3)), Err(ErrorCode::AlreadyExists), "the reference is in use");

    assert_eq!(driver.import(1, 1, "own"), Err(ErrorCode::InvalidArgument));
    assert_eq!(driver.import(2, 7, "a"), Err(ErrorCode::NotFound));
    driver.put(2, "there", NewContent::Empty);
    driver.put(2, "dir/there", NewContent::Empty);
    for (target, refused) in [
        ("there", ErrorCode::AlreadyExists),
        ("dir", ErrorCode::AlreadyExists),
        ("dir/", ErrorCode::AlreadyExists),
        ("there/below", ErrorCode::NotDirectory),
        ("", ErrorCode::InvalidPath),
        ("a/../b", ErrorCode::InvalidPath),
    ] {
        assert_eq!(driver.import(2, 1, target), Err(refused), "{target:?}");
    }
    // Refused imports did not count against the limit.
    assert_eq!(driver.import(2, 1, "a"), Ok((one_file(101), false)));
    assert_eq!(driver.import(3, 1, "a/"), Ok((one_file(101), false)));
    assert_eq!(driver.import(3, 1, "b"), Err(ErrorCode::ShareEnded));

    assert_eq!(driver.import(2, 2, "b"), Ok((one_file(101), false)));
    driver.wall_ms = expiry_ms;
    assert_eq!(driver.import(2, 2, "c"), Err(ErrorCode::ShareEnded));
    assert!(driver.chunk_copy_ids(2, "b").is_ok(), "files imported before the expiry remain");

    assert_eq!(driver.import(2, 3, "c"), Err(ErrorCode::Forbidden));
    assert_eq!(driver.import(3, 3, "c"), Ok((one_file(101), false)));
    // A recipient name that was unknown does not admit a tenant that takes it later.
    let (name, tenant) = ("nobody".to_owned(), tenant_id(4));
    driver.administer(Change::CreateTenant { name, tenant, root: EntryId::from_random(4) }).unwrap();
    let (name, principal) = ("key".to_owned(), PrincipalId::from_random(4));
    let (token, access) = (TokenHash([104; 32]), Access::Write);
    driver.administer(Change::CreateKey { tenant, name, principal, token, access }).unwrap();
    assert_eq!(driver.import(4, 3, "c"), Err(ErrorCode::Forbidden));

    // A revocable file cannot be shared onward.
    assert_eq!(driver.share(2, share_of("a", 9)), Err(ErrorCode::Forbidden));
    let caller = Caller::new(TokenHash([101; 32]), None);
    let page = |after, limit| {
        let (shares, more) = view(driver.engine, |rows| list(rows, caller, after, limit).unwrap());
        (shares.into_iter().map(|share| (share.id, share.row.imports)).collect::<Vec<_>>(), more)
    };
    assert_eq!(page(None, 2), (vec![(share_id(1), 2), (share_id(2), 1)], true));
    assert_eq!(page(Some(share_id(2)), 2), (vec![(share_id(3), 1)], false));
}

/// Log time follows the clock in steps, and can lag by weeks after downtime of all filers or a restore from
/// backup.
#[test]
fn expired_share_stays_expired_after_downtime() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "f", with_copy(1, 100));
    let lead_ms = LOG_TIME_LEAD_MAX.as_millis() as u64;
    let expiry_ms = Some(driver.wall_ms + 2 * lead_ms);
    driver.share(1, CreateShare { expires_ms: expiry_ms, ..share_of("f", 1) }).unwrap();
    assert_eq!(driver.import(2, 1, "a"), Ok((one_file(101), false)));
    driver.wall_ms += 3 * lead_ms;
    assert_eq!(driver.import(2, 1, "b"), Err(ErrorCode::ShareEnded));
}

/// Creating a share scans all of the tenant's shares, which delays other commands.
#[test]
fn share_limit_counts_bytes() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.put("f", NewContent::Empty).unwrap();
    let share = |world: &mut World, share_number| {
        let change = SharingChange::Create(share_of("f", share_number));
        world.act(Action::Sharing(Sharing { change, idempotency: None })).map(drop)
    };
    share(&mut world, 1).unwrap();
    let mut row = ShareRow::decode(&world.rows[&shares::share(tenant(), share_id(1))]).unwrap();
    row.allowed = vec![Allowed { name: "n".repeat(SEGMENT_BYTES_MAX), tenant: None }; SHARE_TENANTS_MAX];
    let row = row.encode();
    let count = SHARES_BYTES_MAX / row.len();
    assert!(count < SHARES_PER_TENANT_MAX / 10);
    for index in 0..=count {
        if index == count / 2 {
            share(&mut world, 2).unwrap();
        }
        let key = shares::share(tenant(), ShareId::from_random(index as u128 + 1));
        world.rows.insert(key, row.clone());
    }
    assert_eq!(share(&mut world, 3), Err(ErrorCode::TooLarge));
}

#[test]
fn wrong_passwords_are_counted() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "f", with_copy(1, 100));
    for share_number in [1, 2] {
        let password = Some(crate::schema::shares::SecretHash([77; 32]));
        driver.share(1, CreateShare { password, ..share_of("f", share_number) }).unwrap();
    }
    let mut attempt = |share, password: Option<u8>, target: &str| {
        driver.import_by(2, share, target, password, FULL_BATCH).map(|(_, totals, _)| totals)
    };
    for _ in 0..2 * SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(
            attempt(1, None, "a"),
            Err(ErrorCode::Forbidden),
            "a missing password is not counted as an attempt"
        );
    }
    for _ in 1..SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(attempt(1, Some(76), "a"), Err(ErrorCode::Forbidden));
    }
    assert_eq!(attempt(1, Some(77), "a"), Ok(one_file(101)), "the last attempt");
    // Only consecutive failures count: the right password resets the counter.
    assert_eq!(attempt(1, Some(76), "b"), Err(ErrorCode::Forbidden));
    assert_eq!(attempt(1, Some(77), "b"), Ok(one_file(101)));
    for _ in 0..SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(attempt(2, Some(76), "c"), Err(ErrorCode::Forbidden));
    }
    assert_eq!(attempt(2, Some(77), "c"), Err(ErrorCode::Forbidden), "the share is locked");
}

/// A directory with files of all kinds, including one with more chunks than one command imports.
fn sample_directory(driver: &mut MultiTenant<'_>) {
    driver.put(1, "d/empty", NewContent::Empty);
    driver.put_large(1, "d/large", &(1..=150).collect::<Vec<_>>());
    driver.put(1, "d/sub/one", with_copy(1, 5_001));
    driver.put(1, "d/sub/two", with_copy(200, 5_200));
    driver.put(1, "d0", with_copy(201, 5_201));
}

#[test]
fn large_import_resumes_in_batches() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    sample_directory(&mut driver);
    driver.share(1, share_of("d/", 1)).unwrap();
    let (full_totals, more) = driver.import(2, 1, "all").unwrap();
    assert_eq!((full_totals.files, full_totals.directories, full_totals.skipped, more), (4, 2, 0, false));
    // Import without a password, in batches of one.
    let (import, totals, more) = driver.import_by(3, 1, "all", None, 1).unwrap();
    assert!(more && totals.files == 0, "{totals:?}");
    let mut steps = 0;
    let import_result = loop {
        steps += 1;
        match driver.resume(3, import, 1).unwrap() {
            (totals, false) => break totals,
            // Only complete files are visible.
            (totals, true) => assert_eq!(
                driver.lists(3).iter().filter(|(path, ..)| !path.ends_with('/')).count(),
                totals.files as usize
            ),
        }
    };
    assert_eq!((import_result, steps > 6), (full_totals, true));
    assert_eq!(driver.lists(3), driver.lists(2));
    assert_eq!(driver.chunk_copy_ids(3, "all/large"), driver.chunk_copy_ids(2, "all/large"));
    // A client that missed the last reply can ask again. Other tenants cannot see the import.
    assert_eq!(driver.resume(3, import, 1), Ok((full_totals, false)));
    assert_eq!(driver.resume(2, import, 1), Err(ErrorCode::NotFound));

    // The owner keeps making changes. A file that is overwritten while its chunks are imported is left out.
    let (import, _, _) = driver.import_by(3, 1, "later", None, 2).unwrap();
    driver.resume(3, import, 1).unwrap();
    driver.put_large(1, "d/large", &(10..=100).collect::<Vec<_>>());
    driver.act(1, delete("d/sub/one", false)).unwrap();
    driver.put(3, "later/sub/two", without_copy(1));
    let mut progress = driver.resume(3, import, 1).unwrap();
    while progress.1 {
        progress = driver.resume(3, import, 1).unwrap();
    }
    assert_eq!(
        (progress.0.files, progress.0.skipped),
        (1, 2),
        "a file stored at the target during the import is kept"
    );
    assert_eq!(driver.chunk_copy_ids(3, "later/large"), Err(ErrorCode::NotFound));
    assert_eq!(
        driver.chunk_copy_ids(3, "later/sub/two").unwrap(),
        driver.chunk_copy_ids(3, "all/sub/one").unwrap()
    );

    // A revocation midway stops the import and revokes the files imported so far.
    let (import, _, _) = driver.import_by(3, 1, "never", None, 2).unwrap();
    driver.revoke(1, 1).unwrap();
    assert_eq!(driver.resume(3, import, 1), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(driver.chunk_copy_ids(3, "never/empty"), Err(ErrorCode::ShareWithdrawn));
    driver.sweep();
}

#[test]
fn share_is_ordered_against_writes_whatever_the_clock_shows() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    let now_ms = driver.wall_ms;
    driver.put(1, "d/before", with_copy(1, 100));
    driver.wall_ms = now_ms;
    driver.share(1, share_of("d/", 1)).unwrap();
    for (path, wall_ms) in [("d/same time", now_ms), ("d/slow clock/f", now_ms - 1_000)] {
        driver.wall_ms = wall_ms;
        driver.put(1, path, NewContent::Empty);
    }
    let totals = ImportTotals { files: 1, directories: 1, bytes: 101, skipped: 2 };
    assert_eq!(driver.import(2, 1, "in"), Ok((totals, false)));
}

#[test]
fn share_from_before_stamps_counts_from_its_creation_time() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open_at(&mut rows, 2, crate::schema::arrival::SINCE - 1);
    driver.put(1, "d/before", with_copy(1, 100));
    driver.wall_ms += 1;
    driver.share(1, share_of("d/", 1)).unwrap();
    driver.put(1, "d/same time", NewContent::Empty);
    let (replayed, _) = driver.import(2, 1, "old").unwrap();
    assert_eq!((replayed.files, replayed.skipped), (2, 0), "an old log replays as it was applied");

    driver.op(Op::ActivateVersion { version: STATE_VERSION });
    driver.wall_ms -= 1_000;
    driver.put(1, "d/backdated", NewContent::Empty);
    let totals = ImportTotals { files: 1, directories: 1, bytes: 101, skipped: 2 };
    assert_eq!(driver.import(2, 1, "new"), Ok((totals, false)));
}

#[test]
fn import_fails_when_a_file_replaces_one_of_its_directories() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "d/sub/a", with_copy(1, 100));
    driver.share(1, share_of("d/", 1)).unwrap();
    for (target, replaced) in [("one", "one"), ("two", "two/sub")] {
        let (import, totals, more) = driver.import_by(2, 1, target, None, 2).unwrap();
        assert_eq!((totals.files, more), (0, true));
        driver.act(2, delete(&format!("{replaced}/"), true)).unwrap();
        driver.put(2, replaced, NewContent::Empty);
        assert_eq!(driver.resume(2, import, FULL_BATCH), Err(ErrorCode::NotDirectory), "{replaced}");
    }
}

#[test]
fn import_stops_when_shared_directory_is_replaced() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "d/a", with_copy(1, 100));
    driver.put(1, "d/b", with_copy(2, 101));
    driver.share(1, share_of("d/", 1)).unwrap();
    let (import, totals, more) = driver.import_by(2, 1, "in", None, 2).unwrap();
    assert_eq!((totals.files, more), (1, true));
    // A new directory with the same name, which is not shared.
    driver.act(1, delete("d/", true)).unwrap();
    let (entry_id, directory_seed) = (EntryId::from_random(0x5000), 0x6000);
    let secret = PutFile { entry_id, directory_seed, ..put("d/b", with_copy(3, 102)) };
    driver.act(1, Action::PutFile(secret)).unwrap();
    assert_eq!(driver.resume(2, import, FULL_BATCH), Err(ErrorCode::NotFound));
    assert_eq!(driver.chunk_copy_ids(2, "in/b"), Err(ErrorCode::NotFound));
    assert!(driver.chunk_copy_ids(2, "in/a").is_ok(), "files already imported remain");
}

#[test]
fn import_replaces_damaged_copy_only_with_live_one() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    for (tenant, copy_id) in [(1, 100), (2, 200), (3, 300)] {
        driver.put(tenant, "f", with_copy(1, copy_id));
        driver.share(tenant, share_of("f", tenant)).unwrap();
    }
    for (tenant, copy_id) in [(1, 100), (2, 200)] {
        driver.act(tenant, report_damaged(1, copy_id)).unwrap();
    }
    driver.import(2, 1, "worse").unwrap();
    let counters = driver.counters();
    assert_eq!((counters.references, counters.delete_queue), (4, 0), "a damaged copy may be the only one");
    driver.import(2, 3, "better").unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "f"), Ok(vec![copy(300).id]));
    assert_eq!(driver.counters().delete_queue, 1);
}

#[test]
fn imports_survive_tenant_deletion() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    sample_directory(&mut driver);
    driver.share(1, share_of("d/", 1)).unwrap();
    // With `keep`, importers keep the file even after the share is revoked.
    driver.share(1, CreateShare { keep: true, ..share_of("d0", 2) }).unwrap();
    for tenant_number in [2, 3] {
        driver.import(tenant_number, 1, "in").unwrap();
        driver.import(tenant_number, 2, "kept").unwrap();
    }
    // Files imported with `keep` belong to the importer permanently, and can be shared onward.
    driver.share(2, share_of("kept", 3)).unwrap();
    driver.revoke(1, 2).unwrap();
    assert!(driver.chunk_copy_ids(2, "kept").is_ok());
    driver.share(1, share_of("d/sub/", 4)).unwrap();
    let large = driver.chunk_copy_ids(2, "in/large").unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(driver.import(2, 4, "late"), Err(ErrorCode::NotFound), "the share ends with its owner");
    driver.administer(Change::DeleteTenant { tenant: tenant_id(3) }).unwrap();
    driver.sweep();
    assert_eq!(driver.chunk_copy_ids(2, "in/large"), Ok(large));
    assert!(driver.chunk_copy_ids(2, "kept").is_ok() && driver.chunk_copy_ids(2, "in/sub/one").is_ok());
    // 150 chunks, two small files from the directory, and the kept file.
    assert_eq!(driver.counters().references, 153);
    // Nothing remains of the deleted tenants except audit records, usage records and the index of imports.
    let retained_families = [Family::AuditChain, Family::AuditRecord, Family::AuditExpiry, Family::UsageDay];
    let former_names = [Family::FormerName, Family::FormerNameOrder, Family::FormerNameExpiry];
    let retained_families =
        [&retained_families[..], &former_names, &[Family::SharedContent, Family::RemovedTenant]].concat();
    let leftover = dump(driver.engine).into_keys().find(|key| {
        !retained_families.iter().any(|family| *family as u8 == key[0])
            && [1, 3]
                .iter()
                .any(|tenant_number| key.windows(16).any(|part| part == tenant_id(*tenant_number).as_bytes()))
    });
    assert_eq!(leftover, None, "the deleted tenants must leave no rows");
}

/// Tenants store, remove, share, link, import, revoke and are deleted in random order, with merges and
/// garbage collection. Reads and counts must be exact, and only referenced data may remain at the end.
#[test]
fn random_shares_match_model() {
    for seed in 0..12 {
        println!("seed {seed}");
        run_sharing_history(&mut MemoryRows::new(), seed, 150);
    }
}

/// Simulates a remote database: counts round trips, and caches the rows already fetched.
struct RemoteRows<'r> {
    rows: &'r MemoryRows,
    cached_keys: RefCell<BTreeSet<Key>>,
    round_trips: Cell<usize>,
}

impl RemoteRows<'_> {
    fn count_round_trip(&self) {
        self.round_trips.set(self.round_trips.get() + 1);
    }
}

impl Rows for RemoteRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.cached_keys.borrow_mut().insert(key.to_vec()) {
            self.count_round_trip();
        }
        Rows::get(self.rows, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.count_round_trip();
        self.rows.walk(range, order, visit)
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.count_round_trip();
        self.cached_keys.borrow_mut().extend(keys);
        Ok(())
    }
}

/// An engine that reports the round trips of the last command.
#[derive(Default)]
struct RemoteEngine {
    rows: MemoryRows,
    round_trips: usize,
}

impl Engine for RemoteEngine {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        for proposal in proposals {
            let remote_rows = RemoteRows {
                rows: &self.rows,
                cached_keys: RefCell::default(),
                round_trips: Cell::default(),
            };
            apply(&mut Batch::over(&remote_rows), proposal).unwrap();
            self.round_trips = remote_rows.round_trips.get();
        }
        self.rows.apply(proposals)
    }

    fn read(&self, inspect: &mut dyn FnMut(&dyn Rows)) {
        inspect(&self.rows);
    }

    fn restart(&mut self, _crash: bool) {}
}

/// Commands are applied serially, so on PostgreSQL each round trip of an import delays all other commands.
#[test]
fn import_round_trips_are_independent_of_file_count() {
    let round_trips = |files: u64| {
        let mut remote = RemoteEngine::default();
        let mut driver = MultiTenant::open(&mut remote, 2);
        for content in 1..=files {
            driver.put(
                1,
                &format!("d/{}/{content}", content % 3),
                with_copy(content, 100 + u128::from(content)),
            );
        }
        driver.share(1, share_of("d/", 1)).unwrap();
        let (totals, more) = driver.import(2, 1, "all").unwrap();
        assert_eq!((totals.files, more), (files, false));
        remote.round_trips
    };
    assert_eq!(round_trips(10), round_trips(60));
}
