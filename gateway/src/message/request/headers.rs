//! Headers that may occur only once.

use hay_common::error::{ErrorCode, Failure};
use http::{HeaderMap, HeaderName};

/// Returns the single value of a header as text.
///
/// # Errors
/// Returns `invalid_argument` if the header is repeated or not ASCII.
pub(crate) fn header_text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<Option<&'h str>, Failure> {
    let mut values = headers.get_all(name).iter();
    let invalid_argument = |reason| Failure::new(ErrorCode::InvalidArgument, format!("{name} {reason}"));
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => {
            value.to_str().map(|text| Some(text.trim())).map_err(|_| invalid_argument("is not ASCII"))
        }
        (Some(_), Some(_)) => Err(invalid_argument("occurs more than once")),
    }
}

/// Returns the single value of a header as a byte count.
///
/// # Errors
/// Returns `invalid_argument` if it is not a decimal number.
pub(crate) fn header_byte_count(headers: &HeaderMap, name: &HeaderName) -> Result<Option<u64>, Failure> {
    let number = |text: &str| match text.parse() {
        Ok(number) if text.bytes().all(|digit| digit.is_ascii_digit()) => Ok(number),
        _ => Err(Failure::new(ErrorCode::InvalidArgument, format!("{name} must be a number of bytes"))),
    };
    header_text(headers, name)?.map(number).transpose()
}
