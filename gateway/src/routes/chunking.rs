//! Routes for the per-directory chunking policy.

use std::sync::Arc;

use hay_client::filer::{Change, ChunkedDirectory};
use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{Operation, Parameter, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::json;
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/chunking", "getChunking", Who::Tenant)
            .to(run!(call => show(call.app, call.caller, call.query())))
            .answers::<HowCutJson>(200)
            .about("Returns the effective chunking policy at a path, and all such policies in its tree.")
            .query([Parameter::text("path", "A file or directory. Default: the root.")]),
        Operation::put("/api/nfs/chunking", "setChunking", Who::Administrator)
            .to(run!(call => set(call.app, call.caller, call.ask)))
            .takes::<NewChunking>()
            .answers::<HowCutJson>(200)
            .about("Sets the chunking policy for new writes below a directory.")
            .fails([ErrorCode::NotFound, ErrorCode::TooLarge]),
    ]
}

/// A directory's chunking policy.
#[derive(Serialize, JsonSchema)]
struct ChunkedDirectoryJson {
    path: String,
    chunking: Chunking,
    since: Moment,
}

/// The effective chunking policy at a path.
#[derive(Serialize, JsonSchema)]
struct HowCutJson {
    path: String,
    chunking: Chunking,
    /// The directory that sets the policy, or null if none does.
    said_of: Option<String>,
    /// Every chunking policy set in the tree.
    directories: Vec<ChunkedDirectoryJson>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewChunking {
    path: String,
    /// The new policy, or null to inherit it from the parent directory.
    chunking: Option<Chunking>,
}

async fn show(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let path = TreePath::of_json(query.text("path").unwrap_or_default())?;
    let (path, caller) = tree::open_to_say(app, caller, path).await?;
    told(app, &caller, &path).await
}

async fn told(app: &App, caller: &Authenticated, path: &TreePath) -> Result<Reply, Refusal> {
    let found = app.deps.filer.chunking(token(caller), path.as_str().to_owned()).await?;
    let front = path.front();
    // Report paths with the caller's tree prefix.
    let directory = |said: ChunkedDirectory| ChunkedDirectoryJson {
        path: format!("/{front}{}", said.path),
        chunking: said.chunking,
        since: Moment::of(said.set_ms),
    };
    let answer = HowCutJson {
        path: format!("/{front}{}", path.as_str()),
        chunking: found.chunking,
        said_of: found.said_of.map(|said_of| format!("/{front}{said_of}")),
        directories: found.directories.into_iter().map(directory).collect(),
    };
    Ok(reply::json(StatusCode::OK, &answer))
}

async fn set(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let by = app.administrator(&caller).await?.principal;
    let NewChunking { path, chunking } = json::read(ask.body).await?;
    let (path, there) = tree::open_to_say(app, caller, TreePath::of_json(&path)?).await?;
    let path = path.into_directory();
    let tenant = there.tree().unwrap_or(by.tenant);
    tracing::info!(by = %by.id, %tenant, path = path.as_str(), ?chunking, "an administrator says how files are cut");
    let change = Change::SetChunking { tenant, path: path.as_str().to_owned(), chunking };
    // The change is idempotent. The administrator makes it from its own tree, as for the encryption policy.
    app.deps.filer.administer(token(&caller), change, None).await?;
    told(app, &there, &path).await
}
