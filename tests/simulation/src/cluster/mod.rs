//! The simulated cluster: three masters, three to ten volume servers, writers that also read, and a checker.

pub mod checker;
pub mod clients;
pub mod compare;
pub mod faults;
pub mod grants;
pub mod history;
pub mod layout;
pub mod machine;
pub mod operator;
pub mod processes;
pub mod redundancy;
pub mod replicas;
pub mod run;
pub mod sabotage;
pub mod shards;
pub mod writers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use hay_common::ids::{ClusterId, NodeId};
use hay_rpc::credential::ClusterKey;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clock::Time;
use crate::trace::Trace;
use history::History;
use layout::Layout;
use machine::Machine;
use sabotage::Sabotage;

pub const MASTERS: usize = 3;
pub const WRITERS: usize = 2;

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Stage {
    /// Writers are active while faults are injected.
    Faults,
    /// Faults have ended, and writers continue at a lower rate.
    Healed,
    /// Writers finish their operations in flight.
    Quiet,
    /// All masters and volume servers lose power at once.
    PowerLoss,
    /// The machines have restarted.
    Restarted,
    /// The checker has finished its checks.
    Done,
}

impl Stage {
    const ALL: [Self; 6] =
        [Self::Faults, Self::Healed, Self::Quiet, Self::PowerLoss, Self::Restarted, Self::Done];
}

/// The state of a run that outlives its processes.
pub struct World {
    pub seed: u64,
    pub layout: Layout,
    pub time: Arc<Time>,
    pub trace: Arc<Trace>,
    pub key: Arc<ClusterKey>,
    pub masters: Vec<Arc<Machine>>,
    pub servers: Vec<Arc<Machine>>,
    pub writers: Vec<Arc<Machine>>,
    pub checker: Arc<Machine>,
    pub history: History,
    pub sabotage: Option<Sabotage>,
    /// The former id of the server whose disk was lost. It restarts with a new id.
    pub wiped: Mutex<Option<NodeId>>,
    /// While set, as many data shards are unreadable as there are parity shards.
    pub hides_data_shards: AtomicBool,
    stage: AtomicU8,
}

impl World {
    pub fn new(seed: u64, sabotage: Option<Sabotage>) -> Arc<Self> {
        let time = Arc::new(Time::default());
        let trace = Trace::new(time.clone());
        let mut rng = StdRng::seed_from_u64(seed);
        let is_automatic = sabotage.map_or(!seed.is_multiple_of(3), Sabotage::needs_automatic_run);
        let is_coded = sabotage.is_none() && seed % 6 == 5;
        let layout = if is_coded {
            Layout::coded(seed as usize / 6, &mut rng)
        } else {
            Layout::new(is_automatic, &mut rng)
        };
        let server_count = layout.hot_servers + layout.warm_servers + layout.index_servers;
        let mut machine = |name: String, port| Arc::new(Machine::new(name, port, rng.random(), time.clone()));
        let mut several =
            |name: &str, port, count| (0..count).map(|n| machine(format!("{name}-{n}"), port)).collect();
        let (masters, servers) = (several("master", 7001, MASTERS), several("volume", 7002, server_count));
        let writers = several("writer", 7003, WRITERS);
        let checker = Arc::new(Machine::new("checker".to_owned(), 7004, seed, time.clone()));
        let key = ClusterKey::from_seed(ClusterId::from_random(u128::from(seed)), &[7; 32]).unwrap();
        let history = History::new(trace.clone());
        let stage = AtomicU8::new(Stage::Faults as u8);
        let key = Arc::new(key);
        let wiped = Mutex::default();
        Arc::new(Self {
            seed,
            layout,
            time,
            trace,
            key,
            masters,
            servers,
            writers,
            checker,
            history,
            sabotage,
            wiped,
            hides_data_shards: AtomicBool::new(false),
            stage,
        })
    }

    pub fn stage(&self) -> Stage {
        Stage::ALL[usize::from(self.stage.load(Ordering::SeqCst))]
    }

    pub fn enter(&self, stage: Stage) {
        self.trace.record(format_args!("stage {stage:?}"));
        self.stage.store(stage as u8, Ordering::SeqCst);
    }

    pub fn master_addresses(&self) -> Vec<String> {
        self.masters.iter().map(|machine| machine.address()).collect()
    }

    /// All machines except the checker's, in the order masters, volume servers, writers.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.masters.iter().chain(&self.servers).chain(&self.writers)
    }

    /// The number of machines with durable state: the masters and volume servers, which come first.
    pub fn stateful_count(&self) -> usize {
        self.masters.len() + self.servers.len()
    }
}
