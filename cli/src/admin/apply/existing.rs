//! Keeps a migration from widening the access of existing users. Only the policies of its own keys narrow
//! its grants, so any other credential of the same user would gain all of them.

use std::collections::BTreeSet;

use hay_command::CommandError;
use hay_http_client::Client;

use super::change::Change;
use super::document::Document;
use super::plan::Plan;
use super::state::State;

pub async fn refusals(
    client: &Client,
    document: &Document,
    plan: &Plan,
    state: &State,
) -> Result<Vec<String>, CommandError> {
    let mut refusals = Vec::new();
    for (tenant, user) in existing_grantees(plan, state) {
        let listed = document.tenants.get(tenant).and_then(|wanted| wanted.keys.as_ref());
        let mut credentials = Vec::new();
        for key in state.tenants.get(tenant).into_iter().flat_map(|current| &current.keys) {
            let is_listed = listed.is_some_and(|listed| listed.contains_key(&key.name));
            if key.user.as_deref() == Some(user) && !is_listed {
                credentials.push(format!("key {}", key.name));
            }
        }
        if !client.identities(tenant, user).await?.identities.is_empty() {
            credentials.push("OpenID Connect identity".to_owned());
        }
        refusals.extend(credentials.iter().map(|credential| {
            format!("user {user} already exists, and its {credential} would gain access; remove that, or use another tenant")
        }));
    }
    Ok(refusals)
}

/// The tenant and name of each existing user who gets a grant or joins a group.
fn existing_grantees<'p>(plan: &'p Plan, state: &State) -> BTreeSet<(&'p str, &'p str)> {
    let grantees = plan.steps.iter().filter_map(|step| {
        let (Change::Grant { to: grantee, .. } | Change::AddMember { member: grantee, .. }) = &step.change
        else {
            return None;
        };
        let tenant = step.tenant.as_deref()?;
        let user = grantee.strip_prefix("user:")?;
        state.tenants.get(tenant)?.users.contains_key(user).then_some((tenant, user))
    });
    grantees.collect()
}
