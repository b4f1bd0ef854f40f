//! `hay tree`.

use std::collections::{HashMap, VecDeque};
use std::io::{self, BufWriter, Write};

use hay_api::{Entry, EntryPage};
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::limits::PATH_DEPTH_MAX;
use hay_common::model::EntryKind;
use hay_common::units::pluralize;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use serde::Serialize;

use super::list::{is_directory, label};
use crate::files::json_list::JsonList;
use crate::flags::TreeArgs;
use crate::limits::TREE_READ_AHEAD_ENTRIES_MAX;
use hay_transfer::store::scan::{self, Scan, Start};

/// Prints a directory and its descendants as a tree.
pub async fn tree(args: TreeArgs, context: Context) -> Result<Exit, CommandError> {
    let mut out = BufWriter::new(io::stdout());
    if context.out.json() {
        write_json(&args, &context.client, &mut out).await?;
    } else {
        draw(&args, &context.client, &mut out).await?;
    }
    out.flush()?;
    Ok(Exit::Ok)
}

/// The entries shown. A mount counts as a directory.
#[derive(Default, Serialize)]
struct Counts {
    directories: u64,
    files: u64,
    links: u64,
}

impl Counts {
    fn add(&mut self, entry: &Entry) {
        self.directories += u64::from(is_directory(entry));
        self.files += u64::from(entry.kind == EntryKind::File);
        self.links += u64::from(entry.kind == EntryKind::Symlink);
    }

    fn line(&self) -> String {
        let mut parts = vec![
            pluralize(self.directories, "directory", "directories"),
            pluralize(self.files, "file", "files"),
        ];
        parts.extend((self.links > 0).then(|| pluralize(self.links, "link", "links")));
        parts.join(", ")
    }
}

#[derive(Serialize)]
struct EntryAtDepth<'e> {
    #[serde(flatten)]
    entry: &'e Entry,
    depth: usize,
}

async fn write_json(args: &TreeArgs, client: &Client, out: &mut impl Write) -> Result<(), CommandError> {
    let mut scan = Scan::start(client, &args.path, args.depth).await?;
    let (mut json, mut counts) = (JsonList::begin(out, "entries")?, Counts::default());
    while let Some(entries) = scan.next_page().await? {
        for entry in &entries {
            counts.add(entry);
            json.push(out, &EntryAtDepth { entry, depth: scan::depth(scan.root(), entry) })?;
        }
    }
    Ok(json.end_with_total(out, &counts)?)
}

/// A branch is drawn differently if it is the last of its directory, which a recursive listing reveals only after the
/// whole branch. A directory that is too large to read ahead is therefore listed separately, one page at a time.
async fn draw(args: &TreeArgs, client: &Client, out: &mut impl Write) -> Result<(), CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let depth_max = args.depth.unwrap_or(usize::MAX).min(PATH_DEPTH_MAX);
    let (mut levels, mut counts) = (Vec::new(), Counts::default());
    // A recursive listing has no depth limit, and could fetch far more than is drawn.
    let mut read_ahead = ReadAhead { is_enabled: args.depth.is_none(), directories: HashMap::new() };
    match scan::start(client, &path, "", false).await? {
        Start::File(entry) => {
            writeln!(out, "{}", path.display())?;
            counts.add(&entry);
        }
        Start::Directory(page) => {
            writeln!(out, "{}", path.as_directory().display())?;
            let page = read_ahead.list(client, &path.as_directory()).await.unwrap_or(page);
            levels.extend((depth_max > 0).then(|| Level::new(path.as_directory(), String::new(), page)));
        }
    }
    while let Some(level) = levels.last_mut() {
        let Some((entry, is_last)) = level.next(client).await? else {
            levels.pop();
            continue;
        };
        let (branch, below) = if is_last { ("└── ", "    ") } else { ("├── ", "│   ") };
        writeln!(out, "{}{branch}{}", level.indent, label(&entry, &entry.name, true))?;
        counts.add(&entry);
        let indent = format!("{}{below}", level.indent);
        if entry.kind == EntryKind::Directory && levels.len() < depth_max {
            let directory = RemotePath::parse(&entry.path)?;
            let page = match read_ahead.take(&entry.path) {
                Some(page) => page,
                None => {
                    out.flush()?;
                    match read_ahead.list(client, &directory).await {
                        Some(page) => page,
                        None => list_if_exists(client, &directory, None).await?,
                    }
                }
            };
            levels.push(Level::new(directory, indent, page));
        }
    }
    Ok(writeln!(out, "\n{}", counts.line())?)
}

