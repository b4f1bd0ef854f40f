//! Routes for the directories in which a tenant audits its own reads and deletes.

use hay_api as api;
use hay_cluster_client::filer::Change;
use hay_cluster_client::filer::requests::AuditedDirectories;

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use crate::identity::auth::token;
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_AUDITED_DIRECTORIES, list(call)),
        serve!(ENABLE_AUDITING, set(call, true)),
        serve!(DISABLE_AUDITING, set(call, false)),
    ]
}

async fn list(call: Call<'_>) -> Result<api::AuditedDirectories, HttpError> {
    let (path, caller) = open_for_policy(call.app, call.caller, call.selected_path()?).await?;
    let mut body = api::AuditedDirectories::default();
    for directory in call.app.deps.filer.call(token(&caller), AuditedDirectories {}).await? {
        let since = api::Timestamp::from_unix_ms(directory.set_ms);
        body.directories.push(api::AuditedDirectory {
            path: format!("/{}{}", path.tree_prefix(), directory.path),
            since,
        });
    }
    Ok(body)
}

async fn set(call: Call<'_>, is_on: bool) -> Result<api::AuditedDirectories, HttpError> {
    let home = call.app.whoami(&call.caller).await?.principal.tenant;
    let (path, in_tree) = open_for_policy(call.app, call.caller, call.selected_path()?).await?;
    let change = Change::AuditDirectory {
        tenant: in_tree.tree().unwrap_or(home),
        path: path.into_directory().into_string(),
        is_on,
    };
    call.app.deps.filer.administer(token(&call.caller), change, None).await?;
    list(call).await
}
