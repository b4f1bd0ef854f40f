//! Routes with which managers map external token issuers' subjects to users.

use hay_api as api;
use hay_cluster_client::filer::{PrincipalChange, PrincipalSelector, PrincipalsQuery, Whoami};
use hay_common::identity::Identity;

use super::call::Call;
use super::table::{Operation, serve};
use super::tenants::selected_tenant;
use super::users::{change, tenant_of_manager};
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_IDENTITIES, list(call)),
        serve!(ADD_IDENTITY, add(call, identity, body)),
        serve!(REMOVE_IDENTITY, remove(call)),
    ]
}

async fn list(call: Call<'_>) -> Result<api::IdentityList, HttpError> {
    let Call { app, caller, .. } = call;
    let user = call.name.to_owned();
    let tenant = tenant_of_manager(call).await?;
    let selector = PrincipalSelector::User(user);
    let (found, _) = app
        .deps
        .filer
        .call(token(&caller), PrincipalsQuery { tenant, selector, after: Vec::new(), limit: 0 })
        .await?;
    let to_json = |(Identity { issuer, subject }, created_ms)| api::Identity {
        issuer,
        subject,
        created: Some(api::Timestamp::from_unix_ms(created_ms)),
    };
    let identities = found.into_iter().flat_map(|user_row| user_row.identities).map(to_json).collect();
    Ok(api::IdentityList { identities })
}

fn fingerprint(action: &str, user: &str, Identity { issuer, subject }: &Identity) -> Fingerprint {
    Fingerprint::new(action).with(user.as_bytes()).with(issuer.as_bytes()).with(subject.as_bytes())
}

async fn add(
    call: Call<'_>,
    manager: Whoami,
    body: api::AddIdentityRequest,
) -> Result<api::Identity, HttpError> {
    let user = call.name.to_owned();
    let tenant = selected_tenant(call, &manager).await?;
    let api::AddIdentityRequest { issuer, subject } = body;
    call.app.credentials.issuers.check(&issuer)?;
    let identity = Identity { issuer, subject };
    let fingerprint = fingerprint("add identity", &user, &identity);
    let update = PrincipalChange::AddIdentity { user, identity: identity.clone() };
    change(call, tenant, update, fingerprint).await?;
    let Identity { issuer, subject } = identity;
    Ok(api::Identity { issuer, subject, created: None })
}

/// Removes the identity given by `issuer=` and `subject=` from a user.
async fn remove(call: Call<'_>) -> Result<(), HttpError> {
    let user = call.name.to_owned();
    let tenant = tenant_of_manager(call).await?;
    let identity = Identity {
        issuer: call.query.text(api::ISSUER).to_owned(),
        subject: call.query.text(api::SUBJECT).to_owned(),
    };
    let fingerprint = fingerprint("remove identity", &user, &identity);
    change(call, tenant, PrincipalChange::RemoveIdentity { user, identity }, fingerprint).await?;
    Ok(())
}
