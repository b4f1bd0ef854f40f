//! Parses and validates file paths.
//!
//! A URL's path is decoded exactly once and then split. An encoded slash is thus a separator, and nothing
//! that later code could interpret as `..` passes. Names are kept byte for byte. Apart from the size limits,
//! a path is rejected only if it would be a second spelling of another path or could leave its tree.
//! S3 creates longer and deeper paths than the native API may, so the filer checks the limits of a new path.

use std::borrow::Cow;

use hay_api::ADDRESS_PREFIX;
use hay_cluster_client::filer::undo::Source;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{SEGMENT_BYTES_MAX, STORED_PATH_BYTES_MAX};
use percent_encoding::percent_decode_str;

/// Path prefix that selects another tenant's tree.
const TENANT_PREFIX: &str = "tenant:";
/// The directory in which shared namespaces are mounted.
pub(crate) const MOUNT_DIRECTORY: &str = "shared/";

/// A path within one tree. It has no leading slash, and a trailing slash denotes a directory. In an
/// [address](hay_api::ADDRESS_PREFIX), the original path selects the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TreePath {
    text: String,
    tenant: Option<String>,
    /// The mount path, with a trailing slash, if `text` is relative to a shared namespace.
    mount: Option<String>,
}

impl TreePath {
    /// Parses the percent-encoded part of a request path that follows the route.
    ///
    /// # Errors
    /// Returns `invalid_path`, naming the violated rule.
    pub(crate) fn parse(raw: &str) -> Result<Self, Failure> {
        Self::validate(&decode(raw)?)
    }

    /// Parses a path that is not percent-encoded, as in JSON. A leading slash is optional.
    ///
    /// # Errors
    /// See [`TreePath::parse`].
    pub(crate) fn parse_unencoded(text: &str) -> Result<Self, Failure> {
        Self::validate(text.strip_prefix('/').unwrap_or(text))
    }

    fn validate(decoded: &str) -> Result<Self, Failure> {
        if decoded.contains('\0') {
            return Err(invalid("it contains a NUL byte"));
        }
        let (source, decoded) = split_address(decoded)?;
        let (tenant, text) = split_tenant(decoded)?;
        check(text)?;
        Ok(Self { text: text.to_owned(), tenant, mount: None }.in_source(source))
    }

    pub(crate) fn is_address(&self) -> bool {
        self.text.starts_with(ADDRESS_PREFIX)
    }

    /// Splits an address into the original path and its source. Any other path has no source.
    pub(crate) fn split_source(self) -> (Self, Option<Source>) {
        match Source::split(&self.text) {
            Some((source, original)) => (Self { text: original.to_owned(), ..self }, Some(source)),
            None => (self, None),
        }
    }

    /// The reverse of [`TreePath::split_source`].
    pub(crate) fn in_source(self, source: Option<Source>) -> Self {
        match source {
            Some(source) => Self { text: source.address(&self.text), ..self },
            None => self,
        }
    }

    /// The path within its tree. Empty for the root.
    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Like [`TreePath::as_str`], without a copy.
    pub(crate) fn into_string(self) -> String {
        self.text
    }

    /// The tenant named by a `/tenant:NAME/` prefix, if any.
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// The tenant and mount prefix as the caller wrote it. Empty for the caller's own tree.
    pub(crate) fn tree_prefix(&self) -> String {
        let tenant = self.tenant.as_ref().map(|name| format!("{TENANT_PREFIX}{name}/")).unwrap_or_default();
        tenant + self.mount.as_deref().unwrap_or_default()
    }

    /// The number of segments below the mount directory, or `None` if the path is not strictly below it.
    pub(crate) fn depth_below_mounts(&self) -> Option<usize> {
        let below = self.text.strip_prefix(MOUNT_DIRECTORY)?;
        let below = below.strip_suffix('/').unwrap_or(below);
        (!below.is_empty()).then(|| below.split('/').count())
    }

    /// The shared namespace that the path might name, if it was not resolved to a mounted one.
    pub(crate) fn unmounted_namespace(&self) -> Option<&str> {
        let below = self.text.strip_prefix(MOUNT_DIRECTORY).filter(|_| self.mount.is_none())?;
        below.split('/').next().filter(|name| !name.is_empty())
    }

    /// Rebases the path onto the shared namespace mounted within it. `path` is the part below the mount.
    pub(crate) fn rebase_on_mount(self, path: String) -> Self {
        let mount_path = self.text.strip_suffix(path.as_str()).unwrap_or(&self.text);
        let mount = Some(format!("{}/", mount_path.trim_end_matches('/')));
        Self { text: path, mount, ..self }
    }

    /// Rebases a path below the mount directory as if its namespace were mounted.
    pub(crate) fn assuming_mount(self) -> Self {
        let Some(below) = self.text.strip_prefix(MOUNT_DIRECTORY).filter(|below| !below.is_empty()) else {
            return self;
        };
        let rest = below.split_once('/').map_or("", |(_, rest)| rest).to_owned();
        self.rebase_on_mount(rest)
    }

