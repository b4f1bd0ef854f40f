//! What concerns the process behind a request: its signals, its waits, and the kernel's retries for it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use fuser::Errno;
use fuser::asynchronous::RequestContext;
use parking_lot::Mutex;

use crate::FileSystem;
use crate::limits::{KERNEL_RETRY_TIME, KILL_CHECK_INTERVAL, LOCK_PAUSE_MAX, LOCK_PAUSE_MIN};
use crate::operations::locks::{FLOCK_RANGE, LockChange};
use crate::server::Result;

/// A process, and the directory and name that it uses.
type Name = (u32, u64, String);

pub struct Call {
    pub name: Name,
    pub inode: Option<u64>,
}

pub struct Callers {
    fs: Arc<FileSystem>,
    /// When calls failed with `ESTALE`, and on which inode.
    stale: Mutex<Vec<(Call, Duration)>>,
}

impl Callers {
    pub fn new(fs: Arc<FileSystem>) -> Self {
        Self { fs, stale: Mutex::default() }
    }

    pub fn call_on(&self, context: &RequestContext, number: u64) -> Result<Call> {
        self.fs.with_inode(number, |inode| Call {
            name: (context.pid(), inode.parent, inode.name.clone()),
            inode: Some(number),
        })
    }

    pub fn is_retry(&self, call: &Call) -> bool {
        self.stale.lock().iter().any(|(failed, time)| self.repeats(call, failed, *time))
    }

    /// All invisible processes have the id 0. Only a different inode then shows that the name was looked up again.
    fn repeats(&self, call: &Call, failed: &Call, time: Duration) -> bool {
        let is_certain = call.name.0 != 0 || call.inode.is_none() || call.inode != failed.inode;
        call.name == failed.name && is_certain && time + KERNEL_RETRY_TIME > self.fs.now()
    }

    /// A call that `ends` the system call clears its mark.
    pub fn note<T>(&self, call: Call, ends: bool, result: Result<T>) -> Result<T> {
        let mut stale = self.stale.lock();
        stale.retain(|(_, time)| *time + KERNEL_RETRY_TIME > self.fs.now());
        let is_stale = matches!(result, Err(Errno::ESTALE));
        match stale.iter().position(|(failed, time)| self.repeats(&call, failed, *time)) {
            Some(index) if ends || is_stale => drop(stale.swap_remove(index)),
            None if is_stale => stale.push((call, self.fs.now())),
            _ => {}
        }
        result
    }

    /// Cancels `work` if the process is killed. Programs expect no `EINTR` from a disk for a signal that they handle.
    pub async fn killable<T>(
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
            let gives_up = match self.fs.device.get().and_then(|_| is_dying(pid)) {
                Some(is_dying) => is_dying,
                // The process is not visible, so any signal ends a call during an outage.
                None => self.fs.server.attempt(self.fs.client().ready()).await == Err(Errno::EIO),
            };
            if gives_up {
                return;
            }
        }
    }

    pub async fn lock(&self, context: &RequestContext, change: LockChange, non_blocking: bool) -> Result<()> {
        if change.range.is_empty() {
            return Err(Errno::EINVAL);
        }
        let mut pause = LOCK_PAUSE_MIN;
        loop {
            let unlocked = self.fs.unlocked.notified();
            match Box::pin(self.fs.change_lock(&change)).await {
                // The kernel reports the end of an owner after its `close` has returned, so every caller tries twice.
                Err(Errno::EAGAIN) if !non_blocking || pause == LOCK_PAUSE_MIN => {}
                result => return result,
            }
            let waiting = tokio::time::timeout(pause, unlocked);
            if non_blocking {
                let _ = waiting.await;
            } else {
                if change.range == FLOCK_RANGE {
                    // As on a local disk, a conversion gives up the old lock. Two of them would otherwise deadlock.
                    Box::pin(self.fs.change_lock(&LockChange { is_exclusive: None, ..change.clone() }))
                        .await?;
                }
                let _ = context.interruptible(waiting).await?;
            }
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
