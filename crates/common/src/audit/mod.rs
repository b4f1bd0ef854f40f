//! The audit log: tamper-evident hash chains that record operations and denied requests.
//!
//! Each tenant, and the cluster itself, has one chain per [`Stream`]. A chain's records are numbered from 1
//! without gaps, and each is linked to its predecessor:
//!
//! ```text
//! record = version (1) ‖ postcard of [`Record`]
//! hash   = SHA-256(previous hash ‖ record)
//!
//! previous hash of the first record: SHA-256("haystore audit" ‖ tenant (16) ‖ stream (1))
//! ```
//!
//! The stored bytes are the hashed bytes, so verification never re-encodes a record. An attacker who changes
//! a record must rewrite all later ones, and the chain then no longer matches a [`Head`] that was saved
//! elsewhere.

mod denials;
#[cfg(test)]
mod tests;
mod verify;

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::ids::{EntryId, PrincipalId, TenantId};
use crate::prefixed::encode_after;

pub use denials::Denied;
pub use verify::{Fault, SavedHeads, Verifier};

/// The tenant id used for the cluster's own chains. Tenant ids are random, so no tenant has it.
pub const CLUSTER: TenantId = TenantId(Uuid::nil());

/// The encoding version of new records.
const VERSION: u8 = 1;

/// The category of an audit chain. Streams are separate so that a flood in one cannot displace the records of
/// another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Stream {
    /// Administrative actions.
    #[serde(rename = "deeds")]
    Admin = 0,
    /// Requests that were denied.
    Denials = 1,
    /// Changes of access to a tenant's tree: permissions, users, their keys and groups.
    Permissions = 2,
    /// Shares that tenants create, and their imports.
    Shares = 3,
    /// Reads of a tenant's tree by other tenants.
    #[serde(rename = "guests")]
    CrossTenantReads = 4,
    /// Changes to a tenant's tree by other tenants, which may be arbitrarily frequent.
    #[serde(rename = "guest_changes")]
    CrossTenantChanges = 5,
}

impl Stream {
    /// All streams, in numeric order.
    pub const ALL: [Self; 6] = [
        Self::Admin,
        Self::Denials,
        Self::Permissions,
        Self::Shares,
        Self::CrossTenantReads,
        Self::CrossTenantChanges,
    ];

    /// Returns the stream with this number.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|stream| *stream as u8 == number)
    }

    /// The name shown to users. Three released names differ from the variant's: `deeds` are administrative
    /// actions, and a "guest" is another tenant.
    pub fn name(self) -> &'static str {
        match self {
            Self::Admin => "deeds",
            Self::Denials => "denials",
            Self::Permissions => "permissions",
            Self::Shares => "shares",
            Self::CrossTenantReads => "guests",
            Self::CrossTenantChanges => "guest_changes",
        }
    }
}

/// Identifies a chain of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Chain {
    /// The owning tenant, or [`CLUSTER`] for the cluster's own chains.
    pub tenant: TenantId,
    pub stream: Stream,
}

/// The operation that was performed or attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Created a tenant.
    CreateTenant,
    /// Deleted a tenant and all its data.
    DeleteTenant,
    /// Created a key for a tenant.
    CreateKey,
    /// Revoked a tenant's key.
    RevokeKey,
    /// Set a tenant's quota.
    SetQuota,
    /// Started a metadata backup.
    BeginBackup,
    /// Released a metadata backup.
    ReleaseBackup,
    /// An operation restricted to administrators.
    Administer,
    /// Read from a tree.
    Read,
    /// Modified a tree.
    Write,
    /// Created a share for other tenants to import.
    CreateShare,
    /// Revoked a share.
    RevokeShare,
    /// Imported another tenant's share.
    ImportShare,
    /// Granted a permission in a tree.
    GrantPermission,
    /// Revoked a permission.
    RevokePermission,
    /// Created a link into another tenant's tree.
    CreateLink,
    /// Created a user in a tenant.
    CreateUser,
    /// Deleted a user and all the user's keys.
    DeleteUser,
    /// Set a user's role in the tenant.
    SetRole,
    /// Created a group of users.
    CreateGroup,
    /// Deleted a group. Its members are not deleted.
    DeleteGroup,
    /// Added a member to a group.
    AddMember,
    /// Removed a member from a group.
    RemoveMember,
    /// Replaced a key's secret.
    RotateKey,
    /// Suspended a tenant.
    SuspendTenant,
    /// Resumed a suspended tenant.
    ResumeTenant,
    /// Renamed a tenant.
    RenameTenant,
    /// Linked a user to an identity at an external token issuer.
    AddIdentity,
    /// Unlinked a user from an external identity.
    RemoveIdentity,
    /// Set the charging policy.
    SetCharging,
    /// Created a shared namespace.
    CreateNamespace,
    /// Deleted a shared namespace and all its contents.
    DeleteNamespace,
    /// Added or invited a tenant to a shared namespace, or changed its rights there.
    JoinNamespace,
    /// Removed a tenant from a shared namespace.
    LeaveNamespace,
    /// Set a directory's encryption policy.
    SetEncryption,
    /// Set a directory's chunking policy.
    SetChunking,
    /// Changed or removed a setting of an S3 bucket.
    ConfigureBucket,
    /// Set an S3 object's ACL, retention or legal hold, or asked to bypass its retention.
    ConfigureObject,
    /// Turned the trash on or off, or changed its period.
    SetTrash,
    /// Removed items from the trash for good.
    EmptyTrash,
    /// Created a snapshot of a directory.
    CreateSnapshot,
    /// Deleted a snapshot.
    DeleteSnapshot,
    /// Restored from the trash, a snapshot or a version.
    Restore,
    /// Defined, changed or removed a webhook target or an event rule.
    ConfigureEvents,
    /// Assigned a tenant to a provisioner, or to none.
    SetProvisioner,
}

