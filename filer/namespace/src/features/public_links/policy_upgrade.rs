//! Gives the default creators to the link policies that only ever had their lifetime set.
//!
//! Earlier versions stored such a policy with `viewers`, exactly like one whose owner chose them. Only the audit log
//! tells the two apart. A policy whose record is not found gets the default, which is narrower.

use hay_common::audit::{Chain, Record, Stream};
use hay_common::ids::TenantId;
use hay_metadata::presigned::{LinkCreators, LinkPolicy};

use crate::command::Context;
use crate::limits::UPGRADED_POLICY_RECORDS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Family, audit_record};
use crate::schema::public_links::link_policy;
use crate::schema::values::{AuditRow, Row};

/// How earlier versions began the record of a change that named `viewers`.
const CHOICE_DETAIL: &str = "link policy: creators viewers,";

pub(crate) fn apply_default(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    let mut ambiguous = Vec::new();
    context.batch.walk(&keys::all(Family::LinkPolicy), Order::Forward, &mut |key, value| {
        let tree = keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::LinkPolicy))?;
        let policy = LinkPolicy::decode(value)?;
        if policy.creators == LinkCreators::Viewers && policy.lifetime_s_max.is_some() {
            ambiguous.push((tree, policy));
        }
        Ok(Walk::Continue)
    })?;
    let records_max = UPGRADED_POLICY_RECORDS_MAX / ambiguous.len().max(1);
    for (tree, policy) in ambiguous {
        if !has_chosen_viewers(context.batch, tree, records_max)? {
            context.batch.put(link_policy(tree), &LinkPolicy { creators: LinkCreators::Default, ..policy });
        }
    }
    Ok(())
}

fn has_chosen_viewers(rows: &dyn Rows, tree: TenantId, records_max: usize) -> Result<bool, RowsError> {
    let chain = Chain { tenant: tree, stream: Stream::Permissions };
    let records = audit_record(chain, 0)..audit_record(chain, u64::MAX);
    let mut is_found = false;
    let mut examined = 0;
    rows.walk(&records, Order::Reverse, &mut |_, value| {
        // A corrupt record must not stop the upgrade.
        let record = AuditRow::decode(value).ok().and_then(|row| Record::decode(&row.chained.record).ok());
        is_found = record.is_some_and(|record| record.event.detail.starts_with(CHOICE_DETAIL));
        examined += 1;
        Ok(if is_found || examined >= records_max { Walk::Stop } else { Walk::Continue })
    })?;
    Ok(is_found)
}
