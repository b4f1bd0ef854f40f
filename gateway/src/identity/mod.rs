//! Credentials of all kinds, and the authentication of callers.

pub(crate) mod access_keys;
pub(crate) mod auth;
pub(crate) mod credentials;
pub(crate) mod oidc;
pub(crate) mod presigned;
pub(crate) mod root_key;
pub(crate) mod s3_secrets;
pub(crate) mod s3_sessions;
pub(crate) mod tenant_cache;
pub(crate) mod tokens;