    /// The directory that contains the path. A root is its own parent.
    pub(crate) fn parent(&self) -> Self {
        let mut parent = self.clone().without_trailing_slash();
        parent.text.truncate(parent.text.rfind('/').map_or(0, |slash| slash + 1));
        parent
    }

    /// Removes a trailing slash.
    pub(crate) fn without_trailing_slash(mut self) -> Self {
        self.text.truncate(self.text.trim_end_matches('/').len());
        self
    }

    /// Whether the path is a shared namespace's mount point.
    pub(crate) fn is_mount(&self) -> bool {
        self.mount.is_some() && self.is_root()
    }

    /// Whether the path is the root of its tree.
    pub(crate) fn is_root(&self) -> bool {
        self.text.is_empty()
    }

    /// Whether the path denotes a directory: it is the root or has a trailing slash.
    pub(crate) fn is_directory(&self) -> bool {
        self.text.is_empty() || self.text.ends_with('/')
    }

    /// Adds a trailing slash unless the path already denotes a directory.
    pub(crate) fn into_directory(mut self) -> Self {
        if !self.is_directory() {
            self.text.push('/');
        }
        self
    }
}

/// Spells a path or address from the filer as clients do. See [`TreePath::tree_prefix`].
pub(crate) fn public_path(tree_prefix: &str, path: &str) -> String {
    match path.strip_prefix(ADDRESS_PREFIX).and_then(|rest| rest.split_once('/')) {
        Some((source, original)) => format!("{ADDRESS_PREFIX}{source}/{tree_prefix}{original}"),
        None => format!("{tree_prefix}{path}"),
    }
}

/// The error for file data sent to a directory's path.
pub(crate) fn directory_has_no_content() -> Failure {
    Failure::new(ErrorCode::InvalidArgument, "the path ends in a slash, but a directory cannot have content")
}

/// Decodes `%XX` escapes once. Rejects malformed escapes and invalid UTF-8.
pub(crate) fn decode(raw: &str) -> Result<Cow<'_, str>, Failure> {
    let mut rest = raw.as_bytes();
    while let Some(at) = rest.iter().position(|b| *b == b'%') {
        match rest.get(at + 1..at + 3) {
            Some(digits) if digits.iter().all(u8::is_ascii_hexdigit) => {
                rest = rest.get(at + 3..).unwrap_or(&[])
            }
            _ => return Err(invalid("a % is not followed by two hexadecimal digits")),
        }
    }
    percent_decode_str(raw).decode_utf8().map_err(|_| invalid("it is not UTF-8"))
}

fn split_address(decoded: &str) -> Result<(Option<Source>, &str), Failure> {
    let Some(rest) = decoded.strip_prefix(ADDRESS_PREFIX) else { return Ok((None, decoded)) };
    let (name, original) = rest.split_once('/').unwrap_or((rest, ""));
    match Source::split(&format!("{ADDRESS_PREFIX}{name}/")) {
        Some((source, _)) => Ok((Some(source), original)),
        None => Err(invalid("\"tenant:/@\" must be followed by a snapshot's name, trash=ID or version=ID")),
    }
}

fn split_tenant(decoded: &str) -> Result<(Option<String>, &str), Failure> {
    let Some(after_prefix) = decoded.strip_prefix(TENANT_PREFIX) else { return Ok((None, decoded)) };
    let (name, rest) = after_prefix.split_once('/').unwrap_or((after_prefix, ""));
    if name.is_empty() || name.len() > SEGMENT_BYTES_MAX {
        return Err(invalid("the prefix \"tenant:\" is reserved and must be followed by a tenant name"));
    }
    Ok((Some(name.to_owned()), rest))
}

fn check(text: &str) -> Result<(), Failure> {
    if text.len() > STORED_PATH_BYTES_MAX {
        return Err(invalid(&format!(
            "it has {} bytes, and no path exceeds {STORED_PATH_BYTES_MAX}",
            text.len()
        )));
    }
    if text.is_empty() {
        return Ok(());
    }
    for segment in text.strip_suffix('/').unwrap_or(text).split('/') {
        match segment {
            "" => return Err(invalid("it has an empty segment (a doubled or leading slash)")),
            "." | ".." => return Err(invalid("\".\" and \"..\" are not allowed as names")),
            _ => {}
        }
    }
    Ok(())
}

