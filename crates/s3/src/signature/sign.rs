//! Signs an outgoing request with version 4.

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use http::request::Parts;
use http::{HeaderName, HeaderValue, header};
use ring::hmac;

use super::{Query, v4};
use crate::key_file::KeyPair;
use crate::time::iso8601_seconds;

/// Adds the date and the signature, which covers all headers.
///
/// # Errors
/// Fails without the headers `host` and `x-amz-content-sha256`, or if the key's id or the region is malformed.
pub fn sign(head: &mut Parts, key: &KeyPair, region: &str, now_ms: u64) -> Result<(), Failure> {
    let timestamp = iso8601_seconds(now_ms).replace(['-', ':'], "");
    head.headers.insert("x-amz-date", header_value(&timestamp)?);
    let mut names: Vec<&str> = head.headers.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    let credential = format!("{}/{timestamp:.8}/{region}/s3/aws4_request", key.id);
    let fields = format!("Credential={credential}, SignedHeaders={}, Signature=", names.join(";"));
    // The verifier derives the text to sign from a header whose signature is still empty.
    let query = Query(form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).collect());
    let claim = v4::from_header(head, &query, &fields, None, now_ms)?;
    let signature = hmac::sign(&claim.signing_key(key.secret.as_bytes()).key, &claim.string_to_sign);
    let authorization = format!("{} {fields}{}", v4::ALGORITHM, hex::encode(signature));
    head.headers.insert(header::AUTHORIZATION, header_value(&authorization)?);
    Ok(())
}

fn header_value(text: &str) -> Result<HeaderValue, Failure> {
    HeaderValue::from_str(text).map_err(|_| {
        S3Code::InvalidArgument.failure("the access key id or the region has a control character")
    })
}
