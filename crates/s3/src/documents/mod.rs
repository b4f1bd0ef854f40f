//! The documents and headers that carry the settings of buckets and objects.
//!
//! Parsers refuse elements that they do not know, so that a setting is never stored in part.

pub mod acl;
pub mod bucket;
pub mod cors;
pub mod json;
pub mod lifecycle;
pub mod lock;
mod notification;
pub mod policy;
pub mod tags;

use hay_common::error::Failure;
use hay_metadata::s3::{Acl, S3Code, Setting, SettingKind, Versioning};
use http::HeaderMap;

use crate::limits::BUCKET_TAGS_MAX;
use crate::unsupported::unsupported;

/// Parses the request that sets a setting of `bucket`.
pub fn parse_setting(
    kind: SettingKind,
    bucket: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Setting, Failure> {
    Ok(match kind {
        SettingKind::Versioning => Setting::Versioning(bucket::parse_versioning(body)?),
        SettingKind::Tags => Setting::Tags(tags::parse(body, BUCKET_TAGS_MAX)?),
        SettingKind::Acl => Setting::Acl(acl::from_request(headers, body)?),
        SettingKind::Policy if flag(headers, "x-amz-confirm-remove-self-bucket-access")? => {
            return unsupported("giving up the right to change a bucket's policy");
        }
        SettingKind::Policy => Setting::Policy(Some(policy::parse(body, bucket)?)),
        SettingKind::PublicAccessBlock => Setting::PublicAccessBlock(Some(bucket::parse_block(body)?)),
        SettingKind::Ownership => Setting::Ownership(Some(bucket::parse_ownership(body)?)),
        SettingKind::Cors => Setting::Cors(cors::parse(body)?),
        SettingKind::Notifications => Setting::Notifications(notification::parse(body)?),
        SettingKind::Lifecycle => lifecycle::parse(headers, body)?,
        SettingKind::Lock => Setting::Lock(Some(lock::parse_settings(body)?)),
        SettingKind::Encryption => bucket::check_encryption(body).map(|()| Setting::Encryption(true))?,
    })
}

/// Returns the value that a setting has when it is not set.
pub fn unset(kind: SettingKind) -> Setting {
    match kind {
        SettingKind::Versioning => Setting::Versioning(Versioning::Off),
        SettingKind::Tags => Setting::Tags(Vec::new()),
        SettingKind::Acl => Setting::Acl(Acl::default()),
        SettingKind::Policy => Setting::Policy(None),
        SettingKind::PublicAccessBlock => Setting::PublicAccessBlock(None),
        SettingKind::Ownership => Setting::Ownership(None),
        SettingKind::Cors => Setting::Cors(Vec::new()),
        SettingKind::Notifications => Setting::Notifications(Vec::new()),
        SettingKind::Lifecycle => Setting::Lifecycle(Vec::new()),
        SettingKind::Lock => Setting::Lock(None),
        SettingKind::Encryption => Setting::Encryption(false),
    }
}

/// Returns a setting's document, which is JSON for a policy, or S3's error if the setting is not set.
pub fn write_setting(setting: &Setting, owner: &str) -> Result<String, Failure> {
    let (code, what) = match setting {
        Setting::Versioning(versioning) => return Ok(bucket::write_versioning(*versioning)),
        Setting::Acl(acl) => return Ok(acl::write(acl, owner)),
        Setting::Tags(tags) if tags.is_empty() => (S3Code::NoSuchTagSet, "tags"),
        Setting::Tags(tags) => return Ok(tags::write(tags)),
        Setting::Policy(None) => (S3Code::NoSuchBucketPolicy, "policy"),
        Setting::Policy(Some(document)) => return Ok(document.text.clone()),
        Setting::PublicAccessBlock(None) => {
            (S3Code::NoSuchPublicAccessBlockConfiguration, "public access block")
        }
        Setting::PublicAccessBlock(Some(block)) => return Ok(bucket::write_block(*block)),
        Setting::Ownership(None) => (S3Code::OwnershipControlsNotFoundError, "ownership controls"),
        Setting::Ownership(Some(ownership)) => return Ok(bucket::write_ownership(*ownership)),
        Setting::Cors(rules) if rules.is_empty() => (S3Code::NoSuchCORSConfiguration, "CORS rules"),
        Setting::Cors(rules) => return Ok(cors::write(rules)),
        Setting::Notifications(rules) => return Ok(notification::write(rules)),
        Setting::Lifecycle(rules) if rules.is_empty() => {
            (S3Code::NoSuchLifecycleConfiguration, "lifecycle rules")
        }
        Setting::Lifecycle(rules) => return Ok(lifecycle::write(rules, &[])),
        Setting::SpelledLifecycle(rules, spelling) => return Ok(lifecycle::write(rules, &spelling.filters)),
        Setting::Lock(None) => (S3Code::ObjectLockConfigurationNotFoundError, "object lock"),
        Setting::Lock(Some(settings)) => return Ok(lock::write_settings(*settings)),
        Setting::Encryption(false) => {
            (S3Code::ServerSideEncryptionConfigurationNotFoundError, "default encryption")
        }
        Setting::Encryption(true) => return Ok(bucket::write_encryption()),
    };
    code.fail(format_args!("the bucket has no {what}"))
}

/// Reads a header that is `true` or `false`. A missing one is false.
fn flag(headers: &HeaderMap, name: &'static str) -> Result<bool, Failure> {
    let value = crate::headers::text(headers, name)?.unwrap_or("false").to_ascii_lowercase();
    value.parse().map_err(|_| S3Code::InvalidArgument.failure(format_args!("{name} must be true or false")))
}

#[cfg(test)]
mod tests;
