//! Relationship tuples and the traits for reading them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of an object or a principal. Ids are never reused, so a tuple about a deleted one has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub [u8; 16]);

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// The type of an object. The numbers appear in stored keys and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Kind {
    /// A file or a directory.
    Entry = 1,
    Tenant = 2,
    /// A group of principals.
    Group = 3,
    /// A tree that several tenants share.
    Namespace = 4,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Entry, Self::Tenant, Self::Group, Self::Namespace];

    /// Returns the kind with this stored number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// The object of a tuple.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Object {
    pub kind: Kind,
    pub id: Id,
}

/// A relation between a subject and an object. The numbers appear in stored keys and must not change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Relation(pub u8);

/// Accepts only the relations that have a name.
impl TryFrom<u8> for Relation {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        Self::NAMES
            .into_iter()
            .map(|(known, _)| known)
            .find(|known| known.0 == number)
            .ok_or("unknown relation")
    }
}

impl Relation {
    /// An entry's parent directory. The subject is an object.
    pub const PARENT: Self = Self(1);
    /// Membership in a group or a tenant.
    pub const MEMBER: Self = Self(2);
    /// Has an editor's rights and may grant access to others.
    pub const OWNER: Self = Self(3);
    /// May read and write.
    pub const EDITOR: Self = Self(4);
    /// May read.
    pub const VIEWER: Self = Self(5);

    const NAMES: [(Self, &'static str); 5] = [
        (Self::PARENT, "parent"),
        (Self::MEMBER, "member"),
        (Self::OWNER, "owner"),
        (Self::EDITOR, "editor"),
        (Self::VIEWER, "viewer"),
    ];

    /// Looks up a relation by its user-facing name.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(_, known_name)| *known_name == name).map(|(relation, _)| relation)
    }
}

impl fmt::Display for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Self::NAMES.into_iter().find(|(relation, _)| relation == self) {
            Some((_, name)) => f.write_str(name),
            None => write!(f, "relation {}", self.0),
        }
    }
}

impl fmt::Debug for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// `object#relation`: the set of subjects that have this relation to the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Userset {
    pub object: Object,
    pub relation: Relation,
}

/// The subject of a tuple. Variant order matters: principals sort last, so one lookup finds the few sets
/// among thousands of principals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Any authenticated caller.
    Everybody,
    /// The members of a userset, such as those of a tenant or group.
    Set(Userset),
    /// Another object, such as an entry's parent directory.
    Object(Object),
    /// A single principal.
    Principal(Id),
}

/// `object#relation@subject`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tuple {
    /// The object and the relation.
    pub userset: Userset,
    pub subject: Subject,
}

/// The condition under which a tuple is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grant {
    /// Exclusive end of validity, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
}

impl Grant {
    /// Returns true if the grant has not expired at `now_ms`.
    pub fn holds(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|end| now_ms < end)
    }
}

/// Selects the subjects to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectFilter {
    /// All subjects.
    All,
    /// All subjects except individual principals.
    Sets,
}

/// A source of tuples. All reads during one call into this crate must see the same snapshot.
///
/// A page with fewer than `max` tuples is the last one. Pages may or may not include expired tuples.
pub trait Tuples {
    /// A read failure.
    type Error;

    /// Returns the tuple's grant if the tuple exists.
    fn find(&self, tuple: &Tuple) -> Result<Option<Grant>, Self::Error>;

    /// Appends to `page` up to `max` subjects of `userset` that sort after `after`, in order.
    fn subjects(
        &self,
        userset: &Userset,
        filter: SubjectFilter,
        after: Option<&Subject>,
        max: usize,
        page: &mut Vec<(Subject, Grant)>,
    ) -> Result<(), Self::Error>;
}

/// A source of tuples with a reverse index by subject, needed to list a principal's objects.
pub trait ReverseTuples: Tuples {
    /// Appends to `page` up to `max` usersets whose tuples name `subject` directly, in order and starting
    /// after `after`.
    fn usersets_of(
        &self,
        subject: &Subject,
        after: Option<&Userset>,
        max: usize,
        page: &mut Vec<(Userset, Grant)>,
    ) -> Result<(), Self::Error>;
}
