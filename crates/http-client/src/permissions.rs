//! Grants, revokes and checks permissions.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

/// The recipient of a grant.
#[derive(Debug, Clone, Copy)]
pub struct Whom<'w> {
    /// A tenant, `user:NAME`, `group:NAME` or `everybody`.
    pub to: &'w str,
    /// The id of a single key, user or group of that tenant.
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
    /// Grants a permission on a path.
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

    /// Revokes one permission, or with `None` all that the grantee has on the path.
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

    /// Checks whether `whom`, or by default the caller, has a permission.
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

    /// Lists the grants on a path and its parent directories. Without a path, returns a page of all grants.
    pub async fn permissions(&self, path: Option<&RemotePath>, after: &str) -> Result<Value, ApiError> {
        let which = match path {
            Some(path) => format!("path={}", encode_query(&slashed(path))),
            None => format!("after={}", encode_query(after)),
        };
        self.json(Method::GET, &format!("{}?{which}", routes::PERMISSIONS)).await
    }
}
