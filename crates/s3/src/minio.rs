//! Recognises MinIO's extensions of S3. Many look like an ordinary request with one more header or parameter,
//! and would succeed without doing what they ask.

use hay_common::error::Failure;
use hay_metadata::s3::{ErrorFields, S3Code};
use http::HeaderMap;
use http::header::USER_AGENT;

use crate::address::Address;
use crate::headers::text_of;
use crate::params::Params;

const FORCE_DELETE: &str = "x-minio-force-delete";

/// What a health check asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthCheck {
    Liveness,
    Readiness,
}

impl HealthCheck {
    /// Returns the check that MinIO serves at this path.
    pub fn at(path: &str) -> Option<Self> {
        match path.strip_prefix("/minio/health/")?.trim_end_matches('/') {
            "live" => Some(Self::Liveness),
            "ready" | "cluster" | "cluster/read" => Some(Self::Readiness),
            _ => None,
        }
    }
}

/// Whether MinIO serves its admin API at this address. Here it can also be an object in a bucket named `minio`.
pub fn is_admin_address(address: &Address) -> bool {
    address.bucket == "minio" && ["admin/v", "kms/v"].iter().any(|prefix| address.key.starts_with(prefix))
}

/// Whether the request comes from the library behind `mc admin`, which never addresses an object.
pub fn is_admin_client(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(|agent| text_of(agent).contains("madmin-go"))
}

/// Whether the request comes from `mc` or one of MinIO's SDKs.
pub fn is_client(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(|agent| text_of(agent).starts_with("MinIO"))
}

/// Removes a key's leading slashes, as MinIO does. A key of only slashes stays, because an empty one would address
/// the bucket.
pub fn trim_key(key: &mut String) {
    let start = key.find(|letter| letter != '/').unwrap_or(0);
    key.drain(..start);
}

/// The answer to every call of the admin API.
pub fn admin_refusal() -> Failure {
    S3Code::NotImplemented.failure(
        "Haystore does not have MinIO's admin API; set up users, keys, policies and quotas with `hay apply` \
         (docs/guides/apply.md), and check the servers with `hay cluster status`",
    )
}

/// Refuses a request for a stream of events. This precedes the signature's check, because `mc` signs the repeated
/// parameter in an order that S3 does not accept.
pub(crate) fn check_bucket_query(query: &str) -> Result<(), Failure> {
    if form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == "events") {
        return S3Code::NotImplemented.fail(
            "listening for events is not supported; use a webhook or the change feed (docs/guides/webhooks.md)",
        );
    }
    Ok(())
}

/// Removes an `x-amz-acl` header that a presigned URL does not cover. MinIO ignores it, where S3 refuses the request.
pub fn remove_unsigned_acl(params: &Params, headers: &mut HeaderMap) {
    if params.get("X-Amz-SignedHeaders").is_some_and(|names| names.split(';').all(|name| name != "x-amz-acl"))
    {
        headers.remove("x-amz-acl");
    }
}

/// Refuses a header or form field that asks for an extension. `name` is lower-case.
pub(crate) fn check_header(name: &str, value: &[u8]) -> Result<(), Failure> {
    let advice = match name {
        "x-amz-meta-snowball-auto-extract" | "x-minio-fanout-list" => "upload each object separately",
        "x-minio-extract" => "download the archive and extract it",
        FORCE_DELETE => "list the objects and delete them, as `mc rm --recursive --versions --force` does",
        _ if name.starts_with("x-minio-source-") => "to keep versions and times, copy with `hay migrate`",
        _ if name.starts_with("x-minio-") => "remove it",
        _ => return Ok(()),
    };
    if value.eq_ignore_ascii_case(b"false") {
        return Ok(());
    }
    let failure =
        S3Code::NotImplemented.failure(format_args!("MinIO's {name:.64} is not supported; {advice}"));
    Err(failure.with("Header", format_args!("{name:.64}")))
}

/// Refuses the headers that ask for an extension.
pub(crate) fn check_headers(headers: &HeaderMap, address: &Address) -> Result<(), Failure> {
    for (name, value) in headers {
        // A bucket that needs no force is deleted, and any other fails with `BucketNotEmpty`.
        if name != FORCE_DELETE || !address.key.is_empty() {
            check_header(name.as_str(), value.as_bytes())?;
        }
    }
    Ok(())
}
