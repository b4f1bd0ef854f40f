//! Parses and formats human-readable sizes, durations and times.

use std::time::Duration;

use bytesize::ByteSize;
use jiff::{Span, SpanRelativeTo};

/// The text is not a valid size, duration, date or timestamp.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    #[error("{0:?} is not a size: write 4096, 4KiB, 64MiB or 1.5GiB")]
    Size(String),
    #[error("{0:?} is not a duration: write 500ms, 60s, 5m, 1h30m, 14d or a number of seconds")]
    Duration(String),
    #[error("{0:?} is not a date: write 2026-01-31")]
    Date(String),
    #[error("{0:?} is not a date or timestamp: write 2026-01-31 or 2026-01-31T08:15:30Z")]
    Timestamp(String),
}

/// Parses a size in bytes, such as `4096`, `4k`, `4KiB`, `1.5GiB` (powers of 1,024) or `4kB`, `64MB` (powers
/// of 1,000).
///
/// # Errors
/// Fails if the text is malformed or the size overflows 64 bits.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    let trimmed = text.trim();
    // A bare prefix is binary here, whereas bytesize would read it as decimal.
    let is_bare_prefix = trimmed.to_ascii_lowercase().ends_with(['k', 'm', 'g', 't', 'p', 'e']);
    // Most likely the unit was forgotten.
    let is_fraction_of_a_byte =
        trimmed.contains('.') && trimmed.trim_end_matches(['b', 'B', ' ']).parse::<f64>().is_ok();
    match format!("{trimmed}{}", if is_bare_prefix { "iB" } else { "" }).parse::<ByteSize>() {
        _ if is_fraction_of_a_byte => Err(UnitError::Size(text.to_owned())),
        // bytesize saturates on overflow, unless the text is a plain number.
        Ok(ByteSize(bytes)) if bytes < u64::MAX || trimmed.parse::<u64>().is_ok() => Ok(bytes),
        _ => Err(UnitError::Size(text.to_owned())),
    }
}

/// Parses a duration, such as `500ms`, `60s`, `5m`, `1h30m` or `14d`. A bare number means seconds.
/// Months, years and fractions of a millisecond are rejected.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let trimmed = text.trim();
    let with_units = || {
        // An upper-case `M` means months to some programs and minutes to others.
        let span: Span = trimmed.parse().ok().filter(|_| !trimmed.contains(['M', ':']))?;
        Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?).ok()
    };
    // jiff stops at 20,000 years, but a larger number of days or hours is a common way to write "forever".
    let seconds = [("", 1), ("h", 3_600), ("d", 86_400)]
        .into_iter()
        .find_map(|(unit, seconds)| trimmed.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds));
    let duration = seconds.map(Duration::from_secs).or_else(with_units);
    duration
        .filter(|duration| {
            duration.subsec_nanos() % 1_000_000 == 0 && u64::try_from(duration.as_millis()).is_ok()
        })
        .ok_or_else(|| UnitError::Duration(text.to_owned()))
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
    fn sizes_parse() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("4KiB", 4096),
            ("4k", 4096),
            ("4kB", 4000),
            ("64 MiB", 64 << 20),
            ("2GiB", 2 << 30),
            ("1.5GiB", 3 << 29),
            ("3T", 3 << 40),
            ("100GB", 100_000_000_000),
            ("7 b", 7),
        ] {
            assert_eq!(parse_size(text).unwrap(), bytes, "{text}");
        }
        for text in ["", "KiB", "-1", "1.5.1GiB", "1.5", "0.5 B", "4XiB", "99999999999TiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_parse() {
        assert_eq!(parse_duration("60s").unwrap(), Duration::from_secs(60));
        assert_eq!(parse_duration("90").unwrap(), Duration::from_secs(90));
        assert_eq!(parse_duration("250ms").unwrap(), Duration::from_millis(250));
        assert_eq!(parse_duration("2m").unwrap(), Duration::from_secs(120));
        assert_eq!(parse_duration("14d").unwrap(), Duration::from_secs(14 * 24 * 3600));
        assert_eq!(parse_duration("9999999d").unwrap().as_secs(), 9_999_999 * 86_400);
        assert_eq!(parse_duration("1h30m").unwrap(), Duration::from_secs(5400));
        assert_eq!(parse_duration(" 5 min ").unwrap(), Duration::from_secs(300));
        for text in ["soon", "", "-5s", "5M", "1y", "2mo", "1ns", "1:30:00", "18446744073709551615"] {
            assert!(parse_duration(text).is_err(), "{text}");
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
