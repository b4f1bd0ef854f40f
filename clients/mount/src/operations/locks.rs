//! `flock` and `fcntl` locks, as leases on the server. As in NFS, a lock shows the current version of its file, and
//! an unlock commits it.

use std::ops::Range;

use fuser::Errno;
use hay_common::ids::EntryId;
use hay_common::limits::LOCK_RANGES_MAX;
use hay_http_client::api::{LockRange, LockRequest};

use crate::FileSystem;
use crate::cache::leases::{Lease, LockKey};
use crate::limits::{OPTIONAL_REQUEST_TIMEOUT, RACE_ATTEMPTS_MAX};
use crate::server::{Result, is_gone};
use crate::version::Version;

/// The byte that stands for `flock`. It is beyond those of `fcntl`, because the two kinds do not conflict.
pub const FLOCK_RANGE: Range<u64> = 1 << 63..(1 << 63) + 1;

#[derive(Clone)]
pub struct LockChange {
    pub key: LockKey,
    pub descriptor: u64,
    pub range: Range<u64>,
    /// `None` unlocks.
    pub is_exclusive: Option<bool>,
}

impl FileSystem {
    /// Fails with `EAGAIN` if another owner has a conflicting lock.
    pub(crate) async fn change_lock(&self, change: &LockChange) -> Result<()> {
        let (number, _) = change.key;
        let held = self.leases.lock().get(&change.key).cloned();
        let mut committed = Ok(());
        match (&held, change.is_exclusive) {
            (None, None) => return Ok(()),
            (Some(lease), None | Some(false)) if lease.is_exclusive() => {
                committed = self.commit_for_unlock(number).await
            }
            _ => {}
        }
        let id = match held {
            Some(lease) => lease.id.0,
            None => self.lockable_id(number).await?,
        };
        let locking = self.with_inode(number, |inode| inode.locking.clone())?.lock_owned().await;
        let old = self.lease_of(change.key, id);
        let mut lease = old.clone();
        lease.set(change.range.clone(), change.is_exclusive, change.descriptor);
        if lease.ranges.is_empty() {
            return self.end_lease(change.key, old, committed).await;
        }
        committed?;
        if lease.is_lost {
            return Err(Errno::ENOLCK);
        }
        self.store_lease(change.key, lease).await?;
        drop(locking);
        if change.is_exclusive.is_some()
            && let Err(errno) = self.show_current(number).await
        {
            let _ = Box::pin(self.undo_lock(change, &old)).await;
            // The record of a failed commit must not present the undone lease after a crash.
            let _ = Box::pin(self.update_record(number)).await;
            return Err(errno);
        }
        Ok(())
    }

    /// A lock whose call failed has protected no write, so nothing is committed.
    async fn undo_lock(&self, change: &LockChange, before: &Lease) -> Result<()> {
        let (number, _) = change.key;
        let _locking = self.with_inode(number, |inode| inode.locking.clone())?.lock_owned().await;
        let Some(granted) = self.leases.lock().get(&change.key).cloned() else { return Ok(()) };
        let mut lease = granted.clone();
        lease.undo(&change.range, before);
        if lease.ranges.is_empty() {
            return self.end_lease(change.key, granted, Ok(())).await;
        }
        if lease.ranges.len() > LOCK_RANGES_MAX {
            return Err(Errno::ENOLCK);
        }
        self.shrink_lease(change.key, lease).await
    }

    /// Returns a lock that would prevent the change.
    pub(crate) async fn test_lock(&self, change: &LockChange) -> Result<Option<LockRange>> {
        let (number, _) = change.key;
        let id = self.lockable_id(number).await?;
        let _locking = self.with_inode(number, |inode| inode.locking.clone())?.lock_owned().await;
        let mut lease = self.lease_of(change.key, id);
        lease.set(change.range.clone(), change.is_exclusive, change.descriptor);
        self.send_lease(number, &lease, true).await
    }

    /// Releases the locks whose owner and descriptor `selects` accepts.
    pub(crate) async fn unlock(&self, number: u64, selects: impl Fn(u64, u64) -> bool) {
        if self.leases.lock().is_empty() {
            return;
        }
        let keys: Vec<LockKey> = {
            let leases = self.leases.lock();
            leases
                .range((number, 0)..=(number, u64::MAX))
                .filter(|((_, owner), lease)| {
                    !lease.ranges_of(|descriptor| selects(*owner, descriptor)).is_empty()
                })
                .map(|(key, _)| *key)
                .collect()
        };
        for key in keys {
            let _ = Box::pin(self.unlock_owner(key, |descriptor| selects(key.1, descriptor))).await;
        }
    }

