//! Serves `/healthz`, `/readyz` and `/metrics` on the `--operations` address.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use hay_common::limits::HTTP_HEADER_TIMEOUT;
use hay_gateway::RenderMetrics;
use hay_rpc::protocol::GATEWAY_MARK_VALUE;
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::shared::ProcessFlags;
use crate::limits::OPERATIONS_CONNECTIONS_MAX;

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A readiness check. The error gives the reason that the role is not ready.
pub type Ready = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A check that `/readyz?for=…` selects in place of the role's own.
#[derive(Clone)]
pub enum Purpose {
    Reads(Ready),
    Traffic(Ready),
}

/// Starts the HTTP server, if `--operations` is set. It runs until the process exits.
pub async fn serve(
    flags: &ProcessFlags,
    role: &'static str,
    metrics: RenderMetrics,
    ready: Ready,
) -> anyhow::Result<()> {
    serve_with_check(flags, role, metrics, ready, None).await
}

/// Like [`serve`], with a separate check for one purpose.
pub async fn serve_with_check(
    flags: &ProcessFlags,
    role: &'static str,
    metrics: RenderMetrics,
    ready: Ready,
    purpose: Option<Purpose>,
) -> anyhow::Result<()> {
    crate::gauges::publish_role(role);
    let Some(address) = flags.operations else { return Ok(()) };
    tokio::spawn(accept(bind(address).await?, Handler { role, metrics, ready, purpose }));
    Ok(())
}

/// Serves HTTP on `listener` until the process exits.
pub fn serve_on(
    listener: TcpListener,
    role: &'static str,
    metrics: RenderMetrics,
    ready: Ready,
    purpose: Option<Purpose>,
) {
    tokio::spawn(accept(listener, Handler { role, metrics, ready, purpose }));
}

/// Serves HTTP on `address` until the future is dropped, which frees the port. Resolves only on a failure.
pub(super) async fn serve_until_dropped(
    address: SocketAddr,
    metrics: RenderMetrics,
    ready: Ready,
) -> anyhow::Error {
    match bind(address).await {
        Ok(listener) => {
            accept(listener, Handler { role: "server", metrics, ready, purpose: None }).await;
            anyhow::anyhow!("the operations port has stopped")
        }
        Err(error) => error,
    }
}

/// Serves the metrics of a long-running command on its `--metrics` address. It is always ready.
pub async fn serve_metrics(address: SocketAddr, role: &'static str) -> anyhow::Result<()> {
    let metrics = crate::recorder::install()?;
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}; choose another address with --metrics"))?;
    serve_on(listener, role, metrics, Arc::new(|| Ok(())), None);
    Ok(())
}

/// Opens the operations port.
pub async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    if !address.ip().is_loopback() {
        tracing::warn!(%address, "operations port is exposed without authentication or TLS");
    }
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}; choose another address with --operations"))
}

#[derive(Clone)]
struct Handler {
    role: &'static str,
    metrics: RenderMetrics,
    ready: Ready,
    purpose: Option<Purpose>,
}

async fn accept(listener: TcpListener, handler: Handler) {
    let permits = Arc::new(Semaphore::new(OPERATIONS_CONNECTIONS_MAX));
    loop {
        // The semaphore is never closed, so this cannot fail.
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let handler = handler.clone();
                tokio::spawn(async move {
                    handle_connection(stream, handler).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept connection on the operations port");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn handle_connection(stream: TcpStream, handler: Handler) {
    let service = service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        async move { Ok::<_, Infallible>(handler.handle(request.method(), request.uri()).await) }
    });
    // One request per connection, so that idle clients cannot hold permits.
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP_HEADER_TIMEOUT)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(HTTP_HEADER_TIMEOUT * 2, connection).await {
        tracing::debug!(%error, "connection on the operations port failed");
    }
}

impl Handler {
    async fn handle(&self, method: &Method, uri: &Uri) -> Response<Full<Bytes>> {
        match (method, uri.path()) {
            (&Method::GET | &Method::HEAD, "/healthz") => text(StatusCode::OK, "ok\n".into()),
            (&Method::GET | &Method::HEAD, "/readyz") => {
                let purpose =
                    uri.query().and_then(|query| query.split('&').find_map(|pair| pair.strip_prefix("for=")));
                match (purpose, &self.purpose) {
                    (Some("reads"), Some(Purpose::Reads(check)))
                    | (Some("traffic"), Some(Purpose::Traffic(check))) => self.readiness(check),
                    _ => self.readiness(&self.ready),
                }
            }
            (&Method::GET | &Method::HEAD, "/metrics") => self.render_metrics().await,
            _ => text(
                StatusCode::NOT_FOUND,
                "not found; this port serves /healthz, /readyz and /metrics\n".into(),
            ),
        }
    }

    fn readiness(&self, check: &Ready) -> Response<Full<Bytes>> {
        let reason = check().err();
        let status = if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let not_ready: Vec<_> = reason.iter().map(|reason| (self.role, reason)).collect();
        let body = serde_json::json!({ "ready": reason.is_none(), "not_ready": not_ready }).to_string();
        let mut reply = reply(status, "application/json", body);
        // Without this header, `hay wait` takes the response for a proxy's. The 404 must not have it.
        reply.headers_mut().insert("x-haystore-gateway", http::HeaderValue::from_static(GATEWAY_MARK_VALUE));
        reply
    }

    async fn render_metrics(&self) -> Response<Full<Bytes>> {
        let render = self.metrics.clone();
        let rendering = tokio::task::spawn_blocking(move || {
            hay_common::process::observe();
            hay_common::metric_catalog::exposition(&render())
        });
        match rendering.await {
            Ok(body) => reply(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", body),
            Err(_) => text(StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be rendered\n".into()),
        }
    }
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    reply(status, "text/plain; charset=utf-8", body)
}

fn reply(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut reply = Response::new(Full::new(Bytes::from(body)));
    *reply.status_mut() = status;
    reply.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    reply
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn full_server_is_ready_only_for_reads() {
        let handler = Handler {
            role: "volume server",
            metrics: Arc::new(String::new),
            ready: Arc::new(|| Err("the disk is full".to_owned())),
            purpose: Some(Purpose::Reads(Arc::new(|| Ok(())))),
        };
        for (path, status) in [("/readyz", 503), ("/readyz?for=reads", 200), ("/readyz?for=traffic", 503)] {
            let reply = handler.handle(&Method::GET, &Uri::from_static(path)).await;
            assert_eq!(reply.status(), status, "{path}");
            assert!(reply.headers().contains_key("x-haystore-gateway"), "{path}");
        }
    }
}
