//! What a gateway asks before it admits a request: whose it is, and which filer should serve it. No denial is audited.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::activity::Sender;
use hay_metadata::caller::Caller;
use hay_metadata::keys::KeyState;
use hay_metadata::requests::Route;
use hay_metadata::tenants::{CallerTenant, TenantState};
use hay_namespace::tenants::rate_limits::{caller_tenant, tenant_states};
use hay_namespace::tenants::senders::{anonymous_caller, keyed_caller};

use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

impl Core {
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

    pub(crate) async fn find_route(&self, caller: Caller, bucket: String) -> Result<Route, Failure> {
        match &self.backend {
            Backend::Raft(_) => Ok(Route::Leader),
            Backend::Postgres(postgres) => Ok(postgres.route(caller, &bucket).await?),
        }
    }
}
