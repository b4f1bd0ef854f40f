//! Crash recovery without I/O: consumes windows of a file, updates the index and reports the outcome.
//!
//! Damage is classified by the synced length, which each batch header records. Damage below the highest
//! synced length found anywhere in the file is corruption and is left in place. Damage above it is a torn
//! write. The two look the same when first found, so records after unclassified damage are held back until a
//! later batch or the end of the file decides.
//!
//! A position without a valid record is read again, because a failing disk may return wrong bytes once.
//! Spurious zeros would otherwise be taken for the end of the file, and the real records there would be
//! overwritten.

use std::ops::Range;

use crate::codec::all_zero;
use crate::scan::{Step, resync, step};
use crate::sums::record_len;
use crate::{ALIGN_BYTES, Entries, HEADER_BYTES, Header, HeaderError, NeedleHeader, Seeds};

/// The window size, unless a record needs more.
const WINDOW_BYTES: usize = 1 << 20;
/// Maximum number of corrupt ranges that are listed. The rest are only counted.
const NAMED_MAX: usize = 16;
/// Maximum number of re-reads. Each costs a window, and a disk that needs more is clearly faulty.
pub(crate) const DOUBTS_MAX: u32 = 256;

/// An unreadable range of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    pub range: Range<u64>,
    /// A human-readable description.
    pub reason: String,
    /// The names of the needles in this range are unknown.
    pub nameless: bool,
}

/// A record with a valid header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    pub offset: u64,
    pub header: Header,
    /// Whether the data is valid too.
    pub intact: bool,
}

/// The result of a replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The offset for the next record.
    pub end: u64,
    /// All bytes below this offset are known to have been durable.
    pub synced: u64,
    /// The first few corrupt ranges: damage below the synced length, and records written by a newer program.
    pub corrupt: Vec<Damage>,
    /// The total number of corrupt ranges.
    pub corrupt_count: u64,
    /// Needles with unknown names may have been lost, so a needle missing from the index may still have
    /// existed.
    pub lost: bool,
    /// The start of a torn tail, which must be quarantined and then truncated. Equal to `end`.
    pub torn: Option<u64>,
    /// The number of needles and tombstones applied.
    pub records: u64,
    /// Upper bound on the bytes of records that tombstones deleted.
    pub garbage: u64,
    /// When the last batch was written, in milliseconds since 1970, or 0 if there was none.
    pub time_ms: u64,
}

#[derive(Debug)]
enum Mode {
    /// A record is expected.
    Records,
    /// Only zeros have been read since `from`.
    Zeros { from: u64 },
    /// Searching for the next valid header. The damage is `unjudged.last()`, unless it is already classified.
    Lost,
    /// The end of the file was reached.
    Over { clean_from: Option<u64> },
}

/// The state of a replay.
#[derive(Debug)]
pub struct Replay {
    seeds: Seeds,
    at: u64,
    file_len: u64,
    window: usize,
    synced: u64,
    mode: Mode,
    corrupt: Vec<Damage>,
    corrupt_count: u64,
    lost: bool,
    unjudged: Vec<Damage>,
    waiting: Vec<(u64, Header)>,
    /// The offset of the last read that found no valid record, and whether it found zeros.
    doubted: Option<(u64, bool)>,
    doubts_left: u32,
    records: u64,
    garbage: u64,
    time_ms: u64,
}

impl Replay {
    /// Starts a replay at `from` in a file of `file_len` bytes, of which `synced` are known to have been
    /// durable.
    pub fn new(seeds: Seeds, from: u64, file_len: u64, synced: u64) -> Self {
        Self {
            seeds,
            at: from,
            file_len,
            window: WINDOW_BYTES,
            synced,
            mode: if from < file_len { Mode::Records } else { Mode::Over { clean_from: None } },
            corrupt: Vec::new(),
            corrupt_count: 0,
            lost: false,
            unjudged: Vec::new(),
            waiting: Vec::new(),
            doubted: None,
            doubts_left: DOUBTS_MAX,
            records: 0,
            garbage: 0,
            time_ms: 0,
        }
    }

    /// Returns the byte range to read next, or `None` at the end. A range may be requested again.
    pub fn wants(&self) -> Option<Range<u64>> {
        match self.mode {
            Mode::Over { .. } => None,
            _ => Some(self.at..self.file_len.min(self.at + self.window as u64)),
        }
    }

