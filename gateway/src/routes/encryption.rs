//! Routes for encryption at rest: per-directory policies and master keys.

use std::sync::Arc;

use hay_api as api;
use hay_client::filer::{Change, DirectoryPolicy, SetEncryption, TreeEncryption};
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use http::StatusCode;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, HttpRequest, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::jobs::key_health::unusable_keys;
use crate::jobs::rewrap::rotate;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::message::{json, reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/encryption", "getEncryption", AccessLevel::Tenant)
            .handler(handler!(call => show(call.app, call.caller, call.query())))
            .json_response::<api::EffectiveEncryption>(200)
            .summary("Returns the effective encryption policy at a path, and all such policies in its tree.")
            .query([Parameter::text("path", "A file or directory. Default: the root.")]),
        Operation::put("/api/nfs/encryption", "setEncryption", AccessLevel::Administrator)
            .handler(handler!(call => set(call.app, call.caller, call.request)))
            .json_body::<api::SetEncryptionRequest>()
            .json_response::<api::EffectiveEncryption>(200)
            .summary("Sets the encryption policy for new writes below a directory.")
            .errors([ErrorCode::NotFound, ErrorCode::TooLarge, ErrorCode::KeyUnavailable]),
        Operation::get("/api/nfs/encryption/status", "getEncryptionStatus", AccessLevel::Administrator)
            .handler(handler!(call => status(call.app, &call.caller)))
            .json_response::<api::EncryptionStatus>(200)
            .summary("Returns the encryption policies of all tenants and shared namespaces, and the master keys in use."),
        Operation::post("/api/nfs/encryption/rotate", "rotateMasterKey", AccessLevel::Administrator)
            .handler(handler!(call => rewrap(call.app, &call.caller)))
            .json_response::<api::MasterKeyRotation>(200)
            .summary("Rewraps all encryption secrets with the newest master key. No file is rewritten.")
            .errors([ErrorCode::KeyUnavailable]),
    ]
}

/// Converts policies to JSON, prefixing each path with `tree_prefix`, such as `tenant:NAME/`.
fn directories(
    tree_prefix: &str,
    policies: Vec<DirectoryPolicy<Encryption>>,
) -> Vec<api::DirectoryEncryption> {
    let to_json = |policy: DirectoryPolicy<Encryption>| api::DirectoryEncryption {
        path: format!("/{tree_prefix}{}", policy.path),
        encryption: policy.value,
        since: api::Timestamp::from_unix_ms(policy.set_ms),
    };
    policies.into_iter().map(to_json).collect()
}

async fn show(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let path = TreePath::parse_unencoded(query.text("path").unwrap_or_default())?;
    let (path, caller) = open_for_policy(app, caller, path).await?;
    effective_policy(app, &caller, &path).await
}

async fn effective_policy(app: &App, caller: &Authenticated, path: &TreePath) -> Result<Reply, HttpError> {
    let found = app.deps.filer.encryption(token(caller), path.as_str().to_owned()).await?;
    let tree_prefix = path.tree_prefix();
    let body = api::EffectiveEncryption {
        path: format!("/{tree_prefix}{}", path.as_str()),
        encryption: found.encryption,
        set_on: found.set_on.map(|directory| format!("/{tree_prefix}{directory}")),
        directories: directories(&tree_prefix, found.tree.directories),
    };
    Ok(reply::json(StatusCode::OK, &body))
}

async fn set(app: &Arc<App>, caller: Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let administrator = app.administrator(&caller).await?.principal;
    let api::SetEncryptionRequest { path, encryption } = json::read(request.body).await?;
    let (path, target_caller) = open_for_policy(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let path = path.into_directory();
    let tenant = target_caller.tree().unwrap_or(administrator.tenant);
    // Generate an encryption secret for the tenant; the filer ignores it if one already exists. This fails
    // without a master key, so a policy that cannot be enforced is never set.
    let key = match encryption {
        Some(Encryption::Content | Encryption::Tenant) => {
            Some(app.secrets.generate(app.deps.random.as_ref()).await?)
        }
        Some(Encryption::None) | None => None,
    };
    let policy = encryption.map_or("inherit", |encryption| encryption.as_str());
    tracing::info!(by = %administrator.id, %tenant, path = path.as_str(), policy, "encryption policy change requested");
    let change =
        Change::Encryption(SetEncryption { tenant, path: path.as_str().to_owned(), encryption, key });
    // The change is idempotent. It is submitted as `caller`, not `target_caller`, so that the target tenant's
    // audit log shows the administrator's own tenant.
    app.deps.filer.administer(token(&caller), change, None).await?;
    effective_policy(app, &target_caller, &path).await
}

async fn status(app: &App, caller: &Authenticated) -> Result<Reply, HttpError> {
    let found = app.deps.filer.cluster_encryption(token(caller)).await?;
    let mut unusable = unusable_keys(app).await;
    let tree = |tree: TreeEncryption| api::TreeEncryption {
        tenant: tree.tenant,
        name: tree.name,
        directories: directories("", tree.directories),
    };
    let body = api::EncryptionStatus {
        trees: found.trees.into_iter().map(tree).collect(),
        more: found.more,
        master_keys: found
            .secrets_by_master_key
            .into_iter()
            .map(|(name, secrets)| api::MasterKey {
                problem: unusable.remove(&name),
                lost: Some(app.config.lost_master_keys.contains(&name)),
                name,
                secrets,
            })
            .collect(),
        retired_secrets: found.retired_secrets,
    };
    Ok(reply::json(StatusCode::OK, &body))
}

async fn rewrap(app: &App, caller: &Authenticated) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let rotated = rotate(app).await?;
    tracing::info!(by = %admin_id, master_key = rotated.master_key, rewrapped = rotated.rewrapped, "master key rotated");
    let body = api::MasterKeyRotation {
        master_key: rotated.master_key,
        rewrapped: rotated.rewrapped,
        unchanged: rotated.unchanged,
    };
    Ok(reply::json(StatusCode::OK, &body))
}
