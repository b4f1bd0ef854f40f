//! Decides what a sync must do, from the listings of both sides. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use hay_common::ids::ContentHash;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_transfer_types::attributes::FileAttributes;
use hay_transfer_types::{Error, ErrorKind};
use jiff::Timestamp;

use super::filter::{Filter, parents};
use super::labels::Comparison;
use crate::limits::SYNC_ENTRIES_MAX;
use hay_transfer_types::Skipped;

/// The entries of one side by relative path. A directory's path ends in a slash, so it sorts directly before
/// its contents, and a store may have a file and a directory of the same name.
pub type Tree = BTreeMap<String, Node>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Node {
    File(FileState),
    Directory,
    /// Neither copied, replaced nor deleted. The same holds for whatever the other side has under its name.
    Skipped(SkippedKind),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkippedKind {
    Link,
    Special,
    PartialDownload,
    Namespace,
    /// A local name that is not UTF-8.
    InvalidName,
    /// A local entry that could not be examined, or listed completely.
    Unreadable,
}

/// A file at the time of the listing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileState {
    pub size: u64,
    /// A stored file without `mtime` metadata has the time of its upload.
    pub attributes: FileAttributes,
    /// Stored files only.
    pub etag: Option<ContentHash>,
    /// The stored target of an upload only: its data cannot be read.
    pub is_lost: bool,
    /// Stored files only: the file comes from a revocable share.
    pub is_revocable: bool,
    /// Mirrors only: a hash of the content type and the user metadata.
    pub metadata_hash: u64,
    /// The target of a mirror only, if it has the data of its source.
    pub labels: Comparison,
    /// Local files only.
    pub inode: u64,
    /// Local files only: the time of the last change of data or metadata (`ctime`).
    pub changed: Option<SystemTime>,
}

impl FileState {
    /// Whether this file of a target can stand in for equal data of the source, which is then not sent.
    pub fn is_reusable(&self) -> bool {
        !self.is_lost && !self.is_revocable
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Upload,
    Download,
    /// From one store to another.
    Mirror,
}

#[derive(Debug, Clone)]
pub struct Options {
    pub direction: Direction,
    pub filter: Filter,
    pub delete: bool,
    pub checksum: bool,
    pub preserve: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Copy,
    /// Copies the file if the hashes differ.
    Verify,
    /// Copies the file if the hashes differ, and otherwise sets the target's attributes.
    VerifyAndSetAttributes,
    MakeDirectory,
    Delete,
}

/// What a step did, or would do in a dry run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Unchanged,
    Copied {
        bytes: u64,
    },
    AttributesSet,
    DirectoryMade,
    Deleted,
    /// An entry was moved here from a path that was to be deleted, or from another spelling of this one.
    Moved,
    /// The entry to delete has been moved, or was a partial download that has been completed.
    AlreadyGone,
}

impl Outcome {
    /// How the output names the change, if there was one.
    pub fn action(self, direction: Direction) -> Option<&'static str> {
        Some(match (self, direction) {
            (Self::Unchanged | Self::AlreadyGone, _) => return None,
            (Self::Copied { .. }, Direction::Upload) => "upload",
            (Self::Copied { .. }, Direction::Download) => "download",
            (Self::Copied { .. }, Direction::Mirror) => "copy",
            (Self::AttributesSet, _) => "update",
            (Self::DirectoryMade, _) => "mkdir",
            (Self::Deleted, _) => "delete",
            (Self::Moved, _) => "move",
        })
    }
}

/// Why a source entry cannot be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("is a file on one side and a directory on the other; add --delete to replace it")]
    TypeChange,
    #[error("would replace an excluded or skipped entry, or a directory that has one; move that away")]
    Protected,
    #[error("the target has a link, special file or shared namespace here; move it away or exclude it")]
    Skipped,
    #[error("cannot be read in the target; fix that or exclude it")]
    Unreadable,
    #[error("the source also has a directory of this name; rename one of them or exclude it")]
    NameClash,
    #[error("the name is not UTF-8, which stored paths require; rename it or exclude it")]
    InvalidName,
}

impl From<Conflict> for Error {
    fn from(conflict: Conflict) -> Self {
        Self::new(ErrorKind::Conflict, conflict.to_string())
    }
}

/// The state of the file at `relative`, if there is one.
pub fn file(tree: &Tree, relative: &str) -> Option<FileState> {
    match tree.get(relative) {
        Some(Node::File(state)) => Some(*state),
        _ => None,
    }
}

/// An action and the relative path to which it applies.
pub type Step<'a> = (&'a str, Action);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan<'a> {
    pub transfers: Vec<Step<'a>>,
    /// Deletes the target's entries whose type has changed. Contents come before their directory.
    pub obstacles: Vec<Step<'a>>,
    /// The transfers that must wait for `obstacles`.
    pub replacements: Vec<Step<'a>>,
    /// The other deletions. Contents come before their directory.
    pub deletions: Vec<Step<'a>>,
    pub conflicts: BTreeMap<&'a str, Conflict>,
    pub skipped: Skipped,
    /// Number of selected files in the target.
    pub target_files: usize,
    /// Number of those that are deleted.
    pub deleted_files: usize,
    /// Counted only with `delete`.
    pub census: Census,
}

