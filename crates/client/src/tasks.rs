//! Work whose end others wait for, too.

use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::RequestContext;
use tokio::task::JoinSet;

/// Does something in a task of its own, as a part of the same request. It gets on although whoever wants it is not polled for a while, as
/// happens to one of several futures, and ends with him: so he never keeps from others what it holds.
///
/// # Errors
/// Those of the work; `internal` where it broke off.
pub async fn on_its_own<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    let mut task = JoinSet::new();
    match RequestContext::current() {
        Some(context) => task.spawn(context.scope(work)),
        None => task.spawn(work),
    };
    match task.join_next().await {
        Some(Ok(done)) => done,
        Some(Err(_)) | None => Err(Failure::new(ErrorCode::Internal, "a task did not come to its end")),
    }
}
