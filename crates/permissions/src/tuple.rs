//! Tuples, and how they are read.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of an object or a principal. Never used again: a tuple about something that is gone speaks of nothing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub [u8; 16]);

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// What kind of thing an object is. The numbers stand in stored keys and never change their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Kind {
    /// A file or a directory.
    Entry = 1,
    /// A tenant.
    Tenant = 2,
    /// A group of principals.
    Group = 3,
    /// A tree that several tenants share.
    Namespace = 4,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Entry, Self::Tenant, Self::Group, Self::Namespace];

    /// The kind behind a number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// A thing that tuples speak of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Object {
    /// What it is.
    pub kind: Kind,
    /// Which.
    pub id: Id,
}

/// What a subject is to an object. The numbers stand in stored keys and never change their meaning.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Relation(pub u8);

impl Relation {
    /// An entry's directory. Its subject is an object.
    pub const PARENT: Self = Self(1);
    /// Belongs to a group or a tenant.
    pub const MEMBER: Self = Self(2);
    /// May do all that an editor may, and let others do it.
    pub const OWNER: Self = Self(3);
    /// May change.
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

    /// The relation that people call `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(_, its)| *its == name).map(|(relation, _)| relation)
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

/// `object#relation`: all who have this relation to the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Userset {
    /// To what.
    pub object: Object,
    /// Which relation.
    pub relation: Relation,
}

/// Who has a relation. The order matters: principals come last, so that the few sets among thousands of them are found by one look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Whoever is authenticated.
    Everybody,
    /// All who have a relation to another object: a tenant's members, a group's.
    Set(Userset),
    /// Another object, as an entry's directory is.
    Object(Object),
    /// One who acts.
    Principal(Id),
}

/// `object#relation@subject`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tuple {
    /// What is had.
    pub of: Userset,
    /// Who has it.
    pub subject: Subject,
}

/// The condition of a tuple.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grant {
    /// It holds only before this moment, in ms since 1970.
    pub expires_ms: Option<u64>,
}

impl Grant {
    /// Whether it holds at `now_ms`.
    pub fn holds(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|end| now_ms < end)
    }
}

/// Which subjects are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// All.
    All,
    /// All but principals.
    Sets,
}

/// Where tuples are read. All reads of one call of this crate must see the same snapshot.
///
/// A page with fewer than `max` tuples is the last one. What has expired may be in it or not.
pub trait Tuples {
    /// Why nothing could be read.
    type Error;

    /// The tuple's condition, where there is such a tuple.
    ///
    /// # Errors
    /// When it can't be read.
    fn find(&self, tuple: &Tuple) -> Result<Option<Grant>, Self::Error>;

    /// Puts into `page` the next subjects of `of` after `after`, in their order.
    ///
    /// # Errors
    /// When they can't be read.
    fn subjects(
        &self,
        of: &Userset,
        which: Which,
        after: Option<&Subject>,
        max: usize,
        page: &mut Vec<(Subject, Grant)>,
    ) -> Result<(), Self::Error>;
}

/// Where tuples are read from their subjects on, too: for what somebody has.
pub trait Held: Tuples {
    /// Puts into `page` what `subject` itself has, by a tuple that names it, after `after` and in the order of sets.
    ///
    /// # Errors
    /// When it can't be read.
    fn held(
        &self,
        subject: &Subject,
        after: Option<&Userset>,
        max: usize,
        page: &mut Vec<(Userset, Grant)>,
    ) -> Result<(), Self::Error>;
}
