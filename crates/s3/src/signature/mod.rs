//! Request signatures, versions 2 and 4, in headers and in presigned URLs.
//!
//! Verification has two steps, because the secret must be fetched in between. [`Claim::from_request`] checks
//! everything that needs no secret and names the access key. [`Claim::verify`] then checks the signature.

mod sign;
mod streaming;
#[cfg(test)]
pub(crate) mod tests;
mod v2;
mod v4;

use std::borrow::Cow;

use hay_common::error::Failure;
use hay_metadata::s3::{ErrorFields, S3Code};
use http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use ring::hmac;
use sha2::{Digest, Sha256};

use crate::form::Form;
use crate::headers::text_of;
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::params::Params;
use crate::time::iso8601_seconds;

pub use sign::sign;
pub use streaming::{BodySigning, ChunkSigner};
pub use v4::SigningKey;

const AMZ_PREFIX: &str = "x-amz-";
const SESSION_TOKEN: &str = "x-amz-security-token";
/// Headers that only describe an object. Version 2 signs them neither as headers nor as parameters.
const DESCRIPTIVE_HEADERS: [HeaderName; 4] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE];

/// A signature that has not been verified yet.
pub struct Claim {
    pub access_key_id: String,
    /// Set if the access key is a temporary one.
    pub session_token: Option<String>,
    /// `DATE/REGION/s3/aws4_request` for version 4. `None` for version 2.
    scope: Option<String>,
    /// The time of a version 4 request, if signed chunks may follow it.
    timestamp: Option<String>,
    string_to_sign: Vec<u8>,
    /// Another spelling of the same request, where clients disagree on the canonical one.
    alternative: Option<Vec<u8>>,
    /// Empty if the client's text cannot be decoded.
    signature: Vec<u8>,
}

/// The least lifetime of a valid presigned URL, in seconds: its age, or for version 2, which has no signing time, the
/// time that remains.
pub fn url_lifetime_s(params: &Params, now_ms: u64) -> Option<u64> {
    let now_s = now_ms / 1_000;
    if params.has("X-Amz-Signature") {
        let signed_ms = v4::parse_timestamp(params.get("X-Amz-Date")?)?;
        return Some(now_s.saturating_sub(signed_ms / 1_000));
    }
    let expires_s: u64 = params.get("Expires")?.parse().ok()?;
    Some(expires_s.saturating_sub(now_s))
}

impl Claim {
    /// Reads a request's signature, or returns `None` if it has none. The parameters of a presigned URL or a
    /// write that stand for headers are copied into the headers. `host_bucket` is the bucket of a virtual-host request.
    ///
    /// # Errors
    /// Fails if the signature is malformed, is not valid at `now_ms`, or leaves out an `x-amz-*` header.
    pub fn from_request(
        head: &mut Parts,
        host_bucket: Option<&str>,
        now_ms: u64,
    ) -> Result<Option<Self>, Failure> {
        let uri = head.uri.clone();
        let query = Query(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect());
        let has_any = |names: &[&str]| names.iter().any(|name| query.get(name).is_some());
        let is_v4_url = has_any(&["X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Signature"]);
        let is_v2_url = has_any(&["AWSAccessKeyId", "Signature"]);
        // A write must not succeed without the lock or encryption that its URL asks for.
        let is_write = !head.method.is_safe();
        let mut authorizations = head.headers.get_all(AUTHORIZATION).iter();
        let claim = match (authorizations.next(), authorizations.next(), is_v4_url, is_v2_url) {
            (None, _, false, false) if is_write => {
                return query.copy_to_headers(&mut head.headers).map(|()| None);
            }
            (None, _, false, false) => return Ok(None),
            (Some(value), None, false, false) => match text_of(value).split_once(' ') {
                Some((v4::ALGORITHM, fields)) => {
                    let claim = v4::from_header(head, &query, fields, None, now_ms)?;
                    if is_write {
                        query.copy_to_headers(&mut head.headers)?;
                    }
                    claim
                }
                Some(("AWS", fields)) => {
                    let fields = fields.to_owned();
                    // Version 2 signs these parameters only as headers, so they must be copied first.
                    if is_write {
                        query.copy_to_headers(&mut head.headers)?;
                    }
                    v2::from_header(head, &query, host_bucket, &fields, now_ms)?
                }
                other => return Err(unsupported_scheme(other.unwrap_or_default().0)),
            },
            (None, _, true, false) => v4::from_url(head, &query, now_ms)?,
            (None, _, false, true) => {
                // Version 2 signs these parameters only as headers.
                query.copy_to_headers(&mut head.headers)?;
                query.fill_missing(&mut head.headers, &DESCRIPTIVE_HEADERS)?;
                v2::from_url(head, &query, host_bucket, now_ms)?
            }
            _ => return S3Code::InvalidArgument.fail("the request has several signatures; send only one"),
        };
        Ok(Some(claim.with_session_token(head.headers.get(SESSION_TOKEN).map(text_of))))
    }

