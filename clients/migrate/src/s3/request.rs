//! The path and query of a request.

use std::fmt::{self, Display};

use hay_s3::address::{ESCAPED, ESCAPED_IN_PATH};
use percent_encoding::utf8_percent_encode;

/// An encoded path and query. No URL library sees it, since those turn `a/../b` into `b`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resource(String);

impl Resource {
    /// A bucket, or any other path without its first slash.
    pub fn new(path: &str) -> Self {
        Self(format!("/{}", utf8_percent_encode(path, ESCAPED_IN_PATH)))
    }

    pub fn object(bucket: &str, key: &str) -> Self {
        Self::new(&format!("{bucket}/{key}"))
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        let separator = if self.0.contains('?') { '&' } else { '?' };
        Self(format!("{self}{separator}{name}={}", utf8_percent_encode(value, ESCAPED)))
    }

    /// Selects a setting, such as `tagging`.
    pub fn subresource(&self, name: &str) -> Self {
        self.with(name, "")
    }

    pub fn version(&self, id: &str) -> Self {
        self.with("versionId", id)
    }
}

impl Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
