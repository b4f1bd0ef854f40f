//! A hedge is a duplicate of a slow request, sent to another server. This module limits hedges to a fraction
//! of all calls, so that they cannot double the load on a cluster that is slow everywhere.
//!
//! An append goes to up to two more volumes after 0.7 s plus its transfer time at 8 MiB/s. A small read goes to the
//! next replica after 0.5 s, and a large one resumes there after the timeout.
//!
//! A hedged append that finishes first does not count against the limit. A slow server is tried last for 10 s after
//! an append, and for 2 s after a read.

use std::sync::atomic::{AtomicU32, Ordering};

use hay_common::limits::MIB;

use crate::limits::{HEDGE_BURST_MAX, HEDGE_PER_CALLS};

/// A token bucket for hedges. A call earns one token plus one per MiB, and hedging it costs
/// [`HEDGE_PER_CALLS`] times as many.
pub(crate) struct HedgeBudget(AtomicU32);

const TOKENS_MAX: u32 = HEDGE_BURST_MAX * HEDGE_PER_CALLS;

impl Default for HedgeBudget {
    fn default() -> Self {
        Self(AtomicU32::new(TOKENS_MAX))
    }
}

/// Tokens earned by a call of this size.
fn weight(bytes: usize) -> u32 {
    u32::try_from(1 + bytes / MIB).unwrap_or(u32::MAX)
}

fn cost(bytes: usize) -> u32 {
    weight(bytes).saturating_mul(HEDGE_PER_CALLS)
}

impl HedgeBudget {
    /// Credits the budget when a call of this size starts.
    pub(crate) fn record_call(&self, bytes: usize) {
        self.add_tokens(weight(bytes));
    }

    /// Refunds a hedge that won.
    pub(crate) fn refund(&self, bytes: usize) {
        self.add_tokens(cost(bytes));
    }

    fn add_tokens(&self, earned: u32) {
        // The bucket is usually full. Skip the write then, because all cores read this value.
        if self.0.load(Ordering::Relaxed) < TOKENS_MAX {
            let add =
                |tokens: u32| (tokens < TOKENS_MAX).then_some(tokens.saturating_add(earned).min(TOKENS_MAX));
            let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        }
    }

    /// Pays for hedging a call of this size. Returns false if the budget is too low.
    pub(crate) fn spend(&self, bytes: usize) -> bool {
        let subtract = |tokens: u32| tokens.checked_sub(cost(bytes));
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use hay_common::limits::{CHUNK_BUDGET_BYTES, CHUNK_BUDGET_SMALL_PERCENT, CHUNK_BYTES_MAX};

    use super::*;
    use crate::limits::HEDGES_PER_APPEND_MAX;

    #[test]
    fn empty_budget_limits_hedge_rate() {
        let budget = HedgeBudget::default();
        budget.record_call(0);
        let burst = (0..10_000).take_while(|_| budget.spend(100)).count();
        assert_eq!(burst, HEDGE_BURST_MAX as usize);
        let mut hedges = 0;
        for _ in 0..1_000 {
            budget.record_call(100);
            hedges += u32::from(budget.spend(100));
        }
        assert_eq!(hedges, 1_000 / HEDGE_PER_CALLS);
    }

    #[test]
    fn full_budget_covers_all_chunks_in_flight() {
        let budget = HedgeBudget::default();
        // The number of full-size chunks that fit in a gateway's memory budget.
        let in_flight = CHUNK_BUDGET_BYTES / 100 * (100 - CHUNK_BUDGET_SMALL_PERCENT) / CHUNK_BYTES_MAX;
        assert!((0..in_flight * HEDGES_PER_APPEND_MAX).all(|_| budget.spend(CHUNK_BYTES_MAX)));
    }

    #[test]
    fn cost_scales_with_size_and_is_refunded() {
        let budget = HedgeBudget::default();
        let burst = (0..10_000).take_while(|_| budget.spend(8 * MIB)).count();
        assert_eq!(burst, HEDGE_BURST_MAX as usize / 9);
        budget.refund(8 * MIB);
        assert!(budget.spend(8 * MIB) && !budget.spend(8 * MIB));
        budget.refund(usize::MAX);
        assert_eq!(budget.0.load(Ordering::Relaxed), TOKENS_MAX, "the budget is capped");
    }
}