/// The numbers of files on both sides. A renamed file changes none of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Census {
    /// All that are not excluded. A source is not empty because an include pattern matches nothing in it.
    pub source: usize,
    /// The selected files.
    pub target_before: usize,
    pub target_after: usize,
}

/// Plans how to make `target` equal to `source`. Both listings must be complete, apart from the entries that
/// they mark as unreadable.
pub fn plan<'a>(source: &'a Tree, target: &'a Tree, options: &Options) -> Plan<'a> {
    let mut plan = Plan::default();
    let mut deletable = deletable(source, target, options);
    // The absence of such a name from a local directory does not mean that it was deleted.
    for path in target.keys().filter(|path| has_overlong_name(path)) {
        if options.direction == Direction::Upload && !source.contains_key(path) {
            for kept in directories(path).chain([path.as_str()]) {
                deletable.remove(kept);
            }
        }
    }
    let mut obstacles = BTreeSet::new();
    for (path, node) in source.iter().filter(|(path, node)| is_selected(&options.filter, path, node)) {
        let action = match (node, target.get(path)) {
            (Node::Skipped(kind), _) => {
                plan.skip(path, *kind);
                continue;
            }
            (Node::Directory, Some(_)) => continue,
            (Node::Directory, None) => Action::MakeDirectory,
            (Node::File(_), _) if source.contains_key(&format!("{path}/")) => {
                plan.conflicts.insert(path, Conflict::NameClash);
                continue;
            }
            (Node::File(from), Some(Node::File(to))) => compare(from, to, options),
            (Node::File(_), _) => Action::Copy,
        };
        let Some((obstacle, kind)) = obstacle(target, path) else {
            push_transfer(&mut plan.transfers, (path, action), options.direction);
            continue;
        };
        let conflict = match kind {
            Node::Skipped(SkippedKind::Unreadable) => Conflict::Unreadable,
            Node::Skipped(_) => Conflict::Skipped,
            _ if !deletable.contains(obstacle) => Conflict::Protected,
            _ if !options.delete => Conflict::TypeChange,
            _ => {
                obstacles.insert(obstacle);
                push_transfer(&mut plan.replacements, (path, action), options.direction);
                continue;
            }
        };
        plan.conflicts.entry(name(obstacle)).or_insert(conflict);
    }
    if options.delete {
        for (path, node) in target {
            if matches!(node, Node::File(_)) && is_selected(&options.filter, path, node) {
                plan.target_files += 1;
                plan.deleted_files += usize::from(deletable.contains(path.as_str()));
            }
        }
        plan.census = census(source, target, &options.filter, &plan);
        (plan.obstacles, plan.deletions) = (deletable.iter().rev().map(|path| (*path, Action::Delete)))
            .partition(|(path, _)| {
                obstacles.contains(path) || directories(path).any(|d| obstacles.contains(d))
            });
    }
    plan
}

fn census(source: &Tree, target: &Tree, filter: &Filter, plan: &Plan<'_>) -> Census {
    let source_files = source.iter().filter(|(_, node)| matches!(node, Node::File(_)));
    let copied = plan.transfers.iter().chain(&plan.replacements).filter(|step| step.1 == Action::Copy);
    let created_files = copied.filter(|step| file(target, step.0).is_none()).count();
    Census {
        source: source_files.filter(|(path, _)| !filter.excludes(path, false)).count(),
        target_before: plan.target_files,
        target_after: plan.target_files - plan.deleted_files + created_files,
    }
}

impl<'a> Plan<'a> {
    /// Whether a mirror's plan changes the target.
    pub fn has_changes(&self) -> bool {
        let steps = [&self.transfers, &self.obstacles, &self.replacements, &self.deletions];
        steps.into_iter().flatten().any(|step| step.1 != Action::Verify)
    }

    fn skip(&mut self, path: &'a str, kind: SkippedKind) {
        match kind {
            SkippedKind::Link => self.skipped.symlinks += 1,
            SkippedKind::Special => self.skipped.special += 1,
            SkippedKind::PartialDownload => self.skipped.partial_downloads += 1,
            SkippedKind::Namespace => self.skipped.namespaces += 1,
            // The listing reports it, with its cause.
            SkippedKind::Unreadable => {}
            SkippedKind::InvalidName => {
                self.conflicts.insert(path.trim_end_matches('\0'), Conflict::InvalidName);
            }
        }
    }
}

/// Adds an entry to a listing, unless that is full.
pub fn insert(tree: &mut Tree, relative: String, node: Node) -> Result<(), Error> {
    if tree.len() >= SYNC_ENTRIES_MAX {
        return Err(Error::local(format!(
            "the directory has more than {SYNC_ENTRIES_MAX} entries; synchronise its subdirectories separately"
        )));
    }
    tree.insert(relative, node);
    Ok(())
}

