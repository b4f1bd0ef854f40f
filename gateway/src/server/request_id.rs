//! The ID that identifies a request in logs and internal calls.

use hay_common::random::Random;
use hay_rpc::RequestId;
use http::{HeaderMap, HeaderName};

/// The header that carries the ID, in both requests and responses.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Returns the client's ID if it is well-formed, otherwise a new one. Unvalidated client input thus never
/// reaches the logs as an ID.
pub(crate) fn request_id(headers: &HeaderMap, random: &dyn Random) -> RequestId {
    let given = headers.get(REQUEST_ID).and_then(|v| v.to_str().ok()).and_then(|t| t.parse().ok());
    given.unwrap_or_else(|| RequestId::from_random(random))
}

/// Returns the ID's text form, without the cost of `Display`.
pub(crate) fn id_digits(id: RequestId) -> [u8; 16] {
    let mut digits = [0; 16];
    // Cannot fail: 8 bytes are 16 hex digits.
    let _ = hex::encode_to_slice(id.0.to_be_bytes(), &mut digits);
    digits
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::random::SeededRandom;
    use http::HeaderValue;

    #[test]
    fn only_well_formed_ids_are_adopted() {
        let random = SeededRandom::shared(1);
        let id_for = |value: &'static str| {
            let mut map = HeaderMap::new();
            map.insert(REQUEST_ID, HeaderValue::from_static(value));
            String::from_utf8(id_digits(request_id(&map, random.as_ref())).to_vec()).unwrap()
        };
        assert_eq!(id_for("0123456789abcdef"), "0123456789abcdef");
        for bad in ["", "short", "0123456789abcdeg", "0123456789abcdef0", "a b c d e f g h "] {
            assert_ne!(id_for(bad), bad);
            assert_eq!(id_for(bad).len(), 16);
        }
    }
}
