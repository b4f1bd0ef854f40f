//! Whose tenant a caller is: asked only where that matters, as where many places are taken, and then once for each key, which belongs to its
//! tenant for good. Whom another issuer calls so may be another tenant's user tomorrow: of him it is asked each time.

use std::collections::HashMap;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;

use crate::app::App;
use crate::auth::Authenticated;
use crate::limits::CALLERS_KNOWN_MAX;
use crate::portions::{Shared, Taken};

/// The tenants of keys, by what the filer knows these by.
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

    /// Whose tree a caller means: that of another tenant, or his own.
    ///
    /// # Errors
    /// What the filer says of him.
    pub(crate) async fn tree_of(&self, caller: &Authenticated) -> Result<TenantId, Failure> {
        match caller.tree() {
            Some(tree) => Ok(tree),
            None => self.tenant(caller).await,
        }
    }

    /// A place for a caller among those that all share.
    ///
    /// # Errors
    /// `overloaded` where he, or his tenant, has as many as one may; `unauthenticated` and `forbidden` where he is nobody's.
    pub(crate) async fn place(&self, shared: &Shared, caller: &Authenticated) -> Result<Taken, Failure> {
        self.places(shared, caller, 1).await
    }

    /// So many of them.
    ///
    /// # Errors
    /// As [`App::place`].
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
                // What is asked for will say so, too, or can do without the filer.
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
        // Who is behind an identity is not remembered.
        app.tree_of(&one.vouched_for()).await.unwrap();
        assert_eq!(app.callers.tenant(&one.token_hash()), None);
        let trees = (app.tree_of(&one).await.unwrap(), app.tree_of(&other).await.unwrap());
        assert_ne!(trees.0, trees.1);
        assert_eq!(app.tree_of(&other.in_tree(trees.0)).await, Ok(trees.0));
        assert_eq!(app.callers.tenant(&one.token_hash()), Some(trees.0));
    }
}
