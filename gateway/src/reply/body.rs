//! Response bodies.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::download::producer::{PartStream, StreamError};
use crate::fair_share::SharePermit;
use crate::server::activity::InFlight;

/// A response body. Its length is known, except for archives, batch reads and gRPC replies.
pub(crate) struct ReplyBody {
    inner: Inner,
    /// The request counts as in flight until the body is dropped.
    _permit: Option<Arc<OwnedSemaphorePermit>>,
    _tenant_permit: Option<Arc<SharePermit>>,
    _in_flight: Option<InFlight>,
}

enum Inner {
    Full(Option<Bytes>),
    Sized {
        stream: PartStream,
        remaining: u64,
    },
    /// A stream of unknown length, followed by trailers.
    Chunked {
        stream: PartStream,
        trailers: Option<oneshot::Receiver<HeaderMap>>,
    },
    /// For HEAD: no data, but the length that GET would return.
    LengthOnly(u64),
    /// The messages and final status of a gRPC call.
    Grpc(tonic::body::Body),
}

impl Default for ReplyBody {
    fn default() -> Self {
        Self::empty()
    }
}

impl ReplyBody {
    fn new(inner: Inner) -> Self {
        Self { inner, _permit: None, _tenant_permit: None, _in_flight: None }
    }

    /// Holds the gateway-wide request permit until the body is dropped.
    pub(crate) fn keep(&mut self, permit: Option<Arc<OwnedSemaphorePermit>>) {
        self._permit = permit;
    }

    /// Holds the caller's per-tenant concurrency permit until the body is dropped.
    pub(crate) fn hold_tenant_permit(&mut self, tenant_permit: impl Into<Arc<SharePermit>>) {
        self._tenant_permit = Some(tenant_permit.into());
    }

    /// Marks the connection as busy until the body is dropped.
    pub(crate) fn hold_connection(&mut self, in_flight: InFlight) {
        self._in_flight = Some(in_flight);
    }

    pub(crate) fn empty() -> Self {
        Self::new(Inner::Full(None))
    }

    pub(crate) fn full(bytes: Bytes) -> Self {
        Self::new(Inner::Full(Some(bytes).filter(|b| !b.is_empty())))
    }

    /// A stream of exactly `length` bytes.
    pub(crate) fn sized(length: u64, stream: PartStream) -> Self {
        Self::new(Inner::Sized { stream, remaining: length })
    }

    /// A stream of unknown length. The producer must send the trailers before the stream ends.
    pub(crate) fn chunked(stream: PartStream, trailers: oneshot::Receiver<HeaderMap>) -> Self {
        Self::new(Inner::Chunked { stream, trailers: Some(trailers) })
    }

    /// A stream of unknown length without trailers.
    pub(crate) fn streamed(stream: PartStream) -> Self {
        Self::new(Inner::Chunked { stream, trailers: None })
    }

    /// The body of a gRPC reply.
    pub(crate) fn grpc(body: tonic::body::Body) -> Self {
        Self::new(Inner::Grpc(body))
    }

    /// A body with a length but no data, for HEAD.
    pub(crate) fn length_only(length: u64) -> Self {
        Self::new(Inner::LengthOnly(length))
    }

    /// Drops the data but keeps the length, for HEAD.
    pub(crate) fn into_length_only(self) -> Self {
        let length = self.length();
        Self { inner: Inner::LengthOnly(length), ..self }
    }

    /// Returns the data if the body is fully buffered.
    pub(crate) fn buffered_mut(&mut self) -> Option<&mut Bytes> {
        match &mut self.inner {
            Inner::Full(bytes) => bytes.as_mut(),
            _ => None,
        }
    }

    /// Bytes remaining, or 0 if the length is unknown.
    pub(crate) fn length(&self) -> u64 {
        match &self.inner {
            Inner::Full(bytes) => bytes.as_ref().map_or(0, |b| b.len() as u64),
            Inner::Sized { remaining, .. } => *remaining,
            Inner::LengthOnly(length) => *length,
            Inner::Chunked { .. } | Inner::Grpc(_) => 0,
        }
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = StreamError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        match &mut self.inner {
            Inner::Full(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Inner::LengthOnly(_) => Poll::Ready(None),
            Inner::Grpc(body) => {
                Pin::new(body).poll_frame(cx).map_err(|status| StreamError(status.message().to_owned()))
            }
            Inner::Chunked { stream, trailers } => stream.as_mut().poll_next(cx).map(|next| match next {
                Some(part) => Some(part.map(Frame::data)),
                None => trailers.take()?.try_recv().ok().map(|trailers| Ok(Frame::trailers(trailers))),
            }),
            Inner::Sized { remaining: 0, .. } => Poll::Ready(None),
            Inner::Sized { stream, remaining } => match stream.as_mut().poll_next(cx) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Some(Ok(bytes))) if bytes.len() as u64 <= *remaining => {
                    *remaining -= bytes.len() as u64;
                    Poll::Ready(Some(Ok(Frame::data(bytes))))
                }
                Poll::Ready(Some(Ok(_))) => {
                    Poll::Ready(Some(Err(StreamError("the stream is longer than the file".into()))))
                }
                Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => {
                    Poll::Ready(Some(Err(StreamError(format!("{remaining} bytes are missing")))))
                }
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Full(bytes) => bytes.is_none(),
            Inner::Sized { remaining, .. } => *remaining == 0,
            Inner::LengthOnly(_) => true,
            Inner::Chunked { .. } => false,
            Inner::Grpc(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            // For HEAD, hyper uses the `Content-Length` header that is already set.
            Inner::LengthOnly(_) => SizeHint::with_exact(0),
            Inner::Chunked { .. } | Inner::Grpc(_) => SizeHint::default(),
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
    ) -> Result<Bytes, StreamError> {
        let parts = parts.into_iter().map(|p| p.map(Bytes::from_static).map_err(|e| StreamError(e.into())));
        ReplyBody::sized(length, Box::pin(futures::stream::iter(parts))).collect().await.map(|c| c.to_bytes())
    }

    #[tokio::test]
    async fn chunked_body_ends_with_trailers() {
        let (sender, trailers) = oneshot::channel();
        let parts = [Ok(Bytes::from_static(b"he")), Ok(Bytes::from_static(b"llo"))];
        let body = ReplyBody::chunked(Box::pin(futures::stream::iter(parts).fuse()), trailers);
        assert_eq!(body.size_hint().exact(), None);
        sender.send(HeaderMap::from_iter([(http::header::AGE, http::HeaderValue::from(7))])).unwrap();
        let collected = body.collect().await.unwrap();
        assert_eq!(collected.trailers().unwrap()[http::header::AGE], "7");
        assert_eq!(&collected.to_bytes()[..], b"hello");
    }

    #[tokio::test]
    async fn sized_body_must_match_its_length() {
        assert_eq!(&collect(5, vec![Ok(b"he"), Ok(b"llo")]).await.unwrap()[..], b"hello");
        assert!(collect(5, vec![Ok(b"he")]).await.is_err(), "too short");
        assert!(
            collect(5, vec![Ok(b"hello"), Ok(b"!")]).await.is_ok(),
            "the stream is not polled past its length"
        );
        assert!(collect(4, vec![Ok(b"he"), Ok(b"llo")]).await.is_err(), "too long");
        assert!(collect(5, vec![Ok(b"he"), Err("gone")]).await.is_err());
    }
}
