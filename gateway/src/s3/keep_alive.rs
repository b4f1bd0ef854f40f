//! Keeps the connection of a slow copy or completion alive, as S3 does: the response begins with status 200,
//! continues with spaces, and ends with the result or an error document.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::error::Failure;
use hay_s3::headers;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{sleep, timeout};

use super::request::S3Request;
use super::response;
use crate::limits::{S3_KEEP_ALIVE_AFTER, S3_KEEP_ALIVE_INTERVAL, S3_KEEP_ALIVE_VERSIONED_FACTOR};
use crate::message::reply::{Reply, ReplyBody};
use crate::tasks::{spawn_detached, task_failed};
use crate::transfer::download::producer::StreamError;

/// It is sent first, because no whitespace may precede it.
const DECLARATION: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// Runs `work` in its own task, which finishes even if the client disconnects. A quick result keeps its status
/// and headers. `may_have_version` is asked once the work has turned out to be slow.
pub(super) async fn respond(
    request: &Arc<S3Request>,
    work: impl Future<Output = Result<Reply, Failure>> + Send + 'static,
    may_have_version: impl FnOnce() -> bool,
) -> Result<Reply, Failure> {
    let app = &request.app;
    let mut task = spawn_detached(&app.tasks, work);
    let delay = app.config.s3.keep_alive_after.unwrap_or(S3_KEEP_ALIVE_AFTER);
    let is_slow = async {
        if !delay.is_zero() {
            sleep(delay).await;
            if may_have_version() {
                sleep(delay * (S3_KEEP_ALIVE_VERSIONED_FACTOR - 1)).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = is_slow => {}
        result = &mut task => return flatten(result),
    }
    // In a task, so that an error document has the request's id.
    let owned = Arc::clone(request);
    let document = spawn_detached(&app.tasks, async move {
        document_of(flatten(task.await).map_err(|failure| owned.describe(failure)))
    });
    let mut reply = response::xml(String::new());
    headers::echo_customer_key(&request.headers, reply.headers_mut());
    *reply.body_mut() = padded(document);
    Ok(reply)
}

fn flatten(result: Result<Result<Reply, Failure>, JoinError>) -> Result<Reply, Failure> {
    result.unwrap_or_else(|_| Err(task_failed()))
}

/// Returns the document of a result, without its declaration.
fn document_of(result: Result<Reply, Failure>) -> Bytes {
    let mut reply = result.unwrap_or_else(|failure| {
        // If the client has gone, the request's record is already written.
        tracing::warn!(code = %failure.code, reason = %failure.message, "slow S3 request failed");
        response::error(&failure)
    });
    let document = reply.body_mut().buffered_mut().map(std::mem::take).unwrap_or_default();
    document.slice_ref(document.strip_prefix(DECLARATION).unwrap_or(&document))
}

fn padded(document: JoinHandle<Bytes>) -> ReplyBody {
    let rest = stream::unfold(Some(document), |document| async move {
        let mut document = document?;
        Some(match timeout(S3_KEEP_ALIVE_INTERVAL, &mut document).await {
            Ok(finished) => (finished.unwrap_or_default(), None),
            Err(_) => (Bytes::from_static(b" "), Some(document)),
        })
    });
    let body = stream::iter([Bytes::from_static(DECLARATION)]).chain(rest).map(Ok::<_, StreamError>).fuse();
    ReplyBody::chunked(Box::pin(body), oneshot::channel().1)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn spaces_fill_the_wait_between_the_declaration_and_the_document() {
        let document = tokio::spawn(async {
            sleep(S3_KEEP_ALIVE_INTERVAL * 7 / 2).await;
            document_of(Ok(response::xml(hay_s3::xml::XmlWriter::with_attributes("Done", "", |_| {}))))
        });
        let body = padded(document).collect().await.unwrap().to_bytes();
        assert_eq!(body, [DECLARATION, b"   <Done></Done>"].concat());
    }
}
