//! Response bodies that a task produces while the connection sends them.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use hay_common::error::{ErrorCode, Failure};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::admission::Suspended;

/// A body failed midway. The connection is aborted, so that the client cannot mistake the data for a complete
/// body.
#[derive(Debug, thiserror::Error)]
#[error("the download was interrupted: {}", .0.message)]
pub(crate) struct StreamError(pub(crate) Failure);

impl StreamError {
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self(Failure::new(ErrorCode::Internal, message))
    }
}

impl From<Suspended> for StreamError {
    fn from(suspended: Suspended) -> Self {
        Self(Failure::new(ErrorCode::Forbidden, suspended.to_string()))
    }
}

/// The parts of a streamed body, in order.
pub(crate) type PartStream = Pin<Box<dyn Stream<Item = Result<Bytes, StreamError>> + Send>>;

/// The next piece of a body, or the error that ends it.
pub(crate) type StreamItem = Result<Bytes, Failure>;

/// Spawns `work`, which produces a body through a queue of `depth` pieces. Dropping the body aborts the task.
/// Waits for the first piece, so that an immediate failure becomes an error response instead of an aborted
/// body.
///
/// # Errors
/// Returns the error of `work` if it fails before the first piece.
pub(crate) async fn spawn_producer<F>(
    depth: usize,
    work: impl FnOnce(mpsc::Sender<StreamItem>) -> F,
) -> Result<PartStream, Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel::<StreamItem>(depth);
    let work = work(sender.clone());
    let work = async move {
        if let Err(failure) = work.await {
            // The send fails if the client has disconnected.
            let _ = sender.send(Err(failure)).await;
        }
    };
    let task = spawn_in_request(work);
    let first = receiver.recv().await.unwrap_or_else(|| {
        Err(Failure::new(ErrorCode::Internal, "the download task ended without sending data"))
    })?;
    let rest = futures::stream::unfold((receiver, task), |(mut receiver, task)| async move {
        let piece = receiver.recv().await?;
        if let Err(failure) = &piece {
            tracing::warn!(code = %failure.code, reason = %failure.message, "download aborted");
        }
        Some((piece.map_err(StreamError), (receiver, task)))
    });
    Ok(Box::pin(futures::stream::iter([Ok(first)]).chain(rest).fuse()))
}

/// Spawns a task whose calls and memory count for the current request.
pub(crate) fn spawn_in_request<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    AbortOnDropHandle::new(match hay_rpc::RequestContext::current() {
        Some(context) => tokio::spawn(context.scope(work)),
        None => tokio::spawn(work),
    })
}

/// Sends a piece, waiting for space in the queue.
///
/// # Errors
/// Fails if the client has disconnected.
pub(crate) async fn send(sender: &mpsc::Sender<StreamItem>, piece: impl Into<Bytes>) -> Result<(), Failure> {
    let disconnected = |_| Failure::new(ErrorCode::Unavailable, "the client has disconnected");
    sender.send(Ok(piece.into())).await.map_err(disconnected)
}

/// Forwards a whole body, sending what `frame` returns for each piece.
///
/// # Errors
/// Fails if the body is aborted or the client has disconnected.
pub(crate) async fn forward<I: IntoIterator<Item = Bytes>>(
    sender: &mpsc::Sender<StreamItem>,
    mut body: impl Body<Data = Bytes, Error = StreamError> + Unpin,
    mut frame: impl FnMut(Bytes) -> I,
) -> Result<(), Failure> {
    while let Some(next) = body.frame().await {
        let next =
            next.map_err(|stream_error| Failure::new(ErrorCode::Unavailable, stream_error.0.message))?;
        if let Ok(data) = next.into_data() {
            for piece in frame(data) {
                send(sender, piece).await?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::reply::ReplyBody;

    #[tokio::test]
    async fn early_failure_is_returned_and_late_failure_ends_the_stream() {
        let failure = || Failure::new(ErrorCode::Corrupt, "damaged");
        let error = spawn_producer(1, |_| async move { Err(failure()) }).await;
        assert_eq!(error.err().map(|f| f.code), Some(ErrorCode::Corrupt));
        let started = spawn_producer(1, |sender| async move {
            send(&sender, "first").await?;
            forward(&sender, ReplyBody::full(Bytes::from_static(b"second")), Some).await?;
            Err(failure())
        });
        let pieces: Vec<_> = started.await.unwrap().collect().await;
        let pieces: Vec<_> =
            pieces.into_iter().map(|piece| piece.map_err(|stream_error| stream_error.0.message)).collect();
        assert_eq!(pieces, [Ok("first".into()), Ok("second".into()), Err("damaged".to_owned())]);
    }

    #[tokio::test]
    async fn dropping_the_body_aborts_the_producer() {
        let (alive, mut ended) = mpsc::channel::<()>(1);
        let body = spawn_producer(1, |sender| async move {
            let _alive = alive;
            loop {
                send(&sender, "more").await?;
            }
        });
        drop(body.await.unwrap());
        assert_eq!(ended.recv().await, None);
    }
}
