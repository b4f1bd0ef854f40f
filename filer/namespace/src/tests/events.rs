//! Tests of webhooks' cursors, the rules for all tenants, and the events of quotas.
//!
//! Test content `n` has 100 + `n` bytes.

use std::collections::BTreeMap;

use hay_metadata::events::{Audience, EventChange, EventRule, SetTarget, TargetInfo};

use super::*;
use crate::features::events::pending::pending;
use crate::features::events::query::{TargetState, target_states, targets};
use crate::model::multi_tenant::{MultiTenant, tenant_id};
use crate::model::namespace_suite::file;
use crate::schema::events::{self as schema, Checkpoint};
use crate::schema::keys::Family;

const TARGET: &str = "backend";

fn change(change: EventChange) -> Change {
    Change::Events(Box::new(change))
}

fn rule(name: &str, event: &str) -> EventRule {
    EventRule { name: name.into(), target: TARGET.into(), events: vec![event.into()], ..EventRule::default() }
}

fn for_all(name: &str, event: &str) -> Change {
    change(EventChange::SetRuleForAll { directory: String::new(), rule: rule(name, event) })
}

fn open(rows: &mut MemoryRows, version: u8) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open_at(rows, 3, version);
    let (url, audience) = (Some("http://127.0.0.1:0/".into()), Some(Audience::All));
    let target = SetTarget { name: TARGET.into(), url, audience, ..SetTarget::default() };
    driver.administer(change(EventChange::SetTarget(target))).unwrap();
    driver
}

fn add_own_rule(driver: &mut MultiTenant<'_>, tenant: u8) {
    let set = EventChange::SetRule {
        tree: None,
        directory: String::new(),
        rule: rule("own", "s3:ObjectCreated:*"),
    };
    driver.act(tenant, Action::Administer(Administer { change: change(set), idempotency: None })).unwrap();
}

fn write(driver: &mut MultiTenant<'_>, tenant: u8, path: &str) {
    driver.act(tenant, Action::PutFile(put(path, NewContent::Empty))).unwrap();
}

fn state(driver: &MultiTenant<'_>) -> TargetState {
    target_states(&dump(driver.engine), &BTreeMap::new(), usize::MAX).unwrap().remove(0)
}

fn info(driver: &MultiTenant<'_>) -> TargetInfo {
    targets(&dump(driver.engine), &TOKEN).unwrap().remove(0)
}

fn advance(driver: &mut MultiTenant<'_>, tenant: TenantId, checkpoint: Checkpoint) {
    driver.op(Op::AdvanceWebhook { tenant, target: TARGET.into(), checkpoint: Box::new(checkpoint) });
}

/// Acts as the deliverer until no cursor is open. Returns `TENANT RULE PATH`, or the event in place of an empty path.
fn deliver(driver: &mut MultiTenant<'_>) -> Vec<String> {
    let mut sent = Vec::new();
    for _ in 0..10 {
        let TargetState { row, cursors, .. } = state(driver);
        let Some(cursor) = cursors.first() else { return sent };
        let page = pending(&dump(driver.engine), &row, cursor.tree, 0).unwrap().unwrap();
        for event in page.notifications {
            let subject = if event.path.is_empty() { event.event } else { &event.path };
            sent.push(format!("{} {} {subject}", event.tree, event.rule));
        }
        let lost = if page.is_lost { page.span.clone() } else { 0..0 };
        advance(driver, cursor.tree, Checkpoint { position: page.span.end, lost, ..Checkpoint::default() });
    }
    panic!("the cursors stay open after {sent:?}");
}

fn count(driver: &MultiTenant<'_>, family: Family) -> usize {
    dump(driver.engine).range(keys::all(family)).count()
}

#[test]
fn rule_for_all_covers_exactly_the_changes_while_it_exists() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    write(&mut driver, 1, "before");
    let set = for_all("all", "s3:ObjectCreated:*");
    let as_tenant = Action::Administer(Administer { change: set.clone(), idempotency: None });
    assert_eq!(driver.act(1, as_tenant), Err(ErrorCode::Forbidden));
    driver.administer(set).unwrap();
    driver.add_tenant(4);
    assert_eq!(count(&driver, Family::WebhookCursor), 0);
    write(&mut driver, 1, "a");
    write(&mut driver, 4, "b");
    assert_eq!(count(&driver, Family::WebhookCursor), 2);
    assert_eq!(deliver(&mut driver), ["t1 all a", "t4 all b"]);
    write(&mut driver, 1, "c");
    let delete = EventChange::DeleteRuleForAll { directory: String::new(), name: "all".into() };
    driver.administer(change(delete)).unwrap();
    write(&mut driver, 1, "after");
    write(&mut driver, 4, "after");
    assert_eq!(deliver(&mut driver), ["t1 all c"]);
}

#[test]
fn cursor_stays_open_for_a_change_that_overtakes_its_checkpoint() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    add_own_rule(&mut driver, 1);
    write(&mut driver, 1, "a");
    write(&mut driver, 1, "b");
    let first = Checkpoint { position: 1, ..Checkpoint::default() };
    advance(&mut driver, tenant_id(1), first.clone());
    assert_eq!(deliver(&mut driver), ["t1 own b"]);
    write(&mut driver, 1, "c");
    // A deposed leader's checkpoint arrives late.
    advance(&mut driver, tenant_id(1), first);
    assert_eq!(deliver(&mut driver), ["t1 own c"]);
}

