//! Signature version 4.

use std::borrow::Cow;

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use http::header::{AUTHORIZATION, CONTENT_TYPE, DATE, HOST};
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use percent_encoding::{percent_decode_str, percent_encode};
use ring::hmac;
use sha2::{Digest, Sha256};

use super::streaming::{CONTENT_SHA256, SIGNED_CHUNKS, UNSIGNED_PAYLOAD};
use super::{
    AMZ_PREFIX, Claim, DESCRIPTIVE_HEADERS, Query, check_skew, expired, unsupported_scheme, valid_too_long,
};
use crate::address::{ESCAPED, ESCAPED_IN_PATH};
use crate::form::Form;
use crate::headers::text_of;
use crate::limits::{CLOCK_SKEW_MS_MAX, CREDENTIAL_BYTES_MAX, PRESIGNED_MS_MAX};
use crate::time::parse_http_date;

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The key that verifies signatures of one version and scope.
pub struct SigningKey {
    pub(super) scope: Option<String>,
    pub(super) key: hmac::Key,
}

impl SigningKey {
    pub(super) fn derive(secret: &[u8], scope: &str) -> Self {
        let root = hmac::Key::new(hmac::HMAC_SHA256, &[b"AWS4", secret].concat());
        let key = scope.split('/').fold(root, |key, part| {
            hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref())
        });
        Self { scope: Some(scope.to_owned()), key }
    }
}

/// The parts of a signature, from a header or from a URL.
struct Fields<'a> {
    credential: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
    timestamp: &'a str,
    payload_hash: &'a str,
    service: &'a str,
    /// The error code for a malformed field.
    malformed: S3Code,
}

/// `sts_body_hash` is set for a request to STS, whose signature always covers its body.
pub(super) fn from_header(
    head: &Parts,
    query: &Query,
    text: &str,
    sts_body_hash: Option<&str>,
    now_ms: u64,
) -> Result<Claim, Failure> {
    let malformed = S3Code::AuthorizationHeaderMalformed;
    let field = |name: &str| {
        let value = text.split([',', ' ']).find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        value.ok_or_else(|| malformed.failure(format!("the Authorization header has no {name}")))
    };
    let (credential, signed_headers, signature) =
        (field("Credential")?, field("SignedHeaders")?, field("Signature")?);
    let date = head.headers.get("x-amz-date").or_else(|| head.headers.get(DATE)).map_or("", text_of);
    let (timestamp, signed_ms) = match parse_timestamp(date) {
        Some(signed_ms) => (Cow::Borrowed(date), Some(signed_ms)),
        None => {
            let signed_ms = parse_http_date(date);
            (signed_ms.and_then(format_timestamp).unwrap_or_default().into(), signed_ms)
        }
    };
    check_skew(signed_ms, now_ms)?;
    let service = if sts_body_hash.is_some() { "sts" } else { "s3" };
    let Some(payload_hash) = sts_body_hash.or_else(|| head.headers.get(CONTENT_SHA256).map(text_of)) else {
        return S3Code::InvalidRequest.fail(
            "the request has no x-amz-content-sha256 header; send the body's hash or UNSIGNED-PAYLOAD",
        );
    };
    let timestamp = timestamp.as_ref();
    Fields { credential, signed_headers, signature, timestamp, payload_hash, service, malformed }
        .claim(head, query)
}

