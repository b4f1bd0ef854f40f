//! Runs the random histories on a Raft group of three, with members restarting along the way.

use futures::future::join_all;
use hay_common::ids::ClusterId;
use hay_common::limits::MIB;
use hay_common::model::Durability;
use hay_common::random::SeededRandom;
use hay_consensus::memory_network::MemoryNetwork;
use hay_consensus::{Group, GroupConfig, GroupDeps};
use std::time::Duration;
use tokio::runtime::Runtime;

use super::*;

const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];
/// Only one in this many restarts hits the leader, because each of those costs an election.
const RESTARTS_PER_LEADER_RESTART: usize = 8;

struct Member {
    group: Group,
    reader: Reader,
}

struct TestGroup {
    runtime: Runtime,
    dir: tempfile::TempDir,
    network: MemoryNetwork,
    members: Vec<Option<Member>>,
    /// The member whose rows are read. `None` selects the leader.
    read_from: Option<usize>,
    applied: usize,
    restarts: usize,
}

impl TestGroup {
    fn new(seed: u64) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let mut cluster = Self {
            runtime: runtime.unwrap(),
            dir: tempfile::tempdir().unwrap(),
            network: MemoryNetwork::new(SeededRandom::shared(seed)),
            members: Vec::new(),
            read_from: None,
            applied: 0,
            restarts: 0,
        };
        for index in 0..ADDRESSES.len() {
            let member = cluster.open(index);
            cluster.members.push(Some(member));
        }
        cluster
    }

    fn open(&self, index: usize) -> Member {
        let (address, dir) = (ADDRESSES[index], self.dir.path().join(index.to_string()));
        let (machine, reader) = open_store(PathIndexMode::RocksDb, &dir).unwrap();
        let peers = ADDRESSES.map(str::to_owned);
        let defaults =
            GroupConfig::member_of("filer", dir.join("raft"), ClusterId::from_random(5), address, &peers);
        let config = GroupConfig {
            // Durability is tested elsewhere, and a busy machine must not look like a dead leader.
            durability: Durability::Async,
            heartbeat: Duration::from_millis(500),
            segment_bytes: MIB as u64,
            ..defaults
        };
        let deps = GroupDeps {
            disk: RealDisk::shared(),
            random: SeededRandom::shared(index as u64 + 10 + self.restarts as u64),
            clock: SystemClock::shared(),
            transport: self.network.transport_for(address),
        };
        let config = config.with_slot(index);
        let group = self.runtime.block_on(Group::open(config, Box::new(machine), deps)).unwrap();
        self.network.attach(address, group.clone());
        Member { group, reader }
    }

    fn member(&self, index: usize) -> &Member {
        self.members[index].as_ref().unwrap()
    }

    /// Waits for a leader and returns its index.
    fn leader(&self) -> usize {
        for _ in 0..2_400 {
            let is_leader = |index: &usize| self.member(*index).group.leading().borrow().is_some();
            if let Some(index) = (0..ADDRESSES.len()).find(is_leader) {
                return index;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        panic!("no leader elected within a minute");
    }

    /// Retries a proposal that failed because the leader changed.
    fn retry(&self, proposal: &Proposal) -> Reply {
        for _ in 0..20 {
            let group = &self.member(self.leader()).group;
            if let Ok(reply) = self.runtime.block_on(group.propose(encode(proposal))) {
                return decode(&reply).unwrap();
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("{proposal:?} was not applied after 20 attempts");
    }
}

impl Engine for TestGroup {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        self.applied += proposals.len();
        let group = &self.member(self.leader()).group;
        // The proposals are queued in this order and share a log entry.
        let in_flight = join_all(proposals.iter().map(|proposal| group.propose(encode(proposal))));
        let replies = self.runtime.block_on(in_flight);
        let results = proposals.iter().zip(replies);
        results
            .map(|(proposal, reply)| reply.map_or_else(|_| self.retry(proposal), |r| decode(&r).unwrap()))
            .collect()
    }

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        let view = self.member(self.read_from.unwrap_or_else(|| self.leader())).reader.shared.view();
        query(&SnapshotRows::new(&view, ReadMode::Disk));
    }

    fn restart(&mut self, _crash: bool) {
        self.restarts += 1;
        let leader_index = self.leader();
        let index = match self.restarts.is_multiple_of(RESTARTS_PER_LEADER_RESTART) {
            true => leader_index,
            false => (leader_index + 1 + self.restarts % 2) % ADDRESSES.len(),
        };
        let Member { group, reader } = self.members[index].take().unwrap();
        self.network.detach(ADDRESSES[index]);
        self.runtime.block_on(group.shutdown()).unwrap();
        // These are the last handles on the database.
        drop((group, reader));
        self.members[index] = Some(self.open(index));
    }
}

fn run_random_history(seed: u64, steps: usize) -> usize {
    let mut cluster = TestGroup::new(seed);
    let mut history = History::new(&mut cluster, seed);
    history.run(steps);
    history.finish();
    // All three members must converge.
    let expected = dump(&cluster);
    for (index, address) in ADDRESSES.iter().enumerate() {
        cluster.read_from = Some(index);
        let mut tries = 0;
        while dump(&cluster) != expected {
            tries += 1;
            assert!(tries < 1_200, "seed {seed}: {address} did not converge");
            std::thread::sleep(Duration::from_millis(25));
        }
    }
    for member in cluster.members.drain(..).flatten() {
        cluster.runtime.block_on(member.group.shutdown()).unwrap();
    }
    cluster.applied
}

#[test]
fn random_histories_match_the_model_on_a_raft_group() {
    let run_all = |seeds: std::ops::Range<u64>, steps| -> usize {
        let run = |seed| std::panic::catch_unwind(|| run_random_history(seed, steps));
        seeds.map(|seed| run(seed).unwrap_or_else(|_| panic!("seed {seed}"))).sum()
    };
    let (short, long) = (hay_simulated_disk::seed_count(16), hay_simulated_disk::seed_count(2));
    let parts = std::thread::scope(|threads| {
        // The seeds that every engine runs, plus long histories with snapshot transfers and leader restarts.
        let parts = [(1000..1000 + short, 120), (1016..1016 + short, 120), (2000..2000 + long, 1_250)];
        parts
            .map(|(seeds, steps)| threads.spawn(move || run_all(seeds, steps)))
            .map(|part| part.join().unwrap())
    });
    let operations: usize = parts.iter().sum();
    assert!(operations as u64 >= short * 10_000 / 16, "{operations}");
}
