//! How files are cut into chunks (docs/design/large-files.md).

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How files are cut that come to a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Chunking {
    /// Into chunks of 8 MiB.
    #[default]
    Fixed,
    /// Where the content says so: what stands in front of a change, and behind it, is cut as it was before.
    Content,
}

/// A text that names no way of cutting files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither `fixed` nor `content`")]
pub struct UnknownChunking(String);

impl Chunking {
    /// All there are.
    pub const ALL: [Self; 2] = [Self::Fixed, Self::Content];

    /// What people call it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fixed => "fixed",
            Self::Content => "content",
        }
    }
}

impl fmt::Display for Chunking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Chunking {
    type Err = UnknownChunking;

    fn from_str(text: &str) -> Result<Self, UnknownChunking> {
        let found = Self::ALL.into_iter().find(|chunking| chunking.as_str() == text);
        found.ok_or_else(|| UnknownChunking(text.chars().take(40).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_known_by_its_name() {
        for chunking in Chunking::ALL {
            assert_eq!(chunking.to_string().parse(), Ok(chunking));
        }
        assert!("Content".parse::<Chunking>().is_err() && "".parse::<Chunking>().is_err());
    }
}
