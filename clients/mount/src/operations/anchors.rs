//! Sends a request to the directory that an inode stands for, although the API takes paths.
//!
//! The server has no index from ids to paths. A request therefore names the id that it expects of the directory, as
//! an *anchor*, or compares the id in the response. If the id differs, the mount reads the change feed to its end,
//! and follows the renames to the new path. A rename of a directory by the mount itself waits for the requests in
//! flight.

use fuser::Errno;
use hay_common::model::EntryKind;
use hay_http_client::remote::RemotePath;

use crate::FileSystem;
use crate::cache::inodes::{Inode, ROOT};
use crate::consistency::Caller;
use crate::file_system::path_in;
use crate::limits::{OPTIONAL_REQUEST_TIMEOUT, RACE_ATTEMPTS_MAX};
use crate::server::{Result, is_gone};

/// Where the mount believes a directory to be. The server refuses the request if that path has another id.
#[derive(Clone)]
pub(crate) struct Anchor {
    pub path: RemotePath,
    /// `None` for a directory whose renames the mount does not follow.
    pub id: Option<String>,
}

impl Anchor {
    pub fn child(&self, name: &str) -> Result<RemotePath> {
        path_in(&self.path, name)
    }
}

enum Verified {
    Right,
    /// The inode now has the directory's new path, or the id of its successor.
    Corrected,
    Removed,
}

impl FileSystem {
    /// Refuses a caller that may have reached the inode through the old name of a directory. The path of a request
    /// must be computed before this check. A request without a caller comes from a descriptor, and follows renames.
    pub(crate) fn check_names(&self, caller: Option<Caller>, number: u64) -> Result<()> {
        let Some(caller) = caller else { return Ok(()) };
        let has_old_name = |inode: &Inode| inode.moved.is_some() && caller.arrived < inode.old_name_until;
        let inodes = self.inodes.lock();
        let mut doubtful = inodes.ancestry(number).filter(|(_, inode)| has_old_name(inode));
        if doubtful.all(|(above, _)| self.names.lock().trusts(caller, above)) {
            Ok(())
        } else {
            Err(Errno::ESTALE)
        }
    }

    pub(crate) fn trusts(&self, caller: Option<Caller>, number: u64) -> bool {
        caller.is_some_and(|caller| self.names.lock().trusts(caller, number))
    }

    fn anchor(&self, directory: u64) -> Result<Anchor> {
        let can_move = directory != ROOT && !self.options.is_snapshot();
        let id = self.with_inode(directory, |inode| inode.id())?.filter(|_| can_move);
        Ok(Anchor { path: self.path(directory)?, id })
    }

    /// Repeats `request` until its anchor is right. The inner result is that of the request, whose `ESTALE` then
    /// has another cause.
    pub(crate) async fn in_directory<T, F>(
        &self,
        caller: Option<Caller>,
        directory: u64,
        request: impl Fn(Anchor) -> F,
    ) -> Result<Result<T>>
    where
        F: Future<Output = Result<T>>,
    {
        let mut anchor = self.anchor(directory)?;
        for _ in 0..RACE_ATTEMPTS_MAX {
            self.check_names(caller, directory)?;
            let result = Box::pin(request(anchor.clone())).await;
            if !matches!(result, Err(Errno::ESTALE)) {
                return Ok(result);
            }
            match Box::pin(self.verify(directory, &anchor)).await? {
                Verified::Right => return Ok(result),
                Verified::Corrected => anchor = self.anchor(directory)?,
                Verified::Removed => anchor.id = None,
            }
        }
        Err(Errno::ESTALE)
    }

    /// Asks the server where a directory is, for a call that sends no request with an anchor.
    pub(crate) async fn verify_directory(&self, caller: Option<Caller>, directory: u64) -> Result<()> {
        // A directory that is lost or forgotten has no renames to follow.
        if let Ok(anchor) = self.anchor(directory) {
            Box::pin(self.verify(directory, &anchor)).await?;
        }
        self.check_names(caller, directory)
    }

    /// The same for a call on a file that only this mount has, which must also work during an outage.
    pub(crate) async fn verify_if_reachable(&self, caller: Option<Caller>, directory: u64) -> Result<()> {
        let _ = tokio::time::timeout(OPTIONAL_REQUEST_TIMEOUT, self.verify_directory(None, directory)).await;
        self.check_names(caller, directory)
    }

    /// Returns whether an inode has left `path` together with its directory.
    pub(crate) async fn has_directory_moved(&self, number: u64, path: &RemotePath) -> Result<bool> {
        self.verify_directory(None, self.with_inode(number, |inode| inode.parent)?).await?;
        Ok(self.path(number)? != *path)
    }

    async fn verify(&self, directory: u64, anchor: &Anchor) -> Result<Verified> {
        let Some(id) = &anchor.id else { return Ok(Verified::Right) };
        let validity = self.validity(directory);
        let found = self.server.call(|| self.client().node(&anchor.path)).await;
        match &found {
            Ok(node) if node.id == *id => return Ok(Verified::Right),
            // The caller may still have access to an entry in it.
            Err(Errno::EACCES) => return Ok(Verified::Removed),
            Err(errno) if !is_gone(*errno) => return Err(*errno),
            Ok(_) | Err(_) => {}
        }
        if self.has_moved(directory, &anchor.path).await? {
            return Ok(Verified::Corrected);
        }
        match found {
            // S3 removes a directory with its last object, and creates it again with the next.
            Ok(node) if node.kind != EntryKind::File => {
                self.with_inode(directory, |inode| inode.update(&node, validity))?;
                Ok(Verified::Corrected)
            }
            Err(Errno::ENOENT) => Ok(Verified::Removed),
            Ok(_) | Err(_) => Err(self.detach_if_gone(directory, Errno::ENOTDIR)),
        }
    }
}
