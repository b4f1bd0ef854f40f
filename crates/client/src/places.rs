//! The addresses of a volume's replicas, as far as a client knows.

use std::sync::Arc;

/// The addresses from which a volume can be read. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Places {
    addresses: Arc<[String]>,
    /// The first `living` addresses belong to servers believed to be alive.
    living: usize,
}

impl Places {
    /// `dead` lists servers that the masters have not heard from recently. They may still answer.
    pub fn new(living: Vec<String>, dead: Vec<String>) -> Self {
        let count = living.len();
        Self { addresses: living.into_iter().chain(dead).collect(), living: count }
    }

    /// All addresses, live servers first.
    pub fn all(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the addresses of the live servers and of those presumed dead.
    pub fn by_life(&self) -> (&[String], &[String]) {
        self.addresses.split_at_checked(self.living).unwrap_or((&self.addresses, &[]))
    }

    /// Whether no server is known.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }
}

impl From<&Places> for Places {
    fn from(places: &Places) -> Self {
        places.clone()
    }
}

/// Treats all servers as alive.
impl From<&[String]> for Places {
    fn from(addresses: &[String]) -> Self {
        Self { addresses: addresses.into(), living: addresses.len() }
    }
}

impl From<&Vec<String>> for Places {
    fn from(addresses: &Vec<String>) -> Self {
        addresses.as_slice().into()
    }
}

impl<const N: usize> From<&[String; N]> for Places {
    fn from(addresses: &[String; N]) -> Self {
        addresses.as_slice().into()
    }
}
