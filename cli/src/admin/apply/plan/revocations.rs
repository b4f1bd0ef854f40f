//! Decides when keys and users are disabled. A run that fails before its imports
//! should leave the old keys working.
//!
//! A pruned key must not gain access meanwhile. It is therefore disabled before the imports if, in the same run,
//! its user, its tenant, a group of that tenant or `everybody` gains a grant, a membership or a role, or if the
//! tenant's `links` or a bucket's `policy` changes.

use hay_metadata::s3::SettingKind;

use crate::admin::apply::change::{Change, Phase, Step};

/// Moves each such step after the imports, unless its user could gain access in the meantime.
pub(super) fn postpone(steps: &mut [Step]) {
    if !steps.iter().any(|step| step.phase == Phase::Keys) {
        return;
    }
    let phases: Vec<_> =
        steps.iter().map(|step| if can_wait(step, steps) { Phase::OldKeys } else { step.phase }).collect();
    for (step, phase) in steps.iter_mut().zip(phases) {
        step.phase = phase;
    }
}

fn can_wait(step: &Step, steps: &[Step]) -> bool {
    let Some(tenant) = &step.tenant else { return false };
    let user = match &step.change {
        Change::DisableKey { user, .. } => user,
        Change::DisableUser { name } => name,
        _ => return false,
    };
    !steps.iter().any(|other| may_widen(other, tenant, user))
}

/// Whether a step may give this user more access.
fn may_widen(step: &Step, tenant: &str, user: &str) -> bool {
    let is_same_tenant = step.tenant.as_deref() == Some(tenant);
    let may_include_user = |principal: &str| match principal.split_once(':') {
        Some(("user", name)) => is_same_tenant && name == user,
        // Groups nest, and the members of unmanaged ones are not read.
        Some(("group", _)) => is_same_tenant,
        Some(("tenant", name)) => name == tenant,
        _ => true,
    };
    match &step.change {
        _ if step.phase == Phase::Restrict => false,
        Change::Grant { to, .. } => may_include_user(to),
        Change::AddMember { member, .. } => may_include_user(member),
        Change::SetRole { user: name, .. } | Change::EnableUser { name } => is_same_tenant && name == user,
        Change::SetLinks(_) => is_same_tenant,
        Change::SetBucket(setting) => setting.kind == SettingKind::Policy,
        _ => false,
    }
}
