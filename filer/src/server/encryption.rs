//! How contents are kept at rest, and work on their keys that gateways do.

use hay_common::audit::Action as Deed;
use hay_common::encryption::{SealWith, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_namespace::across::are_there;
use hay_namespace::apply::Refusal;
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

/// What a gateway wants of the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeysWanted {
    /// Nothing.
    Nothing,
    /// A page of all secrets.
    All(Vec<u8>),
    /// A page of contents that tenants read with the secrets of others that are gone.
    Borrowed(Vec<u8>),
}

/// A page of them.
#[derive(Debug, Default)]
pub struct KeysFound {
    pub keys: Vec<WrappedKey>,
    pub borrowed: Vec<Borrowed>,
    /// Where the next begins.
    pub next: Option<Vec<u8>>,
}

/// What a tenant has of some contents.
#[derive(Debug)]
pub struct Owned {
    /// For each whether it has it, kept as it is to be.
    pub owned: Vec<bool>,
    /// What the others are to be sealed with.
    pub seal: Option<SealWith>,
    /// The secrets of those that it has, where bytes are coming that would not be stored.
    pub openers: Vec<WrappedKey>,
}

impl Core {
    /// Which contents the tenant owns, kept as they are to be at a path, and what others are to be sealed with. Where bytes are `coming` it is looked
    /// whether there will be room for them.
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

    /// The secret of what a put would count on that brings no bytes. Only gateways can tell whether it opens, and no file may stand before one has: its
    /// client has the bytes, and gives them up once he is told that they are stored.
    pub(super) async fn opener(
        &self,
        caller: Caller,
        content: NewContent,
    ) -> Result<Option<WrappedKey>, Failure> {
        let NewContent::Chunk(wanted) = content else { return Ok(None) };
        let look = move |rows: &dyn Rows| query::openers(rows, caller, [wanted.chunk.hash]);
        Ok(self.reader.query(Effort::Small, look).await?.pop())
    }

    /// Whether the bytes of a put are kept as secret as they are to be. Those that are not never get into the log.
    pub(super) async fn is_secret_enough(&self, caller: Caller, put: &PutStaged) -> bool {
        if !self.stage.is_encrypting() {
            return true;
        }
        let (path, codec) = (put.file.path.clone(), put.codec);
        let look = move |rows: &dyn Rows| query::may_come(rows, caller, &path, codec);
        self.reader.query(Effort::Small, look).await == Ok(true)
    }

    /// What holds at a path, and all that is said in its tree.
    pub async fn encryption(
        &self,
        caller: Caller,
        path: String,
    ) -> Result<(Option<Said>, TreeEncryption), Failure> {
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| query::at_path(rows, caller, &path);
        let found = self.reader.query(Effort::Small, look).await;
        self.auditing.note(caller.token, (Deed::Administer, ""), &found);
        found
    }

    /// How files are cut at a path, and all that is said of that in its tree.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<ChunkingAtPath, Failure> {
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| chunking::at_path(rows, caller, &path);
        let found = self.reader.query(Effort::Small, look).await;
        self.auditing.note(caller.token, (Deed::Administer, ""), &found);
        found
    }

    /// How contents are kept in the cluster.
    pub async fn cluster_encryption(&self, token: TokenHash) -> Result<ClusterEncryption, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| query::of_cluster(rows, &token)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Takes over what a gateway has done about keys, and gives it more to do.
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
