//! Daily usage metering, and charging for contents that several tenants share
//! (docs/design/tenants.md).
//!
//! Each tenant's usage row holds a [`crate::rows::meter`]. Every command that changes the row advances the
//! meter in log time, so it is exact without any sampling. Those commands do not apportion shared contents.
//! If the charging mode requires that, a background job periodically scans all contents
//! ([`crate::features::charging::apportion`]). Each scan is a numbered *round*, and the meters use its result
//! until the next round completes.

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, TenantId};

use crate::command::context::advance_meter;
use crate::command::metering::{ChargeBatch, Metering, Next};
use crate::command::{Context, Reply};
use crate::rows::log_state::log_time;
use crate::rows::meter::{self, apply_round, charging_state};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, first};
use crate::schema::charging::{ChargingRow, Meter, PartialCharge, RoundCursor, charging, usage_day};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Row, UsageRow};

pub mod apportion;
pub mod contents;
pub mod export;
mod history;
mod removed;
pub mod report;
mod revoked;
pub mod shared;
pub mod tiers;
pub(crate) mod traffic;

pub use crate::rows::meter::SINCE;

/// The families whose keys begin with a day, and which expire together.
const DAILY_FAMILIES: [Family; 3] = [Family::UsageDay, Family::DayCounts, Family::TrafficSequence];

/// Applies a command of the metering job.
pub(crate) fn apply(context: &mut Context<'_, '_>, request: &Metering) -> Result<Reply, RowsError> {
    match request {
        Metering::Run { tenants } => advance_meters(context, tenants),
        Metering::Apportion(batch) => record_charges(context, batch),
        Metering::Expire { kept_ms, max } => expire(context, *kept_ms, *max),
        Metering::EstimateTiers { estimates } => tiers::record(context, estimates),
    }
}

fn advance_meters(context: &mut Context<'_, '_>, tenants: &[TenantId]) -> Result<Reply, RowsError> {
    context.batch.prefetch(tenants.iter().map(|tenant| keys::usage(*tenant)).collect())?;
    let (state, mut done) = (charging_state(context.batch)?, 0);
    for tenant in tenants {
        done += u64::from(update_meter(context, &state, *tenant, |_| {})?);
    }
    Ok(Reply::Progress { done, more: false })
}

/// Advances a tenant's meter, applies the last round's result, and then calls `change`. Does not recreate the
/// row of a deleted tenant.
fn update_meter(
    context: &mut Context<'_, '_>,
    state: &ChargingRow,
    tenant: TenantId,
    change: impl FnOnce(&mut Meter),
) -> Result<bool, RowsError> {
    let key = keys::usage(tenant);
    let Some(mut usage) = context.read::<UsageRow>(&key)? else { return Ok(false) };
    advance_meter(context, tenant, &mut usage)?;
    if let Some(meter) = &mut usage.meter {
        apply_round(state, meter);
        change(meter);
    }
    context.batch.put(key, &usage);
    Ok(true)
}

fn record_charges(context: &mut Context<'_, '_>, batch: &ChargeBatch) -> Result<Reply, RowsError> {
    let mut state = charging_state(context.batch)?;
    let ChargeBatch { mode, cursor, charges, next } = batch;
    if state.mode != *mode || state.cursor != *cursor || *mode == Charging::Full {
        return Ok(Reply::Progress { done: 0, more: false });
    }
    let round_cursor = cursor.unwrap_or_else(|| start_round(&mut state));
    context.batch.prefetch(charges.iter().map(|(tenant, _)| keys::usage(*tenant)).collect())?;
    for (tenant, bytes) in charges {
        update_meter(context, &state, *tenant, |meter| {
            let bytes_so_far = meter
                .pending
                .filter(|charge| charge.round == round_cursor.round)
                .map_or(0, |charge| charge.bytes);
            meter.pending =
                Some(PartialCharge { round: round_cursor.round, bytes: bytes_so_far.saturating_add(*bytes) });
        })?;
    }
    state.cursor = match next {
        Next::Same => Some(RoundCursor { part: round_cursor.part.saturating_add(1), ..round_cursor }),
        Next::From(from) => Some(RoundCursor { from: *from, part: 0, ..round_cursor }),
        Next::End => {
            bring_into_force(context, &mut state, round_cursor.round)?;
            None
        }
        Next::Restart => Some(start_round(&mut state)),
    };
    context.batch.put(charging(), &state);
    Ok(Reply::Progress { done: 1, more: state.cursor.is_some() })
}

/// Starts a round with a new number, so that the partial results of an abandoned round are ignored.
fn start_round(state: &mut ChargingRow) -> RoundCursor {
    state.last_started += 1;
    RoundCursor { round: state.last_started, from: ContentHash([0; 32]), part: 0 }
}

