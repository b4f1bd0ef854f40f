//! Object lock: retention periods and legal holds.
//!
//! A period ends in log time, which follows a jump of the wall clock only in bounded steps. A lock keeps a
//! version from being deleted, but not from being superseded.

use hay_common::error::ErrorCode;
use hay_metadata::s3::{Retention, RetentionMode, RetentionPeriod, S3Code};

use crate::access::buckets::settings_in_force;
use crate::command::Context;
use crate::rows::log_state::next_log_time;
use crate::rows::{OpResult, Rows, RowsError, refuse};
use crate::schema::s3::AGREEMENT_SINCE;
use crate::schema::s3::buckets::BucketSettings;
use crate::schema::values::EntryRow;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The clock difference that a signature may have.
const CLOCK_TOLERANCE_MS: u64 = 15 * 60 * 1000;

/// The log time to which a tick would advance now. Ticks are seconds apart, and a client may delete a version
/// as soon as its period has ended.
pub(crate) fn log_time_now(context: &Context<'_, '_>) -> u64 {
    next_log_time(context.log_ms, context.wall_ms)
}

/// Whether a version has a legal hold or an unexpired retention period.
pub(crate) fn is_locked(entry: &EntryRow, log_ms: u64) -> bool {
    has_legal_hold(entry) || active_retention(entry, log_ms).is_some()
}

fn has_legal_hold(entry: &EntryRow) -> bool {
    entry.object().is_some_and(|object| object.legal_hold == Some(true))
}

fn active_retention(entry: &EntryRow, log_ms: u64) -> Option<Retention> {
    entry.object()?.retention.filter(|retention| retention.until_ms > log_ms)
}

/// Checks that a version may be deleted. `bypasses` means that the caller may and wants to bypass governance
/// mode.
pub(crate) fn check_deletable(entry: &EntryRow, log_ms: u64, bypasses: bool) -> OpResult<()> {
    if has_legal_hold(entry) {
        return S3Code::AccessDenied.fail("the version has a legal hold; remove the hold first");
    }
    check_retention_change(entry, None, log_ms, bypasses)
}

/// Checks that a version's retention may be replaced. Extending it in the same mode is always allowed.
pub(crate) fn check_retention_change(
    entry: &EntryRow,
    new: Option<Retention>,
    log_ms: u64,
    bypasses: bool,
) -> OpResult<()> {
    let Some(old) = active_retention(entry, log_ms) else { return Ok(()) };
    match old.mode {
        _ if new.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms) => Ok(()),
        RetentionMode::Governance if bypasses => Ok(()),
        RetentionMode::Governance => S3Code::AccessDenied.fail(
            "the version is retained in governance mode; send x-amz-bypass-governance-retention with a \
             key that has s3:BypassGovernanceRetention",
        ),
        RetentionMode::Compliance => S3Code::AccessDenied
            .fail("the version is retained in compliance mode; wait until its retention period ends"),
    }
}

/// Checks that a requested retention period has not ended yet, and is within the operator's limit.
pub(crate) fn check_requested(rows: &dyn Rows, retention: Option<Retention>, now_ms: u64) -> OpResult<()> {
    match retention.map(|retention| retention.until_ms.saturating_sub(now_ms)) {
        None => Ok(()),
        Some(0) => S3Code::InvalidArgument.fail("the retain-until date must be in the future"),
        // A client computes the date with its own clock.
        Some(length_ms) => check_days(rows, length_ms.saturating_sub(CLOCK_TOLERANCE_MS).div_ceil(DAY_MS)),
    }
}

/// Checks a bucket's default retention period against the operator's limit.
pub(crate) fn check_default_period(rows: &dyn Rows, period: RetentionPeriod) -> OpResult<()> {
    check_days(rows, days_of(period))
}

fn check_days(rows: &dyn Rows, days: u64) -> OpResult<()> {
    match settings_in_force(rows)?.retention_days_max.filter(|max| days > u64::from(*max)) {
        Some(max) => S3Code::InvalidArgument.fail(format_args!(
            "the operator limits retention periods to {max} days; choose a shorter one, and extend it later"
        )),
        None => Ok(()),
    }
}

fn days_of(period: RetentionPeriod) -> u64 {
    match period {
        RetentionPeriod::Days(days) => u64::from(days),
        // Leap days are rounded up, so that a period is never shorter than as many calendar years.
        RetentionPeriod::Years(years) => u64::from(years) * 365 + u64::from(years).div_ceil(4),
    }
}

/// Refuses to lock a file from a revocable share. After a revocation it could be neither read nor deleted.
pub(crate) fn check_not_imported(context: &Context<'_, '_>, path: &str, entry: &EntryRow) -> OpResult<()> {
    if context.version >= AGREEMENT_SINCE
        && entry.source_share().is_some()
        && is_locked(entry, context.log_ms)
    {
        let text = format!(
            "{path:?} comes from a revocable share and cannot have a retention period or legal hold; use a \
             bucket without default retention, or a share that lets importers keep their files"
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(())
}

/// Checks that the object at `path` can have a lock.
pub(crate) fn check_lockable(settings: &BucketSettings, path: &str) -> OpResult<()> {
    if settings.lock.is_none() {
        return S3Code::InvalidRequest.fail("the bucket has no object lock configuration; enable it first");
    }
    if path.ends_with('/') {
        return S3Code::InvalidRequest.fail("a folder marker has no versions and cannot be locked");
    }
    Ok(())
}

/// Gives a new version the bucket's default retention, unless it has its own. A default that predates the
/// operator's limit is cut to it.
pub(crate) fn apply_default_retention(
    context: &Context<'_, '_>,
    settings: &BucketSettings,
    entry: &mut EntryRow,
) -> Result<(), RowsError> {
    let Some((mode, period)) = settings.lock.and_then(|lock| lock.default) else { return Ok(()) };
    let days_max = settings_in_force(context.batch)?.retention_days_max.map_or(u64::MAX, u64::from);
    let until_ms =
        context.timestamp_ms().saturating_add(days_of(period).min(days_max).saturating_mul(DAY_MS));
    let mut object = entry.object().cloned().unwrap_or_default();
    object.retention.get_or_insert(Retention { mode, until_ms });
    entry.set_object(object);
    Ok(())
}
