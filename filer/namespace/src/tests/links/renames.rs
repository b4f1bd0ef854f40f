//! Tests of links whose directory is renamed. Tenant 2 has the link `in` to `a/b/` of tenant 1, which holds the file `f`.

use super::*;
use crate::limits::LINK_RENAME_LOOKUPS_MAX;
use crate::rows::{Order, collect_keys};
use crate::schema::former_paths;
use crate::tree::follow::destination_of;

const DANGLING: Result<String, ErrorCode> = Err(ErrorCode::LinkDangling);

fn linked<'r>(rows: &'r mut MemoryRows, granted: &str) -> MultiTenant<'r> {
    let mut driver = MultiTenant::open(rows, 3);
    driver.put(1, "a/b/f", with_copy(1, 100));
    driver.put(1, "private/x", NewContent::Empty);
    driver.act(1, grant(granted, 2, EDITOR)).unwrap();
    driver.act(2, link(1, "a/b", "in", 1)).unwrap();
    driver
}

fn move_directory(driver: &mut MultiTenant<'_>, from: &str, to: &str) {
    driver.act(1, rename(from, to, 100)).unwrap();
}

/// Where a write of tenant 2 to `in/new` goes.
fn destination(driver: &MultiTenant<'_>) -> Result<String, ErrorCode> {
    let caller = Caller::new(token(2), None);
    view(driver.engine, |rows| with_error_code(resolve_write_target(rows, caller, "in/new")))
        .map(|(_, path)| path)
}

fn listed_target(driver: &MultiTenant<'_>) -> String {
    driver.list_with_targets(2, 2, "").unwrap().remove(0).1.unwrap()
}

fn recorded_rows(driver: &MultiTenant<'_>) -> usize {
    let all = former_paths::all(tenant_id(1));
    view(driver.engine, |rows| collect_keys(rows, &all, Order::Forward, usize::MAX)).unwrap().len()
}

#[test]
fn link_follows_renames_of_its_directory_and_of_ancestors() {
    let mut rows = MemoryRows::new();
    let mut driver = linked(&mut rows, "a/b");
    for (from, to, expected) in [
        ("a/", "c/", "c/b/"),
        ("c/b/", "c/d/", "c/d/"),
        ("c/d/", "private/d/", "private/d/"),
        ("c/", "a/", "private/d/"),
        ("a/", "e/", "private/d/"),
        ("private/", "c/", "c/d/"),
        ("c/d/", "b/", "b/"),
    ] {
        move_directory(&mut driver, from, to);
        assert_eq!(driver.resolved_size(2, 2, "in/f"), Ok(101), "{from} to {to}");
        assert_eq!(destination(&driver), Ok(format!("{expected}new")));
        assert_eq!(listed_target(&driver), format!("t1:{expected}"));
    }
}

#[test]
fn whatever_has_the_old_path_wins() {
    let mut rows = MemoryRows::new();
    let mut driver = linked(&mut rows, "a");
    move_directory(&mut driver, "a/b/", "a/c/");
    driver.act(1, new_file("a/b/f", 7)).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Ok(107));
    move_directory(&mut driver, "a/b/", "a/d/");
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Ok(101), "the link follows only its own directory");
    driver.act(1, new_file("a/b", 8)).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Err(ErrorCode::LinkDangling));
    driver.act(1, delete("a/b", false)).unwrap();
    driver.act(1, delete("a/c/", true)).unwrap();
    driver.act(1, new_file("a/c/f", 9)).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Err(ErrorCode::LinkDangling));
}

#[test]
fn caller_without_access_neither_learns_the_new_name_nor_recreates_the_old_one() {
    let mut rows = MemoryRows::new();
    let mut driver = linked(&mut rows, "a");
    let accept = |target_path: &str| {
        let (path, target_path) = ("in".to_owned(), target_path.to_owned());
        Action::Review(ReviewChange::AcceptLink { path, target_tree: tenant_id(1), target_path })
    };
    move_directory(&mut driver, "a/b/", "private/b/");
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Err(ErrorCode::LinkDangling));
    assert_eq!(destination(&driver), DANGLING);
    assert_eq!(listed_target(&driver), "t1:a/b/");
    let denied = view(driver.engine, |rows| with_error_code(destination_of(rows, tenant_id(2), "in/f")));
    assert_eq!(denied, Ok(Some((tenant_id(1), "private/b/f".to_owned()))), "for the owner's audit log");
    assert_eq!(driver.act(2, accept("private/b")), Err(ErrorCode::PreconditionFailed));

    driver.act(1, grant("private/b", 2, EDITOR)).unwrap();
    assert_eq!(destination(&driver), Ok("private/b/new".to_owned()));
    driver.act(2, accept("private/b")).unwrap();
    driver.act(2, grant("", 3, VIEWER)).unwrap();
    assert_eq!(driver.resolved_size(3, 2, "in/f"), Err(ErrorCode::NotFound));
}

#[test]
fn search_is_bounded() {
    let mut rows = MemoryRows::new();
    let mut driver = linked(&mut rows, "a/b");
    move_directory(&mut driver, "a/b/", "0/");
    for number in 0..LINK_RENAME_LOOKUPS_MAX {
        move_directory(&mut driver, &format!("{number}/"), &format!("{}/", number + 1));
        if number == 100 {
            assert_eq!(destination(&driver), Ok("101/new".to_owned()));
        }
    }
    assert_eq!(destination(&driver), DANGLING);
}

#[test]
fn record_ends_with_its_tenant() {
    let mut rows = MemoryRows::new();
    let mut driver = linked(&mut rows, "a/b");
    move_directory(&mut driver, "a/", "c/");
    assert_eq!(recorded_rows(&driver), 3);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(recorded_rows(&driver), 0);
}
