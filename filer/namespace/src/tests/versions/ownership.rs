//! Tests of version 18, in which saved sets follow their directories, and rules and credentials their owners.

use hay_metadata::events::{Audience, EventChange, EventRule, SetTarget};
use hay_metadata::principals::{RuleMatch, SignIn, TokenSignIn};
use hay_metadata::undo::Source;

use super::*;
use crate::model::namespace_suite::{file, remove_member};
use crate::model::principal_suite::{identity, principal_id};
use crate::model::undo_suite::{TRASH_ON, snapshot};
use crate::schema::keys::Family;
use crate::schema::moves::{self, MovesRow};
use crate::tree::event_rules;

const HIDDEN: [Result<u64, ErrorCode>; 2] = [Err(ErrorCode::NotFound); 2];
const READABLE: [Result<u64, ErrorCode>; 2] = [Ok(101); 2];

/// Tenant 1 has `top/hr/f` in a snapshot and the trash. Tenant 2 may read `top/hr/`, and tenant 3 `open/`.
fn saved_at(rows: &mut MemoryRows, version: u8) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 3);
    driver.op(Op::Load { rows: vec![(keys::log_time(), LogTimeRow::new(START_MS, version).encode())] });
    driver.undo(1, TRASH_ON).unwrap();
    driver.act(1, file("top/hr/f", 1)).unwrap();
    driver.act(1, file("open/g", 2)).unwrap();
    driver.act(1, grant("top/hr/", 2, Relation::VIEWER)).unwrap();
    driver.act(1, grant("open/", 3, Relation::VIEWER)).unwrap();
    driver.undo(1, snapshot("v1", "top/hr/")).unwrap();
    driver.act(1, delete("top/hr/f", false)).unwrap();
    driver
}

/// What `tenant` reads of the saved file, in the snapshot and in the trash.
fn saved_sizes(driver: &MultiTenant<'_>, tenant: u8) -> [Result<u64, ErrorCode>; 2] {
    [Source::Snapshot("v1".into()), Source::Trash(2)]
        .map(|source| driver.resolved_size(tenant, 1, &source.address("top/hr/f")))
}

pub(super) fn rename(driver: &mut MultiTenant<'_>, from: &str, to: &str) {
    let request = Rename {
        from: from.into(),
        to: to.into(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 9,
        idempotency: None,
    };
    driver.act(1, Action::Rename(request)).unwrap();
}

/// Adds a target for `audience`. Then `tenant` adds a rule of the same name on the root of `tree`.
fn add_rule(driver: &mut MultiTenant<'_>, tenant: u8, tree: u8, name: &str, audience: &[&str]) {
    let target = SetTarget {
        name: name.into(),
        url: Some("http://127.0.0.1:0/".into()),
        audience: Some(Audience::Only(audience.iter().map(|tree| (*tree).to_owned()).collect())),
        batch_events: None,
        salt: 3,
        new_secret: true,
        resume: false,
    };
    driver.administer(Change::Events(Box::new(EventChange::SetTarget(target)))).unwrap();
    let rule = EventRule {
        name: name.into(),
        target: name.into(),
        arn: None,
        events: vec!["s3:ObjectCreated:*".into()],
        prefix: String::new(),
        suffix: String::new(),
    };
    let set = EventChange::SetRule { tree: Some(tenant_id(tree)), directory: String::new(), rule };
    let change = Change::Events(Box::new(set));
    driver.act(tenant, Action::Administer(Administer { change, idempotency: None })).unwrap();
}

/// Renames a directory, adds a rule, and signs in as a filer does at `version`.
fn filled_at(rows: &mut MemoryRows, version: u8) -> MultiTenant<'_> {
    let mut driver = saved_at(rows, version);
    rename(&mut driver, "top/hr/", "moved/");
    add_rule(&mut driver, 1, 1, "own", &["t1"]);
    let rule =
        RuleMatch { role: "r".into(), tenant: "t1".into(), groups: Vec::new(), claimed_groups: Vec::new() };
    let (sign_in, new_user) = (SignIn { identity: identity("s"), rule: Some(rule) }, principal_id(1));
    let op = if version < 18 {
        Op::SignIn { request: Box::new(sign_in), new_user }
    } else {
        let request =
            TokenSignIn { sign_in, issued_ms: START_MS, until_ms: START_MS + 1, outlives_token: false };
        Op::TokenSignIn { tenant: tenant_id(1), request: Box::new(request), new_user }
    };
    assert_eq!(driver.op(op), Reply::Client(Ok(Answer::Done)));
    driver
}

