//! The contents of a volume's folder in the bucket: objects, and the *index* of each, which lists its needles.

use std::collections::BTreeMap;
use std::fmt;

use hay_common::tiers::ObjectName;

/// The Raft group id of the masters whose volume an object belongs to. Masters never reuse a volume id, but
/// new masters with the old cluster key may, so the volume id alone does not tell whose an object is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u128);

impl Owner {
    /// Masters whose group id is not known, as for the objects of earlier releases.
    pub const UNKNOWN: Self = Self(0);
}

/// An index's name within its volume: `OBJECT.OWNER.index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexName {
    pub object: ObjectName,
    pub owner: Owner,
}

impl fmt::Display for IndexName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:032x}.index", self.object, self.owner.0)
    }
}

impl IndexName {
    /// Accepts only the canonical form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (object, owner) = text.strip_suffix(".index")?.split_once('.')?;
        let name = Self { object: object.parse().ok()?, owner: Owner(u128::from_str_radix(owner, 16).ok()?) };
        (name.to_string() == text).then_some(name)
    }
}

/// The objects and indexes under one volume id, with their sizes in bytes.
#[derive(Debug, Default)]
pub struct Listing {
    pub objects: BTreeMap<ObjectName, u64>,
    pub indexes: BTreeMap<IndexName, u64>,
}

impl Listing {
    /// Ignores the names that Haystore does not write.
    pub(crate) fn new(entries: Vec<(String, u64)>) -> Self {
        let mut listing = Self::default();
        for (name, size) in entries {
            listing.objects.extend(name.parse().ok().map(|object| (object, size)));
            listing.indexes.extend(IndexName::parse(&name).map(|index| (index, size)));
        }
        listing
    }

    /// An object has one index for each owner that it has had.
    pub fn indexes_of(&self, object: ObjectName) -> impl Iterator<Item = (IndexName, u64)> {
        let name = |owner| IndexName { object, owner: Owner(owner) };
        self.indexes.range(name(0)..=name(u128::MAX)).map(|(name, size)| (*name, *size))
    }
}
