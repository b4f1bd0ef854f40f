//! The heat of this server's volumes, which is a decaying score of their reads, and the file that keeps it
//! across restarts.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::HashMap;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::tiers::Heat;
use parking_lot::{Mutex, RwLock};

use crate::store::{Store, VolumeInfo};

const FILE: &str = "heat";
const HEADER: &str = "haystore heat 1";

struct Entry {
    /// The score of the reads since the last update.
    pending: AtomicU64,
    /// The needle count at the last update. An increase is a write.
    needles: AtomicU64,
    heat: Mutex<Heat>,
}

impl Entry {
    fn new(heat: Heat) -> Self {
        Self { pending: AtomicU64::new(0), needles: AtomicU64::new(u64::MAX), heat: Mutex::new(heat) }
    }
}

#[derive(Default)]
pub(super) struct VolumeHeat {
    entries: RwLock<HashMap<VolumeId, Entry>>,
    has_changed: AtomicBool,
    saving: Mutex<()>,
}

impl VolumeHeat {
    /// Reads the file. Without a usable one, every volume counts as just written. Blocks.
    pub fn load(store: &Store) -> Self {
        let text = store.load_text(FILE).unwrap_or_else(|error| {
            tracing::warn!(
                error = error.full_message(),
                "volume heat is unreadable; all volumes count as just written"
            );
            None
        });
        let entries = text.as_deref().and_then(parse).unwrap_or_default();
        Self { entries: RwLock::new(entries), ..Self::default() }
    }

    pub fn count(&self, volume: VolumeId, score: u64) {
        if let Some(entry) = self.entries.read().get(&volume) {
            entry.pending.fetch_add(score, Ordering::Relaxed);
        }
    }

    pub fn set(&self, volume: VolumeId, heat: Heat) {
        self.entries.write().insert(volume, Entry::new(heat));
    }

    /// Applies the reads and writes since the last call, and puts the result into `infos`.
    pub fn update(&self, infos: &mut [VolumeInfo], now_ms: u64) {
        for info in infos {
            if !self.entries.read().contains_key(&info.id) {
                let new = || Entry::new(Heat { written_ms: now_ms, ..Heat::default() });
                self.entries.write().entry(info.id).or_insert_with(new);
                self.has_changed.store(true, Ordering::Relaxed);
            }
            let entries = self.entries.read();
            let Some(entry) = entries.get(&info.id) else { continue };
            let mut heat = entry.heat.lock();
            let score = entry.pending.swap(0, Ordering::Relaxed);
            let has_grown = entry.needles.swap(info.needles, Ordering::Relaxed) < info.needles;
            let was_written = has_grown && info.state == VolumeState::Writable && !info.filling;
            if score > 0 {
                heat.add(score, now_ms);
            }
            if was_written {
                heat.written_ms = now_ms;
            }
            self.has_changed.fetch_or(score > 0 || was_written, Ordering::Relaxed);
            info.tiering.heat = *heat;
        }
    }

    pub fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }

    /// Writes the file, without the volumes that are gone. A failure is only logged. Blocks.
    pub fn save(&self, store: &Store) {
        let _guard = self.saving.lock();
        self.has_changed.store(false, Ordering::Relaxed);
        self.entries.write().retain(|id, _| store.state(*id).is_some());
        let mut lines: Vec<(VolumeId, Heat)> =
            self.entries.read().iter().map(|(id, entry)| (*id, *entry.heat.lock())).collect();
        lines.sort_unstable_by_key(|(id, _)| *id);
        let mut text = format!("{HEADER}\n");
        for (id, Heat { score, read_ms, written_ms, moved_ms }) in lines {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{id} {score} {read_ms} {written_ms} {moved_ms}");
        }
        if let Err(error) = store.save_text(FILE, &text) {
            self.has_changed.store(true, Ordering::Relaxed);
            tracing::warn!(error = error.full_message(), "volume heat not saved");
        }
    }
}

fn parse(text: &str) -> Option<HashMap<VolumeId, Entry>> {
    let mut lines = text.lines();
    lines.next().filter(|head| *head == HEADER)?;
    let entry = |line: &str| {
        let numbers: Vec<u64> = line.split(' ').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [id, score, read_ms, written_ms, moved_ms] = numbers.try_into().ok()?;
        Some((VolumeId(id.try_into().ok()?), Entry::new(Heat { score, read_ms, written_ms, moved_ms })))
    };
    lines.map(entry).collect()
}
