//! Routes for webhook targets and event rules.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hay_api as api;
use hay_cluster_client::filer::Change;
use hay_cluster_client::filer::events::{
    Audience, EventChange, EventRule, RuleInfo, SetTarget, TargetInfo, secret_purpose,
};
use hay_cluster_client::filer::requests::{self, WebhookTargets};
use hay_common::error::{ErrorCode, Failure};
use http::header::CACHE_CONTROL;
use http::{HeaderValue, StatusCode};
use reqwest::Url;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, Call, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::message::{json, reply};
use crate::outbound::trusted;

const ALL_EVENTS: [&str; 3] = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"];
const DIRECTORY: Parameter = Parameter::text("path", "The directory. Default: the root.");

pub(super) fn operations() -> Vec<Operation> {
    use AccessLevel::{Administrator, Tenant, TenantWriter};
    vec![
        Operation::get("/api/nfs/webhooks/targets", "listWebhookTargets", Administrator)
            .handler(handler!(call => list_targets(call)))
            .json_response::<api::WebhookTargets>(200)
            .summary("Lists the webhook targets with the state of their delivery."),
        Operation::put("/api/nfs/webhooks/targets/{name}", "setWebhookTarget", Administrator)
            .handler(handler!(call => set_target(call)))
            .json_body::<api::SetWebhookTargetRequest>()
            .json_response::<api::WebhookTarget>(200)
            .summary("Creates or changes a webhook target.")
            .errors([ErrorCode::NotFound]),
        Operation::get("/api/nfs/webhooks/targets/{name}/secret", "getWebhookSecret", Administrator)
            .handler(handler!(call => secret(call)))
            .json_response::<api::WebhookSecret>(200)
            .summary("Returns the secret with which a target's requests are signed.")
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/webhooks/targets/{name}", "deleteWebhookTarget", Administrator)
            .handler(handler!(call => delete_target(call)))
            .empty_response(204)
            .summary("Deletes a target, if it exists, with its rules and its undelivered events."),
        Operation::get("/api/nfs/webhooks/rules", "listWebhookRules", Tenant)
            .handler(handler!(call => list_rules(call)))
            .json_response::<api::WebhookRules>(200)
            .summary("Lists the event rules at and below a directory, and the targets that they can use.")
            .query([DIRECTORY]),
        Operation::put("/api/nfs/webhooks/rules", "setWebhookRule", TenantWriter)
            .handler(handler!(call => set_rule(call)))
            .json_body::<api::SetWebhookRuleRequest>()
            .empty_response(204)
            .summary("Sends the events below a directory to a target, from the next change on.")
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/webhooks/rules", "deleteWebhookRule", TenantWriter)
            .handler(handler!(call => delete_rule(call)))
            .empty_response(204)
            .summary("Deletes an event rule, if it exists. Its earlier events are still delivered.")
            .query([DIRECTORY, Parameter::text("name", "The rule's name.").required()]),
    ]
}

fn invalid(text: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

async fn commit(app: &App, caller: &Authenticated, change: EventChange) -> Result<Reply, HttpError> {
    app.deps.filer.administer(token(caller), Change::Events(Box::new(change)), None).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn targets(app: &App, caller: &Authenticated) -> Result<Vec<TargetInfo>, Failure> {
    app.deps.filer.call(token(caller), WebhookTargets {}).await
}

async fn find_target(app: &App, caller: &Authenticated, name: &str) -> Result<TargetInfo, Failure> {
    targets(app, caller).await?.into_iter().find(|target| target.name == name).ok_or_else(|| {
        Failure::new(
            ErrorCode::NotFound,
            format!("webhook target {name:?} not found; see `hay webhook target list`"),
        )
    })
}

/// The warnings for the cluster's status.
pub(super) async fn warnings(app: &App, caller: &Authenticated) -> Result<Vec<String>, Failure> {
    Ok(targets(app, caller).await?.into_iter().flat_map(|target| target_json(target).warnings()).collect())
}

fn target_json(target: TargetInfo) -> api::WebhookTarget {
    api::WebhookTarget {
        arn: format!("arn:aws:sqs:::{}", target.name),
        name: target.name,
        url: target.url,
        tenants: match target.audience {
            Audience::All => None,
            Audience::Only(names) => Some(names),
        },
        used_by: target.trees,
        batch_events: target.batch_events,
        paused: target.is_paused,
        problem: target.status.problem,
        waiting_since: target.status.waiting_ms.map(api::Timestamp::from_unix_ms),
        lost_changes: target.status.lost_changes,
    }
}

async fn list_targets(call: Call<'_>) -> Result<Reply, HttpError> {
    let targets = targets(call.app, &call.caller).await?.into_iter().map(target_json).collect();
    Ok(reply::json(StatusCode::OK, &api::WebhookTargets { targets }))
}

/// The errors do not repeat the URL, which can hold a secret.
fn check_url(text: &str, allow_http: bool) -> Result<String, Failure> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| invalid("the target's URL is invalid; use the form https://HOST/PATH"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid(
            "the target's URL must not contain credentials; let the receiver verify the signature",
        ));
    }
    if !allow_http && trusted(text).is_none() {
        return Err(invalid(
            "plain HTTP would expose file names to the network; use https://, or add --allow-http",
        ));
    }
    Ok(url.into())
}

