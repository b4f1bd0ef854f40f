//! Reads a directory, with one page of it in memory.

use std::collections::{HashMap, HashSet};

use fuser::Errno;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::model::EntryKind;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;

use crate::FileSystem;
use crate::cache::inodes::Validity;
use crate::file_system::Entry;
use crate::server::Result;

enum Item {
    /// `.` or `..`, with its inode.
    Dot(&'static str, u64),
    Unstored(String),
    Stored(Box<Node>),
}

/// The position of an open directory.
#[derive(Default)]
pub(crate) struct Listing {
    items: Vec<Item>,
    /// The offset of the first item.
    start: u64,
    validity: Validity,
    next: Option<String>,
    is_started: bool,
    /// Files that were listed before their first commit.
    unstored: HashSet<String>,
    /// Files for which a later page may have a directory of the same name.
    deferred: Vec<Node>,
    /// The real paths of the page's links and shared namespaces.
    targets: HashMap<String, RemotePath>,
}

impl Listing {
    fn end(&self) -> u64 {
        self.start + self.items.len() as u64
    }

    /// Adds a page. S3 can store names that no path can hold, and a file and a directory under one name.
    fn extend(&mut self, mut nodes: Vec<Node>) {
        nodes.splice(0..0, std::mem::take(&mut self.deferred));
        let directories = nodes.iter().filter(|node| node.kind != EntryKind::File);
        let directories: HashSet<String> = directories.map(|node| node.name.clone()).collect();
        for node in nodes {
            let (name, is_file) = (&node.name, node.kind == EntryKind::File);
            let is_valid = !matches!(name.as_str(), "" | "." | "..")
                && name.len() <= SEGMENT_BYTES_MAX
                && !name.contains(['/', '\0']);
            if !is_valid || self.unstored.contains(name) || (is_file && directories.contains(name)) {
                continue;
            }
            let rest = self.next.as_ref().and_then(|next| next.strip_prefix(name.as_str()));
            if is_file && rest.is_some_and(|rest| rest < "/") {
                self.deferred.push(node);
            } else {
                self.items.push(Item::Stored(Box::new(node)));
            }
        }
    }
}

impl FileSystem {
    /// Passes entries to `add`, each with the offset of the next, until it returns false or a page ends.
    pub(crate) async fn read_directory(
        &self,
        number: u64,
        listing: &mut Listing,
        offset: u64,
        mut add: impl FnMut(u64, &str, Entry) -> bool,
    ) -> Result<()> {
        if offset == 0 || offset < listing.start {
            *listing = Listing::default();
            self.finisher.hurry(&self.path(number)?).await;
        }
        while !listing.is_started || (offset >= listing.end() && listing.next.is_some()) {
            self.load_page(number, listing).await?;
        }
        let mut inodes = self.inodes.lock();
        let skipped = offset.saturating_sub(listing.start) as usize;
        for (item, next) in listing.items.iter().zip(listing.start + 1..).skip(skipped) {
            let (name, child) = match item {
                Item::Dot(name, directory) => (*name, Some(*directory)),
                Item::Unstored(name) => (name.as_str(), inodes.child(number, name)),
                Item::Stored(node) => (
                    node.name.as_str(),
                    Some(inodes.observe_child(number, &node.name, node, listing.validity)?),
                ),
            };
            let Some(child) = child else { continue };
            if let Some(target) = listing.targets.get(name) {
                inodes.set_target(child, Some(target.clone()));
            }
            let is_added = add(next, name, self.reference(&mut inodes, child)?);
            // The kernel counts no reference for the dots.
            if !is_added || matches!(item, Item::Dot(..)) {
                inodes.forget(child, 1);
            }
            if !is_added {
                break;
            }
        }
        Ok(())
    }

    async fn load_page(&self, number: u64, listing: &mut Listing) -> Result<()> {
        let _paths = self.paths.read().await;
        self.watch(number).await;
        let (path, validity) = (self.path(number)?, self.validity());
        let mut items = Vec::new();
        if !listing.is_started {
            let inodes = self.inodes.lock();
            listing.unstored = inodes.unstored_children(number)?.into_iter().collect();
            items.extend([Item::Dot(".", number), Item::Dot("..", inodes.get(number)?.parent)]);
            items.extend(listing.unstored.iter().cloned().map(Item::Unstored));
        }
        let after = listing.next.as_deref();
        let page = self.server.call(|| self.client().list_nodes(&path, after)).await;
        let page = page.map_err(|errno| self.detach_if_gone(number, errno))?;
        self.data.listed(&path, &page.nodes);
        listing.targets.clear();
        let mut nodes = Vec::with_capacity(page.nodes.len());
        for node in page.nodes {
            if matches!(node.kind, EntryKind::File | EntryKind::Directory) {
                nodes.push(node);
                continue;
            }
            let link = self.child_path(number, &node.name)?;
            match self.resolve(number, &link).await {
                Ok((found, target)) => {
                    listing.targets.extend(target.map(|target| (node.name.clone(), target)));
                    nodes.push(Node { name: node.name, ..found });
                }
                Err(Errno::ENOENT | Errno::EACCES) => {}
                Err(errno) => return Err(errno),
            }
        }
        listing.start = listing.end();
        (listing.items, listing.next, listing.validity, listing.is_started) =
            (items, page.next, validity, true);
        listing.extend(nodes);
        Ok(())
    }
}
