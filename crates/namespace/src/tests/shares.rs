//! Tests of shares: who may import, how often, and what remains after a tenant is deleted.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::ShareId;

use super::*;
use crate::apply::apply;
use crate::model::market::{Market, of, share_id, share_of, tenants_share};
use crate::model::trade::trades;
use crate::rows::{Batch, Order, Rows, RowsError, Visit};
use crate::schema::keys::{Family, Key};
use crate::schema::shares::{self, Allowed, ImportSums, ShareRow};
use crate::shares::query::list;
use crate::shares::{CreateShare, Sharing, SharingChange};

const ALL: u32 = IMPORT_AT_ONCE_MAX;

fn one_file(bytes: u64) -> ImportSums {
    ImportSums { files: 1, directories: 0, bytes, left_out: 0 }
}

#[test]
fn what_is_imported_is_the_importers_until_it_is_taken_back() {
    tenants_share(&mut MemoryRows::new());
}

#[test]
fn a_reference_opens_what_it_says_and_no_more() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.put(1, "f", with_copy(1, 100));
    market.put(1, "d/g", with_copy(2, 101));
    for (path, refused) in [
        ("", ErrorCode::InvalidPath),
        ("nothing", ErrorCode::NotFound),
        ("f/", ErrorCode::NotDirectory),
        ("d", ErrorCode::IsDirectory),
    ] {
        assert_eq!(market.share(1, share_of(path, 9)), Err(refused), "{path:?}");
    }
    let soon = market.wall_ms + 5_000;
    market.share(1, CreateShare { max_imports: Some(2), ..share_of("f", 1) }).unwrap();
    market.share(1, CreateShare { expires_ms: Some(soon), ..share_of("f", 2) }).unwrap();
    let named = ["nobody".to_owned(), of(3).to_string()];
    market.share(1, CreateShare { allowed: named.to_vec(), ..share_of("f", 3) }).unwrap();
    assert_eq!(market.share(1, share_of("f", 3)), Err(ErrorCode::AlreadyExists), "the reference is in use");

    assert_eq!(market.import(1, 1, "own"), Err(ErrorCode::InvalidArgument));
    assert_eq!(market.import(2, 7, "a"), Err(ErrorCode::NotFound));
    market.put(2, "there", NewContent::Empty);
    market.put(2, "dir/there", NewContent::Empty);
    for (target, refused) in [
        ("there", ErrorCode::AlreadyExists),
        ("dir", ErrorCode::AlreadyExists),
        ("dir/", ErrorCode::AlreadyExists),
        ("there/below", ErrorCode::NotDirectory),
        ("", ErrorCode::InvalidPath),
        ("a/../b", ErrorCode::InvalidPath),
    ] {
        assert_eq!(market.import(2, 1, target), Err(refused), "{target:?}");
    }
    // Refused imports did not count against the limit.
    assert_eq!(market.import(2, 1, "a"), Ok((one_file(101), false)));
    assert_eq!(market.import(3, 1, "a/"), Ok((one_file(101), false)));
    assert_eq!(market.import(3, 1, "b"), Err(ErrorCode::ShareEnded));

    assert_eq!(market.import(2, 2, "b"), Ok((one_file(101), false)));
    market.wall_ms = soon;
    assert_eq!(market.import(2, 2, "c"), Err(ErrorCode::ShareEnded));
    assert!(market.reads(2, "b").is_ok(), "what was imported in time stays");

    assert_eq!(market.import(2, 3, "c"), Err(ErrorCode::Forbidden));
    assert_eq!(market.import(3, 3, "c"), Ok((one_file(101), false)));
    // A recipient name that was unknown does not admit a tenant that takes it later.
    let (name, tenant) = ("nobody".to_owned(), of(4));
    market.administer(Change::CreateTenant { name, tenant, root: EntryId::from_random(4) }).unwrap();
    let (name, principal) = ("key".to_owned(), PrincipalId::from_random(4));
    let (token, access) = (TokenHash([104; 32]), Access::Write);
    market.administer(Change::CreateKey { tenant, name, principal, token, access }).unwrap();
    assert_eq!(market.import(4, 3, "c"), Err(ErrorCode::Forbidden));

    // A revocable file cannot be shared onward.
    assert_eq!(market.share(2, share_of("a", 9)), Err(ErrorCode::Forbidden));
    let caller = Caller { token: TokenHash([101; 32]), tree: None };
    let page = |after, limit| {
        let (shares, more) = view(market.engine, |rows| list(rows, caller, after, limit).unwrap());
        (shares.into_iter().map(|(id, row)| (id, row.imports)).collect::<Vec<_>>(), more)
    };
    assert_eq!(page(None, 2), (vec![(share_id(1), 2), (share_id(2), 1)], true));
    assert_eq!(page(Some(share_id(2)), 2), (vec![(share_id(3), 1)], false));
}

