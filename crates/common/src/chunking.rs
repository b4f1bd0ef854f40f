//! Policies for splitting files into chunks (see docs/design/contents.md).

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How files written to a directory are split into chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Chunking {
    /// Fixed-size chunks of 8 MiB.
    #[default]
    Fixed,
    /// Content-defined boundaries: the data before and after an edit keeps its chunks.
    Content,
}

/// The text does not name a chunking policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a chunking policy: use `fixed` or `content`")]
pub struct UnknownChunking(String);

impl Chunking {
    pub const ALL: [Self; 2] = [Self::Fixed, Self::Content];

    /// The name shown to users.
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
    fn names_round_trip() {
        for chunking in Chunking::ALL {
            assert_eq!(chunking.to_string().parse(), Ok(chunking));
        }
        assert!("Content".parse::<Chunking>().is_err() && "".parse::<Chunking>().is_err());
    }
}
