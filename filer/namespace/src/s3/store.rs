//! The S3 settings of the whole store, which only an administrator can read and change.

use hay_common::audit::{Action, CLUSTER, Event};
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{ChangeStoreSettings, ConditionKey, NativeDenials, Statement, StoreSettings, Written};

use crate::access::accounts::name_of;
use crate::access::audit::{self, attribute_to, new_event};
use crate::access::authentication::{authenticate, require_administrator};
use crate::access::buckets::{DENIALS_BIND_SINCE, settings_in_force};
use crate::command::{Context, TokenHash};
use crate::limits::BUCKETS_SEARCHED_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read};
use crate::schema::keys::{self, Family};
use crate::schema::s3::buckets::{Document, PolicyRow, bucket_in, store_settings};
use crate::schema::values::TokenRow;

pub(super) fn change(
    context: &mut Context<'_, '_>,
    caller: &TokenRow,
    change: ChangeStoreSettings,
) -> OpResult<Written> {
    require_administrator(caller)?;
    let old = settings_in_force(context.batch)?;
    let choose = |is_on| if is_on { NativeDenials::On } else { NativeDenials::Off };
    let new = StoreSettings {
        native_denials: change.native_denials.map_or(old.native_denials, choose),
        retention_days_max: change.retention_days_max.or(old.retention_days_max).filter(|days| *days > 0),
    };
    context.batch.put(store_settings(), &new);
    let limit =
        new.retention_days_max.map_or_else(|| "unlimited".to_owned(), |days| format!("at most {days} days"));
    let detail = match new.native_denials {
        _ if context.version >= DENIALS_BIND_SINCE => format!("retention {limit}"),
        NativeDenials::On => format!("native denials on, retention {limit}"),
        NativeDenials::Off | NativeDenials::Undecided => format!("native denials off, retention {limit}"),
    };
    let event = Event { detail, ..new_event(Action::ConfigureBucket, "*".to_owned()) };
    let (chain, event) = attribute_to(context, Some(caller), CLUSTER, event);
    audit::record(context, chain, event)?;
    Ok(Written::default())
}

pub(super) fn report(rows: &dyn Rows, caller: &TokenRow) -> OpResult<StoreSettings> {
    require_administrator(caller)?;
    Ok(settings_in_force(rows)?)
}

/// Returns a bucket whose policy tests the client's address or scheme, as `TENANT:BUCKET`.
///
/// # Errors
/// `forbidden` unless the caller is an administrator.
pub fn bucket_testing_connections(rows: &dyn Rows, token: &TokenHash) -> OpResult<Option<String>> {
    require_administrator(&authenticate(rows, token)?)?;
    let found = find_policy(rows, &searched_buckets(rows)?, |statement| {
        let mut tested = statement.conditions.iter().map(|condition| &condition.key);
        tested.any(|key| matches!(key, ConditionKey::SourceIp | ConditionKey::SecureTransport))
    })?;
    let Some((tenant, bucket)) = found else { return Ok(None) };
    Ok(Some(format!("{}:{bucket}", name_of(rows, tenant)?)))
}

fn searched_buckets(rows: &dyn Rows) -> Result<Vec<(TenantId, EntryId)>, RowsError> {
    let buckets = collect_keys(rows, &keys::all(Family::Bucket), Order::Forward, BUCKETS_SEARCHED_MAX)?;
    Ok(buckets.iter().filter_map(|key| bucket_in(key)).collect())
}

/// Returns the tenant and the name of the first bucket whose policy has a matching statement.
fn find_policy(
    rows: &dyn Rows,
    buckets: &[(TenantId, EntryId)],
    is_match: fn(&Statement) -> bool,
) -> Result<Option<(TenantId, String)>, RowsError> {
    rows.prefetch(buckets.iter().map(|(tenant, id)| PolicyRow::key(*tenant, *id)).collect())?;
    for (tenant, id) in buckets {
        if let Some(row) = read::<PolicyRow>(rows, &PolicyRow::key(*tenant, *id))?
            && row.policy.statements.iter().any(is_match)
        {
            return Ok(Some((*tenant, row.policy.bucket)));
        }
    }
    Ok(None)
}
