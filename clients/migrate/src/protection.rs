//! The locks of a version in the source, and their equivalent in the target.

use hay_metadata::s3::Retention;
use hay_s3::documents::lock;
use hay_s3::xml::{Element, XmlWriter};

use crate::error::Result;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Protection {
    /// `None` also if it has expired.
    pub retention: Option<Retention>,
    pub has_legal_hold: bool,
    /// AWS's event hold, which postpones the end of the retention until it is released.
    pub has_event_hold: bool,
}

impl Protection {
    /// Parses the responses to GetObjectRetention and GetObjectLegalHold.
    pub fn parse(retention: Option<&[u8]>, legal_hold: Option<&[u8]>, now_ms: u64) -> Result<Self> {
        let has_legal_hold = legal_hold.map(lock::parse_hold).transpose()?.unwrap_or_default();
        let Some(document) = retention else { return Ok(Self { has_legal_hold, ..Self::default() }) };
        let root = Element::parse(document, "Retention")?;
        let has_event_hold = root.text_of("EventHold")?.is_some_and(|status| status.trim() != "OFF");
        let is_undated = has_event_hold && root.child("RetainUntilDate")?.is_none();
        // Any other unknown element stays, and is refused: it may be a further kind of lock.
        let fixed = XmlWriter::document("Retention", |xml| {
            for child in root.children.iter().filter(|child| !child.name.starts_with("EventHold")) {
                xml.field(&child.name, &child.text);
            }
        });
        let retention = if is_undated { None } else { lock::parse_retention(fixed.as_bytes())? };
        let retention = retention.filter(|retention| retention.until_ms > now_ms);
        Ok(Self { retention, has_legal_hold, has_event_hold })
    }

    /// The target has no event hold. A legal hold also keeps the version until it is released.
    pub fn needs_legal_hold(&self) -> bool {
        self.has_legal_hold || self.has_event_hold
    }
}
