//! The addresses of a volume's replicas, as far as a client knows.

use std::sync::Arc;

/// The addresses from which a volume can be read. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaAddresses {
    addresses: Arc<[String]>,
    /// The first `live` addresses belong to servers believed to be alive.
    live: usize,
    is_cold: bool,
}

impl ReplicaAddresses {
    /// `dead` lists servers that the masters have not heard from recently. They may still answer.
    pub fn new(live: Vec<String>, dead: Vec<String>) -> Self {
        let count = live.len();
        Self { addresses: live.into_iter().chain(dead).collect(), live: count, is_cold: false }
    }

    /// Records whether the servers read the volume from a bucket.
    pub(crate) fn with_cold(self, is_cold: bool) -> Self {
        Self { is_cold, ..self }
    }

    /// Whether the volume is known to be in the cold tier.
    pub fn is_cold(&self) -> bool {
        self.is_cold
    }

    /// All addresses, live servers first.
    pub fn all(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the addresses of the live servers and of those presumed dead.
    pub fn split_by_liveness(&self) -> (&[String], &[String]) {
        self.addresses.split_at_checked(self.live).unwrap_or((&self.addresses, &[]))
    }

    /// Whether no server is known.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }
}

impl From<&ReplicaAddresses> for ReplicaAddresses {
    fn from(addresses: &ReplicaAddresses) -> Self {
        addresses.clone()
    }
}

/// Treats all servers as alive.
impl From<&[String]> for ReplicaAddresses {
    fn from(addresses: &[String]) -> Self {
        Self { addresses: addresses.into(), live: addresses.len(), is_cold: false }
    }
}

impl From<&Vec<String>> for ReplicaAddresses {
    fn from(addresses: &Vec<String>) -> Self {
        addresses.as_slice().into()
    }
}

impl<const N: usize> From<&[String; N]> for ReplicaAddresses {
    fn from(addresses: &[String; N]) -> Self {
        addresses.as_slice().into()
    }
}
