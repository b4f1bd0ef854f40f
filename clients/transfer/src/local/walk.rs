//! Walks a local directory tree and classifies its entries for upload.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hay_common::limits::PATH_DEPTH_MAX;
use hay_transfer_types::Progress;
use tokio::sync::mpsc;
use walkdir::{DirEntry, WalkDir};

use super::root::is_partial_download;
use crate::limits::WALK_QUEUE_MAX;

/// An entry found by the walk.
#[derive(Debug)]
pub enum WalkEntry {
    /// A regular file.
    File {
        local: PathBuf,
        /// The slash-separated path relative to the root.
        relative: String,
        /// Size in bytes at the time of the walk.
        size: u64,
    },
    /// A directory with nothing to upload, which must therefore be created explicitly.
    EmptyDirectory {
        /// The path relative to the root; empty for the root itself.
        relative: String,
    },
    /// A symlink that was not followed.
    Symlink,
    /// A socket, pipe or device.
    Special,
    /// A partial file left by an interrupted download.
    PartialDownload,
    /// An entry that cannot be uploaded.
    Error { local: PathBuf, cause: WalkError },
}

/// Why an entry cannot be uploaded.
#[derive(Debug, thiserror::Error)]
pub enum WalkError {
    /// The entry cannot be read.
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
    /// The name is not UTF-8, which stored paths require.
    #[error("the name is not UTF-8, which stored paths require")]
    NotUtf8,
    /// A directory is one of its own ancestors, through a followed symlink or a bind mount.
    #[error("leads back to one of its parent directories and was not followed")]
    Cycle,
    /// The entry exceeds the maximum depth of a stored path.
    #[error("is more than {PATH_DEPTH_MAX} directories deep")]
    TooDeep,
}

impl From<walkdir::Error> for WalkError {
    fn from(error: walkdir::Error) -> Self {
        // A symlink loop is the only error without an I/O cause.
        error.into_io_error().map_or(Self::Cycle, Self::Io)
    }
}

/// Walks `root` depth first, in the order of a recursive listing. Stops when `sink` returns `false`. Blocks.
pub fn walk(root: &Path, follow: bool, sink: &mut dyn FnMut(WalkEntry) -> bool) {
    walk_where(root, follow, &mut |_, _| true, sink);
}

/// Walks a local directory on a blocking thread.
pub fn walk_in_background(source: PathBuf, follow: bool, progress: Progress) -> mpsc::Receiver<WalkEntry> {
    let (tx, rx) = mpsc::channel(WALK_QUEUE_MAX);
    tokio::task::spawn_blocking(move || {
        walk(&source, follow, &mut |entry| {
            if let WalkEntry::File { size, .. } = &entry {
                progress.expect(*size);
            }
            tx.blocking_send(entry).is_ok()
        });
    });
    rx
}

