//! A volume's *heat*: how much and how recently it was used.

const HALF_LIFE_MS: f64 = 24.0 * 3_600_000.0;

/// A volume's read count, which halves every day, and the times of its last uses in Unix milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Heat {
    /// The decayed count at `read_ms`, in units of 1/[`Heat::READ`].
    pub score: u64,
    /// The last read.
    pub read_ms: u64,
    /// The last append, or the last move to a faster tier. 0 means that the heat is unknown.
    pub written_ms: u64,
    /// The last move between tiers.
    pub moved_ms: u64,
}

impl Heat {
    /// The score of one read of a whole needle.
    pub const READ: u64 = 1024;

    pub fn is_known(&self) -> bool {
        self.written_ms > 0
    }

    fn score_at(&self, now_ms: u64) -> u64 {
        let half_lives = now_ms.saturating_sub(self.read_ms) as f64 / HALF_LIFE_MS;
        (self.score as f64 * (-half_lives).exp2()).round() as u64
    }

    /// Adds reads with this total score.
    pub fn add(&mut self, score: u64, now_ms: u64) {
        self.score = self.score_at(now_ms).saturating_add(score);
        self.read_ms = now_ms;
    }

    /// The combined heat of two replicas, which serve different reads.
    #[must_use]
    pub fn sum(self, other: Self) -> Self {
        let read_ms = self.read_ms.max(other.read_ms);
        Self {
            score: self.score_at(read_ms).saturating_add(other.score_at(read_ms)),
            read_ms,
            written_ms: self.written_ms.max(other.written_ms),
            moved_ms: self.moved_ms.max(other.moved_ms),
        }
    }

    /// The steady rate of reads that would give the current score.
    pub fn reads_per_day(&self, now_ms: u64) -> f64 {
        self.score_at(now_ms) as f64 / Self::READ as f64 * std::f64::consts::LN_2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn read_rate_is_measured_and_halves_daily() {
        let mut heat = Heat::default();
        (1..=24 * 20).for_each(|hour| heat.add(10 * Heat::READ, hour * HOUR_MS));
        let rate = heat.reads_per_day(heat.read_ms);
        assert!((235.0..245.0).contains(&rate), "{rate}");
        assert!((heat.reads_per_day(heat.read_ms + 48 * HOUR_MS) - rate / 4.0).abs() < 0.01);
        assert_eq!(heat.sum(heat).score, 2 * heat.score);
    }
}
