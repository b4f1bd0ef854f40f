//! A document's buckets. Their settings pass through S3's parsers.

use std::collections::BTreeSet;

use hay_api as api;
use hay_common::units::parse_size;
use hay_metadata::s3::{PolicyDocument, S3Code, Setting, SettingKind, Versioning, is_bucket_name};
use hay_s3::documents::{json, parse_setting, unset, write_setting};
use http::HeaderMap;

use super::fields::{Fields, Parsed, has_prefix, list, problem, text, unless, variant};
use super::tree::Entry;
use super::{ByName, Inputs, Policies};

/// The permissions, weakest first.
pub const PERMISSIONS: [&str; 3] = ["viewer", "editor", "owner"];

/// The settings that are S3 documents, in the order in which they are applied. The lock precedes the rules that
/// delete objects, and the policy is last because it may deny the other changes.
const DOCUMENTS: [(&str, SettingKind); 5] = [
    ("object_lock", SettingKind::Lock),
    ("lifecycle", SettingKind::Lifecycle),
    ("cors", SettingKind::Cors),
    ("notification", SettingKind::Notifications),
    ("policy", SettingKind::Policy),
];

pub struct Bucket {
    pub policies: Policies,
    /// `Some(None)` removes the quota.
    pub quota_bytes: Option<Option<u64>>,
    /// The permission of each grantee.
    pub grants: Option<ByName<String>>,
    /// In the order in which they are applied.
    pub settings: Vec<BucketSetting>,
    pub webhooks: ByName<Rule>,
}

impl Bucket {
    /// The field `policy`, unless it is omitted.
    pub fn policy(&self) -> Option<&BucketSetting> {
        self.settings.iter().find(|setting| setting.kind == SettingKind::Policy)
    }
}

#[derive(Clone)]
pub struct BucketSetting {
    /// The name in the HTTP API.
    pub name: String,
    pub kind: SettingKind,
    /// `None` removes the setting.
    pub document: Option<String>,
    /// See [`parse_comparable`].
    pub value: Setting,
}

pub struct Rule {
    pub target: String,
    pub events: Option<BTreeSet<String>>,
    pub prefix: Option<String>,
    pub suffix: Option<String>,
}

pub(super) fn parse(entry: &Entry, inputs: &dyn Inputs) -> Parsed<Bucket> {
    if !is_bucket_name(&entry.key) || entry.key.starts_with("shared--") {
        let rule = "a bucket's name has 3 to 63 lower-case letters, digits, dots and hyphens, without the \
                    prefix shared--";
        return Err(problem(entry, rule));
    }
    let documents = DOCUMENTS.map(|document| format!("{0} {0}_file", document.0)).join(" ");
    let fields =
        Fields::of(entry, &format!("grants quota versioning encryption chunking webhooks {documents}"))?;
    let mut settings = Vec::from_iter(fields.optional("versioning", versioning)?);
    for (field, kind) in DOCUMENTS {
        settings.extend(fields.inline_or_file(field, inputs, |text| setting(field, kind, &entry.key, text))?);
    }
    Ok(Bucket {
        policies: fields.policies()?,
        quota_bytes: fields.optional("quota", |entry| unless(entry, "none", parse_size))?,
        grants: fields.optional_by_name("grants", grant)?,
        settings,
        webhooks: fields.by_name("webhooks", rule)?,
    })
}

fn setting(
    field: &str,
    kind: SettingKind,
    bucket: &str,
    written: Option<String>,
) -> Result<BucketSetting, String> {
    let converted = json::to_xml(kind, written.as_deref().unwrap_or_default())?;
    let is_converted = converted.is_some();
    let document = converted.or(written);
    let value = parse_comparable(kind, bucket, document.as_deref())
        .map_err(|cause| if is_converted { cause.replace("XML document", "JSON document") } else { cause })?;
    Ok(BucketSetting { name: field.replace('_', "-"), kind, document, value })
}

/// Parses a setting and drops its spelling, so that two ways to write it compare equal.
pub fn parse_comparable(kind: SettingKind, bucket: &str, document: Option<&str>) -> Result<Setting, String> {
    let Some(document) = document else { return Ok(unset(kind)) };
    match parse_setting(kind, bucket, &HeaderMap::new(), document.as_bytes()) {
        Ok(Setting::SpelledLifecycle(rules, _)) => Ok(Setting::Lifecycle(rules)),
        Ok(Setting::Policy(Some(parsed))) => {
            Ok(Setting::Policy(Some(PolicyDocument { text: String::new(), ..parsed })))
        }
        Ok(setting) => Ok(setting),
        Err(failure) => Err(S3Code::of(&failure).1.to_owned()),
    }
}

fn versioning(entry: &Entry) -> Parsed<BucketSetting> {
    // Helm turns an unquoted `off` into `false`.
    let state = if text(entry)? == "false" { api::Versioning::Off } else { variant(entry)? };
    let value = Setting::Versioning(match state {
        api::Versioning::Off => Versioning::Off,
        api::Versioning::Enabled => Versioning::Enabled,
        api::Versioning::Suspended => Versioning::Suspended,
    });
    let document = write_setting(&value, "").map_err(|failure| problem(entry, failure))?;
    Ok(BucketSetting {
        name: entry.key.clone(),
        kind: SettingKind::Versioning,
        document: Some(document),
        value,
    })
}

pub(super) fn grant(entry: &Entry) -> Parsed<String> {
    if entry.key != "everybody" && !has_prefix(&entry.key, &["user:", "group:", "tenant:"]) {
        return Err(problem(entry, "write the grantee as user:NAME, group:NAME, tenant:NAME or everybody"));
    }
    let permission = text(entry)?;
    if !PERMISSIONS.contains(&permission.as_str()) {
        return Err(problem(entry, "expected viewer, editor or owner"));
    }
    Ok(permission)
}

fn rule(entry: &Entry) -> Parsed<Rule> {
    let fields = Fields::of(entry, "target events prefix suffix")?;
    Ok(Rule {
        target: fields.required("target", text)?,
        events: fields.optional("events", list)?,
        prefix: fields.optional("prefix", text)?,
        suffix: fields.optional("suffix", text)?,
    })
}