    async fn unlock_owner(&self, key: LockKey, selects: impl Fn(u64) -> bool) -> Result<()> {
        let (number, _) = key;
        let is_exclusive = self.leases.lock().get(&key).is_some_and(Lease::is_exclusive);
        let committed = if is_exclusive { self.commit_for_unlock(number).await } else { Ok(()) };
        let _locking = self.with_inode(number, |inode| inode.locking.clone())?.lock_owned().await;
        // Another descriptor may have taken over some ranges meanwhile.
        let Some(old) = self.leases.lock().get(&key).cloned() else { return Ok(()) };
        let closed = old.ranges_of(selects);
        let mut lease = old.clone();
        for range in &closed {
            lease.set(range.clone(), None, 0);
        }
        let Some((_, &remaining)) = lease.descriptors.first_range_value() else {
            return self.end_lease(key, old, committed).await;
        };
        // Ranges that cannot be released now end with a descriptor that is still open.
        if committed.is_err() || lease.ranges.len() > LOCK_RANGES_MAX {
            lease = old;
            lease.descriptors.extend(closed.into_iter().map(|range| (range, remaining)));
        }
        self.shrink_lease(key, lease).await
    }

    /// If the request fails, the next renewal releases the ranges.
    async fn shrink_lease(&self, key: LockKey, lease: Lease) -> Result<()> {
        self.leases.lock().insert(key, lease.clone());
        if lease.is_lost { Ok(()) } else { self.store_lease(key, lease).await }
    }

    pub(crate) async fn end_leases(&self) {
        let leases = self.leases.lock().clone();
        futures::future::join_all(leases.into_iter().map(|(key, lease)| self.end_lease(key, lease, Ok(()))))
            .await;
    }

    pub(crate) async fn renew_lease(&self, key: LockKey) -> Result<()> {
        let _locking = self.with_inode(key.0, |inode| inode.locking.clone())?.lock_owned().await;
        let Some(lease) = self.leases.lock().get(&key).filter(|lease| !lease.is_lost).cloned() else {
            return Ok(());
        };
        let renewal = tokio::time::timeout(OPTIONAL_REQUEST_TIMEOUT, self.store_lease(key, lease));
        let result = renewal.await.map_err(|_| Errno::EIO)?;
        if result == Err(Errno::EAGAIN) {
            self.mark_lost(key);
        }
        result
    }

    fn lease_of(&self, key: LockKey, id: String) -> Lease {
        let held = self.leases.lock().get(&key).cloned();
        held.unwrap_or_else(|| Lease { id: (id, self.client().random().u128() as u64), ..Lease::default() })
    }

    async fn commit_for_unlock(&self, number: u64) -> Result<()> {
        let file = self.file(number)?.read_owned().await;
        if file.changes.has_failed {
            return Err(Errno::EIO);
        }
        let has_changes = !file.stays_empty();
        drop(file);
        if has_changes { self.sync(number).await } else { Ok(()) }
    }

    async fn store_lease(&self, key: LockKey, lease: Lease) -> Result<()> {
        let asked = self.now();
        let sequence = lease.sequence + 1;
        self.leases.lock().entry(key).and_modify(|held| held.sequence = sequence);
        match self.send_lease(key.0, &lease, false).await {
            Ok(None) => {
                self.leases.lock().insert(key, Lease { sequence, renewed_at: asked, ..lease });
                Ok(())
            }
            Ok(Some(_)) => Err(Errno::EAGAIN),
            Err(Errno::EIO) => Err(Errno::EIO),
            Err(errno) => {
                if errno == Errno::ESTALE {
                    self.mark_lost(key);
                }
                // Programs take `EACCES` for a lock that is held, and would wait.
                Err(Errno::ENOLCK)
            }
        }
    }

    fn mark_lost(&self, key: LockKey) {
        tracing::error!(
            path = self.path(key.0).map(|path| path.display()).ok(),
            "lock lost to another client"
        );
        self.leases.lock().entry(key).and_modify(|held| held.is_lost = true);
    }

