//! Randomized linearizability tests. Clients write, and read from leaders and followers, while members are killed,
//! partitioned and delayed, and leaders stand down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_common::random::{Random, SeededRandom};
use parking_lot::Mutex;

use super::checker::{Operation, OperationKind, check};
use super::{Cluster, eventually, fast_heartbeat};
use crate::memory_network::NetworkFaults;
use crate::tasks::stand_down::{Cause, stand_down};
use crate::tests::Journal;
use crate::{Group, ProposeError};

/// A history has at least this many faults and completed operations. A slow machine needs more faults for that.
const FAULTS_MIN: usize = 15;
const COMPLETED_MIN: usize = 20;
const FAULTS_MAX: usize = 300;

/// State shared by the clients. Times come from one counter, so only their order is meaningful.
#[derive(Default)]
struct SharedState {
    clock: AtomicU64,
    stopping: AtomicBool,
    has_follower_reads: AtomicBool,
    history: Mutex<Vec<Operation>>,
    members: Mutex<Vec<Option<(Group, Journal)>>>,
}

impl SharedState {
    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn completed(&self) -> usize {
        self.history.lock().iter().filter(|operation| operation.ended.is_some()).count()
    }

    fn update_members(&self, cluster: &Cluster) {
        let member = |slot: &super::Slot| slot.group.clone().map(|g| (g, slot.journal.clone()));
        *self.members.lock() = cluster.slots.iter().map(member).collect();
    }

    fn random_member(&self, random: &dyn Random) -> Option<(Group, Journal)> {
        let members = self.members.lock();
        members[random.u32() as usize % members.len()].clone()
    }
}

async fn client(shared: Arc<SharedState>, name: u32, seed: u64) {
    let random = SeededRandom::shared(seed * 100 + u64::from(name));
    for n in 0.. {
        if shared.stopping.load(Ordering::SeqCst) {
            return;
        }
        let Some((group, journal)) = shared.random_member(random.as_ref()) else { continue };
        let started = shared.now();
        let operation = if random.u32().is_multiple_of(2) {
            let command = format!("{name}.{n}");
            match group.propose(Bytes::from(command.clone())).await {
                Ok(reply) => {
                    let acked_index = u64::from_le_bytes(reply.as_ref().try_into().unwrap()) as usize;
                    Some((Some(shared.now()), OperationKind::Append(command, Some(acked_index))))
                }
                Err(ProposeError::NotLeader { .. } | ProposeError::Overloaded(_)) => {
                    tokio::time::sleep(Duration::from_millis(3)).await;
                    Some((None, OperationKind::Refused(command)))
                }
                Err(_) => Some((None, OperationKind::Append(command, None))),
            }
        } else {
            let barrier = match group.follower_barrier().await {
                Ok(()) => {
                    shared.has_follower_reads.store(true, Ordering::SeqCst);
                    Ok(())
                }
                Err(_) => group.read_barrier().await,
            };
            let read = barrier.map(|()| journal.commands().len());
            read.ok().map(|length| (Some(shared.now()), OperationKind::Read(length)))
        };
        match operation {
            Some((ended, kind)) => shared.history.lock().push(Operation { started, ended, kind }),
            None => tokio::time::sleep(Duration::from_millis(3)).await,
        }
    }
}

/// Injects one fault, or heals the network.
async fn inject_fault(cluster: &mut Cluster, shared: &SharedState, random: &dyn Random) {
    let n = random.u32() as usize % cluster.slots.len();
    match random.u32() % 9 {
        0 | 1 => {
            cluster.kill(n).await;
            shared.update_members(cluster);
            tokio::time::sleep(Duration::from_millis(u64::from(random.u32() % 300))).await;
            cluster.start(n).await;
            shared.update_members(cluster);
        }
        2 | 3 => {
            let leader = cluster.leader_hint().unwrap_or(n);
            let others: Vec<&str> = (0..cluster.slots.len())
                .filter(|other| *other != leader)
                .map(|other| cluster.slots[other].address.as_str())
                .collect();
            cluster.network.partition(&[cluster.slots[leader].address.as_str()], &others);
        }
        4 => {
            let m = random.u32() as usize % cluster.slots.len();
            cluster.network.cut(&cluster.slots[n].address, &cluster.slots[m].address);
        }
        5 => cluster.network.set_faults(NetworkFaults {
            delay_max: Duration::from_millis(u64::from(random.u32() % 30)),
            lost_per_mille: random.u32() % 100,
            duplicated_per_mille: random.u32() % 200,
            snapshot_parts_max: None,
        }),
        6 => {
            let leader = cluster.group(cluster.leader_hint().unwrap_or(n));
            tokio::spawn(async move {
                stand_down(&leader.inner.raft, &leader.inner.network, Cause::Operator).await
            });
        }
        _ => {
            cluster.network.heal();
            cluster.network.set_faults(NetworkFaults::default());
        }
    }
    tokio::time::sleep(Duration::from_millis(u64::from(random.u32() % 400))).await;
}

impl Cluster {
    fn leader_hint(&self) -> Option<usize> {
        self.running().into_iter().find(|n| self.group(*n).leading().borrow().is_some())
    }
}

async fn run(seed: u64) {
    let mut cluster = Cluster::new(3, seed);
    cluster.adjust_config = fast_heartbeat;
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.leader().await;
    let random = SeededRandom::shared(seed ^ 0xfa_0175);
    let shared = Arc::new(SharedState::default());
    shared.update_members(&cluster);
    let clients: Vec<_> = (0..4).map(|name| tokio::spawn(client(shared.clone(), name, seed))).collect();
    eventually("a read on a follower", || shared.has_follower_reads.load(Ordering::SeqCst).then_some(()))
        .await;
    let mut faults = 0;
    while faults < FAULTS_MIN || shared.completed() < COMPLETED_MIN {
        assert!(faults < FAULTS_MAX, "seed {seed}: only {} operations completed", shared.completed());
        inject_fault(&mut cluster, &shared, random.as_ref()).await;
        faults += 1;
    }
    cluster.network.heal();
    cluster.network.set_faults(NetworkFaults::default());
    shared.stopping.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.unwrap();
    }
    cluster.write_among(&[0, 1, 2], "the end").await;
    eventually("all members apply the last command", || {
        (0..3).all(|n| cluster.applied_commands(n).last().is_some_and(|last| last == "the end")).then_some(())
    })
    .await;
    cluster.wait_converged(&[0, 1, 2]).await;
    let mut log = cluster.applied_commands(0);
    // The final write may have been retried, so cut the log at its first occurrence.
    log.truncate(log.iter().position(|command| command == "the end").unwrap());
    let history = shared.history.lock().clone();
    check(&log, &history).unwrap_or_else(|reason| panic!("seed {seed}: {reason}"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_under_faults_are_linearizable() {
    let rounds = std::env::var("HAY_RAFT_HISTORIES").ok().and_then(|n| n.parse().ok()).unwrap_or(6);
    for seed in 0..rounds {
        run(seed).await;
    }
}