/// Like [`walk`], but first passes each entry below `root` to `accept`, with its relative path. An entry that
/// it rejects does not reach `sink`, and a rejected directory is not entered.
pub fn walk_where(
    root: &Path,
    follow: bool,
    accept: &mut dyn FnMut(&str, &DirEntry) -> bool,
    sink: &mut dyn FnMut(WalkEntry) -> bool,
) {
    // Each followed symlink to a directory gets its own walker, stored with the link's depth. `follow_links`
    // would walk the tree twice if a link points above `root`, and would not name an unreadable link.
    let mut walkers = vec![(0, sorted_walker(root))];
    // The innermost directory, with its depth, while nothing in it has turned out to be uploadable. Its
    // parents need no tracking, because uploading it creates them.
    let mut empty_directory: Option<(usize, String)> = None;
    // The path, device and inode of each directory from the root to the current entry, indexed by depth.
    let mut parents: Vec<(PathBuf, (u64, u64))> = Vec::new();
    while let Some((start_depth, entries)) = walkers.last_mut() {
        let Some(next) = entries.next() else {
            walkers.pop();
            continue;
        };
        let depth = *start_depth + next.as_ref().map_or_else(walkdir::Error::depth, DirEntry::depth);
        let path = next.as_ref().map_or_else(walkdir::Error::path, |entry| Some(entry.path()));
        parents.truncate(depth);
        // An error without a path is attributed to the directory that was being read.
        let local = path.or(parents.last().map(|(parent, _)| parent.as_path())).unwrap_or(root).to_owned();
        if let Some((_, relative)) = empty_directory.take_if(|(parent_depth, _)| depth <= *parent_depth) {
            // A directory that cannot be listed is followed by its own error, and is not empty.
            let is_unreadable = local == root.join(&relative);
            if !is_unreadable && !sink(WalkEntry::EmptyDirectory { relative }) {
                return;
            }
        }
        let is_directory = next.as_ref().is_ok_and(|entry| entry.depth() == 0 || entry.file_type().is_dir());
        let relative = local.strip_prefix(root).ok().and_then(Path::to_str).map(str::to_owned);
        let classified = match (next, relative) {
            (_, None) => Err(WalkError::NotUtf8),
            (Err(error), _) => Err(error.into()),
            (Ok(entry), Some(relative)) if depth > 0 && !accept(&relative, &entry) => {
                if is_directory {
                    entries.skip_current_dir();
                }
                continue;
            }
            (Ok(_), _) if is_directory && depth >= PATH_DEPTH_MAX => Err(WalkError::TooDeep),
            (Ok(_), Some(relative)) if is_directory => {
                match fs::metadata(&local).map(|metadata| (metadata.dev(), metadata.ino())) {
                    Err(error) => Err(error.into()),
                    Ok(id) if parents.iter().any(|(_, parent_id)| *parent_id == id) => Err(WalkError::Cycle),
                    Ok(id) => {
                        empty_directory = Some((depth, relative));
                        parents.push((local, id));
                        continue;
                    }
                }
            }
            (Ok(entry), _) if follow && entry.path_is_symlink() && local.is_dir() => {
                walkers.push((depth, sorted_walker(&local)));
                continue;
            }
            (Ok(entry), Some(relative)) => classify(entry, relative, follow),
        };
        if is_directory {
            entries.skip_current_dir();
        }
        let is_subdirectory = is_directory && !matches!(classified, Err(WalkError::NotUtf8));
        if is_subdirectory || matches!(classified, Ok(WalkEntry::File { .. })) {
            empty_directory = None;
        }
        if !sink(classified.unwrap_or_else(|cause| WalkEntry::Error { local, cause })) {
            return;
        }
    }
    if let Some((_, relative)) = empty_directory {
        sink(WalkEntry::EmptyDirectory { relative });
    }
}

/// Returns a walker that sorts as the server does: bytewise, with a slash after a directory's name.
fn sorted_walker(root: &Path) -> walkdir::IntoIter {
    fn key(entry: &DirEntry) -> impl Iterator<Item = u8> {
        let is_directory =
            || entry.file_type().is_dir() || (entry.path_is_symlink() && entry.path().is_dir());
        let slash = std::iter::once(b'/').filter(move |_| is_directory());
        entry.file_name().as_bytes().iter().copied().chain(slash)
    }
    WalkDir::new(root).sort_by(|one, other| key(one).cmp(key(other))).into_iter()
}

