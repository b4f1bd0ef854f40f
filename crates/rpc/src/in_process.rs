//! Adapts an in-process stream to `tonic::Streaming` without encoding or copying.
//!
//! tonic's type can be built only from bytes and a decoder. Each item is therefore put in a slot and
//! announced by an empty gRPC frame, and the decoder takes it from the slot.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::Stream;
use hay_common::error::{ErrorCode, Failure};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use prost::Message;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};
use tonic::{Code, Status, Streaming};

use super::to_status;
use crate::limits::MESSAGE_BYTES_MAX;

/// An uncompressed message of length 0.
const EMPTY_FRAME: &[u8] = &[0; 5];
/// Enough for the empty frames. tonic's default would allocate 8 KiB per stream.
const BUFFER_BYTES: usize = 16;

type Slot<T> = Arc<Mutex<Option<T>>>;

/// Wraps `stream` in the type that handlers take. An oversized message ends it with `too_large`, as for a
/// remote call.
pub fn in_process<T, S>(stream: S) -> Streaming<T>
where
    T: Message + 'static,
    S: Stream<Item = Result<T, Status>> + Send + Unpin + 'static,
{
    let slot: Slot<T> = Arc::new(Mutex::new(None));
    let body = SlotBody { stream, slot: slot.clone() };
    Streaming::new_request(SlotDecoder { slot }, body, None, None)
}

struct SlotBody<T, S> {
    stream: S,
    slot: Slot<T>,
}

impl<T, S> Body for SlotBody<T, S>
where
    T: Message,
    S: Stream<Item = Result<T, Status>> + Send + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match Pin::new(&mut self.stream).poll_next(cx) {
            Poll::Ready(Some(Ok(message))) => Poll::Ready(Some(self.put_in_slot(message))),
            // tonic treats a request stream that ends with `Cancelled` as having ended normally.
            Poll::Ready(Some(Err(status))) if status.code() == Code::Cancelled => {
                Poll::Ready(Some(Err(Status::aborted(status.message()))))
            }
            Poll::Ready(Some(Err(status))) => Poll::Ready(Some(Err(status))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<T: Message, S> SlotBody<T, S> {
    fn put_in_slot(&self, message: T) -> Result<Frame<Bytes>, Status> {
        let bytes = message.encoded_len();
        if bytes > MESSAGE_BYTES_MAX {
            let text =
                format!("stream message of {bytes} bytes exceeds the limit of {MESSAGE_BYTES_MAX} bytes");
            return Err(to_status(Failure::new(ErrorCode::TooLarge, text)));
        }
        *self.slot.lock() = Some(message);
        Ok(Frame::data(Bytes::from_static(EMPTY_FRAME)))
    }
}

struct SlotDecoder<T> {
    slot: Slot<T>,
}

impl<T: Send + 'static> Decoder for SlotDecoder<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        Ok(self.slot.lock().take())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use futures::stream;

    use super::*;
    use crate::to_failure;
    use crate::v1::ReadPart;

    fn part(data: Bytes) -> Result<ReadPart, Status> {
        Ok(ReadPart { data, ..ReadPart::default() })
    }

    #[tokio::test]
    async fn items_arrive_in_order_without_copying() {
        let data: Vec<Bytes> = (0..100u8).map(|n| Bytes::from(vec![n; 1000])).collect();
        let mut streaming = in_process(stream::iter(data.clone()).map(part));
        for sent in &data {
            let got = streaming.message().await.unwrap().unwrap();
            assert_eq!(got.data.as_ptr(), sent.as_ptr());
        }
        assert_eq!(streaming.message().await.unwrap(), None);
    }

    #[tokio::test]
    async fn every_error_code_fails_the_stream() {
        for code in [Code::Cancelled, Code::Internal, Code::Unavailable] {
            let items = vec![part(Bytes::from_static(b"x")), Err(Status::new(code, "broken"))];
            let mut streaming = in_process(stream::iter(items));
            assert!(streaming.message().await.unwrap().is_some());
            assert_eq!(streaming.message().await.unwrap_err().message(), "broken", "{code:?}");
        }
    }

    #[tokio::test]
    async fn oversized_message_is_rejected() {
        let items = vec![part(Bytes::from(vec![0; MESSAGE_BYTES_MAX]))];
        let mut streaming = in_process(stream::iter(items));
        let failure = to_failure(&streaming.message().await.unwrap_err());
        assert_eq!(failure.code, ErrorCode::TooLarge);
    }
}
