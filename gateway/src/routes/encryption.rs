//! Routes for encryption at rest: per-directory policies and master keys.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::conversion::{Backlog, ConversionCursor, ConversionPage, ConversionQuery};
use hay_cluster_client::filer::requests::{EncryptionAt, EncryptionStatus};
use hay_cluster_client::filer::{Change, DirectoryPolicy, SetEncryption, TreeEncryption, Whoami};
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::convert::{from_postcard, to_postcard};

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::jobs::key_health::unusable_keys;
use crate::jobs::rewrap::rotate;
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::operations::conversion::{Authority, Unreadable, encrypt_chunks};
use crate::tasks::run_detached;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_ENCRYPTION, show(call)),
        serve!(SET_ENCRYPTION, set(call, identity, body)),
        serve!(APPLY_ENCRYPTION, apply(call, identity, body)),
        serve!(GET_ENCRYPTION_STATUS, status(call)),
        serve!(ROTATE_MASTER_KEY, rewrap(call)),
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

async fn show(call: Call<'_>) -> Result<api::EffectiveEncryption, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = open_for_policy(app, caller, call.selected_path()?).await?;
    effective_policy(app, &caller, &path).await
}

async fn effective_policy(
    app: &App,
    caller: &Authenticated,
    path: &TreePath,
) -> Result<api::EffectiveEncryption, HttpError> {
    let found = app.deps.filer.call(token(caller), EncryptionAt { path: path.as_str().to_owned() }).await?;
    let tree_prefix = path.tree_prefix();
    Ok(api::EffectiveEncryption {
        path: format!("/{tree_prefix}{}", path.as_str()),
        encryption: found.encryption,
        set_on: found.set_on.map(|directory| format!("/{tree_prefix}{directory}")),
        directories: directories(&tree_prefix, found.tree.directories),
    })
}

async fn set(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetEncryptionRequest,
) -> Result<api::EffectiveEncryption, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetEncryptionRequest { path, encryption } = body;
    let (path, target_caller) = open_for_policy(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let path = path.into_directory();
    let tenant = target_caller.tree().unwrap_or(identity.principal.tenant);
    // Generate an encryption secret for the tenant; the filer ignores it if one already exists. This fails
    // without a master key, so a policy that cannot be enforced is never set.
    let key = match encryption {
        Some(Encryption::Content | Encryption::Tenant) => {
            Some(app.secrets.generate(app.deps.random.as_ref()).await?)
        }
        Some(Encryption::None) | None => None,
    };
    let policy = encryption.map_or("inherit", |encryption| encryption.as_str());
    tracing::info!(by = %identity.principal.id, %tenant, path = path.as_str(), policy, "encryption policy change requested");
    let change =
        Change::Encryption(SetEncryption { tenant, path: path.as_str().to_owned(), encryption, key });
    // The change is idempotent. It is submitted as `caller`, not `target_caller`, so that the target tenant's
    // audit log shows the administrator's own tenant.
    app.deps.filer.administer(token(&caller), change, None).await?;
    effective_policy(app, &target_caller, &path).await
}

