//! Guesses the old path of a file that was renamed or copied, or whose directory was.
//!
//! `hay sync` guesses one base for each file from the target's listing, without reading data. It prefers a file with
//! the same size and modification time, which a rename keeps; then one with the same size; then one with the same name
//! and the nearest size. Among equals, it takes the path with the longest common ending.
//!
//! The file is written as a delta, and not by a rename or a copy on the server. A rename would take the old path's
//! grants along, and a copy of a revocable import would end with its share. Only a full quota makes the sync resort to
//! those.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use hay_common::limits::CHUNK_BYTES_MAX;

use super::filter::Filter;
use super::sync::{FileState, Node, Step, Tree, file};
use crate::limits::BATCH_FILE_BYTES_MAX;

/// Number of candidates on each side of a path. Each may cost a comparison.
const NEIGHBOURS: usize = 2;

/// Paths in groups, ordered so that those with equal endings are adjacent.
pub struct OldPaths<'a, Group = u64>(BTreeMap<(Group, Vec<u8>), &'a str>);

impl<'a> OldPaths<'a> {
    /// The files that a sync will delete, grouped by size.
    pub fn new(deletions: &[Step<'a>], target: &Tree) -> Self {
        let size = |path| file(target, path).filter(FileState::is_reusable).map(|file| file.size);
        Self::of(deletions.iter().filter_map(|step| Some((step.0, size(step.0)?))))
    }
}

impl<'a, Group: Ord + Copy> OldPaths<'a, Group> {
    fn of(paths: impl Iterator<Item = (&'a str, Group)>) -> Self {
        Self(paths.map(|(path, group)| (key(path, group), path)).collect())
    }

    /// The paths of this group that end most like `path`, best first.
    pub fn candidates(&self, path: &str, group: Group) -> Vec<&'a str> {
        let wanted = key(path, group);
        let before = self.0.range(..wanted.clone()).rev().take(NEIGHBOURS);
        let after = self.0.range(wanted.clone()..).take(NEIGHBOURS);
        let mut found: Vec<_> = before.chain(after).filter(|(key, _)| key.0 == group).collect();
        let shared = |reversed: &[u8]| reversed.iter().zip(&wanted.1).take_while(|(a, b)| a == b).count();
        found.sort_by_key(|(key, _)| Reverse(shared(&key.1)));
        found.into_iter().map(|(_, path)| *path).collect()
    }

    pub fn remove(&mut self, path: &str, group: Group) {
        self.0.remove(&key(path, group));
    }
}

fn key<Group>(path: &str, group: Group) -> (Group, Vec<u8>) {
    (group, path.bytes().rev().collect())
}

/// A file's size, and its modification time in whole seconds. A rename keeps both.
type Stamp = (u64, u64);

fn stamp(file: &FileState) -> Option<Stamp> {
    Some((file.size, file.attributes.modified?.duration_since(UNIX_EPOCH).ok()?.as_secs()))
}

/// The files of a target that can be the base of a file with another name. The choice is a guess from the listings.
/// A wrong one costs a comparison, because the transfer reuses only what has an equal hash.
pub struct RenamedFiles<'a> {
    target: &'a Tree,
    by_stamp: OldPaths<'a, Stamp>,
    by_size: OldPaths<'a>,
    by_name: BTreeMap<(&'a str, u64), &'a str>,
}

impl<'a> RenamedFiles<'a> {
    /// Leaves out the files that fit a batch, which is cheaper than the requests of a delta.
    pub fn new(target: &'a Tree, filter: &Filter) -> Self {
        let mut files = Vec::new();
        for (path, node) in target {
            if let Node::File(file) = node
                && file.size > BATCH_FILE_BYTES_MAX
                && file.is_reusable()
                && filter.selects(path, false)
            {
                files.push((path.as_str(), file));
            }
        }
        Self {
            target,
            by_stamp: OldPaths::of(files.iter().filter_map(|(path, file)| Some((*path, stamp(file)?)))),
            by_size: OldPaths::of(files.iter().map(|(path, file)| (*path, file.size))),
            by_name: files.iter().map(|(path, file)| ((file_name(path), file.size), *path)).collect(),
        }
    }

    /// Another path of the target that probably has the content of the source's file at `path`, or much of it.
    pub fn base_for(&self, path: &str, source: &FileState) -> Option<&'a str> {
        let with_stamp =
            stamp(source).and_then(|stamp| self.by_stamp.candidates(path, stamp).first().copied());
        match file(self.target, path) {
            // The replaced file is the better base, unless another was moved over it. Only sent data heals a lost one.
            Some(replaced) => with_stamp.filter(|_| !replaced.is_lost && stamp(&replaced) != stamp(source)),
            None => with_stamp
                .or_else(|| self.by_size.candidates(path, source.size).first().copied())
                .or_else(|| self.edited_namesake(path, source.size)),
        }
    }

