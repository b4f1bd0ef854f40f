//! The work queue of a volume's appender, bounded by needle count and bytes.

use std::collections::VecDeque;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::limits::{APPENDS_QUEUED_MAX, NEEDLE_BYTES_MAX};
use hay_needle::BlockChecksums;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot};

use super::error::{AppendError, DeleteError, StoreError};
use crate::limits::{APPEND_BATCH_BYTES_MAX, APPENDS_WAITING_BYTES_MAX};

/// A needle to be stored.
#[derive(Debug, Clone)]
pub struct NewNeedle {
    pub(crate) epoch: Epoch,
    pub(crate) key: NeedleKey,
    pub(crate) cookie: Cookie,
    pub(crate) codec: u8,
    pub(crate) parts: Vec<Bytes>,
    pub(crate) length: u32,
    pub(crate) checksums: BlockChecksums,
}

impl NewNeedle {
    /// Creates a needle from the concatenation of `parts`, without copying. Pass `checksums` if the checksums
    /// are already known.
    ///
    /// # Errors
    /// Returns `TooLarge` or `Codec` if the length or the codec exceeds its limit.
    pub fn new(
        epoch: Epoch,
        key: NeedleKey,
        cookie: Cookie,
        codec: u32,
        parts: Vec<Bytes>,
        checksums: Option<BlockChecksums>,
    ) -> Result<Self, AppendError> {
        let bytes = parts.iter().map(Bytes::len).sum::<usize>();
        if bytes > NEEDLE_BYTES_MAX {
            return Err(AppendError::TooLarge { bytes, max: NEEDLE_BYTES_MAX });
        }
        let codec = u8::try_from(codec).map_err(|_| AppendError::Codec(codec))?;
        // Compute checksums on the caller's thread, because all callers share one appender.
        let checksums = checksums.unwrap_or_else(|| BlockChecksums::of(parts.iter().map(|part| &part[..])));
        Ok(Self { epoch, key, cookie, codec, parts, length: bytes as u32, checksums })
    }
}

impl NewNeedle {
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The data length in bytes.
    pub fn length(&self) -> usize {
        self.length as usize
    }
}

/// One result for each needle of a submission, in order.
pub type AppendResults = Vec<Result<(), AppendError>>;

/// The needles of one caller, which get a single reply.
#[derive(Debug)]
pub(crate) struct Submission {
    pub needles: Vec<NewNeedle>,
    pub reply: oneshot::Sender<AppendResults>,
}

impl Submission {
    fn bytes(&self) -> usize {
        self.needles.iter().map(|n| n.length as usize).sum()
    }
}

/// A command for the appender other than an append.
#[derive(Debug)]
pub(crate) enum Control {
    /// Persist the epoch and accept no more appends.
    Seal { epoch: Epoch, done: mpsc::SyncSender<Result<(), StoreError>> },
    /// Delete needles durably, and reply with the number found.
    Delete { names: Vec<(NeedleKey, Cookie)>, done: mpsc::SyncSender<Result<usize, DeleteError>> },
    /// Finish the queued appends, sync, write a checkpoint and exit.
    Close { done: mpsc::SyncSender<Result<(), StoreError>> },
}

/// A group-commit delay: how long appends wait for others to share their sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchDelay {
    /// The wait ends when this many needles are queued.
    pub needles: usize,
    /// The maximum wait.
    pub timeout: Duration,
}

/// The appender's next piece of work.
#[derive(Debug)]
pub(crate) enum Work {
    Append(Vec<Submission>),
    Control(Control),
    /// The wait timed out.
    Idle,
    /// The queue is closed and empty.
    Closed,
}

#[derive(Debug, Default)]
struct QueueState {
    appends: VecDeque<Submission>,
    needles: usize,
    bytes: usize,
    control: VecDeque<Control>,
    closed: bool,
    /// The appender is woken only when this many needles are queued.
    wake_threshold: usize,
}

/// The queue of one volume.
#[derive(Debug)]
pub(crate) struct Queue {
    volume: VolumeId,
    queue_state: Mutex<QueueState>,
    changed: Condvar,
    /// Wakes the appender in a simulation, where it is a task instead of a thread.
    notifier: OnceLock<Notify>,
}

impl Queue {
    pub fn new(volume: VolumeId) -> Self {
        Self { volume, queue_state: Mutex::default(), changed: Condvar::new(), notifier: OnceLock::new() }
    }

