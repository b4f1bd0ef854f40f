//! The route that creates links between tenants' trees.

use hay_api as api;
use hay_cluster_client::filer::{CreateLink, Intent, NewIds, SharingChange, Whoami, parse_relation};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(CREATE_LINK, create(call, identity, body))]
}

/// Grantable permissions, strongest first. Each includes the ones after it.
const PERMISSIONS: [&str; 3] = ["owner", "editor", "viewer"];

/// Returns the strongest requested permission, or `viewer` by default.
fn strongest_permission(params: &api::CreateLinkRequest) -> Result<&'static str, Failure> {
    let Some(requested) = &params.permissions else { return Ok("viewer") };
    let is_valid = |name: &String| PERMISSIONS.contains(&name.as_str());
    let strongest =
        PERMISSIONS.into_iter().find(|permission| requested.iter().any(|name| name == permission));
    strongest.filter(|_| requested.iter().all(is_valid)).ok_or_else(|| {
        let text = "`permissions` must list one or more of \"viewer\", \"editor\" and \"owner\"";
        Failure::new(ErrorCode::InvalidArgument, text)
    })
}

/// Creates a link at `target` that points to `source`.
async fn create(
    call: Call<'_>,
    identity: Whoami,
    params: api::CreateLinkRequest,
) -> Result<api::Link, HttpError> {
    let Call { app, caller, .. } = call;
    let permission = strongest_permission(&params)?;
    let (source, source_caller) = tree::open(app, caller, TreePath::parse_unencoded(&params.source)?).await?;
    let (target, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&params.target)?, Intent::Write).await?;
    let source_tree = source_caller.tree().unwrap_or(identity.principal.tenant);
    let fingerprint = Fingerprint::new("create link").in_tree(caller.tree()).with(target.as_str().as_bytes());
    let fingerprint = fingerprint.with(source_tree.as_bytes()).with(source.as_str().as_bytes());
    let fingerprint = fingerprint.with(permission.as_bytes()).finish();
    let ids = NewIds::generate(app.deps.random.as_ref());
    let link = CreateLink {
        source_tree,
        source: source.as_str().to_owned(),
        target: target.as_str().to_owned(),
        relation: parse_relation(permission)?,
        entry_id: ids.entry,
        directory_seed: ids.directories,
    };
    let idempotency_key = call.idempotency(fingerprint);
    app.deps.filer.change_sharing(token(&caller), SharingChange::Link(link), idempotency_key).await?;
    let [source, target] = [source, target].map(|path| format!("{}{}", path.tree_prefix(), path.as_str()));
    Ok(api::Link { source, target, permissions: [permission.to_owned()], kind: EntryKind::Symlink })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example request from the project's requirements.
    #[test]
    fn requirements_example_parses() {
        let params = r#"{"source":"/tenant:B/shared/report.pdf","target":"/tenant:A/external/partner-report.pdf","permissions":["viewer"]}"#;
        let params: api::CreateLinkRequest = serde_json::from_str(params).unwrap();
        let [source, target] =
            [&params.source, &params.target].map(|path| TreePath::parse_unencoded(path).unwrap());
        assert_eq!((source.tenant(), source.as_str()), (Some("B"), "shared/report.pdf"));
        assert_eq!((target.tenant(), target.as_str()), (Some("A"), "external/partner-report.pdf"));
        assert_eq!(strongest_permission(&params), Ok("viewer"));
    }

    #[test]
    fn strongest_permission_wins_and_unknown_is_rejected() {
        let permission = |extra: &str| {
            let params: api::CreateLinkRequest =
                serde_json::from_str(&format!(r#"{{"source":"a","target":"b"{extra}}}"#)).unwrap();
            strongest_permission(&params).map_err(|failure| failure.code)
        };
        for (extra, expected) in [
            ("", Ok("viewer")),
            (r#","permissions":["viewer","editor"]"#, Ok("editor")),
            (r#","permissions":["owner"]"#, Ok("owner")),
            (r#","permissions":[]"#, Err(ErrorCode::InvalidArgument)),
            (r#","permissions":["viewer","writer"]"#, Err(ErrorCode::InvalidArgument)),
        ] {
            assert_eq!(permission(extra), expected, "{extra}");
        }
    }
}
