//! Routes for operators: health, readiness, metrics and the OpenAPI document.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::error::ErrorCode;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use metrics::{counter, gauge};
use schemars::JsonSchema;
use serde::Serialize;

use crate::app::App;
use crate::auth::Authenticated;
use crate::openapi::openapi;

use super::table::{Operation, Run, Who, run};
use crate::meters::RouteLabel;
use crate::reply::{self, Refusal, Reply, ReplyBody};

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/openapi.json", "getOpenapi", Who::Anybody)
            .to(run!(call => document(call.app, &call.caller)))
            .gives_bytes("application/json", [200])
            .about("Returns this document."),
        Operation::get("/healthz", "getHealth", Who::Open)
            .to(Run::Open(|_, _| Box::pin(async { Ok(health()) })))
            .gives_bytes("text/plain", [200])
            .about("Returns 200 while the process is running.")
            .label(RouteLabel::Operations),
        Operation::get("/readyz", "getReadiness", Who::Open)
            .to(Run::Open(|app, _| Box::pin(async { Ok(ready(app).await) })))
            .answers::<ReadinessJson>(200)
            .answers::<ReadinessJson>(503)
            .about("Returns 200 when every role is ready, otherwise 503.")
            .label(RouteLabel::Operations),
        Operation::get("/metrics", "getMetrics", Who::Administrator)
            .to(Run::Open(|app, _| Box::pin(metrics(app))))
            .gives_bytes("text/plain", [200])
            .about("Returns Prometheus metrics. A gateway can be configured to serve them without a token.")
            .label(RouteLabel::Operations),
    ]
}

/// A role that does not respond within this time is reported as not ready.
const READY_PATIENCE: Duration = Duration::from_secs(2);

/// How long a readiness result is cached.
const READY_KEPT: Duration = Duration::from_millis(250);

/// Serves the OpenAPI document.
async fn document(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, Refusal> {
    app.whoami(caller).await?;
    let mut reply = Response::new(ReplyBody::whole(Bytes::from_static(openapi().as_bytes())));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(reply)
}

/// Liveness check: any response shows that the process is running.
pub(super) fn health() -> Reply {
    reply::text(StatusCode::OK, "text/plain; charset=utf-8", "ok\n".into())
}

#[derive(Serialize, JsonSchema)]
struct ReadinessJson {
    ready: bool,
    /// A `[role, reason]` pair for each role that is not ready.
    not_ready: Vec<(String, String)>,
}

/// Returns 200 if every role is ready, otherwise 503 with the reasons. No token is required, because the
/// reasons name no tenant or file.
pub(super) async fn ready(app: &Arc<App>) -> Reply {
    let not_ready = recent_reasons(app).await;
    let status = if not_ready.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    reply::json(status, &ReadinessJson { ready: not_ready.is_empty(), not_ready })
}

/// Caches the reasons for [`READY_KEPT`]. The route is unauthenticated, so it must put little load on the
/// roles.
async fn recent_reasons(app: &App) -> Vec<(String, String)> {
    let mut kept = app.readiness.lock().await;
    let now = app.deps.clock.monotonic();
    if let Some((at, reasons)) = kept.as_ref()
        && now.saturating_sub(*at) < READY_KEPT
    {
        return reasons.clone();
    }
    let reasons = reasons(app).await;
    *kept = Some((app.deps.clock.monotonic(), reasons.clone()));
    reasons
}

/// Returns each role that is not ready, with the reason.
pub(crate) async fn reasons(app: &App) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let filer = async {
        match app.deps.filer.status().await {
            Ok(status) => status.not_ready.map_or(Ok(()), Err),
            Err(failure) => Err(failure.message),
        }
    };
    let master = async {
        app.deps.master.ready()?;
        match app.deps.master.cluster_status().await {
            Ok(status) => status.not_ready.map_or(Ok(()), Err),
            Err(failure) => Err(failure.message),
        }
    };
    let mut note = |role: &str, answer: Result<Result<(), String>, _>| match answer {
        Ok(Ok(())) => {}
        Ok(Err(reason)) => found.push((role.to_owned(), reason)),
        Err(tokio::time::error::Elapsed { .. }) => {
            found.push((role.to_owned(), "it does not answer".to_owned()))
        }
    };
    note("filer", tokio::time::timeout(READY_PATIENCE, filer).await);
    note("master", tokio::time::timeout(READY_PATIENCE, master).await);
    for (role, check) in &app.deps.ready {
        note(role, tokio::time::timeout(READY_PATIENCE, check()).await);
    }
    found
}

/// Renders the metrics in the Prometheus text format.
pub(super) async fn metrics(app: &Arc<App>) -> Result<Reply, Refusal> {
    gauge!("hay_gateway_buffer_bytes").set((app.buffers.held() + app.heads.held()) as f64);
    gauge!("hay_gateway_buffer_peak_bytes").set((app.buffers.peak() + app.heads.peak()) as f64);
    gauge!("hay_gateway_set_aside_bytes").set(app.uploads.aside_bytes() as f64);
    counter!("hay_gateway_set_aside_total").absolute(app.uploads.times_aside());
    let working = app.config.requests_max.saturating_sub(app.requests.available_permits());
    let receiving = app.config.bodies_max.saturating_sub(app.bodies.available_permits());
    app.meters.requests.set((working + receiving) as f64);
    let handle = app.deps.metrics.clone();
    let text = tokio::task::spawn_blocking(move || {
        hay_common::process::observe();
        handle.render()
    })
    .await
    .map_err(|_| Refusal::new(ErrorCode::Internal, "the metrics could not be rendered"))?;
    Ok(reply::text(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text))
}
