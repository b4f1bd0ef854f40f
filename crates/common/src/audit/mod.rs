//! The audit log: what was done and what was refused, in chains that show when somebody meddled with them.
//!
//! Each tenant has a chain for each [`Stream`], and so has the cluster itself. Records of a chain are numbered from 1, without gaps, and each
//! is linked to the one before it:
//!
//! ```text
//! record = version (1) ‖ postcard of [`Record`]
//! hash   = SHA-256(hash of the record before ‖ record)
//!
//! in the place of the first one's: SHA-256("haystore audit" ‖ tenant (16) ‖ stream (1))
//! ```
//!
//! What is hashed is what is kept: nobody who verifies encodes anything anew. Whoever changes a record has to write all anew that come after it,
//! and then the end of the chain is not the one that was noted elsewhere: see [`Head`].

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

pub use denials::{Denials, Denied};
pub use verify::{Fault, Noted, Verifier};

/// In the place of a tenant where the cluster itself is meant. No tenant has this id: theirs are random.
pub const CLUSTER: TenantId = TenantId(Uuid::nil());

/// The version of the encoding that is written.
const VERSION: u8 = 1;

/// What a chain is about. Streams are apart, so that a flood in one takes no place from another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Stream {
    /// What was done.
    Deeds = 0,
    /// What was refused.
    Denials = 1,
    /// Whom tenants let into their trees: permissions, users, their keys and groups.
    Permissions = 2,
    /// What tenants share by references, and who imports it.
    Shares = 3,
    /// What others read in a tenant's tree.
    Guests = 4,
    /// What others change there, which they may do as often as they like.
    GuestChanges = 5,
}

impl Stream {
    /// All of them, in their order.
    pub const ALL: [Self; 6] =
        [Self::Deeds, Self::Denials, Self::Permissions, Self::Shares, Self::Guests, Self::GuestChanges];

    /// The stream of a number.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|stream| *stream as u8 == number)
    }

    /// What people call it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deeds => "deeds",
            Self::Denials => "denials",
            Self::Permissions => "permissions",
            Self::Shares => "shares",
            Self::Guests => "guests",
            Self::GuestChanges => "guest_changes",
        }
    }
}

/// One chain of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Chain {
    /// Whose it is; [`CLUSTER`]: that of the cluster itself.
    pub tenant: TenantId,
    /// What it is about.
    pub stream: Stream,
}

/// What somebody did, or wanted to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Made a tenant.
    CreateTenant,
    /// Ended a tenant, with all that it had.
    DeleteTenant,
    /// Made a key of a tenant.
    CreateKey,
    /// Revoked a key of a tenant.
    RevokeKey,
    /// Said what a tenant may use.
    SetQuota,
    /// Began a backup of the metadata.
    BeginBackup,
    /// Let a backup of the metadata go.
    ReleaseBackup,
    /// Something that only administrators may.
    Administer,
    /// Read in a tree.
    Read,
    /// Changed a tree.
    Write,
    /// Let others import something.
    CreateShare,
    /// Ended that.
    RevokeShare,
    /// Imported what another tenant shares.
    ImportShare,
    /// Let others do something in a tree.
    GrantPermission,
    /// Took that back.
    RevokePermission,
    /// Made a link into the tree of another tenant.
    CreateLink,
    /// Made a user of a tenant.
    CreateUser,
    /// Removed a user with all his keys.
    DeleteUser,
    /// Said what a user is to his tenant.
    SetRole,
    /// Made a group of users.
    CreateGroup,
    /// Removed a group. Its members stay.
    DeleteGroup,
    /// Put somebody into a group.
    AddMember,
    /// Took somebody out of a group.
    RemoveMember,
    /// Gave a key another secret.
    RotateKey,
    /// Closed a tenant for the time being.
    SuspendTenant,
    /// Opened it again.
    ResumeTenant,
    /// Gave a tenant another name.
    RenameTenant,
    /// Said what an issuer of tokens calls a user.
    AddIdentity,
    /// Took that back.
    RemoveIdentity,
    /// Said how tenants are charged.
    SetCharging,
    /// Made a shared namespace.
    CreateNamespace,
    /// Ended a shared namespace, with all that was in it.
    DeleteNamespace,
    /// Had a tenant belong to a shared namespace, asked it to, or said what it may do there.
    JoinNamespace,
    /// Had a tenant belong to a shared namespace no longer.
    LeaveNamespace,
    /// Said how contents are kept that come to a directory.
    SetEncryption,
    /// Said how files are cut that come to a directory.
    SetChunking,
}

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was done.
    Done,
    /// It was refused: nobody knows the token.
    Unauthenticated,
    /// It was refused: whoever asked may not do this.
    Forbidden,
}

