//! What makes commands act once: sessions, the answers that were given in them, and `Idempotency-Key`s. See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, KeyId, PrincipalId, SessionId, TenantId, UploadId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::often::often;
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

/// An answer that was given.
pub fn answer(session: SessionId, sequence: u64) -> Key {
    key(Family::Answer, &[session.as_bytes(), &sequence.to_be_bytes()])
}

/// All answers of a session.
pub fn answers(session: SessionId) -> Range<Key> {
    under(key(Family::Answer, &[session.as_bytes()]))
}

/// What was answered under an `Idempotency-Key`.
pub fn idempotency(principal: PrincipalId, text: &str) -> Key {
    key(Family::Idempotency, &[principal.as_bytes(), text.as_bytes()])
}

/// The same, by its expiry.
pub fn idempotency_expiry(expires_ms: u64, principal: PrincipalId, text: &str) -> Key {
    key(Family::IdempotencyExpiry, &[&expires_ms.to_be_bytes(), principal.as_bytes(), text.as_bytes()])
}

/// The key of [`idempotency`] that a key of [`idempotency_expiry`] stands for.
pub fn expiring_idempotency(expiry: &[u8]) -> Option<Key> {
    expiry.get(1 + 8..).map(|rest| key(Family::Idempotency, &[rest]))
}

/// An ingest session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// In log time: it is over when that is reached.
    pub expires_ms: u64,
    /// The highest sequence that was applied.
    pub highest: u64,
    /// In log time: when the last command took effect in it, or when it was opened.
    pub used_ms: u64,
}

impl Row for SessionRow {
    const NAME: &'static str = "session";
    const VERSION: u8 = 2;
    often!(Session);

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 did not know when it was used: certainly not before it was opened.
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

/// What was answered under an `Idempotency-Key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRow {
    /// SHA-256 of what makes the request what it is.
    pub fingerprint: [u8; 32],
    /// Forgotten then, in log time.
    pub expires_ms: u64,
    /// What was answered.
    pub answer: Answer,
}

/// What is kept of the answer to a command that took effect. The rest stands in the command, when it comes again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// A file was put.
    Put {
        /// The entry.
        id: EntryId,
        /// Whether nothing was there before.
        created: bool,
        /// What it holds.
        content: Content,
        /// When.
        modified_ms: u64,
    },
    /// References were added.
    Added,
    /// A manifest was given up.
    Abandoned,
    /// A directory is there.
    Directory {
        /// The entry.
        id: EntryId,
        /// Whether this command made it.
        created: bool,
        /// When it was made.
        modified_ms: u64,
    },
    /// Entries were removed.
    Deleted {
        /// How many.
        removed: u32,
        /// Whether some are left.
        more: bool,
    },
    /// A damaged copy was noted, or was not the tenant's any more.
    Reported,
    /// A tenant was made, or ended.
    Tenant {
        /// Which.
        id: TenantId,
    },
    /// A key was made.
    Key {
        /// The principal behind it.
        id: PrincipalId,
    },
    /// A tenant was deleted, a key revoked, or a quota set.
    Done,
    /// An entry has a new name.
    Renamed {
        /// The entry.
        id: EntryId,
        /// Whether something was there, which is gone.
        replaced: bool,
    },
    /// Something was shared, or imported.
    Sharing(SharingAnswer),
    /// A key has a new secret.
    Secret {
        /// Its access key id.
        id: KeyId,
    },
    /// An upload was begun, or has gone into another.
    Upload {
        /// Which; of a part the one that it went into.
        id: UploadId,
    },
    /// It was refused, and stays so: what had been stored for it is collected.
    Refused(ErrorCode),
    /// So many entries of this directory were removed, and some are left.
    DeletedSome(EntryId, u32),
}