    /// Reads the signature of an STS request. Its scope differs from S3's, so no presigned URL can pass for one.
    ///
    /// # Errors
    /// Fails unless a header has a well-formed signature of version 4.
    pub fn from_sts_request(head: &Parts, body: &[u8], now_ms: u64) -> Result<Self, Failure> {
        let authorization = head.headers.get(AUTHORIZATION).and_then(|value| text_of(value).split_once(' '));
        let Some((v4::ALGORITHM, fields)) = authorization else {
            return S3Code::AccessDenied
                .fail("this STS action must be signed with AWS4-HMAC-SHA256 in the Authorization header");
        };
        let query = Query(form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).collect());
        let claim = v4::from_header(head, &query, fields, Some(&hex::encode(Sha256::digest(body))), now_ms)?;
        Ok(claim.with_session_token(head.headers.get(SESSION_TOKEN).map(text_of)))
    }

    /// Reads the signature of a form's policy, or returns `None` if the form has neither.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if one of the fields that make up a signature is missing or malformed.
    pub fn from_form(form: &Form) -> Result<Option<Self>, Failure> {
        let has_any = |names: &[&str]| names.iter().any(|name| form.get(name).is_some());
        let claim = if has_any(&["x-amz-algorithm", "x-amz-credential", "x-amz-signature"]) {
            v4::from_form(form)?
        } else if has_any(&["awsaccesskeyid", "signature", "policy"]) {
            v2::from_form(form)?
        } else {
            return Ok(None);
        };
        Ok(Some(claim.with_session_token(form.get(SESSION_TOKEN))))
    }

    fn with_session_token(self, token: Option<&str>) -> Self {
        Self { session_token: token.filter(|token| !token.is_empty()).map(str::to_owned), ..self }
    }

    /// Whether `key` is the one that this claim needs, given that it comes from the same secret.
    pub fn accepts(&self, key: &SigningKey) -> bool {
        self.scope == key.scope
    }

    /// Derives the key that verifies this claim. It serves all requests of one day and region.
    pub fn signing_key(&self, secret: &[u8]) -> SigningKey {
        match &self.scope {
            Some(scope) => SigningKey::derive(secret, scope),
            None => {
                SigningKey { scope: None, key: hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret) }
            }
        }
    }

    /// Checks the signature in constant time. Returns the verifier of the body's chunks, if they are signed.
    ///
    /// # Errors
    /// Returns `SignatureDoesNotMatch`.
    pub fn verify(&self, key: &SigningKey) -> Result<Option<Box<ChunkSigner>>, Failure> {
        let matches = |text: &Vec<u8>| hmac::verify(&key.key, text, &self.signature).is_ok();
        if !matches(&self.string_to_sign) && !self.alternative.as_ref().is_some_and(matches) {
            let failure = S3Code::SignatureDoesNotMatch.failure(
                "the signature does not match the request; check the secret access key, and that nothing \
                 changes the request after it is signed, such as a proxy that drops headers",
            );
            return Err(failure.with("AWSAccessKeyId", &self.access_key_id));
        }
        let signed_chunks = self.timestamp.as_ref().zip(self.scope.as_ref());
        Ok(signed_chunks
            .map(|(time, scope)| Box::new(ChunkSigner::new(&key.key, time, scope, self.signature.clone()))))
    }
}

