//! The list of imported contents omits revoked shares, also for rows that do not name their shares.
//!
//! A *content* is a chunk of file data, and a *copy* is one stored instance of it. Test content `n` has 100 +
//! `n` bytes. Driver methods take the number of the acting tenant (`n`), or its token, first. A *share* lets
//! other tenants *import* files without copying their bytes; its *reference* is the secret that they present.

use crate::charging::shared::{SharedQuery, contents};
use crate::command::{Caller, Op};
use crate::limits::IMPORT_SOURCES_MAX;
use crate::model::multi_tenant::{MultiTenant, code, share_of, tenant_id, token};
use crate::model::{chunk, view, with_copy};
use crate::rows::MemoryRows;
use crate::schema::charging::ShareType::{Explicit, Public};
use crate::schema::charging::{ImportedRow, ShareType, Side};
use crate::schema::keys::{self, Family};
use crate::schema::values::Row;
use crate::shares::CreateShare;

/// Lists a tenant's contents by number, one per page.
fn list_contents(driver: &MultiTenant<'_>, n: u8, side: Side) -> Vec<(u8, ShareType)> {
    let mut request = SharedQuery { side, hash: None, after: Vec::new(), limit: 1 };
    let (caller, mut all) = (Caller { token: token(n), tree: None }, Vec::new());
    loop {
        let (found, next) = view(driver.engine, |rows| code(contents(rows, caller, &request))).unwrap();
        all.extend(found.iter().map(|one| (one.hash.0[7], one.row.share_type)));
        let Some(next) = next else { return all };
        request.after = next;
    }
}

/// Rewrites the rows of imported contents as an earlier release wrote them.
fn strip_sources(driver: &mut MultiTenant<'_>) {
    let all = crate::model::dump(driver.engine);
    let old =
        |value: &[u8]| ImportedRow { sources: Vec::new(), ..ImportedRow::decode(value).unwrap() }.encode();
    let rows = all.range(keys::all(Family::SharedContent)).map(|(key, value)| (key.clone(), old(value)));
    driver.op(Op::Load { rows: rows.collect() });
}

#[test]
fn contents_of_revoked_shares_are_not_listed() {
    for is_old in [false, true] {
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 3);
        driver.put(1, "small", with_copy(1, 101));
        driver.put_large(1, "large", &[2, 3]);
        driver.put(1, "kept", with_copy(4, 104));
        driver.put(1, "open", with_copy(5, 105));
        driver.put(2, "equal bytes", with_copy(1, 201));
        for (share, path) in [(1, "small"), (2, "large"), (3, "kept"), (4, "open")] {
            driver.share(1, CreateShare { keep: path == "kept", ..share_of(path, share) }).unwrap();
            driver.import(2, share, path).unwrap();
        }
        if is_old {
            strip_sources(&mut driver);
        }
        let assert_both_sides = |driver: &MultiTenant<'_>, expected: &[u8]| {
            let expected: Vec<_> = expected.iter().map(|n| (*n, Public)).collect();
            assert_eq!(list_contents(driver, 2, Side::From), expected, "old rows: {is_old}");
            assert_eq!(list_contents(driver, 1, Side::To), expected, "old rows: {is_old}");
            assert_eq!(list_contents(driver, 3, Side::From), [], "public shares that it has not imported");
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
    for shares in [2, IMPORT_SOURCES_MAX as u8 + 2] {
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 2);
        driver.put(1, "f", with_copy(1, 101));
        for share in 1..=shares {
            driver.share(1, share_of("f", share)).unwrap();
            driver.import(2, share, &format!("f{share}")).unwrap();
        }
        for share in 1..=shares {
            assert_eq!(list_contents(&driver, 2, Side::From), [(1, Public)], "{share} of {shares}");
            driver.revoke(1, share).unwrap();
        }
        assert_eq!(list_contents(&driver, 2, Side::From), []);
    }
}

#[test]
fn new_import_replaces_revoked_origin() {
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
    driver.revoke(1, 1).unwrap();
    assert_eq!(list_contents(&driver, 2, Side::From), [(1, Explicit)]);
    driver.revoke(1, 2).unwrap();
    driver.import(2, 3, "c").unwrap();
    let request = SharedQuery { side: Side::From, hash: Some(chunk(1).hash), after: Vec::new(), limit: 0 };
    let caller = Caller { token: token(2), tree: None };
    let (found, _) = view(driver.engine, |rows| code(contents(rows, caller, &request))).unwrap();
    assert_eq!(found.iter().map(|one| one.other).collect::<Vec<_>>(), [tenant_id(3)]);
    assert_eq!(
        (list_contents(&driver, 1, Side::To), list_contents(&driver, 3, Side::To)),
        (vec![], vec![(1, Public)])
    );
}
