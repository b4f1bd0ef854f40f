//! Routes for encryption at rest: per-directory policies and master keys.

use std::sync::Arc;

use hay_client::filer::{Change, EncryptedDirectory, EncryptedTree};
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{Operation, Parameter, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::encryption::{rotate, unusable_keys};
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::json;
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/encryption", "getEncryption", Who::Tenant)
            .to(run!(call => show(call.app, call.caller, call.query())))
            .answers::<HowEncryptedJson>(200)
            .about("Returns the effective encryption policy at a path, and all such policies in its tree.")
            .query([Parameter::text("path", "A file or directory. Default: the root.")]),
        Operation::put("/api/nfs/encryption", "setEncryption", Who::Administrator)
            .to(run!(call => set(call.app, call.caller, call.ask)))
            .takes::<NewEncryption>()
            .answers::<HowEncryptedJson>(200)
            .about("Sets the encryption policy for new writes below a directory.")
            .fails([ErrorCode::NotFound, ErrorCode::TooLarge, ErrorCode::KeyUnavailable]),
        Operation::get("/api/nfs/encryption/status", "getEncryptionStatus", Who::Administrator)
            .to(run!(call => status(call.app, &call.caller)))
            .answers::<EncryptionStatusJson>(200)
            .about("Returns the encryption policies of all trees, and the master keys in use."),
        Operation::post("/api/nfs/encryption/rotate", "rotateMasterKey", Who::Administrator)
            .to(run!(call => rewrap(call.app, &call.caller)))
            .answers::<RotatedJson>(200)
            .about("Rewraps all secrets with the newest master key. No file is rewritten.")
            .fails([ErrorCode::KeyUnavailable]),
    ]
}

/// A directory's encryption policy.
#[derive(Serialize, JsonSchema)]
struct EncryptedDirectoryJson {
    path: String,
    encryption: Encryption,
    since: Moment,
}

/// The effective encryption policy at a path.
#[derive(Serialize, JsonSchema)]
struct HowEncryptedJson {
    path: String,
    encryption: Encryption,
    /// The directory that sets the policy, or null if none does.
    said_of: Option<String>,
    /// Every encryption policy set in the tree.
    directories: Vec<EncryptedDirectoryJson>,
}

/// A tree that has encryption policies.
#[derive(Serialize, JsonSchema)]
struct EncryptedTreeJson {
    tenant: TenantId,
    name: String,
    directories: Vec<EncryptedDirectoryJson>,
}

#[derive(Serialize, JsonSchema)]
struct MasterKeyJson {
    name: String,
    /// Number of secrets wrapped with this key. The key must be kept while any remain.
    secrets: u64,
    /// Why the responding gateway cannot use the key. Null if it can, or if the key is declared lost.
    problem: Option<String>,
    /// Whether the gateway's `--lost-master-keys` names the key.
    lost: bool,
}

#[derive(Serialize, JsonSchema)]
struct EncryptionStatusJson {
    trees: Vec<EncryptedTreeJson>,
    /// Whether the list of trees is truncated.
    more: bool,
    master_keys: Vec<MasterKeyJson>,
    /// Number of deleted tenants' secrets that other tenants still need for imported files. They are removed
    /// in the background.
    retired_secrets: u64,
}

#[derive(Serialize, JsonSchema)]
struct RotatedJson {
    master_key: String,
    /// Number of secrets rewrapped with `master_key`.
    rewrapped: u64,
    /// Number of secrets that were already wrapped with `master_key`.
    unchanged: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewEncryption {
    path: String,
    /// The new policy, or null to inherit it from the parent directory.
    encryption: Option<Encryption>,
}

/// Converts policies to JSON, prefixing each path with the caller's tree prefix `front`.
fn directories(front: &str, said: Vec<EncryptedDirectory>) -> Vec<EncryptedDirectoryJson> {
    let one = |said: EncryptedDirectory| EncryptedDirectoryJson {
        path: format!("/{front}{}", said.path),
        encryption: said.encryption,
        since: Moment::of(said.set_ms),
    };
    said.into_iter().map(one).collect()
}

async fn show(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let path = TreePath::of_json(query.text("path").unwrap_or_default())?;
    let (path, caller) = tree::open_to_say(app, caller, path).await?;
    told(app, &caller, &path).await
}

async fn told(app: &App, caller: &Authenticated, path: &TreePath) -> Result<Reply, Refusal> {
    let found = app.deps.filer.encryption(token(caller), path.as_str().to_owned()).await?;
    let front = path.front();
    let answer = HowEncryptedJson {
        path: format!("/{front}{}", path.as_str()),
        encryption: found.encryption,
        said_of: found.said_of.map(|said_of| format!("/{front}{said_of}")),
        directories: directories(&front, found.tree.directories),
    };
    Ok(reply::json(StatusCode::OK, &answer))
}

async fn set(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let by = app.administrator(&caller).await?.principal;
    let NewEncryption { path, encryption } = json::read(ask.body).await?;
    let (path, there) = tree::open_to_say(app, caller, TreePath::of_json(&path)?).await?;
    let path = path.into_directory();
    let tenant = there.tree().unwrap_or(by.tenant);
    // The filer ignores this secret if one already exists. Generating it fails without a master key, so an
    // unenforceable policy is never set.
    let key = match encryption {
        Some(Encryption::Content | Encryption::Tenant) => {
            Some(app.secrets.draw(app.deps.random.as_ref()).await?)
        }
        Some(Encryption::None) | None => None,
    };
    tracing::info!(by = %by.id, %tenant, path = path.as_str(), ?encryption, "an administrator says how contents are kept");
    let change = Change::SetEncryption { tenant, path: path.as_str().to_owned(), encryption, key };
    // The change is idempotent. The administrator makes it from its own tree, so that the target's audit log
    // shows the actor's tenant.
    app.deps.filer.administer(token(&caller), change, None).await?;
    told(app, &there, &path).await
}

async fn status(app: &App, caller: &Authenticated) -> Result<Reply, Refusal> {
    let found = app.deps.filer.cluster_encryption(token(caller)).await?;
    let mut unusable = unusable_keys(app).await;
    let tree = |tree: EncryptedTree| EncryptedTreeJson {
        tenant: tree.tenant,
        name: tree.name,
        directories: directories("", tree.directories),
    };
    let answer = EncryptionStatusJson {
        trees: found.trees.into_iter().map(tree).collect(),
        more: found.more,
        master_keys: found
            .masters
            .into_iter()
            .map(|(name, secrets)| MasterKeyJson {
                problem: unusable.remove(&name),
                lost: app.config.lost_master_keys.contains(&name),
                name,
                secrets,
            })
            .collect(),
        retired_secrets: found.retired,
    };
    Ok(reply::json(StatusCode::OK, &answer))
}

async fn rewrap(app: &App, caller: &Authenticated) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let rotated = rotate(app).await?;
    tracing::info!(%by, ?rotated, "an administrator had all secrets wrapped with the newest master key");
    let answer = RotatedJson {
        master_key: rotated.master,
        rewrapped: rotated.rewrapped,
        unchanged: rotated.unchanged,
    };
    Ok(reply::json(StatusCode::OK, &answer))
}
