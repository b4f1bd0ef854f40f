//! Finds the writes that a mirror never copied, from listings. No I/O.
//!
//! A promotion takes a snapshot of the target while no caller can write it. That is exactly what the mirror had copied.
//! A return lists the paths at which the source differs both from this snapshot and from the target's present state.
//!
//! The source's change feed would need no snapshot. But it expires after a week, a restored source rejects the mirror's
//! position, and a position does not show which paths had failed. Without the snapshot, the return lists every
//! difference between the sites, which includes all unmirrored writes.

use serde::Serialize;

use crate::plan::filter::Filter;
use crate::plan::sync::{Node, Tree, name};

/// What the source has done at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Created,
    /// The content or the metadata of a file.
    Changed,
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Write {
    /// Relative. That of a directory ends in a slash.
    pub path: String,
    pub change: Change,
}

/// A mirror neither copies nor deletes links and shared namespaces.
fn entry<'t>(tree: &'t Tree, path: &str) -> Option<&'t Node> {
    tree.get(path).filter(|node| !matches!(node, Node::Skipped(_)))
}

/// How `source` differs from `copy` at a path. A file without an ETag cannot be read, so it counts as different.
fn change(source: &Tree, copy: &Tree, path: &str) -> Option<Change> {
    match (entry(source, path), entry(copy, path)) {
        (Some(_), None) => Some(Change::Created),
        (None, Some(_)) => Some(Change::Deleted),
        (Some(Node::File(one)), Some(Node::File(other))) => {
            let is_same =
                one.etag.is_some() && one.etag == other.etag && one.metadata_hash == other.metadata_hash;
            (!is_same).then_some(Change::Changed)
        }
        _ => None,
    }
}

fn is_selected(filter: &Filter, path: &str) -> bool {
    filter.selects(name(path), path.ends_with('/'))
}

/// The paths at which `source` has something else than the target had at its promotion, and than it has `now`.
///
/// Without the first of these listings, pass `now` for both. The result then has the target's own changes too.
pub fn find(source: &Tree, promoted: &Tree, now: &Tree, filter: &Filter) -> Vec<Write> {
    let paths = source.keys().chain(promoted.keys().filter(|path| !source.contains_key(*path)));
    let differing = paths.filter(|path| is_selected(filter, path) && change(source, now, path).is_some());
    let mut writes: Vec<Write> = differing
        .filter_map(|path| Some(Write { change: change(source, promoted, path)?, path: path.clone() }))
        .collect();
    writes.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    writes
}

/// The files of `target` that `source` lacks or has in another state.
fn differing_files<'t>(source: &'t Tree, target: &'t Tree) -> impl Iterator<Item = &'t String> {
    let files = target.iter().filter(|(_, node)| matches!(node, Node::File(_))).map(|(path, _)| path);
    files.filter(move |path| change(target, source, path).is_some())
}

/// The differing files of `target` that a mirror with `filter` could overwrite or delete.
pub fn at_risk(source: &Tree, target: &Tree, filter: &Filter) -> Vec<String> {
    differing_files(source, target).filter(|path| is_selected(filter, path)).cloned().collect()
}

/// The differing files of `target` that `filter` keeps from being copied.
pub fn left_behind(source: &Tree, target: &Tree, filter: &Filter) -> Vec<String> {
    differing_files(source, target).filter(|path| !is_selected(filter, path)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sync::FileState;

    /// Each word is `PATH=VERSION`, or a directory. The version `?` has no ETag.
    fn tree(words: &str) -> Tree {
        let node = |word: &str| match word.split_once('=') {
            None => (word.to_owned(), Node::Directory),
            Some((path, version)) => {
                let file = FileState { etag: version.repeat(64).parse().ok(), ..FileState::default() };
                (path.to_owned(), Node::File(file))
            }
        };
        words.split_whitespace().map(node).collect()
    }

    fn described(writes: &[Write]) -> Vec<String> {
        writes.iter().map(|write| format!("{:?} {}", write.change, write.path)).collect()
    }

    #[test]
    fn only_the_sources_own_changes_are_reported() {
        let promoted = tree("both=1 edited=1 gone=1 same=1 theirs=1 theirs-gone=1");
        let source = tree("both=2 edited=2 empty/ new=1 rescued=1 same=1 theirs=1 theirs-gone=1");
        let now = tree("both=3 edited=1 gone=1 rescued=1 same=1 theirs=2 theirs-new=1");
        let exact = described(&find(&source, &promoted, &now, &Filter::default()));
        assert_eq!(
            exact,
            ["Changed both", "Changed edited", "Created empty/", "Deleted gone", "Created new"]
        );

        let wider = described(&find(&source, &now, &now, &Filter::default()));
        assert!(exact.iter().all(|write| wider.contains(write)));
        assert!(wider.contains(&"Changed theirs".to_owned()));
    }

    #[test]
    fn a_change_of_metadata_and_an_unreadable_file_are_reported() {
        let copy = tree("labelled=1 unreadable=?");
        let mut source = copy.clone();
        if let Some(Node::File(file)) = source.get_mut("labelled") {
            file.metadata_hash = 1;
        }
        let writes = find(&source, &copy, &copy, &Filter::default());
        assert_eq!(described(&writes), ["Changed labelled", "Changed unreadable"]);
    }

    #[test]
    fn excluded_paths_stay_where_they_are() {
        let filter = Filter { include: Vec::new(), exclude: vec!["tmp/".parse().unwrap()] };
        let source = tree("tmp/ tmp/ours=1 tmp/same=1");
        let target = tree("tmp/ tmp/same=1 tmp/theirs=1");
        assert_eq!(find(&source, &target, &target, &filter), []);
        assert_eq!(left_behind(&source, &target, &filter), ["tmp/theirs"]);
    }
}
