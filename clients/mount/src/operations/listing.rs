//! Reads a directory, with one page of it in memory.

use std::collections::{HashMap, HashSet};

use fuser::Errno;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::model::EntryKind;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;

use crate::FileSystem;
use crate::cache::inodes::{CachedListing, Inodes, ROOT, Validity};
use crate::consistency::Caller;
use crate::file_system::Entry;
use crate::limits::{CACHED_LISTING_ENTRIES_MAX, METADATA_TTL};
use crate::operations::anchors::Anchor;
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
    /// Whether `opendir` has loaded the first page, and nothing has been read.
    is_preloaded: bool,
    /// The names so far, if the listing will be cached.
    cached: Option<Box<CachedListing>>,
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
                if let Some(cached) = &mut self.cached {
                    cached.names.push(name.clone());
                }
                self.items.push(Item::Stored(Box::new(node)));
            }
        }
        self.cached.take_if(|cached| cached.names.len() > CACHED_LISTING_ENTRIES_MAX);
    }
}

impl FileSystem {
    /// Verifies the directory, because the kernel retries no later request. If the caller is expected to read it,
    /// the request for the first page does that. May be cancelled.
    pub(crate) async fn open_directory(
        &self,
        caller: Caller,
        number: u64,
        expects_read: bool,
    ) -> Result<Listing> {
        let mut listing = Listing::default();
        self.check_names(Some(caller), number)?;
        if number == ROOT || !self.options.open_ttl.is_zero() || self.path(number).is_err() {
            return Ok(listing);
        }
        let verified = if expects_read {
            self.load_page(Some(caller), number, &mut listing).await
        } else {
            let _paths = self.paths.read().await;
            self.verify_directory(Some(caller), number).await
        };
        listing.is_preloaded = listing.is_started;
        match verified {
            Err(errno @ (Errno::ESTALE | Errno::EIO)) => Err(errno),
            // A directory that cannot be listed still serves as the start of paths.
            Ok(()) | Err(_) => Ok(listing),
        }
    }

    /// Passes entries to `add`, each with the offset of the next, until it returns false or a page ends.
    pub(crate) async fn read_directory(
        &self,
        number: u64,
        listing: &mut Listing,
        offset: u64,
        mut add: impl FnMut(u64, &str, Entry) -> bool,
    ) -> Result<()> {
        let changed_at = self.with_inode(number, |directory| directory.children_changed_at)?;
        let is_recent =
            changed_at < listing.validity.asked && self.now() < listing.validity.asked + METADATA_TTL;
        let is_preloaded = std::mem::take(&mut listing.is_preloaded) && is_recent;
        if (offset == 0 && !is_preloaded) || offset < listing.start {
            *listing = self.cached_listing(number).unwrap_or_default();
        }
        while !listing.is_started || (offset >= listing.end() && listing.next.is_some()) {
            self.load_page(None, number, listing).await?;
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

    /// Builds a listing from the inodes, if the kernel still has them all and no change is known.
    fn cached_listing(&self, number: u64) -> Option<Listing> {
        let inodes = self.inodes.lock();
        let directory = inodes.get(number).ok()?;
        let CachedListing { validity, names } = directory.listing.as_deref()?;
        let expires = validity.expires.min(validity.asked.saturating_add(self.options.open_ttl));
        if expires <= self.now() || validity.asked <= directory.children_changed_at {
            return None;
        }
        let items = dots(&inodes, number).ok()?.into();
        let mut listing = Listing { items, validity: *validity, is_started: true, ..Listing::default() };
        for name in names {
            let child = inodes.get(inodes.child(number, name)?).ok()?;
            listing.targets.extend(child.target.clone().map(|target| (name.clone(), target)));
            listing.items.push(Item::Stored(Box::new(Node { name: name.clone(), ..child.stored.clone()? })));
        }
        Some(listing)
    }

    async fn load_page(&self, caller: Option<Caller>, number: u64, listing: &mut Listing) -> Result<()> {
        if !listing.is_started {
            self.finisher.hurry(&self.path(number)?).await;
        }
        let _paths = self.paths.read().await;
        self.watch(number).await;
        let validity = self.validity(number);
        let mut items = Vec::new();
        if !listing.is_started {
            let inodes = self.inodes.lock();
            listing.unstored = inodes.unstored_children(number)?.into_iter().collect();
            let may_cache = !self.options.open_ttl.is_zero() && listing.unstored.is_empty();
            listing.cached = may_cache.then(|| Box::new(CachedListing { validity, names: Vec::new() }));
            items.extend(dots(&inodes, number)?);
            items.extend(listing.unstored.iter().cloned().map(Item::Unstored));
        }
        let after = listing.next.as_deref();
        let list = |anchor: Anchor| async move {
            self.server.call(|| self.client().list_nodes_in(&anchor.path, after, anchor.id.as_deref())).await
        };
        let page = self.in_directory(caller, number, list).await?;
        let page = page.map_err(|errno| self.detach_if_gone(number, errno))?;
        self.data.listed(&self.path(number)?, &page.nodes);
        listing.targets.clear();
        let mut nodes = Vec::with_capacity(page.nodes.len());
        for node in page.nodes {
            if matches!(node.kind, EntryKind::File | EntryKind::Directory) {
                nodes.push(node);
                continue;
            }
            let link = self.child_path(number, &node.name)?;
            match self.resolve(number, &link, None).await {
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
        if listing.next.is_none() {
            self.with_inode(number, |directory| directory.listing = listing.cached.take())?;
        }
        Ok(())
    }
}

fn dots(inodes: &Inodes, directory: u64) -> Result<[Item; 2]> {
    Ok([Item::Dot(".", directory), Item::Dot("..", inodes.get(directory)?.parent)])
}
