//! Response bodies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use crate::admission::{Meter, ResponseSize};
use crate::message::activity::InFlight;
use crate::records::Recording;
use crate::transfer::download::producer::{PartStream, StreamError};

/// A response body. Its length is known, except for archives, batch reads and gRPC replies.
pub(crate) struct ReplyBody {
    inner: Inner,
    /// Set if a client can delay the body. The request then keeps its permit until the body is dropped.
    meter: Option<Meter>,
    recording: Option<Box<Recording>>,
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
        Self { inner, meter: None, recording: None, _in_flight: None }
    }

    /// Marks the body as a client's. Its connection is busy until the body is dropped.
    pub(crate) fn send_to_client(&mut self, in_flight: InFlight, meter: Option<Meter>) {
        self._in_flight = Some(in_flight);
        self.meter = meter;
    }

    /// Keeps the request's record open until the body is dropped.
    pub(crate) fn record(&mut self, status: http::StatusCode, mut recording: Box<Recording>) {
        recording.respond(status, self.is_end_stream());
        self.recording = Some(recording);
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

    pub(crate) fn size(&self) -> ResponseSize {
        match self.inner {
            Inner::Sized { .. } | Inner::Chunked { .. } => ResponseSize::Streamed,
            Inner::Full(_) | Inner::LengthOnly(_) | Inner::Grpc(_) => {
                ResponseSize::Buffered { bytes: self.length() }
            }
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
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        let Self { inner, meter, recording, .. } = self.get_mut();
        let mut poll = || match meter {
            Some(meter) => meter.poll_frame(cx, |cx| inner.poll_frame(cx)),
            None => inner.poll_frame(cx),
        };
        let Some(recording) = recording else { return poll() };
        let frame = std::task::ready!(recording.produce(poll));
        let is_last = inner.is_end_stream() && meter.as_ref().is_none_or(Meter::is_empty);
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => recording.send(data.len(), is_last),
            Some(Err(error)) => recording.abort(&error.0),
            Some(Ok(None)) | None => recording.send(0, true),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream() && self.meter.as_ref().is_none_or(Meter::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = match &self.inner {
            // For HEAD, hyper uses the `Content-Length` header that is already set.
            Inner::LengthOnly(_) => SizeHint::with_exact(0),
            Inner::Chunked { .. } | Inner::Grpc(_) => SizeHint::default(),
            _ => SizeHint::with_exact(self.length()),
        };
        match &self.meter {
            Some(meter) => meter.size_hint(&rest),
            None => rest,
        }
    }
}

impl Inner {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        match self {
            Inner::Full(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Inner::LengthOnly(_) => Poll::Ready(None),
            Inner::Grpc(body) => Pin::new(body)
                .poll_frame(cx)
                .map_err(|status| StreamError::internal(status.message().to_owned())),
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
                    Poll::Ready(Some(Err(StreamError::internal("the stream is longer than the file"))))
                }
                Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => {
                    Poll::Ready(Some(Err(StreamError::internal(format!("{remaining} bytes are missing")))))
                }
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Inner::Full(bytes) => bytes.is_none(),
            Inner::Sized { remaining, .. } => *remaining == 0,
            Inner::LengthOnly(_) => true,
            Inner::Chunked { .. } => false,
            Inner::Grpc(body) => body.is_end_stream(),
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
        let parts = parts.into_iter().map(|p| p.map(Bytes::from_static).map_err(StreamError::internal));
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
