//! Creates the first tenant and its administrator.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_namespace::command::{Bootstrap, Bootstrapped, Op, Reply, TokenHash};
use hay_namespace::refusal::OpResult;
use hay_namespace::rows::{Rows, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{TenantNameRow, TokenRow};
use hay_namespace::tenants::has_named_key;

use crate::server::core::unexpected_reply;
use crate::server::filer::Filer;
use crate::store::Effort;

/// Retries while waiting for a leader, [`LEADER_PAUSE`] apart.
const LEADER_TRIES: u32 = 100;
const LEADER_PAUSE: Duration = Duration::from_millis(50);

impl Filer {
    /// Durably creates the tenant `tenant_name` with `token` as an administrator token. Existing state is
    /// kept, so it can be called at every startup.
    ///
    /// # Errors
    /// Returns `invalid_argument` if the name is invalid or the token belongs to another tenant.
    pub async fn bootstrap(&self, tenant_name: &str, token: TokenHash) -> Result<Bootstrapped, Failure> {
        let random = &self.core.random;
        let request = Bootstrap {
            tenant_name: tenant_name.to_owned(),
            tenant: TenantId::from_random(random.u128()),
            root: EntryId::from_random(random.u128()),
            principal: PrincipalId::from_random(random.u128()),
            token,
        };
        let mut tries = 0;
        loop {
            match self.core.propose(Op::Bootstrap(request.clone())).await {
                Ok(Reply::Bootstrapped(result)) => return result,
                Ok(_) => return Err(unexpected_reply()),
                Err(failure) if failure.code == ErrorCode::NotLeader && tries < LEADER_TRIES => {
                    tries += 1;
                    tokio::time::sleep(LEADER_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Bootstraps only if the tenant does not exist yet, or if `renew` asks for an additional administrator.
    /// Filers call this at every startup. An unconditional bootstrap would revive a revoked token at each
    /// restart, and a joining filer would add an unwanted one. Returns true if `token` is an administrator
    /// token of the tenant.
    ///
    /// # Errors
    /// Those of [`Filer::bootstrap`], and `not_leader` on a follower.
    pub async fn bootstrap_once(
        &self,
        tenant_name: &str,
        token: TokenHash,
        renew: bool,
    ) -> Result<bool, Failure> {
        self.core.backend.read_barrier().await?;
        let name = tenant_name.to_owned();
        let is_admin = self.core.reader.query(Effort::Small, move |rows| is_admin_token(rows, &name, &token));
        match is_admin.await? {
            Some(is_admin) if is_admin || !renew => Ok(is_admin),
            _ => self.bootstrap(tenant_name, token).await.map(|_| true),
        }
    }
}

/// Returns whether `token` is an administrator token of the named tenant. Returns `None` if the tenant does
/// not exist, or if the token predates named API keys and has no name yet.
fn is_admin_token(rows: &dyn Rows, tenant_name: &str, token: &TokenHash) -> OpResult<Option<bool>> {
    let Some(name_row) = read::<TenantNameRow>(rows, &keys::tenant_name(tenant_name))? else {
        return Ok(None);
    };
    let token_row = read::<TokenRow>(rows, &keys::token(token))?;
    match token_row.filter(|row| row.tenant == name_row.tenant && row.administrator) {
        Some(row) => Ok(has_named_key(rows, &row)?.then_some(true)),
        None => Ok(Some(false)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_namespace::model::{Engine as _, TOKEN, bootstrap, tenant};
    use hay_namespace::rows::MemoryRows;

    #[test]
    fn unnamed_token_is_bootstrapped_again_but_revoked_one_is_not() {
        let mut rows = MemoryRows::new();
        let is_admin = |rows: &MemoryRows| is_admin_token(rows, "default", &TOKEN).unwrap();
        assert_eq!(is_admin(&rows), None);
        rows.apply(&[bootstrap()]);
        assert_eq!(is_admin(&rows), Some(true));
        let names = keys::tenant_keys(tenant());
        rows.retain(|key, _| !names.contains(key));
        assert_eq!(is_admin(&rows), None);
        rows.apply(&[bootstrap()]);
        assert_eq!(is_admin(&rows), Some(true));
        rows.remove(&keys::token(&TOKEN));
        assert_eq!(is_admin(&rows), Some(false));
    }
}
