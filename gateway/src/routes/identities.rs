//! Routes with which managers map external token issuers' subjects to users.

use std::sync::Arc;

use hay_client::filer::{PeopleChange, WhichPeople};
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Ask;
use super::people::{change, tenant_of};
use super::table::{Operation, Parameter, TENANT, Who, run};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::Fingerprint;
use crate::request::query::Query;
use crate::request::{json, path};

const PATH: &str = "/api/nfs/users/{name}/identities";

pub(super) fn calls() -> Vec<Operation> {
    let named = [
        TENANT,
        Parameter::text("issuer", "The issuer's URL, matched exactly.").required(),
        Parameter::text("subject", "The user's subject at that issuer.").required(),
    ];
    vec![
        Operation::get(PATH, "listIdentities", Who::Manager)
            .to(run!(call => list(call.app, &call.caller, (call.names.0, call.query()))))
            .answers::<IdentitiesJson>(200)
            .about("Lists a user's external identities.")
            .query([TENANT])
            .fails([ErrorCode::NotFound]),
        Operation::post(PATH, "addIdentity", Who::Manager)
            .to(run!(call => add(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<NewIdentity>()
            .answers::<IdentityJson>(201)
            .about(
                "Maps an external issuer's subject to a user. Tokens for that subject then have the \
                 user's access.",
            )
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge])
            .fails([ErrorCode::PreconditionFailed]),
        Operation::delete(PATH, "removeIdentity", Who::Manager)
            .to(run!(call => remove(call.app, &call.caller, call.names.0, &call.ask.head)))
            .gives_nothing(204)
            .about("Removes an identity from a user and invalidates its tokens.")
            .query(named)
            .once()
            .fails([ErrorCode::NotFound]),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewIdentity {
    issuer: String,
    subject: String,
}

/// A user's identity at an external token issuer.
#[derive(Serialize, JsonSchema)]
struct IdentityJson {
    issuer: String,
    subject: String,
    /// Creation time. Omitted from the response that creates the identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<Moment>,
}

#[derive(Serialize, JsonSchema)]
struct IdentitiesJson {
    identities: Vec<IdentityJson>,
}

async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    (raw, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let user = path::decode(raw)?.into_owned();
    let tenant = tenant_of(app, caller, &Query::parse(query)?).await?;
    let which = WhichPeople::User(user);
    let (found, _) = app.deps.filer.people(token(caller), tenant, which, (Vec::new(), 0)).await?;
    let shown = |(Identity { issuer, subject }, created_ms)| IdentityJson {
        issuer,
        subject,
        created: Some(Moment::of(created_ms)),
    };
    let identities = found.into_iter().flat_map(|person| person.identities).map(shown).collect();
    Ok(reply::json(StatusCode::OK, &IdentitiesJson { identities }))
}

fn print(what: &str, user: &str, Identity { issuer, subject }: &Identity) -> Fingerprint {
    Fingerprint::of(what).with(user.as_bytes()).with(issuer.as_bytes()).with(subject.as_bytes())
}

async fn add(app: &Arc<App>, caller: &Authenticated, raw: &str, ask: Ask) -> Result<Reply, Refusal> {
    let user = path::decode(raw)?.into_owned();
    let tenant = tenant_of(app, caller, &Query::parse(ask.head.uri.query())?).await?;
    // An identity grants lasting access, so adding one is restricted like creating a key.
    caller.may_get_secrets()?;
    let NewIdentity { issuer, subject } = json::read(ask.body).await?;
    app.issuers.check(&issuer)?;
    let identity = Identity { issuer, subject };
    let print = print("add identity", &user, &identity);
    let wanted = PeopleChange::AddIdentity(user, identity.clone());
    change(app, caller, &ask.head, (tenant, wanted), print).await?;
    let Identity { issuer, subject } = identity;
    Ok(reply::json(StatusCode::CREATED, &IdentityJson { issuer, subject, created: None }))
}

/// Removes the identity given by `issuer=` and `subject=` from a user.
async fn remove(app: &Arc<App>, caller: &Authenticated, raw: &str, head: &Parts) -> Result<Reply, Refusal> {
    let user = path::decode(raw)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = tenant_of(app, caller, &query).await?;
    let named = |name| query.required(name, "say which: `issuer` and `subject`").map(str::to_owned);
    let identity = Identity { issuer: named("issuer")?, subject: named("subject")? };
    let print = print("remove identity", &user, &identity);
    change(app, caller, head, (tenant, PeopleChange::RemoveIdentity(user, identity)), print).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
