//! Lets the conformance checks control and observe a test service.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Request, Status};

use crate::{Peer, RequestId, request_id, to_status};

/// State shared by a test service and the checks.
pub struct Control {
    /// Whether handlers block on entry.
    hanging: watch::Sender<bool>,
    /// Number of handlers that have started.
    pub entered: AtomicUsize,
    /// Number of client streams that closed without their end message.
    pub interrupted: AtomicUsize,
    /// The failure that the next handler returns.
    pub failure: Mutex<Option<Failure>>,
    /// Bytes of padding in each reply.
    pub reply_bytes: AtomicUsize,
    /// The last caller and its request id.
    pub seen: Mutex<Option<(Peer, Option<RequestId>)>>,
}

impl Default for Control {
    fn default() -> Self {
        Self {
            hanging: watch::Sender::new(false),
            entered: AtomicUsize::new(0),
            interrupted: AtomicUsize::new(0),
            failure: Mutex::default(),
            reply_bytes: AtomicUsize::new(0),
            seen: Mutex::default(),
        }
    }
}

impl Control {
    pub fn hang(&self) {
        self.hanging.send_replace(true);
    }

    pub fn release(&self) {
        self.hanging.send_replace(false);
    }

    /// Called first by every handler. Records the caller, then blocks or fails as configured.
    pub async fn enter<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let peer = request.extensions().get::<Peer>().copied();
        *self.seen.lock() = peer.map(|peer| (peer, request_id()));
        self.entered.fetch_add(1, Ordering::SeqCst);
        let mut hanging = self.hanging.subscribe();
        hanging
            .wait_for(|hanging| !hanging)
            .await
            .map_err(|_| Status::internal("the test control was dropped"))?;
        match self.failure.lock().take() {
            Some(failure) => Err(to_status(failure)),
            None => Ok(()),
        }
    }

    /// Returns the padding for a reply.
    pub fn padding(&self) -> Vec<u8> {
        vec![b'x'; self.reply_bytes.load(Ordering::SeqCst)]
    }
}

/// Polls until `done` returns true. The limit only keeps a failing test from hanging.
pub async fn until(description: &str, done: impl AsyncFn() -> bool) {
    for _ in 0..1000 {
        if done().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for {description}");
}

pub fn node(number: u128) -> NodeId {
    NodeId::from_random(number)
}
