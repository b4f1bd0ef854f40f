//! The S3 settings of the whole store, which only an administrator can read and change.

use hay_common::audit::{Action, CLUSTER, Event};
use hay_metadata::s3::{
    ChangeStoreSettings, Effect, NativeDenials, StoreSettings, StoreSettingsReport, Written,
};

use crate::access::audit::{self, attribute_to, new_event};
use crate::access::authentication::require_administrator;
use crate::access::buckets::settings_in_force;
use crate::command::Context;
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
    let detail = format!(
        "native denials {}, retention {}",
        if new.native_denials == NativeDenials::On { "on" } else { "off" },
        new.retention_days_max.map_or_else(|| "unlimited".to_owned(), |days| format!("at most {days} days"))
    );
    let event = Event { detail, ..new_event(Action::ConfigureBucket, "*".to_owned()) };
    let (chain, event) = attribute_to(context, Some(caller), CLUSTER, event);
    audit::record(context, chain, event)?;
    Ok(Written::default())
}

pub(super) fn report(rows: &dyn Rows, caller: &TokenRow) -> OpResult<StoreSettingsReport> {
    require_administrator(caller)?;
    let settings = settings_in_force(rows)?;
    let needs_decision = settings.native_denials == NativeDenials::Undecided && may_have_denials(rows)?;
    Ok(StoreSettingsReport { settings, needs_decision })
}

fn may_have_denials(rows: &dyn Rows) -> Result<bool, RowsError> {
    let buckets = collect_keys(rows, &keys::all(Family::Bucket), Order::Forward, BUCKETS_SEARCHED_MAX)?;
    let policies: Vec<_> = buckets
        .iter()
        .filter_map(|key| bucket_in(key))
        .map(|(tenant, id)| PolicyRow::key(tenant, id))
        .collect();
    rows.prefetch(policies.clone())?;
    for key in policies {
        let statements = read::<PolicyRow>(rows, &key)?.map(|row| row.policy.statements).unwrap_or_default();
        if statements.iter().any(|statement| statement.effect == Effect::Deny) {
            return Ok(true);
        }
    }
    Ok(buckets.len() == BUCKETS_SEARCHED_MAX)
}
