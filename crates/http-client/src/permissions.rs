//! What others may do in a tree.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

/// Whom something is granted to: a tenant or `everybody`, and one key of a tenant.
#[derive(Debug, Clone, Copy)]
pub struct Whom<'w> {
    /// The tenant, or everybody.
    pub to: &'w str,
    /// The id of a key.
    pub key: Option<&'w str>,
}

impl Whom<'_> {
    fn query(&self) -> String {
        let key = self.key.map(|key| format!("&principal={}", encode_query(key))).unwrap_or_default();
        format!("&to={}{key}", encode_query(self.to))
    }
}

fn slashed(path: &RemotePath) -> String {
    format!("/{}", path.as_str())
}

impl Client {
    /// Grants a permission.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn grant(
        &self,
        path: &RemotePath,
        whom: Whom<'_>,
        permission: &str,
        expires: Option<&str>,
    ) -> Result<Value, ApiError> {
        let wanted = json!({
            "path": slashed(path),
            "permission": permission,
            "to": whom.to,
            "principal": whom.key,
            "expires_at": expires,
        });
        self.change(Method::POST, routes::PERMISSIONS, Some(&wanted)).await
    }

    /// Revokes one permission, or all that somebody has on a path.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn revoke(
        &self,
        path: &RemotePath,
        whom: Whom<'_>,
        permission: Option<&str>,
    ) -> Result<(), ApiError> {
        let permission = permission.map(|name| format!("&permission={name}")).unwrap_or_default();
        let route = format!(
            "{}?path={}{}{permission}",
            routes::PERMISSIONS,
            encode_query(&slashed(path)),
            whom.query()
        );
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Whether the caller, or somebody else, has a permission.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn check_permission(
        &self,
        path: &RemotePath,
        permission: &str,
        whom: Option<Whom<'_>>,
    ) -> Result<Value, ApiError> {
        let whom = whom.map(|whom| whom.query()).unwrap_or_default();
        let path = encode_query(&slashed(path));
        let route = format!("{}/check?path={path}&permission={permission}{whom}", routes::PERMISSIONS);
        self.json(Method::GET, &route).await
    }

    /// What is granted on a path and above it; without one a page of all.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn permissions(&self, path: Option<&RemotePath>, after: &str) -> Result<Value, ApiError> {
        let which = match path {
            Some(path) => format!("path={}", encode_query(&slashed(path))),
            None => format!("after={}", encode_query(after)),
        };
        self.json(Method::GET, &format!("{}?{which}", routes::PERMISSIONS)).await
    }
}
