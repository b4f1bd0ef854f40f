//! The accept loop: connection limit, TLS handshakes, timeouts and graceful shutdown.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hay_rpc::tls::HttpsIssuer;
use http::Request;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use super::connection_limit::ConnectionLimit;
use super::service::{Port, serve};
use super::stall::{MonitoredStream, StallTimer};
use super::tls::Acceptor;
use crate::app::App;
use crate::limits::{
    HTTP_HEADER_BYTES_MAX, HTTP_SHUTDOWN_LINGER, HTTP_WRITE_STALL_TIMEOUT, HTTP2_STREAM_WINDOW_BYTES,
    HTTP2_STREAMS_MAX, TCP_UNSENT_BYTES_MAX,
};
use crate::message::activity::Activity;
use crate::message::backlog::{Backlog, BoundedStream};
use crate::transfer::ingest::body::SHUTDOWN_STALL_TIMEOUT;

/// Pause after a failed accept, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which a connection is checked for a stalled client.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The same interval during shutdown.
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A gateway's listening sockets. They share all limits.
#[derive(Debug)]
pub struct Listeners {
    /// The native API.
    pub http: TcpListener,
    /// The native API again, with a certificate from the cluster key in place of the configured one.
    pub https: Option<HttpsListener>,
    /// The S3 API, if it is enabled.
    pub s3: Option<TcpListener>,
}

/// The port of `--https`.
#[derive(Debug)]
pub struct HttpsListener {
    /// The listening socket.
    pub socket: TcpListener,
    /// Issues the certificate of each connection.
    pub issuer: Arc<HttpsIssuer>,
}

impl From<TcpListener> for Listeners {
    fn from(http: TcpListener) -> Self {
        Self { http, https: None, s3: None }
    }
}

impl Listeners {
    async fn accept(&self) -> io::Result<(TcpStream, Port)> {
        let s3 = async {
            let Some(listener) = &self.s3 else { return std::future::pending().await };
            listener
                .accept()
                .await
                .map(|(stream, peer)| (stream, Port::S3 { peer: peer.ip().to_canonical() }))
        };
        let https = async {
            let Some(listener) = &self.https else { return std::future::pending().await };
            let accepted = listener.socket.accept().await;
            accepted.map(|(stream, peer)| (stream, Port::Https { peer: peer.ip().to_canonical() }))
        };
        tokio::select! {
            accepted = https => accepted,
            accepted = self.http.accept() => {
                accepted.map(|(stream, peer)| (stream, Port::Native { peer: peer.ip().to_canonical() }))
            }
            accepted = s3 => accepted,
        }
    }

    /// Accepts a connection, and chooses its handshake. `configured` is that of the `http` and `s3` ports.
    async fn accept_with_tls(
        &self,
        configured: Option<&Acceptor>,
        header_timeout: Duration,
    ) -> io::Result<(TcpStream, Port, Option<Acceptor>)> {
        let (stream, port) = self.accept().await?;
        let tls = match (&self.https, port) {
            (Some(https), Port::Https { .. }) => {
                let certificate = https.issuer.resolver(stream.local_addr()?.ip());
                Some(Acceptor::new(certificate, header_timeout).map_err(io::Error::other)?)
            }
            _ => configured.cloned(),
        };
        Ok((stream, port, tls))
    }
}

