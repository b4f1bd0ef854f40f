//! What a gateway asks before it admits a request: whose it is, and which filer should serve it.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::activity::Sender;
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::keys::KeyState;
use hay_metadata::requests::Route;
use hay_metadata::tenants::{CallerTenant, StoredWeight, TenantState};
use hay_namespace::authentication::refuse_privileged;
use hay_namespace::command::denials::Attempt;
use hay_namespace::tenants::rate_limits::{caller_tenant, tenant_states};
use hay_namespace::tenants::senders::{anonymous_caller, keyed_caller};
use hay_namespace::tenants::weights;

use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    /// Unlike the other requests here, this decides on access, so its denials are audited.
    pub(crate) async fn refuse_privileged(&self, token: TokenHash) -> Result<(), Failure> {
        self.backend.read_barrier().await?;
        let checked = self.reader.identify(token, refuse_privileged).await;
        self.audit_state.count_denial_in(Caller::from(&token), Attempt::ADMINISTER, "", &checked);
        checked
    }

    pub(crate) async fn tenant_of_caller(&self, caller: Caller) -> Result<Option<CallerTenant>, Failure> {
        self.backend.read_barrier().await?;
        self.reader.identify(caller.token, caller_tenant).await
    }

    pub(crate) async fn describe_caller(
        &self,
        caller: Caller,
        bucket: Option<String>,
    ) -> Result<Option<(CallerTenant, Sender, Option<KeyState>)>, Failure> {
        self.backend.read_barrier().await?;
        let Some(bucket) = bucket else { return self.reader.identify(caller.token, keyed_caller).await };
        let found =
            self.reader.lookup(caller.into(), |_| (), move |rows| anonymous_caller(rows, &bucket)).await?;
        Ok(found.map(|(tenant, sender)| (tenant, sender, None)))
    }

    /// This read is charged to no tenant, because a suspension must reach the gateways whatever is queued.
    pub(crate) async fn states_of_tenants(
        &self,
        tenants: Vec<TenantId>,
    ) -> Result<Vec<TenantState>, Failure> {
        self.backend.read_barrier().await?;
        self.reader.query(Effort::Small, move |rows| tenant_states(rows, &tenants)).await
    }

    pub(crate) async fn stored_weights(&self, caller: Caller) -> Result<Vec<StoredWeight>, Failure> {
        self.backend.read_barrier().await?;
        self.reader.query(Effort::Large, move |rows| weights::list(rows, &caller.token)).await
    }

    pub(crate) async fn find_route(&self, caller: Caller, bucket: String) -> Result<Route, Failure> {
        match &self.backend {
            Backend::Raft(_) => Ok(Route::Leader),
            Backend::Postgres(postgres) => Ok(postgres.route(caller, &bucket).await?),
        }
    }
}
