//! Both ends of `Volume.Read`, which carries the data of all large downloads, as described in `parts`.
//!
//! A read of over 64 KiB is streamed. Ranges over 1 MiB have a connection of their own, so that slow downloads delay no
//! shorter reads.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use hay_common::limits::RPC_BULK_PART_BYTES;
use http_body::{Body as _, Frame};
use prost::Message;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::http::{self, StatusCode};
use tonic::{Code, Request, Response, Status, Streaming};

use super::multiplex::{put, trailers};
use super::parts::{Received, grpc_request, grpc_response, head_before};
use super::unary::Reply;
use super::{BoxStream, DynVolume, SizedCodec, UnaryChannel};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::v1::{ReadItem, ReadPart};

pub(crate) const READ_PATH: &str = "/haystore.v1.Volume/Read";
/// Protobuf tag of `ReadPart.data`, a length-delimited field 1.
const DATA_KEY: u8 = 1 << 3 | 2;

/// The connections for reads from one volume server. Neither delays small calls.
pub(crate) struct ReadChannels {
    /// For a range of one part, which its caller receives at once.
    short: UnaryChannel,
    /// For longer ranges, whose unread data can fill the connection's window.
    long: UnaryChannel,
}

impl ReadChannels {
    pub(crate) fn beside(channel: &UnaryChannel) -> Self {
        Self { short: channel.another(), long: channel.another() }
    }

    pub(crate) async fn read(
        &self,
        request: Request<ReadItem>,
    ) -> Result<Response<BoxStream<ReadPart>>, Status> {
        let (metadata, _, item) = request.into_parts();
        let is_short = (1..=RPC_BULK_PART_BYTES).contains(&(item.length as usize));
        let mut message = BytesMut::new();
        put(&mut message, &item);
        let request =
            grpc_request(READ_PATH, metadata, Body::new(http_body_util::Full::new(message.freeze())));
        let response = if is_short { &self.short } else { &self.long }.clone().send(request).await?;
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Err(status);
        }
        if response.status() != StatusCode::OK {
            return Err(Status::unavailable(format!("HTTP status {}", response.status())));
        }
        let state = (response.into_body(), Received::default());
        let parts = futures::stream::try_unfold(state, |(mut body, mut received)| async move {
            Ok(next_part(&mut body, &mut received).await?.map(|part| (part, (body, received))))
        });
        Ok(Response::new(Box::pin(parts)))
    }
}

async fn next_part(body: &mut Reply, received: &mut Received) -> Result<Option<ReadPart>, Status> {
    loop {
        if let Some(part) = received.next_part()? {
            return Ok(Some(part));
        }
        let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose()?;
        let trailers = match frame.map(Frame::into_data) {
            Some(Ok(data)) => {
                received.add(data);
                continue;
            }
            other => other.and_then(|frame| frame.err()?.into_trailers().ok()),
        };
        return match trailers.as_ref().and_then(Status::from_header_map) {
            Some(status) if status.code() != Code::Ok => Err(status),
            Some(_) if received.is_empty() => Ok(None),
            _ => Err(Status::unavailable("the reply ended early")),
        };
    }
}

/// Answers a call to [`READ_PATH`]. `volume` must include the guard.
pub(crate) async fn serve(volume: DynVolume, request: http::Request<Body>) -> http::Response<Body> {
    let parts = async {
        let (metadata, extensions, body) = Request::from_http(request).into_parts();
        let decoder = SizedCodec::<ReadPart, ReadItem>::default().decoder();
        let item = Streaming::new_request(decoder, body, None, Some(MESSAGE_BYTES_MAX)).message().await?;
        let item = item.ok_or_else(|| Status::internal("the request has no message"))?;
        volume.read(Request::from_parts(metadata, extensions, item)).await
    };
    let parts = match parts.await {
        Ok(parts) => Some(parts.into_inner()),
        Err(status) => return status.into_http(),
    };
    grpc_response(Body::new(PartsBody { parts, data: None }))
}

struct PartsBody {
    /// `None` after the trailers.
    parts: Option<BoxStream<ReadPart>>,
    /// The data of the part whose head has been sent.
    data: Option<Bytes>,
}

impl http_body::Body for PartsBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(data) = self.data.take() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let Some(parts) = &mut self.parts else { return Poll::Ready(None) };
        let status = match ready!(parts.as_mut().poll_next(cx)) {
            Some(Ok(part)) => {
                let (head, data) = encode(part);
                self.data = Some(data).filter(|data| !data.is_empty());
                return Poll::Ready(Some(Ok(Frame::data(head))));
            }
            Some(Err(status)) => status,
            None => Status::new(Code::Ok, ""),
        };
        self.parts = None;
        Poll::Ready(Some(trailers(&status)))
    }
}

/// Returns the bytes of a message that come before its data, and the data.
fn encode(mut part: ReadPart) -> (Bytes, Bytes) {
    let data = std::mem::take(&mut part.data);
    (head_before(part.encode_to_vec(), DATA_KEY, &data), data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::multiplex::HEAD_BYTES;

    fn part(length: usize, crc32c: Option<u32>) -> ReadPart {
        ReadPart { data: (0..length).map(|n| n as u8).collect(), crc32c, codec: crc32c.map_or(0, |_| 3) }
    }

    #[test]
    fn data_in_its_own_frame_is_not_copied() {
        let (sent, mut received) = (part(1000, Some(7)), Received::default());
        let (head, data) = encode(sent.clone());
        assert_eq!(ReadPart::decode(&[&head[HEAD_BYTES..], &data].concat()[..]).unwrap(), sent);
        received.add(head);
        assert_eq!(received.next_part::<ReadPart>().unwrap(), None);
        received.add(data);
        let decoded: ReadPart = received.next_part().unwrap().unwrap();
        assert_eq!((decoded.data.as_ptr(), &decoded), (sent.data.as_ptr(), &sent));
    }

    #[test]
    fn ordinary_messages_are_decoded_from_frames_of_any_size() {
        let sent = [part(0, None), part(300, Some(1)), part(1, None), part(0, Some(0)), part(200, None)];
        let mut stream = BytesMut::new();
        sent.iter().for_each(|part| put(&mut stream, part));
        for frame_bytes in 1..=stream.len() {
            let (mut received, mut decoded) = (Received::default(), Vec::new());
            for frame in stream.chunks(frame_bytes).flat_map(|frame| [frame, &[]]) {
                received.add(Bytes::copy_from_slice(frame));
                decoded.extend(std::iter::from_fn(|| received.next_part::<ReadPart>().unwrap()));
            }
            assert_eq!(
                (&decoded[..], received.is_empty()),
                (&sent[..], true),
                "frames of {frame_bytes} bytes"
            );
        }
    }

    #[test]
    fn oversized_compressed_or_malformed_message_is_an_error() {
        for bytes in [&[0, 0xff, 0, 0, 0][..], &[1, 0, 0, 0, 0], &[0, 0, 0, 0, 2, DATA_KEY, 9, 0, 0]] {
            let mut received = Received::default();
            received.add(Bytes::copy_from_slice(bytes));
            assert!(received.next_part::<ReadPart>().is_err(), "{bytes:?}");
        }
    }
}
