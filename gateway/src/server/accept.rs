//! The accept loop: connection limit, timeouts and graceful shutdown.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use super::places::{Place, Places};
use super::service::serve;
use super::stall::{StallWatch, Watched};
use super::usage::Usage;
use crate::app::App;
use crate::ingest::body::STOPPING_PATIENCE;
use crate::limits::{HTTP_HEADER_BYTES_MAX, HTTP_WRITE_STALL, HTTP2_STREAM_WINDOW_BYTES, HTTP2_STREAMS_MAX};

/// Pause after a failed accept, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which a connection is checked for a stalled client.
const STALL_LOOK: Duration = Duration::from_secs(15);
/// The same interval during shutdown.
const STOPPING_LOOK: Duration = Duration::from_millis(500);

/// Serves until `shutdown`, then waits up to the grace period for requests in flight.
pub(crate) async fn run(app: Arc<App>, listener: TcpListener, shutdown: CancellationToken) {
    let places = Places::new(app.config.connections_max);
    let builder = Arc::new(builder(app.config.idle_timeout));
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                let usage = Usage::new(app.heads.clone(), app.deps.clock.clone());
                let place = tokio::select! {
                    () = shutdown.cancelled() => break,
                    place = places.take(&usage) => place,
                };
                let (shared, builder) = (Arc::clone(&app), Arc::clone(&builder));
                app.tasks.spawn(connection(shared, builder, stream, (usage, place), shutdown.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    app.tasks.close();
    if tokio::time::timeout(app.config.shutdown_grace, app.tasks.wait()).await.is_err() {
        tracing::warn!(left = app.tasks.len(), "connections are cut: the grace of the shutdown is over");
    }
}

fn builder(idle_timeout: Duration) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper starts this timer when the previous response ends, so it is the idle timeout. `idleness` enforces
    // the shorter limit on a connection's first request.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(idle_timeout);
    // This also caps the body data that a connection buffers. hyper itself rejects more than 100 headers.
    builder.http1().max_buf_size(HTTP_HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .initial_stream_window_size(HTTP2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(HTTP2_STREAM_WINDOW_BYTES * 8)
        .max_header_list_size(HTTP_HEADER_BYTES_MAX as u32)
        .max_send_buf_size(HTTP_HEADER_BYTES_MAX)
        // A synchronous client answers no ping while it is idle, so the two must add up to the idle timeout.
        .keep_alive_interval(idle_timeout / 2)
        .keep_alive_timeout(idle_timeout / 2);
    builder
}

enum Idleness {
    Fine,
    /// No request within the idle timeout.
    Rested,
    /// No request was received within the header timeout.
    NeverUsed,
}

fn idleness(app: &App, usage: &Usage) -> Idleness {
    let idle = usage.idle_for();
    if !usage.had_requests() && idle >= app.config.header_timeout {
        Idleness::NeverUsed
    } else if idle >= app.config.idle_timeout {
        Idleness::Rested
    } else {
        Idleness::Fine
    }
}

async fn connection(
    app: Arc<App>,
    builder: Arc<auto::Builder<TokioExecutor>>,
    stream: TcpStream,
    (usage, place): (Arc<Usage>, Place),
    shutdown: CancellationToken,
) {
    app.meters.connections.increment(1.0);
    // Small responses must not wait for the client's TCP acknowledgements.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "TCP_NODELAY could not be set");
    }
    let watch = StallWatch::new(app.deps.clock.clone());
    let io = TokioIo::new(Watched::new(stream, watch.clone(), Arc::clone(&usage)));
    let service = service_fn({
        let (app, usage) = (Arc::clone(&app), Arc::clone(&usage));
        // The connection always reserves space for the handler's future. Boxing it keeps idle connections
        // small.
        move |request| Box::pin(serve(Arc::clone(&app), usage.begin(), request))
    });
    let mut served = pin!(builder.serve_connection(io, service));
    let (mut ending, mut leaving) = (false, false);
    let look = STALL_LOOK.min(app.config.header_timeout);
    let ended = loop {
        tokio::select! {
            ended = served.as_mut() => break ended,
            () = shutdown.cancelled(), if !ending => {
                ending = true;
                served.as_mut().graceful_shutdown();
            }
            () = usage.wanted(), if !ending => match usage.idle_for().is_zero() {
                true => {}
                // Shut down gracefully first, as for an idle connection below.
                false if usage.had_requests() && !leaving => {
                    leaving = true;
                    served.as_mut().graceful_shutdown();
                }
                false => break Ok(()),
            },
            () = tokio::time::sleep(if ending { STOPPING_LOOK } else { look }) => {
                let patience = if ending { STOPPING_PATIENCE } else { HTTP_WRITE_STALL };
                if watch.stalled_for() >= patience {
                    tracing::info!("a client takes nothing of its answer: the connection is cut");
                    break Ok(());
                }
                match idleness(&app, &usage) {
                    Idleness::Fine => leaving = false,
                    // On HTTP/2, send GOAWAY first, because a request may already be in transit.
                    Idleness::Rested if !leaving => {
                        leaving = true;
                        served.as_mut().graceful_shutdown();
                    }
                    Idleness::Rested | Idleness::NeverUsed => break Ok(()),
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended with an error");
    }
    app.meters.connections.decrement(1.0);
    drop(place);
}
