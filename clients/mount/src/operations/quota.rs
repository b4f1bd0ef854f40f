//! Checks the quota before a `write` succeeds, because many programs ignore the errors of `close`.
//!
//! If the quota has 64 MiB to spare, the mount may write that much within a second without asking again. Nothing is
//! reserved, because a killed mount would keep its reservation. Each first-level directory is checked separately,
//! because it may be a bucket with its own quota. A quota further down is noticed only by the commit.

use std::collections::HashSet;

use fuser::Errno;
use hay_http_client::api::WriteCheckRequest;

use crate::FileSystem;
use crate::cache::open_file::OpenFile;
use crate::file_system::SpareQuota;
use crate::limits::{CHUNK_BYTES, CLAIM_AHEAD_BYTES_MAX, INLINE_APPEND_BYTES_MAX, SPARE_TTL, UNCHECKED_TIME};
use crate::server::Result;

/// The other drafts that a check includes. The server counts them against every quota of the path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    InTree,
    /// Those in the same first-level directory.
    InDirectory,
}

impl FileSystem {
    /// Fails unless the draft may have `size` bytes.
    pub(crate) async fn claim_quota(
        &self,
        number: u64,
        file: &mut OpenFile,
        size: u64,
        appends: bool,
    ) -> Result<()> {
        if size <= file.changes.claimed_size {
            return Ok(());
        }
        let top = self.top(number);
        let directory = self.inodes.lock().first_level_directory(number);
        if let Some(spare) = self.spare_quota.lock().get_mut(&top).filter(|spare| spare.expires > self.now())
            && spare.directories.as_ref().is_none_or(|checked| checked.contains(&directory))
            && let Some(left) = spare.bytes.checked_sub(size - file.changes.claimed_size)
        {
            spare.bytes = left;
            file.changes.claimed_size = size;
            return Ok(());
        }
        let ahead = size.saturating_sub(file.stored_size()).min(CLAIM_AHEAD_BYTES_MAX);
        match Box::pin(self.ask(number, file, size + ahead, appends, Others::InTree)).await {
            Err(Errno::EDQUOT) => {}
            result => return result,
        }
        // Chunks in flight may have counted twice.
        let draft = self.draft(file)?;
        match draft.wait_for_chunks().await {
            Ok(()) => draft.settle(),
            Err(_) => draft.rewind().await,
        }
        let result = Box::pin(self.ask(number, file, size, appends, Others::InTree)).await;
        if result == Err(Errno::EDQUOT) && Box::pin(self.has_own_quota(directory)).await {
            return Box::pin(self.ask(number, file, size, appends, Others::InDirectory)).await;
        }
        result
    }

    async fn has_own_quota(&self, directory: u64) -> bool {
        let Ok(path) = self.real_path(directory) else { return false };
        self.server.attempt(self.client().directory_quota(&path)).await.is_ok_and(|quota| quota.is_some())
    }

    async fn ask(
        &self,
        number: u64,
        file: &mut OpenFile,
        size: u64,
        append: bool,
        others: Others,
    ) -> Result<()> {
        // Only a draft that the spill file has in full can do without its upload at the commit.
        let local = file
            .draft
            .as_ref()
            .filter(|draft| !draft.extents.has_discarded() && draft.extents.stored().is_empty());
        // Otherwise the new bytes count twice for a moment, unless they are few.
        let added = size.saturating_sub(file.stored_size());
        let keeps_stored = append || (local.is_none() && file.stored_size() > 0);
        let in_upload = if keeps_stored && added > INLINE_APPEND_BYTES_MAX {
            added.saturating_sub(file.draft.as_ref().map_or(0, |draft| draft.uploaded_bytes()))
        } else {
            0
        };
        let request = WriteCheckRequest {
            path: self.real_path(number)?.absolute(),
            size,
            other_bytes: self.growth_of_others(number, others) + in_upload,
            uploaded_bytes: local.map_or(0, |draft| draft.uploaded_bytes()),
            append,
        };
        let directory = self.inodes.lock().first_level_directory(number);
        let unchecked = |time| SpareQuota { bytes: u64::MAX, expires: self.now() + time, directories: None };
        let spare = match self.server.attempt(self.client().check_write(&request)).await {
            Ok(result) => SpareQuota {
                bytes: result.spare_bytes,
                expires: self.now() + SPARE_TTL,
                directories: Some(HashSet::from([directory])),
            },
            Err(errno @ (Errno::EDQUOT | Errno::EACCES)) => return Err(errno),
            // Programs continue during an outage, and their commits are deferred.
            Err(Errno::EIO) => unchecked(UNCHECKED_TIME),
            Err(_) => unchecked(SPARE_TTL),
        };
        self.record_spare(self.top(number), spare);
        file.changes.claimed_size = size;
        Ok(())
    }

    fn record_spare(&self, top: u64, new: SpareQuota) {
        let mut trees = self.spare_quota.lock();
        trees.retain(|_, spare| spare.expires > self.now());
        // A further directory shares the tree's allowance, so that alternating writes need no more checks.
        if let Some(SpareQuota { bytes, directories: Some(checked), .. }) = trees.get_mut(&top)
            && let Some(further) = new.directories.as_ref().filter(|further| further.is_disjoint(checked))
        {
            checked.extend(further);
            *bytes = new.bytes.min(*bytes);
        } else {
            trees.insert(top, new);
        }
    }

    /// What the other drafts will add. Those that stream count on the server, except for a chunk.
    fn growth_of_others(&self, number: u64, scope: Others) -> u64 {
        let inodes = self.inodes.lock();
        let top = inodes.top(number);
        let others = inodes.open.iter().filter(|other| **other != number && inodes.top(**other) == top);
        let directory = inodes.first_level_directory(number);
        let drafts = others
            .filter(|other| scope == Others::InTree || inodes.first_level_directory(**other) == directory)
            .filter_map(|other| inodes.get(*other).ok())
            .filter(|inode| inode.is_dirty && !inode.is_removed);
        drafts
            .map(|inode| {
                inode.status.size.saturating_sub(inode.stored.as_ref().map_or(0, |node| node.size))
                    % CHUNK_BYTES
            })
            .sum()
    }
}
