//! A simulated file: its cached content, its durable content, and the unsynced changes between the two.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;

use crate::Choices;

/// The unit that atomically survives a crash or is lost.
pub const BLOCK_BYTES: usize = 512;
const BLOCK: u64 = BLOCK_BYTES as u64;
/// Number of leading blocks that [`File::fake_sync`] really syncs.
const HEAD_BLOCKS: u64 = 8;

type Block = Arc<[u8; BLOCK_BYTES]>;

/// Sparse file content. Missing blocks read as zeros. No block starts past `len`, and all bytes past `len`
/// are zero.
#[derive(Debug, Clone, Default)]
struct Content {
    blocks: BTreeMap<u64, Block>,
    len: u64,
}

impl Content {
    fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        let read_len = self.len.saturating_sub(offset).min(buf.len() as u64) as usize;
        let buf = buf.get_mut(..read_len).unwrap_or_default();
        buf.fill(0);
        let end = offset + read_len as u64;
        for (number, block) in self.blocks.range(offset / BLOCK..end.div_ceil(BLOCK)) {
            let first = number * BLOCK;
            let (from, to) = (first.max(offset), (first + BLOCK).min(end));
            let into = buf.get_mut((from - offset) as usize..(to - offset) as usize);
            let source = block.get((from - first) as usize..(to - first) as usize);
            if let (Some(into), Some(source)) = (into, source) {
                into.copy_from_slice(source);
            }
        }
        read_len
    }

    fn set_len(&mut self, len: u64) {
        if len < self.len {
            drop(self.blocks.split_off(&len.div_ceil(BLOCK)));
            let within = (len % BLOCK) as usize;
            if let Some(rest) =
                self.blocks.get_mut(&(len / BLOCK)).and_then(|last| Arc::make_mut(last).get_mut(within..))
            {
                rest.fill(0);
            }
        }
        self.len = len;
    }
}

/// A change that has not been synced.
#[derive(Debug, Clone)]
enum Change {
    Block(u64, Block),
    Length(u64),
}

/// A file, with as much of its history as a crash could restore.
#[derive(Debug, Clone, Default)]
pub(crate) struct File {
    cached: Content,
    durable: Content,
    /// In write order. Each block survives a crash independently. Length changes are journaled, so a prefix
    /// of them survives.
    unsynced: Vec<Change>,
    /// Blocks discarded by a failed sync. Reads still see them, but no later sync writes them.
    dropped: Vec<(u64, Block)>,
    /// Whether the medium has corrupted any of the file.
    pub is_corrupt: bool,
}

impl File {
    pub fn len(&self) -> u64 {
        self.cached.len
    }

