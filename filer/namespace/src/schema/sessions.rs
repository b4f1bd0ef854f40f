//! The state that makes commands apply at most once: sessions, their stored replies, and `Idempotency-Key`s.
//! See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, KeyId, PrincipalId, SessionId, TenantId, UploadId};
use hay_metadata::undo::UndoProgress;
use serde::{Deserialize, Serialize};

use super::hot_rows::hot_row;
use super::keys::{Family, Key, key, under};
use super::shares::SharingAnswer;
use super::values::{Content, DecodeRowError, Row, decode_current};
use crate::limits::SESSION_TTL;

/// A session.
pub fn session(id: SessionId) -> Key {
    key(Family::Session, &[id.as_bytes()])
}

/// The session in a key of [`session`].
pub fn session_in(key: &[u8]) -> Option<SessionId> {
    SessionId::from_slice(key.get(1..)?)
}

/// A session, by its expiry.
pub fn session_expiry(expires_ms: u64, id: SessionId) -> Key {
    key(Family::SessionExpiry, &[&expires_ms.to_be_bytes(), id.as_bytes()])
}

/// The session in a key of [`session_expiry`].
pub fn expiring_session(key: &[u8]) -> Option<SessionId> {
    SessionId::from_slice(key.get(1 + 8..)?)
}

/// A stored reply.
pub fn answer(session: SessionId, sequence: u64) -> Key {
    key(Family::Answer, &[session.as_bytes(), &sequence.to_be_bytes()])
}

/// All stored replies of a session.
pub fn answers(session: SessionId) -> Range<Key> {
    under(key(Family::Answer, &[session.as_bytes()]))
}

/// The reply stored for an `Idempotency-Key`.
pub fn idempotency(principal: PrincipalId, text: &str) -> Key {
    key(Family::Idempotency, &[principal.as_bytes(), text.as_bytes()])
}

/// The expiry index key of an `Idempotency-Key`.
pub fn idempotency_expiry(expires_ms: u64, principal: PrincipalId, text: &str) -> Key {
    key(Family::IdempotencyExpiry, &[&expires_ms.to_be_bytes(), principal.as_bytes(), text.as_bytes()])
}

/// Converts a key of [`idempotency_expiry`] to the corresponding key of [`idempotency`].
pub fn expiring_idempotency(expiry: &[u8]) -> Option<Key> {
    expiry.get(1 + 8..).map(|rest| key(Family::Idempotency, &[rest]))
}

/// An ingest session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// The expiry, on the replicated clock.
    pub expires_ms: u64,
    /// The highest sequence number that was applied.
    pub highest: u64,
    /// The log time of the last applied command, or of the session's opening.
    pub used_ms: u64,
}

impl Row for SessionRow {
    const NAME: &'static str = "session";
    const VERSION: u8 = 2;
    hot_row!(Session);

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 did not record the last use, so assume the time of opening.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((expires_ms, highest), [])) => {
                    let used_ms = u64::saturating_sub(expires_ms, SESSION_TTL.as_millis() as u64);
                    Ok(Self { expires_ms, highest, used_ms })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

/// The reply stored for an `Idempotency-Key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRow {
    /// SHA-256 of the request's identifying fields.
    pub fingerprint: [u8; 32],
    /// The expiry, on the replicated clock.
    pub expires_ms: u64,
    pub answer: Answer,
}

/// The stored reply to a command. It omits whatever a retry of the command supplies again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// A file was created or replaced.
    Put {
        id: EntryId,
        /// Whether the file is new.
        created: bool,
        content: Content,
        modified_ms: u64,
    },
    /// References were added.
    Added,
    /// A manifest was abandoned.
    Abandoned,
    /// The directory exists.
    Directory {
        id: EntryId,
        /// Whether this command created it.
        created: bool,
        /// The creation time.
        modified_ms: u64,
    },
    /// Entries were removed.
    Deleted {
        removed: u32,
        /// Whether entries remain.
        more: bool,
    },
    /// A copy was marked as damaged, or the tenant no longer used it.
    Reported,
    /// A tenant was created or deleted.
    Tenant { id: TenantId },
    /// A key, user or group was created.
    Key {
        /// The id of its principal.
        id: PrincipalId,
    },
    /// The command succeeded and has no result, as when a tenant is deleted, a key revoked or a quota set.
    Done,
    /// An entry was renamed.
    Renamed {
        id: EntryId,
        /// Whether an entry at the new path was replaced.
        replaced: bool,
    },
    /// The reply to a share, import or link command.
    Sharing(SharingAnswer),
    /// A key's secret was rotated.
    Secret {
        /// The new secret's access key id.
        id: KeyId,
    },
    /// An upload was started, or was concatenated into another.
    Upload {
        /// The upload's id. For a part, the id of the upload that it went into.
        id: UploadId,
    },
    /// The command was refused permanently, and its copies are queued for garbage collection.
    Refused(ErrorCode),
    /// This many entries of the directory were removed, and more remain.
    PartlyDeleted(EntryId, u32),
    /// The reply to an S3 command.
    S3(hay_metadata::s3::Written),
    /// A step of an operation on the trash, a snapshot or a version.
    Undo(UndoProgress),
    /// An operation on a lock or a handle.
    Lease(hay_metadata::leases::LeaseAnswer),
}
