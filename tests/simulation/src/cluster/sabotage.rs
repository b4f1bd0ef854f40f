//! Deliberately planted bugs, which verify that the simulation can detect real ones.

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sabotage {
    /// A fenced replica, which has sealed the volume or has a later epoch, acknowledges appends that it
    /// rejected.
    IgnoreFence,
    /// A replica acknowledges needles immediately and stores them later, unless a fault intervenes.
    EarlyAck,
    /// The volume servers' disks falsely report syncs.
    LyingServers,
    /// The masters' disks falsely report syncs.
    LyingMasters,
    /// A volume server omits a needle when another copies a volume from it.
    ShortListing,
}

impl Sabotage {
    pub const ALL: [(&str, Self); 5] = [
        ("ignore-fence", Self::IgnoreFence),
        ("early-ack", Self::EarlyAck),
        ("lying-servers", Self::LyingServers),
        ("lying-masters", Self::LyingMasters),
        ("short-listing", Self::ShortListing),
    ];

    /// The other bugs are planted in manual runs, in which volumes stay writable for longer.
    pub fn needs_automatic_run(self) -> bool {
        self == Self::ShortListing
    }

    pub fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|(known, _)| *known == name).expect("a known planted bug").1
    }
}
