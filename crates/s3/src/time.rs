//! Timestamps in documents and headers. Times are in ms since the Unix epoch.

use std::time::{Duration, UNIX_EPOCH};

use hay_common::date::rfc3339;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::fmt::temporal::Pieces;

/// The end of the year 9999. Later times are shown as this one, because the formats have four-digit years.
const LATEST_MS: u64 = 253_402_300_799_999;

/// Formats a time as in XML documents: `2009-10-12T17:50:30.000Z`.
pub fn iso8601(ms: u64) -> String {
    rfc3339(ms.min(LATEST_MS))
}

/// Formats a time as in error documents: `2009-10-12T17:50:30Z`.
pub fn iso8601_seconds(ms: u64) -> String {
    format!("{:.19}Z", iso8601(ms))
}

/// Parses an ISO 8601 time with an offset. Times before 1970 become 0.
pub fn parse_iso8601(text: &str) -> Option<u64> {
    // A `Timestamp` cannot hold 9999-12-31, which clients use to mean "for ever".
    let pieces = Pieces::parse(text.trim()).ok()?;
    let epoch = pieces.to_numeric_offset()?.to_datetime(Timestamp::UNIX_EPOCH);
    let since_epoch = pieces.date().to_datetime(pieces.time()?).duration_since(epoch);
    Some(u64::try_from(since_epoch.as_millis()).unwrap_or_default().min(LATEST_MS))
}

/// Formats a time as in HTTP headers.
pub fn http_date(ms: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(ms.min(LATEST_MS)))
}

/// Parses the time in an HTTP header. Some clients send `UTC` or an offset in place of `GMT`.
pub fn parse_http_date(text: &str) -> Option<u64> {
    let time = match httpdate::parse_http_date(text.trim()) {
        Ok(time) => Timestamp::try_from(time),
        Err(_) => DateTimeParser::new().parse_timestamp(text.trim().replace("UTC", "GMT")),
    };
    time.ok()?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_round_trip_and_never_overflow() {
        assert_eq!(iso8601(1_255_369_830_000), "2009-10-12T17:50:30.000Z");
        assert_eq!(parse_iso8601("2009-10-12T19:50:30.5+02:00"), Some(1_255_369_830_500));
        assert_eq!(parse_http_date(&http_date(1_255_369_830_999)), Some(1_255_369_830_000));
        assert_eq!(iso8601(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(parse_iso8601(&iso8601_seconds(u64::MAX)), Some(LATEST_MS - 999));
        assert_eq!(parse_iso8601("2009-10-12T17:50:30"), None);
        assert!(http_date(u64::MAX).contains("9999"));
    }
}
