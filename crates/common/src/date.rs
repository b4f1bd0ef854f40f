//! Timestamp formatting. Filers also write these timestamps into replicated records, so the output must not
//! depend on the machine.

use jiff::Timestamp;
use jiff::tz::Offset;

/// The Gregorian calendar repeats every 400 years, which have 146,097 days.
const CYCLE_MS: u64 = 146_097 * 86_400_000;

/// Formats Unix time in milliseconds as UTC, such as `2026-01-31T08:15:30.123Z`.
pub fn rfc3339(ms: u64) -> String {
    // jiff ends at the year 9999, so it gets only the time within the cycle, which is always in range.
    let time =
        Offset::UTC.to_datetime(Timestamp::from_millisecond((ms % CYCLE_MS) as i64).unwrap_or_default());
    let year = ms / CYCLE_MS * 400 + u64::from(time.year().unsigned_abs());
    format!("{year:04}-{}Z", time.strftime("%m-%dT%H:%M:%S%.3f"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_format_in_utc() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_210_096_789, "2024-02-29T12:34:56.789Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (253_402_300_799_009, "9999-12-31T23:59:59.009Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(ms), expected);
        }
    }
}
