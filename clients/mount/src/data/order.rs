//! Predicts the next small files of a program that opens them by name, as `tar` does, or by inode number, as `cp` does.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use hay_common::ids::ContentHash;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;
use lru::LruCache;

use super::limits::{BATCH_BYTES_MAX, BATCH_FILES_MAX, BLOCK_BYTES, LISTED_FILES_MAX};
use crate::status::inode_number;

/// Each open in order reads this many more files ahead.
const GROWTH: usize = 4;

/// The content of a file that fits a batch, as it was last seen. The ETag is usually the hash of its only chunk,
/// so it predicts whether the file is cached. It never selects the data that a read returns.
#[derive(Debug, Clone, Copy)]
pub(super) struct SmallFile {
    pub etag: ContentHash,
    pub size: u64,
}

impl SmallFile {
    pub fn of(node: &Node) -> Option<Self> {
        let etag = node.etag.filter(|_| (1..=BLOCK_BYTES).contains(&node.size))?;
        Some(Self { etag, size: node.size })
    }
}

pub(super) struct ListingOrder {
    directories: LruCache<String, Directory>,
    files: usize,
}

#[derive(Default)]
struct Directory {
    by_name: Order<String>,
    by_number: Order<u64>,
}

struct Listed {
    name: String,
    number: u64,
    file: SmallFile,
}

/// The files of a directory, sorted by a key, and how far a program has followed that order.
#[derive(Default)]
struct Order<K> {
    files: BTreeMap<K, Arc<Listed>>,
    /// The key after the one that was opened last.
    expected: Option<K>,
    /// The number of consecutive opens that had the expected key.
    streak: usize,
    /// How many of the following files have been predicted already.
    ahead: usize,
}

impl ListingOrder {
    pub fn new() -> Self {
        Self { directories: LruCache::unbounded(), files: 0 }
    }

    pub fn listed(&mut self, path: &RemotePath, nodes: &[Node]) {
        let key = path.as_directory().as_str().to_owned();
        let mut directory = self.directories.pop(&key).unwrap_or_default();
        let before = directory.by_name.files.len();
        let small = nodes.iter().filter_map(|node| Some((node, SmallFile::of(node)?)));
        for (node, file) in small.take(LISTED_FILES_MAX - before) {
            let listed = Arc::new(Listed { name: node.name.clone(), number: inode_number(&node.id), file });
            if let Some(replaced) = directory.by_name.files.insert(node.name.clone(), listed.clone()) {
                directory.by_number.files.remove(&replaced.number);
            }
            directory.by_number.files.insert(listed.number, listed);
        }
        self.files += directory.by_name.files.len() - before;
        while self.files > LISTED_FILES_MAX
            && let Some((_, evicted)) = self.directories.pop_lru()
        {
            self.files -= evicted.by_name.files.len();
        }
        if !directory.by_name.files.is_empty() {
            self.directories.put(key, directory);
        }
    }

    /// Notes an open, and returns the files to read ahead, if any.
    pub fn opened(&mut self, path: &RemotePath) -> Option<Vec<(RemotePath, SmallFile)>> {
        let name = path.name().ok()?;
        let parent = path.as_str().strip_suffix(name)?;
        let Directory { by_name, by_number } = self.directories.get_mut(parent)?;
        let opened = by_name.files.get(name)?.clone();
        let predicted = by_name.opened(&opened.name).or(by_number.opened(&opened.number))?;
        let with_path =
            |next: &Listed| Some((RemotePath::parse(&format!("{parent}{}", next.name)).ok()?, next.file));
        predicted.into_iter().map(with_path).collect()
    }
}

impl<K: Ord + Clone> Order<K> {
    fn opened(&mut self, key: &K) -> Option<Vec<&Listed>> {
        let is_expected = self.expected.as_ref() == Some(key);
        self.streak = if is_expected { self.streak + 1 } else { 0 };
        self.ahead = if is_expected { self.ahead.saturating_sub(1) } else { 0 };
        let following = self.files.range((Excluded(key), Unbounded));
        self.expected = following.clone().next().map(|(next, _)| next.clone());
        let window = (self.streak * GROWTH).min(BATCH_FILES_MAX);
        if self.streak < 2 || self.ahead > window / 2 {
            return None;
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (_, next) in following.take(window).skip(self.ahead) {
            bytes += next.file.size;
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            batch.push(next.as_ref());
        }
        self.ahead += batch.len();
        (!batch.is_empty()).then_some(batch)
    }
}
