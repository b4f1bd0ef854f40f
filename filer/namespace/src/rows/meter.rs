//! The storage meter in a tenant's usage row.
//!
//! A *meter* accumulates a tenant's stored and charged bytes over time, per day.

use hay_common::charging::Charging;

use crate::limits::USAGE_DAYS_CLOSED_MAX;
use crate::rows::{Rows, RowsError, read};
use crate::schema::charging::{ChargingRow, DailyUsage, Meter, charging};
use crate::schema::values::UsageRow;

/// Milliseconds in a day.
pub const DAY_MS: u64 = 24 * 3600 * 1000;

/// First state-machine version with usage meters.
pub const SINCE: u8 = 4;

/// Returns the start of the UTC day that contains `ms`.
pub fn day_of(ms: u64) -> u64 {
    ms - ms % DAY_MS
}

/// Advances the meter to `now_ms`, assuming that the row's byte count has applied since the last run. Calls
/// `on_day_end` with the start time and totals of each day that has ended since then.
pub fn run(usage: &mut UsageRow, now_ms: u64, mut on_day_end: impl FnMut(u64, DailyUsage)) {
    let UsageRow { logical_bytes: bytes, files, .. } = *usage;
    let meter = usage.meter.get_or_insert(Meter::since(now_ms));
    let oldest_ms = day_of(now_ms).saturating_sub(USAGE_DAYS_CLOSED_MAX * DAY_MS);
    if meter.until_ms < oldest_ms {
        // Log time has jumped by more than a year. Skip the oldest days, so that no command has to write them
        // all.
        (meter.until_ms, meter.day) = (oldest_ms, DailyUsage::default());
    }
    while day_of(meter.until_ms) < day_of(now_ms) {
        let day_ms = day_of(meter.until_ms);
        accumulate(meter, bytes, day_ms + DAY_MS);
        on_day_end(day_ms, DailyUsage { bytes, files, ..std::mem::take(&mut meter.day) });
    }
    accumulate(meter, bytes, now_ms);
}

fn accumulate(meter: &mut Meter, bytes: u64, until_ms: u64) {
    let ms = u128::from(until_ms.saturating_sub(meter.until_ms));
    meter.day.stored += u128::from(bytes) * ms;
    meter.day.charged += u128::from(meter.chargeable_bytes.unwrap_or(bytes)) * ms;
    meter.until_ms = meter.until_ms.max(until_ms);
}

/// Returns the usage so far on the day of the meter's last run.
pub fn current_day(usage: &UsageRow) -> Option<(u64, DailyUsage)> {
    let meter = usage.meter?;
    Some((day_of(meter.until_ms), DailyUsage { bytes: usage.logical_bytes, files: usage.files, ..meter.day }))
}

/// Returns the charging mode and the state of the charging rounds.
pub fn charging_state(rows: &dyn Rows) -> Result<ChargingRow, RowsError> {
    Ok(read(rows, &charging())?.unwrap_or_default())
}

pub(crate) fn apply_round(state: &ChargingRow, meter: &mut Meter) {
    if meter.round == state.effective_round {
        return;
    }
    let pending = meter.pending.take_if(|charge| charge.round <= state.effective_round);
    let bytes =
        pending.filter(|charge| charge.round == state.effective_round).map_or(0, |charge| charge.bytes);
    meter.chargeable_bytes = (state.effective_mode != Charging::Full).then_some(bytes);
    meter.round = state.effective_round;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Noon on an arbitrary day, in ms since the Unix epoch.
    const NOON: u64 = 20_000 * DAY_MS + DAY_MS / 2;

    fn run_meter(usage: &mut UsageRow, now_ms: u64) -> Vec<(u64, DailyUsage)> {
        let mut days = Vec::new();
        run(usage, now_ms, |day_ms, day| days.push((day_ms, day)));
        days
    }

    #[test]
    fn days_close_exactly_at_midnight() {
        let mut usage = UsageRow { logical_bytes: 10, files: 2, ..UsageRow::default() };
        assert_eq!(run_meter(&mut usage, NOON), [], "usage before the meter started is not counted");
        assert_eq!(run_meter(&mut usage, NOON + 5), []);
        // Usage is in byte-milliseconds: 10 bytes for 5 ms.
        assert_eq!(current_day(&usage).unwrap().1.stored, 50);
        usage.logical_bytes = 3;
        usage.meter.as_mut().unwrap().chargeable_bytes = Some(1);
        let days = run_meter(&mut usage, NOON + 2 * DAY_MS);
        let half_day = u128::from(DAY_MS / 2);
        let full_day = 2 * half_day;
        let totals = |day: &DailyUsage| (day.stored, day.charged, day.bytes, day.files);
        assert_eq!(
            days.iter().map(|(ms, _)| *ms).collect::<Vec<_>>(),
            [0, 1].map(|day_index| day_of(NOON) + day_index * DAY_MS)
        );
        assert_eq!(totals(&days[0].1), (50 + 3 * (half_day - 5), 50 + half_day - 5, 3, 2));
        assert_eq!(totals(&days[1].1), (3 * full_day, full_day, 3, 2));
        assert_eq!(totals(&current_day(&usage).unwrap().1), (3 * half_day, half_day, 3, 2));
        // Like log time, a meter never runs backwards.
        assert_eq!(run_meter(&mut usage, NOON), []);
        assert_eq!(current_day(&usage).unwrap().1.stored, 3 * half_day);
    }

    #[test]
    fn time_jump_writes_only_recent_days() {
        let mut usage = UsageRow { logical_bytes: 1, ..UsageRow::default() };
        run_meter(&mut usage, NOON);
        let days = run_meter(&mut usage, NOON + 10_000 * DAY_MS);
        assert_eq!(days.len() as u64, USAGE_DAYS_CLOSED_MAX);
        assert!(days.iter().all(|(_, day)| day.stored == u128::from(DAY_MS)));
    }
}
