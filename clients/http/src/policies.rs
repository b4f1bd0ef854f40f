//! Encryption and chunking policies.

use hay_api as api;
use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns the encryption policy that applies to a path.
    pub async fn encryption(&self, path: &RemotePath) -> Result<api::EffectiveEncryption, ApiError> {
        self.call(route(&api::GET_ENCRYPTION).query("path", path.as_str())).await
    }

    /// Sets a directory's encryption policy. `None` inherits the parent's.
    pub async fn set_encryption(
        &self,
        path: &RemotePath,
        encryption: Option<Encryption>,
    ) -> Result<api::EffectiveEncryption, ApiError> {
        let request = api::SetEncryptionRequest { path: path.absolute(), encryption };
        self.mutate(route(&api::SET_ENCRYPTION).json(&request)).await
    }

    /// Encrypts the next batch of a directory's existing files. Repeating a request is harmless.
    pub async fn apply_encryption(
        &self,
        request: &api::ApplyEncryptionRequest,
    ) -> Result<api::EncryptionBatch, ApiError> {
        self.mutate(route(&api::APPLY_ENCRYPTION).json(request)).await
    }

    /// Returns the chunking policy that applies to a path.
    pub async fn chunking(&self, path: &RemotePath) -> Result<api::EffectiveChunking, ApiError> {
        self.call(route(&api::GET_CHUNKING).query("path", path.as_str())).await
    }

    /// Sets a directory's chunking policy. `None` inherits the parent's.
    pub async fn set_chunking(
        &self,
        path: &RemotePath,
        chunking: Option<Chunking>,
    ) -> Result<api::EffectiveChunking, ApiError> {
        let request = api::SetChunkingRequest { path: path.absolute(), chunking };
        self.mutate(route(&api::SET_CHUNKING).json(&request)).await
    }

    /// Returns the cluster's encryption policies and the master keys still in use.
    pub async fn encryption_status(&self) -> Result<api::EncryptionStatus, ApiError> {
        self.call(route(&api::GET_ENCRYPTION_STATUS)).await
    }

    /// Rewraps all encryption secrets with the newest master key.
    pub async fn rotate_master_key(&self) -> Result<api::MasterKeyRotation, ApiError> {
        self.mutate(route(&api::ROTATE_MASTER_KEY)).await
    }
}
