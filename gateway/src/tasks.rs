//! Tasks that finish even if their request is cancelled. Shutdown waits for them.

use futures::FutureExt;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::RequestContext;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// Runs `work` in its own task and waits for it. hyper drops a handler when its client disconnects, but work
/// that has started must finish.
///
/// # Errors
/// Returns `internal` if the task panics or is cancelled.
pub(crate) async fn run_detached<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Failure> {
    spawn_detached(tasks, work).await.map_err(|_| task_failed())
}

/// Like `run_detached`, without waiting for the result.
pub(crate) fn spawn_detached<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let work = work.instrument(tracing::Span::current());
    // Boxed, so that tokio's task code is not compiled again for each caller.
    tasks.spawn(match RequestContext::current() {
        Some(context) => context.scope(work).boxed(),
        None => work.boxed(),
    })
}

/// The error for a task that panicked or was cancelled.
pub(crate) fn task_failed() -> Failure {
    Failure::new(ErrorCode::Internal, "an upload task of the gateway panicked or was cancelled")
}