#[test]
fn tenants_cannot_end_the_events_of_a_rule_for_all() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    driver.administer(for_all("own", "s3:ObjectCreated:*")).unwrap();
    write(&mut driver, 1, "a");
    add_own_rule(&mut driver, 1);
    let delete = change(EventChange::DeleteRule { tree: None, directory: String::new(), name: "own".into() });
    driver.act(1, Action::Administer(Administer { change: delete, idempotency: None })).unwrap();
    write(&mut driver, 1, "b");
    assert_eq!(deliver(&mut driver), ["t1 own a", "t1 own b"]);
}

#[test]
fn count_of_lost_changes_outlasts_the_cursor() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    driver.administer(for_all("all", "s3:ObjectCreated:*")).unwrap();
    write(&mut driver, 1, "a");
    driver.sweep();
    driver.op(Op::ExpireFeed { tenant: tenant_id(1), kept_ms: 0, max: 10 });
    assert_eq!(deliver(&mut driver), ["t1 all Haystore:EventsLost"]);
    assert_eq!(info(&driver).status.lost_changes, 1);
}

#[test]
fn rules_of_version_30_keep_their_events_and_become_idle() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, SERVICE_SINCE - 1);
    add_own_rule(&mut driver, 1);
    add_own_rule(&mut driver, 2);
    write(&mut driver, 1, "old");
    assert_eq!([Family::WebhookCursor, Family::WebhookUser].map(|family| count(&driver, family)), [2, 0]);
    driver.op(Op::ActivateVersion { version: STATE_VERSION });
    assert_eq!(deliver(&mut driver), ["t1 own old"]);
    assert_eq!(info(&driver).trees, 2);
    write(&mut driver, 2, "new");
    assert_eq!(deliver(&mut driver), ["t2 own new"]);
}

#[test]
fn deliverer_reads_the_cursors_in_turn() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    driver.administer(for_all("all", "s3:ObjectCreated:*")).unwrap();
    (1..=3).for_each(|tenant| write(&mut driver, tenant, "a"));
    let after = BTreeMap::from([(TARGET.to_owned(), tenant_id(2))]);
    let page = target_states(&dump(driver.engine), &after, 2).unwrap().remove(0).cursors;
    assert_eq!(page.iter().map(|cursor| cursor.tree).collect::<Vec<_>>(), [3, 1].map(tenant_id));
}

#[test]
fn deleted_tenants_and_targets_leave_no_cursors() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    driver.administer(for_all("all", "s3:ObjectCreated:*")).unwrap();
    add_own_rule(&mut driver, 1);
    add_own_rule(&mut driver, 2);
    (1..=3).for_each(|tenant| write(&mut driver, tenant, "a"));
    let families = [Family::WebhookCursor, Family::WebhookUser, Family::EventRules, Family::WebhookTarget];
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(families.map(|family| count(&driver, family)), [2, 1, 1, 1]);
    let backlog = (0..WEBHOOK_CURSORS_MAX as u128).map(|number| {
        let tree = TenantId::from_random((1 << 32) + number);
        (schema::cursor(TARGET, tree), schema::CursorRow::at(tree, 0).encode())
    });
    driver.op(Op::Load { rows: backlog.collect() });
    for expected in [[1, 0, 0, 1], [0; 4]] {
        driver.administer(change(EventChange::DeleteTarget { name: TARGET.into() })).unwrap();
        assert_eq!(families.map(|family| count(&driver, family)), expected);
    }
    write(&mut driver, 3, "b");
    assert_eq!(count(&driver, Family::WebhookCursor), 0);
}

#[test]
fn quota_sends_one_event_for_each_crossing() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows, STATE_VERSION);
    driver.administer(for_all("q", "s3:Quota:*")).unwrap();
    let limits = |soft, hard| {
        let quota = Quota { soft_bytes: Some(soft), hard_bytes: hard, ..Quota::default() };
        Change::SetQuota { tenant: tenant_id(1), quota }
    };
    driver.administer(limits(110, Some(120))).unwrap();
    // The file's sizes are 100 more than the numbers.
    for (content, expected) in [
        (10, None),
        (11, Some("SoftLimitExceeded")),
        (9, None),
        (13, None),
        (14, Some("HardLimitNear")),
        (12, None),
        (8, Some("HardLimitCleared")),
    ] {
        driver.act(1, file("f", content)).unwrap();
        let expected = Vec::from_iter(expected.map(|event| format!("t1 q Quota:{event}")));
        assert_eq!(deliver(&mut driver), expected, "content {content}");
    }
    assert_eq!(driver.act(1, file("f", 21)), Err(ErrorCode::QuotaExceeded));
    driver.administer(limits(109, None)).unwrap();
    driver.administer(limits(100, None)).unwrap();
    driver.act(1, delete("f", false)).unwrap();
    let expected = ["Cleared", "Exceeded", "Cleared"].map(|event| format!("t1 q Quota:SoftLimit{event}"));
    assert_eq!(deliver(&mut driver), expected);
}