fn invalid(reason: &str) -> Failure {
    Failure::new(ErrorCode::InvalidPath, format!("invalid path: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn text(raw: &str) -> String {
        TreePath::parse(raw).unwrap_or_else(|e| panic!("{raw:?}: {e}")).as_str().to_owned()
    }

    #[test]
    fn valid_paths_are_kept_verbatim() {
        for (raw, expected) in [
            ("", ""),
            ("a", "a"),
            ("a/b", "a/b"),
            ("a/", "a/"),
            ("a%2Fb", "a/b"),
            ("a%2fb%2F", "a/b/"),
            ("with%20space", "with space"),
            ("plus+stays", "plus+stays"),
            ("%C3%A4/%E2%82%AC", "ä/€"),
            // Decomposed and composed forms are different names.
            ("a%CC%88", "a\u{308}"),
            // Decoded once, not twice.
            ("%252e%252e/x", "%2e%2e/x"),
            ("...", "..."),
            (".hidden", ".hidden"),
            ("a..b", "a..b"),
            ("line%0Abreak", "line\nbreak"),
            ("a:b", "a:b"),
            ("x/tenant:y", "x/tenant:y"),
            ("back%5Cslash", "back\\slash"),
        ] {
            assert_eq!(text(raw), expected, "{raw:?}");
        }
    }

    #[test]
    fn invalid_paths_are_rejected_in_every_encoding() {
        for raw in [
            ".",
            "..",
            "./a",
            "../a",
            "a/.",
            "a/..",
            "a/./b",
            "a/../b",
            "a/../",
            "%2e",
            "%2E%2e",
            "a/%2e%2e/b",
            "a/.%2E/b",
            "%2e%2e%2fetc",
            "a%2f..%2fb",
            "..%2f",
            "/a",
            "//",
            "/",
            "a//b",
            "a%2F%2Fb",
            "%2Fa",
            "a//",
            "%00",
            "a%00b",
            "a/b%00",
            "%FF",
            "%C3%28",
            "%ED%A0%80",
            "%C0%AE%C0%AE",
            "%",
            "%2",
            "a%zz",
            "a%%20",
            "%+2",
            "tenant:",
            "tenant:/a",
            "tenant:x//a",
            "tenant:x/../a",
            "%74enant:/a",
            "tenant%3A/..",
        ] {
            let failure = TreePath::parse(raw).expect_err(raw);
            assert_eq!(failure.code, ErrorCode::InvalidPath, "{raw:?}");
        }
    }

    #[test]
    fn limits_are_exact() {
        assert!(TreePath::parse(&"s".repeat(STORED_PATH_BYTES_MAX)).is_ok());
        assert!(TreePath::parse(&"s".repeat(STORED_PATH_BYTES_MAX + 1)).is_err());
        assert!(TreePath::parse(&"d/".repeat(STORED_PATH_BYTES_MAX / 2)).is_ok());
        // The limits count bytes, not characters.
        assert!(TreePath::parse(&"%C3%A4".repeat(STORED_PATH_BYTES_MAX / 2 + 1)).is_err());
    }

    #[test]
    fn tenant_prefix_selects_the_tree() {
        for (raw, tenant, path) in [
            ("tenant:default/a/b", "default", "a/b"),
            ("tenant%3Adefault/a", "default", "a"),
            ("tenant:default", "default", ""),
            ("tenant:default/", "default", ""),
            ("tenant:de%20f/a/", "de f", "a/"),
        ] {
            let parsed = TreePath::parse(raw).unwrap();
            assert_eq!((parsed.tenant(), parsed.as_str()), (Some(tenant), path), "{raw:?}");
            assert_eq!(parsed.tree_prefix(), format!("tenant:{tenant}/"));
        }
        assert_eq!(TreePath::parse("a").unwrap().tree_prefix(), "");
        assert_eq!(TreePath::parse("a").unwrap().tenant(), None);
    }

    #[test]
    fn only_unresolved_paths_name_an_unmounted_namespace() {
        for (raw, name) in [
            ("shared/lab", Some("lab")),
            ("shared/lab/", Some("lab")),
            ("tenant:acme/shared/lab/a/b", Some("lab")),
            ("shared/", None),
            ("shared", None),
            ("a/shared/lab", None),
        ] {
            assert_eq!(TreePath::parse(raw).unwrap().unmounted_namespace(), name, "{raw}");
        }
        // The namespace has a directory with the same name as the mount directory.
        let inside = TreePath::parse("shared/lab/shared/x").unwrap().rebase_on_mount("shared/x".to_owned());
        assert_eq!((inside.as_str(), inside.unmounted_namespace()), ("shared/x", None));
    }

    #[test]
    fn trailing_slash_denotes_a_directory() {
        assert!(TreePath::parse("").unwrap().is_root());
        assert!(TreePath::parse("a/").unwrap().is_directory());
        assert!(!TreePath::parse("a").unwrap().is_directory());
        assert_eq!(TreePath::parse("a").unwrap().into_directory().as_str(), "a/");
        assert_eq!(TreePath::parse("").unwrap().into_directory().as_str(), "");
    }

    proptest! {
        #[test]
        fn accepted_path_never_leaves_its_tree(raw in "([a-z./%0-9A-F]|%2e|%2f|%00){0,40}") {
            if let Ok(path) = TreePath::parse(&raw) {
                let inner = path.as_str().strip_suffix('/').unwrap_or(path.as_str());
                let is_invalid = |s: &str| s.is_empty() || s == "." || s == ".." || s.contains('\0');
                prop_assert!(path.is_root() || !inner.split('/').any(is_invalid));
            }
        }
    }
}
