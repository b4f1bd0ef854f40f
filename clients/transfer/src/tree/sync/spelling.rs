//! Matches the stored names of a sync to the local entries, on a disk that treats some names as equal.
//!
//! A plan compares paths by their bytes. So the listing of the target gets the spellings of the source, and the source
//! loses the names that cannot have a local entry of their own.

use std::ops::Bound;

use hay_transfer_types::Error;

use crate::local::names::{Claim, LocalNames, split};
use crate::plan::filter::Filter;
use crate::plan::sync::{Conflict, Node, Tree, name};

/// What a sync must do about names, besides its plan.
#[derive(Default)]
pub struct Spellings {
    /// The local entries to rename, parents first.
    pub renames: Vec<Respelling>,
    /// The selected stored entries that cannot have a local entry of their own.
    pub refused: Vec<(String, Error)>,
}

pub struct Respelling {
    /// The entry's path in the source.
    pub path: String,
    /// Its present local name.
    pub listed: String,
}

/// Adjusts both listings of a download. Blocks.
pub fn reconcile(mut names: LocalNames, filter: &Filter, source: &mut Tree, target: &mut Tree) -> Spellings {
    let mut spellings = Spellings::default();
    for (path, node) in source.iter() {
        let parent = split(path).0;
        let is_stored = |listed: &str| {
            [format!("{parent}{listed}"), format!("{parent}{listed}/")]
                .iter()
                .any(|twin| source.get(twin).is_some_and(|node| is_written(source, filter, twin, node)))
        };
        if !is_written(source, filter, path, node) {
            // `--delete` must keep the local entry of a name that is excluded or skipped.
            if let Some(listed) = names.alias(path).filter(|listed| !is_stored(listed)) {
                respell(target, &format!("{parent}{listed}"), name(path));
            }
            continue;
        }
        let listed = match names.claim(path) {
            Ok(Claim::New | Claim::Existing) => continue,
            Ok(Claim::Alias(listed)) => listed,
            Err(error) => {
                spellings.refused.push((path.clone(), error));
                continue;
            }
        };
        let local = format!("{parent}{listed}");
        if is_stored(&listed) {
            spellings.refused.push((path.clone(), names.cede(path, &listed)));
        } else if loses_exclusion(target, filter, &local, name(path)) {
            names.cede(path, &listed);
            spellings.refused.push((path.clone(), Conflict::Protected.into()));
        } else {
            respell(target, &local, name(path));
            if !names.is_spelled_by_disk(path, &listed) {
                spellings.renames.push(Respelling { path: path.clone(), listed });
            }
        }
    }
    for (path, _) in &spellings.refused {
        source.remove(path);
    }
    spellings
}

/// Finds the names in the target of an upload that share a local entry. The source can have only one of them, so the
/// absence of the other does not mean that it was deleted. Blocks.
pub fn find_twins(mut names: LocalNames, filter: &Filter, source: &Tree, target: &Tree) -> Spellings {
    let mut spellings = Spellings::default();
    if target.keys().all(|path| source.contains_key(path)) {
        return spellings;
    }
    for (path, _) in target.iter().filter(|(path, node)| is_written(target, filter, path, node)) {
        let is_stored = |listed: &str| {
            let twin = format!("{}{listed}", split(path).0);
            target.contains_key(&twin) || target.contains_key(&format!("{twin}/"))
        };
        let error = match names.claim(path) {
            Ok(Claim::Alias(listed)) if is_stored(&listed) => names.cede(path, &listed),
            Ok(_) => continue,
            Err(error) => error,
        };
        spellings.refused.push((path.clone(), error));
    }
    spellings
}

/// Whether the sync selects this stored entry, or something in it.
fn is_written(source: &Tree, filter: &Filter, path: &str, node: &Node) -> bool {
    let is_selected = |(path, node): (&str, &Node)| match node {
        Node::File(_) => filter.selects(path, false),
        Node::Directory => filter.selects(name(path), true),
        Node::Skipped(_) => false,
    };
    is_selected((path, node)) || (*node == Node::Directory && below(source, path).any(is_selected))
}

/// A directory, whose path ends in a slash, and all that is in it.
fn below<'a>(tree: &'a Tree, directory: &str) -> impl Iterator<Item = (&'a str, &'a Node)> {
    let entries = tree.range::<str, _>((Bound::Included(directory), Bound::Unbounded));
    entries.map(|(path, node)| (path.as_str(), node)).take_while(move |(path, _)| path.starts_with(directory))
}

/// The old and the new path of each entry that moves if `from` is renamed. Neither argument ends in a slash.
fn moves(target: &Tree, from: &str, to: &str) -> Vec<(String, String)> {
    let directory = format!("{from}/");
    let file = target.contains_key(from).then_some(from);
    let paths = file.into_iter().chain(below(target, &directory).map(|(path, _)| path));
    paths.map(|path| (path.to_owned(), path.replacen(from, to, 1))).collect()
}

fn respell(target: &mut Tree, from: &str, to: &str) {
    for (old, new) in moves(target, from, to) {
        if let Some(node) = target.remove(&old) {
            target.insert(new, node);
        }
    }
}

/// Whether a pattern protects a local entry under its present path only.
fn loses_exclusion(target: &Tree, filter: &Filter, from: &str, to: &str) -> bool {
    let is_excluded = |path: &str| filter.excludes(name(path), path.ends_with('/'));
    moves(target, from, to).iter().any(|(old, new)| is_excluded(old) && !is_excluded(new))
}
