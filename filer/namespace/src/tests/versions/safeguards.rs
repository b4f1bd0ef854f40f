//! Tests of the rules of version 22, and that version 21 behaves as before.

use hay_common::audit::Chain;
use hay_metadata::audit::directory_log;
use hay_metadata::caller::Connection;
use hay_metadata::leases::{LeaseAnswer, LeaseOp, LockRange, SetLocks};
use hay_metadata::permissions::GrantSelector;
use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
use hay_metadata::review::ReviewChange;
use hay_metadata::undo::{SavedList, Source};

use super::ownership::rename;
use super::*;
use crate::access::grant_list;
use crate::features::public_links::query::check as check_public_link;
use crate::model::link_suite::{link, revoke};
use crate::model::multi_tenant::with_error_code;
use crate::model::namespace_suite::file;
use crate::schema::keys::Family;
use crate::schema::leases::HoldingsRow;
use crate::tests::leases::edit;
use crate::tree::follow::resolve_write_target;

const LINK_END_MS: u64 = START_MS + 3_600_000;

/// Tenant 1 has the file `d/f` of 101 bytes, and grants tenant 2 `relation` on `d/`.
fn shared_at(rows: &mut MemoryRows, version: u8, relation: Relation) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 2);
    store(&mut driver, keys::log_time(), &LogTimeRow::new(START_MS, version));
    driver.act(1, file("d/f", 1)).unwrap();
    driver.act(1, grant("d/", 2, relation)).unwrap();
    driver
}

fn store(driver: &mut MultiTenant<'_>, key: Vec<u8>, row: &impl Row) {
    driver.op(Op::Load { rows: vec![(key, row.encode())] });
}

fn stored<R: Row>(driver: &MultiTenant<'_>, key: &[u8]) -> R {
    R::decode(dump(driver.engine).get(key).unwrap()).unwrap()
}

fn row_versions(driver: &MultiTenant<'_>, family: Family) -> Vec<u8> {
    dump(driver.engine).range(keys::all(family)).map(|(_, row)| row[0]).collect()
}

/// The logical and the exempt bytes of tenant 1.
fn used_bytes(driver: &MultiTenant<'_>) -> (u64, u64) {
    let usage: UsageRow = stored(driver, &keys::usage(tenant_id(1)));
    (usage.logical_bytes, usage.exempt_bytes)
}

/// A command of `tenant` in tree 1.
fn command_of(driver: &mut MultiTenant<'_>, tenant: u8, action: Action) -> Op {
    let command = ClientCommand { token: token(tenant), ..driver.command(action) };
    Op::ClientInTree { tree: tenant_id(1), command }
}

/// Acts in tree 1 without checking the invariants.
fn act_unchecked(driver: &mut MultiTenant<'_>, tenant: u8, action: Action) -> Result<(), ErrorCode> {
    let op = command_of(driver, tenant, action);
    let Reply::Client(result) = driver.op(op) else { panic!("wrong reply") };
    result.map(drop).map_err(|failure| failure.code)
}

#[test]
fn link_of_another_tenant_is_read_only_from_version_22() {
    for (version, expected) in [(21, Ok(())), (22, Err(ErrorCode::IsLink))] {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::EDITOR);
        driver.act(2, file("drop/g", 2)).unwrap();
        driver.act_in(2, 1, link(2, "drop", "d/out", 9)).unwrap();
        driver.op(Op::ActivateVersion { version: STATE_VERSION });
        let target = resolve_write_target(&rows, Caller::new(token(1), None), "d/out/new");
        assert_eq!(with_error_code(target).map(drop), expected, "version {version}");
    }
}

/// Gives the path `d/` to a new directory, and then opens public link 1.
fn open_after_replacement(driver: &mut MultiTenant<'_>, content: u64) -> Result<(), ErrorCode> {
    rename(driver, "d/", &format!("former-{content}/"));
    driver.act(1, file("d/f", content)).unwrap();
    open_public_link(driver)
}

fn open_public_link(driver: &MultiTenant<'_>) -> Result<(), ErrorCode> {
    let caller = Caller::new(token(1), None);
    view(driver.engine, |rows| with_error_code(check_public_link(rows, caller, 1, LINK_END_MS))).map(drop)
}

