//! What the documents of `hay apply` list in a tenant.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use crate::remote::encode_query;

fn route(tenant: &str) -> String {
    format!("/api/nfs/declarations?tenant={}", encode_query(tenant))
}

impl Client {
    /// Returns the page of a tenant's declarations after the item `after`.
    pub async fn declarations(&self, tenant: &str, after: &str) -> Result<api::DeclarationPage, ApiError> {
        self.json(Method::GET, &format!("{}&after={}", route(tenant), encode_query(after))).await
    }

    /// Records what a document lists, and disables or enables it.
    pub async fn declare(&self, tenant: &str, request: &api::DeclareRequest) -> Result<(), ApiError> {
        self.mutate_with(Method::PUT, &route(tenant), request).await
    }
}