/// Log time follows the clock in steps, and can lag by weeks after downtime of all filers or a restore from
/// backup.
#[test]
fn a_reference_that_has_expired_does_not_hold_again_after_a_standstill() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.put(1, "f", with_copy(1, 100));
    let lead_ms = LOG_TIME_LEAD_MAX.as_millis() as u64;
    let end = Some(market.wall_ms + 2 * lead_ms);
    market.share(1, CreateShare { expires_ms: end, ..share_of("f", 1) }).unwrap();
    assert_eq!(market.import(2, 1, "a"), Ok((one_file(101), false)));
    market.wall_ms += 3 * lead_ms;
    assert_eq!(market.import(2, 1, "b"), Err(ErrorCode::ShareEnded));
}

/// Creating a share scans all of the tenant's shares while other commands wait.
#[test]
fn shares_that_name_many_tenants_are_fewer() {
    let mut world = World::new();
    world.op(Op::AgreeOn { version: STATE_VERSION });
    world.put("f", NewContent::Empty).unwrap();
    let share = |world: &mut World, n| {
        let change = SharingChange::Create(share_of("f", n));
        world.act(Action::Sharing(Sharing { change, idempotency: None })).map(drop)
    };
    share(&mut world, 1).unwrap();
    let mut row = ShareRow::decode(&world.rows[&shares::share(tenant(), share_id(1))]).unwrap();
    row.allowed = vec![Allowed { name: "n".repeat(SEGMENT_BYTES_MAX), tenant: None }; SHARE_TENANTS_MAX];
    let row = row.encode();
    let count = SHARES_BYTES_MAX / row.len();
    assert!(count < SHARES_PER_TENANT_MAX / 10);
    for n in 0..=count {
        if n == count / 2 {
            share(&mut world, 2).unwrap();
        }
        let key = shares::share(tenant(), ShareId::from_random(n as u128 + 1));
        world.rows.insert(key, row.clone());
    }
    assert_eq!(share(&mut world, 3), Err(ErrorCode::TooLarge));
}

#[test]
fn wrong_passwords_are_counted() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.put(1, "f", with_copy(1, 100));
    for n in [1, 2] {
        let password = Some(crate::schema::shares::Hidden([77; 32]));
        market.share(1, CreateShare { password, ..share_of("f", n) }).unwrap();
    }
    let mut attempt = |share, password: Option<u8>, target: &str| {
        market.import_by(2, share, target, (password, ALL)).map(|(_, sums, _)| sums)
    };
    for _ in 0..2 * SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(attempt(1, None, "a"), Err(ErrorCode::Forbidden), "none is no try");
    }
    for _ in 1..SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(attempt(1, Some(76), "a"), Err(ErrorCode::Forbidden));
    }
    assert_eq!(attempt(1, Some(77), "a"), Ok(one_file(101)), "the last try");
    // Only consecutive failures count: the right password resets the counter.
    assert_eq!(attempt(1, Some(76), "b"), Err(ErrorCode::Forbidden));
    assert_eq!(attempt(1, Some(77), "b"), Ok(one_file(101)));
    for _ in 0..SHARE_WRONG_PASSWORDS_MAX {
        assert_eq!(attempt(2, Some(76), "c"), Err(ErrorCode::Forbidden));
    }
    assert_eq!(attempt(2, Some(77), "c"), Err(ErrorCode::Forbidden), "too late");
}

/// A directory with files of all kinds, including one with more chunks than one command imports.
fn a_folder(market: &mut Market<'_>) {
    market.put(1, "d/empty", NewContent::Empty);
    market.put_large(1, "d/large", &(1..=150).collect::<Vec<_>>());
    market.put(1, "d/sub/one", with_copy(1, 5_001));
    market.put(1, "d/sub/two", with_copy(200, 5_200));
    market.put(1, "d0", with_copy(201, 5_201));
}

