//! Parses expiry times.

use hay_common::error::{ErrorCode, Failure};

/// Parses a timestamp or a date into Unix milliseconds. A date means the end of that day in UTC.
///
/// # Errors
/// Returns `invalid_argument` for any other text, and for times before 1970.
pub(crate) fn parse_expiry(text: &str) -> Result<u64, Failure> {
    let day_after = |text: &str| {
        let day = text.parse::<jiff::civil::Date>().ok()?.tomorrow().ok()?;
        Some(day.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?.timestamp())
    };
    // Anything longer than a date must be a timestamp.
    let end = if text.len() > "2026-12-31".len() { text.parse().ok() } else { day_after(text) };
    end.and_then(|end: jiff::Timestamp| u64::try_from(end.as_millisecond()).ok()).ok_or_else(|| {
        let message =
            format!("invalid time {text:?}: expected a form such as 2026-12-31 or 2026-12-31T18:00:00Z");
        Failure::new(ErrorCode::InvalidArgument, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_means_the_end_of_that_day() {
        for (text, expected) in [
            ("1970-01-01", Some(86_400_000)),
            ("1970-01-02T00:00:01Z", Some(86_401_000)),
            ("1970-01-01T01:00:00+01:00", Some(0)),
            ("1969-01-01", None),
            ("tomorrow", None),
            ("", None),
            ("2026-02-30", None),
            ("2026-12-31T18:00", None),
        ] {
            assert_eq!(parse_expiry(text).ok(), expected, "{text}");
        }
    }
}
