//! One pass over a file of records, which reads every byte and verifies every checksum.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use hay_common::disk::{DiskFile, read_exact_at};
use hay_needle::{Header, Index, Outcome, Replay, ScannedRecord, Seeds};
use serde::Serialize;

/// A file of records: a volume's data file, its deletion journal or a quarantined torn tail.
pub struct Records<'a> {
    pub file: &'a dyn DiskFile,
    pub seeds: Seeds,
    /// The volume offset of the file's first byte. Zero except for a torn tail.
    pub base: u64,
    /// The length of the volume that is known to have been durable.
    pub synced: u64,
}

impl Records<'_> {
    /// Replays records into `index` from volume offset `from`, until the file ends or `visit` breaks. Calls
    /// `progress` with the size of each read.
    pub fn scan(
        &self,
        from: u64,
        index: &mut Index,
        visit: &mut dyn FnMut(ScannedRecord) -> ControlFlow<()>,
        progress: &dyn Fn(u64),
    ) -> io::Result<Outcome> {
        let mut replay = Replay::new(self.seeds, from, self.base + self.file.len()?, self.synced);
        let mut window = Vec::new();
        let mut flow = ControlFlow::Continue(());
        while let Some(range) = replay.next_range().filter(|_| flow.is_continue()) {
            // A window is 1 MiB or one record, so the cast is lossless.
            window.resize((range.end - range.start) as usize, 0);
            read_exact_at(self.file, &mut window, range.start - self.base)?;
            replay.feed_with_visitor(&window, index, &mut |record| {
                if flow.is_continue() {
                    flow = visit(record);
                }
            });
            progress(replay.next_range().map_or(range.end, |next| next.start) - range.start);
        }
        Ok(replay.finish())
    }
}

/// Statistics about the records of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RecordStats {
    /// Needle records, including deleted ones.
    pub needles: u64,
    /// Needle records with corrupt data.
    pub damaged: u64,
    /// Total data bytes of the needles.
    pub data_bytes: u64,
    /// Total record bytes of the needles, including headers, checksums and padding.
    pub record_bytes: u64,
    /// A histogram of data lengths, keyed by the length rounded up to a power of two.
    pub sizes: BTreeMap<u32, u64>,
    pub tombstones: u64,
    /// Group commits.
    pub batches: u64,
    /// The earliest batch time, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// The latest batch time, in milliseconds since 1970.
    #[serde(rename = "youngest_ms")]
    pub newest_ms: Option<u64>,
}

impl RecordStats {
    pub fn count(&mut self, record: &ScannedRecord) {
        match record.header {
            Header::Needle(needle) => {
                self.needles += 1;
                self.damaged += u64::from(!record.intact);
                self.data_bytes += u64::from(needle.length);
                self.record_bytes += record.header.record_len();
                *self.sizes.entry(needle.length.next_power_of_two()).or_default() += 1;
            }
            Header::Tombstone { .. } => self.tombstones += 1,
            Header::Batch(batch) => {
                self.batches += 1;
                let time = Some(batch.time_ms);
                self.oldest_ms = self.oldest_ms.min(time).or(time);
                self.newest_ms = self.newest_ms.max(time);
            }
        }
    }
}
