//! The listing of everything that is shared with the caller.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the page after the cursor `after`, with the items of `kinds`, or all items if that is empty.
    pub async fn shared_with_me(
        &self,
        kinds: &[String],
        after: &str,
    ) -> Result<api::SharedWithMePage, ApiError> {
        self.call(route(&api::LIST_SHARED_WITH_ME).query("kind", kinds.join(",")).query("after", after)).await
    }
}
