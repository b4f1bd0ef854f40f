//! Lists webhook targets and event rules.

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_metadata::events::{Audience, DeliveryStatus, RuleInfo, TargetInfo, TreeRules};
use hay_metadata::s3::S3Action;

use crate::access::authentication::{authenticate, require_administrator};
use crate::access::buckets::Denials;
use crate::access::permissions::{RequiredAccess, identify};
use crate::access::rule_owners::owner_has_access;
use crate::command::{Caller, TokenHash};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, read};
use crate::schema::events::{self as schema, CursorRow, TargetRow};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{RestoredRow, Row, TenantRow};
use crate::tree::event_rules;

/// A target with its cursors.
pub struct TargetState {
    pub row: TargetRow,
    /// A restored store may be a drill, which must not call the receivers of the real one.
    pub is_paused: bool,
    pub cursors: Vec<CursorRow>,
}

impl TargetState {
    /// Sums up the cursors.
    pub fn status(&self) -> DeliveryStatus {
        let all = || self.cursors.iter().map(|cursor| &cursor.status);
        DeliveryStatus {
            waiting_ms: all().filter_map(|status| status.waiting_ms).min(),
            problem: all().find_map(|status| status.problem.clone()),
            lost_changes: all().map(|status| status.lost_changes).sum(),
        }
    }
}

/// Only for the families of this module, whose sizes are limited.
pub(super) fn all_rows<R: Row>(rows: &dyn Rows, range: &Range<Key>) -> Result<Vec<R>, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Forward, &mut |_, value| {
        found.push(R::decode(value)?);
        Ok(Walk::Continue)
    })?;
    Ok(found)
}

pub(super) fn incarnation(rows: &dyn Rows) -> Result<Option<u128>, RowsError> {
    Ok(read::<RestoredRow>(rows, &keys::restored())?.map(|row| row.incarnation))
}

/// `None` if the tree has been deleted.
pub(super) fn tree_name(rows: &dyn Rows, tree: TenantId) -> Result<Option<String>, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tree))?.map(|row| row.name))
}

/// Returns all targets, for the deliverer.
pub fn target_states(rows: &dyn Rows) -> OpResult<Vec<TargetState>> {
    let state = |row: TargetRow| {
        let cursors = all_rows(rows, &schema::cursors(&row.name))?;
        Ok(TargetState { is_paused: row.incarnation != incarnation(rows)?, row, cursors })
    };
    all_rows(rows, &keys::all(Family::WebhookTarget))?.into_iter().map(state).collect()
}

/// Returns all targets, for an administrator.
pub fn targets(rows: &dyn Rows, token: &TokenHash) -> OpResult<Vec<TargetInfo>> {
    require_administrator(&authenticate(rows, token)?)?;
    let info = |state: TargetState| {
        let (status, trees) = (state.status(), state.cursors.len() as u32);
        let TargetRow { name, url, audience, batch_events, salt, .. } = state.row;
        let audience = match audience {
            Audience::All => Audience::All,
            Audience::Only(ids) => {
                let names = ids.into_iter().filter_map(|id| tree_name(rows, id).transpose());
                Audience::Only(names.collect::<Result<_, _>>()?)
            }
        };
        Ok(TargetInfo { name, url, audience, batch_events, salt, is_paused: state.is_paused, trees, status })
    };
    target_states(rows)?.into_iter().map(info).collect()
}

/// Returns the rules of a tree that the caller manages.
pub fn rules(rows: &dyn Rows, caller: Caller) -> OpResult<TreeRules> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Manage)?;
    let tree = requester.auth.tenant;
    let (mut targets, mut failing) = (Vec::new(), Vec::new());
    for target in all_rows::<TargetRow>(rows, &keys::all(Family::WebhookTarget))? {
        if !target.admits(tree) {
            continue;
        }
        let cursor = read::<CursorRow>(rows, &schema::cursor(&target.name, tree))?;
        if target.incarnation != incarnation(rows)? || cursor.is_some_and(|row| row.status.problem.is_some())
        {
            failing.push(target.name.clone());
        }
        targets.push(target.name);
    }
    let view = TreeView::new(rows, tree)?;
    let mut denials = Denials::new(&view, &requester);
    let mut rules = Vec::new();
    for stored in event_rules::load(rows, tree)? {
        if stored.until.is_none()
            && !denials.denies_setting(S3Action::GetBucketNotification, &stored.directory)?
        {
            let is_failing = failing.contains(&stored.rule.target)
                || !owner_has_access(&view, tree, &stored, rows.clock_ms())?;
            rules.push(RuleInfo { is_failing, directory: stored.directory, rule: stored.rule });
        }
    }
    Ok(TreeRules { rules, targets })
}
