//! Path validation. The gateway validates paths too, but this check is authoritative.

pub mod escape;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX, SEGMENT_BYTES_MAX, STORED_PATH_BYTES_MAX};
use hay_common::model::ADDRESS_PREFIX;

/// The prefix that names a tree explicitly in a request path. No entry's path may begin with it.
pub const RESERVED_PREFIX: &str = "tenant:";

/// Why a string is not a valid path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("path is not valid UTF-8")]
    NotUtf8,
    #[error("path is {0} bytes long; the limit is {1}")]
    TooLong(usize, usize),
    /// Too many segments.
    #[error("path has {0} segments; the limit is {PATH_DEPTH_MAX}")]
    TooDeep(usize),
    #[error("path segment is {0} bytes long; the limit is {SEGMENT_BYTES_MAX}")]
    SegmentTooLong(usize),
    /// Two consecutive slashes, or a leading slash.
    #[error("path {0:?} has an empty segment or a leading slash")]
    EmptySegment(String),
    /// A segment is `.` or `..`.
    #[error("path {0:?} contains a `.` or `..` segment")]
    DotSegment(String),
    #[error("path contains a NUL byte")]
    Nul,
    /// The path begins with `RESERVED_PREFIX`.
    #[error("path {0:?} starts with the reserved prefix {RESERVED_PREFIX:?}")]
    Reserved(String),
    /// An address where only a path in the tree is possible, as in a grant.
    #[error(
        "{0:?} is in a snapshot, a version or the trash, which have no grants or settings of their own; use the \
         original directory, whose grants cover them, or share only a snapshot with `hay share create`"
    )]
    Address(String),
    /// A directory path where a file path was expected.
    #[error("file path {0:?} must not be empty or end in a slash")]
    NotAFile(String),
    /// A file path where a directory path was expected.
    #[error("directory path {0:?} must end in a slash")]
    NotADirectory(String),
}

impl From<PathError> for Failure {
    fn from(error: PathError) -> Self {
        Failure::new(ErrorCode::InvalidPath, error.to_string())
    }
}

/// A validated path within a tenant's tree. A directory's path ends in a slash, and the root's is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryPath<'a>(&'a str);

impl<'a> EntryPath<'a> {
    /// Validates a path that the native API may create.
    pub fn parse(text: &'a str) -> Result<Self, PathError> {
        Self::within(text, PATH_BYTES_MAX, SEGMENT_BYTES_MAX, PATH_DEPTH_MAX)
    }

    /// Validates a path that may exist. Those of S3 keys can exceed the native limits.
    pub fn stored(text: &'a str) -> Result<Self, PathError> {
        Self::within(text, STORED_PATH_BYTES_MAX, usize::MAX, usize::MAX)
    }

    fn within(
        text: &'a str,
        bytes_max: usize,
        segment_bytes_max: usize,
        depth_max: usize,
    ) -> Result<Self, PathError> {
        if text.len() > bytes_max {
            return Err(PathError::TooLong(text.len(), bytes_max));
        }
        let segments = text.strip_suffix('/').unwrap_or(text);
        if segments.is_empty() {
            // "" is the root; "/" would be an empty segment.
            return if text.is_empty() {
                Ok(Self(text))
            } else {
                Err(PathError::EmptySegment(text.to_owned()))
            };
        }
        if text.starts_with(ADDRESS_PREFIX) {
            return Err(PathError::Address(text.to_owned()));
        }
        if text.starts_with(RESERVED_PREFIX) {
            return Err(PathError::Reserved(text.to_owned()));
        }
        let mut depth = 0;
        for segment in segments.split('/') {
            depth += 1;
            match segment {
                "" => return Err(PathError::EmptySegment(text.to_owned())),
                "." | ".." => return Err(PathError::DotSegment(text.to_owned())),
                long if long.len() > segment_bytes_max => return Err(PathError::SegmentTooLong(long.len())),
                _ => {}
            }
        }
        if depth > depth_max {
            return Err(PathError::TooDeep(depth));
        }
        if text.as_bytes().contains(&0) {
            return Err(PathError::Nul);
        }
        Ok(Self(text))
    }

    /// Like [`EntryPath::parse`], but rejects a directory path.
    pub fn file(text: &'a str) -> Result<Self, PathError> {
        let path = Self::parse(text)?;
        if path.is_directory() { Err(PathError::NotAFile(text.to_owned())) } else { Ok(path) }
    }

    /// Like [`EntryPath::parse`], but rejects a file path.
    pub fn directory(text: &'a str) -> Result<Self, PathError> {
        Self::parse(text)?.require_directory()
    }

    /// Rejects a file path.
    pub fn require_directory(self) -> Result<Self, PathError> {
        if self.is_directory() { Ok(self) } else { Err(PathError::NotADirectory(self.0.to_owned())) }
    }

    pub fn as_str(&self) -> &'a str {
        self.0
    }

    pub fn is_directory(&self) -> bool {
        self.0.is_empty() || self.0.ends_with('/')
    }

    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The ancestors, from the innermost outwards, excluding the root.
    pub fn parents(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let text = self.0;
        let inner = text.strip_suffix('/').unwrap_or(text);
        inner.rmatch_indices('/').filter_map(move |(at, _)| text.get(..=at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_validation() {
        let long_segment = "x".repeat(SEGMENT_BYTES_MAX + 1);
        let deep = vec!["d"; PATH_DEPTH_MAX + 1].join("/");
        let long = vec!["abcdefgh"; 120].join("/");
        for (text, is_valid) in [
            ("", true),
            ("a", true),
            ("a/", true),
            ("a/b", true),
            ("ä/ö", true),
            ("a b/.c/..d/...", true),
            ("x/tenant:y", true),
            ("/", false),
            ("/a", false),
            ("a//b", false),
            ("a//", false),
            (".", false),
            ("..", false),
            ("a/../b", false),
            ("a/.", false),
            ("./a", false),
            ("../", false),
            ("a\0b", false),
            ("tenant:x/a", false),
            (long_segment.as_str(), false),
            (deep.as_str(), false),
            (long.as_str(), false),
        ] {
            assert_eq!(EntryPath::parse(text).is_ok(), is_valid, "{text:?}");
        }
        // Without its first segment, the deep path is exactly at the limit.
        assert!(EntryPath::parse(&deep[2..]).is_ok());
        assert!(
            EntryPath::file("a/").is_err() && EntryPath::file("").is_err() && EntryPath::file("a").is_ok()
        );
        assert!(EntryPath::directory("a").is_err() && EntryPath::directory("").is_ok());
    }

    #[test]
    fn parents_are_innermost_first() {
        let parents = |text| EntryPath::parse(text).unwrap().parents().collect::<Vec<_>>();
        assert_eq!(parents("a/b/c"), ["a/b/", "a/"]);
        assert_eq!(parents("a/b/"), ["a/"]);
        assert!(parents("a").is_empty() && parents("a/").is_empty() && parents("").is_empty());
    }
}
