//! Parses the paths of stored files and encodes them for URLs.

use hay_api::ADDRESS_PREFIX;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Characters to percent-encode: all except RFC 3986's unreserved ones.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Marks a stored path on a command line, where local paths may begin with a slash too.
pub const STORED_PREFIX: &str = "hay:";

/// Why a path is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemotePathError {
    /// The path has an empty segment, as in `a//b`.
    #[error("{0:?} has an empty segment (two slashes in a row)")]
    EmptySegment(String),
    /// The path has a `.` or `..` segment. These are rejected early, because URL libraries resolve them
    /// silently.
    #[error("{0:?} has a segment `.` or `..`; stored paths are never relative")]
    DotSegment(String),
    /// The path contains a NUL character.
    #[error("{0:?} contains a NUL character")]
    Nul(String),
    /// The path is the root, but a name is required.
    #[error("the path has no file name")]
    NoName,
}

/// A validated remote path without a leading slash. A trailing slash marks it as a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemotePath {
    text: String,
}

impl RemotePath {
    /// Parses a path, with or without a leading slash.
    ///
    /// # Errors
    /// Rejects NUL characters and empty, `.` or `..` segments.
    pub fn parse(input: &str) -> Result<Self, RemotePathError> {
        let text = input.strip_prefix('/').unwrap_or(input);
        let inner = text.strip_suffix('/').unwrap_or(text);
        for segment in inner.split('/').filter(|_| !inner.is_empty()) {
            check_segment(input, segment)?;
        }
        if text == "/" {
            return Err(RemotePathError::EmptySegment(input.to_owned()));
        }
        Ok(Self { text: text.to_owned() })
    }

    /// Parses a path that a user has typed, which may begin with [`STORED_PREFIX`]. A name that really begins
    /// so is written after a slash.
    ///
    /// # Errors
    /// As [`RemotePath::parse`].
    pub fn parse_argument(input: &str) -> Result<Self, RemotePathError> {
        Self::parse(input.strip_prefix(STORED_PREFIX).unwrap_or(input))
    }

    /// Formats the path for display, with a leading slash and control characters escaped.
    pub fn display(&self) -> String {
        hay_common::text::escape_controls(&self.absolute())
    }

    /// The path with a leading slash.
    pub fn absolute(&self) -> String {
        format!("/{}", self.text)
    }

    /// The path as the API expects it, without a leading slash.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The [address](ADDRESS_PREFIX) of this path in `source`: a snapshot's name, `trash=ID` or `version=ID`.
    ///
    /// # Errors
    /// As [`RemotePath::parse`].
    pub fn in_source(&self, source: &str) -> Result<Self, RemotePathError> {
        Self::parse(&format!("{ADDRESS_PREFIX}{source}/{}", self.text))
    }

    /// The original path in an address. For any other path, this equals [`RemotePath::as_str`].
    pub fn original(&self) -> &str {
        let Some(rest) = self.text.strip_prefix(ADDRESS_PREFIX) else { return &self.text };
        rest.split_once('/').map_or("", |(_, path)| path)
    }

    /// The tenant named by a leading `tenant:NAME` segment, if any.
    pub fn tenant(&self) -> Option<&str> {
        let rest = self.original().strip_prefix("tenant:")?;
        Some(rest.split_once('/').map_or(rest, |(name, _)| name))
    }

    /// Whether this is the root directory.
    pub fn is_root(&self) -> bool {
        self.text.is_empty()
    }

    /// Whether the path is the root or ends in a slash.
    pub fn is_directory(&self) -> bool {
        self.text.is_empty() || self.text.ends_with('/')
    }

    /// Returns the path marked as a directory.
    pub fn as_directory(&self) -> Self {
        if self.is_directory() {
            return self.clone();
        }
        Self { text: format!("{}/", self.text) }
    }

    /// Returns the last segment.
    ///
    /// # Errors
    /// Fails for the root.
    pub fn name(&self) -> Result<&str, RemotePathError> {
        let inner = self.text.strip_suffix('/').unwrap_or(&self.text);
        inner.rsplit('/').next().filter(|name| !name.is_empty()).ok_or(RemotePathError::NoName)
    }

    /// Appends a relative path.
    ///
    /// # Errors
    /// As [`RemotePath::parse`].
    pub fn join(&self, relative: &str) -> Result<Self, RemotePathError> {
        if relative.is_empty() {
            return Ok(self.as_directory());
        }
        Self::parse(&format!("{}{relative}", self.as_directory().text))
    }

    /// Percent-encodes each segment for a URL, keeping the slashes.
    pub fn encoded(&self) -> String {
        let segments: Vec<String> =
            self.text.split('/').map(|s| utf8_percent_encode(s, ESCAPED).to_string()).collect();
        segments.join("/")
    }
}

fn check_segment(path: &str, segment: &str) -> Result<(), RemotePathError> {
    match segment {
        "" => Err(RemotePathError::EmptySegment(path.to_owned())),
        "." | ".." => Err(RemotePathError::DotSegment(path.to_owned())),
        _ if segment.contains('\0') => Err(RemotePathError::Nul(path.to_owned())),
        _ => Ok(()),
    }
}

/// Percent-encodes a value for a URL query.
pub fn encode_query(value: &str) -> String {
    utf8_percent_encode(value, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_slash_is_optional() {
        assert_eq!(RemotePath::parse("/a/b").unwrap(), RemotePath::parse("a/b").unwrap());
        assert!(RemotePath::parse("/").unwrap().is_root());
        assert!(RemotePath::parse("").unwrap().is_root());
        assert!(RemotePath::parse("a/").unwrap().is_directory());
        assert_eq!(RemotePath::parse("/a/b/").unwrap().name().unwrap(), "b");
        assert_eq!(RemotePath::parse("/").unwrap().name(), Err(RemotePathError::NoName));
    }

    #[test]
    fn dot_and_empty_segments_are_rejected() {
        for path in ["..", "/a/../b", "a/./b", "a//b", "//", "a/..", "a\0b"] {
            assert!(RemotePath::parse(path).is_err(), "{path:?}");
        }
        assert!(RemotePath::parse("/a").unwrap().join("../b").is_err());
    }

    #[test]
    fn encoding_escapes_everything_but_slashes() {
        let path = RemotePath::parse("/a b/ü%2e?#.txt").unwrap();
        assert_eq!(path.encoded(), "a%20b/%C3%BC%252e%3F%23.txt");
        assert_eq!(RemotePath::parse("x").unwrap().join("y/z").unwrap().encoded(), "x/y/z");
        assert_eq!(RemotePath::parse("/").unwrap().join("y").unwrap().encoded(), "y");
    }
}
