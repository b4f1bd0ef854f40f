//! `Idempotency-Key`: a request that is repeated with the same key takes effect once.

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use http::HeaderMap;

/// Returns the request's idempotency key, if it has one.
///
/// # Errors
/// Returns `invalid_argument` if the key is empty, too long, not visible ASCII or repeated.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<String>, Failure> {
    let mut values = headers.get_all("idempotency-key").iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return match headers.contains_key("idempotency-key") {
            true => Err(invalid_argument("it occurs more than once")),
            false => Ok(None),
        };
    };
    let text = value.to_str().map_err(|_| invalid_argument("it is not visible ASCII"))?.trim();
    if text.is_empty() || text.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(invalid_argument(&format!("it must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} characters")));
    }
    Ok(Some(text.to_owned()))
}

fn invalid_argument(reason: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, format!("invalid Idempotency-Key: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn key_must_be_short_ascii_and_single() {
        let mut map = HeaderMap::new();
        assert_eq!(key(&map).unwrap(), None);
        map.insert("idempotency-key", HeaderValue::from_static(" a1-b2 "));
        assert_eq!(key(&map).unwrap().as_deref(), Some("a1-b2"));
        map.append("idempotency-key", HeaderValue::from_static("other"));
        assert!(key(&map).is_err());
        let long = "k".repeat(IDEMPOTENCY_KEY_BYTES_MAX + 1);
        for bad in ["", " ", "ü", long.as_str()] {
            map.insert("idempotency-key", HeaderValue::from_bytes(bad.as_bytes()).unwrap());
            assert!(key(&map).is_err(), "{bad:?}");
        }
    }
}
