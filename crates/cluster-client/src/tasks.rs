//! Runs work that holds a shared resource in its own task.

use futures::FutureExt;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::RequestContext;
use tokio::task::JoinSet;

/// Runs `work` in its own task, in the current request's context.
///
/// The work proceeds even while the caller is not polled, as can happen to one of several futures, and is
/// aborted when the caller is dropped. A stalled caller therefore cannot block others on a resource that the
/// work holds.
///
/// # Errors
/// Returns the error of `work`, or `internal` if the task panicked or was cancelled.
pub async fn run_in_task<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    let mut task = JoinSet::new();
    // Boxed, so that tokio's task code is not compiled again for each caller.
    task.spawn(match RequestContext::current() {
        Some(context) => context.scope(work).boxed(),
        None => work.boxed(),
    });
    match task.join_next().await {
        Some(Ok(done)) => done,
        Some(Err(_)) | None => {
            Err(Failure::new(ErrorCode::Internal, "an internal task panicked or was cancelled"))
        }
    }
}
