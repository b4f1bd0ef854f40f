//! Tests of the decisions, in each state that a crash can leave.

use super::*;

static EVERYTHING: Filter = Filter { include: Vec::new(), exclude: Vec::new() };

fn fence(role: Role, id: &str) -> Fence {
    let user = Some("mirror".to_owned());
    Fence { role, id: id.to_owned(), user, source: None, include: Vec::new(), exclude: Vec::new() }
}

fn stage(fence: Option<&Fence>) -> Stage<'_> {
    Stage { fence, new_id: "new", mirror_user: None, filter: &EVERYTHING }
}

#[test]
fn a_promoted_target_is_only_protected_by_a_copy_back() {
    for stored in [Role::Promoted, Role::Returning].map(|role| fence(role, "old")) {
        let target = stage(Some(&stored));
        assert!(target.protection(None).is_err());
        assert_eq!(target.promotion(), Ok(Promotion::Reopen(fence(Role::Promoted, "old"))));
        assert_eq!(target.fail_back(), Ok(Return::CopyBack(fence(Role::Returning, "old"))));
    }
}

#[test]
fn an_interrupted_promotion_can_only_be_finished() {
    let stored = fence(Role::Promoting, "old");
    let target = stage(Some(&stored));
    assert_eq!(target.promotion(), Ok(Promotion::Begin(stored.clone())));
    assert!(target.protection(None).is_err());
    assert!(target.fail_back().is_err());
}

#[test]
fn a_protected_target_gets_a_new_snapshot_and_is_never_copied_back() {
    let stored = fence(Role::Protected, "old");
    let target = stage(Some(&stored));
    assert_eq!(target.protection(None), Ok(stored.clone()));
    assert_eq!(target.promotion(), Ok(Promotion::Begin(fence(Role::Promoting, "new"))));
    assert_eq!(target.fail_back(), Ok(Return::Finish(stored.clone())));
}

#[test]
fn a_source_keeps_its_snapshot_only_while_none_of_its_paths_was_writable() {
    let id = |stored: Option<Fence>| stage(stored.as_ref()).demotion().unwrap().id;
    assert_eq!(id(None), "new");
    assert_eq!(id(Some(fence(Role::Demoted, "old"))), "old");
    assert_eq!(id(Some(fence(Role::Restoring, "old"))), "old");
    assert_eq!(id(Some(Fence { exclude: vec!["tmp/".to_owned()], ..fence(Role::Demoted, "old") })), "new");
}

#[test]
fn swapped_directories_are_refused() {
    for role in [Role::Protecting, Role::Protected, Role::Promoting, Role::Promoted, Role::Returning] {
        assert!(stage(Some(&fence(role, "old"))).demotion().is_err());
    }
    for stored in [Role::Demoted, Role::Restoring].map(|role| fence(role, "old")) {
        let source = stage(Some(&stored));
        assert!(source.protection(None).is_err());
        assert!(source.promotion().is_err());
        assert!(source.fail_back().is_err());
    }
}
