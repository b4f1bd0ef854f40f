//! Limits hedged requests to a fraction of all calls, so that hedging cannot double the load on a cluster
//! that is slow everywhere.

use std::sync::atomic::{AtomicU32, Ordering};

use hay_common::limits::MIB;

use crate::limits::{HEDGE_PER_CALLS, HEDGES_SAVED_MAX};

/// A token bucket for hedges. A call earns one token plus one per MiB, and hedging it costs
/// [`HEDGE_PER_CALLS`] times as many.
pub(crate) struct HedgeBudget(AtomicU32);

const FULL: u32 = HEDGES_SAVED_MAX * HEDGE_PER_CALLS;

impl Default for HedgeBudget {
    fn default() -> Self {
        Self(AtomicU32::new(FULL))
    }
}

/// Tokens earned by a call of this size.
fn weight(bytes: usize) -> u32 {
    u32::try_from(1 + bytes / MIB).unwrap_or(u32::MAX)
}

fn price(bytes: usize) -> u32 {
    weight(bytes).saturating_mul(HEDGE_PER_CALLS)
}

impl HedgeBudget {
    /// Credits the budget when a call of this size starts.
    pub(crate) fn earn(&self, bytes: usize) {
        self.save(weight(bytes));
    }

    /// Refunds a hedge that won.
    pub(crate) fn refund(&self, bytes: usize) {
        self.save(price(bytes));
    }

    fn save(&self, parts: u32) {
        // The bucket is usually full. Skip the write then, because all cores read this value.
        if self.0.load(Ordering::Relaxed) < FULL {
            let more = |saved: u32| (saved < FULL).then_some(saved.saturating_add(parts).min(FULL));
            let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more);
        }
    }

    /// Pays for hedging a call of this size. Returns false if the budget is too low.
    pub(crate) fn spend(&self, bytes: usize) -> bool {
        let paid = |saved: u32| saved.checked_sub(price(bytes));
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, paid).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use hay_common::limits::{CHUNK_BUDGET_BYTES, CHUNK_BUDGET_SMALL_PERCENT, CHUNK_BYTES_MAX};

    use super::*;
    use crate::limits::HEDGES_PER_APPEND_MAX;

    #[test]
    fn one_call_in_so_many_may_be_doubled_once_what_was_saved_is_spent() {
        let budget = HedgeBudget::default();
        budget.earn(0);
        let saved = (0..10_000).take_while(|_| budget.spend(100)).count();
        assert_eq!(saved, HEDGES_SAVED_MAX as usize);
        let mut hedges = 0;
        for _ in 0..1_000 {
            budget.earn(100);
            hedges += u32::from(budget.spend(100));
        }
        assert_eq!(hedges, 1_000 / HEDGE_PER_CALLS);
    }

    #[test]
    fn all_chunks_of_a_gateway_may_be_doubled_before_the_first_has_shown_that_it_helps() {
        let budget = HedgeBudget::default();
        // Chunks in flight: those in slots and those buffered outside them.
        let under_way = CHUNK_BUDGET_BYTES / 100 * (100 - CHUNK_BUDGET_SMALL_PERCENT) / CHUNK_BYTES_MAX;
        assert!((0..under_way * HEDGES_PER_APPEND_MAX).all(|_| budget.spend(CHUNK_BYTES_MAX)));
    }

    #[test]
    fn large_ones_cost_more_and_what_was_worth_it_costs_nothing() {
        let budget = HedgeBudget::default();
        let saved = (0..10_000).take_while(|_| budget.spend(8 * MIB)).count();
        assert_eq!(saved, HEDGES_SAVED_MAX as usize / 9);
        budget.refund(8 * MIB);
        assert!(budget.spend(8 * MIB) && !budget.spend(8 * MIB));
        budget.refund(usize::MAX);
        assert_eq!(budget.0.load(Ordering::Relaxed), FULL, "no more than may be saved");
    }
}
