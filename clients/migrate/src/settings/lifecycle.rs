//! Keeps the lifecycle actions that the target has. A filter is never changed, so no rule deletes more.

use hay_metadata::s3::SettingKind;
use hay_s3::documents::parse_setting;
use hay_s3::xml::{Element, XmlWriter};
use http::HeaderMap;

use super::Bucket;
use crate::error::message_of;

const MISSING_ACTIONS: [&str; 3] = ["Transition", "NoncurrentVersionTransition", "DelMarkerExpiration"];

pub(super) fn translate(document: &[u8], bucket: &mut Bucket) -> Result<String, String> {
    let root = Element::parse_any(document).map_err(|failure| message_of(&failure))?;
    let mut kept = Vec::new();
    for mut rule in root.all("Rule").cloned() {
        let id = rule.all("ID").next().map(|id| id.text.clone()).unwrap_or_default();
        for action in rule.children.extract_if(.., |child| MISSING_ACTIONS.contains(&child.name.as_str())) {
            bucket.differences.push(format!("lifecycle rule {id:?} loses its {}", action.name));
        }
        // MinIO applies such a rule to all objects. Its Python SDK can read an empty prefix, but no empty filter.
        if rule.all("Filter").chain(rule.all("Prefix")).next().is_none() {
            rule.children.push(Element { name: "Prefix".to_owned(), ..Element::default() });
        }
        let alone = write(std::slice::from_ref(&rule));
        match parse_setting(SettingKind::Lifecycle, "", &HeaderMap::new(), alone.as_bytes()) {
            Ok(_) => kept.push(rule),
            Err(failure) => {
                bucket.left_out.push(format!("lifecycle rule {id:?} is not copied: {}", message_of(&failure)))
            }
        }
    }
    if kept.is_empty() { Err("none of its rules is supported".to_owned()) } else { Ok(write(&kept)) }
}

fn write(rules: &[Element]) -> String {
    XmlWriter::document("LifecycleConfiguration", |xml| write_elements(xml, rules))
}

fn write_elements(xml: &mut XmlWriter, elements: &[Element]) {
    for element in elements {
        xml.element(&element.name, |xml| {
            xml.text(&element.text);
            write_elements(xml, &element.children);
        });
    }
}
