//! Routes with which managers map external token issuers' subjects to users.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{PrincipalChange, PrincipalSelector, PrincipalsQuery};
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use http::StatusCode;
use http::request::Parts;

use super::table::{AccessLevel, HttpRequest, Operation, Parameter, TENANT, handler};
use super::users::{change, tenant_from_query};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path;
use crate::message::request::query::Query;
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;

const PATH: &str = "/api/nfs/users/{name}/identities";

pub(super) fn operations() -> Vec<Operation> {
    let identity_parameters = [
        TENANT,
        Parameter::text("issuer", "The issuer's URL, matched exactly.").required(),
        Parameter::text("subject", "The user's subject at that issuer.").required(),
    ];
    vec![
        Operation::get(PATH, "listIdentities", AccessLevel::Manager)
            .handler(handler!(call => list(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::IdentityList>(200)
            .summary("Lists a user's external identities.")
            .query([TENANT])
            .errors([ErrorCode::NotFound]),
        Operation::post(PATH, "addIdentity", AccessLevel::Manager)
            .handler(handler!(call => add(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::AddIdentityRequest>()
            .json_response::<api::Identity>(201)
            .summary(
                "Maps an external issuer's subject to a user. Tokens for that subject then have the \
                 user's access.",
            )
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::delete(PATH, "removeIdentity", AccessLevel::Manager)
            .handler(handler!(call => remove(call.app, &call.caller, call.params.0, &call.request.head)))
            .empty_response(204)
            .summary("Removes an identity from a user and invalidates its tokens.")
            .query(identity_parameters)
            .idempotent()
            .errors([ErrorCode::NotFound]),
    ]
}

async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let user = path::decode(encoded_name)?.into_owned();
    let tenant = tenant_from_query(app, caller, &Query::parse(query)?).await?;
    let selector = PrincipalSelector::User(user);
    let (found, _) = app
        .deps
        .filer
        .call(token(caller), PrincipalsQuery { tenant, selector, after: Vec::new(), limit: 0 })
        .await?;
    let to_json = |(Identity { issuer, subject }, created_ms)| api::Identity {
        issuer,
        subject,
        created: Some(api::Timestamp::from_unix_ms(created_ms)),
    };
    let identities = found.into_iter().flat_map(|user_row| user_row.identities).map(to_json).collect();
    Ok(reply::json(StatusCode::OK, &api::IdentityList { identities }))
}

fn fingerprint(action: &str, user: &str, Identity { issuer, subject }: &Identity) -> Fingerprint {
    Fingerprint::new(action).with(user.as_bytes()).with(issuer.as_bytes()).with(subject.as_bytes())
}

async fn add(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let user = path::decode(encoded_name)?.into_owned();
    let tenant = tenant_from_query(app, caller, &Query::parse(request.head.uri.query())?).await?;
    // An identity grants lasting access, so adding one is restricted like creating a key.
    caller.require_api_key()?;
    let api::AddIdentityRequest { issuer, subject } = json::read(request.body).await?;
    app.credentials.issuers.check(&issuer)?;
    let identity = Identity { issuer, subject };
    let fingerprint = fingerprint("add identity", &user, &identity);
    let update = PrincipalChange::AddIdentity { user, identity: identity.clone() };
    change(app, caller, &request.head, tenant, update, fingerprint).await?;
    let Identity { issuer, subject } = identity;
    Ok(reply::json(StatusCode::CREATED, &api::Identity { issuer, subject, created: None }))
}

/// Removes the identity given by `issuer=` and `subject=` from a user.
async fn remove(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let user = path::decode(encoded_name)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = tenant_from_query(app, caller, &query).await?;
    let required =
        |name| query.required(name, "the parameters `issuer` and `subject` are required").map(str::to_owned);
    let identity = Identity { issuer: required("issuer")?, subject: required("subject")? };
    let fingerprint = fingerprint("remove identity", &user, &identity);
    change(app, caller, head, tenant, PrincipalChange::RemoveIdentity { user, identity }, fingerprint)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
