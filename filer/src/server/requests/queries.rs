//! Runs queries on behalf of a caller, and audits their denials.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::PrincipalId;
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::keys::{KeyInfo, KeyQuery};
use hay_metadata::principals::{PrincipalsQuery, SignedIn, TokenSignIn};
use hay_metadata::shares::ShareQuery;
use hay_metadata::tenants::TenantSelector;
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Op, Reply};
use hay_namespace::principals::query::{PrincipalPage, list_principals};
use hay_namespace::principals::sign_in::{self, Found, Request};
use hay_namespace::refusal::OpResult;
use hay_namespace::rows::Rows;
use hay_namespace::shares::query::{ListedShare, list as list_shares};
use hay_namespace::tenants::query::{TenantInfo, tenant_keys, tenants};

use crate::server::core::{Core, unexpected_reply};
use crate::store::Effort;

impl Core {
    /// Runs `query` on a snapshot that includes every acknowledged write. A denial is audited as `attempt`.
    pub(crate) async fn read_as<T: Send + 'static>(
        &self,
        caller: Caller,
        attempt: Attempt,
        effort: Effort,
        query: impl Fn(&dyn Rows) -> OpResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        self.backend.read_barrier().await?;
        let found = self.reader.query_for(caller.into(), effort, query).await;
        self.audit_state.count_denial_in(caller, attempt, "", &found);
        found
    }

    /// Like [`Core::read_as`], for an administrative query that addresses no tree. A cluster administrator's query
    /// does not queue with those of the tenants.
    pub(crate) async fn admin_read<T: Send + 'static>(
        &self,
        token: TokenHash,
        effort: Effort,
        query: impl Fn(&dyn Rows) -> OpResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        self.backend.read_barrier().await?;
        let found = match self.reader.is_administrator(token).await? {
            true => self.reader.query(effort, query).await,
            false => self.reader.query_for(token.into(), effort, query).await,
        };
        self.audit_state.count_denial_in(Caller::from(&token), Attempt::ADMINISTER, "", &found);
        found
    }

    /// Returns the user of a verified identity. Only the first use of a token, or a change of its groups, is a write.
    pub(crate) async fn token_sign_in(&self, request: TokenSignIn) -> Result<SignedIn, Failure> {
        self.await_version(self.base_version()).await?;
        let tenant = match self.find_sign_in(request.clone()).await? {
            Found::Current(user) => return Ok(user),
            Found::Nothing { tenant, is_new_user: true } => {
                self.reserve.check()?;
                self.reader.query(Effort::Large, move |rows| sign_in::check_space(rows, tenant)).await?;
                tenant
            }
            // Existing users must be able to read and delete on a full disk.
            Found::Nothing { tenant, .. } | Found::Outdated(tenant, _) => tenant,
        };
        let new_user = PrincipalId::from_random(self.random.u128());
        let op = Op::TokenSignIn { tenant, request: Box::new(request.clone()), new_user };
        match self.propose(op).await? {
            Reply::Client(answer) => answer?,
            _ => return Err(unexpected_reply()),
        };
        match self.find_sign_in(request).await? {
            // Another token of the subject may have changed the groups again.
            Found::Current(user) | Found::Outdated(_, user) => Ok(user),
            Found::Nothing { .. } => Err(Failure::new(
                ErrorCode::Unavailable,
                "the user or its groups changed during the sign-in; try again",
            )),
        }
    }

    pub(crate) async fn existing_sign_in(&self, request: TokenSignIn) -> Result<SignedIn, Failure> {
        if let Found::Nothing { is_new_user: true, .. } = self.find_sign_in(request.clone()).await? {
            return Err(Failure::new(ErrorCode::NotFound, "the rule has no user for this identity"));
        }
        self.token_sign_in(request).await
    }

    async fn find_sign_in(&self, request: TokenSignIn) -> Result<Found, Failure> {
        let caller = Caller::new(TokenHash(request.sign_in.identity.token_hash()), None);
        let request = Request::Token(request);
        self.read_as(caller, Attempt::READ, Effort::Small, move |rows| sign_in::find(rows, &request)).await
    }

    /// Returns a page of tenants, and whether there are more.
    pub async fn tenants(
        &self,
        token: TokenHash,
        selector: TenantSelector,
    ) -> Result<(Vec<TenantInfo>, bool), Failure> {
        let effort = if selector == TenantSelector::Own { Effort::Small } else { Effort::Large };
        self.admin_read(token, effort, move |rows| tenants(rows, &token, &selector)).await
    }

    /// Returns a page of a tenant's API keys, and whether there are more.
    pub async fn keys(&self, token: TokenHash, query: KeyQuery) -> Result<(Vec<KeyInfo>, bool), Failure> {
        let list = move |rows: &dyn Rows| tenant_keys(rows, &token, query.tenant, &query.after, query.limit);
        self.admin_read(token, Effort::Large, list).await
    }

    /// Returns a page of users or groups, and the cursor of the next page.
    pub async fn principals(
        &self,
        token: TokenHash,
        query: PrincipalsQuery,
    ) -> Result<PrincipalPage, Failure> {
        let PrincipalsQuery { tenant, selector, after, limit } = query;
        let list = move |rows: &dyn Rows| list_principals(rows, &token, tenant, &selector, &after, limit);
        self.admin_read(token, Effort::Large, list).await
    }

    /// Returns a page of the shares of the caller's tenant, and whether there are more.
    pub async fn shares(
        &self,
        caller: Caller,
        query: ShareQuery,
    ) -> Result<(Vec<ListedShare>, bool), Failure> {
        let list = move |rows: &dyn Rows| list_shares(rows, caller, query.after, query.limit);
        self.read_as(caller, Attempt::READ, Effort::Large, list).await
    }
}