/// What a record tells. A secret is never in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Who; `None` where that is not known, or it was the program itself.
    pub principal: Option<PrincipalId>,
    /// Did what.
    pub action: Action,
    /// To what: a path, the name of a tenant or of a key, the id of a backup.
    pub object: String,
    /// The entry that stood at a path.
    pub entry: Option<EntryId>,
    /// What else there is to say, for people.
    pub detail: String,
    /// What came of it.
    pub outcome: Outcome,
    /// How often: more than once only for what was refused.
    pub count: u64,
    /// The request that it came with.
    pub request: Option<u64>,
    /// The tenant of whoever did it, or that it was done to, where that is not the one of the chain.
    pub other: Option<TenantId>,
}

/// One record of a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Of which chain.
    pub chain: Chain,
    /// From 1, without gaps.
    pub number: u64,
    /// When, in ms since 1970. Never before that of the record before it.
    pub ms: u64,
    /// What happened.
    pub event: Event,
}

/// Bytes that are no record of this version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeRecordError {
    /// Written by a newer program.
    #[error("an audit record of version {0}; this program reads version {VERSION}: use the newer program")]
    NewerVersion(u8),
    /// Not what was written.
    #[error("the audit record is damaged")]
    Damaged,
}

impl Record {
    /// The bytes that are hashed and kept.
    pub fn encode(&self) -> Vec<u8> {
        // Growing a Vec can't fail, and postcard refuses none of these types.
        postcard::to_extend(self, vec![VERSION]).unwrap_or_default()
    }

    /// Reads what [`Record::encode`] wrote.
    ///
    /// # Errors
    /// Says whether it is damaged or newer.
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

/// SHA-256 of a record and all that came before it.
pub type Hash = [u8; 32];

/// A record as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The hash of the record before it. It follows from that one, and tells which of two was changed where they do not fit.
    pub before: Hash,
    /// Its own.
    pub hash: Hash,
    /// See [`Record::encode`].
    pub record: Vec<u8>,
}

fn hash_of(before: &Hash, record: &[u8]) -> Hash {
    Sha256::new().chain_update(before).chain_update(record).finalize().into()
}

/// Where a chain ends, or ended once. Whoever noted one elsewhere finds out whether the chain still has that record, with all before it as they
/// were.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of its last record; 0 before the first.
    pub number: u64,
    /// The hash of that.
    pub hash: Hash,
}

impl Head {
    /// That of a chain without records.
    pub fn of_none(chain: Chain) -> Self {
        let hash = Sha256::new().chain_update(b"haystore audit").chain_update(chain.tenant.as_bytes());
        Self { number: 0, hash: hash.chain_update([chain.stream as u8]).finalize().into() }
    }

    /// Links the next record to the chain, and makes that its head.
    pub fn seal(&mut self, chain: Chain, ms: u64, event: Event) -> Sealed {
        let number = self.number.saturating_add(1);
        let record = Record { chain, number, ms, event }.encode();
        let before = self.hash;
        *self = Self { number, hash: hash_of(&before, &record) };
        Sealed { before, hash: self.hash, record }
    }
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.number, hex::encode(self.hash))
    }
}

/// A text that is no head.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the head of an audit log is NUMBER:HASH, as in the log of the filer")]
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

/// Some records of a chain, as they are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Which chain.
    pub chain: Chain,
    /// The last record that is not kept any more, or none.
    pub dropped: Head,
    /// The last record.
    pub head: Head,
    /// Those that are wanted, in their order.
    pub records: Vec<Sealed>,
    /// Whether no more come after them.
    pub is_end: bool,
}
