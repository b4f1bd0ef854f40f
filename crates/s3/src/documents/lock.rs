//! Object lock: a bucket's settings, and a version's retention and legal hold.

use hay_common::error::Failure;
use hay_metadata::s3::{LockSettings, Retention, RetentionMode, RetentionPeriod, S3Code};
use http::{HeaderMap, HeaderValue};

use crate::headers::text;
use crate::limits::RETENTION_YEARS_MAX;
use crate::time::{iso8601, parse_iso8601};
use crate::unsupported::unsupported;
use crate::xml::{Element, XmlWriter, malformed};

/// The text form of a mode.
pub fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

/// The text form of a legal hold's status.
pub fn hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

fn mode(name: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance].into_iter().find(|mode| mode_name(*mode) == name)
}

fn hold(name: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| hold_name(*is_on) == name)
}

/// Returns `Some(None)` if both values are missing, and `None` if they are invalid.
fn retention(name: Option<&str>, until: Option<&str>) -> Option<Option<Retention>> {
    if name.is_none() && until.is_none() {
        return Some(None);
    }
    Some(Some(Retention { mode: mode(name?)?, until_ms: parse_iso8601(until?)? }))
}

const RETENTION_RULE: &str = "a retention needs both a mode, GOVERNANCE or COMPLIANCE, and an ISO 8601 time";
const HOLD_RULE: &str = "the status of a legal hold must be ON or OFF";

const EVENT_HOLD: &str = "an event hold (use a legal hold or a retention date)";

/// Whether a header asks for a kind of lock that [`from_headers`] does not read. Ignoring it would leave a version
/// deletable that its writer believes to be protected.
pub(crate) fn is_unsupported_header(name: &str, value: &HeaderValue) -> bool {
    match name.strip_prefix("x-amz-object-lock-") {
        None | Some("mode" | "retain-until-date" | "legal-hold") => false,
        Some("event-hold") => value != "OFF",
        Some(_) => true,
    }
}

/// Reads the retention and the legal hold of a new object.
pub fn from_headers(headers: &HeaderMap) -> Result<(Option<Retention>, Option<bool>), Failure> {
    let until = text(headers, "x-amz-object-lock-retain-until-date")?;
    let retention = retention(text(headers, "x-amz-object-lock-mode")?, until);
    let hold = text(headers, "x-amz-object-lock-legal-hold")?.map(|name| hold(name).ok_or(HOLD_RULE));
    let invalid = |rule| S3Code::InvalidArgument.failure(rule);
    Ok((retention.ok_or(RETENTION_RULE).map_err(invalid)?, hold.transpose().map_err(invalid)?))
}

/// Whether the request asks to override a retention in governance mode.
pub fn bypasses_governance(headers: &HeaderMap) -> bool {
    super::flag(headers, "x-amz-bypass-governance-retention").unwrap_or(false)
}

/// Parses a `Retention` document. An empty one removes the retention.
pub fn parse_retention(body: &[u8]) -> Result<Option<Retention>, Failure> {
    let root = Element::parse(body, "Retention")?;
    if root.child("EventHold")?.or(root.child("EventHoldDuration")?).is_some() {
        return unsupported(EVENT_HOLD);
    }
    root.only(&["Mode", "RetainUntilDate"])?;
    retention(root.text_of("Mode")?, root.text_of("RetainUntilDate")?)
        .ok_or_else(|| malformed(RETENTION_RULE))
}

/// Writes a `Retention` document.
pub fn write_retention(retention: Retention) -> String {
    XmlWriter::document("Retention", |xml| {
        xml.field("Mode", mode_name(retention.mode));
        xml.field("RetainUntilDate", iso8601(retention.until_ms));
    })
}

/// Parses a `LegalHold` document.
pub fn parse_hold(body: &[u8]) -> Result<bool, Failure> {
    let root = Element::parse(body, "LegalHold")?;
    hold(&root.only(&["Status"])?.required("Status")?.text).ok_or_else(|| malformed(HOLD_RULE))
}

/// Writes a `LegalHold` document.
pub fn write_hold(is_on: bool) -> String {
    XmlWriter::document("LegalHold", |xml| xml.field("Status", hold_name(is_on)))
}

pub(super) fn parse_settings(body: &[u8]) -> Result<LockSettings, Failure> {
    let root = Element::parse(body, "ObjectLockConfiguration")?;
    if root.only(&["ObjectLockEnabled", "Rule"])?.text_of("ObjectLockEnabled")? != Some("Enabled") {
        return Err(malformed("ObjectLockEnabled must be Enabled"));
    }
    let Some(rule) = root.child("Rule")? else { return Ok(LockSettings::default()) };
    let default = rule.only(&["DefaultRetention"])?.required("DefaultRetention")?;
    if default.child("DefaultEventHold")?.is_some() {
        return unsupported(EVENT_HOLD);
    }
    let mode = mode(&default.only(&["Mode", "Days", "Years"])?.required("Mode")?.text)
        .ok_or_else(|| malformed("Mode must be GOVERNANCE or COMPLIANCE"))?;
    let within = |count: i64, max| u32::try_from(count).ok().filter(|count| (1..=max).contains(count));
    let period = match (default.value_of("Days")?, default.value_of("Years")?) {
        (Some(days), None) => within(days, RETENTION_YEARS_MAX * 365).map(RetentionPeriod::Days),
        (None, Some(years)) => within(years, RETENTION_YEARS_MAX).map(RetentionPeriod::Years),
        _ => return Err(malformed("DefaultRetention needs either Days or Years")),
    };
    match period {
        Some(period) => Ok(LockSettings { default: Some((mode, period)) }),
        None => S3Code::InvalidRetentionPeriod
            .fail(format_args!("the default retention must be from 1 day to {RETENTION_YEARS_MAX} years")),
    }
}

pub(super) fn write_settings(settings: LockSettings) -> String {
    XmlWriter::document("ObjectLockConfiguration", |xml| {
        xml.field("ObjectLockEnabled", "Enabled");
        let Some((mode, period)) = settings.default else { return };
        xml.element("Rule", |xml| {
            xml.element("DefaultRetention", |xml| {
                xml.field("Mode", mode_name(mode));
                match period {
                    RetentionPeriod::Days(days) => xml.field("Days", days),
                    RetentionPeriod::Years(years) => xml.field("Years", years),
                }
            });
        });
    })
}
