//! The route that creates links between tenants' trees.

use std::sync::Arc;

use hay_client::filer::{Idempotency, Intent, NewIds, NewLink};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{Operation, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::json;
use crate::request::path::TreePath;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/symlinks", "createLink", Who::Editor)
            .to(run!(call => create(call.app, call.caller, call.ask)))
            .takes::<Wanted>()
            .answers::<LinkJson>(201)
            .about("Creates a link to a file or directory in another tenant's tree.")
            .once()
            .fails([ErrorCode::AlreadyExists, ErrorCode::IsLink]),
    ]
}

/// Grantable permissions, strongest first. Each includes the ones after it.
const PERMISSIONS: [&str; 3] = ["owner", "editor", "viewer"];

#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "NewLink")]
#[serde(deny_unknown_fields)]
struct Wanted {
    source: String,
    target: String,
    permissions: Option<Vec<String>>,
}

/// A newly created link.
#[derive(Serialize, JsonSchema)]
struct LinkJson {
    source: String,
    target: String,
    permissions: [&'static str; 1],
    #[serde(rename = "type")]
    kind: EntryKind,
}

impl Wanted {
    /// Returns the strongest requested permission, or `viewer` by default.
    fn permission(&self) -> Result<&'static str, Failure> {
        let Some(named) = &self.permissions else { return Ok("viewer") };
        let is_known = |name: &String| PERMISSIONS.contains(&name.as_str());
        let strongest = PERMISSIONS.into_iter().find(|one| named.iter().any(|name| name == one));
        strongest.filter(|_| named.iter().all(is_known)).ok_or_else(|| {
            let text = "`permissions` takes one or more of \"viewer\", \"editor\" and \"owner\"";
            Failure::new(ErrorCode::InvalidArgument, text)
        })
    }
}

/// Creates a link at `target` that points to `source`.
pub(super) async fn create(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let own = app.whoami(&caller).await?.principal.tenant;
    let once = idempotency::key(&ask.head.headers)?;
    let wanted: Wanted = json::read(ask.body).await?;
    let permission = wanted.permission()?;
    let (source, there) = tree::open(app, caller, TreePath::of_json(&wanted.source)?).await?;
    let (target, caller) =
        tree::open_for(app, caller, TreePath::of_json(&wanted.target)?, Intent::Write).await?;
    let source_tree = there.tree().unwrap_or(own);
    let print = Fingerprint::of("create link").in_tree(caller.tree()).with(target.as_str().as_bytes());
    let print = print.with(source_tree.as_bytes()).with(source.as_str().as_bytes());
    let fingerprint = print.with(permission.as_bytes()).finish();
    let link = NewLink {
        source_tree,
        source: source.as_str().to_owned(),
        target: target.as_str().to_owned(),
        relation: permission.to_owned(),
        ids: NewIds::draw(app.deps.random.as_ref()),
    };
    let once = once.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.create_link(token(&caller), link, once).await?;
    let [source, target] = [source, target].map(|path| format!("{}{}", path.front(), path.as_str()));
    let link = LinkJson { source, target, permissions: [permission], kind: EntryKind::Symlink };
    Ok(reply::json(StatusCode::CREATED, &link))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example request from the requirements.
    #[test]
    fn the_call_of_the_requirements_is_understood() {
        let wanted = r#"{"source":"/tenant:B/shared/report.pdf","target":"/tenant:A/external/partner-report.pdf","permissions":["viewer"]}"#;
        let wanted: Wanted = serde_json::from_str(wanted).unwrap();
        let [source, target] = [&wanted.source, &wanted.target].map(|path| TreePath::of_json(path).unwrap());
        assert_eq!((source.tenant(), source.as_str()), (Some("B"), "shared/report.pdf"));
        assert_eq!((target.tenant(), target.as_str()), (Some("A"), "external/partner-report.pdf"));
        assert_eq!(wanted.permission(), Ok("viewer"));
    }

    #[test]
    fn the_strongest_permission_counts_and_unknown_ones_are_refused() {
        let permission = |more: &str| {
            let wanted: Wanted =
                serde_json::from_str(&format!(r#"{{"source":"a","target":"b"{more}}}"#)).unwrap();
            wanted.permission().map_err(|failure| failure.code)
        };
        for (more, expected) in [
            ("", Ok("viewer")),
            (r#","permissions":["viewer","editor"]"#, Ok("editor")),
            (r#","permissions":["owner"]"#, Ok("owner")),
            (r#","permissions":[]"#, Err(ErrorCode::InvalidArgument)),
            (r#","permissions":["viewer","writer"]"#, Err(ErrorCode::InvalidArgument)),
        ] {
            assert_eq!(permission(more), expected, "{more}");
        }
    }
}
