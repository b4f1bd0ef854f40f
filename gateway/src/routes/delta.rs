//! Stores a file from a base and its changed chunks.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{Attributes, Intent};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::DELTA_PARTS_MAX;
use http::StatusCode;

use super::compose::{parse_destination, parse_etag, with_write_responses};
use super::labels::parse_labels;
use super::table::{AccessLevel, HttpRequest, Operation, Parameter, handler};
use super::tree;
use super::write_reply::written_entry;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::CONCAT_JSON_BYTES_MAX;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::attributes::metadata_pairs;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::operations::compose::StatedDigests;
use crate::operations::copy::CopySource;
use crate::operations::delta::Delta;
use crate::operations::resumable::UploadHandle;

pub(super) fn operations() -> Vec<Operation> {
    let operation = Operation::post("/api/nfs/delta", "writeDelta", AccessLevel::Editor)
        .handler(handler!(call => write_delta(call.app, call.caller, call.request)))
        .query([Parameter::flag("last_use", "Allows the gateway to abort the upload, to free its quota.")])
        .json_body::<api::DeltaRequest>();
    vec![
        with_write_responses(operation)
            .empty_response(204)
            .errors([
                ErrorCode::UploadConflict,
                ErrorCode::DigestMismatch,
                ErrorCode::Corrupt,
                ErrorCode::DataLost,
            ])
            .summary("Stores a file from the chunks of a readable base and an upload of the changed bytes."),
    ]
}

async fn write_delta(
    app: &Arc<App>,
    caller: Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let body: api::DeltaRequest = json::read_up_to(request.body, CONCAT_JSON_BYTES_MAX).await?;
    let (path, writer) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&body.path)?, Intent::Write).await?;
    let destination = parse_destination(app, writer, &path, &request.head.headers).await?;
    let query = Query::parse(request.head.uri.query())?;
    let delta = parse_delta(app, caller, &body, &query).await?;
    let attributes =
        Attributes { content_type: body.content_type, user_metadata: metadata_pairs(&body.metadata)? };
    let fingerprint =
        destination.fingerprint("DELTA").with(&delta.stated.hash.0).with_attributes(&attributes);
    let labels = parse_labels(body.labels.as_ref())?;
    let mut target = destination.target(app, attributes, fingerprint.with_labels(labels.as_deref()));
    target.put.labels = labels;
    if body.dry_run {
        Box::pin(delta.check(app, &target)).await?;
        return Ok(reply::empty(StatusCode::NO_CONTENT));
    }
    Ok(written_entry(Box::pin(delta.store(app, target)).await?, &path))
}

async fn parse_delta(
    app: &App,
    caller: Authenticated,
    body: &api::DeltaRequest,
    query: &Query,
) -> Result<Delta, Failure> {
    if !(1..=DELTA_PARTS_MAX).contains(&body.parts.len()) {
        return Err(invalid_argument(format!("`parts` must list 1 to {DELTA_PARTS_MAX} ranges")));
    }
    if body.parts.iter().any(|part| part.length == 0) {
        return Err(invalid_argument("a part must not be empty"));
    }
    let md5 = body.md5.as_ref().map(<[u8; 16] as hex::FromHex>::from_hex).transpose();
    let md5 = md5.map_err(|_| invalid_argument("`md5` must be 32 hexadecimal digits"))?;
    let mut base = None;
    if !body.base.is_empty() {
        let file = tree::lookup(app, caller, TreePath::parse_unencoded(&body.base)?).await?;
        base = Some(CopySource { file, range: None, if_match: Some(parse_etag(&body.base_etag)?) });
    }
    Ok(Delta {
        base,
        upload: body.upload.as_ref().map(|name| UploadHandle::parse(caller, name)).transpose()?,
        is_last_use: query.flag("last_use")?,
        parts: body.parts.clone(),
        stated: StatedDigests { hash: parse_etag(&body.etag)?, md5 },
    })
}
