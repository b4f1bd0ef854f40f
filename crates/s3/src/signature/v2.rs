//! Signature version 2.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use http::header::DATE;
use http::request::Parts;

use super::{AMZ_PREFIX, Claim, Query, check_skew, expired, valid_too_long};
use crate::form::Form;
use crate::headers::text_of;
use crate::limits::{CLOCK_SKEW_MS_MAX, PRESIGNED_MS_MAX};
use crate::time::parse_http_date;

/// The parameters that a signature covers. The list has every parameter that selects an operation, also those
/// that are newer than this signature version. Otherwise a presigned PUT could be used to set a legal hold.
const SIGNED_PARAMETERS: &str = "accelerate acl analytics attributes cors delete encryption inventory \
    legal-hold lifecycle location logging metrics notification object-lock ownershipControls partNumber policy \
    policyStatus publicAccessBlock replication requestPayment response-cache-control \
    response-content-disposition response-content-encoding response-content-language response-content-type \
    response-expires restore retention select select-type storageClass tagging torrent uploadId uploads \
    versionId versioning versions website";

pub(super) fn from_header(
    head: &Parts,
    query: &Query,
    host_bucket: Option<&str>,
    text: &str,
    now_ms: u64,
) -> Result<Claim, Failure> {
    let Some((access_key_id, signature)) = text.trim().split_once(':') else {
        return S3Code::InvalidArgument.fail("the Authorization header must have the form AWS KEY:SIGNATURE");
    };
    let date = head.headers.get(DATE).map_or("", text_of);
    let amz_date = head.headers.get("x-amz-date").map(text_of);
    check_skew(parse_http_date(amz_date.unwrap_or(date)), now_ms)?;
    // `x-amz-date` is signed with the other headers and replaces `Date`.
    let date = if amz_date.is_some() { "" } else { date };
    request_claim(head, query, host_bucket, date, access_key_id, signature)
}

pub(super) fn from_url(
    head: &Parts,
    query: &Query,
    host_bucket: Option<&str>,
    now_ms: u64,
) -> Result<Claim, Failure> {
    let [Some(access_key_id), Some(signature), Some(expires)] =
        ["AWSAccessKeyId", "Signature", "Expires"].map(|name| query.get(name))
    else {
        return S3Code::AccessDenied.fail("a presigned URL needs AWSAccessKeyId, Signature and Expires");
    };
    let expires_ms = expires.parse::<u64>().unwrap_or_default().saturating_mul(1000);
    match expires_ms.saturating_sub(now_ms) {
        0 => Err(expired(expires_ms, now_ms)),
        left_ms if left_ms > PRESIGNED_MS_MAX + CLOCK_SKEW_MS_MAX => Err(valid_too_long()),
        // A plus sign that the client did not escape was decoded as a space.
        _ => request_claim(head, query, host_bucket, expires, access_key_id, &signature.replace(' ', "+")),
    }
}

pub(super) fn from_form(form: &Form) -> Result<Claim, Failure> {
    let (access_key_id, signature) = (form.require("awsaccesskeyid")?, form.require("signature")?);
    Ok(claim(access_key_id, signature, form.require("policy")?.into(), None))
}

fn claim(
    access_key_id: &str,
    signature: &str,
    string_to_sign: Vec<u8>,
    alternative: Option<Vec<u8>>,
) -> Claim {
    Claim {
        access_key_id: access_key_id.to_owned(),
        session_token: None,
        scope: None,
        timestamp: None,
        string_to_sign,
        alternative,
        signature: BASE64.decode(signature.trim()).unwrap_or_default(),
    }
}

fn request_claim(
    head: &Parts,
    query: &Query,
    host_bucket: Option<&str>,
    date: &str,
    access_key_id: &str,
    signature: &str,
) -> Result<Claim, Failure> {
    let values = |name: &str| {
        let values = head.headers.get_all(name).iter().map(|value| value.as_bytes().trim_ascii());
        values.collect::<Vec<_>>().join(&b',')
    };
    let mut lines =
        vec![head.method.as_str().into(), values("content-md5"), values("content-type"), date.into()];
    let mut names: Vec<_> = head.headers.keys().map(|name| name.as_str()).collect();
    names.retain(|name| name.starts_with(AMZ_PREFIX));
    names.sort_unstable();
    lines.extend(names.iter().map(|name| [name.as_bytes(), &values(name)].join(&b':')));
    let start = lines.join(&b'\n');

    let path = host_bucket.map(|bucket| format!("/{bucket}")).unwrap_or_default() + head.uri.path();
    let mut signed: Vec<_> = query.0.iter().filter(|(name, _)| is_signed(name)).collect();
    signed.sort_by(|a, b| a.0.cmp(&b.0));
    let mut parameters = String::new();
    for (name, value) in &signed {
        // Values are signed decoded, so such a value has the signature of two separate parameters.
        if value.split('&').skip(1).any(|rest| rest.split('=').next().is_some_and(is_signed)) {
            return S3Code::InvalidArgument.fail(format_args!(
                "the value of {name} contains another parameter; sign the request with version 4"
            ));
        }
        let (separator, equals) =
            (if parameters.is_empty() { "?" } else { "&" }, if value.is_empty() { "" } else { "=" });
        parameters.extend([separator, name.as_ref(), equals, value.as_ref()]);
    }
    let string_to_sign =
        |path: &str| [&start, b"\n".as_slice(), path.as_bytes(), parameters.as_bytes()].concat();

    // boto3 signs `/bucket` as `/bucket/`.
    let alternative = (path.len() > 1 && path.rfind('/') == Some(0)).then(|| format!("{path}/"));
    Ok(claim(access_key_id, signature, string_to_sign(&path), alternative.as_deref().map(string_to_sign)))
}

fn is_signed(parameter: &str) -> bool {
    SIGNED_PARAMETERS.split(' ').any(|name| name == parameter)
}