    /// After a failed commit, the lease is left to expire, so that the deferred commit can still present it.
    async fn end_lease(&self, key: LockKey, mut lease: Lease, committed: Result<()>) -> Result<()> {
        let (number, _) = key;
        if committed.is_err() || lease.is_lost {
            self.bind_drafts(number, &lease);
        }
        if self.leases.lock().remove(&key).is_some() && committed.is_ok() {
            let request = LockRequest { ranges: Vec::new(), ..self.lock_request(number, &lease)? };
            if self.server.attempt(self.client().set_locks(&request)).await == Err(Errno::ESTALE) {
                lease.is_lost = true;
                self.bind_drafts(number, &lease);
            }
            self.unlocked.notify_waiters();
        }
        committed
    }

    fn lock_request(&self, number: u64, lease: &Lease) -> Result<LockRequest> {
        let (id, holder) = lease.id.clone();
        let path = self.real_path(number)?.absolute();
        let removed = self.with_inode(number, |inode| inode.is_removed)?;
        Ok(LockRequest {
            path,
            id,
            holder,
            sequence: lease.sequence,
            ranges: lease.to_json(),
            removed,
            dry_run: false,
        })
    }

    async fn send_lease(&self, number: u64, lease: &Lease, dry_run: bool) -> Result<Option<LockRange>> {
        let mut is_removed = false;
        for _ in 0..RACE_ATTEMPTS_MAX {
            let path = self.path(number)?;
            let mut request = LockRequest { dry_run, ..self.lock_request(number, lease)? };
            request.removed |= is_removed;
            match self.server.call(|| self.client().set_locks(&request)).await {
                Err(Errno::ENOENT) if !request.removed => is_removed = !self.has_moved(number, &path).await?,
                result => return result.map(|result| result.conflict),
            }
        }
        Err(Errno::ENOLCK)
    }

    /// A lock belongs to an entry, so a new file gets a placeholder, or joins the entry that another client made.
    async fn lockable_id(&self, number: u64) -> Result<String> {
        if let Some(id) = self.with_inode(number, |inode| inode.id())? {
            return Ok(id);
        }
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        if file.is_orphan {
            return Ok(EntryId::from_random(self.id_seed ^ u128::from(number)).to_string());
        }
        for _ in 0..RACE_ATTEMPTS_MAX {
            let (id, status, parent, name) = self
                .with_inode(number, |inode| (inode.id(), inode.status, inode.parent, inode.name.clone()))?;
            if let Some(id) = id {
                return Ok(id);
            }
            let path = self.path(number)?;
            let node = match self.store_new(None, parent, &name, status, None).await {
                Err(Errno::EEXIST) => self.server.call(|| self.client().node(&path)).await,
                created => created,
            };
            if node != Err(Errno::ENOENT) {
                let node = node?;
                file.version = Some(Version::new(self.data.written(node.clone(), None), None));
                self.with_inode(number, |inode| inode.stored = Some(node))?;
            }
        }
        Err(Errno::ENOLCK)
    }

    /// Makes the open file show what the previous owner of the lock has written.
    async fn show_current(&self, number: u64) -> Result<()> {
        let paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        if file.is_orphan {
            return Ok(());
        }
        let id = self.with_inode(number, |inode| inode.id())?;
        let node = match self.locate(number).await {
            Ok(node) if Some(&node.id) == id.as_ref() => node,
            Err(errno) if !is_gone(errno) => return Err(errno),
            // Programs that remove their lock files test the link count or the inode number.
            Ok(_) | Err(_) => {
                self.with_inode(number, |inode| inode.is_removed = true)?;
                self.expire_status(number);
                drop((file, paths));
                let _ = self.detach_notifying(number)?.await;
                return Ok(());
            }
        };
        let is_current = file.version.as_ref().is_some_and(|version| version.has_data_of(&node));
        if is_current || (file.changes.overwrites && !file.stays_empty()) {
            return Ok(());
        }
        self.commit(number, &mut file).await?;
        let path = self.path(number)?;
        self.data.forget(&path);
        let validity = self.validity(number);
        let version = self.fetch_version(number, &path, &file, &node, file.needs_data).await?;
        self.show(number, &mut file, version, validity)
    }
}
