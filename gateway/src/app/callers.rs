//! Per-caller accounting: the caller's tree and the memory of its responses.
//!
//! An API key's tenant is cached. An external identity can be reassigned, so it is looked up every time.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use http::Method;

use crate::admission::{Admission, RequestKind};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::Reply;

impl App {
    async fn tenant(&self, caller: &Authenticated) -> Result<TenantId, Failure> {
        let token = caller.token_hash();
        if let Some(tenant) = self.credentials.tenant_cache.get(&token) {
            return Ok(tenant);
        }
        // Boxed, so that this rare call does not enlarge the future of every request.
        let tenant = Box::pin(self.whoami(caller)).await?.principal.tenant;
        if !caller.is_external() {
            self.credentials.tenant_cache.insert(token, tenant);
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

    /// Accounts for a response that the client may read slowly.
    ///
    /// # Errors
    /// Returns `overloaded` if the tenant has its share of unread responses, or of transfers.
    pub(crate) fn charge_response(
        &self,
        admission: &Admission,
        method: &Method,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        // The operator must get answers even if the clients of the same tenant hold the memory.
        if admission.kind() != RequestKind::Administration {
            self.response_memory.charge(method, reply.body_mut().buffered_mut())?;
        }
        self.admission.admit_response(admission, reply.body().size())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;
    use http::header::AUTHORIZATION;
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[tokio::test]
    async fn tenant_is_looked_up_once_per_token() {
        let app = crate::tests::test_app();
        let caller = async |token| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(token))]);
            app.authenticate(&headers).await.unwrap()
        };
        let (one, other) = (caller("Bearer t").await, caller("Bearer other").await);
        assert_eq!(app.tree_of(&other).await.err().map(|f| f.code), Some(ErrorCode::Unauthenticated));
        app.credentials.tenant_cache.insert(other.token_hash(), TenantId::from_random(7));
        // The tenant of an external identity is not cached.
        app.tree_of(&one.external()).await.unwrap();
        assert_eq!(app.credentials.tenant_cache.get(&one.token_hash()), None);
        let trees = (app.tree_of(&one).await.unwrap(), app.tree_of(&other).await.unwrap());
        assert_ne!(trees.0, trees.1);
        assert_eq!(app.tree_of(&other.in_tree(trees.0)).await, Ok(trees.0));
        assert_eq!(app.credentials.tenant_cache.get(&one.token_hash()), Some(trees.0));
    }
}
