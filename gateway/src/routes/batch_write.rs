//! Writes many small files in one request.
//!
//! The body is received like one chunk of an upload, so a slow client holds nothing but a buffer that can be spilled.
//! Each file then takes the same steps as a PUT, so access checks, quota, durability and events cannot differ.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::batch::{describe_failure, refuse_file_headers};
use super::compose::parse_destination;
use super::labels::parse_labels;
use super::table::{HttpRequest, Operation, serve_raw};
use super::tree;
use super::write_reply::describe_write;
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{BATCH_WRITE_BYTES_MAX, BATCH_WRITES_IN_FLIGHT};
use crate::memory::chunk::BufferedChunk;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::attributes::parse_attributes;
use crate::message::request::path::TreePath;
use crate::message::request::{batch, digest};
use crate::meters::RouteLabel;
use crate::operations::put::PutParams;
use crate::operations::replaced::extended_by;
use crate::operations::store::StoreError;
use crate::transfer::ingest::small::store_small;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(WRITE_BATCH, |call| write_batch(call.app, call.caller, call.request))
            .label(RouteLabel::Put),
    ]
}

async fn write_batch(
    app: &Arc<App>,
    caller: Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    refuse_file_headers(&request.head.headers, &["idempotency-key"])?;
    let batch = Batch { app, caller, body: Arc::new(receive(app, request).await?), outage: OnceLock::new() };
    let mut results = api::BatchWriteResults::default();
    let mut running = FuturesOrdered::new();
    for (index, (record, data)) in batch::parse(&batch.body.data)?.into_iter().enumerate() {
        if running.len() >= BATCH_WRITES_IN_FLIGHT {
            results.results.extend(running.next().await);
        }
        running.push_back(batch.write(record, data, index == 0));
    }
    while let Some(result) = running.next().await {
        results.results.push(result);
    }
    Ok(reply::json(StatusCode::OK, &results))
}

async fn receive(app: &App, request: HttpRequest) -> Result<BufferedChunk, HttpError> {
    let too_large = || {
        HttpError::new(
            ErrorCode::TooLarge,
            format!("the batch exceeds the limit of {BATCH_WRITE_BYTES_MAX} bytes; send fewer files"),
        )
    };
    let mut chunker = app.writes.receive(request.body, request.head.version);
    if chunker.declared_length().is_some_and(|length| length > BATCH_WRITE_BYTES_MAX as u64) {
        return Err(too_large());
    }
    match chunker.next().await.map_err(|error| StoreError::while_receiving(app, error.into()))? {
        None => Err(HttpError::new(ErrorCode::InvalidArgument, "the batch is empty; send at least one file")),
        Some(body) if body.data.len() > BATCH_WRITE_BYTES_MAX => Err(too_large()),
        Some(body) => Ok(body),
    }
}

struct Batch<'a> {
    app: &'a App,
    caller: Authenticated,
    /// Its memory stays charged until the last write has ended.
    body: Arc<BufferedChunk>,
    /// Once a service is unavailable, the remaining files do not wait for the same timeout.
    outage: OnceLock<Failure>,
}

impl Batch<'_> {
    async fn write(
        &self,
        record: api::BatchWriteRecord,
        data: &[u8],
        is_first: bool,
    ) -> api::BatchWriteResult {
        let mut result = api::BatchWriteResult::default();
        match Box::pin(self.store(&record, data, is_first)).await {
            Ok((status, entry)) => {
                result.status = status.as_u16();
                result.entry = Some(entry);
            }
            Err(failure) => {
                if failure.code == ErrorCode::Unavailable {
                    self.outage.get_or_init(|| failure.clone());
                }
                let (status, error) = describe_failure(&self.caller, failure);
                result.status = status;
                result.error = Some(error);
            }
        }
        result
    }

    async fn store(
        &self,
        record: &api::BatchWriteRecord,
        data: &[u8],
        is_first: bool,
    ) -> Result<(StatusCode, api::Entry), Failure> {
        let app = self.app;
        if let Some(outage) = self.outage.get() {
            return Err(outage.clone());
        }
        // The request itself has been counted for the first file.
        Admission::current().count_requests(usize::from(!is_first))?;
        let permit = app.admission.request_permit().await?;
        let headers = batch::put_headers(record)?;
        let (path, writer) =
            tree::open_for(app, self.caller, TreePath::parse_unencoded(&record.path)?, Intent::Write).await?;
        let destination = parse_destination(app, writer, &path, &headers).await?;
        let labels = parse_labels(record.labels.as_ref())?;
        let (attributes, sha256) = (parse_attributes(&headers)?, digest::declared(&headers)?);
        app.meters.received_bytes.increment(record.length);
        // A filer in this process may keep the bytes, and a slice would keep the whole body with them.
        let data = Bytes::copy_from_slice(data);
        // Only a write that expects an older version pays for the lookup.
        let mut extended = None;
        if record.if_match.is_none() && !destination.condition.if_none_match.is_empty() {
            extended = extended_by(app, destination.caller, &destination.path, data.clone()).await;
        }
        let params = PutParams::new(app, destination, attributes).with_labels(labels);
        let held = Arc::new((permit, Arc::clone(&self.body)));
        let store = |params| {
            let buffered = BufferedChunk::new(data.clone(), None, Some(app.writes.uploads.track(data.len())));
            store_small(&app.writes, params, buffered, sha256, Arc::clone(&held))
        };
        if let Some(old) = extended {
            match Box::pin(store(params.clone().extending(old))).await {
                // The file has changed since it was compared.
                Err(failure) if failure.code == ErrorCode::PreconditionFailed => {}
                stored => return Ok(describe_write(stored?.0, &path)),
            }
        }
        let (put, _) = store(params).await?;
        Ok(describe_write(put, &path))
    }
}
