//! Lists webhook targets and event rules.

use std::collections::BTreeMap;
use std::ops::Range;

use hay_common::ids::TenantId;
use hay_metadata::events::{Audience, DeliveryStatus, RuleInfo, TargetInfo, TreeRules};
use hay_metadata::s3::S3Action;

use crate::access::authentication::{authenticate, require_administrator};
use crate::access::buckets::Denials;
use crate::access::permissions::{RequiredAccess, identify};
use crate::access::rule_owners::owner_has_access;
use crate::command::{Caller, TokenHash};
use crate::rows::scan::successor;
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, read};
use crate::schema::events::{self as schema, CursorRow, LostChangesRow, RuleForAll, TargetRow};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{RestoredRow, Row, TenantRow};
use crate::tree::{event_cursors, event_rules};

/// A target with its cursors.
pub struct TargetState {
    pub row: TargetRow,
    /// A restored store may be a drill, which must not call the receivers of the real one.
    pub is_paused: bool,
    pub cursors: Vec<CursorRow>,
    lost_changes: u64,
}

impl TargetState {
    pub fn is_failing(&self) -> bool {
        self.is_paused || self.cursors.iter().any(|cursor| cursor.status.problem.is_some())
    }

    /// Sums up the cursors.
    pub fn status(&self) -> DeliveryStatus {
        let all = || self.cursors.iter().map(|cursor| &cursor.status);
        DeliveryStatus {
            waiting_ms: all().filter_map(|status| status.waiting_ms).min(),
            problem: all().find_map(|status| status.problem.clone()),
            lost_changes: self.lost_changes + all().map(|status| status.lost_changes).sum::<u64>(),
        }
    }
}

pub(super) fn all_rows<R: Row>(rows: &dyn Rows, range: &Range<Key>) -> Result<Vec<R>, RowsError> {
    first_rows(rows, range, usize::MAX)
}

fn first_rows<R: Row>(rows: &dyn Rows, range: &Range<Key>, max: usize) -> Result<Vec<R>, RowsError> {
    let mut found = Vec::new();
    if max > 0 && !range.is_empty() {
        rows.walk(range, Order::Forward, &mut |_, value| {
            found.push(R::decode(value)?);
            Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
        })?;
    }
    Ok(found)
}

pub(super) fn incarnation(rows: &dyn Rows) -> Result<Option<u128>, RowsError> {
    Ok(read::<RestoredRow>(rows, &keys::restored())?.map(|row| row.incarnation))
}

/// `None` if the tree has been deleted.
pub(super) fn tree_name(rows: &dyn Rows, tree: TenantId) -> Result<Option<String>, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tree))?.map(|row| row.name))
}

/// Returns all targets, each with up to `cursors_max` cursors. These begin after the target's tree in `after`, and
/// wrap around, so that the deliverer can serve the trees in turn.
pub fn target_states(
    rows: &dyn Rows,
    after: &BTreeMap<String, TenantId>,
    cursors_max: usize,
) -> OpResult<Vec<TargetState>> {
    let state = |row: TargetRow| {
        let Range { start, end } = schema::cursors(&row.name);
        let middle = after.get(&row.name).map(|tree| successor(&schema::cursor(&row.name, *tree)));
        let middle = middle.unwrap_or_else(|| start.clone());
        let mut cursors: Vec<CursorRow> = first_rows(rows, &(middle.clone()..end), cursors_max)?;
        cursors.extend(first_rows::<CursorRow>(rows, &(start..middle), cursors_max - cursors.len())?);
        let lost_changes =
            read::<LostChangesRow>(rows, &schema::losses(&row.name))?.unwrap_or_default().count;
        Ok(TargetState { is_paused: row.incarnation != incarnation(rows)?, row, cursors, lost_changes })
    };
    all_rows(rows, &keys::all(Family::WebhookTarget))?.into_iter().map(state).collect()
}

fn states_for_administrator(rows: &dyn Rows, token: &TokenHash) -> OpResult<Vec<TargetState>> {
    require_administrator(&authenticate(rows, token)?)?;
    target_states(rows, &BTreeMap::new(), usize::MAX)
}

/// Returns all targets, for an administrator.
pub fn targets(rows: &dyn Rows, token: &TokenHash) -> OpResult<Vec<TargetInfo>> {
    let states = states_for_administrator(rows, token)?;
    let for_all = event_cursors::rules_for_all(rows)?.rules;
    let info = |state: TargetState| {
        let (status, is_paused) = (state.status(), state.is_paused);
        let TargetRow { name, url, audience, batch_events, salt, .. } = state.row;
        let trees = event_cursors::users(rows, &name, usize::MAX)?.len() as u32;
        let has_rule_for_all = for_all.iter().any(|common| common.rule.target == name);
        let audience = match audience {
            Audience::All => Audience::All,
            Audience::Only(ids) => {
                let names = ids.into_iter().filter_map(|id| tree_name(rows, id).transpose());
                Audience::Only(names.collect::<Result<_, _>>()?)
            }
        };
        Ok(TargetInfo { name, url, audience, batch_events, salt, is_paused, trees, has_rule_for_all, status })
    };
    states.into_iter().map(info).collect()
}

/// Returns the rules for all trees, for an administrator.
pub fn rules_for_all(rows: &dyn Rows, token: &TokenHash) -> OpResult<TreeRules> {
    let states = states_for_administrator(rows, token)?;
    let info = |RuleForAll { directory, rule }| {
        let state = states.iter().find(|state| state.row.name == rule.target);
        RuleInfo { is_failing: state.is_some_and(TargetState::is_failing), directory, rule }
    };
    let rules = event_cursors::rules_for_all(rows)?.rules.into_iter().map(info).collect();
    Ok(TreeRules { rules, targets: states.into_iter().map(|state| state.row.name).collect() })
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
