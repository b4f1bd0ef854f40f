//! Denied requests, in the legacy form that filers write to their Raft log before state-machine version 6.

use serde::{Deserialize, Serialize};

use super::{Action, Outcome};

/// The denied requests that share a caller, action and outcome. `W` is the type that identifies a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denied<W> {
    /// The caller. `None` if it is unknown, or if too many distinct callers were already being counted.
    pub who: Option<W>,
    pub action: Action,
    pub outcome: Outcome,
    pub count: u64,
    /// The object of the first of these requests, truncated if it is long.
    pub object: String,
}
