//! Response bodies that a task produces while the connection sends them.

use bytes::Bytes;
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::reply::ReplyBody;
use crate::reply::body::{BrokenOff, PartStream};

/// The next piece of a body, or the error that ends it.
pub(crate) type Piece = Result<Bytes, Failure>;

/// Spawns `work`, which produces a body through a queue of `depth` pieces. Dropping the body aborts the task.
/// Waits for the first piece, so that an immediate failure becomes an error response instead of an aborted
/// body.
///
/// # Errors
/// Returns the error of `work` if it fails before the first piece.
pub(crate) async fn relay<F>(
    depth: usize,
    work: impl FnOnce(mpsc::Sender<Piece>) -> F,
) -> Result<PartStream, Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel::<Piece>(depth);
    let work = work(sender.clone());
    let work = async move {
        if let Err(failure) = work.await {
            // The send fails if the client has disconnected.
            let _ = sender.send(Err(failure)).await;
        }
    };
    let task = match hay_proto::rpc::RequestContext::current() {
        Some(context) => tokio::spawn(context.scope(work)),
        None => tokio::spawn(work),
    };
    let task = AbortOnDropHandle::new(task);
    let first = receiver
        .recv()
        .await
        .unwrap_or_else(|| Err(Failure::new(ErrorCode::Internal, "a download ended before it began")))?;
    let rest = futures::stream::unfold((receiver, task), |(mut receiver, task)| async move {
        let piece = receiver.recv().await?;
        if let Err(failure) = &piece {
            tracing::warn!(code = %failure.code, message = %failure.message, "a download is broken off");
        }
        Some((piece.map_err(|f| BrokenOff(f.message)), (receiver, task)))
    });
    Ok(Box::pin(futures::stream::iter([Ok(first)]).chain(rest).fuse()))
}

/// Sends a piece, waiting for space in the queue.
///
/// # Errors
/// Fails if the client has disconnected.
pub(crate) async fn send(sender: &mpsc::Sender<Piece>, piece: impl Into<Bytes>) -> Result<(), Failure> {
    let gone = |_| Failure::new(ErrorCode::Unavailable, "the client is gone");
    sender.send(Ok(piece.into())).await.map_err(gone)
}

/// Forwards a whole body, sending what `frame` returns for each piece.
///
/// # Errors
/// Fails if the body is aborted or the client has disconnected.
pub(crate) async fn pass<I: IntoIterator<Item = Bytes>>(
    sender: &mpsc::Sender<Piece>,
    mut body: ReplyBody,
    mut frame: impl FnMut(Bytes) -> I,
) -> Result<(), Failure> {
    while let Some(next) = body.frame().await {
        let next = next.map_err(|broken| Failure::new(ErrorCode::Unavailable, broken.0))?;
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

    #[tokio::test]
    async fn what_fails_at_once_is_refused_and_what_fails_later_breaks_off() {
        let failure = || Failure::new(ErrorCode::Corrupt, "damaged");
        let refused = relay(1, |_| async move { Err(failure()) }).await;
        assert_eq!(refused.err().map(|f| f.code), Some(ErrorCode::Corrupt));
        let begun = relay(1, |sender| async move {
            send(&sender, "first").await?;
            pass(&sender, ReplyBody::whole(Bytes::from_static(b"second")), Some).await?;
            Err(failure())
        });
        let pieces: Vec<_> = begun.await.unwrap().collect().await;
        let pieces: Vec<_> = pieces.into_iter().map(|piece| piece.map_err(|broken| broken.0)).collect();
        assert_eq!(pieces, [Ok("first".into()), Ok("second".into()), Err("damaged".to_owned())]);
    }

    #[tokio::test]
    async fn the_work_ends_with_the_body() {
        let (alive, mut ended) = mpsc::channel::<()>(1);
        let body = relay(1, |sender| async move {
            let _alive = alive;
            loop {
                send(&sender, "more").await?;
            }
        });
        drop(body.await.unwrap());
        assert_eq!(ended.recv().await, None);
    }
}
