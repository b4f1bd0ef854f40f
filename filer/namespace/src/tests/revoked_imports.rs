//! The list of imported contents omits revoked shares, also for rows that do not name their shares.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `share_of(path, share_number)`
//! describes a share, and `driver.import(tenant, share_number, target)` imports it.

use crate::command::{Caller, Op};
use crate::features::charging::shared::{SharedQuery, contents};
use crate::features::shares::CreateShare;
use crate::limits::IMPORT_SOURCES_MAX;
use crate::model::multi_tenant::{MultiTenant, code as with_error_code, share_of, tenant_id, token};
use crate::model::{chunk, view, with_copy};
use crate::rows::MemoryRows;
use crate::schema::charging::ShareType::{Explicit, Public};
use crate::schema::charging::{ImportedRow, ShareType, Side};
use crate::schema::keys::{self, Family};
use crate::schema::values::Row;

/// Selects the contents that the calling tenant has imported from other tenants.
const IMPORTED_FROM_OTHERS: Side = Side::From;
/// Selects the calling tenant's contents that other tenants have imported.
const SHARED_TO_OTHERS: Side = Side::To;

/// Lists a tenant's shared contents as (content number, share type), fetching one per page.
fn list_contents(driver: &MultiTenant<'_>, tenant: u8, side: Side) -> Vec<(u8, ShareType)> {
    let mut request = SharedQuery { side, hash: None, after: Vec::new(), limit: 1 };
    let (caller, mut all_pages) = (Caller::new(token(tenant), None), Vec::new());
    loop {
        let (found, next) =
            view(driver.engine, |rows| with_error_code(contents(rows, caller, &request))).unwrap();
        // Byte 7 of a test hash is the content number.
        all_pages.extend(found.iter().map(|listed| (listed.hash.0[7], listed.row.share_type)));
        let Some(next) = next else { return all_pages };
        request.after = next;
    }
}

/// Rewrites the rows of imported contents as an earlier release wrote them: without `sources`, the list of
/// shares through which a content was imported.
fn strip_share_lists(driver: &mut MultiTenant<'_>) {
    let all_rows = crate::model::dump(driver.engine);
    let legacy_row =
        |value: &[u8]| ImportedRow { sources: Vec::new(), ..ImportedRow::decode(value).unwrap() }.encode();
    let rows =
        all_rows.range(keys::all(Family::SharedContent)).map(|(key, value)| (key.clone(), legacy_row(value)));
    driver.op(Op::Load { rows: rows.collect() });
}

#[test]
fn contents_of_revoked_shares_are_not_listed() {
    for has_legacy_rows in [false, true] {
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 3);
        driver.put(1, "small", with_copy(1, 101));
        driver.put_large(1, "large", &[2, 3]);
        driver.put(1, "kept", with_copy(4, 104));
        driver.put(1, "open", with_copy(5, 105));
        driver.put(2, "equal bytes", with_copy(1, 201));
        for (share, path) in [(1, "small"), (2, "large"), (3, "kept"), (4, "open")] {
            // With `keep`, the importer keeps the file even after the share is revoked.
            driver.share(1, CreateShare { keep: path == "kept", ..share_of(path, share) }).unwrap();
            driver.import(2, share, path).unwrap();
        }
        if has_legacy_rows {
            strip_share_lists(&mut driver);
        }
        // The importer (tenant 2) and the owner (tenant 1) list the same contents.
        let assert_both_sides = |driver: &MultiTenant<'_>, expected: &[u8]| {
            let expected: Vec<_> = expected.iter().map(|content| (*content, Public)).collect();
            assert_eq!(
                list_contents(driver, 2, IMPORTED_FROM_OTHERS),
                expected,
                "old rows: {has_legacy_rows}"
            );
            assert_eq!(list_contents(driver, 1, SHARED_TO_OTHERS), expected, "old rows: {has_legacy_rows}");
            assert_eq!(
                list_contents(driver, 3, IMPORTED_FROM_OTHERS),
                [],
                "public shares that it has not imported"
            );
        };
        assert_both_sides(&driver, &[1, 2, 3, 4, 5]);
        (1..=3).for_each(|share| driver.revoke(1, share).unwrap());
        assert_both_sides(&driver, &[4, 5]);
        driver.share(1, share_of("small", 5)).unwrap();
        assert_both_sides(&driver, &[4, 5]);
        driver.import(2, 5, "again").unwrap();
        assert_both_sides(&driver, &[1, 4, 5]);
        driver.revoke(1, 5).unwrap();
        assert_both_sides(&driver, &[4, 5]);
    }
}

#[test]
fn content_is_listed_until_last_share_is_revoked() {
    for share_count in [2, IMPORT_SOURCES_MAX as u8 + 2] {
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 2);
        driver.put(1, "f", with_copy(1, 101));
        for share in 1..=share_count {
            driver.share(1, share_of("f", share)).unwrap();
            driver.import(2, share, &format!("f{share}")).unwrap();
        }
        for share in 1..=share_count {
            assert_eq!(
                list_contents(&driver, 2, IMPORTED_FROM_OTHERS),
                [(1, Public)],
                "{share} of {share_count}"
            );
            driver.revoke(1, share).unwrap();
        }
        assert_eq!(list_contents(&driver, 2, IMPORTED_FROM_OTHERS), []);
    }
}

#[test]
fn new_import_replaces_revoked_share() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    for owner in [1, 3] {
        driver.put(owner, "f", with_copy(1, owner.into()));
    }
    driver.share(1, share_of("f", 1)).unwrap();
    driver.share(1, CreateShare { allowed: vec!["t2".to_owned()], ..share_of("f", 2) }).unwrap();
    driver.share(3, share_of("f", 3)).unwrap();
    driver.import(2, 1, "a").unwrap();
    driver.import(2, 2, "b").unwrap();
    // Once the public share is revoked, the share with a recipient list (`Explicit`) is reported.
    driver.revoke(1, 1).unwrap();
    assert_eq!(list_contents(&driver, 2, IMPORTED_FROM_OTHERS), [(1, Explicit)]);
    driver.revoke(1, 2).unwrap();
    driver.import(2, 3, "c").unwrap();
    let request =
        SharedQuery { side: IMPORTED_FROM_OTHERS, hash: Some(chunk(1).hash), after: Vec::new(), limit: 0 };
    let caller = Caller::new(token(2), None);
    let (found, _) = view(driver.engine, |rows| with_error_code(contents(rows, caller, &request))).unwrap();
    // `other` is the tenant that the content was imported from.
    assert_eq!(found.iter().map(|listed| listed.other).collect::<Vec<_>>(), [tenant_id(3)]);
    assert_eq!(
        (list_contents(&driver, 1, SHARED_TO_OTHERS), list_contents(&driver, 3, SHARED_TO_OTHERS)),
        (vec![], vec![(1, Public)])
    );
}