/// Makes the configured mode, and the result of `round`, apply from now on.
fn bring_into_force(
    context: &mut Context<'_, '_>,
    state: &mut ChargingRow,
    round: u64,
) -> Result<(), RowsError> {
    history::record(context, state)?;
    (state.effective_round, state.effective_mode, state.effective_since_ms) =
        (round, state.mode, context.log_ms);
    Ok(())
}

/// Sets the charging mode. `full` applies immediately. Other modes apply once the round that this starts has
/// completed.
pub(crate) fn set(context: &mut Context<'_, '_>, mode: Charging) -> Result<(), RowsError> {
    let mut state = charging_state(context.batch)?;
    state.mode = mode;
    state.cursor = None;
    if mode != Charging::Full {
        state.cursor = Some(start_round(&mut state));
    } else if state.effective_mode != Charging::Full {
        let round = start_round(&mut state).round;
        bring_into_force(context, &mut state, round)?;
    }
    context.batch.put(charging(), &state);
    Ok(())
}

/// Lists up to `max` tenants after `after` whose meters have not run today or lack the last round's result.
/// Also returns the cursor for the next page.
pub fn stale_meters(
    rows: &dyn Rows,
    after: Option<TenantId>,
    max: usize,
) -> Result<(Vec<TenantId>, Option<TenantId>), RowsError> {
    let (now_ms, effective_round) = (log_time(rows)?, charging_state(rows)?.effective_round);
    let mut range = keys::all(Family::Usage);
    if let Some(after) = after {
        range.start = [keys::usage(after).as_slice(), &[0]].concat();
    }
    let (mut stale_tenants, mut next) = (Vec::new(), None);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let tenant = keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::Usage))?;
        let is_up_to_date = UsageRow::decode(value)?.meter.is_some_and(|meter| {
            meter::day_of(meter.until_ms) == meter::day_of(now_ms) && meter.round == effective_round
        });
        if !is_up_to_date {
            stale_tenants.push(tenant);
        }
        next = (stale_tenants.len() == max).then_some(tenant);
        Ok(if next.is_some() { Walk::Stop } else { Walk::Continue })
    })?;
    Ok((stale_tenants, next))
}

/// Days that began up to the returned time have expired. `None` if log time is below the retention period.
fn due_until(rows: &dyn Rows, kept_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(kept_ms.saturating_add(meter::DAY_MS)))
}

/// Whether any daily rows have expired. Checking first avoids proposing a command, which costs an fsync.
pub fn is_due(rows: &dyn Rows, kept_ms: u64) -> Result<bool, RowsError> {
    let Some(until_ms) = due_until(rows, kept_ms)? else { return Ok(false) };
    for family in DAILY_FAMILIES {
        if first(rows, &keys::until(family, until_ms), Order::Forward)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn expire(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    let Some(until_ms) = due_until(context.batch, kept_ms)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let max = max as usize;
    let mut expired_keys = Vec::new();
    for family in DAILY_FAMILIES {
        let range = keys::until(family, until_ms);
        let found = collect_keys(context.batch, &range, Order::Forward, max - expired_keys.len())?;
        if family == Family::UsageDay {
            removed::expire_names(context, &found)?;
        }
        expired_keys.extend(found);
    }
    let done = expired_keys.len();
    expired_keys.into_iter().for_each(|key| context.batch.remove(key));
    Ok(Reply::Progress { done: done as u64, more: done == max })
}

/// Writes the final day of a tenant whose data is all gone. Its usage records are kept as long as any other
/// tenant's.
pub(crate) fn close_meter(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    if let Some(mut usage) = context.read::<UsageRow>(&keys::usage(tenant))? {
        advance_meter(context, tenant, &mut usage)?;
        if let Some((day_ms, day)) = meter::current_day(&usage) {
            context.batch.put(usage_day(day_ms, tenant), &day);
            removed::keep_name(context, tenant, day_ms)?;
        }
    }
    Ok(())
}

/// Records, in the meters of both tenants, that `importer` has imported `bytes` from `owner`.
pub(crate) fn record_import(
    context: &mut Context<'_, '_>,
    owner: TenantId,
    importer: TenantId,
    bytes: u64,
) -> Result<(), RowsError> {
    if context.version < SINCE || bytes == 0 {
        return Ok(());
    }
    let add_bytes = |usage: &mut UsageRow, count: fn(&mut Meter, u64)| {
        if let Some(meter) = &mut usage.meter {
            count(meter, bytes);
        }
    };
    context.update_usage(importer, |usage| add_bytes(usage, |meter, bytes| meter.day.shared_in += bytes))?;
    context.update_usage(owner, |usage| add_bytes(usage, |meter, bytes| meter.day.shared_out += bytes))
}
