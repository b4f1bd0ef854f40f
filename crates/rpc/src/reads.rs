//! Both ends of `Volume.Read`, which carries the data of all large downloads.
//!
//! On the wire this is ordinary gRPC. tonic would copy the data into a send buffer and into a receive buffer. Here a
//! part's data is its own HTTP/2 frame, and both ends pass it on as it is.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hay_common::limits::RPC_BULK_PART_BYTES;
use http_body::{Body as _, Frame};
use prost::Message;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue, TE};
use tonic::codegen::http::{self, StatusCode, Uri};
use tonic::{Code, Request, Response, Status, Streaming};

use super::multiplex::{CONTENT_TYPE_GRPC, HEAD_BYTES, put, trailers};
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
        let mut request = http::Request::new(Body::new(http_body_util::Full::new(message.freeze())));
        (*request.method_mut(), *request.uri_mut()) = (http::Method::POST, Uri::from_static(READ_PATH));
        *request.headers_mut() = metadata.into_headers();
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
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
            Some(_) if received.length.is_none() && !received.has_remaining() => Ok(None),
            _ => Err(Status::unavailable("the reply ended early")),
        };
    }
}

/// The data frames that have not been decoded yet. None is empty.
#[derive(Default)]
struct Received {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// The length of the next message, once its head has been removed.
    length: Option<usize>,
}

impl Received {
    fn add(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.frames.extend(Some(frame).filter(|frame| !frame.is_empty()));
    }

    fn next_part(&mut self) -> Result<Option<ReadPart>, Status> {
        if self.length.is_none() && self.bytes >= HEAD_BYTES {
            let (is_compressed, length) = (self.get_u8() != 0, self.get_u32() as usize);
            if is_compressed || length > MESSAGE_BYTES_MAX {
                return Err(Status::out_of_range(format!(
                    "a part of {length} bytes is too large or compressed"
                )));
            }
            self.length = Some(length);
        }
        let Some(length) = self.length.take_if(|length| *length <= self.bytes) else { return Ok(None) };
        ReadPart::decode(self.take(length)).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Buf for Received {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.frames.front().map_or(&[], |frame| frame)
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(frame) = self.frames.pop_front_if(|frame| frame.len() <= count) {
            count -= frame.len();
        }
        self.frames.front_mut().into_iter().for_each(|frame| frame.advance(count));
    }

    /// Copies only bytes that span frames.
    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        if let Some(bytes) =
            self.frames.front().filter(|frame| frame.len() >= count).map(|frame| frame.slice(..count))
        {
            self.advance(count);
            return bytes;
        }
        let mut joined = Vec::with_capacity(count);
        joined.put(self.take(count));
        joined.into()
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
    let mut response = http::Response::new(Body::new(PartsBody { parts, data: None }));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
    response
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

/// Returns the bytes of a message that come before its data, and the data. Fields may be in any order.
fn encode(mut part: ReadPart) -> (Bytes, Bytes) {
    let data = std::mem::take(&mut part.data);
    let mut fields = part.encode_to_vec();
    fields.put_u8(DATA_KEY);
    prost::encoding::encode_varint(data.len() as u64, &mut fields);
    let length = (fields.len() + data.len()) as u32;
    ([&[0], &length.to_be_bytes()[..], &fields].concat().into(), data)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(length: usize, crc32c: Option<u32>) -> ReadPart {
        ReadPart { data: (0..length).map(|n| n as u8).collect(), crc32c, codec: crc32c.map_or(0, |_| 3) }
    }

    #[test]
    fn data_in_its_own_frame_is_not_copied() {
        let (sent, mut received) = (part(1000, Some(7)), Received::default());
        let (head, data) = encode(sent.clone());
        assert_eq!(ReadPart::decode(&[&head[HEAD_BYTES..], &data].concat()[..]).unwrap(), sent);
        received.add(head);
        assert_eq!(received.next_part().unwrap(), None);
        received.add(data);
        let decoded = received.next_part().unwrap().unwrap();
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
                decoded.extend(std::iter::from_fn(|| received.next_part().unwrap()));
            }
            assert_eq!((&decoded[..], received.bytes), (&sent[..], 0), "frames of {frame_bytes} bytes");
        }
    }

    #[test]
    fn oversized_compressed_or_malformed_message_is_an_error() {
        for bytes in [&[0, 0xff, 0, 0, 0][..], &[1, 0, 0, 0, 0], &[0, 0, 0, 0, 2, DATA_KEY, 9, 0, 0]] {
            let mut received = Received::default();
            received.add(Bytes::copy_from_slice(bytes));
            assert!(received.next_part().is_err(), "{bytes:?}");
        }
    }
}
