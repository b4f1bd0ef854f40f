//! Syncs the end of a data file or a journal again when a volume is opened.

use std::io::{self, IoSlice};

use hay_common::disk::{DiskFile, read_exact_at};
use hay_needle::{Index, Replay, Seeds};

use super::rules::{Rule, is_disabled};

/// Makes durable the records that a killed process may not have synced, before anything relies on them.
/// `from` and `to` are record boundaries.
///
/// The bytes are rewritten first: after a failed sync the kernel treats such pages as clean, and another sync
/// alone would falsely succeed. They are also verified again, so that a bad read is never written back.
pub(super) fn rewrite_and_sync(data: &dyn DiskFile, seeds: Seeds, from: u64, to: u64) -> io::Result<()> {
    if is_disabled(Rule::RecoveredTailSynced) {
        return Ok(());
    }
    let mut replay = Replay::new(seeds, from, to, from);
    let (mut window, mut index) = (Vec::new(), Index::new());
    while let Some(range) = replay.next_range() {
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(data, &mut window, range.start)?;
        replay.feed(&window, &mut index);
        let intact = replay.intact_end().and_then(|to| window.get(..(to - range.start) as usize));
        // The replay found these records valid, so a failure now means that two reads returned different
        // bytes.
        let intact = intact.ok_or_else(|| io::Error::other("it is read otherwise than a moment before"))?;
        data.write_all_at(&[IoSlice::new(intact)], range.start)?;
    }
    data.sync_data()
}