#[test]
fn a_large_import_comes_in_pieces_and_goes_on_where_it_stood() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    a_folder(&mut market);
    market.share(1, share_of("d/", 1)).unwrap();
    let (whole, more) = market.import(2, 1, "all").unwrap();
    assert_eq!((whole.files, whole.directories, whole.left_out, more), (4, 2, 0, false));
    let (import, sums, more) = market.import_by(3, 1, "all", (None, 1)).unwrap();
    assert!(more && sums.files == 0, "{sums:?}");
    let mut steps = 0;
    let came = loop {
        steps += 1;
        match market.go_on(3, import, 1).unwrap() {
            (sums, false) => break sums,
            // Only complete files are visible.
            (sums, true) => assert_eq!(
                market.lists(3).iter().filter(|(path, ..)| !path.ends_with('/')).count(),
                sums.files as usize
            ),
        }
    };
    assert_eq!((came, steps > 6), (whole, true));
    assert_eq!(market.lists(3), market.lists(2));
    assert_eq!(market.reads(3, "all/large"), market.reads(2, "all/large"));
    // A client that missed the last reply can ask again. Other tenants cannot see the import.
    assert_eq!(market.go_on(3, import, 1), Ok((whole, false)));
    assert_eq!(market.go_on(2, import, 1), Err(ErrorCode::NotFound));

    // The owner keeps making changes. Each file is imported in the state that it has when the import reaches
    // it.
    let (import, _, _) = market.import_by(3, 1, "later", (None, 2)).unwrap();
    market.go_on(3, import, 1).unwrap();
    market.put_large(1, "d/large", &(10..=100).collect::<Vec<_>>());
    market.act(1, delete("d/sub/one", false)).unwrap();
    market.put(3, "later/sub/two", without_copy(1));
    let mut last = market.go_on(3, import, 1).unwrap();
    while last.1 {
        last = market.go_on(3, import, 1).unwrap();
    }
    assert_eq!((last.0.files, last.0.left_out), (2, 1), "what was stored there meanwhile stays");
    assert_eq!(market.reads(3, "later/large"), market.reads(1, "d/large"));
    assert_eq!(market.reads(3, "later/sub/two").unwrap(), market.reads(3, "all/sub/one").unwrap());

    // A revocation midway stops the import and revokes the files imported so far.
    let (import, _, _) = market.import_by(3, 1, "never", (None, 2)).unwrap();
    market.revoke(1, 1).unwrap();
    assert_eq!(market.go_on(3, import, 1), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(market.reads(3, "never/empty"), Err(ErrorCode::ShareWithdrawn));
    market.sweep();
}

#[test]
fn what_takes_the_place_of_a_shared_folder_does_not_come_with_an_import_of_it() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.put(1, "d/a", with_copy(1, 100));
    market.put(1, "d/b", with_copy(2, 101));
    market.share(1, share_of("d/", 1)).unwrap();
    let (import, sums, more) = market.import_by(2, 1, "in", (None, 2)).unwrap();
    assert_eq!((sums.files, more), (1, true));
    // A new directory with the same name, which is not shared.
    market.act(1, delete("d/", true)).unwrap();
    let (entry_id, directory_seed) = (EntryId::from_random(0x5000), 0x6000);
    let secret = PutFile { entry_id, directory_seed, ..put("d/b", with_copy(3, 102)) };
    market.act(1, Action::PutFile(secret)).unwrap();
    assert_eq!(market.go_on(2, import, ALL), Err(ErrorCode::NotFound));
    assert_eq!(market.reads(2, "in/b"), Err(ErrorCode::NotFound));
    assert!(market.reads(2, "in/a").is_ok(), "what has come stays");
}

#[test]
fn a_damaged_copy_gives_way_only_to_one_that_may_be_relied_on() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    for (n, id) in [(1, 100), (2, 200), (3, 300)] {
        market.put(n, "f", with_copy(1, id));
        market.share(n, share_of("f", n)).unwrap();
    }
    for (n, id) in [(1, 100), (2, 200)] {
        market.act(n, report(1, id)).unwrap();
    }
    market.import(2, 1, "worse").unwrap();
    let counters = market.counters();
    assert_eq!((counters.references, counters.delete_queue), (4, 0), "it may be all there is");
    market.import(2, 3, "better").unwrap();
    assert_eq!(market.reads(2, "f"), Ok(vec![copy(300).id]));
    assert_eq!(market.counters().delete_queue, 1);
}

