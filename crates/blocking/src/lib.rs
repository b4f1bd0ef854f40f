//! Runs blocking disk work. With a real disk, the work runs on threads that may block. With a simulated disk,
//! whose calls take no real time, it runs inline on the async runtime, so that a seed always gives the same
//! history.
//!
//! [`Disk::simulated_latency`] selects the mode.

mod erased;

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use hay_common::disk::{Disk, SharedDisk};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::erased::ErasedWork;
pub use self::erased::{Erased, Task};

/// Runs `work` where it may block. It runs to completion even if the handle is dropped. Requires a tokio
/// runtime.
pub fn blocking<T: Send + 'static>(disk: &dyn Disk, work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task::start(work, |work| spawn(disk.simulated_latency(), work))
}

/// Like [`blocking`], for work that is never simulated. Generic functions call this instead of tokio's
/// `spawn_blocking`, which would be compiled again for each of their callers.
pub fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task::start(work, |work| spawn(None, work))
}

fn spawn(simulated_latency: Option<Duration>, work: ErasedWork) -> JoinHandle<Erased> {
    match simulated_latency {
        None => tokio::task::spawn_blocking(work),
        Some(latency) => tokio::spawn(async move {
            simulate_latency(latency).await;
            work()
        }),
    }
}

/// Sleeps for a simulated duration. A zero duration returns at once, because a timer would round it up to a
/// real millisecond.
pub async fn simulate_latency(latency: Duration) {
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
}

/// Runs `work` in the background on a new, short-lived thread. In a simulation, runs it before returning.
///
/// # Errors
/// Fails without running `work` if the thread cannot be spawned.
pub fn spawn_background(
    disk: &dyn Disk,
    name: String,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    match disk.simulated_latency() {
        None => std::thread::Builder::new().name(name).spawn(work).map(drop),
        Some(_) => {
            work();
            Ok(())
        }
    }
}

/// An actor's message handler. Returns `Break` to stop the actor.
type Handler<T> = Box<dyn FnMut(T) -> ControlFlow<()> + Send>;

/// Handle to an actor that owns mutable state and processes messages one at a time. Clones refer
/// to the same actor.
///
/// The queue is unbounded, so a sender must either wait for a reply before its next message or send rarely.
/// An actor must not send messages to itself.
pub struct Actor<T>(Mode<T>);

enum Mode<T> {
    Thread { sender: mpsc::Sender<T>, thread: Arc<Mutex<Option<std::thread::JoinHandle<()>>>> },
    Inline(Arc<Inline<T>>),
}

impl<T> Clone for Actor<T> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Mode::Thread { sender, thread } => {
                Mode::Thread { sender: sender.clone(), thread: thread.clone() }
            }
            Mode::Inline(inline) => Mode::Inline(inline.clone()),
        })
    }
}

impl<T: Send + 'static> Actor<T> {
    /// Starts the actor, which calls `handler` for each message until it returns `Break`. If all handles are
    /// dropped, the actor receives `final_message()` as its final message. In a simulation it does not: dropped
    /// handles mean that the process was killed, and the actor with it.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn spawn(
        disk: &SharedDisk,
        name: String,
        final_message: fn() -> T,
        mut handler: impl FnMut(T) -> ControlFlow<()> + Send + 'static,
    ) -> io::Result<Self> {
        if disk.simulated_latency().is_some() {
            let handler_slot = Mutex::new(Some(Box::new(handler) as Handler<T>));
            let inline = Inline { disk: disk.clone(), handler_slot, mailbox: Mutex::default() };
            return Ok(Self(Mode::Inline(Arc::new(inline))));
        }
        let (sender, queue) = mpsc::channel();
        let run = move || while handler(queue.recv().unwrap_or_else(|_| final_message())).is_continue() {};
        let thread = std::thread::Builder::new().name(name).spawn(run)?;
        Ok(Self(Mode::Thread { sender, thread: Arc::new(Mutex::new(Some(thread))) }))
    }

    /// Queues a message. Messages are processed in order.
    ///
    /// # Errors
    /// Fails and drops the message if the actor has stopped.
    pub fn send(&self, message: T) -> Result<(), Stopped> {
        match &self.0 {
            Mode::Thread { sender, .. } => sender.send(message).map_err(|_| Stopped),
            Mode::Inline(inline) => inline.send(message),
        }
    }

    /// In a simulation, processes all queued messages before returning. Otherwise does nothing, since the
    /// actor's thread is already processing them.
    pub fn process_pending(&self) {
        if let Mode::Inline(inline) = &self.0 {
            inline.drain();
        }
    }

    /// Sends the actor its final message and blocks until it has stopped.
    ///
    /// # Errors
    /// Fails if the actor panicked.
    pub fn stop(&self, final_message: T) -> std::thread::Result<()> {
        match &self.0 {
            Mode::Thread { sender, thread } => {
                // The send fails only if the actor has already stopped.
                let _ = sender.send(final_message);
                // Join while holding the lock, so that concurrent callers also wait for the thread to exit.
                let mut thread = thread.lock();
                thread.take().map_or(Ok(()), std::thread::JoinHandle::join)
            }
            Mode::Inline(inline) => {
                inline.mailbox.lock().push_back(final_message);
                inline.drain();
                Ok(())
            }
        }
    }
}

/// The actor has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the actor has stopped")]
pub struct Stopped;

/// An actor in a simulation. It runs on the async runtime instead of its own thread.
struct Inline<T> {
    disk: SharedDisk,
    /// `None` once the actor has stopped.
    handler_slot: Mutex<Option<Handler<T>>>,
    mailbox: Mutex<VecDeque<T>>,
}

impl<T: Send + 'static> Inline<T> {
    fn send(self: &Arc<Self>, message: T) -> Result<(), Stopped> {
        if self.handler_slot.lock().is_none() {
            return Err(Stopped);
        }
        let is_first = {
            let mut mailbox = self.mailbox.lock();
            mailbox.push_back(message);
            mailbox.len() == 1
        };
        if is_first {
            let (inline, latency) = (self.clone(), self.disk.simulated_latency().unwrap_or_default());
            tokio::spawn(async move {
                simulate_latency(latency).await;
                inline.drain();
            });
        }
        Ok(())
    }

    fn drain(&self) {
        let mut handler_slot = self.handler_slot.lock();
        while let Some(handler) = handler_slot.as_mut() {
            let Some(message) = self.mailbox.lock().pop_front() else { return };
            if handler(message).is_break() {
                *handler_slot = None;
            }
        }
        self.mailbox.lock().clear();
    }
}

#[cfg(test)]
mod tests;