/// A path without its trailing slash.
pub fn name(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// Whether a name in `path` is too long for a local directory. Only S3 clients can store such a path.
pub fn has_overlong_name(path: &str) -> bool {
    path.split('/').any(|name| name.len() > SEGMENT_BYTES_MAX)
}

/// The directories in a path, each with its trailing slash. A directory's own path is the last of them.
pub(crate) fn directories(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(slash, _)| path.get(..=slash))
}

fn is_selected(filter: &Filter, path: &str, node: &Node) -> bool {
    match node {
        Node::File(_) | Node::Directory => filter.selects(name(path), *node == Node::Directory),
        Node::Skipped(_) => filter.selects(path.trim_end_matches('\0'), false),
    }
}

/// Appends a step in path order. It replaces the creation of its parent, which every transfer implies. A mirror
/// keeps both, because its source may lose the file and keep the directory.
fn push_transfer<'a>(steps: &mut Vec<Step<'a>>, step: Step<'a>, direction: Direction) {
    if direction != Direction::Mirror {
        steps.pop_if(|(last, action)| *action == Action::MakeDirectory && step.0.starts_with(*last));
    }
    steps.push(step);
}

/// The target's entry that has the name of `path`, or of one of its parents, but another type.
fn obstacle<'a>(target: &'a Tree, path: &str) -> Option<(&'a str, &'a Node)> {
    let missing = directories(path).filter(|directory| !target.contains_key(*directory));
    let in_parents = missing.map(name).find_map(|file| target.get_key_value(file));
    let found = in_parents.or_else(|| match target.get_key_value(path) {
        Some(entry) => matches!(entry.1, Node::Skipped(_)).then_some(entry),
        None => target.get_key_value(&format!("{path}/")),
    });
    found.map(|(path, node)| (path.as_str(), node))
}

/// The target's entries that `--delete` may remove. A directory is among them only if all its contents are.
fn deletable<'a>(source: &Tree, target: &'a Tree, options: &Options) -> BTreeSet<&'a str> {
    let is_skipped = |tree: &Tree, path: &str| {
        parents(path).chain([name(path)]).any(|name| matches!(tree.get(name), Some(Node::Skipped(_))))
    };
    let (mut deletable, mut kept_directories) = (BTreeSet::new(), BTreeSet::new());
    for (path, node) in target.iter().rev() {
        // A stored file with such a name was put there on purpose.
        let is_leftover =
            *node == Node::Skipped(SkippedKind::PartialDownload) && options.direction == Direction::Download;
        let is_kept = source.contains_key(path)
            || kept_directories.contains(path.as_str())
            || !is_selected(&options.filter, path, node)
            || is_skipped(source, path)
            || (is_skipped(target, path) && !is_leftover);
        if is_kept {
            kept_directories.extend(directories(path));
        } else {
            deletable.insert(path.as_str());
        }
    }
    deletable
}

/// Chooses the action for a file that both sides have. Equal times prove nothing: a write can keep them.
fn compare(source: &FileState, target: &FileState, options: &Options) -> Action {
    if source.size != target.size || !target.is_reusable() {
        return Action::Copy;
    }
    if options.direction == Direction::Mirror {
        return match source.etag.is_some() && source.etag == target.etag {
            false => Action::Copy,
            true if source.metadata_hash == target.metadata_hash && !target.labels.differ => Action::Verify,
            true => Action::VerifyAndSetAttributes,
        };
    }
    let (source, target) = (source.attributes, target.attributes);
    let is_same_time = match (source.modified, target.modified, options.direction) {
        (Some(stored), Some(local), Direction::Download) => is_rounded(stored, local),
        // A file that was stored without attributes is not rewritten only to add a time.
        (Some(local), Some(stored), Direction::Upload) => local == stored || target.mode.is_none(),
        _ => false,
    };
    let is_same_mode = match (source.mode, target.mode) {
        (None, _) => true,
        // A file without a stored mode is downloaded as not executable, and with the stored time. If it is
        // private then, the umask made it so.
        (Some(mode), None) => mode & 0o111 == 0 && (mode & 0o004 != 0 || source.modified == target.modified),
        (source, target) => source == target,
    };
    if !options.preserve || (is_same_time && is_same_mode) {
        Action::Verify
    } else {
        Action::VerifyAndSetAttributes
    }
}

/// Whether `local` can be the result of setting the time `stored`. The trailing zeros of `local` bound the
/// resolution of its file system, which is 2 s on FAT and a power of ten elsewhere.
fn is_rounded(stored: SystemTime, local: SystemTime) -> bool {
    let (Ok(stored), Ok(local)) = (Timestamp::try_from(stored), Timestamp::try_from(local)) else {
        return false;
    };
    let (stored_ns, local_ns) = (stored.as_nanosecond(), local.as_nanosecond());
    let mut resolutions_ns = [2_000_000_000].into_iter().chain((0..=9).rev().map(|power| 10_i128.pow(power)));
    resolutions_ns.find(|step| local_ns % step == 0).is_some_and(|step| (stored_ns - local_ns).abs() < step)
}

#[cfg(test)]
mod tests;
