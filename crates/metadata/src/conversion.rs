//! The scan that finds the existing files to encrypt, and the gateways' background work on them
//! (docs/design/tenants.md).
//!
//! A copy is *weak* if its encryption is below the policy of a file that uses it. A *residue* is the bytes of weak
//! copies that have been replaced and deleted, but not yet compacted away.

use std::time::Duration;

use hay_common::encryption::RequiredEncryption;
use hay_common::ids::{TenantId, VolumeId};
use hay_common::model::LocatedChunk;
use serde::{Deserialize, Serialize};

use crate::files::ChunkRef;
use crate::undo::Source;

/// Scans a directory's files, their noncurrent versions, and their entries in saved sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionQuery {
    /// Empty for the root; otherwise ends in a slash.
    pub path: String,
    pub from: Option<ConversionCursor>,
}

/// Where a scan continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionCursor {
    pub key: Vec<u8>,
    /// The first chunk of that row's file that was not examined.
    pub chunk: u32,
    /// What the earlier chunks have shown.
    pub findings: Findings,
}

/// Which weak copies exist of a file's chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The file itself uses one.
    pub is_weak: bool,
    /// Another tenant uses one.
    pub is_held_by_others: bool,
    /// One awaits garbage collection.
    pub is_awaiting_deletion: bool,
}

/// What a page has found. A file is counted in the page that examines its last chunk, and empty files are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionCounts {
    pub files: u64,
    pub versions: u64,
    /// Entries of the trash, snapshots and handles.
    pub saved_files: u64,
    /// Those of the three whose policy is `none`.
    pub exempt: u64,
    /// Those with [`Findings::is_weak`].
    pub weak: u64,
    pub held_by_others: u64,
    pub awaiting_deletion: u64,
    /// Links and mounts, which the scan does not follow.
    pub links: u64,
    pub open_uploads: u64,
}

/// A chunk whose copy must be replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeakChunk {
    /// The first file in the page that has the chunk.
    pub path: String,
    /// `None` for a current file.
    pub source: Option<Source>,
    pub located: LocatedChunk,
    pub required: RequiredEncryption,
}

/// A page of a scan. Its work is bounded, so it can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionPage {
    pub counts: ConversionCounts,
    /// No content is listed twice.
    pub chunks: Vec<WeakChunk>,
    pub next: Option<ConversionCursor>,
}

/// A file or directory that has arrived under a policy, and waits to be encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub tenant: TenantId,
    /// The end of its row's key.
    pub name: Vec<u8>,
    /// The change by which it last arrived.
    pub change: u64,
}

/// The files that hold a residue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResidueSite {
    Volume(VolumeId),
    /// The filers' log and database, through which staged contents pass.
    Metadata,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residue {
    pub site: ResidueSite,
    /// The log time since which it has waited for a compaction.
    pub since_ms: u64,
    /// Grows with each further copy, so that a compaction which began earlier does not end the residue.
    pub copies: u64,
}

/// A result of a gateway's background work. It is stored in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConversionStep {
    /// Like [`crate::action::Action::ReplaceCopy`].
    Replace {
        tenant: TenantId,
        chunk: ChunkRef,
    },
    Encrypted(Pending),
    Compacted(Residue),
}

/// A gateway's request about background work. While one gateway keeps asking for a list, it is empty for the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackgroundRequest {
    Pending { gateway: u64, after: Option<Pending> },
    Scan { pending: Pending, from: Option<ConversionCursor> },
    Residues { gateway: u64, after: Option<ResidueSite> },
    Commit(ConversionStep),
    Backlog,
}

/// The reply to the [`BackgroundRequest`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackgroundReply {
    Pending(Vec<Pending>),
    Scan(ConversionPage),
    Residues { residues: Vec<Residue>, log_ms: u64, gc_grace: Duration },
    Commit { is_applied: bool },
    Backlog(Backlog),
}

/// The background work that is left in the whole store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    pub pending: u64,
    /// Replaced copies that await garbage collection.
    pub awaiting_deletion: u64,
    /// Replaced copies that another tenant uses.
    pub held_by_others: u64,
    /// Volumes with a residue.
    pub volumes: u64,
    pub has_metadata_residue: bool,
    /// A count has stopped at its limit.
    pub more: bool,
}
