//! A simulated machine: its disk, its clock and the process that runs on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::random::{SeededRandom, SharedRandom};
use hay_master::MasterCore;
use hay_simulated_disk::SimulatedDisk;
use hay_volume_server::VolumeServer;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::{MachineClock, Time};
use crate::disk;

/// The state of one machine that outlives its processes.
pub struct Machine {
    pub name: String,
    pub port: u16,
    seed: u64,
    pub disk: SimulatedDisk,
    pub clock: Arc<MachineClock>,
    runs: AtomicU64,
    /// The master running on this machine, if any.
    pub master: Mutex<Option<Arc<MasterCore>>>,
    /// The volume server running on this machine, if any.
    pub server: Mutex<Option<Arc<VolumeServer>>>,
    /// Requests a graceful shutdown. Each process gets a new one, so that an unconsumed notification cannot
    /// reach the next process.
    stop: Mutex<Arc<Notify>>,
    /// Whether the process has shut down gracefully.
    pub has_stopped: AtomicBool,
}

/// The dependencies passed to a new process.
pub struct Process {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub stop: Arc<Notify>,
}

impl Machine {
    pub fn new(name: String, port: u16, seed: u64, time: Arc<Time>) -> Self {
        Self {
            name,
            port,
            seed,
            disk: disk::new(seed),
            clock: MachineClock::new(time),
            runs: AtomicU64::new(0),
            master: Mutex::new(None),
            server: Mutex::new(None),
            stop: Mutex::default(),
            has_stopped: AtomicBool::new(false),
        }
    }

    /// The address on which the machine's process listens.
    pub fn address(&self) -> String {
        format!("{}:{}", self.name, self.port)
    }

    /// Creates the dependencies for a new process on this machine.
    pub fn start(&self) -> Process {
        let run = self.runs.fetch_add(1, Ordering::Relaxed);
        self.has_stopped.store(false, Ordering::Relaxed);
        let stop = Arc::new(Notify::new());
        *self.stop.lock() = stop.clone();
        Process {
            disk: self.disk.start(),
            clock: self.clock.clone(),
            random: SeededRandom::shared(self.seed.wrapping_add(run)),
            stop,
        }
    }

    /// Whether the process has finished starting and serves requests.
    pub fn is_serving(&self) -> bool {
        self.master.lock().is_some() || self.server.lock().is_some()
    }

    /// Requests a graceful shutdown.
    pub fn request_stop(&self) {
        self.stop.lock().notify_one();
    }

    /// Drops the references to a process that has crashed or is about to.
    pub fn forget_process(&self) {
        self.master.lock().take();
        self.server.lock().take();
    }

    /// Marks a graceful shutdown as complete, then waits for the simulation loop to remove the process.
    pub async fn finish_shutdown(&self) -> turmoil::Result {
        self.has_stopped.store(true, Ordering::Relaxed);
        std::future::pending().await
    }
}
