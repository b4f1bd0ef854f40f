//! The calls that tell who a caller is.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_metadata::activity::Sender;
use hay_metadata::caller::{Caller, Whoami};
use hay_metadata::requests::{DescribeCaller, Identify, TenantStates};
use hay_metadata::tenants::TenantState;

use super::{FilerClient, NO_CALLER};

/// The owner of the key or identity that signed an S3 request.
pub struct Signer {
    pub tenant: TenantId,
    pub tenant_name: String,
    pub user: Option<String>,
    /// The principal's id. For a key with a policy, it is `user:NAME` or `key:NAME`.
    pub id: String,
}

impl FilerClient {
    /// Returns the principal that the caller's token authenticates.
    pub async fn whoami(&self, caller: Caller) -> Result<Whoami, Failure> {
        self.call(caller, Identify { action: None, allow_managers: false, allow_provisioners: false }).await
    }

    /// Like `whoami`, but requires an administrator. Other callers are denied, and the denial is audited as
    /// `action`.
    pub async fn administrator(&self, caller: Caller, action: &str) -> Result<Whoami, Failure> {
        let action = Some(action.to_owned());
        self.call(caller, Identify { action, allow_managers: false, allow_provisioners: false }).await
    }

    /// Like `administrator`, but also accepts users who manage their tenant.
    pub async fn manager(&self, caller: Caller) -> Result<Whoami, Failure> {
        let action = Some(String::new());
        self.call(caller, Identify { action, allow_managers: true, allow_provisioners: false }).await
    }

    /// Like [`Self::whoami`], which refuses a key with a policy because it guards the native API.
    pub async fn signer(&self, caller: Caller) -> Result<Signer, Failure> {
        let refusal = match self.whoami(caller).await {
            Ok(Whoami { principal, tenant_name, user, .. }) => {
                return Ok(Signer {
                    tenant: principal.tenant,
                    tenant_name,
                    user,
                    id: principal.id.to_string(),
                });
            }
            Err(failure) if failure.code == ErrorCode::Forbidden => failure,
            Err(failure) => return Err(failure),
        };
        match self.call(caller, DescribeCaller { bucket: None }).await? {
            Some((tenant, Sender { tenant_name: Some(tenant_name), caller: Some(id), .. }, _)) => {
                let user = id.strip_prefix("user:").map(str::to_owned);
                Ok(Signer { tenant: tenant.id, tenant_name, user, id })
            }
            _ => Err(refusal),
        }
    }

    /// Returns the states of at most [`super::TENANT_STATES_MAX`] tenants, in order.
    pub async fn tenant_states(&self, tenants: &[TenantId]) -> Result<Vec<TenantState>, Failure> {
        let states = self.call(NO_CALLER, TenantStates { tenants: tenants.to_vec() }).await?;
        if states.len() != tenants.len() {
            let text = format!("the filer returned {} states for {} tenants", states.len(), tenants.len());
            return Err(Failure::new(ErrorCode::Internal, text));
        }
        Ok(states)
    }
}
