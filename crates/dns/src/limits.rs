//! The limits of this crate.

use std::time::Duration;

/// The time for one lookup. A dead name server costs 5 s for each search domain, and a Kubernetes pod has three or four.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Once a lookup has taken this long, its callers get the previous answer.
pub(crate) const SLOW_LOOKUP: Duration = Duration::from_millis(250);
/// An older answer is not used, because its addresses may belong to another service by now.
pub(crate) const ANSWER_AGE_MAX: Duration = Duration::from_secs(300);
/// How often a timeout that stands still checks that its future still waits for a lookup.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
