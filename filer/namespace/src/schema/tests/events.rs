//! Golden bytes of webhooks.

use hay_metadata::events::{Audience, DeliveryStatus, EventChange, EventRule, SetTarget};
use hay_metadata::s3::Setting;
use hay_metadata::tenants::Change;

use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::events::{
    self, Checkpoint, CursorRow, EventState, LostChangesRow, QuotaCrossing, QuotaLimit, RuleForAll,
    RuleOwner, RulesForAllRow, RulesRow, StoredRule, TargetRow,
};
use crate::schema::jobs::Partition;

const RULE: &str = "016e 0174 010161 010165 0170 0173";

fn rule() -> EventRule {
    let [name, target, arn, event, prefix, suffix] = ["n", "t", "a", "e", "p", "s"].map(String::from);
    EventRule { name, target, arn: Some(arn), events: vec![event], prefix, suffix }
}

pub(super) fn check_bytes(value: &impl serde::Serialize, expected: &str) {
    assert_eq!(hex(&postcard::to_vec(value).unwrap()), expected.replace(' ', ""));
}

#[test]
fn golden_webhook_rows() {
    assert_eq!(hex(&events::target("t")), "b874");
    assert_eq!(hex(&events::rules(tenant())), format!("b9{T}"));
    assert_eq!(hex(&events::cursor("t", tenant())), format!("ba7400{T}"));
    let (name, url, audience) = ("t".into(), "u".into(), Audience::Only(vec![tenant()]));
    let target =
        TargetRow { name, url, audience, batch_events: 2, salt: 3, incarnation: Some(4), epoch_ms: 5 };
    check_spaced(target, &format!("01 0174 0175 010110{T} 02 03 0104 05"));
    let stored = |owner| StoredRule { directory: "d".into(), rule: rule(), after: 2, until: Some(3), owner };
    check_spaced(RulesRow { rules: vec![stored(None)] }, &format!("01 01 0164 {RULE} 02 0103"));
    let owner = RuleOwner { tenant: tenant(), user: Some(sample_id(PrincipalId::from_random)) };
    check_spaced(
        RulesRow { rules: vec![stored(None), stored(Some(owner))] },
        &format!("02 02 0164 {RULE} 02 0103 0164 {RULE} 02 0103 02 00 01 10{T} 0110{M}"),
    );
    let status = DeliveryStatus { waiting_ms: Some(4), problem: Some("p".into()), lost_changes: 5 };
    check_spaced(
        CursorRow { tree: tenant(), position: 2, lost_until: 3, status, rules: Vec::new() },
        &format!("01 10{T} 02 03 0104 010170 05"),
    );
}

#[test]
fn golden_rows_of_rules_for_all() {
    assert_eq!(hex(&events::rules_for_all(Partition(3))), "d803");
    assert_eq!(hex(&events::user("t", tenant())), format!("d97400{T}"));
    assert_eq!(hex(&events::losses("t")), "da74");
    let rules = vec![RuleForAll { directory: "d".into(), rule: rule() }];
    check_spaced(
        RulesForAllRow { rules, targets: ["t".to_owned()].into() },
        &format!("01 01 0164 {RULE} 01 0174"),
    );
    check_spaced(LostChangesRow { count: 5 }, "01 05");
    let rules = vec![StoredRule { directory: "d".into(), rule: rule(), after: 2, until: None, owner: None }];
    check_spaced(
        CursorRow { rules, ..CursorRow::at(tenant(), 2) },
        &format!("02 10{T} 02 02 00 00 00 01 0164 {RULE} 02 00"),
    );
    let events = EventState { has_idle_rules: true, rules_epoch: 4, crossed_limits: 5 };
    check_spaced(FeedRow { last: 3, expired: 2, events, ..FeedRow::default() }, "03 03 02 00 00 01 04 05");
    check_spaced(LogTimeRow { rules_epoch: 4, ..LogTimeRow::new(5, 31) }, "04 05 1f 00 04");
    let crossing = QuotaCrossing { limit: QuotaLimit::HardBytes, is_upwards: true, max: Some(5), usage: 6 };
    check_bytes(&TreeChange::Quota(crossing), "08 02 01 0105 06");
}

#[test]
fn golden_webhook_commands() {
    let (name, url, audience) = ("t".into(), Some("u".into()), Some(Audience::All));
    let target =
        SetTarget { name, url, audience, batch_events: Some(2), salt: 3, new_secret: true, resume: false };
    for (change, expected) in [
        (EventChange::SetTarget(target), "00 0174 010175 0100 0102 03 01 00"),
        (EventChange::DeleteTarget { name: "t".into() }, "01 0174"),
        (
            EventChange::SetRule { tree: None, directory: "d".into(), rule: rule() },
            &format!("02 00 0164 {RULE}"),
        ),
        (EventChange::DeleteRule { tree: None, directory: "d".into(), name: "n".into() }, "03 00 0164 016e"),
        (EventChange::SetRuleForAll { directory: "d".into(), rule: rule() }, &format!("04 0164 {RULE}")),
        (EventChange::DeleteRuleForAll { directory: "d".into(), name: "n".into() }, "05 0164 016e"),
    ] {
        check_bytes(&Change::Events(Box::new(change)), &format!("11 {expected}"));
    }
    check_bytes(&Setting::Notifications(vec![rule()]), &format!("0b 01 {RULE}"));
    let checkpoint = Box::new(Checkpoint { position: 2, lost: 3..4, waiting_ms: Some(5), problem: None });
    check_bytes(
        &Op::AdvanceWebhook { tenant: tenant(), target: "t".into(), checkpoint },
        &format!("26 10{T} 0174 02 0304 0105 00"),
    );
}
