//! gRPC message framing: a one-byte compression flag, a four-byte big-endian length, and the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hay_common::limits::RPC_MULTIPLEXED_BYTES_MAX;
use prost::Message;
use tonic::Status;

use crate::limits::RPC_ENVELOPE_BYTES;

pub(crate) const HEAD_BYTES: usize = 5;
/// Protobuf tag of length-delimited field 2, which is `message` in both calls and replies.
const MESSAGE_KEY: u8 = 2 << 3 | 2;

/// A type-erased message that can be encoded.
pub(super) trait Encoded: Send {
    fn length(&self) -> usize;
    fn append_to(&self, out: &mut BytesMut);
}

impl<M: Message> Encoded for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn append_to(&self, out: &mut BytesMut) {
        // Encoding fails only for lack of space, and `BytesMut` grows.
        let _ = self.encode(out);
    }
}

/// Appends `message` to a stream.
pub(crate) fn put(out: &mut BytesMut, message: &impl Message) {
    put_head(out, message.encoded_len());
    message.append_to(out);
}

/// Appends `envelope` with `message` as its field 2, which is encoded directly into `out`.
pub(super) fn put_nested(out: &mut BytesMut, envelope: &impl Message, message: &(impl Encoded + ?Sized)) {
    let length = message.length();
    put_head(out, envelope.encoded_len() + 1 + prost::length_delimiter_len(length) + length);
    envelope.append_to(out);
    out.put_u8(MESSAGE_KEY);
    let _ = prost::encode_length_delimiter(length, out);
    message.append_to(out);
}

fn put_head(out: &mut BytesMut, length: usize) {
    out.reserve(HEAD_BYTES + length);
    out.put_u8(0);
    out.put_u32(length as u32);
}

/// Splits a stream's data into messages. Each gets its own allocation, so retaining part of one does not keep
/// the whole receive buffer alive.
#[derive(Default)]
pub(super) struct Frames {
    data: Bytes,
    message: BytesMut,
    missing: usize,
}

impl Frames {
    /// Adds received data. Call this only after [`Frames::next`] has returned `None`.
    pub(super) fn add(&mut self, data: Bytes) {
        // At most a few bytes remain, from a header that was split.
        self.data = if self.data.is_empty() { data } else { [self.data.as_ref(), &data].concat().into() };
    }

    /// Returns the next complete message, if any.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.missing == 0 {
            let Some(&[is_compressed, a, b, c, d]) = self.data.first_chunk::<HEAD_BYTES>() else {
                return Ok(None);
            };
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if is_compressed != 0 || length > RPC_MULTIPLEXED_BYTES_MAX + RPC_ENVELOPE_BYTES {
                let text = format!(
                    "multiplexed message is too large or compressed (length {length}, compression flag {is_compressed})"
                );
                return Err(Status::out_of_range(text));
            }
            self.data.advance(HEAD_BYTES);
            (self.message, self.missing) = (BytesMut::with_capacity(length), length);
        }
        let length = self.missing.min(self.data.len());
        self.message.put((&mut self.data).take(length));
        self.missing -= length;
        Ok((self.missing == 0).then(|| std::mem::take(&mut self.message).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::multiplex::MultiplexedCall;

    fn call(id: u64, bytes: usize) -> MultiplexedCall {
        MultiplexedCall { id, message: vec![id as u8; bytes].into(), ..MultiplexedCall::default() }
    }

    #[test]
    fn messages_decode_at_any_split() {
        let calls = [call(1, 0), call(2, 300), call(3, 1), MultiplexedCall::default(), call(300, 5000)];
        let mut stream = BytesMut::new();
        calls.iter().for_each(|call| put(&mut stream, call));
        let stream = stream.freeze();
        for piece in [1, 2, 3, 4, 5, 6, 7, 299, 1000, stream.len()] {
            let (mut frames, mut received) = (Frames::default(), Vec::new());
            for start in (0..stream.len()).step_by(piece) {
                frames.add(stream.slice(start..stream.len().min(start + piece)));
                while let Some(message) = frames.next().unwrap() {
                    received.push(MultiplexedCall::decode(message).unwrap());
                }
            }
            assert_eq!(received, calls, "in pieces of {piece}");
        }
    }

    #[test]
    fn nested_message_is_encoded_as_field() {
        let (outer, inner) =
            (MultiplexedCall { id: 7, timeout_ms: Some(0), ..MultiplexedCall::default() }, call(8, 200));
        let mut stream = BytesMut::new();
        put_nested(&mut stream, &outer, &inner);
        let mut frames = Frames::default();
        frames.add(stream.freeze());
        let received = MultiplexedCall::decode(frames.next().unwrap().unwrap()).unwrap();
        assert_eq!(received, MultiplexedCall { message: inner.encode_to_vec().into(), ..outer });
        assert!(frames.next().unwrap().is_none());
    }

    #[test]
    fn oversized_or_compressed_frame_is_rejected() {
        for head in [[0, 1, 0, 0, 0], [1, 0, 0, 0, 1]] {
            let mut frames = Frames::default();
            frames.add(Bytes::copy_from_slice(&head));
            assert_eq!(frames.next().unwrap_err().code(), tonic::Code::OutOfRange);
        }
    }
}
