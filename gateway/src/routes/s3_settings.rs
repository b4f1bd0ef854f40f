//! The S3 settings of the store, and the S3 part of a listing of permissions.

use hay_api as api;
use hay_cluster_client::filer::s3::{
    AccessRule, AccessRules, AclGrantee, AclPermission, BucketRequest, ChangeStoreSettings, Effect, Member,
    Pattern, Principal, RequestContext, S3Action, S3Read, S3Write, Selection, StoreSettings,
};
use hay_common::error::Failure;

use super::call::Call;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_S3_SETTINGS, show(call)), serve!(SET_S3_SETTINGS, set(call, body))]
}

fn without_bucket<Op>(op: Op) -> BucketRequest<Op> {
    BucketRequest { bucket: String::new(), context: RequestContext::default(), op }
}

async fn show(Call { app, caller, .. }: Call<'_>) -> Result<api::S3Settings, HttpError> {
    app.administrator(&caller).await?;
    let stored = app.deps.filer.s3_query(token(&caller).token, without_bucket(S3Read::StoreSettings)).await?;
    let StoreSettings { retention_days_max, .. } = StoreSettings::try_from(stored).map_err(Failure::from)?;
    Ok(api::S3Settings { retention_days_max })
}

async fn set(call: Call<'_>, body: api::SetS3SettingsRequest) -> Result<api::S3Settings, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetS3SettingsRequest { retention_days_max } = body;
    let change = S3Write::SetStore(ChangeStoreSettings { native_denials: None, retention_days_max });
    app.deps.filer.s3_commit(token(&caller).token, without_bucket(change)).await?;
    show(call).await
}

/// Lists the rules for a path, or for all buckets. A failure must not hide the native grants.
pub(super) async fn access(
    app: &App,
    caller: &Authenticated,
    path: Option<String>,
    tree_prefix: &str,
) -> api::S3Access {
    let caller = token(caller);
    let query = without_bucket(S3Read::AccessRules { tree: caller.tree, path });
    let reply =
        tokio::time::timeout(crate::limits::STATUS_TIMEOUT, app.deps.filer.s3_query(caller.token, query))
            .await;
    let found: Option<AccessRules> = reply.ok().and_then(|reply| reply.ok()?.try_into().ok());
    let complete = found.as_ref().is_some_and(|found| !found.is_truncated);
    let rules = found.into_iter().flat_map(|found| found.rules);
    api::S3Access {
        rules: rules.map(|(path, rule)| rule_json(tree_prefix.to_owned() + &path, rule)).collect(),
        complete,
    }
}

const EVERYONE: &str = "everyone";

fn rule_json(path: String, rule: AccessRule) -> api::S3AccessRule {
    let allow = |source: &str, to: String, actions: String| api::S3AccessRule {
        path,
        source: source.to_owned(),
        effect: "allow".to_owned(),
        to,
        actions,
        resources: None,
        conditional: false,
    };
    let (source, grant) = match rule {
        AccessRule::Statement(statement) => {
            let (to, actions) =
                (describe(&statement.principals, principal), describe(&statement.actions, action));
            return api::S3AccessRule {
                effect: if statement.effect == Effect::Deny { "deny" } else { "allow" }.to_owned(),
                resources: Some(describe(&statement.resources, |pattern| pattern.0.clone())),
                conditional: !statement.conditions.is_empty(),
                ..allow("policy", to, actions)
            };
        }
        AccessRule::PublicObjects => {
            return allow("object_acls", EVERYONE.to_owned(), "possibly some objects".to_owned());
        }
        AccessRule::BucketGrant(grant) => ("bucket_acl", grant),
        AccessRule::ObjectGrant(grant) => ("object_acl", grant),
    };
    let to = match &grant.grantee {
        AclGrantee::Owner => "the owner".to_owned(),
        AclGrantee::AllUsers => EVERYONE.to_owned(),
        AclGrantee::AuthenticatedUsers => "everyone who signs".to_owned(),
        AclGrantee::Account { id, .. } => format!("user:{}", id.split_once('/').map_or("", |(_, user)| user)),
    };
    let permission = match grant.permission {
        AclPermission::Read => "read",
        AclPermission::Write => "write",
        AclPermission::ReadAcp => "read the ACL",
        AclPermission::WriteAcp => "write the ACL",
        AclPermission::FullControl => "full control",
    };
    allow(source, to, permission.to_owned())
}

fn describe<T>(selection: &Selection<T>, name: impl Fn(&T) -> String) -> String {
    let names = selection.items.iter().map(name).collect::<Vec<_>>().join(", ");
    if selection.is_negated { format!("all except {names}") } else { names }
}

fn principal(principal: &Principal) -> String {
    match principal {
        Principal::Everyone => EVERYONE.to_owned(),
        Principal::Named(named) => match &named.member {
            Member::Root => format!("tenant:{}", named.tenant),
            Member::User(name) => format!("user:{name}"),
            Member::Key(name) => format!("key:{name}"),
        },
    }
}

/// Actions are stored in lower case.
fn action(Pattern(stored): &Pattern) -> String {
    let known =
        S3Action::ALL.iter().map(|action| action.name()).find(|name| name.eq_ignore_ascii_case(stored));
    format!("s3:{}", known.unwrap_or(stored))
}
