//! Copies many files within one tree in one commit.

use std::collections::HashSet;

use hay_api as api;
use hay_cluster_client::filer::undo::{CopyFiles, UndoOp};
use hay_cluster_client::filer::{Idempotency, Intent};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::BATCH_COPY_FILES_MAX;

use super::batch::{read_paths, refuse_file_headers};
use super::call::respond;
use super::table::{Operation, RawCall, serve_raw};
use super::tree::BatchTrees;
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::COMPOSED_MD5_BYTES_MAX;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::idempotency;
use crate::message::request::path::TreePath;
use crate::meters::RouteLabel;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_raw!(COPY_BATCH, |call| copy_batch(call)).label(RouteLabel::Put)]
}

async fn copy_batch(RawCall { app, caller, request, .. }: RawCall<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    refuse_file_headers(&request.head.headers, &[])?;
    let (body, _memory) = read_paths(app, &api::COPY_BATCH, request.body).await?;
    if !(1..=BATCH_COPY_FILES_MAX).contains(&body.files.len()) {
        return Err(HttpError::new(
            ErrorCode::InvalidArgument,
            format!("`files` must list 1 to {BATCH_COPY_FILES_MAX} files"),
        ));
    }
    let mut fingerprint = Fingerprint::new("copy batch").with(&[u8::from(body.keep_existing)]);
    for api::BatchCopyFile { from, to } in &body.files {
        fingerprint = fingerprint.with(from.as_bytes()).with(to.as_bytes());
    }
    let (files, caller) = open_paths(app, caller, &body.files).await?;
    check_independent(&files)?;
    let idempotency = idempotency::key(&request.head.headers)?
        .map(|key| Idempotency { key, fingerprint: fingerprint.finish() });
    Admission::current()
        .count_requests(files.len() - 1)
        .map_err(|_| needs_single_copies("the batch exceeds the tenant's request rate"))?;
    let _permit = app.admission.request_permit().await?;
    let md5_bytes_max = app.config.computes_md5.then_some(COMPOSED_MD5_BYTES_MAX);
    let op = UndoOp::Copy(CopyFiles { files, keeps_existing: body.keep_existing, md5_bytes_max });
    let copied = app.deps.filer.undo(token(&caller), op, app.deps.random.u128(), idempotency).await;
    let copied = copied.map_err(|failure| match failure.code {
        ErrorCode::Overloaded | ErrorCode::CopyGone | ErrorCode::IsLink | ErrorCode::SourceChanged => {
            needs_single_copies(&failure.message)
        }
        _ => failure,
    })?;
    let mut result = api::BatchCopyResult::default();
    result.files = copied.totals.files;
    result.bytes = copied.totals.bytes;
    result.skipped = copied.skipped;
    Ok(respond(&api::COPY_BATCH, result))
}

/// Refuses a batch whose result would depend on the order of its copies.
fn check_independent(files: &[(String, String)]) -> Result<(), Failure> {
    let mut used: HashSet<_> = files.iter().map(|(from, _)| from).collect();
    match files.iter().find(|(_, to)| !used.insert(to)) {
        Some((_, to)) => Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("the target {to:?} occurs again in the batch; copy it separately"),
        )),
        None => Ok(()),
    }
}

/// Returns each source and target within the tree that has them all, and the caller in that tree.
async fn open_paths(
    app: &App,
    caller: Authenticated,
    files: &[api::BatchCopyFile],
) -> Result<(Vec<(String, String)>, Authenticated), Failure> {
    let sources = BatchTrees::new(caller, Intent::Read);
    let targets = BatchTrees::new(caller, Intent::Write);
    let mut first_writer = None;
    let mut paths = Vec::new();
    for file in files {
        let (from, reader) = sources.open(app, TreePath::parse_unencoded(&file.from)?).await?;
        let (to, writer) = targets.open(app, TreePath::parse_unencoded(&file.to)?).await?;
        let tree = first_writer.get_or_insert(writer).tree();
        if reader.tree() != tree || writer.tree() != tree {
            let cause = format!("the copy of {:?} involves a second tree", file.from);
            return Err(needs_single_copies(&cause));
        }
        paths.push((from.into_string(), to.into_string()));
    }
    Ok((paths, first_writer.unwrap_or(caller)))
}

fn needs_single_copies(cause: &str) -> Failure {
    Failure::new(ErrorCode::PreconditionFailed, format!("{cause}; copy the files one by one"))
}
