//! Predicts the next small files of a program that opens them in listing order.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use hay_common::ids::ContentHash;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;
use lru::LruCache;

use super::limits::{BATCH_BYTES_MAX, BATCH_FILES_MAX, BLOCK_BYTES, LISTED_FILES_MAX};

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
    files: BTreeMap<String, SmallFile>,
    /// The name after the one that was opened last.
    expected: Option<String>,
    /// The number of consecutive opens that had the expected name.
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
        let before = directory.files.len();
        let small = nodes.iter().filter_map(|node| Some((node.name.clone(), SmallFile::of(node)?)));
        directory.files.extend(small.take(LISTED_FILES_MAX - before));
        self.files += directory.files.len() - before;
        while self.files > LISTED_FILES_MAX
            && let Some((_, evicted)) = self.directories.pop_lru()
        {
            self.files -= evicted.files.len();
        }
        if !directory.files.is_empty() {
            self.directories.put(key, directory);
        }
    }

    /// Notes an open, and returns the files to read ahead, if any.
    pub fn opened(&mut self, path: &RemotePath) -> Option<Vec<(RemotePath, SmallFile)>> {
        let name = path.name().ok()?;
        let parent = path.as_str().strip_suffix(name)?;
        let Directory { files, expected, streak, ahead } = self.directories.get_mut(parent)?;
        files.get(name)?;
        (*streak, *ahead) = match expected.as_deref() == Some(name) {
            true => (*streak + 1, ahead.saturating_sub(1)),
            false => (0, 0),
        };
        let following = files.range::<str, _>((Excluded(name), Unbounded));
        *expected = following.clone().next().map(|(next, _)| next.clone());
        let window = (*streak * GROWTH).min(BATCH_FILES_MAX);
        if *streak < 2 || *ahead > window / 2 {
            return None;
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (next, file) in following.take(window).skip(*ahead) {
            bytes += file.size;
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            batch.push((RemotePath::parse(&format!("{parent}{next}")).ok()?, *file));
        }
        *ahead += batch.len();
        (!batch.is_empty()).then_some(batch)
    }
}