#[test]
fn upgrade_binds_a_public_link_or_suspends_it() {
    let gone = Err(ErrorCode::NotFound);
    // The version that creates the link, whether its directory is replaced before the upgrade, and the results.
    for (version, is_replaced, upgraded, resumed) in [
        (21, false, Ok(()), Ok(())),
        (21, true, gone, Ok(())),
        (22, false, Ok(()), Ok(())),
        (22, true, gone, gone),
    ] {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::VIEWER);
        let method = PresignedMethod::Download;
        let event =
            PresignedEvent { id: 1, path: "d/f".into(), method, expires_ms: LINK_END_MS, is_use: false };
        driver.act(1, Action::CreatePublicLink { event, label: String::new(), idempotency: None }).unwrap();
        assert_eq!(row_versions(&driver, Family::PublicLink), [version - 19]);
        if is_replaced {
            assert_eq!(open_after_replacement(&mut driver, 2), resumed, "version {version}");
        }
        driver.op(Op::ActivateVersion { version: STATE_VERSION });
        assert_eq!(open_public_link(&driver), upgraded, "version {version}");

        let answer = act_unchecked(&mut driver, 1, Action::Review(ReviewChange::ResumePublicLink { id: 1 }));
        assert_eq!(answer.is_ok(), resumed.is_ok(), "version {version}");
        assert_eq!(open_public_link(&driver), resumed, "version {version}");
        assert_eq!(open_after_replacement(&mut driver, 3), gone);
    }
}

#[test]
fn upgrade_compares_times_if_the_audit_log_lacks_the_creation_of_a_link() {
    let unchanged: fn(&mut MultiTenant<'_>) = |_| {};
    let new_file: fn(&mut MultiTenant<'_>) = |driver| {
        rename(driver, "d/f", "d/former");
        driver.act(1, file("d/f", 3)).unwrap();
    };
    let new_directory: fn(&mut MultiTenant<'_>) = |driver| open_after_replacement(driver, 3).unwrap();
    let older_directory: fn(&mut MultiTenant<'_>) = |driver| {
        rename(driver, "d/", "former/");
        rename(driver, "older/", "d/");
    };
    let (download, upload) = (PresignedMethod::Download, PresignedMethod::Upload);
    let cases = [
        (download, "d/f", unchanged, true),
        (download, "d/f", new_file, false),
        (download, "d/f", older_directory, false),
        (download, "d/", new_file, true),
        (download, "d/", new_directory, false),
        (download, "d/", older_directory, false),
        (download, "", new_directory, true),
        (upload, "d/f", new_file, true),
        (upload, "d/f", new_directory, false),
        (upload, "missing/f", unchanged, false),
    ];
    for (case, (method, path, change, is_bound)) in cases.into_iter().enumerate() {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, 21, Relation::VIEWER);
        driver.act(1, file("older/f", 2)).unwrap();
        let event =
            PresignedEvent { id: 1, path: path.into(), method, expires_ms: LINK_END_MS, is_use: false };
        driver.act(1, Action::CreatePublicLink { event, label: String::new(), idempotency: None }).unwrap();
        driver.wall_ms += 1_000;
        change(&mut driver);
        driver.op(Op::Tick);
        driver.op(Op::ExpireAudit { kept_ms: 0, max: 1_000 });
        assert_eq!(row_versions(&driver, Family::AuditRecord), [0_u8; 0]);

        driver.op(Op::ActivateVersion { version: STATE_VERSION });
        assert_eq!(open_public_link(&driver).is_ok(), is_bound, "case {case}");
        act_unchecked(&mut driver, 1, Action::Review(ReviewChange::ResumePublicLink { id: 1 })).unwrap();
        assert_eq!(open_public_link(&driver), Ok(()), "case {case}");
    }
}

#[test]
fn delete_through_a_link_is_kept_for_a_day_from_version_22() {
    let day_ms = 24 * 3_600_000;
    for (version, elapsed_ms, items, exempt_bytes) in
        [(21, 0, 0, 0), (22, day_ms - 1, 1, 101), (22, day_ms + 1, 0, 0)]
    {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::EDITOR);
        let op = Box::new(command_of(&mut driver, 2, delete("d/f", false)));
        driver.op(Op::WithOptions { options: edit(), suggested_type: None, op });
        driver.wall_ms += elapsed_ms;
        store(&mut driver, keys::log_time(), &LogTimeRow::new(START_MS + elapsed_ms, version));
        while driver.sweep_saved(100, true) {}
        assert_eq!(driver.saved(1, SavedList::Trash).len(), items, "version {version} after {elapsed_ms} ms");
        assert_eq!(used_bytes(&driver), (0, exempt_bytes));
        assert_eq!(driver.counters().references, items as u64);
    }
}

