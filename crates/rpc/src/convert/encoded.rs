//! Values that travel as their own serde types: those of the data path in postcard, and the requests of
//! `hay_metadata::call` and their replies in MessagePack, with named fields.
//!
//! The transport limits the size of a message, and decoding allocates in proportion to the bytes received. Each
//! type checks itself: the length of an id, UTF-8, the range of an enum. Postcard does not limit nesting, so a
//! command or query must not contain its own type.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::prefixed::encode_after;
use hay_metadata::call::AnyRequest;
use rmp_serde::config::BytesMode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Initial size of the buffer. Most values without staged data fit.
const TYPICAL_BYTES: usize = 512;

/// Encodes a value for a field that holds postcard.
pub fn to_postcard(value: &impl Serialize) -> Bytes {
    // These types always serialize. If one did not, the receiver would reject the empty field.
    encode_after(Vec::with_capacity(TYPICAL_BYTES), value).unwrap_or_default().into()
}

/// Decodes all of `bytes`. A value that its type rejects, such as an unknown variant, comes from a newer
/// release, so the request may succeed once the upgrade is complete.
pub fn from_postcard<T: DeserializeOwned>(field: &str, bytes: &[u8]) -> Result<T, Failure> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Err(postcard::DeserializerError::Custom(_)) => Err(from_newer_release(field)),
        Ok(_) | Err(_) => Err(malformed(field)),
    }
}

/// `None` becomes an empty field.
pub(super) fn to_optional_postcard(value: Option<&impl Serialize>) -> Bytes {
    value.map(to_postcard).unwrap_or_default()
}

pub(super) fn from_optional_postcard<T: DeserializeOwned>(
    field: &str,
    bytes: &[u8],
) -> Result<Option<T>, Failure> {
    if bytes.is_empty() { Ok(None) } else { from_postcard(field, bytes).map(Some) }
}

/// Encodes a request or a reply with the names of its fields.
pub fn encode_named(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(TYPICAL_BYTES);
    // Hashes and other lists of bytes would otherwise take up to twice the space that the limits on pages allow for.
    let mut serializer =
        rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_bytes(BytesMode::ForceAll);
    // These types always serialize. If one did not, the receiver would reject the empty field.
    match value.serialize(&mut serializer) {
        Ok(()) => bytes.into(),
        Err(_) => Bytes::new(),
    }
}

/// Decodes and checks a request. It must have exactly the fields that this release would send.
pub fn decode_request(bytes: &[u8]) -> Result<AnyRequest, Failure> {
    const FIELD: &str = "the request to the filer";
    let request: AnyRequest = decode_named(FIELD, bytes)?;
    // Decoding skips an unknown field. Unlike `deny_unknown_fields`, this comparison finds one at any depth, and no
    // new type can forget it.
    if encode_named(&request) != bytes {
        return Err(from_newer_release(FIELD));
    }
    request.check_received()?;
    Ok(request)
}

/// Decodes a reply, and skips the fields that this release does not know.
pub fn decode_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    decode_named("the filer's reply", bytes)
}

/// The decoder's own message is dropped, because it may quote a value, such as a secret.
fn decode_named<T: DeserializeOwned>(field: &str, bytes: &[u8]) -> Result<T, Failure> {
    rmp_serde::from_slice(bytes).map_err(|error| match error {
        rmp_serde::decode::Error::Syntax(_) => from_newer_release(field),
        _ => malformed(field),
    })
}

fn from_newer_release(field: &str) -> Failure {
    Failure::new(
        ErrorCode::Overloaded,
        format!("{field} is from a newer release; retry after upgrading all servers"),
    )
}

fn malformed(field: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, format!("{field} is malformed"))
}
