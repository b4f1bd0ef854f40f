//! Routes with which managers map external token issuers' subjects to users.

use hay_api as api;
use hay_cluster_client::filer::{PrincipalChange, PrincipalSelector, PrincipalsQuery};
use hay_common::identity::Identity;

use super::call::{Call, Json, serve};
use super::table::Operation;
use super::users::{change, tenant_from_query};
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_IDENTITIES, list(call)),
        serve!(ADD_IDENTITY, add(call, body)),
        serve!(REMOVE_IDENTITY, remove(call)),
    ]
}

async fn list(call: Call<'_>) -> Result<api::IdentityList, HttpError> {
    let Call { app, caller, .. } = call;
    let user = call.name()?.into_owned();
    let tenant = tenant_from_query(app, &caller, &call.query()?).await?;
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

async fn add(call: Call<'_>, body: Json<api::AddIdentityRequest>) -> Result<api::Identity, HttpError> {
    let Call { app, caller, .. } = call;
    let user = call.name()?.into_owned();
    let tenant = tenant_from_query(app, &caller, &call.query()?).await?;
    // An identity grants lasting access, so adding one is restricted like creating a key.
    caller.require_api_key()?;
    let api::AddIdentityRequest { issuer, subject } = body.read().await?;
    app.credentials.issuers.check(&issuer)?;
    let identity = Identity { issuer, subject };
    let fingerprint = fingerprint("add identity", &user, &identity);
    let update = PrincipalChange::AddIdentity { user, identity: identity.clone() };
    change(app, &caller, call.head, tenant, update, fingerprint).await?;
    let Identity { issuer, subject } = identity;
    Ok(api::Identity { issuer, subject, created: None })
}

/// Removes the identity given by `issuer=` and `subject=` from a user.
async fn remove(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let user = call.name()?.into_owned();
    let query = call.query()?;
    let tenant = tenant_from_query(app, &caller, &query).await?;
    let required =
        |name| query.required(name, "the parameters `issuer` and `subject` are required").map(str::to_owned);
    let identity = Identity { issuer: required("issuer")?, subject: required("subject")? };
    let fingerprint = fingerprint("remove identity", &user, &identity);
    change(app, &caller, call.head, tenant, PrincipalChange::RemoveIdentity { user, identity }, fingerprint)
        .await?;
    Ok(())
}
