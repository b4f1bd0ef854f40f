//! Where the inodes are on the server, after other clients' renames and behind links. This module does no I/O.

use std::time::Duration;

use fuser::Errno;
use hay_http_client::remote::RemotePath;

use super::inodes::{Inode, Inodes, ROOT};
use crate::server::Result;

impl Inodes {
    /// An inode and the directories above it.
    pub fn ancestry(&self, number: u64) -> impl Iterator<Item = (u64, &Inode)> {
        let with_inode = |number| Some((number, self.get(number).ok()?));
        std::iter::successors(with_inode(number), move |(number, inode)| {
            with_inode(inode.parent).filter(|_| *number != ROOT)
        })
    }

    /// The nearest link or shared namespace that contains the inode, or else the root.
    pub fn top(&self, number: u64) -> u64 {
        self.ancestry(number).find(|(_, inode)| inode.target.is_some()).map_or(ROOT, |(top, _)| top)
    }

    /// The directory directly below [`Self::top`] that contains a file, such as its bucket, or else the top.
    pub fn first_level_directory(&self, file: u64) -> u64 {
        let top = self.top(file);
        let below_top = self.ancestry(file).map(|(number, _)| number).take_while(|number| *number != top);
        below_top.skip(1).last().unwrap_or(top)
    }

    /// The last known path. A directory's ends in a slash.
    pub fn location(&self, root: &RemotePath, number: u64) -> Result<RemotePath> {
        self.location_from(root, number, |inode| inode.moved.as_ref())
    }

    /// The path by which the kernel knows the inode, whatever has moved since.
    pub fn named_location(&self, root: &RemotePath, number: u64) -> Result<RemotePath> {
        self.location_from(root, number, |_| None)
    }

    fn location_from(
        &self,
        root: &RemotePath,
        number: u64,
        moved: fn(&Inode) -> Option<&RemotePath>,
    ) -> Result<RemotePath> {
        let mut pieces = Vec::new();
        for (number, inode) in self.ancestry(number) {
            if let Some(start) = moved(inode).or((number == ROOT).then_some(root)) {
                pieces.push(start.as_str());
                return RemotePath::parse(&pieces.into_iter().rev().collect::<String>())
                    .map_err(|_| Errno::EINVAL);
            }
            pieces.extend(inode.status.is_directory().then_some("/"));
            pieces.push(&inode.name);
        }
        Err(Errno::ESTALE)
    }

    /// The location without links.
    pub fn real_location(&self, root: &RemotePath, number: u64) -> Result<RemotePath> {
        let path = self.location(root, number)?;
        let top = self.top(number);
        let Some(target) = &self.get(top)?.target else { return Ok(path) };
        Ok(rebase(&path, &self.location(root, top)?, target).unwrap_or(path))
    }

    /// Whether a directory, or one above it, has left its name for an unknown place.
    pub fn is_lost_directory(&self, number: u64) -> bool {
        let mut below_move = self.ancestry(number).take_while(|(_, inode)| inode.moved.is_none());
        self.get(number).is_ok_and(|inode| inode.status.is_directory())
            && below_move.any(|(_, inode)| inode.is_detached)
    }

    /// Whether the kernel probably has an entry for a name, even one that has expired.
    pub fn is_name_known(&self, parent: u64, name: &str) -> bool {
        let mut displaced = self.displaced.iter().filter_map(|number| self.get(*number).ok());
        self.child(parent, name).is_some()
            || displaced.any(|inode| inode.parent == parent && inode.name == name && !inode.is_removed)
    }

    /// Makes an inode the top of another tree.
    pub fn set_target(&mut self, number: u64, target: Option<RemotePath>) {
        if let Ok(inode) = self.get_mut(number)
            && inode.target != target
        {
            inode.target = target;
            inode.expires = Duration::ZERO;
        }
    }

    /// Lets open files and directories follow the rename of the entry `id`. A rename by this mount finds nothing.
    /// Returns the directories that have left the name by which the kernel knows them.
    pub fn follow_rename(
        &mut self,
        root: &RemotePath,
        id: &str,
        from: &RemotePath,
        to: &RemotePath,
    ) -> Vec<u64> {
        let named = from.as_str().strip_prefix(root.as_str()).and_then(|relative| {
            relative.split_terminator('/').try_fold(ROOT, |parent, name| self.child(parent, name))
        });
        let mut candidates: Vec<u64> =
            self.displaced.iter().chain(&self.open).copied().chain(named).collect();
        candidates.retain(|number| *number != ROOT);
        let mut directories = Vec::new();
        for number in candidates {
            let Ok(inode) = self.get(number) else { continue };
            let has_id = inode.stored.as_ref().is_some_and(|node| node.id == id);
            let destination = match &inode.moved {
                Some(moved) if has_id || from.is_directory() => rebase(moved, from, to),
                None if has_id && self.location(root, number).as_ref() == Ok(from) => Some(to.clone()),
                _ => None,
            };
            if destination.is_some() && (inode.handles > 0 || inode.status.is_directory()) {
                if inode.status.is_directory()
                    && inode.moved.is_none()
                    && let Ok(directory) = self.get_mut(number)
                {
                    directory.old_name_until = Duration::MAX;
                    directories.push(number);
                }
                self.move_to(root, number, destination);
            }
        }
        directories
    }

    fn move_to(&mut self, root: &RemotePath, number: u64, destination: Option<RemotePath>) {
        let Ok(inode) = self.get_mut(number) else { return };
        inode.moved = None;
        let is_back = !inode.is_detached && self.location(root, number).ok() == destination;
        if !is_back && let Ok(inode) = self.get_mut(number) {
            inode.moved = destination;
            self.displaced.insert(number);
        }
    }
}

/// Returns what `path` becomes if `from` is replaced by `to`, provided that it is at or below `from`.
pub fn rebase(path: &RemotePath, from: &RemotePath, to: &RemotePath) -> Option<RemotePath> {
    let rest =
        path.as_str().strip_prefix(from.as_str()).filter(|rest| rest.is_empty() || from.is_directory())?;
    RemotePath::parse(&[to.as_str(), rest].concat()).ok()
}
