//! The errors of parsing a connection string.

use std::path::PathBuf;

/// An invalid database configuration. No message quotes an option's value, which may be part of a password.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The connection string is malformed.
    #[error(
        "invalid PostgreSQL connection string; use postgres://USER:PASSWORD@HOST/DATABASE or host=… user=… \
         password=… dbname=…, with sslmode=verify-full for TLS"
    )]
    Malformed,
    /// An option is unsupported or has an invalid value.
    #[error("invalid PostgreSQL connection string: option `{name}` {problem}")]
    Option { name: String, problem: &'static str },
    /// A certificate or key file is unusable.
    #[error("cannot use {path} for TLS with the database: {reason}", path = path.display())]
    Certificates { path: PathBuf, reason: String },
    /// TLS is required, but there are no trusted root certificates.
    #[error(
        "no trusted root certificates found; specify the database's CA with sslrootcert= or --postgres-ca"
    )]
    NoRoots,
}

impl AddressError {
    pub(super) fn option(name: &str, problem: &'static str) -> Self {
        Self::Option { name: name.to_owned(), problem }
    }
}