fn hold(path: &str, holder: u64) -> Action {
    Action::Lease(LeaseOp::Hold { path: path.into(), holder, if_match: None })
}

fn exclusive_lock(driver: &MultiTenant<'_>) -> Action {
    let entry: EntryRow = stored(driver, &keys::entry(tenant_id(1), b"d/f"));
    Action::Lease(LeaseOp::SetLocks(SetLocks {
        path: "d/f".into(),
        entry: entry.id,
        holder: 1,
        sequence: 0,
        ranges: vec![LockRange { first: 0, last: 9, is_exclusive: true }],
        is_removed: false,
        is_dry_run: false,
    }))
}

#[test]
fn revoked_lock_yields_from_version_22() {
    for (version, row_version, yields) in [(21, 1, false), (22, 2, true)] {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::EDITOR);
        let lock = exclusive_lock(&driver);
        driver.act_in(2, 1, lock.clone()).unwrap();
        assert_eq!(row_versions(&driver, Family::Lease), [row_version]);
        driver.act(1, revoke("d/", 2)).unwrap();
        assert_eq!(driver.act(1, lock).unwrap() == Answer::Lease(LeaseAnswer::Done), yields);
    }
}

#[test]
fn revocation_frees_a_viewers_open_file_from_version_22() {
    for (version, row_version, remaining_bytes) in [(21, 2, 101), (22, 3, 0)] {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::VIEWER);
        driver.act_in(2, 1, hold("d/f", 1)).unwrap();
        driver.act(1, delete("d/f", false)).unwrap();
        driver.act_in(2, 1, hold(&Source::Handle(1).address("d/f"), 1)).unwrap();
        assert_eq!(row_versions(&driver, Family::SavedSet), [row_version]);
        assert_eq!(used_bytes(&driver), (101, 0));
        driver.act(1, revoke("d/", 2)).unwrap();
        assert_eq!(used_bytes(&driver), (remaining_bytes, 0), "version {version}");
    }
}

#[test]
fn grantee_has_a_limited_number_of_leases() {
    let mut rows = MemoryRows::new();
    let mut driver = shared_at(&mut rows, STATE_VERSION, Relation::EDITOR);
    driver.act_in(2, 1, hold("d/f", 1)).unwrap();
    let (key, row) = rows_of::<HoldingsRow>(&dump(driver.engine), Family::Holdings).remove(0);
    store(&mut driver, key, &HoldingsRow { handles: LEASES_PER_PRINCIPAL_MAX - 1, ..row });
    let lock = exclusive_lock(&driver);
    for (case, tenant, action, expected) in [
        ("the last handle", 2, hold("d/f", 2), Ok(())),
        ("one too many", 2, hold("d/f", 3), Err(ErrorCode::TooLarge)),
        ("a renewal", 2, hold("d/f", 2), Ok(())),
        ("the owner", 1, hold("d/f", 3), Ok(())),
        ("a lock", 2, lock, Ok(())),
        ("a close", 2, Action::Lease(LeaseOp::CloseHandle { id: 1, holder: 1 }), Ok(())),
        ("after the close", 2, hold("d/f", 3), Ok(())),
    ] {
        assert_eq!(act_unchecked(&mut driver, tenant, action), expected, "{case}");
    }
}

#[test]
fn changes_have_the_clients_address_from_version_22() {
    let connection = Connection { peer: [192u8, 0, 2, 7].into(), is_tls: false };
    for (version, expected) in [(21, None), (22, Some(connection.peer))] {
        let mut rows = MemoryRows::new();
        let mut driver = shared_at(&mut rows, version, Relation::EDITOR);
        let op = Box::new(command_of(&mut driver, 2, delete("d/f", false)));
        driver.op(Op::Detailed(Details { md5: None, connection: Some(connection) }, op));
        let changes = rows_of::<ChangeRow>(&rows, Family::Change);
        assert_eq!(changes.iter().find_map(|(_, change)| change.client_address), expected);
    }
}

