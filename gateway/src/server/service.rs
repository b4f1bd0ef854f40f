//! Wraps every request with an admission record, an ID, a tracing span, metrics and the common response
//! headers.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use hay_cluster_client::filer::Connection;
use hay_rpc::protocol::GATEWAY_MARK_VALUE;
use hay_s3::minio::HealthCheck;
use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, TRAILER};
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Version};
use tracing::Instrument;

use super::request_id::{REQUEST_ID, id_digits, request_id};
use crate::admission::notes::OperationName;
use crate::admission::{Admission, AdmissionControl};
use crate::app::App;
use crate::message::activity::InFlight;
use crate::message::backlog::ClientBody;
use crate::message::cors;
use crate::message::head::check_head;
use crate::message::reply::Reply;
use crate::message::request::forwarded;
use crate::meters::RouteLabel;
use crate::records::{Arrival, Recording};
use crate::routes::TABLE;
use crate::routes::table::RouteMatch;
use crate::{grpc, routes, s3};

/// The request ID under the name that S3 clients report.
const S3_REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");

/// Lets clients distinguish a gateway's response from a proxy's own. Some proxies overwrite the request ID.
const GATEWAY_MARK: HeaderName = HeaderName::from_static("x-haystore-gateway");

/// The port on which a request arrived, with the peer's address.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Port {
    Native {
        peer: IpAddr,
    },
    /// The native API on the port that always has TLS.
    Https {
        peer: IpAddr,
    },
    S3 {
        peer: IpAddr,
    },
}

/// Serves one request. Never fails, because errors become responses.
pub(crate) async fn serve(
    app: Arc<App>,
    in_flight: InFlight,
    port: Port,
    request: Request<ClientBody>,
) -> Result<Reply, Infallible> {
    let started = app.deps.clock.monotonic();
    let id = request_id(request.headers(), app.deps.random.as_ref());
    let is_head = request.method() == Method::HEAD;
    let fallback_label = if grpc::is_call(&request) { RouteLabel::Admin } else { RouteLabel::Refused };
    // The clone shares the URI's bytes.
    let uri = request.uri().clone();
    let is_native = !matches!(port, Port::S3 { .. });
    let path = routes::console::routed_path(request.method(), uri.path(), request.headers());
    let found = is_native.then(|| TABLE.find(path)).flatten();
    let label = match found {
        Some(found) => found.route.label(request.method()),
        None if is_native => fallback_label,
        None => RouteLabel::of_s3(request.method()),
    };
    let (Port::Native { peer } | Port::Https { peer } | Port::S3 { peer }) = port;
    let socket =
        Connection { peer, is_tls: app.config.certificate.is_some() || matches!(port, Port::Https { .. }) };
    let connection = forwarded::resolve(&app.config.trusted_proxies, socket, request.headers());
    let is_client_unknown = connection.peer.is_unspecified();
    if is_client_unknown && app.config.trusted_proxies.is_empty() {
        app.admission.reports().note_forwarding();
    }
    let is_http2 = request.version() == Version::HTTP_2;
    let is_last = app.is_stopping() && request.version() == Version::HTTP_11;
    // With one address for all unknown clients, a header would let a client use up the limits of the others.
    let sender = if is_client_unknown { peer } else { connection.peer };
    let admission = Admission::new(Some(sender), is_http2, app.deps.clock.clone());
    let operation = found.and_then(|found| found.route.operation(request.method()));
    admission.notes.lock().operation = operation.map(|operation| OperationName::Native(operation.id));
    let arrival = Arrival {
        id,
        at: started,
        peer,
        client: connection,
        api: if is_native { "native" } else { "s3" },
        method: request.method().clone(),
        uri: uri.clone(),
        route: operation.map(|operation| operation.path),
        is_routine: label == RouteLabel::Operations
            || matches!(path, "/_healthz" | "/_readyz")
            || HealthCheck::at(path).is_some(),
    };
    let recording = Recording::begin(app.records.clone(), admission.clone(), arrival, request.headers());
    let context = recording.context().with_attachment(admission.clone());
    let span = tracing::debug_span!("http", request_id = %id, method = %request.method(), path = request.uri().path());
    let cors_origin = cors::matching(&app.config.cors_origins, request.headers());
    let mut reply = match port {
        Port::Native { .. } | Port::Https { .. } => {
            // Pinned, so that the wrappers move a pointer instead of the whole future.
            let reply = pin!(check_and_route(&app, &in_flight, &admission, connection, found, request));
            context.clone().scope(reply).instrument(span.clone()).await
        }
        Port::S3 { .. } => {
            let reply = s3::answer(&app, &in_flight, &admission, connection, request).boxed();
            context.clone().scope(reply).instrument(span.clone()).await
        }
    };
    // Clients that keep retrying must not occupy every connection.
    if is_last || (admission.is_refused() && !is_http2) {
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }

    let is_rate_limited = admission.is_rate_limited();
    let meter = AdmissionControl::finish(admission, reply.body().size());
    reply.body_mut().send_to_client(in_flight, meter);
    if is_head {
        into_length_only(&mut reply);
    }
    if is_native {
        reply.headers_mut().insert(GATEWAY_MARK, HeaderValue::from_static(GATEWAY_MARK_VALUE));
        // Without this header, a browser may reuse a response for another token.
        reply.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        if !app.config.cors_origins.is_empty() {
            cors::add_headers(cors_origin, reply.headers_mut());
        }
    }
    if let Ok(value) = HeaderValue::from_bytes(&id_digits(id)) {
        reply.headers_mut().insert(if is_native { REQUEST_ID } else { S3_REQUEST_ID }, value);
    }
    let elapsed = app.deps.clock.monotonic().saturating_sub(started);
    // A limit that the operator has set must not raise the alert for server errors.
    let status = if is_rate_limited { StatusCode::TOO_MANY_REQUESTS } else { reply.status() };
    app.meters.record_request(label, status, elapsed, context.calls());
    let _entered = span.enter();
    let status = reply.status();
    tracing::debug!(
        status = status.as_u16(),
        internal_calls = context.calls(),
        took_us = elapsed.as_micros() as u64,
        "request finished"
    );
    reply.body_mut().record(status, recording);
    Ok(reply)
}

async fn check_and_route(
    app: &Arc<App>,
    in_flight: &InFlight,
    admission: &Admission,
    connection: Connection,
    found: Option<RouteMatch<'static, '_>>,
    request: Request<ClientBody>,
) -> Reply {
    if let Err(refusal) = check_head(&request) {
        return refusal.into_reply();
    }
    // A preflight needs no permit. If it failed under load, the page could not see the 503 and retry.
    if let Some(reply) = cors::preflight(&app.config.cors_origins, &request) {
        return reply;
    }
    // Rare paths are boxed, because a future is as large as its largest state and gets moved.
    if grpc::is_call(&request) {
        return Box::pin(grpc::answer(app, admission, connection, request)).await;
    }
    routes::answer(app, in_flight, admission, connection, found, request).await
}

/// Turns a response into that of a HEAD request: the same `Content-Length`, but no body.
fn into_length_only(reply: &mut Reply) {
    let body = std::mem::take(reply.body_mut()).into_length_only();
    // A body that ends with trailers is a stream of unknown length.
    let has_length = !matches!(reply.status(), StatusCode::NOT_MODIFIED | StatusCode::NO_CONTENT)
        && !reply.headers().contains_key(TRAILER);
    if has_length && !reply.headers().contains_key(CONTENT_LENGTH) {
        reply.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(body.length()));
    }
    *reply.body_mut() = body;
}
