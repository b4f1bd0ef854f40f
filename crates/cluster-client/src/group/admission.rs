//! Lets the process keep calls away from members of the wrong group, such as one that a forced recovery has
//! superseded.

use std::fmt;

use hay_common::error::Failure;

/// Decides which members may be called.
#[tonic::async_trait]
pub trait Admission: Send + Sync {
    /// Runs before each call. After a failure with `unavailable`, the next member is tried.
    async fn admit(&self, address: &str) -> Result<(), Failure>;

    /// Runs after each call that the member has served.
    fn record_served(&self, address: &str);
}

impl fmt::Debug for dyn Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}