    /// Enqueues needles, unless the queue is full or closed.
    pub fn submit(&self, submission: Submission) -> Result<(), AppendError> {
        let bytes = submission.bytes();
        let mut queue_state = self.queue_state.lock();
        if queue_state.closed {
            return Err(AppendError::Closing);
        }
        let needles = queue_state.needles + submission.needles.len();
        if needles > APPENDS_QUEUED_MAX || queue_state.bytes + bytes > APPENDS_WAITING_BYTES_MAX {
            return Err(AppendError::Overloaded(self.volume));
        }
        queue_state.needles = needles;
        queue_state.bytes += bytes;
        queue_state.appends.push_back(submission);
        let is_enough = needles >= queue_state.wake_threshold;
        drop(queue_state);
        if is_enough {
            self.wake();
        }
        Ok(())
    }

    /// Enqueues a command. Returns it if the queue is closed.
    pub fn control(&self, control: Control) -> Result<(), Control> {
        let mut queue_state = self.queue_state.lock();
        if queue_state.closed {
            return Err(control);
        }
        queue_state.control.push_back(control);
        drop(queue_state);
        self.wake();
        Ok(())
    }

    fn wake(&self) {
        self.changed.notify_one();
        if let Some(notifier) = self.notifier.get() {
            notifier.notify_one();
        }
    }

    /// The notifier for an appender that runs as a task.
    pub fn notifier(&self) -> &Notify {
        self.notifier.get_or_init(Notify::new)
    }

    /// The number of queued needles.
    pub fn needles(&self) -> usize {
        self.queue_state.lock().needles
    }

    /// Rejects all further submissions.
    pub fn close(&self) {
        self.queue_state.lock().closed = true;
        self.wake();
    }

    /// Polls up to `polls` times, and returns whether there is work. The group-commit delay is separate and
    /// bounded by time, in [`Queue::take`].
    pub fn poll(&self, polls: u32) -> bool {
        (0..polls).any(|_| {
            let queue_state = self.queue_state.lock();
            let is_ready =
                !queue_state.appends.is_empty() || !queue_state.control.is_empty() || queue_state.closed;
            drop(queue_state);
            if !is_ready {
                std::thread::yield_now();
            }
            is_ready
        })
    }

    /// Returns the next command, or as many queued appends as fit in one batch. Waits for at most `timeout`.
    ///
    /// Commands overtake queued appends. After a seal those appends are rejected, which is safe because none
    /// is acknowledged yet. A close finishes them itself.
    ///
    /// With `delay`, the batch is delayed to let more needles join it.
    pub fn take(&self, timeout: Option<Duration>, delay: Option<BatchDelay>) -> Work {
        let mut queue_state = self.queue_state.lock();
        queue_state.wake_threshold = 0;
        while queue_state.appends.is_empty() && queue_state.control.is_empty() && !queue_state.closed {
            match timeout {
                None => self.changed.wait(&mut queue_state),
                Some(timeout) => {
                    if self.changed.wait_for(&mut queue_state, timeout).timed_out() {
                        return Work::Idle;
                    }
                }
            }
        }
        if let Some(control) = queue_state.control.pop_front() {
            return Work::Control(control);
        }
        if queue_state.appends.is_empty() {
            return Work::Closed;
        }
        if let Some(delay) = delay {
            queue_state.wake_threshold = delay.needles;
            let is_short =
                |w: &mut QueueState| w.needles < w.wake_threshold && w.control.is_empty() && !w.closed;
            // Proceed with whatever is queued, whether or not the wait timed out.
            let _ = self.changed.wait_while_for(&mut queue_state, is_short, delay.timeout);
            queue_state.wake_threshold = 0;
        }
        let mut batch = Vec::with_capacity(queue_state.appends.len());
        let (mut bytes, mut needles) = (0, 0);
        while let Some(next) = queue_state.appends.front() {
            let more = next.bytes();
            if !batch.is_empty() && bytes + more > APPEND_BATCH_BYTES_MAX {
                break;
            }
            bytes += more;
            needles += next.needles.len();
            batch.extend(queue_state.appends.pop_front());
        }
        queue_state.bytes = queue_state.bytes.saturating_sub(bytes);
        queue_state.needles = queue_state.needles.saturating_sub(needles);
        Work::Append(batch)
    }
}
