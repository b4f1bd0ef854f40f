//! What a description can say about an action.

use std::fmt;

use hay_common::ids::UploadId;
use hay_metadata::caller::Idempotency;
use hay_metadata::files::Delete;
use hay_metadata::permissions::SetPermission;
use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
use hay_permissions::Relation;

use crate::command::denials::Attempt;
use crate::schema::values::Answer;

/// The decisions about one action. Old logs replay under them, so those that the state machine reads change only
/// with a state-machine version.
#[derive(Debug, Clone, Copy)]
pub struct Description<'a> {
    pub paths: Paths<'a>,
    pub needs: Needs<'a>,
    /// Whether read-only callers are refused, and in S3 also snapshots.
    pub changes_tree: bool,
    pub policy: PolicyCheck<'a>,
    /// Whether the fences of mirrors' targets apply to the action's changes.
    pub is_fenced: bool,
    pub exclusion: Exclusion,
    /// The audit record of a success.
    pub record: Record<'a>,
    /// The attempt and the path that the audit log gets if the action is denied.
    pub denial: Option<(Attempt, &'a str)>,
    pub handling: Handling<'a>,
}

/// What an action does at the paths that it names.
#[derive(Debug, Clone, Copy)]
pub enum Paths<'a> {
    /// The action has no path in the caller's tree, or the operation finds and checks its paths itself.
    None,
    /// Leaves the entry as it is.
    Refers(&'a str),
    /// Changes or removes an existing entry.
    Edits(&'a str),
    /// Creates an entry or begins to, without write options.
    Creates(&'a str),
    /// Creates or replaces an entry.
    Writes(&'a str),
    Moves {
        from: &'a str,
        to: &'a str,
    },
}

impl<'a> Paths<'a> {
    /// The entry that the action writes, renames or removes, if write options apply to it.
    pub fn edited(self) -> Option<&'a str> {
        match self {
            Self::Edits(path) | Self::Writes(path) | Self::Moves { from: path, .. } => Some(path),
            Self::None | Self::Refers(_) | Self::Creates(_) => None,
        }
    }

    /// The path at which the action may create an entry. It must not be reserved.
    pub fn destination(self) -> Option<&'a str> {
        match self {
            Self::Creates(path) | Self::Writes(path) | Self::Moves { to: path, .. } => Some(path),
            Self::None | Self::Refers(_) | Self::Edits(_) => None,
        }
    }

    /// The new path of an entry that moves.
    pub fn moved_to(self) -> Option<&'a str> {
        if let Self::Moves { to, .. } = self { Some(to) } else { None }
    }

    pub fn all(self) -> impl Iterator<Item = &'a str> {
        let first = match self {
            Self::None => None,
            Self::Refers(path) | Self::Edits(path) | Self::Creates(path) | Self::Writes(path) => Some(path),
            Self::Moves { from, .. } => Some(from),
        };
        first.into_iter().chain(self.moved_to())
    }
}

