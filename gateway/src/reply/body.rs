//! Response bodies.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::Stream;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::portions::Taken;
use crate::server::usage::InWork;

/// A body failed midway. The connection is aborted, so that the client cannot mistake the data for a complete
/// body.
#[derive(Debug, thiserror::Error)]
#[error("the file could not be read to its end: {0}")]
pub(crate) struct BrokenOff(pub(crate) String);

/// The parts of a streamed body, in order.
pub(crate) type PartStream = Pin<Box<dyn Stream<Item = Result<Bytes, BrokenOff>> + Send>>;

/// A response body. Its length is known, except for archives and gRPC replies.
pub(crate) struct ReplyBody {
    inner: Inner,
    /// The request counts as in flight until the body is dropped.
    _permit: Option<Arc<OwnedSemaphorePermit>>,
    _portion: Option<Arc<Taken>>,
    _in_work: Option<InWork>,
}

enum Inner {
    Whole(Option<Bytes>),
    Parts {
        stream: PartStream,
        left: u64,
    },
    /// A stream of unknown length, followed by trailers.
    Open {
        stream: PartStream,
        trailers: Option<oneshot::Receiver<HeaderMap>>,
    },
    /// For HEAD: no data, but the length that GET would return.
    Announced(u64),
    /// The messages and final status of a gRPC call.
    Messages(tonic::body::Body),
}

impl Default for ReplyBody {
    fn default() -> Self {
        Self::empty()
    }
}

impl ReplyBody {
    fn of(inner: Inner) -> Self {
        Self { inner, _permit: None, _portion: None, _in_work: None }
    }

    /// Holds the permit until the body is dropped.
    pub(crate) fn keep(&mut self, permit: Option<Arc<OwnedSemaphorePermit>>) {
        self._permit = permit;
    }

    /// Holds the caller's share of the limit until the body is dropped.
    pub(crate) fn keep_portion(&mut self, portion: impl Into<Arc<Taken>>) {
        self._portion = Some(portion.into());
    }

    /// Marks the connection as busy until the body is dropped.
    pub(crate) fn keep_connection(&mut self, in_work: InWork) {
        self._in_work = Some(in_work);
    }

    pub(crate) fn empty() -> Self {
        Self::of(Inner::Whole(None))
    }

    pub(crate) fn whole(bytes: Bytes) -> Self {
        Self::of(Inner::Whole(Some(bytes).filter(|b| !b.is_empty())))
    }

    /// A stream of exactly `length` bytes.
    pub(crate) fn parts(length: u64, stream: PartStream) -> Self {
        Self::of(Inner::Parts { stream, left: length })
    }

    /// A stream of unknown length. The producer must send the trailers before the stream ends.
    pub(crate) fn open(stream: PartStream, trailers: oneshot::Receiver<HeaderMap>) -> Self {
        Self::of(Inner::Open { stream, trailers: Some(trailers) })
    }

    /// The body of a gRPC reply.
    pub(crate) fn messages(body: tonic::body::Body) -> Self {
        Self::of(Inner::Messages(body))
    }

    /// A body with a length but no data, for HEAD.
    pub(crate) fn announced(length: u64) -> Self {
        Self::of(Inner::Announced(length))
    }

    /// Drops the data but keeps the length, for HEAD.
    pub(crate) fn without_bytes(self) -> Self {
        let length = self.length();
        Self { inner: Inner::Announced(length), ..self }
    }

    /// Returns the data if the body is fully buffered.
    pub(crate) fn all_bytes(&mut self) -> Option<&mut Bytes> {
        match &mut self.inner {
            Inner::Whole(bytes) => bytes.as_mut(),
            _ => None,
        }
    }

    /// Bytes remaining, or 0 if the length is unknown.
    pub(crate) fn length(&self) -> u64 {
        match &self.inner {
            Inner::Whole(bytes) => bytes.as_ref().map_or(0, |b| b.len() as u64),
            Inner::Parts { left, .. } => *left,
            Inner::Announced(length) => *length,
            Inner::Open { .. } | Inner::Messages(_) => 0,
        }
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = BrokenOff;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenOff>>> {
        match &mut self.inner {
            Inner::Whole(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Inner::Announced(_) => Poll::Ready(None),
            Inner::Messages(body) => {
                Pin::new(body).poll_frame(cx).map_err(|status| BrokenOff(status.message().to_owned()))
            }
            Inner::Open { stream, trailers } => stream.as_mut().poll_next(cx).map(|next| match next {
                Some(part) => Some(part.map(Frame::data)),
                None => trailers.take()?.try_recv().ok().map(|trailers| Ok(Frame::trailers(trailers))),
            }),
            Inner::Parts { left: 0, .. } => Poll::Ready(None),
            Inner::Parts { stream, left } => match stream.as_mut().poll_next(cx) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Some(Ok(bytes))) if bytes.len() as u64 <= *left => {
                    *left -= bytes.len() as u64;
                    Poll::Ready(Some(Ok(Frame::data(bytes))))
                }
                Poll::Ready(Some(Ok(_))) => {
                    Poll::Ready(Some(Err(BrokenOff("more bytes came than the file has".into()))))
                }
                Poll::Ready(Some(Err(broken))) => Poll::Ready(Some(Err(broken))),
                Poll::Ready(None) => Poll::Ready(Some(Err(BrokenOff(format!("{left} bytes are missing"))))),
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Whole(bytes) => bytes.is_none(),
            Inner::Parts { left, .. } => *left == 0,
            Inner::Announced(_) => true,
            Inner::Open { .. } => false,
            Inner::Messages(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            // For HEAD, hyper uses the `Content-Length` header that is already set.
            Inner::Announced(_) => SizeHint::with_exact(0),
            Inner::Open { .. } | Inner::Messages(_) => SizeHint::default(),
            _ => SizeHint::with_exact(self.length()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;
    use http_body_util::BodyExt;

    async fn collect(
        length: u64,
        parts: Vec<Result<&'static [u8], &'static str>>,
    ) -> Result<Bytes, BrokenOff> {
        let parts = parts.into_iter().map(|p| p.map(Bytes::from_static).map_err(|e| BrokenOff(e.into())));
        ReplyBody::parts(length, Box::pin(futures::stream::iter(parts))).collect().await.map(|c| c.to_bytes())
    }

    #[tokio::test]
    async fn what_was_left_out_is_said_behind_an_open_body() {
        let (sender, trailers) = oneshot::channel();
        let parts = [Ok(Bytes::from_static(b"he")), Ok(Bytes::from_static(b"llo"))];
        let body = ReplyBody::open(Box::pin(futures::stream::iter(parts).fuse()), trailers);
        assert_eq!(body.size_hint().exact(), None);
        sender.send(HeaderMap::from_iter([(http::header::AGE, http::HeaderValue::from(7))])).unwrap();
        let collected = body.collect().await.unwrap();
        assert_eq!(collected.trailers().unwrap()[http::header::AGE], "7");
        assert_eq!(&collected.to_bytes()[..], b"hello");
    }

    #[tokio::test]
    async fn only_a_whole_body_ends_well() {
        assert_eq!(&collect(5, vec![Ok(b"he"), Ok(b"llo")]).await.unwrap()[..], b"hello");
        assert!(collect(5, vec![Ok(b"he")]).await.is_err(), "too short");
        assert!(collect(5, vec![Ok(b"hello"), Ok(b"!")]).await.is_ok(), "nobody asks beyond the end");
        assert!(collect(4, vec![Ok(b"he"), Ok(b"llo")]).await.is_err(), "too long");
        assert!(collect(5, vec![Ok(b"he"), Err("gone")]).await.is_err());
    }
}
