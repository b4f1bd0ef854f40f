//! What the documents of `hay apply` list in a tenant.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the page of a tenant's declarations after the item `after`.
    pub async fn declarations(&self, tenant: &str, after: &str) -> Result<api::DeclarationPage, ApiError> {
        self.call(route(&api::LIST_DECLARATIONS).query("tenant", tenant).query("after", after)).await
    }

    /// Records what a document lists, and disables or enables it.
    pub async fn declare(&self, tenant: &str, request: &api::DeclareRequest) -> Result<(), ApiError> {
        self.mutate(route(&api::DECLARE).query("tenant", tenant).json(request)).await
    }
}
