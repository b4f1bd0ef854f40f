//! In-memory fake services for the client tests, called in process through real guards. Each implements its
//! interface, counts its calls, and can inject failures.

mod filer;
mod master;
mod volume;

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::ManualClock;
use hay_common::ids::{ClusterId, NodeId};
use hay_rpc::credential::ClusterKey;
use hay_rpc::{Guard, Peer, Role};

pub(crate) use filer::{FakeFiler, Fault};
pub(crate) use master::{FakeMaster, LAST_ASSIGNED};
pub(crate) use volume::FakeVolume;

pub(crate) fn guard(clock: Arc<ManualClock>) -> Arc<Guard> {
    let key = ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap();
    Arc::new(Guard::new(&key, clock))
}

pub(crate) fn gateway() -> Peer {
    Peer { role: Role::Gateway, node: NodeId::from_random(9) }
}

/// Polls until `done` returns true. The limit only keeps a failing test from hanging.
pub(crate) async fn until(description: &str, done: impl Fn() -> bool) {
    for _ in 0..2000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting for {description}");
}
