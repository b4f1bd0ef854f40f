//! Parses durations.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use super::UnitError;

const DAYS_PER_YEAR: i32 = 365;

/// Parses a duration in any letter case, such as `500ms`, `1h30m`, `1.5h`, `2w`, `90 seconds`, `PT1H` or
/// `01:30:00`. A bare number means seconds, and a year has 365 days.
///
/// # Errors
/// Fails for months, fractions of a day or of a millisecond, negative values and about 20,000 years or more.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let malformed = || UnitError::Duration(text.to_owned());
    let mut lower = text.trim().to_ascii_lowercase();
    if lower.parse::<f64>().is_ok() {
        lower.push('s');
    }
    let span: Span = lower.parse().map_err(|_| malformed())?;
    if span.is_negative() {
        return Err(UnitError::Negative(text.to_owned(), "duration"));
    }
    // `5M` means months to some programs and minutes to others. `1H5M` and `PT5M` are clear.
    let is_ambiguous = text.trim_end().ends_with('M') && !lower.contains(['h', 'p']);
    if span.get_months() != 0 || is_ambiguous {
        return Err(UnitError::Months(text.to_owned()));
    }
    let duration = fixed_length(span).filter(|duration| duration.subsec_nanos().is_multiple_of(1_000_000));
    duration.ok_or_else(malformed)
}

/// jiff needs a start date to measure years, so they are converted to days first.
fn fixed_length(span: Span) -> Option<Duration> {
    let days = span.get_days() + i32::from(span.get_years()) * DAYS_PER_YEAR;
    let span = span.years(0).try_days(days).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Parses a [duration](parse_duration) into a whole number of seconds.
pub fn parse_seconds(text: &str) -> Result<u64, UnitError> {
    let duration = parse_duration(text)?;
    if duration.subsec_nanos() == 0 {
        Ok(duration.as_secs())
    } else {
        Err(UnitError::Seconds(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse() {
        let spellings: [(u64, &[&str]); 7] = [
            (250, &["250ms", "250MS", "0.25", "250000us", "PT0.25S"]),
            (90_000, &["90", "+90", "90 seconds", "1M30S", "1.5 Minutes"]),
            (5_400_000, &["1h30m", "1H30M", "1.5h", "1,5h", "PT1H30M", "pt90m", "01:30:00"]),
            (5_400_000, &[" 90 MIN ", "1h30m0s", "1 hour 30 minutes", "1h, 30m", "P0Y0M0DT90M"]),
            (36 * 3_600_000, &["1D12H", "P1DT12H"]),
            (365 * 86_400_000, &["1y", "P1Y", "52w1d"]),
            (0, &["0", "0s", "0d"]),
        ];
        for (ms, texts) in spellings {
            for text in texts {
                assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
            }
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        for text in ["soon", "", "P", "PT", "P5", "1ns", "1h30", "1:30", "1.5d", "1h-5m", "2026-12-31"] {
            assert_eq!(parse_duration(text), Err(UnitError::Duration(text.to_owned())));
        }
        for text in ["5M", "1y6M", "2mo", "P1M"] {
            assert_eq!(parse_duration(text), Err(UnitError::Months(text.to_owned())));
        }
        for text in ["18446744073709551615", "9999999d", "19998y 7304484d"] {
            assert_eq!(parse_duration(text), Err(UnitError::Duration(text.to_owned())));
        }
        assert_eq!(parse_duration("-5s"), Err(UnitError::Negative("-5s".to_owned(), "duration")));
        assert_eq!(parse_seconds("1.5s"), Err(UnitError::Seconds("1.5s".to_owned())));
    }
}
