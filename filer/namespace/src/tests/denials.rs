//! Tests of how denials are grouped under a flood.
//!
//! A *denial* is an audit record of refused requests. It goes to the log of the caller or of the tree's
//! owner.

use hay_common::audit::Outcome;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::command::denials::{Attempt, Denial, DenialGroup, DenialLog, Target};
use crate::features::denials::PendingDenials;
use crate::limits::{
    AUDIT_DENIAL_GROUPS_MAX, AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX, AUDIT_DENIAL_OWNER_GROUPS_MAX,
    AUDIT_DENIED_OBJECT_BYTES_MAX,
};
use crate::model::multi_tenant::{tenant_id, token};

fn group(log: DenialLog, caller: u8, attempt: Attempt) -> DenialGroup {
    DenialGroup { log, token: Some(token(caller)), attempt, outcome: Outcome::Forbidden }
}

fn named_tenant(name: impl Into<String>) -> DenialLog {
    DenialLog::Caller(Target::Named(name.into()))
}

fn is_for_caller(denial: &Denial) -> bool {
    matches!(denial.group.log, DenialLog::Caller(_))
}

#[test]
fn flooding_caller_hides_no_denials() {
    let mut pending = PendingDenials::default();
    for guess in 0..1_000 {
        pending.add(group(named_tenant(format!("guess-{guess}")), 1, Attempt::READ), 1, "f");
    }
    let (seen_by_owner, other_caller) = (
        group(DenialLog::Owner(tenant_id(3)), 1, Attempt::READ),
        group(named_tenant("t3"), 2, Attempt::READ),
    );
    pending.add(seen_by_owner.clone(), 1, "f");
    pending.add(other_caller.clone(), 1, "f");
    let denials = pending.take();
    let count =
        |group: &DenialGroup| denials.iter().find(|denial| denial.group == *group).map(|denial| denial.count);
    assert_eq!((count(&seen_by_owner), count(&other_caller)), (Some(1), Some(1)));
    let overflow_group = group(DenialLog::Caller(Target::Various), 1, Attempt::READ);
    assert_eq!(count(&overflow_group), Some(1_000 - AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX as u64));
}

#[test]
fn owner_log_is_bounded_with_many_callers() {
    let mut pending = PendingDenials::default();
    for caller in 1..=100 {
        pending.add(group(DenialLog::Owner(tenant_id(3)), caller, Attempt::WRITE), 1, "f");
    }
    let denials = pending.take();
    assert_eq!(denials.len(), AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX + 1);
    assert_eq!(denials.iter().map(|denial| denial.count).sum::<u64>(), 100);
}

#[test]
fn random_flood_is_bounded_and_hides_tenant_existence() {
    const ATTEMPTS: [Attempt; 3] = [Attempt::READ, Attempt::WRITE, Attempt::Delete];
    for seed in 0..8 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut with_real_tenants, mut with_invented_tenants) =
            (PendingDenials::default(), PendingDenials::default());
        let (callers, long_path) = (rng.random_range(1..100), "ü".repeat(200));
        for _ in 0..2_000 {
            let (caller, attempt) = (rng.random_range(1..=callers), ATTEMPTS[rng.random_range(0..3)]);
            let target_tenant = rng.random_range(1..=250);
            with_real_tenants.add(
                group(DenialLog::Owner(tenant_id(target_tenant)), caller, attempt),
                1,
                &long_path,
            );
            for pending in [&mut with_real_tenants, &mut with_invented_tenants] {
                pending.add(
                    group(named_tenant(format!("{target_tenant:03}{long_path}")), caller, attempt),
                    1,
                    &long_path,
                );
            }
        }
        let (callers, owners): (Vec<_>, Vec<_>) =
            with_real_tenants.take().into_iter().partition(is_for_caller);
        assert!(with_real_tenants.is_empty());
        assert_eq!(callers, with_invented_tenants.take());
        assert_eq!(callers.iter().map(|denial| denial.count).sum::<u64>(), 2_000);
        assert!(callers.len() <= AUDIT_DENIAL_GROUPS_MAX + ATTEMPTS.len());
        assert!(owners.len() <= AUDIT_DENIAL_OWNER_GROUPS_MAX);
        assert!(
            callers.iter().chain(&owners).all(|denial| denial.path.len() == AUDIT_DENIED_OBJECT_BYTES_MAX)
        );
    }
}
