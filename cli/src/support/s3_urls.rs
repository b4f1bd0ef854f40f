//! Advice for a path that is written as `s3://BUCKET/KEY`.
//!
//! Such a path is refused and not translated, because its bucket may be at another provider, and because some keys
//! are stored under other names.

use hay_common::shell;
use hay_http_client::remote::RemotePath;

const SCHEME: &str = "s3://";

/// Stored names use this character and the next ones to escape keys (`filer/namespace/src/schema/path/escape.rs`).
const FIRST_ESCAPE: char = '\u{10FFFC}';

/// Returns `BUCKET/KEY` if `text` is an S3 URL.
pub fn location(text: &str) -> Option<&str> {
    let (scheme, location) = text.split_at_checked(SCHEME.len())?;
    scheme.eq_ignore_ascii_case(SCHEME).then_some(location)
}

/// The stored path of `location`, unless its key is escaped, or its bucket is no top-level directory, like a
/// snapshot (`BUCKET_NAME`) or a shared namespace.
pub fn stored_path(location: &str) -> Option<String> {
    let bucket = location.split('/').next().unwrap_or_default();
    let is_directory = !bucket.contains(['_', ':']) && !bucket.starts_with("shared--");
    let is_verbatim = location.chars().all(|character| character < FIRST_ESCAPE);
    let path = RemotePath::parse(location).ok().filter(|_| is_directory && is_verbatim)?;
    Some(path.absolute())
}

/// Says what to write instead. `prefix` is the store's prefix that the argument needs, if any.
pub fn replacement(location: &str, prefix: &str) -> String {
    match stored_path(location) {
        Some(path) => format!("write {}", shell::word(format_args!("{prefix}{path}"))),
        None => format!("write {prefix}/BUCKET/KEY, with the names that `hay ls` shows"),
    }
}