/// The highest row version in each family that version 18 changes, or 0 if it is empty.
fn row_versions(driver: &MultiTenant<'_>) -> [u8; 6] {
    let rows = dump(driver.engine);
    [
        Family::Token,
        Family::SavedSet,
        Family::EventRules,
        Family::DirectoryMove,
        Family::LastSignIn,
        Family::Credential,
    ]
    .map(|family| rows.range(keys::all(family)).map(|(_, row)| row[0]).max().unwrap_or(0))
}

#[test]
fn version_17_writes_only_old_rows() {
    assert_eq!(row_versions(&filled_at(&mut MemoryRows::new(), 17)), [2, 1, 1, 0, 0, 0]);
}

#[test]
fn deleted_tenant_leaves_no_rows_of_version_18() {
    let mut rows = MemoryRows::new();
    let mut driver = filled_at(&mut rows, 18);
    assert_eq!(row_versions(&driver), [3, 2, 2, 1, 1, 1]);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(row_versions(&driver), [1, 0, 0, 0, 0, 0]);
}

#[test]
fn renames_do_not_expose_sets_of_version_17() {
    let mut rows = MemoryRows::new();
    let mut driver = saved_at(&mut rows, 17);
    driver.op(Op::ActivateVersion { version: STATE_VERSION });
    assert_eq!(saved_sizes(&driver, 2), READABLE);
    rename(&mut driver, "open/", "other/");
    assert_eq!(saved_sizes(&driver, 2), READABLE, "only another directory has moved");
    rename(&mut driver, "top/hr/", "moved/");
    rename(&mut driver, "other/", "top/hr/");
    assert_eq!(driver.resolved_size(3, 1, "top/hr/g"), Ok(102));
    assert_eq!([1, 3].map(|tenant| saved_sizes(&driver, tenant)), [READABLE, HIDDEN]);
}

#[test]
fn grants_from_before_version_29_keep_earlier_sets_but_gain_none_by_a_move() {
    let mut rows = MemoryRows::new();
    let mut driver = saved_at(&mut rows, 28);
    driver.act(1, grant("top/", 3, Relation::VIEWER)).unwrap();
    driver.op(Op::ActivateVersion { version: STATE_VERSION });
    driver.act(1, grant("top/", 3, Relation::EDITOR)).unwrap();
    assert_eq!(saved_sizes(&driver, 3), READABLE);
    rename(&mut driver, "top/hr/", "open/hr/");
    assert_eq!([2, 3].map(|tenant| saved_sizes(&driver, tenant)), [READABLE, HIDDEN]);
}

#[test]
fn forgotten_moves_grant_nothing() {
    let mut rows = MemoryRows::new();
    let mut driver = saved_at(&mut rows, STATE_VERSION);
    rename(&mut driver, "top/hr/", "moved/");
    rename(&mut driver, "open/", "top/hr/");
    driver.act(1, grant("top/", 3, Relation::VIEWER)).unwrap();
    assert_eq!([2, 3].map(|tenant| saved_sizes(&driver, tenant)), [READABLE, HIDDEN]);

    let mut forgotten = dump(driver.engine);
    forgotten.retain(|key, _| key[0] != Family::DirectoryMove as u8);
    let state = MovesRow { last: DIRECTORY_MOVES_KEPT + 2, last_set: 2, forgotten_set: 2 };
    forgotten.insert(moves::state(tenant_id(1)), state.encode());
    driver.engine = &mut forgotten;
    assert_eq!([1, 2, 3].map(|tenant| saved_sizes(&driver, tenant)), [READABLE, HIDDEN, HIDDEN]);
}

#[test]
fn ownerless_rule_ends_with_its_member() {
    for (version, kept) in [(17, &["leaver", "both"][..]), (18, &["both"][..])] {
        let mut rows = MemoryRows::new();
        let mut driver = saved_at(&mut rows, 17);
        driver.act(1, create("c", tenant_id(NAMESPACE), &[(2, Some(Relation::OWNER))], 8)).unwrap();
        driver.act(2, join("c", 9)).unwrap();
        add_rule(&mut driver, 2, NAMESPACE, "leaver", &["shared/c", "t2"]);
        add_rule(&mut driver, 1, NAMESPACE, "both", &["shared/c", "t1", "t2"]);
        driver.op(Op::ActivateVersion { version });
        driver.act(1, remove_member("c", 2)).unwrap();
        let rules = event_rules::load(&rows, tenant_id(NAMESPACE)).unwrap();
        let names: Vec<_> = rules.iter().map(|stored| stored.rule.name.as_str()).collect();
        assert_eq!(names, kept, "version {version}");
    }
}
