//! Lists both sides of a sync. A listing marks what it could not read, or fails as a whole.

use std::cell::RefCell;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use hay_api::Entry;
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_common::text::escape_controls;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use hay_transfer_types::Error;
use hay_transfer_types::attributes::FileAttributes;
use jiff::Timestamp;
use walkdir::DirEntry;

use crate::file::download::symlink::is_symlink;
use crate::local::root::is_partial_download;
use crate::local::walk::{WalkEntry, WalkError, walk_where};
use crate::plan::filter::Filter;
use crate::plan::sync::{FileState, Node, SkippedKind, Tree, insert, name};
use crate::store::entries::relative_to;

/// The local entries that could not be read, each with the cause.
pub type Unreadable = Vec<(String, Error)>;

/// Lists a local directory, without the contents of excluded directories. Returns `None` if it does not
/// exist. Blocks.
pub fn local(root: &Path, filter: &Filter, unreadable: &mut Unreadable) -> Result<Option<Tree>, Error> {
    let about = |path: &Path, error: Error| error.about(&escape_controls(&path.to_string_lossy()));
    match std::fs::metadata(root) {
        Ok(metadata) if metadata.is_dir() => {}
        Ok(_) => return Err(about(root, not_a_directory())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(about(root, Error::local(error.to_string()))),
    }
    let listing = RefCell::new(Ok(Tree::new()));
    let unreadable = RefCell::new(unreadable);
    // Adds an entry, or keeps the first error that concerns the whole listing. Returns whether to continue.
    let add = |local: &Path, entry: Result<(String, Node), WalkError>| {
        let mut listing = listing.borrow_mut();
        let Ok(tree) = &mut *listing else { return false };
        let entry = entry.or_else(|cause| {
            let relative =
                local.strip_prefix(root).ok().and_then(Path::to_str).filter(|path| !path.is_empty());
            let relative = relative.ok_or_else(|| Error::local(cause.to_string()))?;
            tree.remove(&format!("{relative}/"));
            let error = Error::local(format!("{cause}; fix that or exclude it"));
            unreadable.borrow_mut().push((relative.to_owned(), error));
            Ok((relative.to_owned(), Node::Skipped(SkippedKind::Unreadable)))
        });
        if let Err(error) = entry.and_then(|(relative, node)| insert(tree, relative, node)) {
            *listing = Err(about(local, error));
        }
        listing.is_ok()
    };
    let mut accept = |relative: &str, entry: &DirEntry| {
        if entry.file_type().is_dir() {
            return add(entry.path(), Ok((format!("{relative}/"), Node::Directory)))
                && !filter.excludes(relative, true);
        }
        // An unselected file may be unreadable or short-lived. Only its name matters.
        let node = if filter.selects(relative, false) || !entry.file_type().is_file() {
            local_node(entry)
        } else {
            Ok(Node::File(FileState::default()))
        };
        add(entry.path(), node.map(|node| (relative.to_owned(), node)));
        false
    };
    walk_where(root, false, &mut accept, &mut |entry| match entry {
        WalkEntry::Error { local, cause: WalkError::NotUtf8 } => {
            // The NUL keeps the approximate name distinct from every real one.
            let relative = format!("{}\0", local.strip_prefix(root).unwrap_or(&local).to_string_lossy());
            add(&local, Ok((relative, Node::Skipped(SkippedKind::InvalidName))))
        }
        WalkEntry::Error { local, cause } => add(&local, Err(cause)),
        _ => true,
    });
    listing.into_inner().map(Some)
}

fn local_node(entry: &DirEntry) -> Result<Node, WalkError> {
    Ok(if entry.file_type().is_symlink() {
        Node::Skipped(SkippedKind::Link)
    } else if !entry.file_type().is_file() {
        Node::Skipped(SkippedKind::Special)
    } else if entry.file_name().to_str().is_some_and(is_partial_download) {
        Node::Skipped(SkippedKind::PartialDownload)
    } else {
        Node::File(local_state(&std::fs::symlink_metadata(entry.path())?))
    })
}

fn local_state(metadata: &Metadata) -> FileState {
    let attributes = FileAttributes::of_local(metadata);
    let changed =
        Timestamp::new(metadata.ctime(), metadata.ctime_nsec() as i32).and_then(SystemTime::try_from).ok();
    FileState { size: metadata.len(), attributes, inode: metadata.ino(), changed, ..FileState::default() }
}

/// Whether a local file is still as it was listed. The change time is ignored, because deleting another hard
/// link updates it.
pub fn is_as_listed(listed: FileState, current: &Metadata) -> bool {
    listed == FileState { changed: listed.changed, ..local_state(current) }
}

/// Lists a stored directory, without the contents of excluded directories. Returns `None` if it does not
/// exist.
pub async fn stored(client: &Client, root: &RemotePath, filter: &Filter) -> Result<Option<Tree>, Error> {
    let (mut tree, mut after) = (Tree::new(), None);
    loop {
        let page = match client.list_with_metadata(root, true, after.as_deref()).await {
            Ok(page) => page,
            Err(error) => match error.code() {
                Some(ErrorCode::NotFound) if after.is_none() => return Ok(None),
                Some(ErrorCode::NotDirectory) => return Err(not_a_directory()),
                _ => return Err(error.into()),
            },
        };
        for entry in &page.entries {
            let (relative, node) = stored_node(root, entry)?;
            let parent = name(&relative).rsplit_once('/').map(|(parent, _)| parent);
            if !parent.is_some_and(|parent| filter.excludes(parent, true)) {
                insert(&mut tree, relative, node)?;
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(Some(tree));
        }
    }
}

fn stored_node(root: &RemotePath, entry: &Entry) -> Result<(String, Node), Error> {
    let relative = relative_to(root, entry).map(str::to_owned).ok_or_else(|| {
        Error::local(format!("the server listed {:?}, which is outside this directory", entry.path))
    })?;
    let node = match entry.kind {
        EntryKind::Directory => return Ok((relative, Node::Directory)),
        EntryKind::Symlink => Node::Skipped(SkippedKind::Link),
        EntryKind::Mount => Node::Skipped(SkippedKind::Namespace),
        EntryKind::File if is_partial_download(&entry.name) => Node::Skipped(SkippedKind::PartialDownload),
        EntryKind::File if is_symlink(entry) => Node::Skipped(SkippedKind::Link),
        EntryKind::File => {
            let etag = entry.etag.as_deref().and_then(|etag| etag.parse().ok());
            Node::File(FileState {
                size: entry.size,
                attributes: FileAttributes::of_entry(entry),
                etag,
                is_revocable: entry.revocable,
                ..FileState::default()
            })
        }
    };
    Ok((name(&relative).to_owned(), node))
}

pub fn not_a_directory() -> Error {
    Error::usage("is not a directory; copy a single file with `hay put` or `hay get`")
}