async fn set_target(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, params, request } = call;
    app.administrator(&caller).await?;
    let name = path::decode(params.0)?;
    let body: api::SetWebhookTargetRequest = json::read(request.body).await?;
    let change = SetTarget {
        name: name.to_string(),
        url: body.url.map(|url| check_url(&url, body.allow_http)).transpose()?,
        audience: match (body.tenants, body.all_tenants) {
            (Some(_), true) => return Err(invalid("give either `tenants` or `all_tenants`").into()),
            (None, true) => Some(Audience::All),
            (names, false) => names.map(Audience::Only),
        },
        batch_events: body.batch_events,
        salt: app.deps.key.seeds().new_salt(app.deps.random.as_ref()),
        new_secret: body.new_secret,
        resume: body.resume,
    };
    commit(app, &caller, EventChange::SetTarget(change)).await?;
    Ok(reply::json(StatusCode::OK, &target_json(find_target(app, &caller, &name).await?)))
}

async fn secret(call: Call<'_>) -> Result<Reply, HttpError> {
    let target = find_target(call.app, &call.caller, &path::decode(call.params.0)?).await?;
    let seed = call.app.deps.key.seeds().of_salt(target.salt);
    let key = BASE64_STANDARD.encode(seed.derive(&secret_purpose(target.salt)));
    let mut reply = reply::json(StatusCode::OK, &api::WebhookSecret { secret: format!("whsec_{key}") });
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(reply)
}

async fn delete_target(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = path::decode(call.params.0)?.into_owned();
    commit(call.app, &call.caller, EventChange::DeleteTarget { name }).await
}

/// Returns the directory, and the caller in its tree.
async fn open(
    app: &App,
    caller: Authenticated,
    path: Option<&str>,
) -> Result<(TreePath, Authenticated), Failure> {
    let (path, caller) =
        open_for_policy(app, caller, TreePath::parse_unencoded(path.unwrap_or_default())?).await?;
    Ok((path.into_directory(), caller))
}

async fn list_rules(call: Call<'_>) -> Result<Reply, HttpError> {
    let query = Query::parse(call.query())?;
    let (path, caller) = open(call.app, call.caller, query.text("path")).await?;
    let found = call.app.deps.filer.call(token(&caller), requests::EventRules {}).await?;
    let rule_json = |info: RuleInfo| {
        let EventRule { name, target, arn, events, prefix, suffix } = info.rule;
        let path = format!("/{}{}", path.tree_prefix(), info.directory);
        api::WebhookRule {
            name,
            path,
            target,
            events,
            prefix,
            suffix,
            s3: arn.is_some(),
            failing: info.is_failing,
        }
    };
    let rules =
        found.rules.into_iter().filter(|info| info.directory.starts_with(path.as_str())).map(rule_json);
    Ok(reply::json(StatusCode::OK, &api::WebhookRules { rules: rules.collect(), targets: found.targets }))
}

async fn set_rule(call: Call<'_>) -> Result<Reply, HttpError> {
    let api::SetWebhookRuleRequest { name, path, target, events, prefix, suffix } =
        json::read(call.request.body).await?;
    if prefix.starts_with('/') {
        return Err(invalid("the prefix is relative to the directory; remove its leading slash").into());
    }
    let (path, in_tree) = open(call.app, call.caller, Some(&path)).await?;
    let events = events.unwrap_or_else(|| ALL_EVENTS.map(str::to_owned).into());
    let rule = EventRule { name, target, arn: None, events, prefix, suffix };
    commit(
        call.app,
        &call.caller,
        EventChange::SetRule { tree: in_tree.tree(), directory: path.into_string(), rule },
    )
    .await
}

async fn delete_rule(call: Call<'_>) -> Result<Reply, HttpError> {
    let query = Query::parse(call.query())?;
    let name = query.text("name").ok_or_else(|| invalid("the parameter `name` is required"))?.to_owned();
    let (path, in_tree) = open(call.app, call.caller, query.text("path")).await?;
    commit(
        call.app,
        &call.caller,
        EventChange::DeleteRule { tree: in_tree.tree(), directory: path.into_string(), name },
    )
    .await
}