pub(super) fn from_url(head: &mut Parts, query: &Query, now_ms: u64) -> Result<Claim, Failure> {
    let malformed = S3Code::AuthorizationQueryParametersError;
    let field = |name| query.get(name).ok_or_else(|| malformed.failure(format!("the URL has no {name}")));
    match field("X-Amz-Algorithm")? {
        ALGORITHM => {}
        other => return Err(unsupported_scheme(other)),
    }
    let timestamp = field("X-Amz-Date")?;
    let (Some(signed_ms), Ok(valid_s)) = (parse_timestamp(timestamp), field("X-Amz-Expires")?.parse::<i64>())
    else {
        return malformed
            .fail("X-Amz-Date must have the form 20060102T150405Z, and X-Amz-Expires must be a number");
    };
    let valid_ms = u64::try_from(valid_s).unwrap_or_default().saturating_mul(1000);
    if valid_ms > PRESIGNED_MS_MAX {
        return Err(valid_too_long());
    }
    if valid_ms == 0 || now_ms >= signed_ms + valid_ms {
        return Err(expired(signed_ms + valid_ms, now_ms));
    }
    if signed_ms > now_ms + CLOCK_SKEW_MS_MAX {
        return S3Code::AccessDenied.fail("the presigned URL is not valid yet; check the signer's clock");
    }
    let sent_hash =
        query.get("X-Amz-Content-Sha256").or_else(|| head.headers.get(CONTENT_SHA256).map(text_of));
    let payload_hash = sent_hash.unwrap_or(UNSIGNED_PAYLOAD).to_owned();
    // Some SDKs list a header as signed, but put its value only into the URL.
    query.copy_to_headers(&mut head.headers)?;
    query.fill_missing(&mut head.headers, &DESCRIPTIVE_HEADERS)?;
    query.fill_missing(&mut head.headers, &[CONTENT_TYPE, HeaderName::from_static("content-md5")])?;
    let fields = Fields {
        credential: field("X-Amz-Credential")?,
        signed_headers: field("X-Amz-SignedHeaders")?,
        signature: field("X-Amz-Signature")?,
        timestamp,
        payload_hash: &payload_hash,
        service: "s3",
        malformed,
    };
    fields.claim(head, query)
}

pub(super) fn from_form(form: &Form) -> Result<Claim, Failure> {
    match form.require("x-amz-algorithm")? {
        ALGORITHM => {}
        other => return Err(unsupported_scheme(other)),
    }
    let (credential, timestamp) = (form.require("x-amz-credential")?, form.require("x-amz-date")?);
    let (access_key_id, scope) = split_credential(credential, timestamp, "s3", S3Code::InvalidArgument)?;
    Ok(Claim {
        access_key_id: access_key_id.to_owned(),
        session_token: None,
        scope: Some(scope.to_owned()),
        timestamp: None,
        string_to_sign: form.require("policy")?.into(),
        alternative: None,
        signature: hex::decode(form.require("x-amz-signature")?).unwrap_or_default(),
    })
}

