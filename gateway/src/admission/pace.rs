//! Classifies a client by how fast it moves data, so that only fast ones hold shared memory. Does no I/O.
//!
//! Socket buffers make even a slow client take or deliver a few hundred KiB at once. The pace is therefore a
//! credit: each byte adds to it, and waiting for the client drains it at the rate that counts as fast.

use std::time::Duration;

use hay_common::limits::{KIB, MIB};

/// With less credit, a client is slow. A slow client's bursts stay below it.
const SLOW_BELOW_BYTES: u64 = 512 * KIB as u64;
const INITIAL_BYTES: u64 = MIB as u64;
const FAST_FROM_BYTES: u64 = INITIAL_BYTES + SLOW_BELOW_BYTES;
/// A fast start excuses only a short pause.
const CREDIT_BYTES_MAX: u64 = 4 * MIB as u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    Slow,
    /// The client is new, or its speed is changing.
    Uncertain,
    Fast,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientPace {
    fast_bytes_per_s: u64,
    credit_bytes: u64,
}

impl ClientPace {
    pub(crate) fn new(fast_bytes_per_s: u64) -> Self {
        Self { fast_bytes_per_s, credit_bytes: INITIAL_BYTES }
    }

    /// Records that the gateway waited for the client to move `bytes`.
    pub(crate) fn record(&mut self, bytes: usize, waited: Duration) {
        let due_bytes = u128::from(self.fast_bytes_per_s) * waited.as_micros() / 1_000_000;
        let credit_bytes = self.credit_bytes.saturating_add(bytes as u64);
        self.credit_bytes =
            credit_bytes.saturating_sub(u64::try_from(due_bytes).unwrap_or(u64::MAX)).min(CREDIT_BYTES_MAX);
    }

    pub(crate) fn speed(&self) -> Speed {
        match self.credit_bytes {
            ..SLOW_BELOW_BYTES => Speed::Slow,
            FAST_FROM_BYTES.. => Speed::Fast,
            _ => Speed::Uncertain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_and_bursty_slow_clients_are_slow_until_they_speed_up() {
        let ms = Duration::from_millis;
        let steady = [(1_460, ms(7))];
        let bursty = [(64 * KIB, ms(1_200)), (64 * KIB, ms(0)), (64 * KIB, ms(0)), (64 * KIB, ms(0))];
        for pattern in [&steady[..], &bursty] {
            let mut pace = ClientPace::new(10 * MIB as u64);
            assert_eq!(pace.speed(), Speed::Uncertain);
            pace.record(100 * MIB, ms(1));
            assert_eq!(pace.speed(), Speed::Fast);
            for (step, (bytes, waited)) in pattern.iter().cycle().take(1_000).enumerate() {
                pace.record(*bytes, *waited);
                assert!(step < 60 || pace.speed() == Speed::Slow, "step {step} of {pattern:?}");
            }
            (0..32).for_each(|_| pace.record(64 * KIB, ms(1)));
            assert_eq!(pace.speed(), Speed::Fast);
        }
    }
}