/// The result of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The operation was performed.
    Done,
    /// Denied: the token is unknown.
    Unauthenticated,
    /// Denied: the caller lacks permission.
    Forbidden,
}

/// The payload of an audit record. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The caller. `None` if it is unknown, or if the server acted on its own.
    pub principal: Option<PrincipalId>,
    pub action: Action,
    /// The target: a path, a tenant or key name, or a backup id.
    pub object: String,
    /// The entry that was at the path.
    pub entry: Option<EntryId>,
    /// Additional human-readable information.
    pub detail: String,
    pub outcome: Outcome,
    /// Number of occurrences. Exceeds 1 only for denials.
    pub count: u64,
    /// The id of the request that caused the event.
    pub request: Option<u64>,
    /// The other tenant involved: the caller's or the affected one, if it differs from the chain's tenant.
    pub other: Option<TenantId>,
}

/// One record of a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub chain: Chain,
    /// Position in the chain, starting at 1, without gaps.
    pub number: u64,
    /// Unix time in milliseconds. Never earlier than that of the previous record.
    pub ms: u64,
    pub event: Event,
}

/// The bytes are not a record that this version can decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeRecordError {
    /// The record was written by a newer release.
    #[error("the audit record has version {0}, but this release reads only version {VERSION}; upgrade hay")]
    NewerVersion(u8),
    /// The record is corrupt.
    #[error("the audit record is corrupt")]
    Damaged,
}

impl Record {
    /// Returns the bytes that are hashed and stored.
    pub fn encode(&self) -> Vec<u8> {
        // Cannot fail: the output is a `Vec`, and postcard supports all of these types.
        encode_after(vec![VERSION], self).unwrap_or_default()
    }

    /// Decodes the output of [`Record::encode`].
    ///
    /// # Errors
    /// Distinguishes a corrupt record from one of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRecordError> {
        match bytes.split_first() {
            Some((&VERSION, rest)) => match postcard::take_from_bytes(rest) {
                Ok((record, [])) => Ok(record),
                Ok(_) | Err(_) => Err(DecodeRecordError::Damaged),
            },
            Some((version, _)) if *version > VERSION => Err(DecodeRecordError::NewerVersion(*version)),
            Some(_) | None => Err(DecodeRecordError::Damaged),
        }
    }
}

/// SHA-256 over a record and, through chaining, all earlier records.
pub type Hash = [u8; 32];

/// A record in its stored form, with the hashes that link it into its chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainedRecord {
    /// The previous record's hash. It is redundant, but shows which of two records was changed when they do
    /// not match.
    pub before: Hash,
    /// This record's hash.
    pub hash: Hash,
    /// The output of [`Record::encode`].
    pub record: Vec<u8>,
}

fn chained_hash(previous_hash: &Hash, record: &[u8]) -> Hash {
    Sha256::new().chain_update(previous_hash).chain_update(record).finalize().into()
}

/// The current or a past end of a chain. A head saved elsewhere can later prove that the chain still contains
/// that record and that all earlier records are unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of the last record, or 0 for an empty chain.
    pub number: u64,
    /// The hash of the last record.
    pub hash: Hash,
}

impl Head {
    /// Returns the head of an empty chain.
    pub fn empty_chain(chain: Chain) -> Self {
        let hash = Sha256::new().chain_update(b"haystore audit").chain_update(chain.tenant.as_bytes());
        Self { number: 0, hash: hash.chain_update([chain.stream as u8]).finalize().into() }
    }

    /// Links a new record to the chain and advances the head to it.
    pub fn append(&mut self, chain: Chain, ms: u64, event: Event) -> ChainedRecord {
        let number = self.number.saturating_add(1);
        let record = Record { chain, number, ms, event }.encode();
        let previous_hash = self.hash;
        *self = Self { number, hash: chained_hash(&previous_hash, &record) };
        ChainedRecord { before: previous_hash, hash: self.hash, record }
    }
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.number, hex::encode(self.hash))
    }
}

/// The text is not a valid `NUMBER:HASH` head.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid audit log head: write NUMBER:HASH, as it appears in the filer's log")]
pub struct ParseHeadError;

impl FromStr for Head {
    type Err = ParseHeadError;

    fn from_str(text: &str) -> Result<Self, ParseHeadError> {
        let (number, hash) = text.split_once(':').ok_or(ParseHeadError)?;
        let mut head = Self { number: number.parse().map_err(|_| ParseHeadError)?, hash: [0; 32] };
        hex::decode_to_slice(hash, &mut head.hash).map_err(|_| ParseHeadError)?;
        Ok(head)
    }
}

/// One page of a chain's records, returned for a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPage {
    pub chain: Chain,
    /// The last record that has expired, or the empty chain's head if none has.
    pub dropped: Head,
    /// The last record of the chain.
    pub head: Head,
    /// The requested records, in order.
    pub records: Vec<ChainedRecord>,
    /// Whether this is the last page.
    pub is_end: bool,
}
