//! Queries about encryption at rest, and the key maintenance that gateways perform.

use hay_common::audit::Action as Deed;
use hay_common::encryption::{SealWith, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_namespace::across::are_there;
use hay_namespace::apply::Refusal;
use hay_namespace::audit::Attempt;
use hay_namespace::chunking::{self, ChunkingAtPath};
use hay_namespace::command::{Caller, NewContent, Op, Reply, TokenHash};
use hay_namespace::encryption::query::{
    self, Borrowed, ClusterEncryption, TreeEncryption, all_borrowed_from_the_gone, all_keys,
};
use hay_namespace::encryption::{KeepKeys, SINCE};
use hay_namespace::limits::KEYS_AT_ONCE;
use hay_namespace::query::find_own;
use hay_namespace::refused::{Coming, may_come};
use hay_namespace::rows::Rows;
use hay_namespace::schema::encryption::Said;
use hay_namespace::staging::PutStaged;

use super::core::{Core, unexpected, within_batch};
use crate::store::Effort;

/// The keys that a gateway asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeysWanted {
    Nothing,
    /// A page of all secrets, after this cursor.
    All(Vec<u8>),
    /// A page of the contents that tenants still read with the secrets of deleted tenants, after this cursor.
    Borrowed(Vec<u8>),
}

/// A page of secrets or contents for key maintenance.
#[derive(Debug, Default)]
pub struct KeysFound {
    pub keys: Vec<WrappedKey>,
    pub borrowed: Vec<Borrowed>,
    /// The cursor of the next page.
    pub next: Option<Vec<u8>>,
}

/// Which of some contents a tenant already has.
#[derive(Debug)]
pub struct Owned {
    /// For each content, true if the tenant has it with the required encryption.
    pub owned: Vec<bool>,
    /// How the missing contents must be encrypted.
    pub seal: Option<SealWith>,
    /// The wrapped secrets of the owned contents, if the gateway is about to discard their uploaded bytes.
    pub openers: Vec<WrappedKey>,
}

impl Core {
    /// Returns which contents the tenant owns with the encryption required at `path`, and how to encrypt the
    /// others. With `coming`, also checks that the quota admits those bytes.
    pub async fn find_own(
        &self,
        caller: Caller,
        hashes: Vec<ContentHash>,
        (path, coming): (Option<String>, Option<Coming>),
    ) -> Result<Owned, Failure> {
        within_batch(hashes.len())?;
        self.group.read_barrier().await?;
        let of_others = self.dedup_across_tenants;
        let look = move |rows: &dyn Rows| -> Result<_, Refusal> {
            if let Some(coming) = coming {
                may_come(rows, caller, path.as_deref(), coming)?;
            }
            let found =
                if of_others { are_there(rows, caller, &hashes) } else { find_own(rows, caller, &hashes) };
            let found = hashes.iter().copied().zip(found?).collect();
            let (owned, seal) = query::sift(rows, caller, path.as_deref(), found)?;
            let counted = hashes.iter().zip(&owned).filter(|(_, is_there)| coming.is_some() && **is_there);
            let openers = query::openers(rows, caller, counted.map(|(hash, _)| *hash))?;
            Ok(Owned { owned, seal, openers })
        };
        self.reader.query(Effort::Small, look).await
    }

    /// Returns the wrapped secret of the copy that a put without bytes would rely on. Only a gateway can
    /// verify that the secret unwraps, and it must do so before the file is committed, because the client
    /// discards its bytes after a success.
    pub(super) async fn opener(
        &self,
        caller: Caller,
        content: NewContent,
    ) -> Result<Option<WrappedKey>, Failure> {
        let NewContent::Chunk(wanted) = content else { return Ok(None) };
        let look = move |rows: &dyn Rows| query::openers(rows, caller, [wanted.chunk.hash]);
        Ok(self.reader.query(Effort::Small, look).await?.pop())
    }

    /// Returns true if a staged put is encrypted as its path requires. Other bytes must never enter the log.
    pub(super) async fn is_secret_enough(&self, caller: Caller, put: &PutStaged) -> bool {
        if !self.stage.is_encrypting() {
            return true;
        }
        let (path, codec) = (put.file.path.clone(), put.codec);
        let look = move |rows: &dyn Rows| query::may_come(rows, caller, &path, codec);
        self.reader.query(Effort::Small, look).await == Ok(true)
    }

    /// Returns the encryption policy in effect at `path`, and all such policies of its tree.
    pub async fn encryption(
        &self,
        caller: Caller,
        path: String,
    ) -> Result<(Option<Said>, TreeEncryption), Failure> {
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| query::at_path(rows, caller, &path);
        let found = self.reader.query(Effort::Small, look).await;
        self.auditing.note_in(caller, (Attempt::ADMINISTER, ""), &found);
        found
    }

    /// Returns the chunking policy in effect at `path`, and all such policies of its tree.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<ChunkingAtPath, Failure> {
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| chunking::at_path(rows, caller, &path);
        let found = self.reader.query(Effort::Small, look).await;
        self.auditing.note_in(caller, (Attempt::ADMINISTER, ""), &found);
        found
    }

    /// Returns the encryption status of the cluster.
    pub async fn cluster_encryption(&self, token: TokenHash) -> Result<ClusterEncryption, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| query::of_cluster(rows, &token)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Commits a gateway's key changes and returns the next page of work.
    pub async fn keep_keys(&self, done: KeepKeys, wanted: KeysWanted) -> Result<KeysFound, Failure> {
        let count = done.made.len() + done.reopened.len() + done.rewrapped.len();
        if count > KEYS_AT_ONCE {
            let text = format!("at most {KEYS_AT_ONCE} keys are taken at once, not {count}");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        if count > 0 {
            self.have_agreed_on(SINCE).await?;
            let Reply::Swept { .. } = self.propose(Op::KeepKeys(done)).await? else {
                return Err(unexpected());
            };
        }
        if wanted == KeysWanted::Nothing {
            return Ok(KeysFound::default());
        }
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| -> Result<KeysFound, Refusal> {
            Ok(match &wanted {
                KeysWanted::Nothing => KeysFound::default(),
                KeysWanted::All(after) => {
                    let (keys, next) = all_keys(rows, after)?;
                    KeysFound { keys, next, ..Default::default() }
                }
                KeysWanted::Borrowed(after) => {
                    let (borrowed, next) = all_borrowed_from_the_gone(rows, after)?;
                    KeysFound { borrowed, next, ..Default::default() }
                }
            })
        };
        self.reader.query(Effort::Large, look).await
    }
}
