//! Routes for operators: health, readiness, metrics and the OpenAPI document.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use hay_api as api;
use hay_common::error::ErrorCode;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use metrics::{counter, gauge};

use super::call::Call;
use super::table::{Handler, Operation, serve_custom};
use crate::app::App;
use crate::message::request::prefix::forwarded_prefix;
use crate::routes::openapi::{openapi, openapi_under};

use crate::message::reply;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::meters::RouteLabel;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_custom!(GET_OPENAPI, |call| document(call)),
        Operation::new(&api::GET_HEALTH, Handler::Public(|_, _, _| Box::pin(async { Ok(health()) })))
            .label(RouteLabel::Operations),
        Operation::new(
            &api::GET_READINESS,
            Handler::Public(|app, head, _| Box::pin(async { Ok(ready(app, head.uri.query()).await) })),
        )
        .label(RouteLabel::Operations),
        Operation::new(&api::GET_METRICS, Handler::Public(|app, _, _| Box::pin(metrics(app))))
            .label(RouteLabel::Operations),
    ]
}

/// A server role (master, filer or volume server) that does not respond within this time is reported as not
/// ready.
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);

const NOT_RESPONDING: &str = "not responding";

/// How long a readiness result is cached.
const READINESS_CACHE_TTL: Duration = Duration::from_millis(250);

/// Serves the OpenAPI document.
async fn document(call: Call<'_>) -> Result<Reply, HttpError> {
    call.app.whoami(&call.caller).await?;
    let document = match forwarded_prefix(&call.head.headers)? {
        "" => Bytes::from_static(openapi().as_bytes()),
        prefix => Bytes::from(openapi_under(prefix)),
    };
    let mut reply = Response::new(ReplyBody::full(document));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(reply)
}

/// Liveness check: any response shows that the process is running.
pub(crate) fn health() -> Reply {
    reply::text(StatusCode::OK, "text/plain; charset=utf-8", "ok\n".into())
}

/// Returns 200 if every role is ready, otherwise 503 with the reasons. No token is required, because the
/// reasons name no tenant or file. With `for=traffic`, checks only this gateway's contact with the filers.
pub(crate) async fn ready(app: &Arc<App>, query: Option<&str>) -> Reply {
    let not_ready = match query.unwrap_or_default().split('&').any(|parameter| parameter == "for=traffic") {
        true => Vec::from_iter(app.traffic.check().err().map(|reason| ("gateway".to_owned(), reason))),
        false => cached_reasons(app).await,
    };
    let status = if not_ready.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    reply::json(status, &api::Readiness { ready: not_ready.is_empty(), not_ready })
}

/// Caches [`not_ready_reasons`] for [`READINESS_CACHE_TTL`]. The route is unauthenticated, so it must put
/// little load on the other servers.
async fn cached_reasons(app: &App) -> Vec<(String, String)> {
    let mut cached = app.readiness.lock().await;
    let now = app.deps.clock.monotonic();
    if let Some((cached_at, reasons)) = cached.as_ref()
        && now.saturating_sub(*cached_at) < READINESS_CACHE_TTL
    {
        return reasons.clone();
    }
    let reasons = not_ready_reasons(app).await;
    *cached = Some((app.deps.clock.monotonic(), reasons.clone()));
    reasons
}

/// Returns each role that is not ready, with the reason.
pub(crate) async fn not_ready_reasons(app: &App) -> Vec<(String, String)> {
    let filer = async {
        match tokio::time::timeout(READINESS_TIMEOUT, app.deps.filer.status()).await {
            Ok(Ok(status)) => status.not_ready.map_or(Ok(()), Err),
            Ok(Err(failure)) => Err(failure.message),
            // The probes wait long enough to learn which filer fails.
            Err(_) => Err(app.traffic.last_failure().unwrap_or_else(|| NOT_RESPONDING.to_owned())),
        }
    };
    let master = async {
        app.deps.master.ready()?;
        match app.deps.master.cluster_status().await {
            Ok(status) => status.not_ready.map_or(Ok(()), Err),
            Err(failure) => Err(failure.message),
        }
    };
    let others = app.deps.ready.iter().map(|(role, check)| (role.as_str(), check()));
    let checks = [("master", master.boxed())].into_iter().chain(others);
    let reasons: Vec<_> = checks.map(|(role, check)| not_ready_reason(role, check)).collect();
    let (filer, reasons) = tokio::join!(filer, join_all(reasons));
    let filer = filer.err().map(|reason| ("filer".to_owned(), reason));
    filer.into_iter().chain(reasons.into_iter().flatten()).collect()
}

async fn not_ready_reason(role: &str, check: BoxFuture<'_, Result<(), String>>) -> Option<(String, String)> {
    let result = tokio::time::timeout(READINESS_TIMEOUT, check).await;
    let reason = result.unwrap_or_else(|_| Err(NOT_RESPONDING.to_owned())).err()?;
    Some((role.to_owned(), reason))
}

/// Updates the metrics that are too costly to update with every request.
pub(crate) fn sample_metrics(app: &App) {
    gauge!("hay_gateway_buffer_bytes").set((app.buffers.held() + app.partial_headers.held()) as f64);
    gauge!("hay_gateway_buffer_peak_bytes").set((app.buffers.peak() + app.partial_headers.peak()) as f64);
    gauge!("hay_gateway_spilled_bytes").set(app.writes.uploads.spilled_bytes() as f64);
    counter!("hay_gateway_spills_total").absolute(app.writes.uploads.spill_count());
    if let Some(cache) = &app.reads.read_cache {
        gauge!("hay_gateway_read_cache_bytes").set(cache.used_bytes() as f64);
    }
    let admission = &app.admission;
    let in_flight = admission.requests.held() + admission.transfers.held() + admission.administration.held();
    app.meters.requests.set(in_flight as f64);
}

/// Renders the metrics in the Prometheus text format.
pub(super) async fn metrics(app: &Arc<App>) -> Result<Reply, HttpError> {
    sample_metrics(app);
    let render = app.deps.metrics.clone();
    let text = tokio::task::spawn_blocking(move || {
        hay_common::process::observe();
        hay_common::metric_catalog::exposition(&render())
    })
    .await
    .map_err(|_| HttpError::new(ErrorCode::Internal, "cannot render the metrics"))?;
    Ok(reply::text(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text))
}
