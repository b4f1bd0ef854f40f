//! Parses and formats human-readable sizes, durations and times.

use std::time::Duration;

/// The text is not a valid size, duration, date or timestamp.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    #[error("{0:?} is not a size: write 4096, 4KiB, 64MiB or 2GiB")]
    Size(String),
    #[error("{0:?} is not a duration: write 500ms, 60s, 5m, 12h, 14d or a number of seconds")]
    Duration(String),
    #[error("{0:?} is no day: write 2026-01-31")]
    Day(String),
    #[error("{0:?} is no moment: write 2026-01-31 or 2026-01-31T08:15:30Z")]
    Moment(String),
}

/// Parses a size in bytes, such as `4096`, `4KiB`, `64MiB` (powers of 1,024) or `4kB`, `64MB` (powers of
/// 1,000).
///
/// # Errors
/// Fails if the text is malformed or the size overflows 64 bits.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    let wrong = || UnitError::Size(text.to_owned());
    let trimmed = text.trim();
    let digits = trimmed.find(|c: char| !c.is_ascii_digit()).unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(digits);
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "t" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return Err(wrong()),
    };
    number.checked_mul(factor).ok_or_else(wrong)
}

/// Parses a duration, such as `500ms`, `60s`, `5m`, `1h` or `14d`. A bare number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let wrong = || UnitError::Duration(text.to_owned());
    let trimmed = text.trim();
    let digits = trimmed.find(|c: char| !c.is_ascii_digit()).unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(digits);
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let ms_per_unit: u64 = match unit.trim() {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 24 * 3_600_000,
        _ => return Err(wrong()),
    };
    number.checked_mul(ms_per_unit).map(Duration::from_millis).ok_or_else(wrong)
}

/// Parses `2026-01-31` (midnight UTC) or `2026-01-31T08:15:30Z` into Unix time in milliseconds.
///
/// # Errors
/// Fails if the text is malformed or the time is before 1970.
pub fn parse_moment(text: &str) -> Result<u64, UnitError> {
    let whole = if text.contains(['T', 't', ' ']) { text.to_owned() } else { format!("{text}T00:00:00Z") };
    let moment = whole.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
    moment.ok_or_else(|| UnitError::Moment(text.to_owned()))
}

/// Validates a date of the form `2026-01-31` and returns it unchanged.
pub fn parse_day(text: &str) -> Result<String, UnitError> {
    let is_day = text.parse::<jiff::civil::Date>().is_ok() && text.len() == "2026-01-31".len();
    if is_day { Ok(text.to_owned()) } else { Err(UnitError::Day(text.to_owned())) }
}

/// Formats a size for display, such as `4.0 KiB` or `2.1 GiB`.
pub fn show_bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = UNITS.iter();
    let mut name = unit.next().copied().unwrap_or_default();
    for next in unit {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        name = next;
    }
    if name == "B" { format!("{bytes} B") } else { format!("{value:.1} {name}") }
}

/// Formats Unix time in milliseconds for display.
pub fn show_time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

/// Formats a duration for display in a single unit, such as `34 min` or `2 h`.
pub fn show_span(ms: u64) -> String {
    let units = [(24 * 3_600_000, "d"), (3_600_000, "h"), (60_000, "min")];
    let fits = units.into_iter().find(|(unit, _)| ms >= 2 * unit || ms == *unit);
    let (unit, name) = fits.unwrap_or((1_000, "s"));
    format!("{} {name}", ms / unit)
}

/// Formats a count with the singular or plural noun.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_told_in_whole_units() {
        let spans = [0, 1_999, 60_000, 90_000, 3_600_000, 5_400_000, 26 * 3_600_000, 72 * 3_600_000];
        assert_eq!(spans.map(show_span), ["0 s", "1 s", "1 min", "90 s", "1 h", "90 min", "26 h", "3 d"]);
    }

    #[test]
    fn sizes_read_as_written() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("4KiB", 4096),
            ("4k", 4096),
            ("4kB", 4000),
            ("64 MiB", 64 << 20),
            ("2GiB", 2 << 30),
        ] {
            assert_eq!(parse_size(text).unwrap(), bytes, "{text}");
        }
        for text in ["", "KiB", "-1", "1.5GiB", "4XiB", "99999999999TiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_read_as_written() {
        assert_eq!(parse_duration("60s").unwrap(), Duration::from_secs(60));
        assert_eq!(parse_duration("90").unwrap(), Duration::from_secs(90));
        assert_eq!(parse_duration("250ms").unwrap(), Duration::from_millis(250));
        assert_eq!(parse_duration("2m").unwrap(), Duration::from_secs(120));
        assert_eq!(parse_duration("14d").unwrap(), Duration::from_secs(14 * 24 * 3600));
        assert!(parse_duration("soon").is_err());
    }

    #[test]
    fn moments_are_days_or_exact() {
        assert_eq!(parse_moment("1970-01-02"), Ok(86_400_000));
        assert_eq!(parse_moment("2026-01-31T08:15:30.123Z"), Ok(1_769_847_330_123));
        for bad in ["yesterday", "1969-12-31", "2026-13-01", ""] {
            assert_eq!(parse_moment(bad), Err(UnitError::Moment(bad.to_owned())));
        }
    }

    #[test]
    fn days_are_days() {
        assert_eq!(parse_day("2026-01-31"), Ok("2026-01-31".to_owned()));
        for bad in ["yesterday", "2026-02-30", "2026-1-31", "20260131", "2026-01-31T08:15:30Z", ""] {
            assert_eq!(parse_day(bad), Err(UnitError::Day(bad.to_owned())));
        }
    }

    #[test]
    fn sizes_show_in_the_unit_that_fits() {
        assert_eq!(show_bytes(0), "0 B");
        assert_eq!(show_bytes(1023), "1023 B");
        assert_eq!(show_bytes(4096), "4.0 KiB");
        assert_eq!(show_bytes(3 << 30), "3.0 GiB");
    }
}
