//! Caches each caller's tenant. It is looked up only when needed, such as when permits are scarce. A key
//! never changes tenant, so it is looked up once. An external identity can be reassigned, so it is looked up
//! every time.

use std::collections::HashMap;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;

use crate::app::App;
use crate::auth::Authenticated;
use crate::limits::CALLERS_KNOWN_MAX;
use crate::portions::{Shared, Taken};

/// Maps token hashes of API keys to their tenants.
#[derive(Default)]
pub(crate) struct Callers(Mutex<HashMap<[u8; 32], TenantId>>);

impl Callers {
    fn tenant(&self, token: &[u8; 32]) -> Option<TenantId> {
        self.0.lock().get(token).copied()
    }

    pub(crate) fn note(&self, token: [u8; 32], tenant: TenantId) {
        let mut known = self.0.lock();
        if known.len() >= CALLERS_KNOWN_MAX {
            known.clear();
        }
        known.insert(token, tenant);
    }
}

impl App {
    async fn tenant(&self, caller: &Authenticated) -> Result<TenantId, Failure> {
        let token = caller.token_hash();
        if let Some(tenant) = self.callers.tenant(&token) {
            return Ok(tenant);
        }
        let tenant = self.whoami(caller).await?.principal.tenant;
        if !caller.is_vouched_for() {
            self.callers.note(token, tenant);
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
    pub(crate) async fn place(&self, shared: &Shared, caller: &Authenticated) -> Result<Taken, Failure> {
        self.places(shared, caller, 1).await
    }

    /// Takes `places` permits.
    ///
    /// # Errors
    /// See [`App::place`].
    pub(crate) async fn places(
        &self,
        shared: &Shared,
        caller: &Authenticated,
        places: usize,
    ) -> Result<Taken, Failure> {
        let mut tenant = None;
        if shared.is_scarce() {
            match self.tenant(caller).await {
                Ok(known) => tenant = Some(known),
                Err(refused) if matches!(refused.code, ErrorCode::Unauthenticated | ErrorCode::Forbidden) => {
                    return Err(caller.explained(refused));
                }
                // The request will either hit the same error or succeed without the filer.
                Err(_) => {}
            }
        }
        shared.take((caller.token_hash(), tenant), places)
    }
}

#[cfg(test)]
mod tests {
    use http::header::AUTHORIZATION;
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[tokio::test]
    async fn each_tenant_means_its_own_tree_and_is_asked_for_once() {
        let app = crate::faults::app_alone();
        let caller = async |token| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(token))]);
            app.authenticate(&headers).await.unwrap()
        };
        let (one, other) = (caller("Bearer t").await, caller("Bearer other").await);
        assert_eq!(app.tree_of(&other).await.err().map(|f| f.code), Some(ErrorCode::Unauthenticated));
        app.callers.note(other.token_hash(), TenantId::from_random(7));
        // The tenant of an external identity is not cached.
        app.tree_of(&one.vouched_for()).await.unwrap();
        assert_eq!(app.callers.tenant(&one.token_hash()), None);
        let trees = (app.tree_of(&one).await.unwrap(), app.tree_of(&other).await.unwrap());
        assert_ne!(trees.0, trees.1);
        assert_eq!(app.tree_of(&other.in_tree(trees.0)).await, Ok(trees.0));
        assert_eq!(app.callers.tenant(&one.token_hash()), Some(trees.0));
    }
}
