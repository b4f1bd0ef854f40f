//! Stores a file from a base and its changed chunks.

use hay_api as api;
use hay_cluster_client::filer::{Attributes, Intent};
use hay_common::error::Failure;
use hay_common::limits::DELTA_PARTS_MAX;
use http::StatusCode;

use super::call::Call;
use super::compose::{parse_destination, parse_etag};
use super::labels::parse_labels;
use super::table::{Operation, serve_custom};
use super::tree;
use super::write_reply::written_entry;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::CONCAT_JSON_BYTES_MAX;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::attributes::metadata_pairs;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
use crate::operations::compose::StatedDigests;
use crate::operations::copy::CopySource;
use crate::operations::delta::Delta;
use crate::operations::resumable::UploadHandle;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_custom!(WRITE_DELTA, |call, _, body| write_delta(call, body))
            .json_up_to(CONCAT_JSON_BYTES_MAX)
            .label(RouteLabel::Put),
    ]
}

async fn write_delta(call: Call<'_>, body: api::DeltaRequest) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, writer) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&body.path)?, Intent::Write).await?;
    let destination = parse_destination(app, writer, &path, &call.head.headers).await?;
    let delta = parse_delta(app, caller, &body, call.query).await?;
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
        is_last_use: query.flag(api::LAST_USE),
        parts: body.parts.clone(),
        stated: StatedDigests { hash: parse_etag(&body.etag)?, md5 },
    })
}