async fn apply(
    call: Call<'_>,
    identity: Whoami,
    body: api::ApplyEncryptionRequest,
) -> Result<api::EncryptionBatch, HttpError> {
    let Call { app, caller, .. } = call;
    let api::ApplyEncryptionRequest { path, after, dry_run, .. } = body;
    let from = after.as_deref().map(parse_cursor).transpose()?;
    let (path, caller) = open_for_policy(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let path = path.into_directory();
    if from.is_none() && !dry_run {
        let tenant = caller.tree().unwrap_or(identity.principal.tenant);
        tracing::info!(by = %identity.principal.id, %tenant, path = path.as_str(), "encryption of existing files requested");
    }
    let query = ConversionQuery { path: path.as_str().to_owned(), from };
    let page = app.deps.filer.call(token(&caller), query).await?;
    let found = counts_json(&page);
    let unreadable = if dry_run {
        Vec::new()
    } else {
        let task_app = Arc::clone(app);
        let authority = Authority::Administrator(caller);
        run_detached(&app.tasks, async move { encrypt_chunks(&task_app, authority, page.chunks).await })
            .await??
    };
    let to_json = |unreadable: Unreadable| {
        let Unreadable { chunk, cause } = unreadable;
        let in_tree = format!("{}{}", path.tree_prefix(), chunk.path);
        let address = chunk.source.map(|source| source.address(&in_tree)).unwrap_or(in_tree);
        api::EncryptionFailure {
            path: format!("/{address}"),
            bytes: chunk.located.chunk.size.into(),
            message: cause.message,
        }
    };
    let failures = unreadable.into_iter().map(to_json).collect();
    let next = page.next.map(|next| URL_SAFE_NO_PAD.encode(to_postcard(&next)));
    Ok(api::EncryptionBatch { found, failures, next })
}

fn parse_cursor(text: &str) -> Result<ConversionCursor, Failure> {
    let cursor = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| from_postcard("after", &bytes).ok());
    cursor.ok_or_else(|| {
        Failure::new(
            ErrorCode::InvalidArgument,
            "field \"after\" is invalid; use the previous batch's `next`",
        )
    })
}

fn counts_json(page: &ConversionPage) -> api::EncryptionCounts {
    let mut json = api::EncryptionCounts::default();
    json.files = page.counts.files;
    json.versions = page.counts.versions;
    json.saved_files = page.counts.saved_files;
    json.exempt = page.counts.exempt;
    json.unencrypted = page.counts.weak;
    json.unencrypted_bytes = page.chunks.iter().map(|weak| u64::from(weak.located.chunk.size)).sum();
    json.held_by_others = page.counts.held_by_others;
    json.awaiting_deletion = page.counts.awaiting_deletion;
    json.links = page.counts.links;
    json.open_uploads = page.counts.open_uploads;
    json
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<api::EncryptionStatus, HttpError> {
    let found = app.deps.filer.call(token(&caller), EncryptionStatus {}).await?;
    let (mut unusable, unused) =
        futures::join!(unusable_keys(app), app.secrets.unused_sources(&found.secrets_by_master_key));
    let tree = |tree: TreeEncryption| api::TreeEncryption {
        tenant: tree.tenant,
        name: tree.name,
        directories: directories("", tree.directories),
    };
    Ok(api::EncryptionStatus {
        trees: found.trees.into_iter().map(tree).collect(),
        more: found.more,
        master_keys: found
            .secrets_by_master_key
            .into_iter()
            .map(|(name, secrets)| api::MasterKey {
                problem: unusable.remove(&name),
                lost: app.config.lost_master_keys.contains(&name),
                name,
                secrets,
            })
            .chain(unused.into_iter().map(|source| api::MasterKey {
                name: source.name,
                secrets: 0,
                problem: source.problem,
                lost: false,
            }))
            .collect(),
        has_master_key: app.secrets.has_master_key(),
        retired_secrets: found.retired_secrets,
        remaining: backlog_json(app.deps.filer.conversion_backlog().await?),
    })
}

fn backlog_json(backlog: Backlog) -> api::RemainingPlaintext {
    let mut json = api::RemainingPlaintext::default();
    json.pending = backlog.pending;
    json.awaiting_deletion = backlog.awaiting_deletion;
    json.held_by_others = backlog.held_by_others;
    json.volumes = backlog.volumes;
    json.in_metadata = backlog.has_metadata_residue;
    json.more = backlog.more;
    json
}

async fn rewrap(Call { app, caller, .. }: Call<'_>) -> Result<api::MasterKeyRotation, HttpError> {
    let admin_id = app.administrator(&caller).await?.principal.id;
    let rotated = rotate(app).await?;
    tracing::info!(by = %admin_id, master_key = rotated.master_key, rewrapped = rotated.rewrapped, "master key rotated");
    Ok(api::MasterKeyRotation {
        master_key: rotated.master_key,
        rewrapped: rotated.rewrapped,
        unchanged: rotated.unchanged,
    })
}