/// Classifies an entry that is not a directory.
fn classify(entry: DirEntry, relative: String, follow: bool) -> Result<WalkEntry, WalkError> {
    let metadata = if follow { fs::metadata(entry.path())? } else { fs::symlink_metadata(entry.path())? };
    let kind = metadata.file_type();
    Ok(if kind.is_file() && entry.file_name().to_str().is_some_and(is_partial_download) {
        WalkEntry::PartialDownload
    } else if kind.is_file() {
        WalkEntry::File { size: metadata.len(), local: entry.into_path(), relative }
    } else if kind.is_symlink() {
        WalkEntry::Symlink
    } else {
        WalkEntry::Special
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::symlink;

    #[derive(Debug, Default, PartialEq, Eq)]
    struct Collected {
        files: Vec<(String, u64)>,
        empty: Vec<String>,
        symlinks: u64,
        special: u64,
        partial_downloads: u64,
        problems: Vec<String>,
    }

    fn collect(root: &Path, follow: bool) -> Collected {
        let mut collected = Collected::default();
        walk(root, follow, &mut |entry| {
            match entry {
                WalkEntry::File { relative, size, .. } => collected.files.push((relative, size)),
                WalkEntry::EmptyDirectory { relative } => collected.empty.push(relative),
                WalkEntry::Symlink => collected.symlinks += 1,
                WalkEntry::Special => collected.special += 1,
                WalkEntry::PartialDownload => collected.partial_downloads += 1,
                WalkEntry::Error { cause, .. } => collected.problems.push(cause.to_string()),
            }
            true
        });
        collected.files.sort();
        collected.empty.sort();
        collected
    }

    fn tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("a/b")).unwrap();
        fs::create_dir(root.join("empty")).unwrap();
        fs::create_dir(root.join("only-links")).unwrap();
        fs::write(root.join("a/b/one"), b"1").unwrap();
        fs::write(root.join("two"), b"22").unwrap();
        symlink("../two", root.join("only-links/to-two")).unwrap();
        symlink("..", root.join("a/up")).unwrap();
        std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();
        dir
    }

    #[test]
    fn entries_are_classified() {
        let collected = collect(tree().path(), false);
        assert_eq!(collected.files, [("a/b/one".to_owned(), 1), ("two".to_owned(), 2)]);
        assert_eq!(collected.empty, ["empty", "only-links"]);
        assert_eq!((collected.symlinks, collected.special, collected.problems.len()), (2, 1, 0));
        let dir = tempfile::tempdir().unwrap();
        for name in [".x.hay-part", ".hay-0123456789abcdef.part", ".hay-notes", "x.part"] {
            fs::write(dir.path().join(name), b"").unwrap();
        }
        let collected = collect(dir.path(), false);
        assert_eq!((collected.files.len(), collected.partial_downloads), (2, 2));
    }

    #[test]
    fn symlink_cycle_is_reported() {
        let collected = collect(tree().path(), true);
        assert_eq!(
            collected.files,
            [("a/b/one".to_owned(), 1), ("only-links/to-two".to_owned(), 2), ("two".to_owned(), 2)]
        );
        assert_eq!(collected.problems, [WalkError::Cycle.to_string()]);
    }

    #[test]
    fn symlink_above_root_does_not_repeat_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("file"), b"").unwrap();
        fs::write(dir.path().join("sibling"), b"").unwrap();
        symlink("..", root.join("up")).unwrap();
        let collected = collect(&root, true);
        assert_eq!(collected.files, [("file".to_owned(), 0), ("up/sibling".to_owned(), 0)]);
        assert_eq!((collected.empty.len(), collected.problems), (0, vec![WalkError::Cycle.to_string()]));
    }

    #[test]
    fn invalid_entries_are_reported_and_walk_continues() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(std::ffi::OsStr::from_bytes(b"bad\xff")), b"").unwrap();
        fs::write(dir.path().join("good"), b"").unwrap();
        symlink("nowhere", dir.path().join("dangling")).unwrap();
        let collected = collect(dir.path(), true);
        assert_eq!(collected.files, [("good".to_owned(), 0)]);
        assert_eq!(collected.problems.len(), 2, "{:?}", collected.problems);
    }

    #[test]
    fn symlinked_root_is_followed_and_non_utf8_directory_is_not_entered() {
        let dir = tempfile::tempdir().unwrap();
        let invalid = dir.path().join("real/a").join(std::ffi::OsStr::from_bytes(b"bad\xff"));
        fs::create_dir_all(&invalid).unwrap();
        fs::write(invalid.join("file"), b"").unwrap();
        symlink("real", dir.path().join("link")).unwrap();
        for (root, follow) in [("link", false), ("link", true), ("real/", false)] {
            let problems = vec![WalkError::NotUtf8.to_string()];
            let expected = Collected { empty: vec!["a".to_owned()], problems, ..Collected::default() };
            assert_eq!(collect(&dir.path().join(root), follow), expected, "{root}");
        }
    }

    #[test]
    fn unlistable_root_is_an_error_and_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        let collected = collect(&dir.path().join("missing"), false);
        assert_eq!((collected.empty.len(), collected.problems.len()), (0, 1));
    }

    #[test]
    fn empty_root_is_reported_and_depth_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(collect(dir.path(), false).empty, [""]);
        let mut deep = dir.path().to_owned();
        for _ in 0..PATH_DEPTH_MAX + 3 {
            deep.push("d");
        }
        fs::create_dir_all(&deep).unwrap();
        assert_eq!(collect(dir.path(), false).problems, [WalkError::TooDeep.to_string()]);
    }
}
