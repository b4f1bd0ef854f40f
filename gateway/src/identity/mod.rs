//! Credentials of all kinds, and the authentication of callers.

pub(crate) mod access_keys;
pub(crate) mod auth;
mod caller_cache;
pub(crate) mod credentials;
pub(crate) mod narrow;
pub(crate) mod oidc;
pub(crate) mod presigned;
pub(crate) mod root_key;
pub(crate) mod s3_sessions;
pub(crate) mod token_terms;
pub(crate) mod tokens;
