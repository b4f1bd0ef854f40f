//! The quotas of directories.

use hay_common::error::ErrorCode;
use hay_common::ids::EntryId;
use hay_metadata::buckets::DirectoryQuota;

use crate::command::{Action, Caller, Op, PutFile};
use crate::features::directory_quotas::{counting_tenants, quota_of};
use crate::limits::QUOTA_SCAN_ROWS_MAX;
use crate::model::multi_tenant::{MultiTenant, tenant_id, token};
use crate::model::quota_suite::{rename, run_quota_history, set_quota};
use crate::model::{delete, put, view, with_copy};
use crate::rows::MemoryRows;

/// Stores files of 100 bytes, without checking all rows after each.
fn fill(driver: &mut MultiTenant<'_>, directory: &str, count: u32) {
    for number in 0..count {
        let mut command = driver.command(delete("", false));
        let seed = u128::from(command.sequence) << 32;
        let file = put(&format!("{directory}{number}"), with_copy(0, seed));
        command.action = Action::PutFile(PutFile {
            entry_id: EntryId::from_random(seed),
            directory_seed: seed + 1,
            ..file
        });
        driver.op(Op::ClientInTree { tree: tenant_id(1), command });
    }
}

fn quota(driver: &MultiTenant<'_>, directory: &str) -> Option<DirectoryQuota> {
    view(driver.engine, |rows| quota_of(rows, Caller::new(token(1), None), directory).unwrap())
}

#[test]
fn counters_and_refusals_match_a_recount() {
    for seed in 0..if hay_simulated_disk::is_soak_run() { 200 } else { 10 } {
        run_quota_history(&mut MemoryRows::new(), seed, 300);
    }
}

#[test]
fn rename_does_not_evade_the_first_count() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    fill(&mut driver, "b/m/", QUOTA_SCAN_ROWS_MAX);
    fill(&mut driver, "b/z/", 5);
    driver.act(1, set_quota("b/", Some(1))).unwrap();
    assert_eq!(quota(&driver, "b/").unwrap().used_bytes, None);

    // The uncounted files move behind the cursor, some of them after the count has ended.
    driver.act(1, rename("b/z/", "b/a/", 1)).unwrap();
    driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 3 });
    while let [tenant] = view(driver.engine, |rows| counting_tenants(rows, 2).unwrap())[..] {
        driver.op(Op::CountQuota { tenant, rows: 2 });
    }
    driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 10 });
    assert_eq!(quota(&driver, "b/").unwrap().used_bytes, Some(100 * u64::from(QUOTA_SCAN_ROWS_MAX + 5)));
}

#[test]
fn only_a_large_rename_across_the_boundary_is_refused() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    for (directory, count) in [("p/q/large/", 5), ("free/large/", 5), ("free/small/", 2)] {
        fill(&mut driver, directory, count);
    }
    driver.act(1, set_quota("p/q/", Some(700))).unwrap();
    for (from, to, expected) in [
        ("free/large/", "p/q/in/", Err(ErrorCode::InvalidArgument)),
        ("p/q/large/", "free/out/", Err(ErrorCode::InvalidArgument)),
        ("p/q/", "p/other/", Err(ErrorCode::PreconditionFailed)),
        ("p/", "other/", Err(ErrorCode::PreconditionFailed)),
        ("free/small/", "p/q/small/", Ok(())),
        ("free/large/0", "p/q/file", Err(ErrorCode::QuotaExceeded)),
        ("p/q/large/", "p/q/moved/", Ok(())),
        ("free/large/", "p/moved/", Ok(())),
    ] {
        assert_eq!(driver.act(1, rename(from, to, 1)).map(drop), expected, "{from} to {to}");
    }
    assert_eq!(driver.act(1, set_quota("p/moved/", Some(1))), Err(ErrorCode::Overloaded));
}

#[test]
fn quotas_do_not_nest_and_end_with_their_directory() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    fill(&mut driver, "a/b/c/", 1);
    assert_eq!(driver.act(2, set_quota("a/b/", Some(1))), Err(ErrorCode::Forbidden));
    driver.act(1, set_quota("a/b/", Some(100))).unwrap();
    for (path, error) in [
        ("a/", ErrorCode::PreconditionFailed),
        ("a/b/c/", ErrorCode::PreconditionFailed),
        ("", ErrorCode::InvalidArgument),
        ("missing/", ErrorCode::NotFound),
    ] {
        assert_eq!(driver.act(1, set_quota(path, Some(1))), Err(error), "{path}");
    }
    driver.act(1, delete("a/b/", true)).unwrap();
    fill(&mut driver, "a/b/", 2);
    assert_eq!(quota(&driver, "a/b/"), None);
    driver.act(1, set_quota("a/", Some(1))).unwrap();
    assert_eq!(quota(&driver, "a/"), Some(DirectoryQuota { limit_bytes: 1, used_bytes: Some(200) }));
}
