//! Both ends of `Volume.Append` and `Volume.Replicate`, which carry the data of all large uploads, as described in
//! `parts`.
//!
//! A chunk is sent only once it is complete, because its hash decides whether it is a duplicate and how it is
//! encrypted. Sending it earlier would also let a slow client hold a volume server's memory.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::multiplex::{put, trailers};
use super::parts::{Received, grpc_request, grpc_response, head_before};
use super::{DynVolume, SizedCodec, in_process};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::v1::AppendPart;
use crate::v1::append_part::Part;

pub(crate) const APPEND_PATH: &str = "/haystore.v1.Volume/Append";
pub(crate) const REPLICATE_PATH: &str = "/haystore.v1.Volume/Replicate";
/// Protobuf tag of `AppendPart.data`, a length-delimited field 2.
const DATA_KEY: u8 = 2 << 3 | 2;

/// Calls the method at `path`.
pub(crate) async fn send<Reply: Message + Default + 'static>(
    mut channel: Channel,
    path: &'static str,
    request: Request<impl Stream<Item = AppendPart> + Send + 'static>,
) -> Result<Response<Reply>, Status> {
    let (metadata, _, parts) = request.into_parts();
    let frames = parts.flat_map(|part| stream::iter(encode(part))).map(Frame::data).map(Ok::<_, Status>);
    let request = grpc_request(path, metadata, Body::new(StreamBody::new(frames)));
    let failed = |error: tonic::transport::Error| Status::from_error(error.into());
    poll_fn(|cx| channel.poll_ready(cx)).await.map_err(failed)?;
    let (head, body) = channel.call(request).await.map_err(failed)?.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers).filter(|status| status.code() != Code::Ok) {
        return Err(status);
    }
    let decoder = SizedCodec::<AppendPart, Reply>::default().decoder();
    let mut replies = Streaming::new_response(decoder, body, head.status, None, Some(MESSAGE_BYTES_MAX));
    let reply = replies.message().await?.ok_or_else(|| Status::unavailable("the reply ended early"))?;
    replies.trailers().await?;
    Ok(Response::new(reply))
}

/// Answers a call to [`APPEND_PATH`] or [`REPLICATE_PATH`]. `volume` must include the guard.
pub(crate) async fn serve(volume: DynVolume, request: http::Request<Body>) -> http::Response<Body> {
    let is_forwarded = request.uri().path() == REPLICATE_PATH;
    let request = Request::from_http(request).map(|body| in_process(Box::pin(decode(body))));
    let reply = match is_forwarded {
        true => volume.replicate(request).await.map(|reply| framed(reply.get_ref())),
        false => volume.append(request).await.map(|reply| framed(reply.get_ref())),
    };
    match reply {
        Ok(reply) => {
            let frames = [Ok(Frame::data(reply)), trailers(&Status::new(Code::Ok, ""))];
            grpc_response(Body::new(StreamBody::new(stream::iter(frames))))
        }
        Err(status) => status.into_http(),
    }
}

fn framed(message: &impl Message) -> Bytes {
    let mut bytes = BytesMut::new();
    put(&mut bytes, message);
    bytes.freeze()
}

/// Returns the frames of one message.
fn encode(part: AppendPart) -> Vec<Bytes> {
    match part.part {
        Some(Part::Data(data)) => vec![head_before(Vec::new(), DATA_KEY, &data), data],
        _ => vec![framed(&part)],
    }
}

fn decode(body: Body) -> impl Stream<Item = Result<AppendPart, Status>> {
    stream::try_unfold((body, Received::default()), |(mut body, mut received)| async move {
        loop {
            if let Some(part) = received.next_part()? {
                return Ok(Some((part, (body, received))));
            }
            match body.frame().await.transpose()? {
                Some(frame) => received.add(frame.into_data().unwrap_or_default()),
                None if received.is_empty() => return Ok(None),
                None => return Err(Status::aborted("the stream ended within a message")),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;
    use crate::v1::AppendEnd;

    async fn decoded(frames: Vec<Bytes>) -> Result<Vec<AppendPart>, Status> {
        let frames = stream::iter(frames).map(Frame::data).map(Ok::<_, Status>);
        decode(Body::new(StreamBody::new(frames))).try_collect().await
    }

    #[tokio::test]
    async fn parts_are_ordinary_messages_and_their_data_is_not_copied() {
        let data = Bytes::from(vec![7; 1000]);
        let sent = [Part::Data(data.clone()), Part::End(AppendEnd { length: 1000, crc32c: 5 })];
        let sent = sent.map(|part| AppendPart { part: Some(part) });
        let frames: Vec<Bytes> = sent.iter().cloned().flat_map(encode).collect();
        assert_eq!(frames.concat(), sent.each_ref().map(framed).concat());
        let received = decoded(frames).await.unwrap();
        assert_eq!(received, sent);
        assert!(matches!(&received[0].part, Some(Part::Data(got)) if got.as_ptr() == data.as_ptr()));
    }

    #[tokio::test]
    async fn stream_that_ends_within_a_message_fails() {
        let mut frames = encode(AppendPart { part: Some(Part::Data(Bytes::from_static(b"data"))) });
        frames[1].truncate(3);
        assert_eq!(decoded(frames).await.unwrap_err().code(), Code::Aborted);
    }
}
