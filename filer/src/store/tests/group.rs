//! Runs the random histories on a Raft group of three, with members restarting along the way.

use futures::future::join_all;
use hay_common::ids::ClusterId;
use hay_common::limits::MIB;
use hay_common::model::Durability;
use hay_common::random::SeededRandom;
use hay_consensus::switchboard::Switchboard;
use hay_consensus::{Group, GroupConfig, GroupDeps};
use std::time::Duration;
use tokio::runtime::Runtime;

use super::*;

const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];
/// Only one in this many restarts hits the leader, because each of those costs an election.
const LEADER_ENDS_EVERY: usize = 8;

struct Member {
    group: Group,
    reader: Reader,
}

struct Trio {
    runtime: Runtime,
    dir: tempfile::TempDir,
    board: Switchboard,
    members: Vec<Option<Member>>,
    /// The member whose rows are read. `None` selects the leader.
    shown: Option<usize>,
    applied: usize,
    ends: usize,
}

impl Trio {
    fn new(seed: u64) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let mut trio = Self {
            runtime: runtime.unwrap(),
            dir: tempfile::tempdir().unwrap(),
            board: Switchboard::new(SeededRandom::shared(seed)),
            members: Vec::new(),
            shown: None,
            applied: 0,
            ends: 0,
        };
        for place in 0..ADDRESSES.len() {
            let member = trio.open(place);
            trio.members.push(Some(member));
        }
        trio
    }

    fn open(&self, place: usize) -> Member {
        let (address, dir) = (ADDRESSES[place], self.dir.path().join(place.to_string()));
        let (machine, reader) = opened(PathIndexMode::RocksDb, &dir).unwrap();
        let peers = ADDRESSES.map(str::to_owned);
        let usual =
            GroupConfig::member_of("filer", dir.join("raft"), ClusterId::from_random(5), address, &peers);
        let config = GroupConfig {
            // Durability is tested elsewhere, and a busy machine must not look like a dead leader.
            durability: Durability::Async,
            heartbeat: Duration::from_millis(500),
            segment_bytes: MIB as u64,
            ..usual
        };
        let deps = GroupDeps {
            disk: RealDisk::shared(),
            random: SeededRandom::shared(place as u64 + 10 + self.ends as u64),
            clock: SystemClock::shared(),
            transport: self.board.from(address),
        };
        let config = config.with_slot(place);
        let group = self.runtime.block_on(Group::open(config, Box::new(machine), deps)).unwrap();
        self.board.plug(address, group.clone());
        Member { group, reader }
    }

    fn member(&self, place: usize) -> &Member {
        self.members[place].as_ref().unwrap()
    }

    /// Waits for a leader and returns its index.
    fn leader(&self) -> usize {
        for _ in 0..2_400 {
            let leads = |place: &usize| self.member(*place).group.leading().borrow().is_some();
            if let Some(place) = (0..ADDRESSES.len()).find(leads) {
                return place;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        panic!("nobody leads within a minute");
    }

    /// Retries a proposal that failed because the leader changed.
    fn again(&self, proposal: &Proposal) -> Reply {
        for _ in 0..20 {
            let group = &self.member(self.leader()).group;
            if let Ok(reply) = self.runtime.block_on(group.propose(encode(proposal))) {
                return decode(&reply).unwrap();
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("{proposal:?} is never applied");
    }
}

impl Engine for Trio {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        self.applied += proposals.len();
        let group = &self.member(self.leader()).group;
        // The proposals are queued in this order and share a log entry.
        let together = join_all(proposals.iter().map(|proposal| group.propose(encode(proposal))));
        let replies = self.runtime.block_on(together);
        let given = proposals.iter().zip(replies);
        given
            .map(|(proposal, reply)| reply.map_or_else(|_| self.again(proposal), |r| decode(&r).unwrap()))
            .collect()
    }

    fn read(&self, look: &mut dyn FnMut(&dyn Rows)) {
        let view = self.member(self.shown.unwrap_or_else(|| self.leader())).reader.shared.view();
        look(&SnapshotRows::of(&view, Tier::Disk));
    }

    fn restart(&mut self, _crash: bool) {
        self.ends += 1;
        let leads = self.leader();
        let place = match self.ends.is_multiple_of(LEADER_ENDS_EVERY) {
            true => leads,
            false => (leads + 1 + self.ends % 2) % ADDRESSES.len(),
        };
        let Member { group, reader } = self.members[place].take().unwrap();
        self.board.unplug(ADDRESSES[place]);
        self.runtime.block_on(group.shutdown()).unwrap();
        // These are the last handles on the database.
        drop((group, reader));
        self.members[place] = Some(self.open(place));
    }
}

fn lives_a_random_history(seed: u64, steps: usize) -> usize {
    let mut trio = Trio::new(seed);
    let mut history = History::new(&mut trio, seed);
    history.run(steps);
    history.finish();
    // All three members must converge.
    let wanted = dump(&trio);
    for (place, address) in ADDRESSES.iter().enumerate() {
        trio.shown = Some(place);
        let mut tries = 0;
        while dump(&trio) != wanted {
            tries += 1;
            assert!(tries < 1_200, "seed {seed}: {address} holds other rows");
            std::thread::sleep(Duration::from_millis(25));
        }
    }
    for member in trio.members.drain(..).flatten() {
        trio.runtime.block_on(member.group.shutdown()).unwrap();
    }
    trio.applied
}

#[test]
fn random_histories_agree_with_the_reference_on_a_group_of_three() {
    let live = |seeds: std::ops::Range<u64>, steps| -> usize {
        let run = |seed| std::panic::catch_unwind(|| lives_a_random_history(seed, steps));
        seeds.map(|seed| run(seed).unwrap_or_else(|_| panic!("seed {seed}"))).sum()
    };
    let (short, long) = (hay_simulated_disk::seed_count(16), hay_simulated_disk::seed_count(2));
    let parts = std::thread::scope(|threads| {
        // The seeds that every engine runs, plus long histories with snapshot transfers and leader restarts.
        let parts = [(1000..1000 + short, 120), (1016..1016 + short, 120), (2000..2000 + long, 1_250)];
        parts.map(|(seeds, steps)| threads.spawn(move || live(seeds, steps))).map(|part| part.join().unwrap())
    });
    let operations: usize = parts.iter().sum();
    assert!(operations as u64 >= short * 10_000 / 16, "{operations}");
}
