//! The record of which charging mode was in force when.

use std::collections::BTreeMap;

use hay_common::charging::Charging;

use crate::command::Context;
use crate::limits::CHARGING_HISTORY_MAX;
use crate::rows::meter::DAY_MS;
use crate::rows::{Rows, RowsError, read};
use crate::schema::charging::ChargingRow;
use crate::schema::invoices::{ChargingHistoryRow, charging_history};
use crate::schema::values::SERVICE_SINCE;

/// Reads the history. Until it is stored, `state` shows since when its mode has been in force at least. That is
/// time 0 in a store that has never had another mode than `full`.
pub(super) fn load(rows: &dyn Rows, state: &ChargingRow) -> Result<ChargingHistoryRow, RowsError> {
    let known =
        || ChargingHistoryRow { modes: BTreeMap::from([(state.effective_since_ms, state.effective_mode)]) };
    Ok(read(rows, &charging_history())?.unwrap_or_else(known))
}

/// Records that the configured mode comes into force. `state` does not reflect that yet.
pub(super) fn record(context: &mut Context<'_, '_>, state: &ChargingRow) -> Result<(), RowsError> {
    if context.version < SERVICE_SINCE {
        return Ok(());
    }
    let mut history = load(context.batch, state)?;
    if state.mode != state.effective_mode {
        history.modes.insert(context.log_ms, state.mode);
    }
    if history.modes.len() > CHARGING_HISTORY_MAX {
        history.modes.pop_first();
    }
    context.batch.put(charging_history(), &history);
    Ok(())
}

/// The mode that was in force at a time, if it is known.
pub(super) fn mode_at(history: &ChargingHistoryRow, ms: u64) -> Option<Charging> {
    history.modes.range(..=ms).next_back().map(|(_, mode)| *mode)
}

/// The modes that were in force during the day that began at `day_ms`, each once.
pub(super) fn modes_of_day(history: &ChargingHistoryRow, day_ms: u64) -> Vec<Option<Charging>> {
    let mut modes = vec![mode_at(history, day_ms)];
    for (_, mode) in history.modes.range(day_ms..day_ms + DAY_MS) {
        if !modes.contains(&Some(*mode)) {
            modes.push(Some(*mode));
        }
    }
    modes
}

#[cfg(test)]
mod tests {
    use Charging::{Full, Split};

    use super::*;
    use crate::rows::MemoryRows;

    #[test]
    fn days_before_the_record_are_unknown_unless_the_mode_never_changed() {
        let modes = |state: &ChargingRow| {
            let history = load(&MemoryRows::new(), state).unwrap();
            [1, 2, 3].map(|day| modes_of_day(&history, day * DAY_MS))
        };
        assert_eq!(modes(&ChargingRow::default()), [[Some(Full)]; 3]);
        let upgraded = ChargingRow {
            effective_mode: Split,
            effective_since_ms: 2 * DAY_MS + 1,
            ..ChargingRow::default()
        };
        assert_eq!(modes(&upgraded), [vec![None], vec![None, Some(Split)], vec![Some(Split)]]);
    }
}
