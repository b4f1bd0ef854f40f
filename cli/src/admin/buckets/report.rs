//! Buckets as text.

use hay_api as api;
use hay_common::units::{format_bytes, format_duration, parse_timestamp};

use crate::admin::quota::format_like_limit;
use crate::support::display::{optional, optional_size, table_of, text, variant_name};

const COLUMNS: [&str; 7] = ["BUCKET", "SIZE", "OBJECTS", "MEASURED", "QUOTA", "VERSIONING", "PUBLIC"];

pub fn list(buckets: &[api::Bucket], now_ms: u64) -> String {
    if buckets.is_empty() {
        return "no buckets; create one with `hay bucket create NAME`".to_owned();
    }
    table_of(COLUMNS, buckets, |bucket| cells(bucket, now_ms))
}

pub fn details(bucket: &api::Bucket, now_ms: u64) -> String {
    let old_versions = bucket
        .size
        .as_ref()
        .map(|size| format!("{} ({})", size.noncurrent_versions, format_bytes(size.noncurrent_bytes)));
    let more = [("OLD VERSIONS", optional(old_versions)), ("CREATED", text(&bucket.created))];
    let fields = COLUMNS.into_iter().zip(cells(bucket, now_ms)).chain(more);
    let lines: Vec<_> = fields.map(|(name, value)| format!("{:<14}{value}", name.to_lowercase())).collect();
    lines.join("\n")
}

pub fn quota(quota: api::DirectoryQuota) -> String {
    let format = |bytes| format_like_limit(bytes, quota.limit_bytes);
    match quota.used_bytes {
        Some(used) => format!("{} of {}", format(used), format(quota.limit_bytes)),
        None => format!("{} (counting)", format(quota.limit_bytes)),
    }
}

fn cells(bucket: &api::Bucket, now_ms: u64) -> [String; 7] {
    let size = bucket.size.as_ref();
    let measured_ms = size.and_then(|size| parse_timestamp(&size.measured.0).ok());
    let age = measured_ms.map(|ms| format!("{} ago", format_duration(now_ms.saturating_sub(ms))));
    [
        text(&bucket.name),
        optional_size(size.map(|size| size.bytes)),
        optional(size.map(|size| size.objects)),
        optional(age),
        optional(bucket.quota.map(quota)),
        variant_name(&bucket.versioning),
        text(if bucket.public { "yes" } else { "no" }),
    ]
}