impl Fields<'_> {
    fn claim(&self, head: &Parts, query: &Query) -> Result<Claim, Failure> {
        let (access_key_id, scope) =
            split_credential(self.credential, self.timestamp, self.service, self.malformed)?;
        let after_path = self.canonical_request_after_path(head, query)?;
        let string_to_sign = |path: &str| {
            let start =
                Sha256::new().chain_update(head.method.as_str()).chain_update("\n").chain_update(path);
            let mut hash = [0; 64];
            // Cannot fail: 32 bytes are 64 hexadecimal digits.
            let _ = hex::encode_to_slice(start.chain_update(&after_path).finalize(), &mut hash);
            [ALGORITHM.as_bytes(), self.timestamp.as_bytes(), scope.as_bytes(), &hash].join(&b'\n')
        };
        // Some clients sign the path as they send it. Both spellings name the same object.
        let sent_path = head.uri.path();
        let decoded: Cow<[u8]> = percent_decode_str(sent_path).into();
        let path: Cow<str> = percent_encode(&decoded, ESCAPED_IN_PATH).into();
        Ok(Claim {
            access_key_id: access_key_id.to_owned(),
            session_token: None,
            scope: Some(scope.to_owned()),
            timestamp: self.payload_hash.starts_with(SIGNED_CHUNKS).then(|| self.timestamp.to_owned()),
            string_to_sign: string_to_sign(&path),
            alternative: (path != sent_path).then(|| string_to_sign(sent_path)),
            signature: hex::decode(self.signature).unwrap_or_default(),
        })
    }

    fn canonical_request_after_path(&self, head: &Parts, query: &Query) -> Result<Vec<u8>, Failure> {
        self.check_signed_headers(head, query)?;
        let mut text = Vec::with_capacity(512);
        text.push(b'\n');
        let escape = |text: &str| percent_encode(text.as_bytes(), ESCAPED).to_string();
        let signed = query.0.iter().filter(|(name, _)| name != "X-Amz-Signature");
        let mut pairs: Vec<_> = signed.map(|(name, value)| (escape(name), escape(value))).collect();
        pairs.sort_unstable();
        for (index, (name, value)) in pairs.iter().enumerate() {
            text.extend((index > 0).then_some(b'&'));
            text.extend_from_slice(name.as_bytes());
            text.push(b'=');
            text.extend_from_slice(value.as_bytes());
        }
        text.push(b'\n');
        for name in self.signed_headers.split(';') {
            text.extend_from_slice(name.as_bytes());
            text.push(b':');
            match head.uri.authority().filter(|_| name == HOST) {
                // HTTP/2 has `:authority` instead of `Host`.
                Some(authority) => text.extend_from_slice(authority.as_str().as_bytes()),
                None => push_values(&mut text, head.headers.get_all(name).iter()),
            }
            text.push(b'\n');
        }
        for line in [self.signed_headers, self.payload_hash] {
            text.push(b'\n');
            text.extend_from_slice(line.as_bytes());
        }
        Ok(text)
    }

    /// Refuses an unsigned `x-amz-*` header, with which the holder of a presigned PUT could turn it into a
    /// copy or make the object public. A header that repeats a parameter of a presigned URL is signed with it.
    fn check_signed_headers(&self, head: &Parts, query: &Query) -> Result<(), Failure> {
        let mut signed: Vec<&str> = self.signed_headers.split(';').collect();
        signed.sort_unstable();
        // A repeated name would multiply the size of the canonical request.
        let is_lower_case = !self.signed_headers.bytes().any(|byte| byte.is_ascii_uppercase());
        if !is_lower_case || !signed.is_sorted_by(|a, b| a < b) {
            return self.malformed.fail("the names of the signed headers must be lower-case and distinct");
        }
        // The payload's hash has its own line in the canonical request.
        let sent = head.headers.keys().map(|name| name.as_str());
        let required = sent.filter(|name| name.starts_with(AMZ_PREFIX) && *name != CONTENT_SHA256);
        let is_presigned = !head.headers.contains_key(AUTHORIZATION);
        let repeats_url = |name: &str| {
            query
                .header(name)
                .is_some_and(|value| head.headers.get_all(name).iter().all(|sent| sent == value))
        };
        let required = required.filter(|name| !(is_presigned && repeats_url(name)));
        match required.chain(["host"]).find(|name| signed.binary_search(name).is_err()) {
            Some(name) => {
                S3Code::AccessDenied.fail(format!("header {name} is not signed; sign or remove it"))
            }
            None => Ok(()),
        }
    }
}

/// Appends a header's values, joined by commas, with each run of white space reduced to one space.
fn push_values<'a>(text: &mut Vec<u8>, values: impl Iterator<Item = &'a HeaderValue>) {
    for (index, value) in values.enumerate() {
        text.extend((index > 0).then_some(b','));
        let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        for (index, word) in words.enumerate() {
            text.extend((index > 0).then_some(b' '));
            text.extend_from_slice(word);
        }
    }
}

/// Returns the access key id and the scope. Any region is accepted.
fn split_credential<'a>(
    text: &'a str,
    timestamp: &str,
    service: &str,
    malformed: S3Code,
) -> Result<(&'a str, &'a str), Failure> {
    let (access_key_id, scope) = text.split_once('/').unwrap_or_default();
    let date_and_region =
        scope.strip_suffix("/aws4_request").and_then(|s| s.strip_suffix(service)?.strip_suffix('/'));
    let (date, region) = date_and_region.and_then(|s| s.split_once('/')).unwrap_or_default();
    if text.len() > CREDENTIAL_BYTES_MAX || region.contains('/') || timestamp.get(..8) != Some(date) {
        return malformed.fail(format!(
            "the credential must be KEY/DATE/REGION/{service}/aws4_request, with the request's date"
        ));
    }
    Ok((access_key_id, scope))
}

/// Parses `20060102T150405Z` into Unix milliseconds.
pub(super) fn parse_timestamp(text: &str) -> Option<u64> {
    let time = text.strip_suffix('Z').filter(|time| time.len() == 15 && time.get(8..9) == Some("T"))?;
    let time = jiff::tz::Offset::UTC.to_timestamp(time.parse().ok()?).ok()?;
    time.as_millisecond().try_into().ok()
}

fn format_timestamp(ms: u64) -> Option<String> {
    Some(jiff::Timestamp::from_millisecond(ms.try_into().ok()?).ok()?.strftime("%Y%m%dT%H%M%SZ").to_string())
}
