//! Single sign-on, in which a gateway obtains a user's token from an OpenID Connect issuer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether users can sign in with a browser.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoStatus {
    /// The issuer at which they sign in, or null if single sign-on is not configured.
    pub issuer: Option<String>,
}

/// A sign-in that has begun.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoStart {
    /// The issuer's page, to be opened in a browser.
    pub url: String,
    /// The issuer's redirect must have this `state` parameter.
    pub state: String,
    /// The secret that redeems the redirect's `code`.
    pub ticket: String,
}

/// A user's token from the issuer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoToken {
    /// The bearer token. It grants access only if its identity is mapped to a user or admitted by a rule.
    pub token: String,
    /// The user's subject at the issuer.
    pub subject: String,
    /// The token's remaining lifetime in seconds.
    pub expires_in: u64,
    /// The secret that obtains the next token, or null if the issuer does not renew tokens.
    pub ticket: Option<String>,
}

/// The result of signing out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoLogout {
    /// Whether the issuer has revoked the refresh token. False if it offers no revocation.
    pub revoked: bool,
}