#[test]
fn who_is_deleted_leaves_others_what_they_have() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    a_folder(&mut market);
    market.share(1, share_of("d/", 1)).unwrap();
    market.share(1, CreateShare { keep: true, ..share_of("d0", 2) }).unwrap();
    for n in [2, 3] {
        market.import(n, 1, "in").unwrap();
        market.import(n, 2, "kept").unwrap();
    }
    // Files imported with `keep` belong to the importer permanently, and can be shared onward.
    market.share(2, share_of("kept", 3)).unwrap();
    market.revoke(1, 2).unwrap();
    assert!(market.reads(2, "kept").is_ok());
    market.share(1, share_of("d/sub/", 4)).unwrap();
    let large = market.reads(2, "in/large").unwrap();
    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    assert_eq!(market.import(2, 4, "late"), Err(ErrorCode::NotFound), "over with its owner");
    market.administer(Change::DeleteTenant { tenant: of(3) }).unwrap();
    market.sweep();
    assert_eq!(market.reads(2, "in/large"), Ok(large));
    assert!(market.reads(2, "kept").is_ok() && market.reads(2, "in/sub/one").is_ok());
    // 150 chunks, two small files from the directory, and the kept file.
    assert_eq!(market.counters().references, 153);
    // Nothing remains of the deleted tenants except audit records, usage records and the index of imports.
    let told = [Family::AuditChain, Family::AuditRecord, Family::AuditExpiry, Family::UsageDay];
    let told = [&told[..], &[Family::SharedContent]].concat();
    let left = dump(market.engine).into_keys().find(|key| {
        !told.iter().any(|family| *family as u8 == key[0])
            && [1, 3].iter().any(|n| key.windows(16).any(|part| part == of(*n).as_bytes()))
    });
    assert_eq!(left, None, "something is left of them");
}

/// Tenants store, remove, share, link, import, revoke and are deleted in random order, with merges and
/// garbage collection. Reads and counts must be exact, and only referenced data may remain at the end.
#[test]
fn random_shares_agree_with_a_reference() {
    for seed in 0..12 {
        println!("seed {seed}");
        trades(&mut MemoryRows::new(), seed, 150);
    }
}

/// Simulates a remote database: counts round trips, and caches the rows already fetched.
struct Asked<'r> {
    rows: &'r MemoryRows,
    known: RefCell<BTreeSet<Key>>,
    questions: Cell<usize>,
}

impl Asked<'_> {
    fn ask(&self) {
        self.questions.set(self.questions.get() + 1);
    }
}

impl Rows for Asked<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.known.borrow_mut().insert(key.to_vec()) {
            self.ask();
        }
        Rows::get(self.rows, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.ask();
        self.rows.walk(range, order, visit)
    }

    fn look_ahead(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.ask();
        self.known.borrow_mut().extend(keys);
        Ok(())
    }
}

/// An engine that reports the round trips of the last command.
#[derive(Default)]
struct Far {
    rows: MemoryRows,
    questions: usize,
}

impl Engine for Far {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        for proposal in proposals {
            let asked = Asked { rows: &self.rows, known: RefCell::default(), questions: Cell::default() };
            apply(&mut Batch::over(&asked), proposal).unwrap();
            self.questions = asked.questions.get();
        }
        self.rows.apply(proposals)
    }

    fn read(&self, look: &mut dyn FnMut(&dyn Rows)) {
        look(&self.rows);
    }

    fn restart(&mut self, _crash: bool) {}
}

/// On PostgreSQL, all other commands wait for an import.
#[test]
fn an_import_asks_no_more_often_however_many_files_come() {
    let questions = |files: u64| {
        let mut far = Far::default();
        let mut market = Market::open(&mut far, 2);
        for n in 1..=files {
            market.put(1, &format!("d/{}/{n}", n % 3), with_copy(n, 100 + u128::from(n)));
        }
        market.share(1, share_of("d/", 1)).unwrap();
        let (sums, more) = market.import(2, 1, "all").unwrap();
        assert_eq!((sums.files, more), (files, false));
        far.questions
    };
    assert_eq!(questions(10), questions(60));
}
