//! File attributes set by the client: content type and user metadata.

use std::collections::BTreeMap;

use hay_cluster_client::filer::Attributes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CONTENT_TYPE_BYTES_MAX, USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};

/// The prefix of headers that carry user metadata.
pub(crate) const USER_METADATA_PREFIX: &str = "x-haystore-meta-";

/// Parses the headers of a PUT.
///
/// # Errors
/// Returns `invalid_argument` for a repeated or non-UTF-8 header, and `too_large` beyond the limits.
pub(crate) fn parse_attributes(headers: &HeaderMap) -> Result<Attributes, Failure> {
    if headers.get_all(CONTENT_TYPE).iter().count() > 1 {
        return Err(Failure::new(ErrorCode::InvalidArgument, "Content-Type occurs more than once"));
    }
    let content_type = headers.get(CONTENT_TYPE).map(|v| text(&CONTENT_TYPE, v)).transpose()?;
    if content_type.as_ref().is_some_and(|t| t.len() > CONTENT_TYPE_BYTES_MAX) {
        return Err(Failure::new(
            ErrorCode::TooLarge,
            format!("Content-Type exceeds the limit of {CONTENT_TYPE_BYTES_MAX} bytes"),
        ));
    }
    let mut user_metadata = Vec::new();
    let mut bytes = 0;
    for (name, value) in headers {
        let Some(key) = name.as_str().strip_prefix(USER_METADATA_PREFIX) else { continue };
        if key.is_empty() {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                "X-Haystore-Meta- must be followed by a name",
            ));
        }
        let value = text(name, value)?;
        bytes += key.len() + value.len();
        user_metadata.push((key.to_owned(), value));
    }
    if user_metadata.len() > USER_METADATA_PAIRS_MAX || bytes > USER_METADATA_BYTES_MAX {
        return Err(Failure::new(
            ErrorCode::TooLarge,
            format!(
                "user metadata exceeds the limit of {USER_METADATA_PAIRS_MAX} pairs or {USER_METADATA_BYTES_MAX} bytes"
            ),
        ));
    }
    user_metadata.sort();
    let duplicate = user_metadata.iter().zip(user_metadata.iter().skip(1)).find(|(a, b)| a.0 == b.0);
    if let Some(((name, _), _)) = duplicate {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("{USER_METADATA_PREFIX}{name} occurs more than once"),
        ));
    }
    Ok(Attributes { content_type, user_metadata })
}

/// Normalises user metadata from a JSON body.
///
/// # Errors
/// Returns `invalid_argument` if two names differ only in case.
pub(crate) fn metadata_pairs(metadata: &BTreeMap<String, String>) -> Result<Vec<(String, String)>, Failure> {
    let mut pairs: Vec<(String, String)> =
        metadata.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone())).collect();
    pairs.sort();
    pairs.dedup_by(|one, other| one.0 == other.0);
    match pairs.len() == metadata.len() {
        true => Ok(pairs),
        false => {
            let message = "two names in `metadata` differ only in case";
            Err(Failure::new(ErrorCode::InvalidArgument, message))
        }
    }
}

/// Converts user metadata to response headers. Pairs that are not valid as headers are omitted.
pub(crate) fn metadata_headers(
    pairs: &[(String, String)],
) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    pairs.iter().filter_map(|(name, value)| {
        let name = HeaderName::try_from(format!("{USER_METADATA_PREFIX}{name}")).ok()?;
        Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    })
}

fn text(name: &HeaderName, value: &HeaderValue) -> Result<String, Failure> {
    std::str::from_utf8(value.as_bytes())
        .map(|t| t.trim().to_owned())
        .map_err(|_| Failure::new(ErrorCode::InvalidArgument, format!("{name} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &[u8])]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        map
    }

    #[test]
    fn metadata_is_sorted_and_round_trips() {
        let parsed = parse_attributes(&headers(&[
            ("x-haystore-meta-zeta", b"1"),
            ("content-type", b"text/plain; charset=utf-8"),
            ("x-haystore-meta-alpha", "ä €".as_bytes()),
            ("x-other", b"no"),
        ]))
        .unwrap();
        assert_eq!(parsed.content_type.as_deref(), Some("text/plain; charset=utf-8"));
        assert_eq!(parsed.user_metadata, [("alpha".into(), "ä €".into()), ("zeta".into(), "1".into())]);
        let back: HeaderMap = metadata_headers(&parsed.user_metadata).collect();
        assert_eq!(back.get("x-haystore-meta-alpha").unwrap().as_bytes(), "ä €".as_bytes());
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        let long = vec![b'x'; USER_METADATA_BYTES_MAX];
        let long_type = vec![b'x'; CONTENT_TYPE_BYTES_MAX + 1];
        for (pairs, code) in [
            (
                vec![("x-haystore-meta-a", b"1".as_slice()), ("x-haystore-meta-a", b"2")],
                ErrorCode::InvalidArgument,
            ),
            (vec![("x-haystore-meta-", b"1".as_slice())], ErrorCode::InvalidArgument),
            (vec![("x-haystore-meta-a", b"\xff".as_slice())], ErrorCode::InvalidArgument),
            (vec![("x-haystore-meta-a", long.as_slice())], ErrorCode::TooLarge),
            (vec![("content-type", long_type.as_slice())], ErrorCode::TooLarge),
        ] {
            assert_eq!(parse_attributes(&headers(&pairs)).unwrap_err().code, code, "{:?}", pairs[0].0);
        }
        let mut many = HeaderMap::new();
        for i in 0..=USER_METADATA_PAIRS_MAX {
            many.insert(
                HeaderName::try_from(format!("x-haystore-meta-n{i}")).unwrap(),
                HeaderValue::from_static("v"),
            );
        }
        assert_eq!(parse_attributes(&many).unwrap_err().code, ErrorCode::TooLarge);
    }
}
