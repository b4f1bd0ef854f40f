//! Translates the settings of a source's bucket, and names what is lost.

mod lifecycle;
mod policy;
#[cfg(test)]
mod tests;

use hay_metadata::s3::{Setting, SettingKind, Versioning};
use hay_s3::documents::{parse_setting, write_setting};
use hay_s3::xml::Element;
use http::HeaderMap;

use crate::error::{Error, Result, message_of};

/// The copied settings with their subresources, in the order in which the final step sets them.
pub(crate) const COPIED: [(&str, SettingKind); 9] = [
    ("object-lock", SettingKind::Lock),
    ("encryption", SettingKind::Encryption),
    ("tagging", SettingKind::Tags),
    ("cors", SettingKind::Cors),
    ("publicAccessBlock", SettingKind::PublicAccessBlock),
    ("ownershipControls", SettingKind::Ownership),
    ("notification", SettingKind::Notifications),
    ("lifecycle", SettingKind::Lifecycle),
    ("policy", SettingKind::Policy),
];
/// The settings that the target lacks, each with its root element.
pub(crate) const UNSUPPORTED: [(&str, &str); 3] = [
    ("replication", "ReplicationConfiguration"),
    ("website", "WebsiteConfiguration"),
    ("logging", "BucketLoggingStatus"),
];

/// How a source interprets its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Minio,
    Aws,
}

/// A setting in the form that the target accepts.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    pub name: &'static str,
    pub kind: SettingKind,
    pub text: String,
}

/// A bucket of the source.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bucket {
    pub name: String,
    pub versioning: Versioning,
    pub documents: Vec<Document>,
    pub quota_bytes: Option<u64>,
    pub differences: Vec<String>,
    /// The settings and rules that are not copied.
    pub left_out: Vec<String>,
}

impl Bucket {
    pub fn has_object_lock(&self) -> bool {
        self.documents.iter().any(|document| document.kind == SettingKind::Lock)
    }
}

/// Whether a document says that its setting is not set.
pub(crate) fn is_unset(document: &[u8]) -> bool {
    // Some stores ignore a subresource that they do not know, and list the bucket.
    Element::parse_any(document).is_ok_and(|root| root.children.is_empty() || root.name == "ListBucketResult")
}

/// For a bucket without ownership controls, SeaweedFS returns a rule with an empty value.
fn has_no_ownership(document: &[u8]) -> bool {
    let is_empty = |rule: &Element| matches!(rule.text_of("ObjectOwnership"), Ok(Some("")));
    Element::parse_any(document).is_ok_and(|root| root.children.iter().all(is_empty))
}

fn parse_versioning(document: &[u8]) -> Result<Versioning> {
    Ok(match Element::parse_any(document)?.text_of("Status")? {
        Some("Enabled") => Versioning::Enabled,
        Some("Suspended") => Versioning::Suspended,
        _ => Versioning::Off,
    })
}

impl Bucket {
    pub fn document(&self, kind: SettingKind) -> Option<&Document> {
        self.documents.iter().find(|document| document.kind == kind)
    }

    /// Returns a setting as the target will store it.
    pub fn setting(&self, kind: SettingKind) -> Option<Setting> {
        parse_setting(kind, &self.name, &HeaderMap::new(), self.document(kind)?.text.as_bytes()).ok()
    }

    pub fn add_versioning(&mut self, document: &[u8]) -> Result<()> {
        self.versioning = parse_versioning(document)?;
        if self.versioning != Versioning::Off && self.normalize(SettingKind::Versioning, document).is_err() {
            self.differences.push("its versioning has no excluded prefixes or MFA delete here".to_owned());
        }
        Ok(())
    }

    pub fn add_setting(
        &mut self,
        name: &'static str,
        kind: SettingKind,
        document: &[u8],
        dialect: Dialect,
    ) -> Result<()> {
        match self.translate(kind, document, dialect) {
            Ok(text) => self.documents.extend(text.map(|text| Document { name, kind, text })),
            // Without its locks, lifecycle rules would delete what must be kept.
            Err(cause) if kind == SettingKind::Lock => {
                return Err(Error::Refused(format!(
                    "the object lock of bucket {} cannot be copied: {cause}",
                    self.name
                )));
            }
            Err(cause) => self.left_out.push(format!("the setting `{name}` is not copied: {cause}")),
        }
        Ok(())
    }

    /// Returns `None` for a setting that has no effect in the source.
    fn translate(
        &mut self,
        kind: SettingKind,
        document: &[u8],
        dialect: Dialect,
    ) -> std::result::Result<Option<String>, String> {
        let text = match kind {
            SettingKind::Policy => match policy::translate(document, dialect, &mut self.differences)? {
                Some(text) => text,
                None => return Ok(None),
            },
            SettingKind::Lifecycle => lifecycle::translate(document, self)?,
            SettingKind::Ownership if has_no_ownership(document) => return Ok(None),
            SettingKind::Encryption if self.normalize(kind, document).is_err() => {
                self.differences.push("its default encryption becomes plain SSE-S3".to_owned());
                write_setting(&Setting::Encryption(true), "").map_err(|failure| message_of(&failure))?
            }
            _ => return self.normalize(kind, document).map(Some),
        };
        self.normalize(kind, text.as_bytes()).map(Some)
    }

    /// Returns a document as the target would return it.
    fn normalize(&self, kind: SettingKind, document: &[u8]) -> std::result::Result<String, String> {
        let setting = parse_setting(kind, &self.name, &HeaderMap::new(), document);
        setting.and_then(|setting| write_setting(&setting, "")).map_err(|failure| message_of(&failure))
    }
}