    /// Returns the current offset if only valid records precede it, otherwise `None`.
    pub fn whole_to(&self) -> Option<u64> {
        let is_whole = matches!(self.mode, Mode::Records | Mode::Over { clean_from: None });
        (is_whole && self.unjudged.is_empty() && self.corrupt_count == 0).then_some(self.at)
    }

    /// Consumes the whole range that [`Replay::wants`] returned, and applies to `index` the records that
    /// cannot be part of a torn tail.
    pub fn feed(&mut self, window: &[u8], index: &mut dyn Entries) {
        self.feed_and_tell(window, index, &mut |_| {});
    }

    /// Like `feed`, and calls `seen` in file order for every record with a valid header, including those held
    /// back.
    pub fn feed_and_tell(&mut self, window: &[u8], index: &mut dyn Entries, seen: &mut dyn FnMut(Seen)) {
        let is_last = self.at + window.len() as u64 >= self.file_len;
        let mut rest = window;
        self.window = WINDOW_BYTES;
        while !rest.is_empty() {
            let advanced = match self.mode {
                Mode::Records => self.record(rest, is_last, index, seen),
                Mode::Zeros { from } => self.zeros(rest, from),
                Mode::Lost => self.search(rest, is_last),
                Mode::Over { .. } => None,
            };
            let Some(advanced) = advanced else { return };
            self.at += advanced as u64;
            rest = rest.get(advanced..).unwrap_or_default();
        }
        if is_last {
            let clean_from = match self.mode {
                Mode::Zeros { from } => Some(from),
                _ => None,
            };
            self.mode = Mode::Over { clean_from };
        }
    }

    /// Processes the record at the front of `rest`. Returns the bytes consumed, or `None` if another window
    /// is needed.
    fn record(
        &mut self,
        rest: &[u8],
        is_last: bool,
        index: &mut dyn Entries,
        seen: &mut dyn FnMut(Seen),
    ) -> Option<usize> {
        let found = step(self.seeds, self.at, rest);
        if let Step::More(needed) = found
            && !is_last
        {
            self.window = needed.max(WINDOW_BYTES);
            return None;
        }
        if !matches!(found, Step::Record { intact: true, .. }) && self.is_doubtful(found == Step::Zeros) {
            return None;
        }
        match found {
            Step::Record { header, len, intact } => {
                seen(Seen { offset: self.at, header, intact });
                if !intact {
                    let range = self.at..self.at + len as u64;
                    self.damaged(range, "the data's checksum does not match", false);
                }
                self.take(header, index);
                Some(len)
            }
            Step::Zeros => {
                self.mode = Mode::Zeros { from: self.at };
                Some(0)
            }
            Step::More(_) => Some(self.lose(rest, "the file ends inside a record")),
            // The checksum matches, so this is not a torn write. A newer program wrote the record and may
            // have acknowledged it.
            Step::Damage(error @ (HeaderError::Unknown { .. } | HeaderError::Fields)) => {
                self.convict(Damage {
                    range: self.at..self.file_len,
                    reason: error.to_string(),
                    nameless: true,
                });
                Some(self.search_on(rest))
            }
            Step::Damage(error) => Some(self.lose(rest, &error.to_string())),
        }
    }

    /// Whether this position must be read again, because the previous read did not give the same result
    /// (zeros, or another invalid record).
    fn is_doubtful(&mut self, is_zeros: bool) -> bool {
        let found = Some((self.at, is_zeros));
        if self.doubted == found {
            return false;
        }
        if self.doubts_left == 0 {
            // No re-reads are left, so unknown needles may be lost here.
            self.lost = true;
            return false;
        }
        self.doubts_left -= 1;
        self.doubted = found;
        true
    }

    fn lose(&mut self, rest: &[u8], reason: &str) -> usize {
        self.damaged(self.at..self.file_len, reason, true);
        self.search_on(rest)
    }

    /// Starts searching for a record at the next aligned offset.
    fn search_on(&mut self, rest: &[u8]) -> usize {
        self.mode = Mode::Lost;
        ALIGN_BYTES.min(rest.len())
    }

