//! The state of the read path.

use std::sync::Arc;

use hay_cluster_client::filer::{Caller, TokenHash};

use super::cache::ReadCache;
use super::cold::ColdReads;
use super::weights::Weights;
use crate::admission::StoredWeights;
use crate::config::GatewayDeps;
use crate::encryption::Secrets;
use crate::identity::auth::Authenticated;
use crate::limits::{WEIGHT_CACHE_TTL, WEIGHT_LOOKUP_TIMEOUT};
use crate::memory::downloads::DownloadMemory;
use crate::transfer::chunk_codec::ChunkCodec;

/// What all reads of a gateway share.
pub(crate) struct ReadPath {
    pub(crate) deps: GatewayDeps,
    pub(crate) downloads: DownloadMemory,
    pub(crate) read_cache: Option<ReadCache>,
    pub(crate) cold_reads: ColdReads,
    pub(crate) chunk_codec: Arc<ChunkCodec>,
    pub(crate) secrets: Arc<Secrets>,
    /// How much each tenant's reads count towards promoting a content to a faster tier.
    pub(crate) weights: Weights,
    /// These override `weights`.
    pub(crate) stored_weights: Option<StoredWeights>,
}

impl ReadPath {
    /// Returns how much the caller's reads count towards tier promotion: the weight of its own tenant,
    /// whichever tree it reads. A failed lookup yields 0, because the operator may have set 0 so that this
    /// tenant's reads leave no trace.
    pub(crate) async fn read_weight(&self, caller: &Authenticated) -> u32 {
        if let Some(weight) = self.stored_weights.as_ref().and_then(|stored| stored.of(caller)) {
            return weight;
        }
        let weights = &self.weights;
        if let Some(weight) = weights.uniform() {
            return weight;
        }
        if caller.is_anonymous() {
            return weights.default_weight();
        }
        let token_hash = caller.token_hash();
        if let Some(weight) = weights.cached(&token_hash, self.deps.clock.monotonic()) {
            return weight;
        }
        // Boxed, so that this rare call does not enlarge the future of every read.
        let lookup = Box::pin(self.deps.filer.signer(Caller::new(TokenHash(token_hash), None)));
        let (weight, lifetime) = match tokio::time::timeout(WEIGHT_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(identity)) => {
                (weights.for_tenant(identity.tenant, &identity.tenant_name), WEIGHT_CACHE_TTL)
            }
            Ok(Err(_)) | Err(_) => (0, WEIGHT_LOOKUP_TIMEOUT),
        };
        weights.cache(token_hash, weight, self.deps.clock.monotonic() + lifetime);
        weight
    }
}