    /// Splits `steps` into rounds, so that a base is replaced only after the steps that read it, as when logs are
    /// rotated. Files that are each other's bases share the last round.
    pub fn rounds<'s>(&self, steps: &[Step<'s>], source: &Tree) -> Vec<Vec<Step<'s>>> {
        let base = |step: &Step<'_>| {
            self.base_for(step.0, &file(source, step.0).filter(|file| file.size > BATCH_FILE_BYTES_MAX)?)
        };
        let mut readers: BTreeMap<&str, usize> = BTreeMap::new();
        for path in steps.iter().filter_map(&base) {
            *readers.entry(path).or_default() += 1;
        }
        let (held, mut ready): (Vec<Step<'s>>, Vec<Step<'s>>) =
            steps.iter().copied().partition(|step| readers.contains_key(step.0));
        let mut held: BTreeMap<&str, Step<'s>> = held.into_iter().map(|step| (step.0, step)).collect();
        let mut rounds = Vec::new();
        while !ready.is_empty() {
            let mut next = Vec::new();
            for path in ready.iter().filter_map(&base) {
                let count = readers.entry(path).or_insert(1);
                *count -= 1;
                if *count == 0 {
                    next.extend(held.remove(path));
                }
            }
            rounds.push(std::mem::replace(&mut ready, next));
        }
        rounds.push(held.into_values().collect());
        rounds
    }

    /// The file of the same name whose size is nearest, within a factor of two. Only large files have deltas.
    fn edited_namesake(&self, path: &str, size: u64) -> Option<&'a str> {
        if size <= CHUNK_BYTES_MAX as u64 {
            return None;
        }
        let name = file_name(path);
        let smaller = self.by_name.range((name, size / 2)..(name, size)).next_back();
        let larger = self.by_name.range((name, size)..=(name, size.saturating_mul(2))).next();
        let nearest = smaller.into_iter().chain(larger).min_by_key(|(key, _)| key.1.abs_diff(size));
        nearest.map(|(_, path)| *path)
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn state(size: u64, modified_s: u64) -> FileState {
        let mut file = FileState { size, ..FileState::default() };
        file.attributes.modified = Some(UNIX_EPOCH + Duration::from_secs(modified_s));
        file
    }

    #[test]
    fn base_is_the_most_likely_file() {
        let target: Tree = [
            ("v1/part-1", state(MIB, 1)),
            ("v1/part-2", state(MIB, 2)),
            ("v1/dump", state(20 * MIB, 3)),
            ("v2/dump", state(30 * MIB, 4)),
            ("small", state(BATCH_FILE_BYTES_MAX, 5)),
            ("lost", FileState { is_lost: true, ..state(2 * MIB, 6) }),
            ("a.tmp", state(3 * MIB, 7)),
        ]
        .map(|(path, file)| (path.to_owned(), Node::File(file)))
        .into();
        let filter = Filter { include: Vec::new(), exclude: vec!["*.tmp".parse().unwrap()] };
        let files = RenamedFiles::new(&target, &filter);
        for (case, path, source, base) in [
            ("renamed", "v1/part-11", state(MIB, 2), Some("v1/part-2")),
            ("copied, with a new time", "v3/part-1", state(MIB, 9), Some("v1/part-1")),
            ("copied and grown", "v3/dump", state(22 * MIB, 9), Some("v1/dump")),
            ("copied and shrunk", "v3/dump", state(28 * MIB, 9), Some("v2/dump")),
            ("moved over another", "v1/part-1", state(MIB, 2), Some("v1/part-2")),
            ("edited in place", "v1/part-1", state(MIB, 9), None),
            ("edited, with its time kept", "v1/part-1", state(MIB, 1), None),
            ("unrelated name", "v3/other", state(22 * MIB, 9), None),
            ("unrelated size", "v3/dump", state(61 * MIB, 9), None),
            ("small and edited", "v3/part-1", state(MIB + 1, 9), None),
            ("fits a batch", "new", state(BATCH_FILE_BYTES_MAX, 5), None),
            ("lost base", "new", state(2 * MIB, 6), None),
            ("replaces a lost file", "lost", state(MIB, 1), None),
            ("excluded base", "new", state(3 * MIB, 7), None),
        ] {
            assert_eq!(files.base_for(path, &source), base, "{case}");
        }
    }
}
