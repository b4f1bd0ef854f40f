//! The messages of the streams that carry file data, without copies.
//!
//! On the wire these are ordinary gRPC. tonic would copy the data into a send buffer and into a receive buffer. Here a
//! part's data is its own HTTP/2 frame, and both ends pass it on as it is.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue, TE};
use tonic::codegen::http::{Method, Request, Response, Uri};
use tonic::metadata::MetadataMap;

use super::multiplex::{CONTENT_TYPE_GRPC, HEAD_BYTES};
use crate::limits::MESSAGE_BYTES_MAX;

pub(crate) fn grpc_request(path: &'static str, metadata: MetadataMap, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    (*request.method_mut(), *request.uri_mut()) = (Method::POST, Uri::from_static(path));
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
    request
}

pub(crate) fn grpc_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
    response
}

/// Returns the bytes of a message that come before its data. `fields` are its other fields, encoded, and `data_key` is
/// the Protobuf tag of the data. Fields may be in any order.
pub(crate) fn head_before(mut fields: Vec<u8>, data_key: u8, data: &Bytes) -> Bytes {
    fields.put_u8(data_key);
    prost::encoding::encode_varint(data.len() as u64, &mut fields);
    let length = (fields.len() + data.len()) as u32;
    [&[0], &length.to_be_bytes()[..], &fields].concat().into()
}

/// The data frames that have not been decoded yet. None is empty.
#[derive(Default)]
pub(crate) struct Received {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// The length of the next message, once its head has been removed.
    length: Option<usize>,
}

impl Received {
    pub(crate) fn add(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.frames.extend(Some(frame).filter(|frame| !frame.is_empty()));
    }

    /// Whether the frames so far end with a whole message, and all messages have been taken.
    pub(crate) fn is_empty(&self) -> bool {
        self.length.is_none() && self.bytes == 0
    }

    pub(crate) fn next_part<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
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
        M::decode(self.take(length)).map(Some).map_err(|error| Status::internal(error.to_string()))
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
