//! Reads the change feed.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns the changes after the cursor `after`, waiting up to `wait_s` seconds if there are none.
    ///
    /// # Errors
    /// Does not retry. Use [`ApiError::is_transient`] to decide whether to call again.
    pub async fn changes(
        &self,
        prefix: &RemotePath,
        after: Option<&str>,
        wait_s: u64,
    ) -> Result<api::ChangePage, ApiError> {
        let route = route(&api::LIST_CHANGES).query("prefix", prefix.as_str()).query("wait", wait_s);
        self.call_once(route.optional("after", after)).await
    }
}
