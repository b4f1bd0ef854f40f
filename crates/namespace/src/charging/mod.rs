//! Daily usage metering, and charging for contents that several tenants share
//! (docs/design/quotas-and-usage.md).
//!
//! Each tenant's usage row holds a [`meter`]. Every command that changes the row advances the meter in log
//! time, so it is exact without any sampling. Those commands do not apportion shared contents. If the
//! charging mode requires that, a background job periodically scans all contents ([`reckon`]). Each scan is a
//! numbered *round*, and the meters use its result until the next round completes.

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, TenantId};
use serde::{Deserialize, Serialize};

use super::apply::{Context, log_time};
use super::command::Reply;
use super::rows::{Order, Rows, RowsError, Walk, first, keys_of, read};
use crate::schema::charging::{ChargingRow, Found, Meter, Place, charging, usage_day};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Row, UsageRow};

pub mod contents;
mod meter;
pub mod reckon;
pub mod report;
mod revoked;
pub mod shared;

/// First state-machine version with usage meters.
pub const SINCE: u8 = 4;

/// Commands of the background metering job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Metering {
    /// Advances the meters of these tenants and applies the result of the last charging round.
    Run { tenants: Vec<TenantId> },
    /// Records the charges for some contents, and starts, continues or ends a charging round.
    Reckon(Reckoned),
    /// Removes daily usage rows that have passed the retention period.
    Forget {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of rows to remove.
        max: u32,
    },
}

/// The charges that the background job computed for a range of contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reckoned {
    /// The charging mode used.
    pub by: Charging,
    /// The expected cursor of the round, or `None` to start a round. If it differs from the stored cursor,
    /// the command does nothing: another filer has led in between, or the mode has changed.
    pub at: Option<Place>,
    /// The bytes to add to each tenant's charge.
    pub found: Vec<(TenantId, u64)>,
    /// The round's next step.
    pub next: Next,
}

/// Where a charging round continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// At the same contents, with charges for further tenants.
    Same,
    /// At this content.
    From(ContentHash),
    /// The round is complete.
    End,
    /// At the first content, under a new round number. Earlier results are discarded.
    Anew,
}

/// Returns the charging mode and the state of the charging rounds.
pub fn state(rows: &dyn Rows) -> Result<ChargingRow, RowsError> {
    Ok(read(rows, &charging())?.unwrap_or_default())
}

/// Advances a tenant's meter. Call this before changing the usage. A new meter adopts the last round, so that
/// new data is charged from the next round on, as for other tenants.
pub(super) fn run(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    usage: &mut UsageRow,
) -> Result<(), RowsError> {
    let (now_ms, is_new) = (context.log_ms, usage.meter.is_none());
    if context.version < SINCE || usage.meter.is_some_and(|meter| meter.until_ms == now_ms) {
        return Ok(());
    }
    meter::run(usage, now_ms, |day_ms, day| context.batch.put(usage_day(day_ms, tenant), &day));
    if let Some(meter) = usage.meter.as_mut().filter(|_| is_new) {
        go_by(&state(context.batch)?, meter);
    }
    Ok(())
}

/// Applies a command of the metering job.
pub(super) fn work(context: &mut Context<'_, '_>, wanted: &Metering) -> Result<Reply, RowsError> {
    match wanted {
        Metering::Run { tenants } => run_all(context, tenants),
        Metering::Reckon(reckoned) => take(context, reckoned),
        Metering::Forget { kept_ms, max } => forget(context, *kept_ms, *max),
    }
}

fn run_all(context: &mut Context<'_, '_>, tenants: &[TenantId]) -> Result<Reply, RowsError> {
    context.batch.look_ahead(tenants.iter().map(|tenant| keys::usage(*tenant)).collect())?;
    let (state, mut done) = (state(context.batch)?, 0);
    for tenant in tenants {
        done += u64::from(change(context, &state, *tenant, |_| {})?);
    }
    Ok(Reply::Swept { done, more: false })
}

/// Advances a tenant's meter, applies the last round's result, and then calls `change`. Does not recreate the
/// row of a deleted tenant.
fn change(
    context: &mut Context<'_, '_>,
    state: &ChargingRow,
    tenant: TenantId,
    change: impl FnOnce(&mut Meter),
) -> Result<bool, RowsError> {
    let key = keys::usage(tenant);
    let Some(mut usage) = context.read::<UsageRow>(&key)? else { return Ok(false) };
    run(context, tenant, &mut usage)?;
    if let Some(meter) = &mut usage.meter {
        go_by(state, meter);
        change(meter);
    }
    context.batch.put(key, &usage);
    Ok(true)
}

fn go_by(state: &ChargingRow, meter: &mut Meter) {
    if meter.round == state.done {
        return;
    }
    let found = meter.found.take_if(|found| found.round <= state.done);
    let found = found.filter(|found| found.round == state.done).map_or(0, |found| found.bytes);
    meter.paid = (state.by != Charging::Full).then_some(found);
    meter.round = state.done;
}

