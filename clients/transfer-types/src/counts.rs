//! What a transfer counts.

use hay_common::units::format_bytes;
use serde::Serialize;

use crate::Progress;

/// Counts of entries that were deliberately skipped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Skipped {
    pub symlinks: u64,
    /// Sockets, pipes and devices.
    pub special: u64,
    /// Partial files left by interrupted downloads.
    #[serde(rename = "parts")]
    pub partial_downloads: u64,
    /// Shared namespaces, which must be downloaded by their own paths.
    pub namespaces: u64,
    /// Files that the destination already has, with the same content and attributes.
    pub unchanged: u64,
    /// Files whose destination exists and must not be replaced.
    pub existing: u64,
}

/// How much of the transferred files had to cross the network.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Traffic {
    /// File data as it crossed the network, so after compression.
    pub sent_bytes: u64,
    /// Bytes that the receiving side already had.
    pub reused_bytes: u64,
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.sent_bytes += other.sent_bytes;
        self.reused_bytes += other.reused_bytes;
    }
}

impl Traffic {
    /// For files with `bytes` in total.
    pub fn of(bytes: u64, progress: &Progress) -> Self {
        let reused_bytes = progress.reused().min(bytes);
        let sent_bytes = (bytes - reused_bytes).saturating_sub(progress.saved_by_compression());
        Self { sent_bytes, reused_bytes }
    }

    /// The suffix of a summary line. It is empty if everything was sent.
    pub fn suffix(self) -> String {
        match self.reused_bytes {
            0 => String::new(),
            reused => format!(", {} sent, {} reused", format_bytes(self.sent_bytes), format_bytes(reused)),
        }
    }
}
