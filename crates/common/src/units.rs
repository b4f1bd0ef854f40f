//! Parses and formats human-readable sizes, durations and times.

mod duration;
pub mod json;
mod size;

use bytesize::ByteSize;

pub use duration::{parse_duration, parse_seconds};
pub use size::{parse_mebibytes, parse_positive_mebibytes, parse_rate, parse_size};

/// The text is not a valid size, duration, date or timestamp.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    #[error("{0:?} is not a size: write 4096, 4KiB, 64MiB or 1.5GiB")]
    Size(String),
    #[error("{0:?} is not a duration: write 500ms, 60s, 5m, 1h30m, 14d, 1d12h or a number of seconds")]
    Duration(String),
    #[error("{0:?} is not a {1}: it must not be negative")]
    Negative(String, &'static str),
    #[error("{0:?} is not a {1}: it is too large")]
    TooLarge(String, &'static str),
    #[error("{0:?} is not a duration: months vary in length; write days as 30d, or minutes as 5m")]
    Months(String),
    #[error("{0:?} is not a whole number of seconds")]
    Seconds(String),
    #[error("{0:?} is not a number of MiB in the allowed range: write 64, 512MiB or 2GiB")]
    Mebibytes(String),
    #[error("{0:?} is not a date: write 2026-01-31")]
    Date(String),
    #[error("{0:?} is not a date or timestamp: write 2026-01-31 or 2026-01-31T08:15:30Z")]
    Timestamp(String),
}

/// Whether a size or duration is more than a bare number.
pub fn has_unit(text: &str) -> bool {
    text.trim_end().ends_with(char::is_alphabetic) || text.contains(':')
}

/// Converts an expiry that is a duration with a unit, such as `7d`, into a timestamp. Returns other text, such
/// as a date, unchanged for the server to interpret.
///
/// # Errors
/// Fails for a duration that is negative, in months, or ends after the year 9999.
pub fn resolve_expiry(text: &str, now_ms: u64) -> Result<String, UnitError> {
    let duration = match parse_duration(text) {
        _ if !has_unit(text) => return Ok(text.to_owned()),
        Err(UnitError::Duration(_)) => return Ok(text.to_owned()),
        duration => duration?,
    };
    let end_ms = i64::try_from(duration.as_millis() + u128::from(now_ms)).ok();
    let end = end_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    end.map(|end| end.to_string()).ok_or_else(|| UnitError::TooLarge(text.to_owned(), "duration"))
}

/// Parses `2026-01-31` (midnight UTC) or `2026-01-31T08:15:30Z` into Unix time in milliseconds.
///
/// # Errors
/// Fails if the text is malformed or the time is before 1970.
pub fn parse_timestamp(text: &str) -> Result<u64, UnitError> {
    let full = if text.contains(['T', 't', ' ']) { text.to_owned() } else { format!("{text}T00:00:00Z") };
    let ms = full.parse::<jiff::Timestamp>().ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
    ms.ok_or_else(|| UnitError::Timestamp(text.to_owned()))
}

/// Validates a date of the form `2026-01-31` and returns it unchanged.
pub fn parse_date(text: &str) -> Result<String, UnitError> {
    let is_date = text.parse::<jiff::civil::Date>().is_ok() && text.len() == "2026-01-31".len();
    if is_date { Ok(text.to_owned()) } else { Err(UnitError::Date(text.to_owned())) }
}

/// Formats a size for display, such as `4.0 KiB` or `2.1 GiB`.
pub fn format_bytes(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

/// Formats Unix time in milliseconds for display.
pub fn format_time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

/// Formats a duration for display in a single unit, such as `34 min` or `2 h`.
pub fn format_duration(ms: u64) -> String {
    let units = [(24 * 3_600_000, "d"), (3_600_000, "h"), (60_000, "min")];
    let fits = units.into_iter().find(|(unit, _)| ms >= 2 * unit || ms == *unit);
    let (unit, name) = fits.unwrap_or((1_000, "s"));
    format!("{} {name}", ms / unit)
}

/// Formats a count with the singular or plural noun.
pub fn pluralize(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_format_in_one_unit() {
        let spans = [0, 1_999, 60_000, 90_000, 3_600_000, 5_400_000, 26 * 3_600_000, 72 * 3_600_000];
        assert_eq!(
            spans.map(format_duration),
            ["0 s", "1 s", "1 min", "90 s", "1 h", "90 min", "26 h", "3 d"]
        );
    }

    #[test]
    fn expiry_is_a_duration_only_with_a_unit() {
        assert_eq!(resolve_expiry("7d", 1_000).unwrap(), "1970-01-08T00:00:01Z");
        for text in ["2026-12-31", "20261231", "2026-12-31T18:00:00Z", "20261231T180000Z", "tomorrow"] {
            assert_eq!(resolve_expiry(text, 1_000).unwrap(), text);
        }
        for text in ["-1d", "3M", "9999y"] {
            assert!(resolve_expiry(text, 1_000).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamps_parse_with_or_without_a_time() {
        assert_eq!(parse_timestamp("1970-01-02"), Ok(86_400_000));
        assert_eq!(parse_timestamp("2026-01-31T08:15:30.123Z"), Ok(1_769_847_330_123));
        for bad in ["yesterday", "1969-12-31", "2026-13-01", ""] {
            assert_eq!(parse_timestamp(bad), Err(UnitError::Timestamp(bad.to_owned())));
        }
    }

    #[test]
    fn dates_must_be_exact() {
        assert_eq!(parse_date("2026-01-31"), Ok("2026-01-31".to_owned()));
        for bad in ["yesterday", "2026-02-30", "2026-1-31", "20260131", "2026-01-31T08:15:30Z", ""] {
            assert_eq!(parse_date(bad), Err(UnitError::Date(bad.to_owned())));
        }
    }

    #[test]
    fn sizes_format_in_the_largest_unit() {
        assert_eq!(format_bytes(0), "0 B");
        assert_eq!(format_bytes(1023), "1023 B");
        assert_eq!(format_bytes(4096), "4.0 KiB");
        assert_eq!(format_bytes(3 << 30), "3.0 GiB");
    }
}
