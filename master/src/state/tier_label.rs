//! The tier label of a server or a volume. It is text in heartbeats, commands and snapshots.

use std::cmp::Ordering;

use hay_common::tiers::{BUCKET_LABEL, CODED_LABEL, CODED_TARGET, Tier};
use serde::{Deserialize, Serialize, Serializer};

/// Where a server keeps its volumes, and in which form. All replicas of a volume at rest have one label.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(from = "String")]
pub enum TierLabel {
    Hot,
    Warm,
    /// Ordinary disks in the cold tier.
    Cold,
    /// The indexes of erasure-coded volumes.
    Coded,
    /// Stubs that point into the cold tier's bucket.
    Bucket,
    /// A label of the operator's choice, or none. Its volumes never change tier by themselves.
    Other(CustomLabel),
}

/// Text that is none of the known labels.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CustomLabel(String);

impl TierLabel {
    /// The stored form.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Hot => Tier::Hot.name(),
            Self::Warm => Tier::Warm.name(),
            Self::Cold => Tier::Cold.name(),
            Self::Coded => CODED_LABEL,
            Self::Bucket => BUCKET_LABEL,
            Self::Other(CustomLabel(text)) => text,
        }
    }

    /// The name under which users know it.
    pub fn name(&self) -> &str {
        match self {
            Self::Coded => CODED_TARGET,
            Self::Bucket => Tier::Cold.name(),
            Self::Hot | Self::Warm | Self::Cold | Self::Other(_) => self.as_str(),
        }
    }

    pub fn tier(&self) -> Option<Tier> {
        match self {
            Self::Hot => Some(Tier::Hot),
            Self::Warm | Self::Coded => Some(Tier::Warm),
            Self::Cold | Self::Bucket => Some(Tier::Cold),
            Self::Other(_) => None,
        }
    }

    /// Whether the volumes hold only stubs, which point to a bucket or to shards.
    pub fn holds_stubs(&self) -> bool {
        matches!(self, Self::Coded | Self::Bucket)
    }
}

impl Default for TierLabel {
    fn default() -> Self {
        Self::from("")
    }
}

impl From<Tier> for TierLabel {
    fn from(tier: Tier) -> Self {
        match tier {
            Tier::Hot => Self::Hot,
            Tier::Warm => Self::Warm,
            Tier::Cold => Self::Cold,
        }
    }
}

impl From<&str> for TierLabel {
    fn from(text: &str) -> Self {
        let mut known = [Self::Hot, Self::Warm, Self::Cold, Self::Coded, Self::Bucket].into_iter();
        known
            .find(|label| label.as_str() == text)
            .unwrap_or_else(|| Self::Other(CustomLabel(text.to_owned())))
    }
}

impl From<String> for TierLabel {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl Serialize for TierLabel {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// Labels sort by their text, so that all releases visit them in the same order.
impl Ord for TierLabel {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for TierLabel {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_stored_and_sorted_as_their_text() {
        let texts = ["", "Hot", "cold", "cold-bucket", "hot", "ssd", "warm", "warm-coded"];
        let labels = texts.map(TierLabel::from);
        assert!(labels.is_sorted());
        for (text, label) in texts.iter().zip(labels) {
            let stored = postcard::to_vec(text).unwrap();
            assert_eq!(postcard::to_vec(&label).unwrap(), stored);
            assert_eq!(label.tier(), Tier::from_label(text));
            assert_eq!(postcard::from_bytes(&stored), Ok(label));
        }
    }
}
