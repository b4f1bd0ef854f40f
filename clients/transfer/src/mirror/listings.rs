//! Lists the paths of a round in both stores.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_transfer_types::Error;

use super::site::Site;
use crate::plan::filter::Filter;
use crate::plan::sync::{FileState, Node, SkippedKind, Tree, insert, name};
use crate::store::entries::relative_to;
use crate::store::lost;

/// The same parts of both directories.
#[derive(Default)]
pub struct Listings {
    pub source: Tree,
    pub target: Tree,
    /// The source's files that are known only from the change feed. The target may have them too.
    pub unlisted: BTreeSet<String>,
}

impl Listings {
    pub async fn of_everything(source: &Site, target: &Site, filter: &Filter) -> Result<Self, Error> {
        let mut listings = Self::default();
        let (exists, _) = tokio::try_join!(
            list(source, "", filter, &mut listings.source),
            list(target, "", filter, &mut listings.target),
        )?;
        if !exists {
            return Err(source.missing());
        }
        listings.mark_lost(target).await?;
        Ok(listings)
    }

    /// Marks the target's files that must be sent again although their ETags are right.
    pub async fn mark_lost(&mut self, target: &Site) -> Result<(), Error> {
        for path in lost::relative_paths(&target.client, &target.root).await? {
            if let Some(Node::File(file)) = self.target.get_mut(&path) {
                file.is_lost = true;
            }
        }
        Ok(())
    }

    /// Lists the file and the directory at `path`, which has no trailing slash. S3 clients can store both.
    pub async fn of_path(
        source: &Site,
        target: &Site,
        filter: &Filter,
        path: &str,
        has_directory: bool,
    ) -> Result<Self, Error> {
        let found = tokio::try_join!(look_up(source, path), look_up(target, path))?;
        let has_directory = has_directory || [found.0, found.1].contains(&Some(Node::Directory));
        let complete = async |site: &Site, found: Option<Node>| {
            let mut tree = Tree::new();
            tree.extend(found.filter(|node| *node != Node::Directory).map(|node| (path.to_owned(), node)));
            let directory = format!("{path}/");
            let may_be_directory = has_directory && matches!(found, Some(Node::File(_) | Node::Directory));
            if may_be_directory && list(site, &directory, filter, &mut tree).await? {
                tree.insert(directory, Node::Directory);
            }
            Ok::<_, Error>(tree)
        };
        let (source, target) = tokio::try_join!(complete(source, found.0), complete(target, found.1))?;
        Ok(Self { source, target, unlisted: BTreeSet::new() })
    }

    pub fn merge(&mut self, other: Self) -> Result<(), Error> {
        other.source.into_iter().try_for_each(|(path, node)| insert(&mut self.source, path, node))?;
        other.target.into_iter().try_for_each(|(path, node)| insert(&mut self.target, path, node))
    }
}

/// Lists one site's whole directory.
pub async fn list_site(site: &Site, filter: &Filter) -> Result<Tree, Error> {
    let mut tree = Tree::new();
    let exists = list(site, "", filter, &mut tree).await?;
    if exists { Ok(tree) } else { Err(site.missing()) }
}

/// Adds the contents of a directory to `tree`. Returns whether the directory exists.
async fn list(site: &Site, directory: &str, filter: &Filter, tree: &mut Tree) -> Result<bool, Error> {
    let directory = site.path(directory)?;
    let mut after = None;
    loop {
        let page = site.client.list_with_metadata(&directory, true, after.as_deref()).await;
        let page = match after {
            None => site.found(page)?,
            Some(_) => Some(page.map_err(|error| site.error(error))?),
        };
        let Some(page) = page else { return Ok(false) };
        for entry in page.entries {
            let relative = relative_to(&site.root, &entry).map(str::to_owned).ok_or_else(|| {
                Error::local(format!("the server listed {:?}, which is outside {}", entry.path, site.label))
            })?;
            let node = node_of(&entry.into());
            let parent = name(&relative).rsplit_once('/').map(|(parent, _)| parent);
            if !parent.is_some_and(|parent| filter.excludes(parent, true)) {
                let key = if node == Node::Directory { relative } else { name(&relative).to_owned() };
                insert(tree, key, node)?;
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(true);
        }
    }
}

/// The entry at `path`. Of a file and a directory with that name, it is the file.
pub async fn look_up(site: &Site, path: &str) -> Result<Option<Node>, Error> {
    let found = stat(site, path).await?;
    if found != Some(Node::Directory) {
        return Ok(found);
    }
    let (parent, last) = path.rsplit_once('/').unwrap_or(("", path));
    let first =
        site.found(site.client.first_entry(&site.path(parent)?.as_directory(), last).await)?.flatten();
    let file = first.filter(|entry| entry.name == last && entry.kind == EntryKind::File);
    Ok(file.map(|entry| node_of(&entry.into())).or(found))
}

/// Like [`look_up`], but prefers the directory.
pub async fn stat(site: &Site, path: &str) -> Result<Option<Node>, Error> {
    let resolved = site.client.resolve_node(&site.path(path)?).await;
    if resolved
        .as_ref()
        .is_err_and(|error| matches!(error.code(), Some(ErrorCode::LinkRevoked | ErrorCode::LinkDangling)))
    {
        return Ok(Some(Node::Skipped(SkippedKind::Link)));
    }
    Ok(match site.found(resolved)? {
        None => None,
        Some((_, Some(_))) => Some(Node::Skipped(SkippedKind::Link)),
        // Only the root of a tree has no id.
        Some((node, None)) if node.id.is_empty() => Some(Node::Skipped(SkippedKind::Namespace)),
        Some((node, None)) => Some(node_of(&node)),
    })
}

fn node_of(entry: &hay_http_client::Node) -> Node {
    match entry.kind {
        EntryKind::Directory => Node::Directory,
        EntryKind::Symlink => Node::Skipped(SkippedKind::Link),
        EntryKind::Mount => Node::Skipped(SkippedKind::Namespace),
        EntryKind::File => {
            let mut hasher = DefaultHasher::new();
            entry.attributes.content_type.as_deref().unwrap_or("application/octet-stream").hash(&mut hasher);
            entry.attributes.metadata.hash(&mut hasher);
            Node::File(FileState {
                size: entry.size,
                etag: entry.etag,
                is_revocable: entry.is_revocable,
                metadata_hash: hasher.finish(),
                ..FileState::default()
            })
        }
    }
}
