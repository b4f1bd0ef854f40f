//! Parses the digests that a client sends for a body. They are verified before the file becomes visible.

use hay_common::error::{ErrorCode, Failure};
use http::{HeaderMap, HeaderValue};

const SHA256_HEADER: &str = "x-haystore-sha256";
/// RFC 9530 digest fields. Without `Content-Encoding`, a PUT's content is the representation, so they are
/// equivalent.
const FIELDS: [&str; 2] = ["content-digest", "repr-digest"];

/// Returns the SHA-256 of the whole body, if the client sent one.
///
/// # Errors
/// Returns `invalid_argument` if a digest is malformed or two digests differ.
pub(crate) fn declared(headers: &HeaderMap) -> Result<Option<[u8; 32]>, Failure> {
    declared_in(headers, Some(SHA256_HEADER), &FIELDS)
}

/// Like `declared`, for a body that is only part of a file. Ignores `Repr-Digest`.
///
/// # Errors
/// See [`declared`].
pub(crate) fn declared_for_part(headers: &HeaderMap) -> Result<Option<[u8; 32]>, Failure> {
    declared_in(headers, Some(SHA256_HEADER), &["content-digest"])
}

/// Returns the digest of an upload's first body. That request's other digest headers describe the whole file;
/// see [`declared_for_file`].
///
/// # Errors
/// See [`declared`].
pub(crate) fn declared_for_first_part(headers: &HeaderMap) -> Result<Option<[u8; 32]>, Failure> {
    declared_in(headers, None, &["content-digest"])
}

/// Returns the digest of a file that is sent in several requests. Ignores `Content-Digest`, which covers only
/// one body.
///
/// # Errors
/// See [`declared`].
pub(crate) fn declared_for_file(headers: &HeaderMap) -> Result<Option<[u8; 32]>, Failure> {
    declared_in(headers, Some(SHA256_HEADER), &["repr-digest"])
}

fn declared_in(
    headers: &HeaderMap,
    hex_header: Option<&str>,
    fields: &[&str],
) -> Result<Option<[u8; 32]>, Failure> {
    let mut found: Option<[u8; 32]> = None;
    let mut record = |digest: [u8; 32]| match found {
        Some(other) if other != digest => Err(invalid_argument("the request declares two different digests")),
        _ => {
            found = Some(digest);
            Ok(())
        }
    };
    for value in hex_header.iter().flat_map(|name| headers.get_all(*name)) {
        let mut digest = [0; 32];
        hex::decode_to_slice(text(value)?, &mut digest)
            .map_err(|_| invalid_argument("X-Haystore-Sha256 must have 64 hexadecimal digits"))?;
        record(digest)?;
    }
    for value in fields.iter().flat_map(|name| headers.get_all(*name)) {
        for member in text(value)?.split(',') {
            if let Some(digest) = sha256_member(member)? {
                record(digest)?;
            }
        }
    }
    Ok(found)
}

/// Parses one member of the dictionary `sha-256=:base64:, sha-512=:…:`. Other algorithms are ignored.
fn sha256_member(member: &str) -> Result<Option<[u8; 32]>, Failure> {
    let Some((algorithm, value)) = member.trim().split_once('=') else { return Ok(None) };
    if algorithm.trim() != "sha-256" {
        return Ok(None);
    }
    let encoded = value.trim().strip_prefix(':').and_then(|v| v.strip_suffix(':'));
    encoded.and_then(base64_32).map(Some).ok_or_else(|| {
        invalid_argument("the sha-256 digest must have the form sha-256=:BASE64: with 44 Base64 characters")
    })
}

/// Decodes 32 bytes of padded Base64, accepting only the canonical encoding.
fn base64_32(encoded: &str) -> Option<[u8; 32]> {
    let digits = encoded.strip_suffix('=').filter(|d| d.len() == 43)?;
    let mut out = [0; 32];
    let mut slots = out.iter_mut();
    let (mut bits, mut bit_count) = (0u32, 0u32);
    for digit in digits.bytes() {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        bits = (bits << 6) | u32::from(value);
        bit_count += 6;
        if bit_count >= 8 {
            bit_count -= 8;
            *slots.next()? = (bits >> bit_count) as u8;
            bits &= (1 << bit_count) - 1;
        }
    }
    (bits == 0).then_some(out)
}

fn text(value: &HeaderValue) -> Result<&str, Failure> {
    value.to_str().map(str::trim).map_err(|_| invalid_argument("a digest header is not ASCII"))
}

fn invalid_argument(reason: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::{Digest, Sha256};

    // SHA-256 of the empty string.
    const EMPTY_HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const EMPTY_B64: &str = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";

    fn read(pairs: &[(&'static str, &str)]) -> Result<Option<[u8; 32]>, Failure> {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_str(value).unwrap());
        }
        declared(&map)
    }

    #[test]
    fn all_digest_headers_are_parsed() {
        let empty: [u8; 32] = Sha256::digest([]).into();
        let field = format!("sha-256=:{EMPTY_B64}:");
        let with_others = format!("sha-512=:AAAA:, {field} , md5=:x:");
        assert_eq!(read(&[]).unwrap(), None);
        assert_eq!(read(&[("content-digest", "sha-512=:AAAA:")]).unwrap(), None);
        for pairs in [
            vec![(SHA256_HEADER, EMPTY_HEX)],
            vec![("content-digest", field.as_str())],
            vec![("repr-digest", field.as_str())],
            vec![("repr-digest", with_others.as_str())],
            vec![(SHA256_HEADER, EMPTY_HEX), ("repr-digest", field.as_str())],
        ] {
            assert_eq!(read(&pairs).unwrap(), Some(empty), "{pairs:?}");
        }
    }

    #[test]
    fn malformed_digests_are_rejected() {
        let other = "00".repeat(32);
        let not_canonical = format!("sha-256=:{}V=:", &EMPTY_B64[..42]);
        for pairs in [
            vec![(SHA256_HEADER, "abc")],
            vec![(SHA256_HEADER, EMPTY_HEX), (SHA256_HEADER, other.as_str())],
            vec![("content-digest", "sha-256=abc")],
            vec![("content-digest", "sha-256=::")],
            vec![("content-digest", not_canonical.as_str())],
            vec![("content-digest", "sha-256=:47DEQpj8HBSa-/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:")],
        ] {
            assert_eq!(read(&pairs).unwrap_err().code, ErrorCode::InvalidArgument, "{pairs:?}");
        }
    }
}
