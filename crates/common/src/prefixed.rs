//! Encodes a value in postcard behind a prefix, such as the version byte of a stored record.

use std::convert::Infallible;

use serde::Serialize;

/// A value's `Serialize` has failed. Derived implementations never do.
pub type EncodeError = postcard::SerializerError<Infallible, Infallible>;

/// Returns `prefix`, followed by the encoding of `value`.
pub fn encode_after<T: Serialize + ?Sized>(mut prefix: Vec<u8>, value: &T) -> Result<Vec<u8>, EncodeError> {
    postcard::to_extend(value, &mut prefix)?;
    Ok(prefix)
}
