//! Queries about encryption at rest, and the key maintenance that gateways perform.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::lookup::{OwnedContents, OwnedQuery};
use hay_metadata::policies::{KeysPage, KeysQuery};
use hay_namespace::chunking::{self, ChunkingAtPath};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Caller, Op, TokenHash};
use hay_namespace::encryption::KeyMaintenance;
use hay_namespace::encryption::query::{
    self, ClusterEncryption, TreeEncryption, all_keys, retired_secret_dependencies,
};
use hay_namespace::limits::KEY_MAINTENANCE_BATCH_MAX;
use hay_namespace::query::{contents_exist, contents_owned};
use hay_namespace::refusal::Refusal;
use hay_namespace::refused::check_incoming;
use hay_namespace::reuse::copies_and_secrets;
use hay_namespace::rows::Rows;
use hay_namespace::schema::encryption::EncryptionPolicy;
use hay_namespace::staging::PutStaged;

use crate::server::core::{Core, check_batch_size};
use crate::store::Effort;

impl Core {
    /// Returns which contents the tenant owns with the encryption required at `path`, and how to encrypt the
    /// others. If `incoming` gives the size of the upload, also checks it against the quota.
    pub async fn find_owned_contents(
        &self,
        caller: Caller,
        OwnedQuery { hashes, path, incoming }: OwnedQuery,
    ) -> Result<OwnedContents, Failure> {
        check_batch_size(hashes.len())?;
        self.backend.read_barrier().await?;
        let across_tenants = self.dedup_across_tenants;
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            if let Some(incoming) = incoming {
                check_incoming(rows, caller, path.as_deref(), incoming)?;
            }
            let found = if across_tenants {
                contents_exist(rows, caller, &hashes)
            } else {
                contents_owned(rows, caller, &hashes)
            };
            let found = hashes.iter().copied().zip(found?).collect();
            let (owned, required_encryption) =
                query::filter_by_encryption(rows, caller, path.as_deref(), found)?;
            let relied_on =
                hashes.iter().zip(&owned).filter(|(_, is_owned)| incoming.is_some() && **is_owned);
            let (copies, required_secrets) =
                copies_and_secrets(rows, caller, relied_on.map(|(hash, _)| *hash))?;
            Ok(OwnedContents { owned, required_encryption, required_secrets, copies })
        };
        self.reader.query_for(caller.into(), Effort::Small, query).await
    }

    /// Returns true if a staged put is encrypted as its path requires. Other bytes must never enter the log.
    pub(crate) async fn meets_encryption_policy(&self, caller: Caller, put: &PutStaged) -> bool {
        if !self.staging.is_encrypting() {
            return true;
        }
        let (path, codec) = (put.file.path.clone(), put.codec);
        let query = move |rows: &dyn Rows| query::satisfies_policy(rows, caller, &path, codec);
        self.reader.query_for(caller.into(), Effort::Small, query).await == Ok(true)
    }

    /// Returns the encryption policy in effect at `path`, and all such policies of its tree.
    pub async fn encryption(
        &self,
        caller: Caller,
        path: String,
    ) -> Result<(Option<EncryptionPolicy>, TreeEncryption), Failure> {
        let query = move |rows: &dyn Rows| query::at_path(rows, caller, &path);
        self.read_as(caller, Attempt::ADMINISTER, Effort::Small, query).await
    }

    /// Returns the chunking policy in effect at `path`, and all such policies of its tree.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<ChunkingAtPath, Failure> {
        let query = move |rows: &dyn Rows| chunking::at_path(rows, caller, &path);
        self.read_as(caller, Attempt::ADMINISTER, Effort::Small, query).await
    }

    /// Returns the encryption status of the cluster.
    pub async fn cluster_encryption(&self, token: TokenHash) -> Result<ClusterEncryption, Failure> {
        self.admin_read(token, Effort::Large, move |rows| query::cluster_encryption(rows, &token)).await
    }

    /// Commits a gateway's changes to encryption keys and returns the next page of keys to maintain.
    pub async fn maintain_keys(
        &self,
        changes: KeyMaintenance,
        request: KeysQuery,
    ) -> Result<KeysPage, Failure> {
        let count = changes.new_secrets.len() + changes.content_keys.len() + changes.rewrapped.len();
        if count > KEY_MAINTENANCE_BATCH_MAX {
            let text = format!("batch of {count} keys exceeds the limit of {KEY_MAINTENANCE_BATCH_MAX}");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        if count > 0 {
            self.propose_step(Op::KeyMaintenance(changes)).await?;
        }
        if request == KeysQuery::Nothing {
            return Ok(KeysPage::default());
        }
        self.backend.read_barrier().await?;
        let query = move |rows: &dyn Rows| -> Result<KeysPage, Refusal> {
            Ok(match &request {
                KeysQuery::Nothing => KeysPage::default(),
                KeysQuery::All(after) => {
                    let (keys, next) = all_keys(rows, after)?;
                    KeysPage { keys, next, ..Default::default() }
                }
                KeysQuery::Dependencies(after) => {
                    let (dependencies, next) = retired_secret_dependencies(rows, after)?;
                    KeysPage { dependencies, next, ..Default::default() }
                }
            })
        };
        self.reader.query(Effort::Large, query).await
    }
}
