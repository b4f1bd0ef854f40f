//! Records acknowledged writes and invariant violations.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use hay_cluster_client::volume::NeedleRange;
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::entropy;
use crate::trace::Trace;

/// An acknowledged needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Needle {
    pub volume: VolumeId,
    pub key: NeedleKey,
    pub cookie: Cookie,
    pub length: u32,
}

impl Needle {
    pub fn data(&self) -> Bytes {
        data(self.key, self.length)
    }

    pub fn range(&self) -> NeedleRange {
        let Self { volume, key, cookie, length } = *self;
        NeedleRange { volume, key, cookie, offset: 0, length }
    }
}

/// Generates the content for a key deterministically.
pub fn data(key: NeedleKey, length: u32) -> Bytes {
    let mut bytes = vec![0; length as usize];
    entropy::fill(key.0 as u64, &mut bytes);
    bytes.into()
}

/// A guard that counts a writer's operation as in flight.
pub struct InFlightGuard<'a>(&'a AtomicUsize);

impl Drop for InFlightGuard<'_> {
    /// Also runs when the writer is killed.
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The observations of one run.
pub struct History {
    trace: Arc<Trace>,
    acknowledged: Mutex<Vec<Needle>>,
    violations: Mutex<Vec<String>>,
    /// The servers of each volume and epoch, according to the first lease granted.
    pub(super) grants: Mutex<BTreeMap<(VolumeId, Epoch), Vec<String>>>,
    /// The leader of each term.
    leaders: Mutex<BTreeMap<u64, String>>,
    /// Number of writer operations in flight.
    busy: AtomicUsize,
    /// Reads that returned the written bytes.
    pub reads: AtomicUsize,
    /// Volumes that were sealed at the end of the run.
    pub sealed: AtomicUsize,
    /// Repairs that were started.
    pub repairs: AtomicUsize,
    /// Needles rejected by a fenced replica.
    pub fenced: AtomicUsize,
    /// Stored needles covered by the final comparison, acknowledged or not.
    pub compared: AtomicUsize,
    pub shard_writes: AtomicUsize,
}

impl History {
    pub fn new(trace: Arc<Trace>) -> Self {
        Self {
            trace,
            acknowledged: Mutex::default(),
            violations: Mutex::default(),
            grants: Mutex::default(),
            leaders: Mutex::default(),
            busy: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            sealed: AtomicUsize::new(0),
            repairs: AtomicUsize::new(0),
            fenced: AtomicUsize::new(0),
            compared: AtomicUsize::new(0),
            shard_writes: AtomicUsize::new(0),
        }
    }

    pub fn acknowledge(&self, needle: Needle, epoch: Epoch, writer: &str) {
        let Needle { volume, key, length, .. } = needle;
        self.trace.record(format_args!(
            "{writer}: {:x} of {length} bytes is on volume {volume}, epoch {epoch}",
            key.0
        ));
        self.acknowledged.lock().push(needle);
    }

    pub fn acknowledged(&self) -> Vec<Needle> {
        self.acknowledged.lock().clone()
    }

    /// Picks a random acknowledged needle, if there is one.
    pub fn random_needle(&self, rng: &mut StdRng) -> Option<Needle> {
        let acknowledged = self.acknowledged.lock();
        (!acknowledged.is_empty()).then(|| acknowledged[rng.random_range(0..acknowledged.len())])
    }

    pub fn violation(&self, what: fmt::Arguments<'_>) {
        self.trace.record(format_args!("VIOLATION: {what}"));
        let mut violations = self.violations.lock();
        if violations.len() < 20 {
            violations.push(what.to_string());
        }
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().clone()
    }

    /// Records that a master claims to be the leader of `term`.
    pub fn record_leader(&self, term: u64, master: &str) {
        let mut leaders = self.leaders.lock();
        let before = leaders.get(&term).cloned();
        match before {
            None => {
                self.trace.record(format_args!("{master} leads in term {term}"));
                leaders.insert(term, master.to_owned());
            }
            Some(before) if before == master => {}
            Some(before) => self.violation(format_args!("{before} and {master} both lead in term {term}")),
        }
    }

    pub fn leader_terms(&self) -> usize {
        self.leaders.lock().len()
    }

    /// Counts an operation as in flight until the guard is dropped.
    pub fn in_flight(&self) -> InFlightGuard<'_> {
        self.busy.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(&self.busy)
    }

    /// The number of writer operations in flight.
    pub fn busy(&self) -> usize {
        self.busy.load(Ordering::Relaxed)
    }

    pub fn record_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }
}
