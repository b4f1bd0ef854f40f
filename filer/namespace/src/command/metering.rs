//! The commands that meter usage and record charges.

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, TenantId};
use hay_metadata::usage::TierEstimate;
use serde::{Deserialize, Serialize};

use crate::schema::charging::RoundCursor;

/// Commands of the background metering job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Metering {
    /// Advances the meters of these tenants and applies the result of the last charging round.
    Run { tenants: Vec<TenantId> },
    /// Records the charges for some contents, and starts, continues or ends a charging round.
    Apportion(ChargeBatch),
    /// Removes daily usage rows that have passed the retention period.
    Expire {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of rows to remove.
        max: u32,
    },
    /// Records today's estimates of the tenants' bytes in each tier.
    EstimateTiers { estimates: Vec<(TenantId, TierEstimate)> },
}

/// The charges that the background job computed for a range of contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargeBatch {
    /// The charging mode used.
    pub mode: Charging,
    /// The expected cursor of the round, or `None` to start a round. If it differs from the stored cursor,
    /// the command does nothing: another filer was the leader in the meantime, or the mode has changed.
    pub cursor: Option<RoundCursor>,
    /// The bytes to add to each tenant's charge.
    pub charges: Vec<(TenantId, u64)>,
    /// The round's next step.
    pub next: Next,
}

/// Where a charging round continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// At the same page of contents, whose charges did not all fit in this command.
    Same,
    /// At this content.
    From(ContentHash),
    /// The round is complete.
    End,
    /// At the first content, under a new round number. Earlier results are discarded.
    Restart,
}