    fn zeros(&mut self, rest: &[u8], from: u64) -> Option<usize> {
        if all_zero(rest) {
            return Some(rest.len());
        }
        let zeros = rest.iter().position(|b| *b != 0).unwrap_or(rest.len());
        // Keep the alignment: `at` is aligned, and so is every advance in this mode.
        let zeros = zeros - zeros % ALIGN_BYTES;
        if zeros > 0 {
            return Some(zeros);
        }
        if self.is_doubtful(false) {
            return None;
        }
        self.damaged(from..self.file_len, "zeros stand where a record was", true);
        self.mode = Mode::Lost;
        Some(0)
    }

    fn search(&mut self, rest: &[u8], is_last: bool) -> Option<usize> {
        match resync(self.seeds, self.at, rest) {
            Some(distance) => {
                self.mode = Mode::Records;
                let found = self.at + distance as u64;
                let file_len = self.file_len;
                let is_open = |damage: &&mut Damage| damage.range.end == file_len;
                let open = self.unjudged.last_mut().filter(is_open);
                if let Some(open) = open.or(self.corrupt.last_mut().filter(is_open)) {
                    open.range.end = found;
                }
                Some(distance)
            }
            None if is_last => Some(rest.len()),
            // A header may begin in the last bytes and end in the next window.
            None => match rest.len().saturating_sub(HEADER_BYTES - ALIGN_BYTES) / ALIGN_BYTES * ALIGN_BYTES {
                0 => None,
                distance => Some(distance),
            },
        }
    }

    fn damaged(&mut self, range: Range<u64>, reason: &str, nameless: bool) {
        let damage = Damage { range, reason: reason.to_owned(), nameless };
        if damage.range.start < self.synced {
            self.convict(damage);
        } else {
            self.unjudged.push(damage);
        }
    }

    fn convict(&mut self, damage: Damage) {
        self.corrupt_count += 1;
        self.lost |= damage.nameless;
        if self.corrupt.len() < NAMED_MAX {
            self.corrupt.push(damage);
        }
    }

    fn take(&mut self, header: Header, index: &mut dyn Entries) {
        if let Header::Batch(batch) = header {
            self.synced = self.synced.max(batch.synced);
            self.time_ms = batch.time_ms;
            self.judge(index);
        }
        if self.unjudged.is_empty() {
            self.enter(self.at, header, index);
        } else {
            self.waiting.push((self.at, header));
        }
    }

    /// Called when the synced length may have grown. Classifies damage below it as corruption, and applies
    /// the records that this damage held back.
    fn judge(&mut self, index: &mut dyn Entries) {
        let below = self.unjudged.partition_point(|d| d.range.start < self.synced);
        for damage in self.unjudged.drain(..below).collect::<Vec<_>>() {
            self.convict(damage);
        }
        let certain_to = self.unjudged.first().map_or(u64::MAX, |d| d.range.start);
        let certain = self.waiting.partition_point(|(offset, _)| *offset < certain_to);
        for (offset, header) in self.waiting.drain(..certain).collect::<Vec<_>>() {
            self.enter(offset, header, index);
        }
    }

    fn enter(&mut self, offset: u64, header: Header, index: &mut dyn Entries) {
        match header {
            Header::Needle(NeedleHeader { key, cookie, length, .. }) => {
                index.insert(self.seeds.name(key, cookie), offset, length);
                self.records += 1;
            }
            Header::Tombstone { key, cookie, offset: deleted } => {
                // `None` if the checkpoint already includes this deletion.
                if let Some(slot) = index.remove(self.seeds.name(key, cookie), deleted) {
                    self.garbage += record_len(slot.length_max);
                }
                self.records += 1;
            }
            Header::Batch(_) => {}
        }
    }

    /// Returns the outcome. Call this after [`Replay::wants`] returns `None`.
    pub fn finish(mut self) -> Outcome {
        let clean_from = match self.mode {
            Mode::Over { clean_from } => clean_from,
            _ => None,
        };
        let torn = self.unjudged.first().map(|d| d.range.start);
        let end = torn.or(clean_from).unwrap_or(self.at);
        let stands = end.min(self.file_len);
        if stands < self.synced && self.corrupt.last().is_none_or(|d| d.range.end < self.synced) {
            self.convict(Damage {
                range: stands..self.synced,
                reason: "the file ends below what was synced".to_owned(),
                nameless: true,
            });
        }
        Outcome {
            end,
            synced: self.synced,
            corrupt: self.corrupt,
            corrupt_count: self.corrupt_count,
            lost: self.lost,
            torn,
            records: self.records,
            garbage: self.garbage,
            time_ms: self.time_ms,
        }
    }
}
