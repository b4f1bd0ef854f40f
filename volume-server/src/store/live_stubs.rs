//! The size of the data behind a cold or coded volume's stubs. An audit measures it by reading all stubs. Deletes
//! then subtract from it, so that they need no further audit.

use hay_common::ids::Incarnation;

use crate::limits::UNMEASURED_STUBS_DIVISOR;

/// A number of stubs, and the bytes that they point to.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StubTotals {
    pub needles: u64,
    pub bytes: u64,
}

/// The stubs of one file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LiveStubs {
    pub file: Incarnation,
    pub totals: StubTotals,
}

impl LiveStubs {
    /// `version` is the result of `Store::version` before the stubs were read.
    pub fn new(version: (Incarnation, u64), bytes: u64) -> Self {
        let (file, needles) = version;
        Self { file, totals: StubTotals { needles, bytes } }
    }

    pub fn subtract(&mut self, deleted: StubTotals) {
        self.totals.needles = self.totals.needles.saturating_sub(deleted.needles);
        self.totals.bytes = self.totals.bytes.saturating_sub(deleted.bytes);
    }

    /// The bytes in use while the file has `needles`. An unmeasured delete counts as one byte, so that a compaction
    /// knows of its garbage.
    pub fn bytes(&self, needles: u64) -> u64 {
        self.totals.bytes.saturating_sub(self.totals.needles.saturating_sub(needles))
    }

    /// Whether the volume needs another audit. Deletes during an audit stay unmeasured, and must not make a busy
    /// volume's audits follow one another.
    pub fn is_outdated(&self, file: Incarnation, needles: u64) -> bool {
        let unmeasured = self.totals.needles.checked_sub(needles);
        file != self.file || unmeasured.is_none_or(|count| count > needles / UNMEASURED_STUBS_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_unmeasured_deletes_or_a_new_file_need_an_audit() {
        let file = Incarnation::from_random(1);
        let mut live = LiveStubs::new((file, 1_000), 50_000);
        live.subtract(StubTotals { needles: 800, bytes: 40_000 });
        assert_eq!([200, 195].map(|needles| live.bytes(needles)), [10_000, 9_995]);
        assert_eq!(
            [200, 195, 150, 201].map(|needles| live.is_outdated(file, needles)),
            [false, false, true, true]
        );
        assert!(live.is_outdated(Incarnation::from_random(2), 200));
    }
}
