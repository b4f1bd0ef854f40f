//! DELETE of files and directories.

use std::sync::Arc;

use hay_client::filer::{Delete, Deleted, Idempotency, Intent};
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::table::{Operation, Parameter, Who, run};
use super::tree;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::{condition_print, write_condition};
use crate::meters::RouteLabel;
use crate::reply::{self, Refusal, Reply};
use crate::request::conditions::Conditions;
use crate::request::idempotency::{self, Fingerprint};
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::delete("/api/nfs/files/{*path}", "removeFile", Who::Editor)
            .to(run!(call => remove(call.app, call.caller, call.names.0, &call.ask.head)))
            .answers::<RemovedJson>(200)
            .gives_nothing(204)
            .about("Deletes a file or an empty directory, or with `recursive` a directory tree.")
            .query([Parameter::flag("recursive", "Also deletes everything below the directory.")])
            .headers([Parameter::text("If-Match", "A list of ETags, or `*`. The file must match.")])
            .once()
            .fails([
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::DirectoryNotEmpty,
                ErrorCode::PreconditionFailed,
                ErrorCode::IsLink,
            ])
            .label(RouteLabel::Delete),
    ]
}

#[derive(Serialize, JsonSchema)]
struct RemovedJson {
    removed: u64,
}

pub(super) async fn remove(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let (path, caller) = tree::open_for(app, caller, TreePath::parse(raw_path)?, Intent::Delete).await?;
    let conditions = Conditions::parse_for_write(&head.headers)?;
    let recursive = Query::parse(head.uri.query())?.flag("recursive")?;
    let key = idempotency::key(&head.headers)?;
    if path.is_mount() {
        let text =
            "a shared namespace is left by `hay namespace leave`, and deleted by `hay namespace delete`";
        return Err(Failure::new(ErrorCode::InvalidPath, text).into());
    }
    if path.is_root() {
        return Err(Failure::new(ErrorCode::InvalidPath, "the root of a tree can't be removed").into());
    }
    if conditions.can_never_hold() {
        app.whoami(&caller).await?;
        return Err(Failure::new(
            ErrorCode::PreconditionFailed,
            "If-Match names no ETag that a file can have",
        )
        .into());
    }
    let condition = write_condition(&conditions);
    let print = Fingerprint::of("DELETE")
        .in_tree(caller.tree())
        .with(path.as_str().as_bytes())
        .with(&[u8::from(recursive)]);
    let fingerprint = condition_print(print, &condition).finish();
    let idempotency = key.map(|key| Idempotency { key, fingerprint });
    let path = path.as_str().to_owned();
    let delete = Delete { path, condition, recursive, idempotency, directory: None };
    let removed = all(app, &caller, delete).await?;
    Ok(match recursive {
        true => reply::json(StatusCode::OK, &RemovedJson { removed }),
        false => reply::empty(StatusCode::NO_CONTENT),
    })
}

/// Deletes in batches, because one command removes a bounded number of entries. Each batch has an idempotency
/// key derived from the client's, so a retry gets the stored replies and resumes at the first unfinished
/// batch. If the directory is renamed meanwhile, its remaining entries survive, as does a new entry with its
/// old name.
async fn all(app: &App, caller: &Authenticated, mut delete: Delete) -> Result<u64, Failure> {
    let (mut removed, mut step) = (0, 0u64);
    loop {
        let mut command = delete.clone();
        if let Some(idempotency) = &mut command.idempotency {
            idempotency.key = step_key(&idempotency.key, step);
        }
        let Deleted { removed: now, more, directory } = app.deps.filer.delete(token(caller), command).await?;
        removed += u64::from(now);
        if !more {
            return Ok(removed);
        }
        if now == 0 {
            return Err(Failure::new(
                ErrorCode::Unavailable,
                "the directory could not be emptied: try again",
            ));
        }
        delete.directory = directory;
        step += 1;
    }
}

fn step_key(key: &str, step: u64) -> String {
    match step {
        0 => key.to_owned(),
        _ => hex::encode(Fingerprint::of("step").with(key.as_bytes()).with(&step.to_le_bytes()).finish()),
    }
}
