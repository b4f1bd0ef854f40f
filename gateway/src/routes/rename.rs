//! The route that renames files and directories.

use std::sync::Arc;

use hay_client::filer::{Idempotency, Intent, Rename};
use hay_common::error::ErrorCode;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{Operation, Parameter, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::{condition_print, write_condition};
use crate::reply::{self, Refusal, Reply};
use crate::request::conditions::{Conditions, Tags};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::json;
use crate::request::path::TreePath;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/rename", "rename", Who::Editor)
            .to(run!(call => rename(call.app, call.caller, call.ask)))
            .takes::<Renaming>()
            .answers::<RenamedJson>(200)
            .about("Renames a file or directory atomically.")
            .headers([Parameter::text("If-Match", "A list of ETags, or `*`. The file at `from` must match.")])
            .once()
            .fails([
                ErrorCode::AlreadyExists,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::DirectoryNotEmpty,
                ErrorCode::PreconditionFailed,
                ErrorCode::QuotaExceeded,
                ErrorCode::IsLink,
                ErrorCode::Overloaded,
            ]),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Renaming {
    from: String,
    to: String,
    #[serde(default)]
    replace: bool,
}

/// The result of a rename.
#[derive(Serialize, JsonSchema)]
struct RenamedJson {
    from: String,
    to: String,
    /// Whether an existing entry at `to` was replaced.
    replaced: bool,
}

/// Renames the entry at `from`, to which `If-Match` applies.
pub(super) async fn rename(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let headers = &ask.head.headers;
    app.whoami(&caller).await?;
    let conditions = Conditions::parse_for_write(headers)?;
    if conditions.if_none_match != Tags::Absent {
        let hint =
            "If-None-Match says nothing here: what is there stays, unless the body says \"replace\": true";
        return Err(Refusal::new(ErrorCode::InvalidArgument, hint));
    }
    if conditions.can_never_hold() {
        return Err(Refusal::new(
            ErrorCode::PreconditionFailed,
            "If-Match names no ETag that a file can have",
        ));
    }
    let key = idempotency::key(headers)?;
    let Renaming { from, to, replace } = json::read(ask.body).await?;
    let (from, of_from) = tree::open_for(app, caller, TreePath::of_json(&from)?, Intent::Write).await?;
    let (to, of_to) = tree::open_for(app, caller, TreePath::of_json(&to)?, Intent::Write).await?;
    if of_from.tree() != of_to.tree() {
        let hint = "a rename stays inside the tree of one tenant: copy the file, and remove it here";
        return Err(Refusal::new(ErrorCode::InvalidArgument, hint));
    }
    let condition = write_condition(&conditions);
    let print = Fingerprint::of("RENAME").in_tree(of_from.tree()).with(from.as_str().as_bytes());
    let print = print.with(to.as_str().as_bytes()).with(&[u8::from(replace)]);
    let fingerprint = condition_print(print, &condition).finish();
    let wanted = Rename {
        from: from.as_str().to_owned(),
        to: to.as_str().to_owned(),
        replace,
        condition,
        directories: app.deps.random.u128(),
        idempotency: key.map(|key| Idempotency { key, fingerprint }),
    };
    let replaced = app.deps.filer.rename(token(&of_from), wanted).await?;
    let [from, to] = [from, to].map(|path| format!("{}{}", path.front(), path.as_str()));
    Ok(reply::json(StatusCode::OK, &RenamedJson { from, to, replaced }))
}
