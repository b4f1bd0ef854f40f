//! Values that travel as their own serde types, in the postcard encoding. Every new command and query does.
//!
//! The transport limits the size of a message, and decoding allocates in proportion to the bytes received. Each
//! type checks itself: the length of an id, UTF-8, the range of an enum. Postcard does not limit nesting, so a
//! command or query must not contain its own type.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Initial size of the buffer. Most values without staged data fit.
const TYPICAL_BYTES: usize = 512;

/// Encodes a value for a field that holds postcard.
pub fn to_postcard(value: &impl Serialize) -> Bytes {
    // These types always serialize. If one did not, the receiver would reject the empty field.
    postcard::to_extend(value, Vec::with_capacity(TYPICAL_BYTES)).unwrap_or_default().into()
}

/// Decodes all of `bytes`. A value that its type rejects, such as an unknown variant, comes from a newer
/// release, so the request may succeed once the upgrade is complete.
pub fn from_postcard<T: DeserializeOwned>(field: &str, bytes: &[u8]) -> Result<T, Failure> {
    let (code, cause) = match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => return Ok(value),
        Err(postcard::Error::SerdeDeCustom) => {
            (ErrorCode::Overloaded, "is from a newer release; retry after upgrading all servers")
        }
        Ok(_) | Err(_) => (ErrorCode::InvalidArgument, "is malformed"),
    };
    Err(Failure::new(code, format!("{field} {cause}")))
}