/// Serves until `shutdown`, then waits up to the grace period for requests in flight.
pub(crate) async fn run(
    app: Arc<App>,
    listeners: Listeners,
    tls: Option<Acceptor>,
    shutdown: CancellationToken,
) {
    let limit = ConnectionLimit::new(app.config.connections_max);
    let builder = Arc::new(builder(app.config.idle_timeout));
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listeners.accept_with_tls(tls.as_ref(), app.config.header_timeout) => accepted,
        };
        match accepted {
            Ok((stream, port, tls)) => {
                let activity = Activity::new(app.partial_headers.clone(), app.deps.clock.clone());
                let connection_permit = tokio::select! {
                    () = shutdown.cancelled() => break,
                    connection_permit = limit.take(&activity) => connection_permit,
                };
                let (task_app, builder) = (Arc::clone(&app), Arc::clone(&builder));
                // Each request polls this token, which takes its lock. A child has a lock of its own.
                let shutdown = shutdown.child_token();
                app.tasks.spawn(async move {
                    task_app.meters.connections.increment(1.0);
                    connection(&task_app, &builder, stream, port, tls, activity, shutdown).await;
                    task_app.meters.connections.decrement(1.0);
                    drop(connection_permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listeners);
    app.tasks.close();
    if tokio::time::timeout(app.config.shutdown_grace, app.tasks.wait()).await.is_err() {
        tracing::warn!(tasks = app.tasks.len(), "shutdown grace period expired; closing connections");
    }
}

fn builder(idle_timeout: Duration) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // `idleness` limits the wait for headers. hyper would register a new timer for each request.
    builder.http1().header_read_timeout(None);
    // This also caps the body data that a connection buffers. hyper itself rejects more than 100 headers.
    builder.http1().max_buf_size(HTTP_HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .initial_stream_window_size(HTTP2_STREAM_WINDOW_BYTES)
        // No stream can use up the window of the others. `Backlog` bounds the memory.
        .initial_connection_window_size(HTTP2_STREAM_WINDOW_BYTES * HTTP2_STREAMS_MAX)
        .max_header_list_size(HTTP_HEADER_BYTES_MAX as u32)
        .max_send_buf_size(HTTP_HEADER_BYTES_MAX)
        // A synchronous client answers no ping while it is idle, so the ping interval and the ping timeout
        // must add up to the idle timeout.
        .keep_alive_interval(idle_timeout / 2)
        .keep_alive_timeout(idle_timeout / 2);
    builder
}

enum Idleness {
    Active,
    /// No request within the idle timeout.
    TimedOut,
    /// No request was received within the header timeout.
    NeverUsed,
}

fn idleness(app: &App, activity: &Activity) -> Idleness {
    let idle = activity.idle_for();
    if !activity.had_requests() && idle >= app.config.header_timeout {
        Idleness::NeverUsed
    } else if idle >= app.config.idle_timeout {
        Idleness::TimedOut
    } else {
        Idleness::Active
    }
}

/// Returns the delay until a connection's next check, which is no later than its idle timeout.
fn check_delay(app: &App, activity: &Activity) -> Duration {
    let interval = STALL_CHECK_INTERVAL.min(app.config.header_timeout);
    let left = app.config.idle_timeout.saturating_sub(activity.idle_for());
    if left.is_zero() { interval } else { interval.min(left) }
}

async fn connection(
    app: &Arc<App>,
    builder: &auto::Builder<TokioExecutor>,
    stream: TcpStream,
    port: Port,
    tls: Option<Acceptor>,
    activity: Arc<Activity>,
    shutdown: CancellationToken,
) {
    // Small responses must not wait for the client's TCP acknowledgements.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    if let Err(error) = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(TCP_UNSENT_BYTES_MAX) {
        tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
    }
    let is_remote = stream.peer_addr().is_ok_and(|peer| !peer.ip().to_canonical().is_loopback());
    let stall_timer = StallTimer::new(app.deps.clock.clone());
    let socket = MonitoredStream::new(stream, stall_timer.clone(), Arc::clone(&activity));
    let io = match tls {
        None => Either::Left(socket),
        Some(tls) => {
            activity.expect_tls();
            // A connection in its handshake holds a permit and counts as idle, so it can be evicted.
            let accepted = tokio::select! {
                accepted = Box::pin(tls.accept(socket)) => accepted,
                () = activity.close_requested() => None,
                () = shutdown.cancelled() => None,
            };
            let Some(encrypted) = accepted else { return };
            Either::Right(encrypted)
        }
    };
    let backlog = Backlog::new(app.http2_backlog.clone());
    let io = BoundedStream::new(io, Arc::clone(&backlog));
    let service = service_fn({
        let (app, activity) = (Arc::clone(app), Arc::clone(&activity));
        // The connection always reserves space for the handler's future. Boxing it keeps idle connections
        // small.
        move |request: Request<_>| {
            Box::pin(serve(Arc::clone(&app), activity.begin(), port, backlog.track(request)))
        }
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    let mut stop = pin!(async {
        shutdown.cancelled().await;
        // HTTP/1.1 announces a close only in a response. Closing an idle connection fails a request that is in
        // transit, so a client that is likely to send one gets the chance.
        if is_remote && activity.idle_for() < HTTP_SHUTDOWN_LINGER {
            tokio::time::sleep(HTTP_SHUTDOWN_LINGER).await;
        }
    });
    let (mut is_shutting_down, mut is_closing) = (false, false);
    let result = loop {
        let delay = if is_shutting_down { SHUTDOWN_CHECK_INTERVAL } else { check_delay(app, &activity) };
        tokio::select! {
            result = connection.as_mut() => break result,
            () = &mut stop, if !is_shutting_down => {
                is_shutting_down = true;
                connection.as_mut().graceful_shutdown();
            }
            () = activity.close_requested(), if !is_shutting_down => match activity.idle_for().is_zero() {
                true => {}
                // Shut down gracefully first, as for an idle connection below.
                false if activity.had_requests() && !is_closing => {
                    is_closing = true;
                    connection.as_mut().graceful_shutdown();
                }
                false => break Ok(()),
            },
            () = tokio::time::sleep(delay) => {
                let stall_timeout = if is_shutting_down { SHUTDOWN_STALL_TIMEOUT } else { HTTP_WRITE_STALL_TIMEOUT };
                if stall_timer.stalled_for() >= stall_timeout {
                    tracing::info!("closing connection of stalled client");
                    break Ok(());
                }
                match idleness(app, &activity) {
                    Idleness::Active => is_closing = false,
                    // On HTTP/2, send GOAWAY first, because a request may already be in transit.
                    Idleness::TimedOut if !is_closing => {
                        is_closing = true;
                        connection.as_mut().graceful_shutdown();
                    }
                    Idleness::TimedOut | Idleness::NeverUsed => break Ok(()),
                }
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "connection failed");
    }
}
