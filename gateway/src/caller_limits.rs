//! Per-caller accounting: the caller's tenant, its share of each limit and the weight of its reads.
//!
//! The tenant is looked up only when needed, such as when permits are scarce. An API key's tenant is cached.
//! An external identity can be reassigned, so it is looked up every time.

use hay_client::filer::{Caller, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use http::Method;
use tokio::sync::OwnedSemaphorePermit;

use crate::app::App;
use crate::auth::Authenticated;
use crate::fair_share::{FairLimit, SharePermit, try_acquire};
use crate::limits::{DOWNLOAD_PIECE_BYTES, WEIGHT_CACHE_TTL, WEIGHT_LOOKUP_TIMEOUT};
use crate::memory::downloads::attach_guard;
use crate::memory::responses::ResponseReservation;
use crate::reply::Reply;

impl App {
    async fn tenant(&self, caller: &Authenticated) -> Result<TenantId, Failure> {
        let token = caller.token_hash();
        if let Some(tenant) = self.tenant_cache.get(&token) {
            return Ok(tenant);
        }
        // Boxed, so that this rare call does not enlarge the future of every request.
        let tenant = Box::pin(self.whoami(caller)).await?.principal.tenant;
        if !caller.is_external() {
            self.tenant_cache.insert(token, tenant);
        }
        Ok(tenant)
    }

    /// Returns the tree that the caller operates on: the selected one, or its own tenant's.
    pub(crate) async fn tree_of(&self, caller: &Authenticated) -> Result<TenantId, Failure> {
        match caller.tree() {
            Some(tree) => Ok(tree),
            None => self.tenant(caller).await,
        }
    }

    /// Takes one permit from the caller's share of a limit.
    ///
    /// # Errors
    /// Returns `overloaded` if the token or its tenant has used up its share, and `unauthenticated` or
    /// `forbidden` if the filer rejects the token.
    pub(crate) async fn acquire_share(
        &self,
        limit: &FairLimit,
        caller: &Authenticated,
    ) -> Result<SharePermit, Failure> {
        self.acquire_shares(limit, caller, 1).await
    }

    /// Takes `permits` permits.
    ///
    /// # Errors
    /// See [`App::acquire_share`].
    pub(crate) async fn acquire_shares(
        &self,
        limit: &FairLimit,
        caller: &Authenticated,
        permits: usize,
    ) -> Result<SharePermit, Failure> {
        let mut tenant = None;
        // All anonymous callers count as one token without a tenant.
        if limit.is_scarce() && !caller.is_anonymous() {
            match self.tenant(caller).await {
                Ok(found) => tenant = Some(found),
                Err(error) if matches!(error.code, ErrorCode::Unauthenticated | ErrorCode::Forbidden) => {
                    return Err(caller.explain_failure(error));
                }
                // The request will either hit the same error or succeed without the filer.
                Err(_) => {}
            }
        }
        limit.take(caller.token_hash(), tenant, permits)
    }

    /// Takes a request permit, to be held until the file is written even if the client disconnects. Otherwise
    /// a client could start unlimited work without waiting for it.
    ///
    /// # Errors
    /// Returns `overloaded` if no permit is available.
    pub(crate) async fn acquire_request_permit(
        &self,
        caller: &Authenticated,
    ) -> Result<(OwnedSemaphorePermit, SharePermit), Failure> {
        Ok((try_acquire(&self.requests)?, self.acquire_share(&self.fair_limits.requests, caller).await?))
    }

    /// Reserves memory for a response of `bytes`. Returns `None` if the response is short, or reports a
    /// change that has already taken effect and so cannot be rejected.
    ///
    /// # Errors
    /// Returns `overloaded` if too many responses are unread, in total or by this caller. See also
    /// [`App::acquire_shares`].
    pub(crate) async fn reserve_response_memory(
        &self,
        caller: &Authenticated,
        method: &Method,
        bytes: usize,
    ) -> Result<Option<ResponseReservation>, Failure> {
        if bytes <= DOWNLOAD_PIECE_BYTES || !method.is_safe() {
            return Ok(None);
        }
        self.reserve_buffer(caller, bytes).await.map(Some)
    }

    /// Reserves `bytes` of the budget for responses, which also covers the documents of S3 requests.
    ///
    /// # Errors
    /// See [`App::reserve_response_memory`].
    pub(crate) async fn reserve_buffer(
        &self,
        caller: &Authenticated,
        bytes: usize,
    ) -> Result<ResponseReservation, Failure> {
        let permits = self.response_memory.permits_for(bytes);
        let share = self.acquire_shares(&self.response_memory.limit, caller, permits).await?;
        self.response_memory.reserve(bytes, share)
    }

    /// Attaches a reservation to the body of a fully buffered response.
    ///
    /// # Errors
    /// See [`App::reserve_response_memory`].
    pub(crate) async fn charge_response(
        &self,
        caller: &Authenticated,
        method: &Method,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        let Some(bytes) = reply.body_mut().buffered_mut() else { return Ok(()) };
        if let Some(reservation) = self.reserve_response_memory(caller, method, bytes.len()).await? {
            *bytes = attach_guard(std::mem::take(bytes), reservation);
        }
        Ok(())
    }

    /// Returns how much the caller's reads count towards tier promotion: the weight of its own tenant,
    /// whichever tree it reads. A failed lookup yields 0, because the operator may have set 0 so that this
    /// tenant's reads leave no trace.
    pub(crate) async fn read_weight(&self, caller: &Authenticated) -> u32 {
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
        let lookup = Box::pin(self.deps.filer.whoami(Caller::new(TokenHash(token_hash), None)));
        let (weight, lifetime) = match tokio::time::timeout(WEIGHT_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(identity)) => {
                (weights.for_tenant(identity.principal.tenant, &identity.tenant_name), WEIGHT_CACHE_TTL)
            }
            Ok(Err(_)) | Err(_) => (0, WEIGHT_LOOKUP_TIMEOUT),
        };
        weights.cache(token_hash, weight, self.deps.clock.monotonic() + lifetime);
        weight
    }
}

#[cfg(test)]
mod tests {
    use http::header::AUTHORIZATION;
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[tokio::test]
    async fn tenant_is_looked_up_once_per_token() {
        let app = crate::faults::test_app();
        let caller = async |token| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(token))]);
            app.authenticate(&headers).await.unwrap()
        };
        let (one, other) = (caller("Bearer t").await, caller("Bearer other").await);
        assert_eq!(app.tree_of(&other).await.err().map(|f| f.code), Some(ErrorCode::Unauthenticated));
        app.tenant_cache.insert(other.token_hash(), TenantId::from_random(7));
        // The tenant of an external identity is not cached.
        app.tree_of(&one.external()).await.unwrap();
        assert_eq!(app.tenant_cache.get(&one.token_hash()), None);
        let trees = (app.tree_of(&one).await.unwrap(), app.tree_of(&other).await.unwrap());
        assert_ne!(trees.0, trees.1);
        assert_eq!(app.tree_of(&other.in_tree(trees.0)).await, Ok(trees.0));
        assert_eq!(app.tenant_cache.get(&one.token_hash()), Some(trees.0));
    }
}
