//! Tests of the listing of what is shared with a caller. Tenant 2 is the caller.

use hay_metadata::shared_with_me::SharedWithMeQuery;
use hay_permissions::Relation;

use super::*;
use crate::access::permissions::PermissionChange;
use crate::features::shared_with_me::list_within;
use crate::features::shares::CreateShare;
use crate::model::link_suite::{grant, link, permit};
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token};
use crate::rows::ClockedRows;

/// Lists all pages at the time `clock_ms`. Returns the sorted items as `KIND NAME`, and the number of pages.
fn listed(driver: &MultiTenant<'_>, clock_ms: u64, cost_max: usize) -> (Vec<String>, usize) {
    let mut query = SharedWithMeQuery { kinds: Vec::new(), after: None, limit: 100 };
    let mut items = Vec::new();
    for pages in 1..1_000 {
        let page = view(driver.engine, |rows| {
            list_within(&ClockedRows { rows, clock_ms }, &token(2), &query, cost_max).unwrap()
        });
        items.extend(page.items.iter().map(|item| format!("{:?} {}", item.kind, item.name)));
        query.after = page.next;
        if query.after.is_none() {
            items.sort();
            return (items, pages);
        }
    }
    panic!("the listing does not end");
}

fn rename(from: &str, to: &str) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        // A larger directory leaves a pending rename.
        batch_size: 2,
        idempotency: None,
    })
}

fn share_with_caller(path: &str, number: u8) -> CreateShare {
    CreateShare { allowed: vec![tenant_id(2).to_string()], ..share_of(path, number) }
}

#[test]
fn any_budget_lists_the_same_items_during_a_pending_rename() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    for path in ["big/a", "big/b", "big/c", "big/d", "fixed", "offered"] {
        driver.put(3, path, NewContent::Empty);
    }
    for path in ["big/", "big/c", "fixed"] {
        driver.act(3, grant(path, 2, Relation::VIEWER)).unwrap();
    }
    driver.act(3, grant("big/c", 2, Relation::EDITOR)).unwrap();
    driver.act(3, grant("big/d", 1, Relation::VIEWER)).unwrap();
    driver.share(3, share_of("fixed", 1)).unwrap();
    driver.share(3, share_with_caller("offered", 2)).unwrap();
    driver.act(2, link(3, "fixed", "in/pointer", 22)).unwrap();
    driver.act(3, rename("big/", "moved/")).unwrap();

    let expected = ["Grant c", "Grant c", "Grant fixed", "Grant moved", "Link pointer", "Share offered"];
    let (items, pages) = listed(&driver, 0, usize::MAX);
    assert_eq!(items, expected);
    assert_eq!(pages, 1);
    for cost_max in [1, 2, 3, 150] {
        let (items, pages) = listed(&driver, 0, cost_max);
        assert_eq!(items, expected, "budget {cost_max}");
        assert!(pages > 5, "budget {cost_max}: {pages} pages");
    }
}

#[test]
fn search_for_a_renamed_entry_delays_no_other_grant_or_share() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    for owner in [1, 3] {
        for path in ["fixed", "old"] {
            driver.put(owner, path, NewContent::Empty);
            driver.act(owner, grant(path, 2, Relation::VIEWER)).unwrap();
        }
        driver.act(owner, rename("old", "new")).unwrap();
    }
    driver.share(3, share_with_caller("fixed", 1)).unwrap();
    let query = SharedWithMeQuery { kinds: Vec::new(), after: None, limit: 100 };
    let page = view(driver.engine, |rows| list_within(rows, &token(2), &query, usize::MAX).unwrap());
    let items: Vec<_> = page.items.iter().map(|item| format!("{:?} {}", item.kind, item.name)).collect();
    assert_eq!(items, ["Grant fixed", "Grant fixed", "Share fixed", "Grant new", "Grant new"]);
}

#[test]
fn expired_items_are_hidden_before_their_rows_are_removed() {
    const END_MS: u64 = 1 << 60;
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    let change = PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: Some(END_MS) };
    for path in ["a", "b"] {
        driver.put(3, path, NewContent::Empty);
        driver.act(3, permit(path, 2, change)).unwrap();
    }
    driver.share(3, CreateShare { expires_ms: Some(END_MS), ..share_with_caller("a", 1) }).unwrap();
    driver.act(3, rename("b", "c")).unwrap();
    assert_eq!(listed(&driver, END_MS - 1, usize::MAX).0, ["Grant a", "Grant c", "Share a"]);
    assert_eq!(listed(&driver, END_MS, usize::MAX).0, [""; 0]);
}
