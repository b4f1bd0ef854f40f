//! Tests the store on a simulated disk against a reference model. See `simulated-disk/src/lib.rs` for the
//! fault model.

mod any_bytes;
mod broken_rules;
mod damaged;
mod enumerated;
mod every_bit;
mod expected;
mod seeds;
mod steps;

use std::path::Path;

use hay_common::clock::ManualClock;
use hay_simulated_disk::{Choices, Death, Image, Lie, Odds, SimulatedDisk, explore};
use tokio::runtime::Runtime;

use super::*;
use crate::store::rules::{Rule, is_broken};
use expected::{Expected, ExpectedVolume, Name, Trust, ensure, members};
use steps::Step;

/// A result whose error describes the violation.
type Verdict<T = ()> = Result<T, String>;

const DIR: &str = "/d";

/// The extensions of the files whose corruption loses data.
const VITAL: [&str; 2] = ["vol", "tombstones"];

fn content((key, cookie): Name, len: usize) -> Bytes {
    data(key.0 * 3 + u128::from(cookie.0), len)
}

fn new_needle(name: Name, len: usize, epoch: Epoch) -> NewNeedle {
    NewNeedle::new(epoch, name.0, name.1, 2, vec![content(name, len)], None).unwrap()
}

/// Reads a number from an environment variable, which configures longer runs.
fn told(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// With `HAY_LOG=debug`, logs every disk call and the store's own messages.
fn log_if_told() {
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
    during: Expected,
    trust: Trust,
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
    fn new(choices: Choices, trust: Trust) -> Self {
        Self {
            disk: SimulatedDisk::new(choices),
            process: None,
            expected: Expected::new(),
            during: Expected::new(),
            trust,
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
        Self { disk, process: None, during: Expected::new(), expected, ..*self }
    }

    /// A stopped copy of this machine after a power failure with `image` on its disk.
    fn without_power(&self, image: &Image, expected: &Expected, choices: &mut Choices) -> Self {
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
        self.expected.values_mut().for_each(|volume| volume.anew = None);
        self.starts += 1;
        if is_broken(Rule::SyncBeforeRename) {
            self.disk.lie(Lie::Named(".new"));
        }
        let config = StoreConfig {
            // Keep these small, so that zero-filling and checkpoints happen often.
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
    fn start(&mut self) -> Verdict {
        self.open().map_err(|error| {
            let cause =
                std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("it does not start: {error}{cause}")
        })?;
        self.look(true)
    }

    /// Compares the store with the model. With `is_fresh`, the process has just read its files, so its view
    /// resolves unknown outcomes. Later, its view of a half-failed command may differ from the disk.
    fn look(&mut self, is_fresh: bool) -> Verdict {
        let Some(Process { store, runtime }) = &self.process else { return Ok(()) };
        let node = *self.node.get_or_insert(store.node());
        ensure(node == store.node(), || format!("the server was {node}, and is {}", store.node()))?;
        let image = self.disk.image();
        for (id, volume) in &mut self.expected {
            let file = |ending| Path::new(DIR).join(format!("{:08}.{ending}", id.0));
            volume.is_spoiled |= VITAL.into_iter().any(|ending| image.is_spoiled(&file(ending)));
        }
        self.unreadable =
            runtime.block_on(expected::look(store, &mut self.expected, self.trust, is_fresh))?;
        Ok(())
    }

    fn probe(&mut self) -> Verdict {
        let Some(Process { store, runtime }) = &self.process else { return Ok(()) };
        runtime.block_on(expected::probe(store, &mut self.expected, self.trust, &mut self.sent))
    }

    /// Restarts, then compares and probes the store. Also checks what survives a power failure that drops all
    /// unsynced data, both after the startup and after the probe.
    fn judge(&mut self) -> Verdict {
        self.start()?;
        let shown = self.disk.image();
        if shown.has_unsynced() {
            let mut again = self.without_power(&shown, &self.expected, &mut Choices::first());
            again.start().map_err(|wrong| format!("after it had started and the power failed: {wrong}"))?;
        }
        self.probe()?;
        self.look(false)?;
        self.lose_power();
        self.start().map_err(|wrong| format!("after it had been used and the power failed: {wrong}"))
    }
}
