//! Pinned copies. They have segments of their own, which are not evicted before their time ends. The state is thus
//! one time for each segment, however many needles are pinned.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::MIB;
use hay_common::model::VolumeState;
use hay_needle::record_len;

use super::{NewCopy, Promoted, name_of};
use crate::limits::{PINNED_CACHE_DIVISOR, PINNED_PARTIAL_SEGMENTS_MAX, PINNED_SEGMENT_SPREAD};
use crate::store::{Needle, Store, VolumeInfo};
use crate::tiers::{NeedleId, Tiers};

const FILE: &str = "pins";
const HEADER: &str = "haystore pins 1";

/// The Unix time in milliseconds until which each segment is pinned. An entry stays after its time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pins(BTreeMap<VolumeId, u64>);

impl Pins {
    /// Without a readable file, all copies are ordinary ones. Blocks.
    pub(super) fn load(store: &Store) -> Self {
        let loaded = match store.load_text(FILE) {
            Ok(None) => return Self::default(),
            Ok(Some(text)) => Self::decode(&text),
            Err(_) => None,
        };
        loaded.unwrap_or_else(|| {
            tracing::warn!("pins of promoted copies are unreadable; repeat `hay tier promote`");
            Self::default()
        })
    }

    fn decode(text: &str) -> Option<Self> {
        let entry = |line: &str| {
            let (segment, until_ms) = line.split_once(' ')?;
            Some((VolumeId(segment.parse().ok()?), until_ms.parse::<u64>().ok()?))
        };
        let lines = text.strip_prefix(HEADER)?.strip_prefix('\n')?.lines();
        lines.map(entry).collect::<Option<_>>().map(Self)
    }

    fn encode(&self) -> String {
        let lines = self.0.iter().map(|(segment, until_ms)| format!("{segment} {until_ms}\n"));
        std::iter::once(format!("{HEADER}\n")).chain(lines).collect()
    }

    /// Whether the segment is or was pinned.
    pub(super) fn contains(&self, segment: VolumeId) -> bool {
        self.0.contains_key(&segment)
    }

    pub(super) fn is_pinned(&self, segment: VolumeId, now_ms: u64) -> bool {
        self.0.get(&segment).is_some_and(|until_ms| now_ms < *until_ms)
    }

    /// Whether copies that are pinned until `until_ms` may join a segment. All its copies then stay for the longer time.
    pub(super) fn may_share(&self, segment: VolumeId, until_ms: u64, partial_segments: usize) -> bool {
        let is_close =
            |own_ms: &u64| u128::from(own_ms.abs_diff(until_ms)) <= PINNED_SEGMENT_SPREAD.as_millis();
        partial_segments >= PINNED_PARTIAL_SEGMENTS_MAX || self.0.get(&segment).is_some_and(is_close)
    }

    /// Never shortens a time, because the segment may also hold the copies of another directory.
    pub(super) fn extend(&mut self, segment: VolumeId, until_ms: u64) {
        let own_ms = self.0.entry(segment).or_default();
        *own_ms = until_ms.max(*own_ms);
    }

    pub(super) fn remove(&mut self, segment: VolumeId) {
        self.0.remove(&segment);
    }
}

impl Promoted {
    pub(in crate::tiers) fn set_hot_store(&self, store: &Arc<Store>) {
        self.hot_store.store(Arc::new(Arc::downgrade(store)));
    }

    /// Saves a change before it takes effect. The caller holds `admitting`.
    pub(super) async fn change_pins(&self, change: impl FnOnce(&mut Pins)) -> Result<(), String> {
        let before = self.pins.load_full();
        let mut pins = Pins::clone(&before);
        change(&mut pins);
        if pins == *before {
            return Ok(());
        }
        pins.0.retain(|segment, _| self.store.state(*segment).is_some());
        let text = pins.encode();
        self.blocking(move |store| store.save_text(FILE, &text)).await?;
        self.pins.store(Arc::new(pins));
        Ok(())
    }

    /// The pinned segment that holds the copy with this name.
    pub(super) async fn pinned_segment(&self, key: NeedleKey, cookie: Cookie) -> Option<VolumeId> {
        let (pins, now_ms) = (self.pins.load_full(), self.clock.wall_ms());
        for segment in self.segments.load_full().iter().rev() {
            if pins.is_pinned(*segment, now_ms) && self.store.locate(*segment, key, cookie).await.is_ok() {
                return Some(*segment);
            }
        }
        None
    }

    /// The bytes of the records that may still be pinned.
    pub(in crate::tiers) fn pinnable_bytes(&self) -> u64 {
        if self.is_disabled() {
            return 0;
        }
        let (pins, now_ms) = (self.pins.load_full(), self.clock.wall_ms());
        // The next copy can pin a writable segment again, although its time has ended.
        let counts = |info: &VolumeInfo| {
            pins.is_pinned(info.id, now_ms) || pins.contains(info.id) && info.state == VolumeState::Writable
        };
        let pinned_bytes = self.store.infos().into_iter().filter(counts).map(|info| info.size_bytes).sum();
        let share_bytes = (self.capacity_bytes / PINNED_CACHE_DIVISOR).saturating_sub(pinned_bytes);
        share_bytes.min(self.spare_disk_bytes())
    }

    /// A cache without reserved space shares its disk with the hot volumes. Pinning then leaves them as much free
    /// space above their reserve as the whole cache could take.
    fn spare_disk_bytes(&self) -> u64 {
        if self.reserved_bytes > 0 {
            return u64::MAX;
        }
        let Some(hot) = self.hot_store.load().upgrade() else { return 0 };
        hot.space().free.saturating_sub(hot.config().reserve_bytes + self.capacity_bytes)
    }

    /// Extends the time of the needles that have pinned copies. Returns for each needle whether it has one.
    pub(in crate::tiers) async fn renew(
        &self,
        needles: &[NeedleId],
        until_ms: u64,
    ) -> Result<Vec<bool>, String> {
        if self.is_disabled() {
            return Ok(vec![false; needles.len()]);
        }
        let _admitting = self.admitting.lock().await;
        let mut segments = Vec::with_capacity(needles.len());
        for id in needles {
            let (key, cookie) = name_of(*id);
            segments.push(self.pinned_segment(key, cookie).await);
        }
        self.change_pins(|pins| {
            segments.iter().flatten().for_each(|segment| pins.extend(*segment, until_ms))
        })
        .await?;
        Ok(segments.iter().map(Option::is_some).collect())
    }

    /// Stores pinned copies. Returns for each whether it has fitted. The caller holds `pinning`.
    pub(in crate::tiers) async fn pin(
        &self,
        origin: &Weak<Tiers>,
        needles: Vec<(NeedleId, Needle)>,
        until_ms: u64,
    ) -> Result<Vec<bool>, String> {
        let (mut fitted, mut batch, mut batch_bytes) = (Vec::with_capacity(needles.len()), Vec::new(), 0);
        let mut pinnable_bytes = self.pinnable_bytes();
        for (id, needle) in needles {
            let bytes = record_len(needle.length);
            let fits = self.accepts_length(needle.length) && batch_bytes + bytes <= pinnable_bytes;
            fitted.push(fits);
            if fits {
                batch_bytes += bytes;
                batch.extend(NewCopy::new(id, origin.clone(), needle));
            }
            if batch_bytes >= self.segment_bytes().min(MIB as u64) {
                self.admit(std::mem::take(&mut batch), Some(until_ms)).await?;
                (batch_bytes, pinnable_bytes) = (0, self.pinnable_bytes());
            }
        }
        self.admit(batch, Some(until_ms)).await?;
        Ok(fitted)
    }
}
