//! Reads a stored tree one page at a time, for the commands that list, search and summarise it.

use hay_api::{Entry, EntryPage, Timestamp};
use hay_common::error::ErrorCode;
use hay_common::limits::PATH_BYTES_MAX;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use hay_transfer_types::Error;
use jiff::fmt::rfc2822::DateTimeParser;

/// What a path on the command line refers to.
pub enum Start {
    /// A directory, with the first page of its listing.
    Directory(EntryPage),
    File(Box<Entry>),
}

/// Starts listing `path`, or describes it if it is a file.
pub async fn start(
    client: &Client,
    path: &RemotePath,
    prefix: &str,
    recursive: bool,
) -> Result<Start, Error> {
    let may_be_file = !path.is_directory() && prefix.is_empty();
    let result = match client.list_prefixed(&path.as_directory(), prefix, recursive, None).await {
        Err(error) if error.code() == Some(ErrorCode::NotDirectory) && may_be_file => {
            describe_file(client, path).await.map(|entry| Start::File(Box::new(entry)))
        }
        listed => listed.map(Start::Directory).map_err(Error::from),
    };
    result.map_err(|error| error.about(&path.display()))
}

/// Uses HEAD, because the caller may be allowed to read the file but not to list its directory.
async fn describe_file(client: &Client, path: &RemotePath) -> Result<Entry, Error> {
    let stat = client.stat(path).await?;
    Ok(Entry {
        name: path.name()?.to_owned(),
        path: path.as_str().to_owned(),
        kind: stat.kind,
        size: stat.size.unwrap_or(0),
        etag: stat.etag,
        modified: stat.modified.as_deref().and_then(parse_http_date).unwrap_or(Timestamp(String::new())),
        content_type: stat.content_type,
        target: None,
        metadata: None,
        revocable: stat.revocable,
        id: None,
    })
}

fn parse_http_date(text: &str) -> Option<Timestamp> {
    let time = DateTimeParser::new().parse_timestamp(text).ok()?;
    u64::try_from(time.as_millisecond()).ok().map(Timestamp::from_unix_ms)
}

/// The entries below a directory, or a single file. They arrive in byte order, so each directory is followed
/// directly by all its descendants. Links and mounts are listed but not entered.
pub struct Scan<'c> {
    client: &'c Client,
    /// The directory, with a trailing slash, or the file.
    root: RemotePath,
    depth_max: usize,
    /// The page that was fetched but not yet returned.
    fetched: Option<EntryPage>,
    after: Option<String>,
}

impl<'c> Scan<'c> {
    /// Fetches the first page, so that a wrong path fails before anything is printed.
    pub async fn start(client: &'c Client, path: &str, depth_max: Option<usize>) -> Result<Self, Error> {
        let (path, depth_max) = (RemotePath::parse_argument(path)?, depth_max.unwrap_or(usize::MAX));
        let (root, page) = match start(client, &path, "", depth_max > 1).await? {
            Start::File(entry) => (path, EntryPage { entries: vec![*entry], next: None }),
            Start::Directory(_) if depth_max == 0 => {
                (path.as_directory(), EntryPage { entries: Vec::new(), next: None })
            }
            Start::Directory(page) => (path.as_directory(), page),
        };
        Ok(Self { client, root, depth_max, fetched: Some(page), after: None })
    }

    pub fn root(&self) -> &RemotePath {
        &self.root
    }

    /// Returns the next entries, possibly none, or `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        let EntryPage { mut entries, next } = match (self.fetched.take(), self.after.take()) {
            (Some(page), _) => page,
            (None, Some(after)) => {
                let listed = self.client.list(&self.root, self.depth_max > 1, Some(&after)).await;
                listed.map_err(|error| Error::from(error).about(&self.root.display()))?
            }
            (None, None) => return Ok(None),
        };
        self.after = next.map(|next| skip_deeper(next, self.depth_max));
        entries.retain(|entry| depth(&self.root, entry) <= self.depth_max);
        Ok(Some(entries))
    }
}

/// An entry's path below `root`, without a trailing slash. Empty for `root` itself.
pub fn relative<'e>(root: &RemotePath, entry: &'e Entry) -> &'e str {
    entry.path.strip_prefix(root.as_str()).unwrap_or(&entry.path).trim_end_matches('/')
}

/// The number of levels below `root`: 1 for its own entries.
pub fn depth(root: &RemotePath, entry: &Entry) -> usize {
    relative(root, entry).split_terminator('/').count()
}

/// Moves a cursor that is deeper than `depth_max` to the end of its subtree, which is then not fetched.
fn skip_deeper(cursor: String, depth_max: usize) -> String {
    let slash = depth_max.checked_sub(1).and_then(|level| cursor.match_indices('/').nth(level));
    let directory = slash.and_then(|(slash, _)| cursor.get(..=slash));
    let end = directory.map(|directory| format!("{directory}{}", char::MAX));
    end.filter(|end| *end > cursor && end.len() <= PATH_BYTES_MAX).unwrap_or(cursor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_skips_only_what_is_too_deep() {
        let long = format!("a/{}/b", "x".repeat(PATH_BYTES_MAX - 4));
        for (cursor, expected) in [
            ("a/b/c/d", "a/b/\u{10ffff}"),
            ("a/b/", "a/b/\u{10ffff}"),
            ("a/b", "a/b"),
            ("a/", "a/"),
            // The cursor never moves backwards, and never exceeds the server's limit.
            ("a/b/\u{10ffff}z", "a/b/\u{10ffff}z"),
            (long.as_str(), long.as_str()),
        ] {
            assert_eq!(skip_deeper(cursor.to_owned(), 2), expected);
        }
        assert_eq!(skip_deeper("a/b/c".to_owned(), usize::MAX), "a/b/c");
    }

    #[test]
    fn http_dates_become_rfc_3339() {
        assert_eq!(parse_http_date("Thu, 29 Feb 2024 12:34:56 GMT").unwrap().0, "2024-02-29T12:34:56.000Z");
        assert_eq!(parse_http_date("yesterday"), None);
    }
}