fn take(context: &mut Context<'_, '_>, reckoned: &Reckoned) -> Result<Reply, RowsError> {
    let mut state = state(context.batch)?;
    let Reckoned { by, at, found, next } = reckoned;
    if state.mode != *by || state.at != *at || *by == Charging::Full {
        return Ok(Reply::Swept { done: 0, more: false });
    }
    let place = at.unwrap_or_else(|| begin(&mut state));
    context.batch.look_ahead(found.iter().map(|(tenant, _)| keys::usage(*tenant)).collect())?;
    for (tenant, more) in found {
        change(context, &state, *tenant, |meter| {
            let before =
                meter.found.filter(|found| found.round == place.round).map_or(0, |found| found.bytes);
            meter.found = Some(Found { round: place.round, bytes: before.saturating_add(*more) });
        })?;
    }
    state.at = match next {
        Next::Same => Some(Place { part: place.part.saturating_add(1), ..place }),
        Next::From(from) => Some(Place { from: *from, part: 0, ..place }),
        Next::End => {
            (state.done, state.by, state.done_ms) = (place.round, *by, context.log_ms);
            None
        }
        Next::Anew => Some(begin(&mut state)),
    };
    context.batch.put(charging(), &state);
    Ok(Reply::Swept { done: 1, more: state.at.is_some() })
}

/// Starts a round with a new number, so that the partial results of an abandoned round are ignored.
fn begin(state: &mut ChargingRow) -> Place {
    state.begun += 1;
    Place { round: state.begun, from: ContentHash([0; 32]), part: 0 }
}

/// Sets the charging mode. `full` applies immediately. Other modes apply once the round that this starts has
/// completed.
pub(super) fn set(context: &mut Context<'_, '_>, mode: Charging) -> Result<(), RowsError> {
    let mut state = state(context.batch)?;
    state.mode = mode;
    state.at = None;
    if mode != Charging::Full {
        state.at = Some(begin(&mut state));
    } else if state.by != Charging::Full {
        (state.done, state.by, state.done_ms) = (begin(&mut state).round, mode, context.log_ms);
    }
    context.batch.put(charging(), &state);
    Ok(())
}

/// Lists up to `max` tenants after `after` whose meters have not run today or lack the last round's result.
/// Also returns the cursor for the next page.
pub fn behind(
    rows: &dyn Rows,
    after: Option<TenantId>,
    max: usize,
) -> Result<(Vec<TenantId>, Option<TenantId>), RowsError> {
    let (now_ms, done) = (log_time(rows)?, state(rows)?.done);
    let mut range = keys::all(Family::Usage);
    if let Some(after) = after {
        range.start = [keys::usage(after).as_slice(), &[0]].concat();
    }
    let (mut found, mut next) = (Vec::new(), None);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let tenant = keys::tenant_in(key).ok_or_else(|| RowsError::cut_short(Family::Usage))?;
        let is_up_to_date = UsageRow::decode(value)?.meter.is_some_and(|meter| {
            meter::day_of(meter.until_ms) == meter::day_of(now_ms) && meter.round == done
        });
        if !is_up_to_date {
            found.push(tenant);
        }
        next = (found.len() == max).then_some(tenant);
        Ok(if next.is_some() { Walk::Stop } else { Walk::On })
    })?;
    Ok((found, next))
}

/// Days that began up to the returned time have expired. `None` if log time is below the retention period.
fn due_until(rows: &dyn Rows, kept_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(kept_ms.saturating_add(meter::DAY_MS)))
}

/// Whether any daily rows have expired. Checking first avoids a command, which costs a sync.
pub fn is_due(rows: &dyn Rows, kept_ms: u64) -> Result<bool, RowsError> {
    match due_until(rows, kept_ms)? {
        Some(until_ms) => {
            Ok(first(rows, &keys::until(Family::UsageDay, until_ms), Order::Forward)?.is_some())
        }
        None => Ok(false),
    }
}

fn forget(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    let Some(until_ms) = due_until(context.batch, kept_ms)? else {
        return Ok(Reply::Swept { done: 0, more: false });
    };
    let max = max as usize;
    let old = keys_of(context.batch, &keys::until(Family::UsageDay, until_ms), Order::Forward, max)?;
    let done = old.len();
    old.into_iter().for_each(|key| context.batch.remove(key));
    Ok(Reply::Swept { done: done as u64, more: done == max })
}

/// Writes the final day of a tenant whose data is all gone. Its usage records are kept as long as any other
/// tenant's.
pub(super) fn end(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    if let Some(mut usage) = context.read::<UsageRow>(&keys::usage(tenant))? {
        run(context, tenant, &mut usage)?;
        if let Some((day_ms, day)) = meter::so_far(&usage) {
            context.batch.put(usage_day(day_ms, tenant), &day);
        }
    }
    Ok(())
}

/// Records, in the meters of both tenants, that `tenant` has imported `bytes` from `owner`.
pub(super) fn imported(
    context: &mut Context<'_, '_>,
    (owner, tenant): (TenantId, TenantId),
    bytes: u64,
) -> Result<(), RowsError> {
    if context.version < SINCE || bytes == 0 {
        return Ok(());
    }
    let day = |usage: &mut UsageRow, count: fn(&mut Meter, u64)| {
        if let Some(meter) = &mut usage.meter {
            count(meter, bytes);
        }
    };
    context.account(tenant, |usage| day(usage, |meter, bytes| meter.day.shared_in += bytes))?;
    context.account(owner, |usage| day(usage, |meter, bytes| meter.day.shared_out += bytes))
}