/// What a restricted caller needs for an action.
#[derive(Debug, Clone, Copy)]
pub enum Needs<'a> {
    /// Restricted callers are refused.
    FullAccess,
    /// Every caller is admitted, and the operation decides.
    CheckedByOperation,
    One(RequiredAccess<'a>),
    /// Checked in this order.
    Both(RequiredAccess<'a>, RequiredAccess<'a>),
    /// Write access to the path that the upload had when it began.
    UploadTarget(UploadId),
    /// Ownership of the path, for as long as a grant lasts.
    Delegation(&'a SetPermission),
}

/// The access that an operation requires. A path may also be the address of a saved entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAccess<'p> {
    /// Read the entry at a path, or anything below it.
    Read(&'p str),
    /// Create or change the entry at a path.
    Write(&'p str),
    /// Remove or replace the entry at a path, which changes its parent directory.
    RemoveOrReplace(&'p str),
    /// Grant access to others.
    Share(&'p str),
    /// Continue an upload or download that was authorised for some path. Holding this relation anywhere in
    /// the tree suffices, because only the gateway knows the transfer's unguessable ids.
    AnywhereInTree(Relation),
    /// Manage the tree, as one of the tenant's own keys or managers. A shared namespace is managed by its
    /// owner tenants.
    Manage,
}

impl RequiredAccess<'_> {
    pub(crate) fn relation(self) -> Relation {
        match self {
            Self::Read(_) => Relation::VIEWER,
            Self::Write(_) | Self::RemoveOrReplace(_) => Relation::EDITOR,
            Self::Share(_) | Self::Manage => Relation::OWNER,
            Self::AnywhereInTree(relation) => relation,
        }
    }
}

/// The S3 requests that a native action counts as, for the denials of a bucket's policy.
#[derive(Debug, Clone, Copy)]
pub enum PolicyCheck<'a> {
    /// None, or the operation checks each entry when it reaches it.
    None,
    Put(&'a str),
    /// Reads of the entry and of all below it.
    Read(&'a str),
    /// Like `Read`, for a path that may lack its slash or lie in a snapshot.
    Share(&'a str),
    /// A listing. Each file is checked when it is read, and a denied one is omitted.
    UseOfDirectoryUrl(&'a PresignedEvent),
    Delete(&'a Delete),
    /// Reads and deletes at `from`, and puts at `to`.
    Move {
        from: &'a str,
        to: &'a str,
    },
}

impl<'a> PolicyCheck<'a> {
    /// All that the URL allows.
    pub(crate) fn for_url(url: &'a PresignedEvent) -> Self {
        match url.method {
            PresignedMethod::Download => Self::Read(&url.path),
            PresignedMethod::Upload => Self::Put(&url.path),
        }
    }
}

/// Whether an action stops all other writes to a shared database while it is applied. A revocation must, so that no
/// write that it forbids commits after it.
#[derive(Debug, Clone, Copy)]
pub enum Exclusion {
    Never,
    UnlessDistributed,
    Always,
}

/// How a successful action is audited.
#[derive(Debug, Clone, Copy)]
pub enum Record<'a> {
    None,
    /// The operation writes its own record, for which the command carries the caller and the request's id.
    ByOperation,
    /// A write to this path is recorded if the caller belongs to another tenant.
    Write(&'a str, Written<'a>),
}

/// What a write did. Its text is the detail of the audit record, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written<'a> {
    File,
    Directory,
    Metadata,
    Removal,
    /// A later step of a recursive delete.
    ContinuedRemoval,
    Move {
        to: &'a str,
    },
}

impl fmt::Display for Written<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File => f.write_str("stored"),
            Self::Directory => f.write_str("made"),
            Self::Metadata => f.write_str("metadata changed"),
            Self::Removal | Self::ContinuedRemoval => f.write_str("removed"),
            Self::Move { to } => write!(f, "renamed to {to}"),
        }
    }
}

/// How an action is retried, scheduled and reported. None of this decides access, so it has defaults.
#[derive(Debug, Clone, Copy)]
pub struct Handling<'a> {
    /// Whether a stored answer can be the reply to this action.
    pub is_answer: fn(&Answer) -> bool,
    pub idempotency: Option<&'a Idempotency>,
    /// Whether the action may increase the space used, and is therefore refused on a full disk.
    pub grows: bool,
    /// Whether the action can cost as much as a thousand ordinary commands.
    pub is_bulk_step: bool,
    /// Whether the action may leave a manifest that no entry uses, as a put, a delete or an abandoned upload can.
    pub may_leave_manifest: bool,
    /// Whether the change feed reports the new files of a native action as copies.
    pub is_copy: bool,
}

impl Handling<'_> {
    pub(super) fn new(is_answer: fn(&Answer) -> bool) -> Self {
        Self {
            is_answer,
            idempotency: None,
            grows: true,
            is_bulk_step: false,
            may_leave_manifest: true,
            is_copy: false,
        }
    }
}