/// `d/` is audited. First tenant 2 and then tenant 1 have deleted a file there.
fn audited_at(rows: &mut MemoryRows, version: u8) -> MultiTenant<'_> {
    let mut driver = shared_at(rows, version, Relation::EDITOR);
    driver
        .administer(Change::AuditDirectory { tenant: tenant_id(1), path: "d/".into(), is_on: true })
        .unwrap();
    for tenant in [2, 1] {
        driver.put(1, "d/g", NewContent::Empty);
        driver.act_in(tenant, 1, delete("d/g", false)).unwrap();
    }
    driver
}

fn changes_in(log: TenantId) -> Chain {
    Chain { tenant: log, stream: Stream::CrossTenantChanges }
}

#[test]
fn audited_directory_evicts_only_its_own_records_from_version_22() {
    for (version, log, is_kept) in [(21, tenant_id(1), false), (22, directory_log(tenant_id(1)), true)] {
        let mut rows = MemoryRows::new();
        let mut driver = audited_at(&mut rows, version);
        let key = keys::audit_chain(changes_in(log));
        let mut full: AuditChainRow = stored(&driver, &key);
        full.head.number = full.dropped.number + u64::from(AUDIT_CROSS_TENANT_KEPT_MAX);
        store(&mut driver, key, &full);
        driver.act(1, delete("d/f", false)).unwrap();
        assert!(!rows.contains_key(&keys::audit_record(changes_in(log), full.dropped.number + 1)));
        assert_eq!(rows.contains_key(&keys::audit_record(changes_in(tenant_id(1)), 1)), is_kept);
    }
}

#[test]
fn both_audit_chains_expire_and_end_with_their_tenant() {
    let logs = [tenant_id(1), directory_log(tenant_id(1))];
    let expire = Op::ExpireAudit { kept_ms: 0, max: 1_000 };
    for retained in [0, 1] {
        let mut rows = MemoryRows::new();
        let mut driver = audited_at(&mut rows, STATE_VERSION);
        if retained == 0 {
            driver.op(expire.clone());
        }
        let chains = view(driver.engine, |rows| verified_audit_log(rows, 0));
        assert_eq!(logs.map(|log| chains[&changes_in(log)].as_ref().unwrap().len()), [retained; 2]);
        driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
        driver.sweep();
        driver.op(expire.clone());
        assert_eq!(logs.map(|log| rows.range(keys::audit_chains(log)).count()), [0; 2]);
    }
}

#[test]
fn pages_list_each_moved_grant_once() {
    let mut rows = MemoryRows::new();
    let mut driver = shared_at(&mut rows, STATE_VERSION, Relation::VIEWER);
    let mut expected = vec!["moved/".to_owned()];
    for number in 1..=GRANTS_LISTED_MAX {
        let path = format!("d/{number}");
        let entry_id = EntryId::from_random((number as u128) << 32);
        let request = PutFile { entry_id, ..put(&path, NewContent::Empty) };
        act_unchecked(&mut driver, 1, Action::PutFile(request)).unwrap();
        act_unchecked(&mut driver, 1, grant(&path, 2, Relation::EDITOR)).unwrap();
        expected.push(format!("moved/{number}"));
    }
    rename(&mut driver, "d/", "moved/");

    let mut pages = Vec::new();
    let mut cursor = Some(Vec::new());
    while let Some(after) = cursor {
        let (page, next) =
            grant_list::list(&rows, Caller::new(token(1), None), &GrantSelector::All(after)).unwrap();
        pages.push(page);
        assert!(pages.len() < 10, "the listing does not end");
        cursor = next;
    }
    assert!(pages.len() > 2, "the grants and the search for their entries must each need a cursor");
    let mut listed: Vec<String> = pages.into_iter().flatten().map(|info| info.path).collect();
    listed.sort();
    expected.sort();
    assert_eq!(listed, expected);
}
