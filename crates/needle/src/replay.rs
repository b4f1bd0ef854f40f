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
//!
//! The *synced length* is the file offset below which all bytes were durable.

use std::ops::Range;

use crate::checksums::record_len;
use crate::codec::all_zero;
use crate::limits::LISTED_RANGES_MAX;
use crate::scan::{Step, resync, step};
use crate::{ALIGN_BYTES, HEADER_BYTES, Header, HeaderError, IndexWriter, NeedleHeader, Seeds};

/// The window size, unless a record needs more.
const WINDOW_BYTES: usize = 1 << 20;
/// Maximum number of re-reads. Each costs a window, and a disk that needs more is clearly faulty.
pub(crate) const REREADS_MAX: u32 = 256;

/// An unreadable range of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    pub range: Range<u64>,
    /// A human-readable description.
    pub reason: String,
    /// The names of the needles in this range are unknown.
    pub names_unknown: bool,
}

/// A record with a valid header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScannedRecord {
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
    /// The damage hides records that cannot be identified, so a needle missing from the index may still have
    /// existed. Corrupt data under a valid header does not set this.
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
    /// Searching for the next valid header. The damage is `unclassified.last()`, unless it is already
    /// classified.
    Resyncing,
    /// The end of the file was reached. `zeros_from` is the start of its trailing zeros, if there are any.
    End { zeros_from: Option<u64> },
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
    /// See [`Outcome::lost`].
    lost: bool,
    unclassified: Vec<Damage>,
    held_back: Vec<(u64, Header)>,
    /// The offset of the last read that found no valid record, and whether it found zeros.
    last_bad_read: Option<(u64, bool)>,
    rereads_left: u32,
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
            mode: if from < file_len { Mode::Records } else { Mode::End { zeros_from: None } },
            corrupt: Vec::new(),
            corrupt_count: 0,
            lost: false,
            unclassified: Vec::new(),
            held_back: Vec::new(),
            last_bad_read: None,
            rereads_left: REREADS_MAX,
            records: 0,
            garbage: 0,
            time_ms: 0,
        }
    }

    /// Returns the byte range to read next, or `None` at the end. A range may be requested again.
    pub fn next_range(&self) -> Option<Range<u64>> {
        match self.mode {
            Mode::End { .. } => None,
            _ => Some(self.at..self.file_len.min(self.at + self.window as u64)),
        }
    }

    /// Returns the current offset if only valid records precede it, otherwise `None`.
    pub fn intact_end(&self) -> Option<u64> {
        let is_intact = matches!(self.mode, Mode::Records | Mode::End { zeros_from: None });
        (is_intact && self.unclassified.is_empty() && self.corrupt_count == 0).then_some(self.at)
    }

    /// Returns the current offset if a record is expected there.
    pub fn next_record(&self) -> Option<u64> {
        matches!(self.mode, Mode::Records).then_some(self.at)
    }

    /// Continues at `offset`, where a record begins or the file ends. The records before it are not applied.
    pub fn skip_to(&mut self, offset: u64) {
        (self.at, self.window) = (offset, WINDOW_BYTES);
        if offset >= self.file_len {
            self.mode = Mode::End { zeros_from: None };
        }
    }

    /// Consumes the whole range that [`Replay::next_range`] returned, and applies to `index` the records that
    /// cannot be part of a torn tail.
    pub fn feed(&mut self, window: &[u8], index: &mut dyn IndexWriter) {
        self.feed_with_visitor(window, index, &mut |_| {});
    }

    /// Like `feed`, and calls `visit` in file order for every record with a valid header, including those held
    /// back.
    pub fn feed_with_visitor(
        &mut self,
        window: &[u8],
        index: &mut dyn IndexWriter,
        visit: &mut dyn FnMut(ScannedRecord),
    ) {
        let is_last = self.at + window.len() as u64 >= self.file_len;
        let mut rest = window;
        self.window = WINDOW_BYTES;
        while !rest.is_empty() {
            let advanced = match self.mode {
                Mode::Records => self.record(rest, is_last, index, visit),
                Mode::Zeros { from } => self.zeros(rest, from),
                Mode::Resyncing => self.search(rest, is_last),
                Mode::End { .. } => None,
            };
            let Some(advanced) = advanced else { return };
            self.at += advanced as u64;
            rest = rest.get(advanced..).unwrap_or_default();
        }
        if is_last {
            let zeros_from = match self.mode {
                Mode::Zeros { from } => Some(from),
                _ => None,
            };
            self.mode = Mode::End { zeros_from };
        }
    }

    /// Processes the record at the front of `rest`. Returns the bytes consumed, or `None` if another window
    /// is needed.
    fn record(
        &mut self,
        rest: &[u8],
        is_last: bool,
        index: &mut dyn IndexWriter,
        visit: &mut dyn FnMut(ScannedRecord),
    ) -> Option<usize> {
        let found = step(self.seeds, self.at, rest);
        if let Step::More(needed) = found
            && !is_last
        {
            self.window = needed.max(WINDOW_BYTES);
            return None;
        }
        if !matches!(found, Step::Record { intact: true, .. }) && self.needs_reread(found == Step::Zeros) {
            return None;
        }
        match found {
            Step::Record { header, len, intact } => {
                visit(ScannedRecord { offset: self.at, header, intact });
                if !intact {
                    let range = self.at..self.at + len as u64;
                    self.record_damage(range, "the data's checksum does not match", false);
                }
                self.process_header(header, index);
                Some(len)
            }
            Step::Zeros => {
                self.mode = Mode::Zeros { from: self.at };
                Some(0)
            }
            Step::More(_) => Some(self.record_damage_and_resync(rest, "the file ends inside a record")),
            // The checksum matches, so this is not a torn write. A newer program wrote the record and may
            // have acknowledged it.
            Step::Damage(error @ (HeaderError::Unknown { .. } | HeaderError::InvalidFields)) => {
                self.record_corruption(Damage {
                    range: self.at..self.file_len,
                    reason: error.to_string(),
                    names_unknown: true,
                });
                Some(self.start_resync(rest))
            }
            Step::Damage(error) => Some(self.record_damage_and_resync(rest, &error.to_string())),
        }
    }

    /// Whether this position must be read again, because the previous read did not give the same result
    /// (zeros, or another invalid record).
    fn needs_reread(&mut self, is_zeros: bool) -> bool {
        let found = Some((self.at, is_zeros));
        if self.last_bad_read == found {
            return false;
        }
        if self.rereads_left == 0 {
            // No re-reads are left, so unknown needles may be lost here.
            self.lost = true;
            return false;
        }
        self.rereads_left -= 1;
        self.last_bad_read = found;
        true
    }

    fn record_damage_and_resync(&mut self, rest: &[u8], reason: &str) -> usize {
        self.record_damage(self.at..self.file_len, reason, true);
        self.start_resync(rest)
    }

    /// Starts searching for a record at the next aligned offset.
    fn start_resync(&mut self, rest: &[u8]) -> usize {
        self.mode = Mode::Resyncing;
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
        if self.needs_reread(false) {
            return None;
        }
        self.record_damage(from..self.file_len, "zeros stand where a record was", true);
        self.mode = Mode::Resyncing;
        Some(0)
    }

    fn search(&mut self, rest: &[u8], is_last: bool) -> Option<usize> {
        match resync(self.seeds, self.at, rest) {
            Some(distance) => {
                self.mode = Mode::Records;
                let found = self.at + distance as u64;
                let file_len = self.file_len;
                let is_open = |damage: &&mut Damage| damage.range.end == file_len;
                let open = self.unclassified.last_mut().filter(is_open);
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

    fn record_damage(&mut self, range: Range<u64>, reason: &str, names_unknown: bool) {
        let damage = Damage { range, reason: reason.to_owned(), names_unknown };
        if damage.range.start < self.synced {
            self.record_corruption(damage);
        } else {
            self.unclassified.push(damage);
        }
    }

    fn record_corruption(&mut self, damage: Damage) {
        self.corrupt_count += 1;
        self.lost |= damage.names_unknown;
        if self.corrupt.len() < LISTED_RANGES_MAX {
            self.corrupt.push(damage);
        }
    }

    fn process_header(&mut self, header: Header, index: &mut dyn IndexWriter) {
        if let Header::Batch(batch) = header {
            self.synced = self.synced.max(batch.synced);
            self.time_ms = batch.time_ms;
            self.classify_damage(index);
        }
        if self.unclassified.is_empty() {
            self.apply(self.at, header, index);
        } else {
            self.held_back.push((self.at, header));
        }
    }

    /// Called when the synced length may have grown. Classifies damage below it as corruption, and applies
    /// the records that this damage held back.
    fn classify_damage(&mut self, index: &mut dyn IndexWriter) {
        let below = self.unclassified.partition_point(|d| d.range.start < self.synced);
        for damage in self.unclassified.drain(..below).collect::<Vec<_>>() {
            self.record_corruption(damage);
        }
        let safe_end = self.unclassified.first().map_or(u64::MAX, |d| d.range.start);
        let safe = self.held_back.partition_point(|(offset, _)| *offset < safe_end);
        for (offset, header) in self.held_back.drain(..safe).collect::<Vec<_>>() {
            self.apply(offset, header, index);
        }
    }

    fn apply(&mut self, offset: u64, header: Header, index: &mut dyn IndexWriter) {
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

    /// Returns the outcome. Call this after [`Replay::next_range`] returns `None`.
    pub fn finish(mut self) -> Outcome {
        let zeros_from = match self.mode {
            Mode::End { zeros_from } => zeros_from,
            _ => None,
        };
        let torn = self.unclassified.first().map(|d| d.range.start);
        let end = torn.or(zeros_from).unwrap_or(self.at);
        let valid_end = end.min(self.file_len);
        if valid_end < self.synced && self.corrupt.last().is_none_or(|d| d.range.end < self.synced) {
            self.record_corruption(Damage {
                range: valid_end..self.synced,
                reason: "the file ends below what was synced".to_owned(),
                names_unknown: true,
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
