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
use reqwest::Url;

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::outbound::trusted;

const FILE_EVENTS: [&str; 3] = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"];
const QUOTA_EVENTS: &str = "s3:Quota:*";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_WEBHOOK_TARGETS, list_targets(call)),
        serve!(SET_WEBHOOK_TARGET, set_target(call, body)),
        serve!(GET_WEBHOOK_SECRET, secret(call)),
        serve!(DELETE_WEBHOOK_TARGET, delete_target(call)),
        serve!(LIST_WEBHOOK_RULES, list_rules(call)),
        serve!(SET_WEBHOOK_RULE, set_rule(call, body)),
        serve!(DELETE_WEBHOOK_RULE, delete_rule(call)),
    ]
}

fn invalid(text: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

async fn commit(app: &App, caller: &Authenticated, change: EventChange) -> Result<(), HttpError> {
    app.deps.filer.administer(token(caller), Change::Events(Box::new(change)), None).await?;
    Ok(())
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
        has_rule_for_all_tenants: target.has_rule_for_all,
        batch_events: target.batch_events,
        paused: target.is_paused,
        problem: target.status.problem,
        waiting_since: target.status.waiting_ms.map(api::Timestamp::from_unix_ms),
        lost_changes: target.status.lost_changes,
    }
}

async fn list_targets(call: Call<'_>) -> Result<api::WebhookTargets, HttpError> {
    let targets = targets(call.app, &call.caller).await?.into_iter().map(target_json).collect();
    Ok(api::WebhookTargets { targets })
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

async fn set_target(
    call: Call<'_>,
    body: api::SetWebhookTargetRequest,
) -> Result<api::WebhookTarget, HttpError> {
    let Call { app, caller, name, .. } = call;
    let change = SetTarget {
        name: name.to_owned(),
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
    Ok(target_json(find_target(app, &caller, name).await?))
}

async fn secret(call: Call<'_>) -> Result<api::WebhookSecret, HttpError> {
    let target = find_target(call.app, &call.caller, call.name).await?;
    let seed = call.app.deps.key.seeds().of_salt(target.salt);
    let key = BASE64_STANDARD.encode(seed.derive(&secret_purpose(target.salt)));
    Ok(api::WebhookSecret { secret: format!("whsec_{key}") })
}

async fn delete_target(call: Call<'_>) -> Result<(), HttpError> {
    // One command removes the rules of a limited number of trees, and the last removes the target.
    loop {
        commit(call.app, &call.caller, EventChange::DeleteTarget { name: call.name.to_owned() }).await?;
        if targets(call.app, &call.caller).await?.iter().all(|target| target.name != call.name) {
            return Ok(());
        }
    }
}

/// Parses the directory of a rule for all tenants.
fn directory_of_all(path: &str) -> Result<TreePath, Failure> {
    let path = TreePath::parse_unencoded(path)?;
    if path.tenant().is_some() || path.is_address() {
        return Err(invalid(
            "the path of a rule for all tenants cannot name a tenant, a snapshot or the trash; use `/` or a directory",
        ));
    }
    Ok(path.into_directory())
}

/// Returns the directory, and the caller in its tree.
async fn open(app: &App, caller: Authenticated, path: &str) -> Result<(TreePath, Authenticated), Failure> {
    let (path, caller) = open_for_policy(app, caller, TreePath::parse_unencoded(path)?).await?;
    Ok((path.into_directory(), caller))
}

async fn list_rules(call: Call<'_>) -> Result<api::WebhookRules, HttpError> {
    let (path, all_tenants) = (call.query.text(api::PATH), call.query.flag(api::RULES_FOR_ALL));
    let (path, caller) = match all_tenants {
        true => (directory_of_all(path)?, call.caller),
        false => open(call.app, call.caller, path).await?,
    };
    let found = call.app.deps.filer.call(token(&caller), requests::EventRules { all_tenants }).await?;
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
    Ok(api::WebhookRules { rules: rules.collect(), targets: found.targets })
}

async fn set_rule(call: Call<'_>, body: api::SetWebhookRuleRequest) -> Result<(), HttpError> {
    let api::SetWebhookRuleRequest { name, path, target, all_tenants, events, prefix, suffix } = body;
    if prefix.starts_with('/') {
        return Err(invalid("the prefix is relative to the directory; remove its leading slash").into());
    }
    let default_events = FILE_EVENTS.into_iter().chain(all_tenants.then_some(QUOTA_EVENTS));
    let events = events.unwrap_or_else(|| default_events.map(str::to_owned).collect());
    let rule = EventRule { name, target, arn: None, events, prefix, suffix };
    let change = if all_tenants {
        EventChange::SetRuleForAll { directory: directory_of_all(&path)?.into_string(), rule }
    } else {
        let (path, in_tree) = open(call.app, call.caller, &path).await?;
        EventChange::SetRule { tree: in_tree.tree(), directory: path.into_string(), rule }
    };
    commit(call.app, &call.caller, change).await
}

async fn delete_rule(call: Call<'_>) -> Result<(), HttpError> {
    let (name, path) = (call.query.text(api::RULE_NAME).to_owned(), call.query.text(api::PATH));
    let change = if call.query.flag(api::RULES_FOR_ALL) {
        EventChange::DeleteRuleForAll { directory: directory_of_all(path)?.into_string(), name }
    } else {
        let (path, in_tree) = open(call.app, call.caller, path).await?;
        EventChange::DeleteRule { tree: in_tree.tree(), directory: path.into_string(), name }
    };
    commit(call.app, &call.caller, change).await
}
