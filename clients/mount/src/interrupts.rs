//! Lets a signal end a call that waits for the server or for a lock.

use std::pin::Pin;
use std::sync::Arc;

use fuser::Errno;
use fuser::asynchronous::RequestContext;

use crate::FileSystem;
use crate::limits::{KILL_CHECK_INTERVAL, LOCK_PAUSE_MAX, LOCK_PAUSE_MIN};
use crate::operations::locks::{FLOCK_RANGE, LockChange};
use crate::server::Result;

impl FileSystem {
    /// Cancels `work` if the process is killed. Programs expect no `EINTR` from a disk for a signal that they handle.
    pub(crate) async fn killable<T>(
        &self,
        context: &RequestContext,
        mut work: Pin<Box<impl Future<Output = Result<T>>>>,
    ) -> Result<T> {
        if let Ok(result) = context.interruptible(&mut work).await {
            return result;
        }
        tokio::select! {
            result = work => result,
            () = Box::pin(self.wait_for_kill(context.pid())) => Err(Errno::EINTR),
        }
    }

    async fn wait_for_kill(&self, pid: u32) {
        loop {
            tokio::time::sleep(KILL_CHECK_INTERVAL).await;
            let gives_up = match self.device.get().and_then(|_| is_dying(pid)) {
                Some(is_dying) => is_dying,
                // The process is not visible, so any signal ends a call during an outage.
                None => self.server.attempt(self.client().ready()).await == Err(Errno::EIO),
            };
            if gives_up {
                return;
            }
        }
    }

    /// Changes a lock, and shows the file's current version to its new owner.
    pub(crate) async fn lock(
        self: &Arc<Self>,
        context: &RequestContext,
        change: LockChange,
        non_blocking: bool,
    ) -> Result<()> {
        if change.range.is_empty() {
            return Err(Errno::EINVAL);
        }
        if non_blocking {
            self.try_lock(&change).await?;
        } else {
            self.wait_for_lock(context, &change).await?;
        }
        let (number, _) = change.key;
        self.update_kernel(number).await;
        Ok(())
    }

    /// Tries twice, because the kernel reports the end of the previous owner after its `close` has returned.
    async fn try_lock(&self, change: &LockChange) -> Result<()> {
        let unlocked = self.unlocked.notified();
        let result = Box::pin(self.change_lock(change)).await;
        if result != Err(Errno::EAGAIN) {
            return result;
        }
        let _ = tokio::time::timeout(LOCK_PAUSE_MIN, unlocked).await;
        Box::pin(self.change_lock(change)).await
    }

    /// Polls the server, until any signal interrupts the caller.
    async fn wait_for_lock(&self, context: &RequestContext, change: &LockChange) -> Result<()> {
        let mut pause = LOCK_PAUSE_MIN;
        loop {
            let unlocked = self.unlocked.notified();
            let result = Box::pin(self.change_lock(change)).await;
            if result != Err(Errno::EAGAIN) {
                return result;
            }
            if change.range == FLOCK_RANGE {
                // As on a local disk, a conversion gives up the old lock. Two of them would otherwise deadlock.
                Box::pin(self.change_lock(&LockChange { is_exclusive: None, ..change.clone() })).await?;
            }
            let _ = context.interruptible(tokio::time::timeout(pause, unlocked)).await?;
            pause = LOCK_PAUSE_MAX.min(pause * 2);
        }
    }
}

/// The kernel turns every fatal signal into a pending SIGKILL.
fn is_dying(pid: u32) -> Option<bool> {
    const SIGKILL_BIT: u64 = 1 << 8;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:"))?;
    Some(u64::from_str_radix(pending.trim(), 16).ok()? & SIGKILL_BIT != 0)
}