/// Returns the access key id that a presigned URL names. Nothing is verified.
pub fn presigning_key(params: &Params) -> Option<&str> {
    params.get("X-Amz-Credential").and_then(|text| text.split('/').next()).or(params.get("AWSAccessKeyId"))
}

/// Returns the session token of a presigned URL. Nothing is verified.
pub fn presigning_session(params: &Params) -> Option<&str> {
    params.iter().find_map(|(name, value)| {
        (name.eq_ignore_ascii_case(SESSION_TOKEN) && !value.is_empty()).then_some(value)
    })
}

/// The decoded parameters of a URL.
struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl Query<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_ref())
    }

    /// The value of the parameter that stands for a header.
    fn header(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_ref())
    }

    /// Takes each of these headers from the URL, unless the request has it.
    fn fill_missing(&self, headers: &mut HeaderMap, names: &[HeaderName]) -> Result<(), Failure> {
        for name in names {
            if let Some(value) = self.header(name.as_str())
                && !headers.contains_key(name)
            {
                let invalid =
                    || S3Code::InvalidArgument.failure(format!("parameter {name:?} is not a valid header"));
                let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
                headers.try_insert(name, value).map_err(|_| invalid())?;
            }
        }
        Ok(())
    }

    /// Turns the `x-amz-*` parameters into headers, except those of the signature itself.
    fn copy_to_headers(&self, headers: &mut HeaderMap) -> Result<(), Failure> {
        for (name, value) in &self.0 {
            let name = name.to_ascii_lowercase();
            match name.strip_prefix(AMZ_PREFIX) {
                None
                | Some("algorithm" | "credential" | "date" | "expires" | "signature" | "signedheaders") => {
                    continue;
                }
                // The AWS SDK for JavaScript presigns a PUT with the checksum of an empty body.
                Some("checksum-crc32") if value == "AAAAAA==" && self.get("X-Amz-Signature").is_some() => {
                    continue;
                }
                Some(_) => {}
            }
            let invalid = |reason| S3Code::InvalidArgument.failure(format!("parameter {name:?} {reason}"));
            let (Ok(header), Ok(value)) =
                (HeaderName::try_from(&name), HeaderValue::from_bytes(value.as_bytes()))
            else {
                return Err(invalid("is not a valid header"));
            };
            if headers.get_all(&header).iter().any(|sent| *sent != value) {
                return Err(invalid("differs from the header of the same name"));
            }
            headers.try_insert(header, value).map_err(|_| invalid("exceeds the limit on headers"))?;
        }
        Ok(())
    }
}

fn unsupported_scheme(scheme: &str) -> Failure {
    let code =
        if scheme.starts_with("AWS4-ECDSA") { S3Code::NotImplemented } else { S3Code::InvalidArgument };
    code.failure("the signature algorithm is not supported; sign with AWS4-HMAC-SHA256")
}

/// Checks the time of a request that is signed in its headers.
fn check_skew(signed_ms: Option<u64>, now_ms: u64) -> Result<(), Failure> {
    let Some(signed_ms) = signed_ms else {
        return S3Code::AccessDenied.fail("a signed request needs a valid x-amz-date or Date header");
    };
    if signed_ms.abs_diff(now_ms) > CLOCK_SKEW_MS_MAX {
        let failure = S3Code::RequestTimeTooSkewed.failure(format!(
            "the request's time differs from the server's by more than {} minutes; correct the client's clock",
            CLOCK_SKEW_MS_MAX / 60_000
        ));
        return Err(failure
            .with("RequestTime", iso8601_seconds(signed_ms))
            .with("ServerTime", iso8601_seconds(now_ms))
            .with("MaxAllowedSkewMilliseconds", CLOCK_SKEW_MS_MAX));
    }
    Ok(())
}

fn expired(expires_ms: u64, now_ms: u64) -> Failure {
    S3Code::AccessDenied
        .failure("Request has expired")
        .with("Expires", iso8601_seconds(expires_ms))
        .with("ServerTime", iso8601_seconds(now_ms))
}

fn valid_too_long() -> Failure {
    S3Code::AccessDenied.failure("a presigned URL may be valid for at most seven days; shorten its expiry")
}
