//! The heat of this server's volumes, which is a decaying score of their reads, and the file that keeps it
//! across restarts.
//!
//! Only repeated reads of a needle count, so that a backup or another scan heats nothing.

use std::fmt::Write;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::HashMap;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::tiers::Heat;
use parking_lot::{Mutex, RwLock};

use super::NeedleId;
use super::history::History;
use crate::limits::{HEAT_HISTORY_NEEDLES, HEAT_HISTORY_PERIOD};
use crate::store::{Store, VolumeInfo};

const FILE: &str = "heat";
const HEADER: &str = "haystore heat 1";
/// Up to this count, a needle has been read only once. The ranges of one pass over it can overlap a little.
const SINGLE_READ_MAX: u64 = Heat::READ + Heat::READ / 4;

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
    /// Allocated at the first read, so that a server without tiers has none.
    history: OnceLock<History>,
    halved_ms: AtomicU64,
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

    pub fn count(&self, needle: NeedleId, score: u64) {
        let history = self.history.get_or_init(|| History::new(HEAT_HISTORY_NEEDLES));
        if history.add((needle.key, needle.cookie), score) > SINGLE_READ_MAX
            && let Some(entry) = self.entries.read().get(&needle.volume)
        {
            entry.pending.fetch_add(score, Ordering::Relaxed);
        }
    }

    fn forget_old_reads(&self, now_ms: u64) {
        if now_ms.abs_diff(self.halved_ms.load(Ordering::Relaxed)) >= HEAT_HISTORY_PERIOD.as_millis() as u64 {
            self.halved_ms.store(now_ms, Ordering::Relaxed);
            self.history.get().into_iter().for_each(History::halve);
        }
    }

    pub fn set(&self, volume: VolumeId, heat: Heat) {
        self.entries.write().insert(volume, Entry::new(heat));
    }

    /// Applies the reads and writes since the last call, and puts the result into `infos`.
    pub fn update(&self, infos: &mut [VolumeInfo], now_ms: u64) {
        self.forget_old_reads(now_ms);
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

#[cfg(test)]
mod tests {
    use hay_common::ids::{Cookie, NeedleKey};

    use super::*;

    #[test]
    fn nightly_scan_adds_no_heat_but_a_repeated_read_does() {
        let (heat, volume) = (VolumeHeat::default(), VolumeId(1));
        heat.set(volume, Heat::default());
        let needle = |n: u32| NeedleId { volume, key: NeedleKey(n.into()), cookie: Cookie(n) };
        let pending = || heat.entries.read()[&volume].pending.load(Ordering::Relaxed);
        for hour in 0..7 * 24 {
            heat.update(&mut [], hour * 3_600_000);
            if hour % 24 == 3 {
                (0..1_000).for_each(|n| heat.count(needle(n), Heat::READ));
                (0..64).for_each(|_| heat.count(needle(1_000), Heat::READ / 64 + 1));
            }
        }
        assert_eq!(pending(), 0);
        (0..3).for_each(|_| heat.count(needle(5_000), Heat::READ));
        assert_eq!(pending(), 2 * Heat::READ);
    }
}
