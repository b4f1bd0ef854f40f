//! The state of the write path.

use std::sync::Arc;

use hay_cluster_client::Writer;
use hay_cluster_client::filer::requests::CheckPublicLink;
use hay_common::encryption::{Encryption, RequiredEncryption};
use hay_common::error::Failure;
use hay_common::limits::CHUNK_BYTES_MAX;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::body::{BodyReader, BodyRules, ByteStream, EndDetection, SHUTDOWN_STALL_TIMEOUT};
use super::boundaries::{BoundaryFinder, GearTable};
use super::chunk::Chunker;
use super::hashing::HashWorkers;
use crate::config::{GatewayConfig, GatewayDeps};
use crate::encryption::Secrets;
use crate::identity::auth::{Authenticated, token};
use crate::memory::uploads::UploadMemory;
use crate::meters::Meters;
use crate::transfer::chunk_codec::ChunkCodec;

/// What all writes of a gateway share.
pub(crate) struct WritePath {
    pub(crate) config: Arc<GatewayConfig>,
    pub(crate) deps: GatewayDeps,
    /// Appends chunks to volumes, using the clients in `deps`.
    pub(crate) writer: Writer,
    pub(crate) uploads: UploadMemory,
    pub(crate) chunk_codec: Arc<ChunkCodec>,
    pub(crate) secrets: Arc<Secrets>,
    /// Keyed table for content-defined chunk boundaries.
    pub(crate) gear_table: Arc<GearTable>,
    pub(crate) hash_workers: HashWorkers,
    pub(crate) meters: Arc<Meters>,
    pub(crate) stopping: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl WritePath {
    /// Returns the content-defined chunker for a destination with this encryption. Under `tenant` encryption,
    /// the boundaries derive from the tenant's own secret.
    ///
    /// # Errors
    /// Returns `key_unavailable` if that secret cannot be unwrapped.
    pub(crate) async fn boundary_finder(
        &self,
        required: Option<&RequiredEncryption>,
    ) -> Result<BoundaryFinder, Failure> {
        let gear_table = match required.filter(|required| required.encryption == Encryption::Tenant) {
            Some(required) => {
                Arc::new(GearTable::new(&self.secrets.unwrap_cached(&required.key).await?.boundary_key()))
            }
            None => Arc::clone(&self.gear_table),
        };
        Ok(BoundaryFinder::new(gear_table))
    }

    /// Starts receiving the body of a native request.
    pub(crate) fn receive<B: ByteStream>(&self, body: B, version: http::Version) -> Chunker<B> {
        let length = body.size_hint().exact();
        let reader = BodyReader::new(body, length, self.body_rules(version), self.deps.clock.clone());
        Chunker::new(reader, self.uploads.clone(), CHUNK_BYTES_MAX)
    }

    /// Returns the rate limits and framing rules for a request body in this HTTP version.
    pub(crate) fn body_rules(&self, version: http::Version) -> BodyRules {
        let end = if version == http::Version::HTTP_2 {
            EndDetection::EndStreamFlag
        } else {
            EndDetection::Framing
        };
        let (rate, pressure) = (self.config.rate(), self.config.pressure());
        let stopping = self.stopping.clone();
        BodyRules { rate, pressure, end, stopping, shutdown_stall_timeout: SHUTDOWN_STALL_TIMEOUT }
    }

    /// Fails with `unauthenticated` if the caller holds a public link that was revoked, and with `not_found` if the
    /// link is suspended, or its file or directory has left its path.
    pub(crate) async fn check_public_link(&self, caller: &Authenticated) -> Result<(), Failure> {
        let Some((id, expires_ms)) = caller.public_link().zip(caller.expires_ms()) else { return Ok(()) };
        // Boxed, so that it does not enlarge the future of every write.
        Box::pin(async move {
            self.deps.filer.call(token(caller), CheckPublicLink { id, expires_ms }).await.map(drop)
        })
        .await
    }
}
