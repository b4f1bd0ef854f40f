//! The listing of everything that is shared with the caller.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Returns the page after the cursor `after`, with the items of `kinds`, or all items if that is empty.
    pub async fn shared_with_me(
        &self,
        kinds: &[String],
        after: &str,
    ) -> Result<api::SharedWithMePage, ApiError> {
        let (kinds, after) = (kinds.join(","), encode_query(after));
        let route = format!("{}?kind={}&after={after}", routes::SHARED_WITH_ME, encode_query(&kinds));
        self.json(Method::GET, &route).await
    }
}
