//! Tests the store on a simulated disk against a reference model. See `simulated-disk/src/lib.rs` for the
//! fault model.
//!
//! An *image* is a snapshot of the simulated disk. `Choices` supplies the simulation's random decisions;
//! `first()` and `last()` always take the first or the last option. A *probe* tries appends, to check that
//! the store accepts exactly the valid ones.

mod damaged;
mod disabled_rules;
mod enumerated;
mod every_bit;
mod fuzz;
mod model;
mod seeds;
mod steps;

use std::path::Path;

use hay_common::clock::ManualClock;
use hay_simulated_disk::{Choices, CrashKind, FalseSync, FaultRates, Image, SimulatedDisk, explore};
use tokio::runtime::Runtime;

use super::*;
use crate::store::rules::{Rule, is_disabled};
use model::{Expected, ExpectedVolume, FaultLevel, Name, ensure, members};
use steps::Step;

/// A result whose error describes the violation.
type CheckResult<T = ()> = Result<T, String>;

const DIR: &str = "/d";

/// The extensions of the files whose corruption loses data.
const DATA_FILES: [&str; 2] = ["vol", "tombstones"];

fn content(key: NeedleKey, cookie: Cookie, len: usize) -> Bytes {
    data(key.0 * 3 + u128::from(cookie.0), len)
}

fn new_needle(name: Name, len: usize, epoch: Epoch) -> NewNeedle {
    NewNeedle::new(epoch, name.0, name.1, 2, vec![content(name.0, name.1, len)], None).unwrap()
}

/// Reads a number from an environment variable, which configures longer runs.
fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// With `HAY_LOG=debug`, logs every disk call and the store's own messages.
fn init_logging() {
    if std::env::var_os("HAY_LOG").is_some() {
        hay_common::telemetry::start(hay_common::telemetry::LogFormat::Text, || None);
    }
}

/// A running store. All its work runs on the calling thread, during calls.
struct Process {
    store: Store,
    // Dropped last, because the store's appenders run in it.
    runtime: Runtime,
}

/// A simulated machine: its disk, its process and the model of what the disk must hold.
struct Machine {
    disk: SimulatedDisk,
    process: Option<Process>,
    expected: Expected,
    /// The model as it was while the last step was running.
    expected_during_step: Expected,
    fault_level: FaultLevel,
    /// The server's id, which must never change.
    node: Option<NodeId>,
    /// The number of processes started. Each gets its own random seed.
    starts: u64,
    /// The number of needles sent.
    sent: u128,
    /// Acknowledged needles that the last comparison could not read.
    unreadable: usize,
    /// The volume with a compaction in progress.
    compacting: Option<VolumeId>,
}

impl Machine {
    fn new(choices: Choices, fault_level: FaultLevel) -> Self {
        Self {
            disk: SimulatedDisk::new(choices),
            process: None,
            expected: Expected::new(),
            expected_during_step: Expected::new(),
            fault_level,
            node: None,
            starts: 0,
            sent: 0,
            unreadable: 0,
            compacting: None,
        }
    }

    /// A stopped copy of this machine with `image` on its disk.
    fn with(&self, image: Image, expected: &Expected) -> Self {
        let disk = SimulatedDisk::with(image, Choices::first());
        let expected = expected.clone();
        Self { disk, process: None, expected_during_step: Expected::new(), expected, ..*self }
    }

    /// A stopped copy of this machine after a power failure with `image` on its disk.
    fn after_power_failure(&self, image: &Image, expected: &Expected, choices: &mut Choices) -> Self {
        let mut machine = self.with(image.after_power_loss(choices), expected);
        machine.expected.values_mut().for_each(ExpectedVolume::lose_power);
        machine
    }

    fn lose_power(&mut self) {
        self.disk.lose_power();
        self.expected.values_mut().for_each(ExpectedVolume::lose_power);
    }

    /// Kills any running process and starts a new one on the same disk.
    fn open(&mut self) -> Result<(), StoreError> {
        (self.process, self.compacting) = (None, None);
        self.expected.values_mut().for_each(|volume| volume.rebuild = None);
        self.starts += 1;
        if is_disabled(Rule::SyncBeforeRename) {
            self.disk.fake_syncs(FalseSync::Suffix(".new"));
        }
        let config = StoreConfig {
            // Keep these small, so that zeroing and checkpoints happen often.
            zero_ahead_bytes: 4 << 10,
            checkpoint_every_bytes: 2 << 10,
            reserve_bytes: 0,
            ..StoreConfig::new(DIR, cluster())
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let (clock, random) = (ManualClock::at(self.starts), SeededRandom::shared(self.starts));
        let store = {
            let _inside = runtime.enter();
            Store::open(config, self.disk.start(), clock, random)?
        };
        self.process = Some(Process { store, runtime });
        Ok(())
    }

    /// Like [`Machine::open`], and compares the store with the model.
    fn start(&mut self) -> CheckResult {
        self.open().map_err(|error| {
            let cause =
                std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("startup failed: {error}{cause}")
        })?;
        self.compare_with_model(true)
    }

    /// Compares the store with the model. With `has_just_started`, the process has just read its files, so
    /// its view resolves unknown outcomes. Later, its view of a half-failed command may differ from the disk.
    fn compare_with_model(&mut self, has_just_started: bool) -> CheckResult {
        let Some(Process { store, runtime }) = &self.process else { return Ok(()) };
        let node = *self.node.get_or_insert(store.node());
        ensure(node == store.node(), || format!("the server id changed from {node} to {}", store.node()))?;
        let image = self.disk.image();
        for (id, volume) in &mut self.expected {
            let file = |ending| Path::new(DIR).join(format!("{:08}.{ending}", id.0));
            volume.is_corrupt |= DATA_FILES.into_iter().any(|ending| image.is_corrupt(&file(ending)));
        }
        self.unreadable = runtime.block_on(model::compare_with_model(
            store,
            &mut self.expected,
            self.fault_level,
            has_just_started,
        ))?;
        Ok(())
    }

    fn probe(&mut self) -> CheckResult {
        let Some(Process { store, runtime }) = &self.process else { return Ok(()) };
        runtime.block_on(model::probe(store, &mut self.expected, self.fault_level, &mut self.sent))
    }

    /// Restarts, then compares and probes the store. Also checks what survives a power failure that drops all
    /// unsynced data, both after the startup and after the probe.
    fn verify(&mut self) -> CheckResult {
        self.start()?;
        let image_after_startup = self.disk.image();
        if image_after_startup.has_unsynced() {
            let mut again =
                self.after_power_failure(&image_after_startup, &self.expected, &mut Choices::first());
            again.start().map_err(|violation| format!("after startup and a power loss: {violation}"))?;
        }
        self.probe()?;
        self.compare_with_model(false)?;
        self.lose_power();
        self.start().map_err(|violation| format!("after appends and a power loss: {violation}"))
    }
}
