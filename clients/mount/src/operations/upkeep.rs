//! The background work of a mount.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fuser::Errno;
use futures::StreamExt;
use hay_http_client::api::WriteCheckRequest;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::FileSystem;
use crate::cache::inodes::ROOT;
use crate::cache::open_file::OpenFile;
use crate::limits::{
    APPEND_DELAY, GROWTH_DELAY, IDENTITY_INTERVAL, LOCK_RENEWAL_INTERVAL, UPKEEP_IN_FLIGHT_MAX,
    UPKEEP_INTERVAL, VERSIONED_DELAY,
};
use crate::server::Result;

impl FileSystem {
    /// Runs until it is cancelled.
    pub(crate) async fn run_upkeep(self: Arc<Self>) {
        let finishing = async {
            if self.check_not_read_only().is_ok() {
                tokio::join!(self.finisher.run(), self.follow_identity());
            }
        };
        tokio::join!(finishing, self.start_tasks());
    }

    /// A token file may get the token of another principal.
    async fn follow_identity(&self) {
        loop {
            sleep(IDENTITY_INTERVAL).await;
            let _ = self.finisher.identify().await;
        }
    }

    async fn renew_leases(self: Arc<Self>) {
        loop {
            sleep(LOCK_RENEWAL_INTERVAL).await;
            let keys: Vec<_> = self.leases.lock().keys().copied().collect();
            let renewals = futures::stream::iter(keys).map(|key| self.renew_lease(key));
            renewals.buffer_unordered(UPKEEP_IN_FLIGHT_MAX).count().await;
        }
    }

    async fn start_tasks(self: &Arc<Self>) {
        let permits = Arc::new(tokio::sync::Semaphore::new(UPKEEP_IN_FLIGHT_MAX));
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().renew_leases());
        self.watch(ROOT).await;
        loop {
            while tasks.try_join_next().is_some() {}
            for (top, feed) in self.feeds.lock().iter() {
                if !feed.is_followed.swap(true, Ordering::Relaxed) {
                    tasks.spawn(self.clone().follow_feed(*top, feed.clone()));
                }
            }
            for number in self.take_due_files() {
                let fs = self.clone();
                let permit = permits.clone().acquire_owned();
                tasks.spawn(async move {
                    let _permit = permit.await;
                    let _ = fs.commit_growth(number).await;
                    let _ = fs.keep_readable(number).await;
                    let _ = fs.with_inode(number, |inode| inode.upkeep_at = fs.now() + APPEND_DELAY);
                });
            }
            sleep(UPKEEP_INTERVAL).await;
        }
    }

    fn take_due_files(&self) -> Vec<u64> {
        let mut inodes = self.inodes.lock();
        let mut due = Vec::new();
        for number in inodes.open.clone() {
            if let Ok(inode) = inodes.get_mut(number)
                && inode.upkeep_at <= self.now()
            {
                inode.upkeep_at = Duration::MAX;
                due.push(number);
            }
        }
        due
    }

    async fn keep_readable(&self, number: u64) -> Result<()> {
        let file = self.file(number)?.read_owned().await;
        let Some(version) = file.version.clone().filter(|_| file.needs_data && !file.is_orphan) else {
            return Ok(());
        };
        drop(file);
        version.hold(&self.server, &self.real_path(number)?).await;
        if self.with_inode(number, |inode| inode.is_detached && inode.moved.is_none())? {
            version.displace();
        }
        Ok(())
    }

    /// The age of the draft, if it is a log whose commit is due.
    fn age_of_log(&self, file: &OpenFile) -> Option<Duration> {
        let age = self.now().saturating_sub(file.changes.since?);
        let is_due = file.changes.appended_from.is_some() || (age >= GROWTH_DELAY && file.has_only_grown());
        (is_due && !file.is_orphan).then_some(age)
    }

    /// A commit would block the writer during an outage, and this request does not.
    async fn may_commit(&self, number: u64, age: Duration) -> Result<bool> {
        let request = WriteCheckRequest {
            path: self.real_path(number)?.absolute(),
            append: true,
            ..Default::default()
        };
        Ok(match self.server.attempt(self.client().check_write(&request)).await {
            Ok(result) => !result.keeps_versions || age >= VERSIONED_DELAY,
            Err(errno) => errno != Errno::EIO,
        })
    }

    /// Locks a file for a read. Appends in its range are committed first, because those of other clients may take
    /// their offsets. The caller holds `paths`.
    pub(crate) async fn lock_for_read(
        &self,
        number: u64,
        read_end: u64,
    ) -> Result<OwnedRwLockReadGuard<OpenFile>> {
        let is_provisional = |file: &OpenFile| {
            file.changes.appended_from.is_some_and(|start| start < read_end) && file.journal.is_none()
        };
        let file = self.file(number)?.read_owned().await;
        let Some(age) = self.age_of_log(&file).filter(|_| is_provisional(&file)) else { return Ok(file) };
        drop(file);
        let may_commit = Box::pin(self.may_commit(number, age)).await?;
        let mut file = self.file(number)?.write_owned().await;
        // After a failure, the reader sees the draft.
        let _ = Box::pin(self.store_log(number, &mut file, may_commit)).await;
        Ok(file.downgrade())
    }

    async fn commit_growth(&self, number: u64) -> Result<()> {
        let lock = self.file(number)?;
        let Some(age) = self.age_of_log(&*lock.read().await) else { return Ok(()) };
        let may_commit = self.may_commit(number, age).await?;
        let _paths = self.paths.read().await;
        self.store_log(number, &mut *lock.write().await, may_commit).await
    }

    async fn store_log(&self, number: u64, file: &mut OpenFile, may_commit: bool) -> Result<()> {
        match self.age_of_log(file) {
            None => Ok(()),
            Some(_) if may_commit => self.commit(number, file).await,
            Some(_) => self.record(number, file),
        }
    }
}
