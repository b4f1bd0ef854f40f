//! Decides whether compressing in transit gains time.
//!
//! Each compressed request shows how long the network took for its bytes, and so how long the saved bytes would have
//! taken. That gain is set against the time spent compressing. Once the balance is negative, the network is waiting
//! for the CPU, and compression pauses. Links and data change, so it is tried again after the pause.
//!
//! The gateway reports the time of its own work, so the rest of a request's duration is the network's.

use std::time::Duration;

use hay_common::limits::MIB;

/// In a smaller request, the latency hides the link's speed.
const SAMPLE_BYTES_MIN: u64 = MIB as u64;
/// The time to compress counts this often, to cover decompression and the latency in the network's time.
const COST_FACTOR: u32 = 2;
/// Earlier gains excuse this much loss, such as that of a few incompressible chunks.
const CREDIT_MAX: Duration = Duration::from_millis(250);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(32);

/// The measurements of one compressed request.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub plain_bytes: u64,
    pub wire_bytes: u64,
    pub compression_time: Duration,
    /// The request's duration without the gateway's own work.
    pub network_time: Duration,
}

/// The state of one link. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct CompressionRule {
    credit: Duration,
    paused_until: Duration,
    /// Doubles with each pause, until compression gains time again.
    last_pause: Duration,
}

impl CompressionRule {
    pub fn is_on(&self, now: Duration) -> bool {
        now >= self.paused_until
    }

    /// Whether compression has gained more time than a busy machine's delays would explain.
    pub fn has_gained(&self) -> bool {
        self.credit == CREDIT_MAX
    }

    /// Ignores requests that end during a pause, so that those in flight do not extend it.
    pub fn record(&mut self, sample: Sample, now: Duration) {
        if sample.plain_bytes < SAMPLE_BYTES_MIN || !self.is_on(now) {
            return;
        }
        let saved_bytes = sample.plain_bytes.saturating_sub(sample.wire_bytes);
        let gain = sample.network_time.mul_f64(saved_bytes as f64 / sample.wire_bytes.max(1) as f64);
        let cost = sample.compression_time.saturating_mul(COST_FACTOR);
        match self.credit.saturating_add(gain).checked_sub(cost) {
            Some(credit) => self.credit = credit.min(CREDIT_MAX),
            None => self.pause(self.last_pause * 2, now),
        }
        if self.has_gained() {
            self.last_pause = Duration::ZERO;
        }
    }

    /// Pauses after a gateway declined a request. Each further try would send its chunk twice, so the pause is long.
    pub fn record_declined(&mut self, now: Duration) {
        self.pause(PAUSE_MAX, now);
    }

    fn pause(&mut self, duration: Duration, now: Duration) {
        self.credit = Duration::ZERO;
        self.last_pause = duration.clamp(PAUSE_MIN, PAUSE_MAX);
        self.paused_until = now + self.last_pause;
    }
}
