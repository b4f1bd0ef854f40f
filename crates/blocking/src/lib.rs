//! Runs blocking disk work. With a real disk, the work runs on threads that may block. With a simulated disk,
//! whose calls take no real time, it runs inline on the async runtime, so that a seed always gives the same
//! history.
//!
//! [`Disk::takes`] selects the mode.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use hay_common::disk::{Disk, SharedDisk};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// Runs `work` where it may block. It runs to completion even if the handle is dropped. Requires a tokio
/// runtime.
pub fn blocking<T: Send + 'static>(
    disk: &dyn Disk,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match disk.takes() {
        None => tokio::task::spawn_blocking(work),
        Some(time) => tokio::spawn(async move {
            pass(time).await;
            work()
        }),
    }
}

/// Sleeps for a simulated duration. A zero duration returns at once, because a timer would round it up to a
/// real millisecond.
pub async fn pass(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Runs `work` in the background on a new, short-lived thread. In a simulation, runs it before returning.
///
/// # Errors
/// Fails without running `work` if the thread cannot be spawned.
pub fn beside(disk: &dyn Disk, name: String, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    match disk.takes() {
        None => std::thread::Builder::new().name(name).spawn(work).map(drop),
        Some(_) => {
            work();
            Ok(())
        }
    }
}

/// An actor's message handler. Returns `Break` to stop the actor.
type Carry<T> = Box<dyn FnMut(T) -> ControlFlow<()> + Send>;

/// Handle to an actor that owns mutable state and processes messages ("orders") one at a time. Clones refer
/// to the same actor.
///
/// The queue is unbounded, so a sender must either wait for a reply before its next message or send rarely.
/// An actor must not send messages to itself.
pub struct Orders<T>(Way<T>);

enum Way<T> {
    Thread { orders: mpsc::Sender<T>, thread: Arc<Mutex<Option<std::thread::JoinHandle<()>>>> },
    InTurn(Arc<InTurn<T>>),
}

impl<T> Clone for Orders<T> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Way::Thread { orders, thread } => Way::Thread { orders: orders.clone(), thread: thread.clone() },
            Way::InTurn(turn) => Way::InTurn(turn.clone()),
        })
    }
}

impl<T: Send + 'static> Orders<T> {
    /// Starts the actor, which calls `carry` for each message until it returns `Break`. If all handles are
    /// dropped, the actor receives `last()` as its final message. In a simulation it does not: dropped
    /// handles mean that the process was killed, and the actor with it.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn to(
        disk: &SharedDisk,
        name: String,
        last: fn() -> T,
        mut carry: impl FnMut(T) -> ControlFlow<()> + Send + 'static,
    ) -> io::Result<Self> {
        if disk.takes().is_some() {
            let owner = Mutex::new(Some(Box::new(carry) as Carry<T>));
            let turn = InTurn { disk: disk.clone(), owner, waiting: Mutex::default() };
            return Ok(Self(Way::InTurn(Arc::new(turn))));
        }
        let (orders, queue) = mpsc::channel();
        let run = move || while carry(queue.recv().unwrap_or_else(|_| last())).is_continue() {};
        let thread = std::thread::Builder::new().name(name).spawn(run)?;
        Ok(Self(Way::Thread { orders, thread: Arc::new(Mutex::new(Some(thread))) }))
    }

    /// Queues a message. Messages are processed in order.
    ///
    /// # Errors
    /// Fails and drops the message if the actor has stopped.
    pub fn give(&self, order: T) -> Result<(), Ended> {
        match &self.0 {
            Way::Thread { orders, .. } => orders.send(order).map_err(|_| Ended),
            Way::InTurn(turn) => turn.give(order),
        }
    }

    /// In a simulation, processes all queued messages before returning. Otherwise does nothing, since the
    /// actor's thread is already processing them.
    pub fn catch_up(&self) {
        if let Way::InTurn(turn) = &self.0 {
            turn.carry_out();
        }
    }

    /// Sends the actor its final message and blocks until it has stopped.
    ///
    /// # Errors
    /// Fails if the actor panicked.
    pub fn end(&self, last: T) -> std::thread::Result<()> {
        match &self.0 {
            Way::Thread { orders, thread } => {
                // The send fails only if the actor has already stopped.
                let _ = orders.send(last);
                // Join while holding the lock, so that concurrent callers also wait for the thread to exit.
                let mut thread = thread.lock();
                thread.take().map_or(Ok(()), std::thread::JoinHandle::join)
            }
            Way::InTurn(turn) => {
                turn.waiting.lock().push_back(last);
                turn.carry_out();
                Ok(())
            }
        }
    }
}

/// The actor has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it has ended")]
pub struct Ended;

/// An actor in a simulation. It runs on the async runtime instead of its own thread.
struct InTurn<T> {
    disk: SharedDisk,
    /// `None` once the actor has stopped.
    owner: Mutex<Option<Carry<T>>>,
    waiting: Mutex<VecDeque<T>>,
}

impl<T: Send + 'static> InTurn<T> {
    fn give(self: &Arc<Self>, order: T) -> Result<(), Ended> {
        if self.owner.lock().is_none() {
            return Err(Ended);
        }
        let is_first = {
            let mut waiting = self.waiting.lock();
            waiting.push_back(order);
            waiting.len() == 1
        };
        if is_first {
            let (turn, time) = (self.clone(), self.disk.takes().unwrap_or_default());
            tokio::spawn(async move {
                pass(time).await;
                turn.carry_out();
            });
        }
        Ok(())
    }

    fn carry_out(&self) {
        let mut owner = self.owner.lock();
        while let Some(carry) = owner.as_mut() {
            let Some(order) = self.waiting.lock().pop_front() else { return };
            if carry(order).is_break() {
                *owner = None;
            }
        }
        self.waiting.lock().clear();
    }
}

#[cfg(test)]
mod tests;
