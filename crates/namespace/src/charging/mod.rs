//! What tenants have used, day by day, and who pays for contents that several have (docs/design/quotas-and-usage.md).
//!
//! Each tenant has a [`meter`] in the row of its usage. It runs by log time, in whatever command changes that row: so it is exact, however seldom
//! anybody looks. Who pays for a content that others have, too, is no matter of those commands. Where that counts, the background looks through all
//! contents now and then ([`reckon`]), and until the next time the meters go by what it has found.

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
pub mod shared;

/// From this version of what commands do on tenants have meters.
pub const SINCE: u8 = 4;

/// What the background does for those who charge tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Metering {
    /// Has the meters of these tenants run, and go by what was reckoned last.
    Run {
        /// Which.
        tenants: Vec<TenantId>,
    },
    /// Notes what some contents cost, which begins, carries on or ends a reckoning.
    Reckon(Reckoned),
    /// Forgets days that were kept for long enough.
    Forget {
        /// How long that is, in ms of log time.
        kept_ms: u64,
        /// So many rows at most.
        max: u32,
    },
}

/// What contents cost, as somebody has found out who looked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reckoned {
    /// How they are charged.
    pub by: Charging,
    /// Where the reckoning was then; `None`: this begins one. Else nothing is changed: another filer led meanwhile, or other things are wanted.
    pub at: Option<Place>,
    /// Tenants, and so many bytes more that they pay for.
    pub found: Vec<(TenantId, u64)>,
    /// Where it is then.
    pub next: Next,
}

/// Where a reckoning goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// The same contents cost further tenants something.
    Same,
    /// With this content.
    From(ContentHash),
    /// Nowhere: those were the last.
    End,
    /// With the first of all, under a new number. Nothing counts that was found before.
    Anew,
}

/// How tenants are charged.
///
/// # Errors
/// When rows can't be read.
pub fn state(rows: &dyn Rows) -> Result<ChargingRow, RowsError> {
    Ok(read(rows, &charging())?.unwrap_or_default())
}

/// Has a tenant's meter run, before something of its usage is changed. One that begins pays like the others for what is stored since the last reckoning:
/// from the next one on.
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

/// Does what the background wants.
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

/// Changes a tenant's meter once it has run, and goes by what was reckoned last. A tenant that is gone gets no row again.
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

/// A reckoning with a number that no other had: what was found by one that was given up counts for nothing.
fn begin(state: &mut ChargingRow) -> Place {
    state.begun += 1;
    Place { round: state.begun, from: ContentHash([0; 32]), part: 0 }
}

/// Says how tenants are charged from now on. But for `full`, that holds when the next reckoning is through, which begins with this.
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

/// Tenants whose meters have not run today, or don't go by what was reckoned last: at most `max` after `after`, and after whom to go on.
///
/// # Errors
/// When rows can't be read.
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

/// Days that began up to then are forgotten. `None`: the log has not lived that long.
fn due_until(rows: &dyn Rows, kept_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(kept_ms.saturating_add(meter::DAY_MS)))
}

/// Whether days could be forgotten now: a look is cheap, a command is a sync.
///
/// # Errors
/// When rows can't be read.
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

/// Writes the last day of a tenant of which nothing is left. What it used is told for as long as that of others.
pub(super) fn end(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    if let Some(mut usage) = context.read::<UsageRow>(&keys::usage(tenant))? {
        run(context, tenant, &mut usage)?;
        if let Some((day_ms, day)) = meter::so_far(&usage) {
            context.batch.put(usage_day(day_ms, tenant), &day);
        }
    }
    Ok(())
}

/// Counts for both that `tenant` has imported so many bytes from `owner`.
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
