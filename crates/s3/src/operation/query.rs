//! Sorts query parameters into the *selector*, which names the operation, its modifiers, and those that are ignored.

use hay_common::error::Failure;
use hay_metadata::s3::SettingKind;
use http::{HeaderMap, Method};

use super::ObjectSetting;
use crate::address::Address;
use crate::minio;
use crate::params::Params;
use crate::unsupported::unsupported;

pub(super) const BUCKET_SETTINGS: [(&str, SettingKind); 11] = [
    ("versioning", SettingKind::Versioning),
    ("tagging", SettingKind::Tags),
    ("acl", SettingKind::Acl),
    ("policy", SettingKind::Policy),
    ("publicAccessBlock", SettingKind::PublicAccessBlock),
    ("ownershipControls", SettingKind::Ownership),
    ("cors", SettingKind::Cors),
    ("lifecycle", SettingKind::Lifecycle),
    ("object-lock", SettingKind::Lock),
    ("encryption", SettingKind::Encryption),
    ("notification", SettingKind::Notifications),
];

pub(super) const OBJECT_SETTINGS: [(&str, ObjectSetting); 4] = [
    ("tagging", ObjectSetting::Tags),
    ("acl", ObjectSetting::Acl),
    ("retention", ObjectSetting::Retention),
    ("legal-hold", ObjectSetting::LegalHold),
];

/// Parameters that modify an operation, as opposed to selecting one. They may have an empty value.
const MODIFIERS: [&str; 21] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "bucket-region",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "partNumber",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
    "versionId",
];

/// The other selectors that S3 or MinIO has for a read of an object, whatever their value.
const OBJECT_SELECTORS: [&str; 4] = ["attributes", "lambdaArn", "torrent", "uploadId"];

/// Further selectors of S3 and MinIO, including unsupported ones.
const OTHER_SELECTORS: [&str; 20] = [
    "accelerate",
    "analytics",
    "annotation",
    "intelligent-tiering",
    "inventory",
    "list-type",
    "location",
    "logging",
    "metrics",
    "part",
    "policyStatus",
    "renameObject",
    "replication",
    "replication-metrics",
    "requestPayment",
    "restore",
    "select",
    "uploads",
    "versions",
    "website",
];

/// Parses the query of a request. For a read of an object it drops the parameters that mean nothing in S3, with
/// which pages bypass caches: `font.woff2?HASH`.
pub fn parse_query(method: &Method, address: &Address, query: &str) -> Result<Params, Failure> {
    if address.key.is_empty() {
        minio::check_bucket_query(query)?;
    }
    if !method.is_safe() || address.key.is_empty() {
        return Params::parse(query);
    }
    Params::parse_where(query, |name, value| {
        // `?cors` asks for a bucket's rules, but `?cors=1` is a page's own parameter.
        is_modifier(name) || is_object_selector(name) || (is_other_selector(name) && value.is_empty())
    })
}

/// Returns the name of the selector, or an empty string.
pub(super) fn selector<'p>(
    method: &Method,
    params: &'p Params,
    headers: &HeaderMap,
) -> Result<&'p str, Failure> {
    let mut found = "";
    for (name, value) in params.iter() {
        // S3 ignores what browsers and proxies add to the URL of a read.
        let is_ignored =
            || method.is_safe() && !value.is_empty() && !is_object_selector(name) && !is_other_selector(name);
        // A condition takes effect only as a header.
        let repeats_condition = || {
            matches!(name, "If-Match" | "If-None-Match")
                && headers.get(name).is_some_and(|sent| sent == value)
        };
        if is_modifier(name) || repeats_condition() || is_ignored() || name == found {
            continue;
        }
        if !found.is_empty() {
            return unsupported(format_args!("the query parameter {found:?} together with {name:?}"));
        }
        found = name;
    }
    Ok(found)
}

fn is_modifier(name: &str) -> bool {
    let has_prefix =
        |prefix: &str| name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    // SDKs move the headers of a presigned request into its query.
    MODIFIERS.contains(&name)
        || name.eq_ignore_ascii_case("cache-control")
        || ["x-", "response-", "content-"].into_iter().any(has_prefix)
}

fn is_object_selector(name: &str) -> bool {
    OBJECT_SELECTORS.contains(&name) || find(&OBJECT_SETTINGS, name).is_some()
}

fn is_other_selector(name: &str) -> bool {
    OTHER_SELECTORS.contains(&name) || find(&BUCKET_SETTINGS, name).is_some()
}

pub(super) fn find<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find_map(|(other, value)| (*other == name).then_some(*value))
}