    pub fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        self.cached.read(buf, offset)
    }

    /// Writes at most the first `limit` bytes.
    pub fn write(&mut self, parts: &[IoSlice<'_>], offset: u64, limit: u64) {
        let end = offset + parts.iter().map(|part| part.len() as u64).sum::<u64>().min(limit);
        if end == offset {
            // An empty write does not extend the file.
            return;
        }
        let mut bytes = parts.iter().flat_map(|part| part.chunks(BLOCK_BYTES));
        let mut rest: &[u8] = &[];
        let mut at = offset;
        while at < end {
            let within = (at % BLOCK) as usize;
            let until = end.min((at / BLOCK + 1) * BLOCK);
            self.change_block(at / BLOCK, |block| {
                let mut into = block.get_mut(within..within + (until - at) as usize).unwrap_or_default();
                while !into.is_empty() {
                    if rest.is_empty() {
                        rest = bytes.next().unwrap_or(&[0; BLOCK_BYTES]);
                    }
                    let (now, later) = rest.split_at(rest.len().min(into.len()));
                    let (written, unwritten) = std::mem::take(&mut into).split_at_mut(now.len());
                    written.copy_from_slice(now);
                    (into, rest) = (unwritten, later);
                }
            });
            at = until;
        }
        self.grow(end);
    }

    /// Writes zeros.
    pub fn zero(&mut self, from: u64, to: u64) {
        let allocated_blocks: Vec<u64> =
            self.cached.blocks.range(from / BLOCK..to.div_ceil(BLOCK)).map(|(number, _)| *number).collect();
        for number in allocated_blocks {
            let first = number * BLOCK;
            let within = from.max(first) - first..to.min(first + BLOCK) - first;
            self.change_block(number, |block| {
                block.get_mut(within.start as usize..within.end as usize).unwrap_or_default().fill(0);
            });
        }
        self.grow(to);
    }

    fn change_block(&mut self, number: u64, change: impl FnOnce(&mut [u8; BLOCK_BYTES])) {
        let existing = self.cached.blocks.get(&number);
        let mut block = existing.map_or([0; BLOCK_BYTES], |existing| **existing);
        change(&mut block);
        if existing.is_none() && block == [0; BLOCK_BYTES] {
            // Zeros written to a hole read the same whether or not they survive.
            return;
        }
        let block = Arc::new(block);
        self.cached.blocks.insert(number, block.clone());
        self.unsynced.push(Change::Block(number, block));
    }

    fn grow(&mut self, end: u64) {
        if end > self.cached.len {
            self.set_len(end);
        }
    }

    pub fn set_len(&mut self, len: u64) {
        if len != self.cached.len {
            self.cached.set_len(len);
            self.unsynced.push(Change::Length(len));
        }
    }

    pub fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            match change {
                Change::Block(number, block) => {
                    self.dropped.retain(|(dropped, _)| *dropped != number);
                    self.durable.blocks.insert(number, block);
                }
                Change::Length(len) => self.durable.set_len(len),
            }
        }
    }

    /// Simulates a disk that falsely reports the sync of a large file: only the length and the first blocks
    /// become durable.
    pub fn fake_sync(&mut self) {
        let is_synced = |change: &Change| !matches!(change, Change::Block(HEAD_BLOCKS.., _));
        let (synced_changes, unsynced_changes) =
            std::mem::take(&mut self.unsynced).into_iter().partition(is_synced);
        self.unsynced = synced_changes;
        self.sync();
        self.unsynced = unsynced_changes;
    }

    /// Simulates a failed sync: the kernel reports the error once and marks the unwritten pages clean. If
    /// `are_evicted`, it also evicts them, so reads see the previous content.
    pub fn fail_sync(&mut self, are_evicted: bool) {
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                Change::Block(number, block) => self.dropped.push((number, block)),
                // A length change is not a page; the journal still has it.
                Change::Length(_) => self.unsynced.push(change),
            }
        }
        if are_evicted {
            let len = self.cached.len;
            self.cached = self.durable.clone();
            self.cached.set_len(len);
            self.dropped.clear();
        }
    }

    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty() || !self.dropped.is_empty()
    }

    pub fn lose_power(&mut self, choices: &mut Choices) {
        if !self.has_unsynced() {
            return;
        }
        let lengths = self.unsynced.iter().filter(|change| matches!(change, Change::Length(_))).count();
        let mut lengths_left = choices.below(lengths as u32 + 1);
        let dropped = self.dropped.drain(..).map(|(number, block)| Change::Block(number, block));
        for change in dropped.chain(self.unsynced.drain(..)) {
            match change {
                Change::Block(number, block) if choices.flip() => {
                    self.durable.blocks.insert(number, block);
                }
                Change::Length(len) if lengths_left > 0 => {
                    lengths_left -= 1;
                    self.durable.set_len(len);
                }
                Change::Block(..) | Change::Length(_) => {}
            }
        }
        // Discard surviving blocks that lie past the surviving length.
        let len = self.durable.len;
        self.durable.len = u64::MAX;
        self.durable.set_len(len);
        self.cached = self.durable.clone();
    }

    /// Silently corrupts a block on the medium.
    pub fn corrupt(&mut self, number: u64, corrupt: impl FnOnce(&mut [u8; BLOCK_BYTES])) {
        self.is_corrupt = true;
        let mut block = self.block(number);
        corrupt(&mut block);
        let block = Arc::new(block);
        self.durable.blocks.insert(number, block.clone());
        self.cached.blocks.insert(number, block);
    }

    pub fn block(&self, number: u64) -> [u8; BLOCK_BYTES] {
        self.cached.blocks.get(&number).map_or([0; BLOCK_BYTES], |block| **block)
    }

    /// Returns the allocated blocks with their numbers. All others are zero.
    pub fn blocks(&self) -> impl Iterator<Item = (u64, &[u8; BLOCK_BYTES])> {
        self.cached.blocks.iter().map(|(number, block)| (*number, &**block))
    }
}