/// The directories that a recursive listing has covered completely.
struct ReadAhead {
    is_enabled: bool,
    /// The entries of each directory, by its path.
    directories: HashMap<String, Vec<Entry>>,
}

impl ReadAhead {
    fn take(&mut self, path: &str) -> Option<EntryPage> {
        self.directories.remove(path).map(|entries| EntryPage { entries, next: None })
    }

    /// Reads ahead below `directory`. Returns its own entries, unless it must be listed separately.
    async fn list(&mut self, client: &Client, directory: &RemotePath) -> Option<EntryPage> {
        if !self.is_enabled {
            return None;
        }
        let mut listing = EntryPage { entries: Vec::new(), next: None };
        loop {
            // A bucket's policy can deny only recursive listings. Any other error recurs in the separate listing.
            let Ok(page) = client.list(directory, true, listing.next.as_deref()).await else {
                self.is_enabled = false;
                return None;
            };
            listing.entries.extend(page.entries);
            listing.next = page.next;
            if listing.next.is_none() || listing.entries.len() >= TREE_READ_AHEAD_ENTRIES_MAX {
                break;
            }
        }
        let Some(first) = listing.entries.first() else { return Some(listing) };
        let path = parent(first).to_owned();
        self.directories = complete_directories(listing);
        self.take(&path)
    }
}

/// Groups the start of a recursive listing by directory, and omits the directories that continue after it.
fn complete_directories(listing: EntryPage) -> HashMap<String, Vec<Entry>> {
    let cut = listing.next.and(listing.entries.last()).map(|last| last.path.clone());
    let mut directories: HashMap<String, Vec<Entry>> = HashMap::new();
    for entry in listing.entries {
        if entry.kind == EntryKind::Directory {
            directories.insert(entry.path.clone(), Vec::new());
        }
        directories.entry(parent(&entry).to_owned()).or_default().push(entry);
    }
    if let Some(cut) = cut {
        directories.retain(|path, _| !cut.starts_with(path.as_str()));
    }
    directories
}

fn parent(entry: &Entry) -> &str {
    entry.path.trim_end_matches('/').trim_end_matches(|c| c != '/')
}

/// A directory that is being drawn.
struct Level {
    directory: RemotePath,
    indent: String,
    entries: VecDeque<Entry>,
    after: Option<String>,
}

impl Level {
    fn new(directory: RemotePath, indent: String, page: EntryPage) -> Self {
        Self { directory, indent, entries: page.entries.into(), after: page.next }
    }

    /// Returns the next entry, and whether it is the last.
    async fn next(&mut self, client: &Client) -> Result<Option<(Entry, bool)>, CommandError> {
        while self.entries.len() < 2
            && let Some(after) = self.after.take()
        {
            let page = list_if_exists(client, &self.directory, Some(&after)).await?;
            self.entries.extend(page.entries);
            self.after = page.next;
        }
        Ok(self.entries.pop_front().map(|entry| (entry, self.entries.is_empty())))
    }
}

/// A directory that was removed after its parent was listed is treated as empty.
async fn list_if_exists(
    client: &Client,
    directory: &RemotePath,
    after: Option<&str>,
) -> Result<EntryPage, CommandError> {
    match client.list(directory, false, after).await {
        Err(error) if matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::NotDirectory)) => {
            Ok(EntryPage { entries: Vec::new(), next: None })
        }
        listed => listed.map_err(|error| CommandError::from(error).about(&directory.display())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_complete_directories_are_read_ahead() {
        let sizes = |next: Option<&str>| {
            let entries = ["a/", "a/empty/", "a/f", "b/", "b/c/", "b/c/f", "b/d/"].map(|path| {
                let kind = if path.ends_with('/') { "directory" } else { "file" };
                json!({ "name": "", "path": path, "type": kind, "size": 0, "modified": "" })
            });
            let listing = serde_json::from_value(json!({ "entries": entries, "next": next })).unwrap();
            let directories = complete_directories(listing);
            ["", "a/", "a/empty/", "b/", "b/c/", "b/d/"].map(|path| directories.get(path).map(Vec::len))
        };
        assert_eq!(sizes(None), [2, 2, 0, 2, 1, 0].map(Some));
        assert_eq!(sizes(Some("b/d/")), [None, Some(2), Some(0), None, Some(1), None]);
    }
}
