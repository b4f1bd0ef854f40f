//! Chooses the base of a mirror's copy: a file of the target that may have its data under another name. No I/O.
//!
//! The mirror remembers the largest files that it has listed or copied. The copy verifies every chunk, so a wrong guess
//! only costs requests.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::ContentHash;

use super::backlog::within;
use super::sync::{FileState, Node, Tree};
use crate::limits::{
    MIRROR_BASE_SIZE_PERCENT, MIRROR_BASES_MAX, MIRROR_GUESS_BYTES_MIN, MIRROR_SMALL_FILE_BYTES_MAX,
};

/// The target's largest files. An outdated entry only costs the saving.
#[derive(Debug, Default)]
pub struct Bases {
    by_path: BTreeMap<String, (u64, ContentHash)>,
    /// Size, content hash and path.
    by_content: BTreeSet<(u64, ContentHash, String)>,
    /// The last name of the path, size and path.
    by_name: BTreeSet<(String, u64, String)>,
}

impl Bases {
    pub fn add_tree(&mut self, tree: &Tree) {
        for (path, node) in tree {
            if let Node::File(file) = node {
                self.insert(path, file);
            }
        }
    }

    pub fn insert(&mut self, path: &str, file: &FileState) {
        self.remove(path);
        let is_useful = file.size > MIRROR_SMALL_FILE_BYTES_MAX && file.is_reusable();
        let Some(etag) = file.etag.filter(|_| is_useful) else { return };
        self.by_path.insert(path.to_owned(), (file.size, etag));
        self.by_content.insert((file.size, etag, path.to_owned()));
        self.by_name.insert((last_name(path).to_owned(), file.size, path.to_owned()));
        if self.by_path.len() > MIRROR_BASES_MAX
            && let Some((_, _, smallest)) = self.by_content.first().cloned()
        {
            self.remove(&smallest);
        }
    }

    pub fn remove(&mut self, path: &str) {
        let Some((size, etag)) = self.by_path.remove(path) else { return };
        self.by_content.remove(&(size, etag, path.to_owned()));
        self.by_name.remove(&(last_name(path).to_owned(), size, path.to_owned()));
    }

    /// Removes the files at and below `path`.
    pub fn remove_within(&mut self, path: &str) {
        let paths: Vec<String> = within(&self.by_path, path).map(|(path, _)| path.clone()).collect();
        for path in paths {
            self.remove(&path);
        }
    }

    /// Returns a base other than `path` itself. A file with equal content is best, and then the earlier version at
    /// `path`. For a new file, the guess is one of similar size, if possible with the same last name.
    pub fn choose(&self, path: &str, file: &FileState) -> Option<&str> {
        let etag = file.etag?;
        let earlier = self.by_path.get(path);
        if earlier == Some(&(file.size, etag)) {
            return None;
        }
        let key = (file.size, etag, String::new());
        let next = self.by_content.range(&key..).next();
        if let Some((_, _, equal)) = next.filter(|other| (other.0, other.1) == (file.size, etag)) {
            return Some(equal);
        }
        if earlier.is_some() || file.size < MIRROR_GUESS_BYTES_MIN {
            return None;
        }
        let named = (last_name(path).to_owned(), file.size, String::new());
        let namesakes = [self.by_name.range(..&named).next_back(), self.by_name.range(&named..).next()];
        let namesakes = namesakes.into_iter().flatten().filter(|other| other.0 == named.0);
        let neighbours = [self.by_content.range(..&key).next_back(), next].into_iter().flatten();
        nearest(file.size, namesakes.map(|(_, size, path)| (*size, path)))
            .or_else(|| nearest(file.size, neighbours.map(|(size, _, path)| (*size, path))))
    }
}

fn nearest<'a>(size: u64, files: impl Iterator<Item = (u64, &'a String)>) -> Option<&'a str> {
    let (difference, path) = files.map(|(other, path)| (other.abs_diff(size), path)).min()?;
    (difference <= size / 100 * MIRROR_BASE_SIZE_PERCENT).then_some(path.as_str())
}

fn last_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(mebibytes: u64, content: u8) -> FileState {
        FileState { size: mebibytes << 20, etag: Some(ContentHash([content; 32])), ..FileState::default() }
    }

    #[test]
    fn equal_content_comes_before_the_own_version_the_name_and_the_size() {
        let mut bases = Bases::default();
        bases.insert("v1/dump", &file(100, 1));
        bases.insert("video", &file(104, 2));
        bases.insert("lost", &FileState { is_lost: true, ..file(105, 3) });
        for (path, file, expected) in [
            ("video", file(100, 1), Some("v1/dump")),
            ("video", file(104, 2), None),
            ("video", file(100, 9), None),
            ("v2/dump", file(104, 9), Some("v1/dump")),
            ("next", file(105, 3), Some("video")),
            ("v2/dump", file(500, 9), None),
        ] {
            assert_eq!(bases.choose(path, &file), expected, "{path} {}", file.size);
        }
        bases.remove_within("v1");
        assert_eq!(bases.choose("v2/dump", &file(100, 1)), Some("video"));
    }

    #[test]
    fn the_smallest_file_is_forgotten_first() {
        let mut bases = Bases::default();
        for number in 0..=MIRROR_BASES_MAX as u64 {
            bases.insert(&number.to_string(), &file(number + 1, 1));
        }
        assert_eq!([bases.by_path.len(), bases.by_content.len(), bases.by_name.len()], [MIRROR_BASES_MAX; 3]);
        assert!(!bases.by_path.contains_key("0"));
    }
}
